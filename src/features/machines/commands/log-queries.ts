/** The lookups of a machine's log in format 2, and their results. */
import { parsedFields } from "../../../core/ascii-json.ts";
import { isCount } from "../../../core/count.ts";
import { bytesField, codecOf, FLAG, integerField, listField, type Codec } from "../../../core/kv/declarations/layout.ts";
import { COMMAND_BYTES_MAX, RECORD_NAME_BYTES_MAX } from "../../../core/limits.ts";

/** Results in a LogPage. As a long poll, it waits until that has an entry or is lost. */
export interface EntriesLookup {
  readonly kind: "machineEntries";
  readonly createdAt: number;
  /** The revision of an entry, or `createdAt` to start with the first. */
  readonly after: number;
}

/** Results in a LogHead. */
export interface HeadLookup {
  readonly kind: "machineHead";
  /** Asks for the number of entries after this revision. */
  readonly countAfter?: number;
}

export type LogLookup = EntriesLookup | HeadLookup;

export interface EntryRecord {
  readonly name: Uint8Array;
  readonly revision: number;
  /** The store's revisions below this one precede the entry, and those above it follow. */
  readonly storeRevision: number;
  readonly value: Uint8Array;
}

export interface LogPage {
  /** Whether the log cannot be continued from there, because it has been trimmed, restored or deleted. */
  readonly isLost: boolean;
  readonly lastRevision: number;
  readonly entries: readonly EntryRecord[];
}

/** All zeros if the machine does not exist. */
export interface LogHead {
  readonly createdAt: number;
  readonly lastRevision: number;
  readonly entries: number;
  /** The size of all entries that are still stored. */
  readonly bytes: number;
}

export const PAGE_ENTRIES_MAX = 4_096;
const COUNT = integerField(0);

export const LOG_PAGE: Codec<LogPage> = codecOf<LogPage>({
  isLost: FLAG,
  lastRevision: COUNT,
  entries: listField<EntryRecord>(PAGE_ENTRIES_MAX, {
    name: bytesField(1, RECORD_NAME_BYTES_MAX),
    revision: COUNT,
    storeRevision: COUNT,
    value: bytesField(0, COMMAND_BYTES_MAX),
  }),
});

export const LOG_HEAD: Codec<LogHead> = codecOf<LogHead>({ createdAt: COUNT, lastRevision: COUNT, entries: COUNT, bytes: COUNT });

export function isLogLookup(query: object): query is LogLookup {
  const { kind, createdAt, after, countAfter = 0 } = parsedFields(query);
  return kind === "machineEntries" ? isCount(createdAt) && isCount(after) : kind === "machineHead" && isCount(countAfter);
}

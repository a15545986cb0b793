/** The commands on the log of a machine in format 2. They occur only in transactions, whose comparisons guard them. */
import type { CommandSetDeclaration } from "../../../core/kv/declarations/command-set.ts";
import { bytesField, codecOf, integerField, type Codec } from "../../../core/kv/declarations/layout.ts";
import { COMMAND_BYTES_MAX, RECORD_NAME_BYTES_MAX, UNVERSIONED_RECORD_OVERHEAD_BYTES } from "../../../core/limits.ts";

/** Its result is an AppendResult. It has none, and no effect, if the machine does not exist. */
export interface AppendEntryCommand {
  readonly kind: "appendEntry";
  /** Unique in the log. */
  readonly name: Uint8Array;
  readonly value: Uint8Array;
  /** Unless it is 0, the command has no effect if the log has an entry after this revision. */
  readonly lastRevision: number;
}

export interface AppendResult {
  readonly revision: number;
  /** That of the entry before, or the machine's creation. */
  readonly previousRevision: number;
}

/** Lets the entries that a snapshot covers expire, or all of them if the machine does not exist. */
export interface TrimLogCommand {
  readonly kind: "trimLog";
  readonly snapshotRevision: number;
  /** The revision that every process is known to have applied. */
  readonly appliedRevision: number;
}

export type MachineLogCommand = AppendEntryCommand | TrimLogCommand;

export type MachineLogResults = Readonly<Record<MachineLogCommand["kind"], undefined>>;

const REVISION = integerField(0);
export const APPEND_RESULT: Codec<AppendResult> = codecOf<AppendResult>({ revision: REVISION, previousRevision: REVISION });
const APPEND_RESULT_BYTES = 16;
const COMMON = {
  featureLevel: 2,
  result: () => undefined,
  permissions: "write",
  inTxn: { accepts: () => true, idBytes: () => APPEND_RESULT_BYTES },
} as const;

export const MACHINE_LOG_COMMANDS: CommandSetDeclaration<MachineLogCommand, MachineLogResults> = {
  opcode: 23,
  name: "machineLog",
  noun: "machine",
  overheadBytes: UNVERSIONED_RECORD_OVERHEAD_BYTES,
  usesSpaceOfKeys: true,
  rejections: {},
  commands: {
    appendEntry: {
      ...COMMON,
      code: 0,
      layout: { name: bytesField(1, RECORD_NAME_BYTES_MAX), value: bytesField(0, COMMAND_BYTES_MAX), lastRevision: REVISION },
      growth: "record",
      countsTowardRate: true,
      audit: { operation: "MachineAppend" },
      isHot: true,
    },
    trimLog: {
      ...COMMON,
      code: 1,
      layout: { snapshotRevision: REVISION, appliedRevision: REVISION },
      growth: "none",
      countsTowardRate: false,
      audit: { operation: "MachineTrim" },
    },
  },
};

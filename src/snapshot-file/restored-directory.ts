/**
 * Recognizes a data directory that `etcdutl snapshot restore` produced, from its WAL: one configuration
 * change per member in term 1, and then a snapshot record. etcd appends to it as soon as it holds an election.
 */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { closeSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { decodeJson } from "../host/text.ts";
import { forEachField } from "./proto-fields.ts";
import { OpenFile } from "./snapshot-input.ts";
import { openSync } from "../host/files/node-files.ts";
import { MalformedMessage } from "../wire/codec/proto-reader.ts";

/** Bytes read from etcd's WAL. `etcdutl snapshot restore` writes a few hundred per member. */
const ETCD_WAL_READ_BYTES = 1 << 20;

export interface EtcdMember {
  readonly name: string;
  readonly peerUrls: readonly string[];
  /** Whether the directory belongs to this member. */
  readonly isSelf: boolean;
}

const FIRST_WAL = "0000000000000000-0000000000000000.wal";
const RECORD = { metadata: 1, entry: 2, state: 3, snapshot: 5 };
const ENTRY_CONF_CHANGE = 1;

/**
 * Returns the members that the directory was restored for.
 * Returns undefined if etcd has run in it, or if that cannot be ruled out.
 */
export function readRestoredMembers(directory: string): readonly EtcdMember[] | undefined {
  const walDirectory = join(directory, "member", "wal");
  try {
    // A running etcd also has a preallocated segment.
    if (readdirSync(walDirectory).join() !== FIRST_WAL) return undefined;
    const descriptor = openSync(join(walDirectory, FIRST_WAL), "r");
    try {
      const file = new OpenFile(descriptor);
      return readMembers(Buffer.from(file.read(0, Math.min(file.size, ETCD_WAL_READ_BYTES))));
    } finally {
      closeSync(descriptor);
    }
  } catch (error) {
    if (error instanceof MalformedMessage || (error as NodeJS.ErrnoException).code === "ENOENT") return undefined;
    throw error;
  }
}

/** Returns a message's varint fields as hex IDs, and its length-delimited fields, by field number. */
function readFields(message: Uint8Array = new Uint8Array(0)): { readonly ids: string[]; readonly parts: Uint8Array[] } {
  const ids: string[] = [];
  const parts: Uint8Array[] = [];
  forEachField(message, (tag, reader) => {
    const fieldNumber = tag >>> 3;
    const wireType = tag & 7;
    if (tag < 0x80 && wireType === 0) ids[fieldNumber] = reader.id();
    else if (tag < 0x80 && wireType === 2) parts[fieldNumber] = reader.view();
    else reader.skip(tag);
  });
  return { ids, parts };
}

const toNumber = (id: string | undefined): number => Number.parseInt(id ?? "0", 16);

function readMembers(wal: Buffer): readonly EtcdMember[] | undefined {
  const members: EtcdMember[] = [];
  let self: string | undefined;
  let isComplete = false;
  for (let offset = 0; offset + 8 <= wal.length;) {
    const length = wal.readUInt32LE(offset);
    if (length === 0) break;
    if (isComplete) return undefined;
    const record = readFields(wal.subarray(offset + 8, offset + 8 + length));
    offset += 8 + Math.ceil(length / 8) * 8;
    const type = toNumber(record.ids[1]);
    const { ids, parts } = readFields(record.parts[3]);
    if (type === RECORD.metadata) self = ids[1];
    if (type === RECORD.state && toNumber(ids[1]) !== 1) return undefined;
    if (type === RECORD.snapshot) isComplete = members.length > 0 && toNumber(ids[1]) === members.length;
    if (type !== RECORD.entry) continue;
    if (toNumber(ids[1]) !== ENTRY_CONF_CHANGE || toNumber(ids[2]) !== 1) return undefined;
    const change = readFields(parts[4]);
    const { name, peerURLs } = (decodeJson(change.parts[4] ?? new Uint8Array(0)) ?? {}) as Record<string, unknown>;
    if (typeof name !== "string" || !Array.isArray(peerURLs)) return undefined;
    members.push({ name, peerUrls: peerURLs.map(String), isSelf: change.ids[3] === self });
  }
  return isComplete && members.some(({ isSelf }) => isSelf) ? members : undefined;
}

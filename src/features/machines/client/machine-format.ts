/** The keys of a machine, and their values. docs/formats.md specifies them. */
import { MACHINE_MANIFEST_SUFFIX, RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { isPlainRecord } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { deflateRawSync, inflateRawSync } from "../../../host/node-builtins.ts";
import { decodeJson } from "../../../host/text.ts";
import { MACHINES_DIRECTORY } from "../limits.ts";

/** Shorter values are not worth the fixed cost of compression. */
const COMPRESSED_BYTES_MIN = 2_048;
/** Above the size of any request, so that only a forged value exceeds it. */
const UNPACKED_BYTES_MAX = 64 << 20;
/** With a small window, the compressor takes little time to set up. */
const DEFLATE_OPTIONS = { level: 1, windowBits: 12, memLevel: 5 };
const PLAIN = 0;
const DEFLATED = 1;

export class MachineKeys {
  readonly name: string;
  readonly prefix: string;
  /** Written with every entry. It therefore has the log's last revision, counts the entries, and identifies the machine. */
  readonly head: string;
  readonly log: string;
  readonly snapshots: string;
  /** The prefix of the next three. */
  readonly control: string;
  readonly manifest: string;
  readonly lock: string;
  readonly processes: string;

  constructor(namespace: string, name: string) {
    this.name = name;
    this.prefix = `${namespace}${RESERVED_SEGMENT}${MACHINES_DIRECTORY}${name}/`;
    this.head = `${this.prefix}head`;
    this.log = `${this.prefix}log/`;
    this.snapshots = `${this.prefix}snapshots/`;
    this.control = `${this.prefix}control/`;
    this.manifest = this.prefix.slice(0, -1) + MACHINE_MANIFEST_SUFFIX;
    this.lock = `${this.control}lock`;
    this.processes = `${this.control}processes/`;
  }

  /** Returns the size of the largest value that fits in a request, beside the keys and comparisons that go with it. */
  maxValueBytes(maxRequestBytes: number): number {
    return Math.max(256, maxRequestBytes - 2_048 - 16 * Buffer.byteLength(this.prefix));
  }
}

/** Numbers in this form sort as strings. */
export function sortableNumber(value: number): string {
  return value.toString(16).padStart(14, "0");
}

/** An input that JSON cannot represent is in `encoded`. `fingerprint` is a hash of the call that has the idempotency `key`. */
export type LoggedCommand = readonly [
  name: string,
  input?: unknown,
  extras?: { readonly encoded?: string; readonly key?: string; readonly fingerprint?: string },
];

export type MachineLogEntry =
  /** Has no effect unless `version` is the one in effect. */
  | { readonly kind: "commands"; readonly version: number; readonly atMs: number; readonly commands: readonly LoggedCommand[] }
  /** Makes each process compute a digest here, either of its state or of its writes. */
  | { readonly kind: "check"; readonly of: "state" | "writes" }
  /** The digest that has won the vote on the check at `revision`. */
  | { readonly kind: "verdict"; readonly revision: number; readonly digest: string }
  /** Has no effect unless `version` is the next one, and its migration succeeds. */
  | { readonly kind: "upgrade"; readonly version: number };

/** The part of a replica's state that is not the application's, as of the entry at `revision`. */
export interface ReplicaPosition {
  revision: number;
  version: number;
  /** The number of entries so far, and their total size before compression. */
  entries: number;
  logBytes: number;
  /** The time of the last command. */
  atMs: number;
  /** A hash of the commands' writes since the last check of the whole state. */
  writesHash: number;
}

/** Describes the current snapshot, whose chunks hold the encoded state and then the idempotency keys. */
export interface SnapshotManifest extends Readonly<ReplicaPosition> {
  readonly id: string;
  readonly stateBytes: number;
  readonly sha256: string;
  /** How long encoding took, which other processes use to estimate their own cost. */
  readonly encodeMs: number;
}

/** What a process that has the machine open publishes under its lease. */
export interface ProcessRecord {
  /** The newest version that it supports. */
  readonly version: number;
  readonly status: "loading" | "serving" | "stuck";
  /** A stuck process waits for a snapshot at or after this revision. */
  readonly needsRevision?: number | undefined;
  /** Its digest at the last check. */
  readonly vote?: { readonly revision: number; readonly digest: string } | undefined;
}

/** Compression matters most for the store's history, which keeps entries and snapshots after they have been deleted. */
export function packValue(bytes: Uint8Array): Uint8Array {
  const deflated = bytes.length < COMPRESSED_BYTES_MIN ? bytes : deflateRawSync(bytes, DEFLATE_OPTIONS);
  const isDeflated = deflated.length < bytes.length;
  const packed = Buffer.allocUnsafe(1 + (isDeflated ? deflated : bytes).length);
  packed[0] = isDeflated ? DEFLATED : PLAIN;
  packed.set(isDeflated ? deflated : bytes, 1);
  return packed;
}

/** Returns undefined if the value is malformed. */
export function unpackValue(packed: Uint8Array): Uint8Array | undefined {
  if (packed[0] !== DEFLATED) return packed[0] === PLAIN ? packed.subarray(1) : undefined;
  try {
    return inflateRawSync(packed.subarray(1), { maxOutputLength: UNPACKED_BYTES_MAX });
  } catch {
    return undefined;
  }
}

export interface DecodedEntry {
  readonly entry: MachineLogEntry;
  /** Its size before compression. */
  readonly bytes: number;
}

export function encodeLogEntry(entry: MachineLogEntry): Uint8Array {
  return Buffer.from(JSON.stringify(entry));
}

/** Like the two functions below, it returns undefined for a malformed value. */
export function decodeLogEntry(packed: Uint8Array): DecodedEntry | undefined {
  const bytes = unpackValue(packed);
  const entry = (bytes && decodeJson(bytes)) as MachineLogEntry | undefined;
  const isValid =
    entry?.kind === "commands"
      ? Number.isFinite(entry.atMs) && Array.isArray(entry.commands) && entry.commands.every(isLoggedCommand)
      : ["check", "verdict", "upgrade"].includes(entry?.kind ?? "");
  return isValid ? { entry: entry!, bytes: bytes!.length } : undefined;
}

function isLoggedCommand(command: unknown): boolean {
  if (!Array.isArray(command)) return false;
  const key: unknown = (command as unknown as LoggedCommand)[2]?.key;
  return key === undefined || typeof key === "string";
}

export function parseManifest(bytes: Uint8Array): SnapshotManifest | undefined {
  const manifest = decodeJson(bytes) as SnapshotManifest | undefined;
  if (typeof manifest?.id !== "string") return undefined;
  const { revision, version, entries, logBytes, atMs, writesHash, stateBytes, encodeMs } = manifest;
  return [revision, version, entries, logBytes, atMs, writesHash, stateBytes, encodeMs].every(Number.isFinite)
    ? manifest
    : undefined;
}

export function parseProcessRecord(bytes: Uint8Array): ProcessRecord | undefined {
  const record = decodeJson(bytes);
  return isPlainRecord(record) && Number.isInteger(record["version"]) ? (record as unknown as ProcessRecord) : undefined;
}

export function machineNotFoundError(
  name: string,
  message = `machine ${name} was deleted; open it again to start a new one`,
): EngineError {
  return new EngineError("NOT_FOUND", message, { resource: "machine", id: name });
}

export function corruptMachineError({ name, prefix }: MachineKeys, expected: string, found: string): EngineError {
  const message =
    `the keys of machine ${name} were changed by something other than the machine: expected ${expected}, found ${found}. ` +
    "Restore a backup, or delete the machine";
  return new EngineError("CORRUPT", message, { path: prefix, offset: 0, expected, found });
}

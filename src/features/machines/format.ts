/** The keys of a machine, and their values. docs/formats.md specifies them. */
import { MACHINE_HEAD_NAME, MACHINE_MANIFEST_SUFFIX, MACHINES_DIRECTORY, RESERVED_SEGMENT } from "../../core/feature-keys.ts";
import { EngineError, incompatibleError } from "../../errors.ts";
import { deflateRawSync, inflateRawSync } from "../../host/node-builtins.ts";
import { decodeJson } from "../../host/text.ts";

/** Format 1 is that of 1.0.0-rc.5. A machine has format 2 from feature level 2 on, once all its processes support it. */
export type MachineFormat = 1 | 2;
export const MACHINE_FORMAT = 2;
export const MACHINE_FORMAT_LEVEL = 2;

/**
 * 1.0.0-rc.5 knows no formats, so format 2 shows it things that it rejects as INCOMPATIBLE. In the log, that is a command which
 * no definition has. In the manifest, it is an empty snapshot whose version no definition reaches.
 */
export const FORMAT_COMMAND = "[format 2, which needs a newer release of d-engine than 1.0.0-rc.5]";
const UNREADABLE_SNAPSHOT = {
  id: "",
  version: Number.MAX_SAFE_INTEGER,
  sha256: "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
};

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
  /** Identifies the machine. Format 1 writes it with every entry, so it has the log's last revision and counts the entries. */
  readonly head: string;
  /** The prefix of the entries of format 1. Format 2 stores what follows it as the name of a record (state/log-records.ts). */
  readonly log: string;
  readonly snapshots: string;
  /** The prefix of all that follow. */
  readonly control: string;
  readonly manifest: string;
  readonly lock: string;
  readonly processes: string;
  /** Has a ReplayRecord. */
  readonly replay: string;
  /** Written only to get a timestamp. */
  readonly clock: string;
  /** The version up to which a manual upgrade may go, while the call that confirms it lasts. */
  readonly confirmedVersion: string;
  /** Precedes the name of an effect, in the key that has the ID of the last one that has become a job. */
  readonly relays: string;

  constructor(namespace: string, name: string) {
    this.name = name;
    this.prefix = `${namespace}${RESERVED_SEGMENT}${MACHINES_DIRECTORY}${name}/`;
    this.head = this.prefix + MACHINE_HEAD_NAME;
    this.log = `${this.prefix}log/`;
    this.snapshots = `${this.prefix}snapshots/`;
    this.control = `${this.prefix}control/`;
    this.manifest = this.prefix.slice(0, -1) + MACHINE_MANIFEST_SUFFIX;
    this.lock = `${this.control}lock`;
    this.processes = `${this.control}processes/`;
    this.replay = `${this.control}replay`;
    this.clock = `${this.control}clock`;
    this.confirmedVersion = `${this.control}confirmed-version`;
    this.relays = `${this.prefix}relays/`;
  }

  /** Returns the revision that the writer of a log entry had applied. */
  appliedRevisionOf(logKey: string): number {
    return Number.parseInt(logKey.slice(this.log.length), 16) || 0;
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

export type LoggedCommand = readonly [name: string, input?: unknown, extras?: CommandExtras];

interface CommandExtras {
  /** An input that JSON cannot represent. */
  readonly encoded?: string;
  /** The idempotency key, and a hash of the call that has it. */
  readonly key?: string;
  readonly fingerprint?: string;
  /** The name and the ID of the timer that fires, which has the input. The command has no effect unless that one is pending. */
  readonly timer?: string;
  readonly id?: number;
}

/** Has no effect unless `version` is the one in effect. */
export interface CommandsEntry {
  readonly kind: "commands";
  readonly version: number;
  /** The sender's readings of the wall clock and, from format 2 on, of the machine's steady clock. */
  readonly atMs: number;
  readonly clockMs?: number | undefined;
  readonly commands: readonly LoggedCommand[];
  /** Puts this format into effect, instead of running the commands. */
  readonly format?: number;
}

export type MachineLogEntry =
  | CommandsEntry
  /** Makes each process compute a digest here, of its writes or also of its state. A snapshot may be stored at its position. */
  | { readonly kind: "check"; readonly of: "state" | "writes"; readonly isSnapshot?: boolean; readonly hasRivals?: boolean }
  /** The digest that a majority had at the check at `revision`. Without a majority, it has the `voters` instead. */
  | { readonly kind: "verdict"; readonly revision: number; readonly digest?: string; readonly voters?: readonly string[] }
  /** Has no effect unless `version` is the next one, and its migration succeeds. */
  | { readonly kind: "upgrade"; readonly version: number }
  /** Takes the effects of this name, up to that ID, out of the outbox. Its transaction has added their jobs. */
  | { readonly kind: "relay"; readonly effect: string; readonly throughId: number };

/** The part of a replica's state that is not the application's, as of the entry at `revision`. */
export interface ReplicaPosition {
  format: MachineFormat;
  revision: number;
  version: number;
  /** The number of entries so far, and their total size before compression. */
  entries: number;
  logBytes: number;
  /** The time of the last command. */
  atMs: number;
  /** The steady clock, by which idempotency keys expire. It runs while a process has the machine open, and never jumps. */
  clockMs: number;
  /** A hash of all the commands' writes. */
  writesHash: number;
  /** The number of fencing tokens, timers and effects so far. */
  tokens: number;
}

export type CommandCalls = readonly [command: string, calls: number, checkDueAtMs: number];

/** Describes the current snapshot, whose chunks hold a base and its deltas. */
export interface SnapshotManifest extends Readonly<ReplicaPosition> {
  readonly id: string;
  readonly chunks: number;
  readonly sha256: string;
  /** The size of the encoded state, of the whole stream, and of the base in that. */
  readonly stateBytes: number;
  readonly totalBytes: number;
  readonly baseBytes: number;
  /** Whether the stream starts with the `stateBytes` of a codec. */
  readonly hasCodec: boolean;
  /** The ID of the next object, or 0 if the state is not tracked. */
  readonly nextId: number;
  /** The counts of the determinism checker. */
  readonly calls: readonly CommandCalls[];
  /** How long the last base or delta took to encode, which other processes use to estimate their own cost. */
  readonly encodeMs: number;
}

/** What a process that has the machine open publishes under its lease. */
export interface ProcessRecord {
  /** The newest version that it supports. */
  readonly version: number;
  /** The newest format that it supports, and the hash of each version's source. 1.0.0-rc.5 has neither. */
  readonly format?: number;
  readonly sources?: Readonly<Record<number, string>>;
  /** Set if it lets a new version take effect only once that has been confirmed. */
  readonly upgrade?: "manual" | undefined;
  readonly status: "loading" | "joining" | "serving" | "stuck";
  /** Whether it has served before, and so keeps its vote while it reloads. */
  readonly hasServed?: boolean;
  /** A stuck process waits for a snapshot at or after this revision. */
  readonly needsRevision?: number | undefined;
  /** Its digest at the last check. */
  readonly vote?: { readonly revision: number; readonly digest: string } | undefined;
}

/** The command that a process was about to replay, in an entry that nobody has got past. */
export interface ReplayRecord {
  readonly revision: number;
  readonly command: string;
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
      : ["check", "verdict", "upgrade", "relay"].includes(entry?.kind ?? "");
  return isValid ? { entry: entry!, bytes: bytes!.length } : undefined;
}

function isLoggedCommand(command: unknown): boolean {
  if (!Array.isArray(command)) return false;
  const key: unknown = (command as unknown as LoggedCommand)[2]?.key;
  return key === undefined || typeof key === "string";
}

export function encodeManifest(manifest: SnapshotManifest): string {
  const { format, revision, version, entries, logBytes, atMs, id, stateBytes, sha256, encodeMs } = manifest;
  // Format 1 has snapshots only at checks of the whole state, where 1.0.0-rc.5 starts its hash of the writes anew.
  const first = { revision, version, entries, logBytes, atMs, writesHash: 0, id, stateBytes, sha256, encodeMs };
  return JSON.stringify(format === 1 ? first : { ...manifest, ...UNREADABLE_SNAPSHOT, snapshot: { id, version, sha256 } });
}

export function parseManifest(bytes: Uint8Array): SnapshotManifest | undefined {
  const stored = decodeJson(bytes) as (Partial<SnapshotManifest> & { readonly snapshot?: object }) | undefined;
  if (typeof stored?.id !== "string") return undefined;
  const sizes = { chunks: Number.MAX_SAFE_INTEGER, totalBytes: stored.stateBytes, baseBytes: stored.stateBytes };
  const implied = { format: 1, clockMs: stored.atMs, hasCodec: true, nextId: 0, tokens: 0, calls: [], ...sizes };
  const manifest = { ...implied, ...stored, ...stored.snapshot } as SnapshotManifest;
  const { revision, version, entries, logBytes, atMs, clockMs, writesHash, stateBytes, encodeMs, nextId } = manifest;
  const numbers = [
    revision,
    version,
    entries,
    logBytes,
    atMs,
    clockMs,
    writesHash,
    stateBytes,
    encodeMs,
    nextId,
    manifest.tokens,
  ];
  return numbers.every(Number.isFinite) ? manifest : undefined;
}

/** Throws INCOMPATIBLE for the format of a later release. */
export function checkFormat(name: string, format: number): MachineFormat {
  if (format === 1 || format === MACHINE_FORMAT) return format;
  const message = `machine ${name} is stored in format ${format}, which needs a newer release of d-engine in this process`;
  throw incompatibleError(message, "machine format", String(format), `1 to ${MACHINE_FORMAT}`);
}

export function parseProcessRecord(bytes: Uint8Array): ProcessRecord | undefined {
  const record = decodeJson(bytes) as ProcessRecord | undefined;
  return Number.isInteger(record?.version) ? record : undefined;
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

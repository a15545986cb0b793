/**
 * The commands of a queue, carried as the value of an OP_QUEUE or of a transaction's queue operation. Their key is the
 * queue's prefix. Numbers are little-endian, and `bytes` is a u32 length followed by that many bytes.
 *
 *   command     u8 kind | u8 1 if settings follow | [f64 per setting, NaN if unchanged] | body
 *   add         bytes id | bytes key | f64 keyMs | f64 delayMs | job
 *   job         bytes group | bytes options | bytes payload | f64 priority | u32 maxAttempts | u32 maxStalls
 *   register    lease | f64 serial | f64 lastToken | u8 isClosing | bytes info
 *   exchange    lease | f64 serial | u32 maxJobs | u32 maxBytes | u8 wantsSuspect | u32 settlements | settlement ...
 *   settlement  bytes id | f64 token | u8 outcome | f64 delayMs | bytes value | bytes stack
 *   progress    lease | bytes id | f64 token | bytes value
 *   retry, cancel, promote   bytes id
 *   remove           bytes id | u32 lists
 *   configureGroup   bytes name | f64 concurrency | f64 rateMax | f64 rateWindowMs, each NaN for the queue's default
 *   pauseGroup       bytes name | f64 forMs
 *   upsertSchedule   bytes name | bytes definition
 *   definition       bytes timetable | u8 allowsOverlap | job
 *   removeSchedule   bytes name
 *   advanceSchedule  bytes name | f64 version | bytes jobId | f64 handledUntil | f64 dueAt | u8 hasMissed
 *   configure, delete   no body
 *
 * The state machine does not interpret options, payloads, results or errors. Policy, such as backoff, stays in the clients.
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";
import { isCount } from "../../../core/count.ts";
import { JOB_ID_BYTES_MAX } from "../../../core/limits.ts";
import { leaseFromWords, leaseHigh, leaseLow } from "../../../core/kv/table/lease-id.ts";
import {
  readGroupLimits,
  readSettings,
  writeGroupLimits,
  writeSettings,
  type GroupLimits,
  type StoredSettings,
} from "./queue-settings.ts";
import {
  JOB_DELAY_MS_MAX,
  JOB_ERROR_BYTES_MAX,
  JOB_KEY_BYTES_MAX,
  JOB_OPTIONS_BYTES_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_PRIORITY_MAX,
  JOB_PROGRESS_BYTES_MAX,
  JOB_RESULT_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MIN,
  QUEUE_EXCHANGE_JOBS_MAX,
  SCHEDULE_PAYLOAD_BYTES_MAX,
  SCHEDULE_TIMETABLE_BYTES_MAX,
  WORKER_INFO_BYTES_MAX,
} from "../limits.ts";

/** A job's ID is the name of its schedule followed by an at sign and a time. Replicated. */
const SCHEDULE_NAME_BYTES_MAX = JOB_ID_BYTES_MAX - 32;
/** A mode's position is the first byte of the names of its deduplication keys. */
export const KEY_MODES = ["unique", "throttle", "debounce"] as const;
export type KeyMode = (typeof KEY_MODES)[number];

export interface JobTemplate {
  /** Empty if the job belongs to none. */
  readonly group: Uint8Array;
  readonly options: Uint8Array;
  readonly payload: Uint8Array;
  readonly priority: number;
  readonly maxAttempts: number;
  readonly maxStalls: number;
}

export interface NewJob extends JobTemplate {
  readonly id: Uint8Array;
  /** The name of its deduplication key (deduplication-keys.ts), or empty. */
  readonly key: Uint8Array;
  /** The window of a throttle, or the longest wait of a debounce. */
  readonly keyMs: number;
  readonly delayMs: number;
}

export interface ScheduleDefinition {
  /** JSON, which only the leader interprets. */
  readonly timetable: Uint8Array;
  /** Whether an occurrence adds a job although the previous one has not finished. */
  readonly allowsOverlap: boolean;
  readonly job: JobTemplate;
}

/** Adds the job of the occurrence at `handledUntil` unless `jobId` is empty. It has no effect if the schedule has changed, or is further ahead. */
export interface ScheduleStep {
  readonly name: Uint8Array;
  readonly version: number;
  readonly jobId: Uint8Array;
  readonly handledUntil: number;
  readonly dueAt: number;
  /** Whether the step passes over an occurrence. */
  readonly hasMissed: boolean;
}

export interface ProgressReport {
  readonly lease: string;
  readonly id: Uint8Array;
  readonly token: number;
  readonly value: Uint8Array;
}

/**
 * How a run ends. "fail" retries the job after `delayMs` if it has attempts left, and "giveUp" never does. "release" and
 * "defer" requeue it without using an attempt, and "defer" counts how often that has happened.
 */
export type RunOutcome = "complete" | "fail" | "giveUp" | "release" | "defer";

export interface Settlement {
  readonly id: Uint8Array;
  readonly token: number;
  readonly outcome: RunOutcome;
  readonly delayMs: number;
  /** The result or the error. A job that is given up without an error was not attempted. */
  readonly value: Uint8Array;
  readonly stack: Uint8Array;
}

/**
 * Registers the worker that owns a lease. A worker numbers its commands, and one that arrives after a higher `serial` claims
 * nothing, so tokens ascend in the order in which the worker has asked for them. If it does not learn the outcome of an
 * exchange, it registers again. That fences the exchange, and requeues the jobs whose tokens are above `lastToken`.
 */
export interface WorkerRegistration {
  readonly lease: string;
  readonly serial: number;
  readonly lastToken: number;
  /** The worker is shutting down, so the end of its lease does not count against its jobs. */
  readonly isClosing: boolean;
  /** JSON that describes the worker to operators. */
  readonly info: Uint8Array;
}

/** Settles runs, each with its own result, and then claims jobs. */
export interface Exchange {
  readonly lease: string;
  readonly serial: number;
  readonly settlements: readonly Settlement[];
  readonly maxJobs: number;
  /** The size of the claims in the result. */
  readonly maxBytes: number;
  /** Claims from the jobs that may have crashed their workers, instead of from the others. */
  readonly wantsSuspect: boolean;
}

export type QueueCommand = { readonly settings?: Partial<StoredSettings> | undefined } & (
  | ({ readonly kind: "add" } & NewJob)
  | ({ readonly kind: "register" } & WorkerRegistration)
  | ({ readonly kind: "exchange" } & Exchange)
  | ({ readonly kind: "progress" } & ProgressReport)
  | { readonly kind: "retry" | "cancel" | "promote"; readonly id: Uint8Array }
  /** The job is removed only if the bit of its list is set in `lists`. */
  | { readonly kind: "remove"; readonly id: Uint8Array; readonly lists: number }
  | { readonly kind: "configureGroup"; readonly name: Uint8Array; readonly limits: Partial<GroupLimits> }
  /** 0 ends a pause. Any other duration, which may be Infinity, can only prolong one. */
  | { readonly kind: "pauseGroup"; readonly name: Uint8Array; readonly forMs: number }
  /** `definition` is the result of packScheduleDefinition(). */
  | { readonly kind: "upsertSchedule"; readonly name: Uint8Array; readonly definition: Uint8Array }
  | { readonly kind: "removeSchedule"; readonly name: Uint8Array }
  | ({ readonly kind: "advanceSchedule" } & ScheduleStep)
  /** "delete" removes a bounded number of jobs, and the queue once it has none. */
  | { readonly kind: "configure" | "delete" }
);

/** A value's position in its list is its encoding, so these lists are append-only. */
// oxfmt-ignore
const KINDS: readonly QueueCommand["kind"][] = [
  "add", "register", "exchange", "retry", "remove", "configure", "delete", "progress", "cancel", "promote",
  "configureGroup", "pauseGroup", "upsertSchedule", "removeSchedule", "advanceSchedule",
];
const OUTCOMES: readonly RunOutcome[] = ["complete", "fail", "giveUp", "release", "defer"];

const scratch = new ByteWriter(1_024, true);
const reader = new ByteReader();

/** Returns the kind of an encoded command without decoding it. */
export function queueCommandKind(bytes: Uint8Array): QueueCommand["kind"] | undefined {
  return bytes.length === 0 ? undefined : KINDS[bytes[0]!];
}

export function queueCommandKindAt(view: DataView, at: number, length: number): QueueCommand["kind"] | undefined {
  return length === 0 || at >= view.byteLength ? undefined : KINDS[view.getUint8(at)];
}

/** Encodes a command without validating it. The returned view is valid until the next call. */
export function packQueueCommand(command: QueueCommand): Uint8Array {
  const writer = scratch;
  writer.length = 0;
  writer.u8(KINDS.indexOf(command.kind));
  writer.u8(command.settings === undefined ? 0 : 1);
  if (command.settings !== undefined) writeSettings(writer, command.settings);
  switch (command.kind) {
    case "add":
      writer.bytes(command.id);
      writer.bytes(command.key);
      writer.f64(command.keyMs);
      writer.f64(command.delayMs);
      writeTemplate(writer, command);
      break;
    case "register":
      writeWorker(writer, command);
      writer.f64(command.lastToken);
      writer.u8(Number(command.isClosing));
      writer.bytes(command.info);
      break;
    case "exchange":
      writeExchange(writer, command);
      break;
    case "progress":
      writeLease(writer, command.lease);
      writer.bytes(command.id);
      writer.f64(command.token);
      writer.bytes(command.value);
      break;
    default:
      if ("id" in command) writer.bytes(command.id);
      if ("name" in command) writer.bytes(command.name);
      writeArguments(writer, command);
  }
  return writer.written();
}

/** Writes what follows the ID or the name of an administrative command. */
function writeArguments(writer: ByteWriter, command: QueueCommand): void {
  if (command.kind === "remove") writer.u32(command.lists);
  else if (command.kind === "configureGroup") writeGroupLimits(writer, command.limits);
  else if (command.kind === "pauseGroup") writer.f64(command.forMs);
  else if (command.kind === "upsertSchedule") writer.bytes(command.definition);
  else if (command.kind === "advanceSchedule") {
    writer.f64(command.version);
    writer.bytes(command.jobId);
    writer.f64(command.handledUntil);
    writer.f64(command.dueAt);
    writer.u8(Number(command.hasMissed));
  }
}

export function packScheduleDefinition({ timetable, allowsOverlap, job }: ScheduleDefinition): Uint8Array {
  const writer = new ByteWriter();
  writer.bytes(timetable);
  writer.u8(Number(allowsOverlap));
  writeTemplate(writer, job);
  return writer.take();
}

function writeTemplate(writer: ByteWriter, job: JobTemplate): void {
  writer.bytes(job.group);
  writer.bytes(job.options);
  writer.bytes(job.payload);
  writer.f64(job.priority);
  writer.u32(job.maxAttempts);
  writer.u32(job.maxStalls);
}

function writeLease(writer: ByteWriter, lease: string): void {
  writer.u32(leaseHigh(lease));
  writer.u32(leaseLow(lease));
}

function writeWorker(writer: ByteWriter, { lease, serial }: WorkerRegistration | Exchange): void {
  writeLease(writer, lease);
  writer.f64(serial);
}

function writeExchange(writer: ByteWriter, exchange: Exchange): void {
  writeWorker(writer, exchange);
  writer.u32(exchange.maxJobs);
  writer.u32(exchange.maxBytes);
  writer.u8(Number(exchange.wantsSuspect));
  writer.u32(exchange.settlements.length);
  for (const { id, token, outcome, delayMs, value, stack } of exchange.settlements) {
    writer.bytes(id);
    writer.f64(token);
    writer.u8(OUTCOMES.indexOf(outcome));
    writer.f64(delayMs);
    writer.bytes(value);
    writer.bytes(stack);
  }
}

/** Decodes and validates a command, which aliases `bytes`. Returns undefined if it is invalid. Never throws. */
export function readQueueCommand(bytes: Uint8Array): QueueCommand | undefined {
  return readQueueCommandAt(new DataView(bytes.buffer, bytes.byteOffset, bytes.length), 0, bytes.length);
}

export function readQueueCommandAt(view: DataView, at: number, length: number): QueueCommand | undefined {
  reader.openAt(view, at, length);
  const command = readCommand();
  return reader.close() ? command : undefined;
}

function readCommand(): QueueCommand | undefined {
  const kind = KINDS[reader.u8()];
  const settings = reader.flag() ? readSettings(reader) : undefined;
  // A full store admits the commands that cannot create a queue, so they must not change one either.
  reader.check(settings === undefined ? kind !== "configure" : createsQueue(kind));
  switch (kind) {
    case "add": {
      const id = readId();
      const key = reader.bytes(JOB_KEY_BYTES_MAX);
      const keyMs = readDelay();
      const delayMs = readDelay();
      reader.check(key.length === 0 || (key.length > 1 && key[0]! < KEY_MODES.length));
      const { group, options, payload, priority, maxAttempts, maxStalls } = readTemplate(reader, JOB_PAYLOAD_BYTES_MAX);
      return { kind, settings, id, key, keyMs, delayMs, group, options, payload, priority, maxAttempts, maxStalls };
    }
    case "register":
      return {
        kind,
        settings,
        lease: readLease(),
        serial: readCount(),
        lastToken: readCount(),
        isClosing: reader.flag(),
        info: reader.bytes(WORKER_INFO_BYTES_MAX),
      };
    case "exchange":
      return readExchange();
    case "progress":
      return { kind, lease: readLease(), id: readId(), token: readCount(), value: reader.bytes(JOB_PROGRESS_BYTES_MAX) };
    case "retry":
    case "cancel":
    case "promote":
      return { kind, id: readId() };
    case "remove":
      return { kind, id: readId(), lists: reader.u32() };
    case "configureGroup":
      return { kind, settings, name: readId(), limits: readGroupLimits(reader) };
    case "pauseGroup":
      return { kind, settings, name: readId(), forMs: readCountOrInfinity() };
    case "upsertSchedule": {
      const [name, definition] = [readId(SCHEDULE_NAME_BYTES_MAX), reader.bytes()];
      const inner = new ByteReader().open(definition);
      readScheduleDefinition(inner);
      return inner.close() ? { kind, settings, name, definition } : undefined;
    }
    case "removeSchedule":
      return { kind, name: readId() };
    case "advanceSchedule": {
      const [name, version, jobId] = [readId(), readCount(), reader.bytes(JOB_ID_BYTES_MAX)];
      return { kind, name, version, jobId, handledUntil: readCount(), dueAt: readCountOrInfinity(), hasMissed: reader.flag() };
    }
    case "configure":
    case "delete":
      return { kind, settings };
    default:
      return undefined;
  }
}

function readTemplate(from: ByteReader, maxPayloadBytes: number): JobTemplate {
  const group = from.bytes(JOB_ID_BYTES_MAX);
  const options = from.bytes(JOB_OPTIONS_BYTES_MAX);
  const payload = from.bytes(maxPayloadBytes);
  const priority = from.f64();
  const maxAttempts = from.u32();
  const maxStalls = from.u32();
  from.check(Number.isInteger(priority) && Math.abs(priority) <= JOB_PRIORITY_MAX && maxAttempts > 0);
  return { group, options, payload, priority: priority | 0, maxAttempts, maxStalls };
}

export function readScheduleDefinition(from: ByteReader): ScheduleDefinition {
  const [timetable, allowsOverlap] = [from.bytes(SCHEDULE_TIMETABLE_BYTES_MAX), from.flag()];
  return { timetable, allowsOverlap, job: readTemplate(from, SCHEDULE_PAYLOAD_BYTES_MAX) };
}

function readExchange(): QueueCommand | undefined {
  const [lease, serial] = [readLease(), readCount()];
  const [maxJobs, maxBytes, wantsSuspect, count] = [reader.u32(), reader.u32(), reader.flag(), reader.u32()];
  if (maxJobs > QUEUE_EXCHANGE_JOBS_MAX || count > QUEUE_EXCHANGE_JOBS_MAX || maxBytes > QUEUE_CLAIM_BYTES_MAX) return undefined;
  if (maxJobs > 0 && maxBytes < QUEUE_CLAIM_BYTES_MIN) return undefined;
  const settlements: Settlement[] = [];
  for (let i = 0; i < count; i++) {
    const id = readId();
    const token = readCount();
    const outcome = OUTCOMES[reader.u8()];
    if (outcome === undefined) return undefined;
    const delayMs = readDelay();
    const value = reader.bytes(outcome === "complete" ? JOB_RESULT_BYTES_MAX : JOB_ERROR_BYTES_MAX);
    settlements.push({ id, token, outcome, delayMs, value, stack: reader.bytes(JOB_ERROR_BYTES_MAX) });
  }
  return { kind: "exchange", lease, serial, settlements, maxJobs, maxBytes, wantsSuspect };
}

function readId(maxBytes: number = JOB_ID_BYTES_MAX): Uint8Array {
  const id = reader.bytes(maxBytes);
  reader.check(id.length > 0);
  return id;
}

function readLease(): string {
  const lease = leaseFromWords(reader.u32(), reader.u32());
  reader.check(lease !== undefined);
  return lease ?? "";
}

function readCount(): number {
  const count = reader.f64();
  reader.check(isCount(count));
  return count;
}

function readDelay(): number {
  const delayMs = readCount();
  reader.check(delayMs <= JOB_DELAY_MS_MAX);
  return delayMs;
}

function readCountOrInfinity(): number {
  const count = reader.f64();
  reader.check(isCount(count) || count === Number.POSITIVE_INFINITY);
  return count;
}

/** Returns whether the command creates its queue if that does not exist. Only such a command may carry settings. */
export function createsQueue(kind: QueueCommand["kind"] | undefined): boolean {
  return (
    kind === "add" ||
    kind === "register" ||
    kind === "configure" ||
    kind === "configureGroup" ||
    kind === "pauseGroup" ||
    kind === "upsertSchedule"
  );
}

/** Returns whether a transaction may contain the command. */
export function isTxnQueueCommand(command: QueueCommand): boolean {
  return command.kind === "add" || (command.kind === "exchange" && command.maxJobs === 0 && command.settlements.length === 1);
}

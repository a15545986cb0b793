/**
 * The commands of a queue, carried as the value of an OP_QUEUE or of a transaction's queue operation. Their key is the
 * queue's prefix. Numbers are little-endian, and `bytes` is a u32 length followed by that many bytes.
 *
 *   command     u8 kind | u8 1 if settings follow | [f64 per setting, NaN if unchanged] | body
 *   add         bytes id | bytes options | bytes payload | f64 priority | f64 delayMs | u32 maxAttempts | u32 maxStalls
 *   register    lease | f64 serial | f64 lastToken | u8 isClosing
 *   exchange    lease | f64 serial | u32 maxJobs | u32 maxBytes | u8 wantsSuspect | u32 settlements | settlement ...
 *   settlement  bytes id | f64 token | u8 outcome | f64 delayMs | bytes value | bytes stack
 *   retry, remove   bytes id
 *   configure, delete   no body
 *
 * The state machine does not interpret options, payloads, results or errors. Policy, such as backoff, stays in the clients.
 */
import { ByteReader } from "../../byte-reader.ts";
import { ByteWriter } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import {
  JOB_DELAY_MS_MAX,
  JOB_ERROR_BYTES_MAX,
  JOB_ID_BYTES_MAX,
  JOB_OPTIONS_BYTES_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_PRIORITY_MAX,
  JOB_RESULT_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MIN,
  QUEUE_EXCHANGE_JOBS_MAX,
} from "../../limits.ts";
import { leaseFromWords, leaseHigh, leaseLow } from "../table/lease-id.ts";
import { readSettings, writeSettings, type StoredSettings } from "./queue-settings.ts";

export interface NewJob {
  readonly id: Uint8Array;
  readonly options: Uint8Array;
  readonly payload: Uint8Array;
  readonly priority: number;
  readonly delayMs: number;
  readonly maxAttempts: number;
  readonly maxStalls: number;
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
  | { readonly kind: "retry" | "remove"; readonly id: Uint8Array }
  /** "delete" removes a bounded number of jobs, and the queue once it has none. */
  | { readonly kind: "configure" | "delete" }
);

/** A value's position in its list is its encoding, so these lists are append-only. */
const KINDS: readonly QueueCommand["kind"][] = ["add", "register", "exchange", "retry", "remove", "configure", "delete"];
const OUTCOMES: readonly RunOutcome[] = ["complete", "fail", "giveUp", "release", "defer"];

const scratch = new ByteWriter(1_024);
const reader = new ByteReader();

/** Returns the kind of an encoded command without decoding it. */
export function queueCommandKind(bytes: Uint8Array): QueueCommand["kind"] | undefined {
  return bytes.length === 0 ? undefined : KINDS[bytes[0]!];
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
      writer.bytes(command.options);
      writer.bytes(command.payload);
      writer.f64(command.priority);
      writer.f64(command.delayMs);
      writer.u32(command.maxAttempts);
      writer.u32(command.maxStalls);
      break;
    case "register":
      writeWorker(writer, command);
      writer.f64(command.lastToken);
      writer.u8(Number(command.isClosing));
      break;
    case "exchange":
      writeExchange(writer, command);
      break;
    case "retry":
    case "remove":
      writer.bytes(command.id);
      break;
    case "configure":
    case "delete":
  }
  return writer.written();
}

function writeWorker(writer: ByteWriter, { lease, serial }: WorkerRegistration | Exchange): void {
  writer.u32(leaseHigh(lease));
  writer.u32(leaseLow(lease));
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
  reader.check(settings === undefined ? kind !== "configure" : kind === "add" || kind === "register" || kind === "configure");
  switch (kind) {
    case "add": {
      const id = readId();
      const options = reader.bytes(JOB_OPTIONS_BYTES_MAX);
      const payload = reader.bytes(JOB_PAYLOAD_BYTES_MAX);
      const priority = reader.f64();
      const delayMs = readDelay();
      const maxAttempts = reader.u32();
      const maxStalls = reader.u32();
      reader.check(Number.isInteger(priority) && Math.abs(priority) <= JOB_PRIORITY_MAX && maxAttempts > 0);
      return { kind, settings, id, options, payload, priority: priority | 0, delayMs, maxAttempts, maxStalls };
    }
    case "register":
      return { kind, settings, lease: readLease(), serial: readCount(), lastToken: readCount(), isClosing: reader.flag() };
    case "exchange":
      return readExchange();
    case "retry":
    case "remove":
      return { kind, id: readId() };
    case "configure":
    case "delete":
      return { kind, settings };
    default:
      return undefined;
  }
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

function readId(): Uint8Array {
  const id = reader.bytes(JOB_ID_BYTES_MAX);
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

/** Returns whether a transaction may contain the command. Such a command has no result besides whether it succeeded. */
export function isTxnQueueCommand(command: QueueCommand): boolean {
  return command.kind === "add" || (command.kind === "exchange" && command.maxJobs === 0 && command.settlements.length === 1);
}

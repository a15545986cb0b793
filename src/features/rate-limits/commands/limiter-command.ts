/**
 * The commands of a rate limiter, carried as the value of an OP_RATE_LIMIT whose key is the limiter's prefix. Numbers are
 * little-endian f64 integers, and `key` is a u32 length followed by that many bytes.
 *
 *   command    u8 kind | key | body
 *   consume    maxKeys | cost | max | windowMs
 *   take       maxKeys | cost | max | windowMs | maxBurst | maxWaitMs
 *   count      maxKeys | cost | max | windowMs | u8 penalty | blockMs | u8 restartsIfUnused | batchId | batchCost | batchHoldMs
 *   set        maxKeys | used | windowMs
 *   get        maxKeys
 *   refund     amount
 *   reset, resetAll   no body
 *
 * A limiter has no stored settings. Each command brings its own, so they can differ by key or by request.
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";
import { RATE_LIMIT_KEY_BYTES_MAX } from "../../../core/limits.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";

interface Keyed {
  readonly key: Uint8Array;
}

interface Creating extends Keyed {
  /** The key gets no counter if the limiter already has this many. */
  readonly maxKeys: number;
}

interface Hit extends Creating {
  readonly cost: number;
  readonly max: number;
  readonly windowMs: number;
}

/** Consumes from a fixed window, if the cost fits. */
export interface Consume extends Hit {
  readonly kind: "consume";
}

/** Takes tokens from a bucket that gains `max` per `windowMs`, or reserves them if they are due within `maxWaitMs`. */
export interface Take extends Hit {
  readonly kind: "take";
  readonly maxBurst: number;
  readonly maxWaitMs: number;
}

/**
 * What a count above `max` causes. "block" blocks the key for `blockMs` unless it is blocked already. "extend" restarts the
 * window's time, and "backoff" also doubles it for each further hit.
 */
export type Penalty = "none" | "block" | "extend" | "backoff";

/** Adds a cost, which may be negative, to a fixed window, whatever its limit. Other libraries expect this of their stores. */
export interface Count extends Hit {
  readonly kind: "count";
  readonly penalty: Penalty;
  readonly blockMs: number;
  /** A window whose count is 0 starts again. */
  readonly restartsIfUnused: boolean;
  /**
   * Earlier hits that the client has only counted locally, and how much longer their penalty holds the window open. They are
   * dropped unless `batchId` is that of the open window, or is 0 and no window is open.
   */
  readonly batchId: number;
  readonly batchCost: number;
  readonly batchHoldMs: number;
}

export type CounterCommand =
  | Consume
  | Take
  | Count
  | (Creating & { readonly kind: "set"; readonly used: number; readonly windowMs: number })
  | (Creating & { readonly kind: "get" })
  | (Keyed & { readonly kind: "refund"; readonly amount: number });

/** "resetAll" ignores its key, and removes a bounded number of counters. */
export type LimiterCommand = CounterCommand | (Keyed & { readonly kind: "reset" }) | (Keyed & { readonly kind: "resetAll" });

/** A value's position in its list is its encoding, so these lists are append-only. */
const KINDS: readonly LimiterCommand["kind"][] = ["consume", "take", "count", "set", "get", "refund", "reset", "resetAll"];
const PENALTIES: readonly Penalty[] = ["none", "block", "extend", "backoff"];

const writer = new ByteWriter();
const reader = new ByteReader();

/** Returns the kind of an encoded command without decoding it. */
export function limiterCommandKind(bytes: Uint8Array): LimiterCommand["kind"] | undefined {
  return bytes.length === 0 ? undefined : KINDS[bytes[0]!];
}

/** Encodes a command without validating it. The returned view is valid until the next call. */
export function packLimiterCommand(command: LimiterCommand): Uint8Array {
  writer.length = 0;
  writer.u8(KINDS.indexOf(command.kind));
  writer.bytes(command.key);
  switch (command.kind) {
    case "consume":
      writeHit(command);
      break;
    case "take":
      writeHit(command);
      writer.f64(command.maxBurst);
      writer.f64(command.maxWaitMs);
      break;
    case "count":
      writeHit(command);
      writer.u8(PENALTIES.indexOf(command.penalty));
      writer.f64(command.blockMs);
      writer.u8(Number(command.restartsIfUnused));
      writer.f64(command.batchId);
      writer.f64(command.batchCost);
      writer.f64(command.batchHoldMs);
      break;
    case "set":
      writer.f64(command.maxKeys);
      writer.f64(command.used);
      writer.f64(command.windowMs);
      break;
    case "get":
      writer.f64(command.maxKeys);
      break;
    case "refund":
      writer.f64(command.amount);
      break;
    case "reset":
    case "resetAll":
  }
  return writer.written();
}

function writeHit(hit: Hit): void {
  writer.f64(hit.maxKeys);
  writer.f64(hit.cost);
  writer.f64(hit.max);
  writer.f64(hit.windowMs);
}

/** Decodes and validates a command, whose key aliases the view. Returns undefined if it is invalid. Never throws. */
export function readLimiterCommandAt(view: DataView, at: number, length: number): LimiterCommand | undefined {
  reader.openAt(view, at, length);
  const command = readCommand();
  return reader.close() ? command : undefined;
}

function readCommand(): LimiterCommand | undefined {
  const kind = KINDS[reader.u8()];
  const key = reader.bytes(RATE_LIMIT_KEY_BYTES_MAX);
  switch (kind) {
    case "consume":
      return { kind, key, maxKeys: readInteger(1), cost: readInteger(1), max: readInteger(0), windowMs: readDuration(1) };
    case "take":
      return {
        kind,
        key,
        maxKeys: readInteger(1),
        cost: readInteger(1),
        max: readInteger(1),
        windowMs: readDuration(1),
        maxBurst: readInteger(1),
        maxWaitMs: readDuration(0),
      };
    case "count":
      return readCount(key);
    case "set":
      return { kind, key, maxKeys: readInteger(1), used: readInteger(), windowMs: readDuration(1) };
    case "get":
      return { kind, key, maxKeys: readInteger(1) };
    case "refund":
      return { kind, key, amount: readInteger(0) };
    case "reset":
    case "resetAll":
      return { kind, key };
    default:
      return undefined;
  }
}

function readCount(key: Uint8Array): Count {
  return {
    kind: "count",
    key,
    maxKeys: readInteger(1),
    cost: readInteger(),
    max: readInteger(0),
    windowMs: readDuration(1),
    penalty: readPenalty(),
    blockMs: readDuration(0),
    restartsIfUnused: reader.flag(),
    batchId: readInteger(0),
    batchCost: readInteger(0),
    batchHoldMs: readDuration(0),
  };
}

function readPenalty(): Penalty {
  const penalty = PENALTIES[reader.u8()];
  reader.check(penalty !== undefined);
  return penalty ?? "none";
}

function readInteger(min: number = Number.MIN_SAFE_INTEGER): number {
  const value = reader.f64();
  reader.check(Number.isSafeInteger(value) && value >= min);
  return value;
}

function readDuration(min: number): number {
  const ms = readInteger(min);
  reader.check(ms <= RATE_LIMIT_WINDOW_MS_MAX);
  return ms;
}

/**
 * The results of a rate limiter's commands (limiter-command.ts). They share one layout, whose numbers are little-endian:
 *
 *   a counter's command   u8 outcome   | f64 windowId | f64 used | f64 resetAfterMs | f64 waitMs
 *   takeShare             u8 outcome   | f64 windowId | f64 used | f64 resetAfterMs | f64 shareNumber
 *   reset                 u8 wasAbsent | f64 0        | f64 0    | f64 0            | f64 0
 *   resetAll              u8 hasMore   | f64 0        | f64 keys | f64 0            | f64 0
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";

/** "denied" means that the cost does not fit. "full" means that the key has no counter, and the limiter no capacity for one. */
export type LimiterOutcome = "done" | "denied" | "full";

/** An outcome's position is its encoding. */
const OUTCOMES: readonly LimiterOutcome[] = ["done", "denied", "full"];

/** A key's state after a command. */
interface CounterState {
  /** Distinguishes the key's windows from each other. It is 0 if the key has no open window, or a full bucket. */
  readonly windowId: number;
  readonly used: number;
  readonly resetAfterMs: number;
}

export interface LimiterResult extends CounterState {
  readonly outcome: LimiterOutcome;
  /** How long the caller should wait: until a retry may succeed, its reserved tokens are due, or the key's block ends. */
  readonly waitMs: number;
}

export interface ShareResult extends CounterState {
  /** Which of the window's shares the caller has got, from 1. It is 0 if there was none to take. */
  readonly shareNumber: number;
}

export interface ResetResult {
  readonly wasAbsent: boolean;
}

export interface ResetAllResult {
  /** The number of keys that this command has reset. */
  readonly keys: number;
  readonly hasMore: boolean;
}

const writer = new ByteWriter();
const reader = new ByteReader();

/** The encoders return a writer that the next call reuses. */
export function packLimiterResult({ outcome, windowId, used, resetAfterMs, waitMs }: LimiterResult): ByteWriter {
  return pack(OUTCOMES.indexOf(outcome), windowId, used, resetAfterMs, waitMs);
}

export function packShareResult({ windowId, used, resetAfterMs, shareNumber }: ShareResult): ByteWriter {
  return pack(OUTCOMES.indexOf(shareNumber > 0 ? "done" : "denied"), windowId, used, resetAfterMs, shareNumber);
}

export function packResetResult({ wasAbsent }: ResetResult): ByteWriter {
  return pack(Number(wasAbsent), 0, 0, 0, 0);
}

export function packResetAllResult({ keys, hasMore }: ResetAllResult): ByteWriter {
  return pack(Number(hasMore), 0, keys, 0, 0);
}

function pack(code: number, first: number, second: number, third: number, fourth: number): ByteWriter {
  writer.length = 0;
  writer.u8(code);
  writer.f64(first);
  writer.f64(second);
  writer.f64(third);
  writer.f64(fourth);
  return writer;
}

/** The decoders return undefined if the result is malformed, and never throw. */
export function readLimiterResultAt(view: DataView, at: number, length: number): LimiterResult | undefined {
  reader.openAt(view, at, length);
  const outcome = OUTCOMES[reader.u8()];
  const result = outcome && { outcome, windowId: read(), used: read(), resetAfterMs: read(), waitMs: read() };
  return reader.close() ? result : undefined;
}

export function readShareResultAt(view: DataView, at: number, length: number): ShareResult | undefined {
  reader.openAt(view, at, length);
  // The number implies the outcome.
  reader.skip(1);
  const result = { windowId: read(), used: read(), resetAfterMs: read(), shareNumber: read() };
  return reader.close() ? result : undefined;
}

export function readResetResultAt(view: DataView, at: number, length: number): ResetResult | undefined {
  reader.openAt(view, at, length);
  const wasAbsent = reader.flag();
  reader.skip(4 * 8);
  return reader.close() ? { wasAbsent } : undefined;
}

export function readResetAllResultAt(view: DataView, at: number, length: number): ResetAllResult | undefined {
  reader.openAt(view, at, length);
  const hasMore = reader.flag();
  reader.skip(8);
  const keys = read();
  reader.skip(2 * 8);
  return reader.close() ? { keys, hasMore } : undefined;
}

function read(): number {
  const value = reader.f64();
  reader.check(Number.isFinite(value));
  return value;
}

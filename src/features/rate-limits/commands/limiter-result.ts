/**
 * The result of a rate limiter's command (limiter-command.ts), or of its preview. Numbers are little-endian.
 *
 *   u8 outcome | f64 windowId | f64 used | f64 resetAfterMs | f64 waitMs
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter } from "../../../core/bytes.ts";

/**
 * "denied" means that a cost does not fit, that there was nothing to reset, or that "resetAll" has more to do. "full" means
 * that the key has no counter, and that the limiter has no capacity for one.
 */
export type LimiterOutcome = (typeof OUTCOMES)[number];
const OUTCOMES = ["done", "denied", "full"] as const;

/** The key's state after the command. */
export interface LimiterResult {
  readonly outcome: LimiterOutcome;
  /** Distinguishes the key's windows from each other. It is 0 if the key has no open window, or a full bucket. */
  readonly windowId: number;
  /** For "resetAll", the number of keys that it has reset. */
  readonly used: number;
  readonly resetAfterMs: number;
  /**
   * The time until a denied command is worth retrying, until reserved tokens are due, or until the key's block ends. For
   * "takeShare", the share's number, from 1.
   */
  readonly waitMs: number;
}

const writer = new ByteWriter();
const reader = new ByteReader();

/** Returns a writer that the next call reuses. */
export function packLimiterResult({ outcome, windowId, used, resetAfterMs, waitMs }: LimiterResult): ByteWriter {
  writer.length = 0;
  writer.u8(OUTCOMES.indexOf(outcome));
  writer.f64(windowId);
  writer.f64(used);
  writer.f64(resetAfterMs);
  writer.f64(waitMs);
  return writer;
}

/** Returns undefined if the result is malformed. Never throws. */
export function readLimiterResultAt(view: DataView, at: number, length: number): LimiterResult | undefined {
  reader.openAt(view, at, length);
  const outcome = OUTCOMES[reader.u8()];
  const result = outcome && { outcome, windowId: read(), used: read(), resetAfterMs: read(), waitMs: read() };
  return reader.close() ? result : undefined;
}

function read(): number {
  const value = reader.f64();
  reader.check(Number.isFinite(value));
  return value;
}

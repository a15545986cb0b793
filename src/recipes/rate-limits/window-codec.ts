/**
 * A window's key and value (docs/formats.md). The value is a counter of 16 digits: the amount used,
 * followed by when the window ends. The fixed width lets a transaction compare the amount bytewise,
 * and `increment` changes the amount without touching the time.
 */
import { EngineError, invalidArgument } from "../../errors.ts";
import type { KeyValue } from "../../client/kv.ts";
import type { RateLimitWindow } from "../../client/rate-limit.ts";
import { describeValue } from "../../client/validation.ts";
import { createHash } from "../../host/node-builtins.ts";
import { RATE_LIMIT_KEY_BYTES_MAX } from "../limits.ts";

export const RATE_LIMITS_PREFIX = "__d-engine/rate-limits/";

/** The increment of the stored value per unit consumed. */
export const AMOUNT_UNIT = 10_000_000;
const AMOUNT_OFFSET = 100_000_000;
/** The window's end is stored in ticks, modulo this value. A tick is 10^n milliseconds. */
const TICKS_MODULUS = 1_000_000;
/** The longest window in ticks. The rest of the modulus absorbs clock skew. */
const WINDOW_TICKS_MAX = 100_000;

export function limiterPrefix(name: string): string {
  return `${RATE_LIMITS_PREFIX}${name}/`;
}

/**
 * Returns the key of a window. A hashed key is too short to be hashed again, so the CLI can pass the keys
 * that it lists back to this function.
 */
export function windowKey(prefix: string, key: string): string {
  if (typeof key !== "string") throw invalidArgument("key", `must be a string, got ${describeValue(key)}`);
  const isPlain = Buffer.byteLength(key) <= RATE_LIMIT_KEY_BYTES_MAX && !/\p{Surrogate}/u.test(key);
  // Unlike UTF-8, UTF-16 keeps lone surrogates distinct.
  return prefix + (isPlain ? key : `#${createHash("sha256").update(key, "utf16le").digest("base64url")}`);
}

/** Returns the lowest value that has this amount. */
export function encodeAmount(used: number): string {
  return String((AMOUNT_OFFSET + used) * AMOUNT_UNIT);
}

function tickExponent(windowMs: number): number {
  return Math.max(0, Math.ceil(Math.log10(windowMs / WINDOW_TICKS_MAX)));
}

/** Caps `resetAfterMs` so that rounding the end up to a tick does not make a new window appear longer than it is. */
export function withoutRounding(resetAfterMs: number, windowMs: number): number {
  return resetAfterMs <= windowMs + 10 ** tickExponent(windowMs) ? Math.min(resetAfterMs, windowMs) : resetAfterMs;
}

export function encodeWindow({ used, resetAfterMs }: RateLimitWindow, wallMs: number): string {
  const exponent = tickExponent(resetAfterMs);
  const endTicks = Math.ceil((wallMs + resetAfterMs) / 10 ** exponent) % TICKS_MODULUS;
  return String((AMOUNT_OFFSET + used) * AMOUNT_UNIT + exponent * TICKS_MODULUS + endTicks);
}

/** A window that is overdue by this clock has a `resetAfterMs` of 1. Throws INVALID_VALUE. */
export function decodeWindow(kv: KeyValue, wallMs: number): RateLimitWindow {
  const [, amount, exponent, endTicks] = /^([1-9]\d{8})(\d)(\d{6})$/.exec(Buffer.from(kv.value).toString("latin1")) ?? [];
  if (amount === undefined) {
    const message = "not a rate limiter's window";
    throw new EngineError("INVALID_VALUE", `${kv.key} is ${message}; delete the key`, { key: kv.key, issues: [{ message }] });
  }
  const tickMs = 10 ** Number(exponent);
  const periodMs = TICKS_MODULUS * tickMs;
  const aheadMs = (Number(endTicks) * tickMs - (Math.floor(wallMs) % periodMs) + periodMs) % periodMs;
  return { used: Number(amount) - AMOUNT_OFFSET, resetAfterMs: aheadMs > periodMs / 2 ? 1 : Math.max(1, aheadMs) };
}

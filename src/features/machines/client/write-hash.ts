/** The hash of what commands write, by which processes compare their states without encoding them. Replicated. */
import { isObjectValue } from "./machine-values.ts";

const NUMBER = new Float64Array(1);
const NUMBER_WORDS = new Int32Array(NUMBER.buffer);

/** One step of FNV-1a, with a rotation so that high bits count too. */
export function mixHash(hash: number, word: number): number {
  return Math.imul(((hash << 5) | (hash >>> 27)) ^ word, 0x0100_0193);
}

/** All objects and functions have the same hash. */
export function hashPrimitive(seed: number, value: unknown): number {
  if (typeof value === "number" && !Number.isNaN(value)) {
    NUMBER[0] = value;
    return mixHash(mixHash(seed, NUMBER_WORDS[0]!), NUMBER_WORDS[1]! + 2);
  }
  if (isObjectValue(value) || typeof value === "function") return mixHash(seed, 1);
  const text = String(value);
  let hash = mixHash(seed, typeof value === "string" ? text.length : -1);
  for (let at = 0; at < text.length; at++) hash = mixHash(hash, text.charCodeAt(at));
  return hash;
}

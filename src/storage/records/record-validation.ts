/** Validation that our own stores perform before changing anything. */
import { invalidArgument } from "../../errors.ts";
import { RECORD_KEY_BYTES_MAX, type RecordBatch } from "./record-store.ts";
import { mapKey } from "../../core/bytes.ts";

/** Maximum size of a record's value, which every store must support. A record is written and read in one piece. */
const RECORD_VALUE_BYTES_MAX = 64 * 1024 * 1024;

export function checkKey(key: Uint8Array): void {
  if (key.byteLength === 0 || key.byteLength > RECORD_KEY_BYTES_MAX) {
    throw invalidArgument("key", `must be 1 to ${RECORD_KEY_BYTES_MAX} bytes, got ${key.byteLength}`);
  }
}

/** Throws INVALID_ARGUMENT if a key or value is too large, or if a key occurs twice. */
export function checkBatch({ puts, deletes }: RecordBatch): void {
  const seen = new Set<string>();
  const checkUnique = (key: Uint8Array): void => {
    checkKey(key);
    const name = mapKey(key);
    if (seen.has(name)) throw invalidArgument("batch", "contains a duplicate key");
    seen.add(name);
  };
  for (const [key, value] of puts) {
    checkUnique(key);
    if (value.byteLength > RECORD_VALUE_BYTES_MAX)
      throw invalidArgument("value", `must be at most ${RECORD_VALUE_BYTES_MAX} bytes`);
  }
  for (const key of deletes) checkUnique(key);
}

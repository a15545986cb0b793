/** Finds the batches that other members should apply promptly, because something there may be waiting for them. */
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { commandLengthAt } from "./command-header.ts";
import { commandSetOf } from "./command-table.ts";

/** Returns whether a watch or a long poll may be waiting for one of the batch's commands. Safe on arbitrary bytes. */
export function isObserved(record: Uint8Array, count: number): boolean {
  const view = new DataView(record.buffer, record.byteOffset, record.byteLength);
  let at = BATCH_PREFIX_BYTES;
  for (let position = 0; position < count; position++) {
    const length = commandLengthAt(view, at);
    if (length === 0) break;
    if (commandSetOf(view.getUint8(at + 4))?.declaration.isUnobserved !== true) return true;
    at += length;
  }
  return false;
}

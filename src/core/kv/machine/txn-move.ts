/**
 * Selects the keys of a move. No other operation on the transaction's path may write to its source
 * or destination, so the selection is made before the first write and stays valid.
 */
import { mapKey } from "../../bytes.ts";
import { KEY_BYTES_MAX } from "../../limits.ts";
import type { TxnMove } from "../commands/txn-command.ts";
import type { RejectionCode } from "../rejections.ts";
import type { MvccStore } from "../state/mvcc-store.ts";

export interface MovedKey {
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  /** The size of the destination's value. */
  readonly valueBytes: number;
}

export interface MovePlan {
  readonly keys: readonly MovedKey[];
  /** Whether the source has more keys than the limit. */
  readonly more: boolean;
  /** The total size of the new keys and values, and of the old keys. None of them is in the log entry. */
  readonly copiedBytes: number;
}

/** Returns the keys to move, or the reason for rejecting the transaction. */
export function planMove(data: MvccStore, move: TxnMove, maxCopiedBytes: number): MovePlan | RejectionCode {
  const { table } = data;
  const cursor = table.cursor(move.source, "ascending");
  const keys: MovedKey[] = [];
  const suffixes = mayRepeat(move) ? new Set<string>() : undefined;
  let copiedBytes = 0;
  let ref = cursor.next();
  for (; ref !== 0 && keys.length < move.limit; ref = cursor.next()) {
    const from = table.key(ref).slice();
    const toBytes = move.to.length + from.length - move.strip;
    if (from.length < move.strip || toBytes > KEY_BYTES_MAX) return "moveKeyBytes";
    const valueBytes = move.value?.length ?? table.valueBytes(ref);
    copiedBytes += from.length + toBytes + valueBytes;
    if (copiedBytes > maxCopiedBytes) return "keptBytes";
    const to = new Uint8Array(toBytes);
    to.set(move.to);
    for (let at = move.strip; at < from.length; at++) to[move.to.length + at - move.strip] = from[at]!;
    if (data.live(to) !== 0 || suffixes?.add(mapKey(from.subarray(move.strip))).size === keys.length) return "moveKeyExists";
    keys.push({ from, to, valueBytes });
  }
  return { keys, more: ref !== 0, copiedBytes };
}

/** Returns false if all keys of the source share the stripped bytes, so that their destinations differ. */
function mayRepeat({ source: { start, end }, strip }: TxnMove): boolean {
  if (strip === 0) return false;
  if (end === undefined || start.length < strip || end.length < strip) return true;
  for (let at = 0; at < strip - 1; at++) if (start[at] !== end[at]) return true;
  const last = strip - 1;
  return start[last] !== end[last] && (end.length > strip || end[last] !== start[last]! + 1);
}

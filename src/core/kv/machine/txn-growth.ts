/**
 * Checks a transaction against user and prefix limits before anything is written. Only net growth
 * counts, so a transaction may replace keys under a prefix that is full. Deleted keys are scanned
 * only until they free enough capacity.
 */
import type { KeyInterval } from "../../bytes.ts";
import { boundsOf, type Span } from "../accounts/grants.ts";
import { isOneKey, type TxnPut } from "../commands/txn-command.ts";
import type { LimitExcess } from "../refusals.ts";
import { excessOf, grow, holdsFor, SpanWalk, type Amount, type LimitTally } from "../state/limit-tallies.ts";
import type { RevisionedData } from "../state/state.ts";

/** Call put() and delete() for each operation on the chosen path, then step() until `isDone`. */
export class TxnGrowth {
  isDone = false;
  readonly #data: RevisionedData;
  readonly #user: string | undefined;
  /** The growth of each tally. After the first step, only tallies that would exceed their limit remain. */
  readonly #growths = new Map<LimitTally, Amount>();
  readonly #deleted: (Uint8Array | KeyInterval)[] = [];
  #walk: SpanWalk | undefined = undefined;

  /** `user` is undefined unless the writer is a user in the auth store. */
  constructor(data: RevisionedData, user: string | undefined) {
    this.#data = data;
    this.#user = user;
  }

  /** A path never writes a key twice, so each put is measured against the data before the transaction. */
  put({ key, value, ignoreValue }: Pick<TxnPut, "key" | "value" | "ignoreValue">): void {
    if (ignoreValue) return;
    const { keys, bytes } = this.#data.growthOf(key, value.length);
    for (const tally of this.#data.tallies.of(key)) {
      if (!holdsFor(tally, this.#user)) continue;
      const growth = this.#growths.get(tally);
      if (growth === undefined) this.#growths.set(tally, { keys, bytes });
      else grow(growth, keys, bytes);
    }
  }

  delete(where: Uint8Array | KeyInterval): void {
    this.#deleted.push(where);
  }

  /** Scans up to `budget` keys and returns the remaining budget. */
  step(budget: number): number {
    const { table, tallies } = this.#data;
    const growths = this.#growths;
    if (this.#walk === undefined) {
      for (const [tally, growth] of growths) if (excessOf(tally, growth) === undefined) growths.delete(tally);
      this.#walk = new SpanWalk(table, growths.size === 0 ? [] : this.#deleted.map(spanOf));
    }
    let left = budget;
    for (; left > 0 && growths.size > 0 && !this.#walk.isDone; left--) {
      const ref = this.#walk.next();
      for (const tally of ref === 0 ? [] : tallies.of(table.key(ref))) {
        const growth = growths.get(tally);
        if (growth === undefined) continue;
        grow(growth, -1, -table.keyBytes(ref) - table.valueBytes(ref));
        if (excessOf(tally, growth) === undefined) growths.delete(tally);
      }
    }
    this.isDone = growths.size === 0 || this.#walk.isDone;
    return left;
  }

  /** Returns the limit that the transaction would exceed, if any. Valid once `isDone` is true. */
  excess(): LimitExcess | undefined {
    const [first] = [...this.#growths].toSorted(([one], [other]) => one.limit.slot - other.limit.slot);
    return first && excessOf(...first);
  }
}

function spanOf(where: Uint8Array | KeyInterval): Span {
  if (!isOneKey(where)) return boundsOf(where);
  const [key] = boundsOf({ start: where, end: undefined });
  return [key, `${key}\0`];
}

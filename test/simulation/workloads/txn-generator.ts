/**
 * Generates random transactions and ranges for simulated clients. They are valid for any data, and
 * no transaction puts the same key twice on any branch.
 */
import type { Op, Txn } from "../../../src/client/transaction.ts";
import { BANK_ACCOUNT_PREFIX, TXN_PREFIX } from "./bank.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import type { ReferenceRangeOptions } from "../checkers/history.ts";

export const TXN_KEYS: string = `${TXN_PREFIX}key/`;
/** The prefix of keys that transactions only delete, all at once. */
export const OLD_KEYS: string = `${TXN_PREFIX}old/`;

export interface TxnGeneratorOptions {
  readonly random: SimRandom;
  readonly keys: number;
  readonly accounts: number;
  /** Returns the current revision of the member that is furthest ahead. */
  readonly revision: () => number;
  readonly uniqueValue: (client: string) => string;
}

export class TxnGenerator {
  readonly #options: TxnGeneratorOptions;
  readonly #random: SimRandom;

  constructor(options: TxnGeneratorOptions) {
    this.#options = options;
    this.#random = options.random;
  }

  /**
   * Draws a transaction that puts each key at most once on any branch. A branch that may delete
   * keys also puts a unique value, to make its change identifiable. `puts` lists all values that it
   * may put.
   */
  txn(client: string): { readonly txn: Txn; readonly puts: readonly string[] } {
    const random = this.#random;
    const puts: string[] = [];
    const unusedKeys = random.shuffle(Array.from({ length: this.#options.keys }, (_, i) => `${TXN_KEYS}${i}`));
    const put = (): readonly Op[] => {
      const key = unusedKeys.pop();
      if (key === undefined) return [];
      if (random.chance(0.1)) return [{ put: key, ignoreValue: true, prevKv: random.chance(0.5) }];
      const value = this.#options.uniqueValue(client);
      puts.push(value);
      return [{ put: key, value, prevKv: random.chance(0.5) }];
    };
    const putMarker = (): readonly Op[] => {
      const value = this.#options.uniqueValue(client);
      puts.push(value);
      return [{ put: `${TXN_PREFIX}mark/${client}/${puts.length}`, value }];
    };
    const randomOp = (): readonly Op[] => {
      const key = unusedKeys.at(-1);
      switch (random.below(4)) {
        case 0: {
          if (key === undefined || random.chance(0.3)) return [{ delete: { prefix: OLD_KEYS }, prevKv: random.chance(0.5) }];
          unusedKeys.pop();
          return [{ delete: key, prevKv: random.chance(0.5) }];
        }
        case 1:
          return [{ get: this.key() }];
        case 2:
          return [{ range: { prefix: random.pick([TXN_PREFIX, TXN_KEYS, BANK_ACCOUNT_PREFIX]) }, ...this.rangeOptions() }];
        default:
          return random.chance(0.3) ? [{ range: { prefix: TXN_KEYS }, revision: Math.max(1, this.pastRevision()) }] : put();
      }
    };
    const branch = (depth: number): Op[] => {
      const ops: Op[] = [];
      for (let remaining = random.below(4); remaining > 0; remaining--) {
        if (depth < 2 && random.chance(0.2)) ops.push({ txn: randomTxn(depth + 1) });
        else ops.push(...randomOp());
      }
      return ops;
    };
    const randomTxn = (depth: number): Txn => ({
      compare: Array.from({ length: random.below(3) }, () => this.comparison()),
      success: branch(depth),
      failure: branch(depth),
    });
    if (random.chance(0.15)) {
      // A read-only transaction.
      const reads = Array.from({ length: 1 + random.below(3) }, (): Op =>
        random.chance(0.5)
          ? { get: this.key() }
          : { range: { prefix: random.pick([TXN_PREFIX, BANK_ACCOUNT_PREFIX]) }, ...this.rangeOptions() },
      );
      return { txn: { compare: [this.comparison()], success: reads, failure: reads }, puts };
    }
    const { compare, success = [], failure = [] } = randomTxn(0);
    const key = unusedKeys.pop();
    // This range covers one key, which the transaction does not put.
    const sweep: Op[] =
      key !== undefined && unusedKeys.length === 0
        ? [{ delete: { start: key, end: `${key}~` }, prevKv: random.chance(0.5) }]
        : [];
    return {
      txn: {
        compare: compare ?? [],
        success: [...putMarker(), ...success, ...sweep],
        failure: random.chance(0.5) ? [] : [...putMarker(), ...failure],
      },
      puts,
    };
  }

  /** Draws a comparison of one key, or of every key in a range. */
  comparison(): NonNullable<Txn["compare"]>[number] {
    const random = this.#random;
    const target = random.chance(0.8) ? { key: this.key() } : { range: { prefix: random.pick([TXN_KEYS, BANK_ACCOUNT_PREFIX]) } };
    const number = random.chance(0.5) ? this.pastRevision() : random.below(3);
    const match = random.pick([number, { not: number }, { lessThan: number }, { greaterThan: number }]);
    switch (random.below(5)) {
      case 0:
        return { ...target, exists: random.chance(0.5) };
      case 1:
        return { ...target, version: random.chance(0.5) ? 0 : match };
      case 2:
        return { ...target, modRevision: match };
      case 3:
        return { ...target, createRevision: match };
      default:
        return { ...target, value: random.pick([{ not: "t" }, { lessThan: "t2" }, { greaterThan: "t2" }]) };
    }
  }

  /** Draws the options of a range. */
  rangeOptions(): ReferenceRangeOptions {
    const random = this.#random;
    if (random.chance(0.4)) return {};
    return {
      ...(random.chance(0.4) ? { limit: random.below(4) } : {}),
      ...(random.chance(0.4)
        ? { sortBy: random.pick(["key", "version", "createRevision", "modRevision", "value"] as const) }
        : {}),
      ...(random.chance(0.4) ? { order: random.pick(["ascending", "descending"] as const) } : {}),
      ...(random.chance(0.2) ? { keysOnly: true } : {}),
      ...(random.chance(0.2) ? { minModRevision: Math.max(0, this.pastRevision()) } : {}),
      ...(random.chance(0.1) ? { maxModRevision: Math.max(0, this.pastRevision()) } : {}),
      ...(random.chance(0.1) ? { minCreateRevision: Math.max(0, this.pastRevision()) } : {}),
      ...(random.chance(0.1) ? { maxCreateRevision: Math.max(0, this.pastRevision()) } : {}),
    };
  }

  /** Draws a revision that may be recent, old, in the future, or even below 1. */
  pastRevision(): number {
    const random = this.#random;
    const now = this.#options.revision();
    const roll = random.fraction();
    if (roll < 0.05) return now + random.below(5);
    return roll < 0.7 ? now - random.below(60) : 1 + random.below(now);
  }

  key(): string {
    const random = this.#random;
    if (random.chance(0.7)) return `${TXN_KEYS}${random.below(this.#options.keys)}`;
    return `${BANK_ACCOUNT_PREFIX}${random.below(Math.max(1, this.#options.accounts))}`;
  }
}

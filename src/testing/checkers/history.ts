/**
 * The two histories of a simulation. One has the calls and answers of the clients, with their
 * virtual times. The other has every change of the data, from the members' own event logs. The
 * checkers compare the two.
 */
import type { Txn } from "../../client/transaction.ts";
import type { RangeValues, RangeWish, TxnAnswer } from "./txn-model.ts";

/** The change of one key, as the members have recorded it. */
export interface DataEvent {
  readonly kind: "put" | "delete";
  readonly key: string;
  /** Empty for a deletion. */
  readonly value: string;
  readonly cause: "request" | "expiry" | "revocation" | undefined;
}

/** All events of one revision, in order. */
export interface DataChange {
  readonly revision: number;
  readonly events: readonly DataEvent[];
}

export interface ReadValue {
  readonly key: string;
  readonly value: string | undefined;
  readonly modRevision: number;
  readonly createRevision: number;
  readonly version: number;
}

/**
 * Holds what a client has asked for, and the answer if one came. Every value that is written is
 * unique in a simulation.
 */
export type OperationBody =
  | {
      readonly kind: "put";
      readonly key: string;
      readonly value: string;
      readonly ttlMs: number | undefined;
      /** The label of the lease to which the key is attached. */
      readonly lease?: string;
    }
  | { readonly kind: "delete"; readonly key: string; deleted?: number }
  | {
      readonly kind: "compareAndSwap";
      readonly key: string;
      readonly expected: string | undefined;
      readonly value: string;
      /** The label of the lease to which the key is attached. */
      readonly lease?: string;
      swapped?: boolean;
    }
  | {
      readonly kind: "get";
      readonly keys: readonly string[];
      values?: readonly ReadValue[];
      /** The past revision that was asked for. */
      readonly at?: number;
    }
  | { readonly kind: "range"; readonly prefix: string; readonly limit: number; values?: readonly ReadValue[]; count?: number }
  /** A range, a count or a scan, with every option. */
  | {
      readonly kind: "query";
      readonly how: "range" | "count" | "scan";
      readonly prefix: string;
      readonly wish: RangeWish;
      readonly at?: number;
      found?: Partial<RangeValues>;
    }
  /** All its keys have the prefix. The values that it puts in place of others are unique. */
  | { readonly kind: "txn"; readonly prefix: string; readonly txn: Txn; readonly puts: readonly string[]; answer?: TxnAnswer }
  /**
   * Each try has the value that it wanted to put, and the revision of the key that it had seen.
   * Only the last one may have been put.
   */
  | { readonly kind: "update"; readonly key: string; readonly tries: { readonly value: string; readonly modRevision: number }[] }
  /** Each increment has an amount of its own, by which its change is recognized. */
  | { readonly kind: "increment"; readonly key: string; readonly by: number; counter?: number }
  | { readonly kind: "compact"; readonly revision: number };

export interface Operation {
  /** The name of the client, for people. */
  readonly client: string;
  /** The member that responded, and the number of its start: NAME#BOOT. */
  readonly node: string;
  readonly call: number;
  readonly body: OperationBody;
  readonly consistency: "linearizable" | "lease" | "eventual";
  /**
   * "ok" means that it was answered. "refused" means that an error has promised that nothing was
   * changed. "unknown" means that there was no answer, or one that leaves it open.
   */
  outcome: "ok" | "refused" | "unknown";
  /** When the answer came. Infinity without one. */
  end: number;
  /** The revision of the answer, or of the change. Undefined if the answer does not tell it. */
  revision: number | undefined;
  /** Only for reads: the answer must not be older than this revision. */
  readonly minRevision?: number;
  /**
   * Only for eventual reads: how old the answer may be, including the difference between clocks.
   */
  readonly staleMsMax?: number;
  /** The code of the error that came instead of an answer. */
  error?: string;
  /** The revision in the error of a refused read of the past: where history begins or ends. */
  told?: { readonly code: "COMPACTED" | "FUTURE_REVISION"; readonly revision: number };
}

/** Tells whether an operation can change data. */
export function isWrite(body: OperationBody): boolean {
  return body.kind !== "get" && body.kind !== "range" && body.kind !== "query";
}

/** Returns the values that the operation may have put. Each of them is unique. */
export function valuesOf(body: OperationBody): readonly string[] {
  switch (body.kind) {
    case "put":
    case "compareAndSwap":
      return [body.value];
    case "txn":
      return body.puts;
    case "update":
      return body.tries.map(({ value }) => value);
    default:
      return [];
  }
}

/** A check has found that a history is wrong. */
export class CheckFailure extends Error {
  constructor(check: string, finding: string) {
    super(`${check}: ${finding}`);
    this.name = "CheckFailure";
  }
}

/**
 * The model knows what was true at each revision. It is a simple record of all changes, and
 * answers are compared with it.
 */
export class DataModel {
  readonly #keys = new Map<string, KeyVersion[]>();
  readonly #changes = new Map<number, DataChange>();
  /**
   * The first revision of every value that was ever put. A put that keeps its value repeats it
   * later.
   */
  readonly #putAt = new Map<string, number>();
  /** When a member was first seen to have applied each revision. */
  readonly #appliedAt: number[] = [0, 0];
  /** When a snapshot replaced the whole state of a member, by the member's name. */
  readonly #replacedAt = new Map<string, number[]>();
  /** The last revision. 1 for an empty store. */
  revision = 1;
  /** Returns the virtual time. */
  now: () => number = () => 0;
  /** Called with each change after it was added. */
  onChange: ((change: DataChange) => void) | undefined;

  /** Adds a change. They must come in the order of their revisions, without a gap. */
  apply(change: DataChange): void {
    if (change.revision !== this.revision + 1) {
      throw new CheckFailure("data", `revision ${change.revision} follows ${this.revision}`);
    }
    this.revision = change.revision;
    this.#changes.set(change.revision, change);
    this.#appliedAt[change.revision] = this.now();
    for (const event of change.events) {
      const versions = this.#keys.get(event.key) ?? [];
      this.#keys.set(event.key, versions);
      const before = versions.at(-1);
      const isLive = before !== undefined && before.value !== undefined;
      if (event.kind === "delete") {
        if (!isLive) throw new CheckFailure("data", `revision ${change.revision} deletes ${event.key}, which is not there`);
        versions.push({ modRevision: change.revision, createRevision: 0, version: 0, value: undefined });
        continue;
      }
      if (!this.#putAt.has(event.value)) this.#putAt.set(event.value, change.revision);
      versions.push({
        modRevision: change.revision,
        createRevision: isLive ? before.createRevision : change.revision,
        version: isLive ? before.version + 1 : 1,
        value: event.value,
      });
    }
    this.onChange?.(change);
  }

  change(revision: number): DataChange | undefined {
    return this.#changes.get(revision);
  }

  /**
   * Returns when a member was first seen to have applied the revision. No client can have heard of
   * it before.
   */
  appliedAt(revision: number): number {
    return this.#appliedAt[revision] ?? Number.POSITIVE_INFINITY;
  }

  /** A snapshot has replaced the whole state of this member, and the history before it. */
  stateReplaced(member: string): void {
    const times = this.#replacedAt.get(member) ?? [];
    this.#replacedAt.set(member, times);
    times.push(this.now());
  }

  /** Tells whether a snapshot replaced the member's state in this span of time. */
  wasReplaced(member: string, from: number, to: number): boolean {
    return this.#replacedAt.get(member)?.some((time) => time >= from && time <= to) === true;
  }

  /** Returns the first revision at which this value was put, or undefined. */
  putAt(value: string): number | undefined {
    return this.#putAt.get(value);
  }

  /** Returns the key as of a revision. A missing key has an undefined value and zeros. */
  at(key: string, revision: number): ReadValue {
    const versions = this.#keys.get(key) ?? [];
    const version = versions[lastAt(versions, revision)];
    return version === undefined || version.value === undefined ? missing(key) : { key, ...version };
  }

  /**
   * Returns the first revision from `from` on at which `accept` is true for the key, or undefined.
   */
  firstWhere(key: string, from: number, accept: (value: ReadValue) => boolean): number | undefined {
    const versions = this.#keys.get(key) ?? [];
    for (let at = lastAt(versions, from); at < versions.length; at++) {
      const version = versions[at];
      const value = version === undefined || version.value === undefined ? missing(key) : { key, ...version };
      if (accept(value)) return Math.max(from, version?.modRevision ?? 1);
    }
    return undefined;
  }

  /**
   * Returns the live keys with the prefix as of a revision, in order. Keys are ASCII here, so this
   * is also the order of their bytes.
   */
  range(prefix: string, revision: number): readonly ReadValue[] {
    return [...this.#keys.keys()]
      .filter((key) => key.startsWith(prefix))
      .sort()
      .map((key) => this.at(key, revision))
      .filter((kv) => kv.value !== undefined);
  }
}

function missing(key: string): ReadValue {
  return { key, value: undefined, modRevision: 0, createRevision: 0, version: 0 };
}

/** Returns the place of the version that was valid at `revision`, or -1. */
function lastAt(versions: readonly KeyVersion[], revision: number): number {
  let low = 0;
  let high = versions.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((versions[middle] as KeyVersion).modRevision <= revision) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}

interface KeyVersion {
  readonly modRevision: number;
  readonly createRevision: number;
  readonly version: number;
  readonly value: string | undefined;
}

/**
 * The two histories of a simulation, which the checkers compare: the clients' calls and responses
 * with their virtual times, and every data change according to the members' own event logs.
 */
import type { Txn, RangeOp } from "../../../src/client/transaction.ts";

/** A change to one key, as recorded by the members. */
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

/** The options of a range, a scan or a transaction's range. */
export type ReferenceRangeOptions = Omit<RangeOp, "range" | "revision">;

export interface RangeValues {
  readonly values: readonly ReadValue[];
  /** Undefined if the response has no count. */
  readonly count: number | undefined;
  readonly more: boolean;
}

/** The result of one operation, with the data's revision after the operation. */
export type ReferenceOpResult =
  | { readonly kind: "get"; readonly value: ReadValue | undefined }
  | { readonly kind: "put"; readonly revision: number; readonly before: ReadValue | undefined }
  | { readonly kind: "increment"; readonly counter: number }
  | { readonly kind: "delete"; readonly revision: number; readonly deleted: number; readonly before: readonly ReadValue[] }
  | { readonly kind: "range"; readonly revision: number; readonly result: RangeValues }
  | { readonly kind: "txn"; readonly response: ReferenceTxnResult };

export interface ReferenceTxnResult {
  readonly succeeded: boolean;
  readonly revision: number;
  readonly results: readonly ReferenceOpResult[];
}

export interface ReadValue {
  readonly key: string;
  readonly value: string | undefined;
  readonly modRevision: number;
  readonly createRevision: number;
  readonly version: number;
}

/** A client's request, and its response if one arrived. Every written value is unique within a simulation. */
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
      /** The requested historical revision. */
      readonly at?: number;
    }
  | { readonly kind: "range"; readonly prefix: string; readonly limit: number; values?: readonly ReadValue[]; count?: number }
  /** A range, a count or a scan, with every option. */
  | {
      readonly kind: "query";
      readonly method: "range" | "count" | "scan";
      readonly prefix: string;
      readonly options: ReferenceRangeOptions;
      readonly at?: number;
      result?: Partial<RangeValues>;
    }
  /** All of its keys have the prefix. The replacement values that it puts are unique. */
  | {
      readonly kind: "txn";
      readonly prefix: string;
      readonly txn: Txn;
      readonly puts: readonly string[];
      result?: ReferenceTxnResult;
    }
  /**
   * Each attempt records the value to put and the key revision that it observed. Only the last
   * attempt may have been applied.
   */
  | {
      readonly kind: "update";
      readonly key: string;
      readonly attempts: { readonly value: string; readonly modRevision: number }[];
    }
  /** Each increment has a unique amount, which identifies its change. */
  | { readonly kind: "increment"; readonly key: string; readonly by: number; counter?: number }
  | { readonly kind: "compact"; readonly revision: number };

export interface Operation {
  /** The client's display name. */
  readonly client: string;
  /** The member that responded, and its boot number: NAME#BOOT. */
  readonly node: string;
  readonly call: number;
  readonly body: OperationBody;
  readonly consistency: "linearizable" | "lease" | "eventual";
  /**
   * "ok": the call succeeded. "rejected": an error guaranteed that nothing changed. "unknown": there
   * was no response, or an indeterminate one.
   */
  outcome: "ok" | "rejected" | "unknown";
  /** When the response arrived, or Infinity if it never did. */
  end: number;
  /** The revision of the response or the change. Undefined if the response does not include it. */
  revision: number | undefined;
  /** Reads only: the result must not be older than this revision. */
  readonly minRevision?: number;
  /** Eventual reads only: the maximum staleness, including clock skew. */
  readonly maxStaleMs?: number;
  /** The error code, if the call failed. */
  error?: string;
  /** The revision reported by a rejected historical read: where history starts or ends. */
  reported?: { readonly code: "COMPACTED" | "FUTURE_REVISION"; readonly revision: number };
}

/** Returns whether an operation can change data. */
export function isWrite(body: OperationBody): boolean {
  return body.kind !== "get" && body.kind !== "range" && body.kind !== "query";
}

/** Returns the unique values that the operation may have put. */
export function getWrittenValues(body: OperationBody): readonly string[] {
  switch (body.kind) {
    case "put":
    case "compareAndSwap":
      return [body.value];
    case "txn":
      return body.puts;
    case "update":
      return body.attempts.map(({ value }) => value);
    default:
      return [];
  }
}

/** Thrown when a check finds a history invalid. */
export class CheckFailure extends Error {
  constructor(check: string, finding: string) {
    super(`${check}: ${finding}`);
    this.name = "CheckFailure";
  }
}

/**
 * The reference model against which responses are checked: a plain record of all changes, which
 * gives the state at every revision.
 */
export class DataModel {
  readonly #keys = new Map<string, KeyVersion[]>();
  readonly #changes = new Map<number, DataChange>();
  /** The first revision at which each value was put. A put that keeps its value repeats it later. */
  readonly #putAt = new Map<string, number>();
  /** When any member was first seen to have applied each revision. */
  readonly #appliedAt: number[] = [0, 0];
  /** When a snapshot replaced a member's whole state, by member name. */
  readonly #replacedAt = new Map<string, number[]>();
  /** The revision of the empty store, and the latest. */
  readonly startRevision: number;
  revision: number;
  /** Returns the virtual time. */
  now: () => number = () => 0;
  /** Called with each change after it is added. */
  onChange: ((change: DataChange) => void) | undefined;

  constructor(startRevision = 1) {
    this.startRevision = this.revision = startRevision;
    this.#appliedAt[startRevision] = 0;
  }

  /** Adds a change. Changes must arrive in revision order, without gaps. */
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
        if (!isLive) throw new CheckFailure("data", `revision ${change.revision} deletes ${event.key}, which does not exist`);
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
   * Returns when any member was first seen to have applied the revision. No client can have
   * observed it earlier.
   */
  appliedAt(revision: number): number {
    return this.#appliedAt[revision] ?? Number.POSITIVE_INFINITY;
  }

  /** Records that a snapshot replaced this member's whole state and prior history. */
  stateReplaced(member: string): void {
    const times = this.#replacedAt.get(member) ?? [];
    this.#replacedAt.set(member, times);
    times.push(this.now());
  }

  /** Returns whether a snapshot replaced the member's state during this interval. */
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
    const version = versions[findVersionIndex(versions, revision)];
    return version === undefined || version.value === undefined ? missing(key) : { key, ...version };
  }

  /** Returns the first revision at or after `from` at which `accept` is true for the key, or undefined. */
  firstWhere(key: string, from: number, accept: (value: ReadValue) => boolean): number | undefined {
    const versions = this.#keys.get(key) ?? [];
    for (let position = findVersionIndex(versions, from); position < versions.length; position++) {
      const version = versions[position];
      const value = version === undefined || version.value === undefined ? missing(key) : { key, ...version };
      if (accept(value)) return Math.max(from, version?.modRevision ?? 1);
    }
    return undefined;
  }

  /**
   * Returns the live keys with the prefix as of a revision, in order. Keys are ASCII here, so this
   * is also byte order.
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

/** Returns the position of the version that was current at `revision`, or -1. */
function findVersionIndex(versions: readonly KeyVersion[], revision: number): number {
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

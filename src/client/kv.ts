/** Keys, values, ranges of keys, and the answers about them. */
import type { Consistency } from "../node/context/boundary.ts";
import type { Lease } from "./lease.ts";

export type { Consistency } from "../node/context/boundary.ts";

export type Key = string | Uint8Array;
export type Value = string | Uint8Array;
/** Bytes that the caller gets. They belong to the caller. */
export type Bytes = Uint8Array<ArrayBuffer>;

/**
 * A place in the history of the data. An empty store is at revision 1. Each request that changes
 * something adds 1.
 */
export type Revision = number;

/** 16 lower-case hex digits. */
export type LeaseId = string;

export type ClusterId = string;
/**
 * Selects keys. `end` is exclusive. An empty prefix is refused, so that a mistake cannot select
 * everything.
 */
export type KeyRange = { readonly prefix: Key } | { readonly start: Key; readonly end?: Key } | { readonly all: true };

/** One key, or a range of keys. */
export type Target = Key | KeyRange;

export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  /**
   * The deadline of the whole call, with waiting, new attempts and failovers. The default is the
   * engine's `timeoutMs`, which is 5,000. Infinity waits for ever. If there has been no majority
   * for longer than this already, a call that needs one rejects at once with UNAVAILABLE.
   */
  readonly timeoutMs?: number | undefined;
}

export interface ReadOptions extends CallOptions {
  /** The default is the engine's `consistency`, which is "linearizable". */
  readonly consistency?: Consistency | undefined;
  /**
   * Reads the data as they were at this past revision. Rejects with COMPACTED or FUTURE_REVISION
   * if that is not possible.
   */
  readonly revision?: Revision | undefined;
  /**
   * Waits until the node that answers has applied this revision. So you can read your own write on
   * any node, at any consistency.
   */
  readonly minRevision?: Revision | undefined;
  /**
   * Only with "eventual". The answer contains every write that was acknowledged at least this many
   * milliseconds before the call. If the node has not heard from a majority recently enough, it
   * asks one first. It rejects with TIMEOUT or UNAVAILABLE if none answers.
   *
   * Without this option the result may be of any age, but never older than a state that the member
   * has served before: after a restart, reads wait until it has caught up, which needs a quorum.
   * Infinity skips that wait, and accepts whatever the member has applied so far, even an empty store.
   */
  readonly stalenessMsMax?: number | undefined;
}

/** The place of a key in history, without its value. */
export interface KeyMeta {
  /**
   * The key as text. Throws INVALID_ARGUMENT if the key is not UTF-8, because replaced characters
   * would name another key. Use keyBytes then.
   */
  readonly key: string;
  readonly keyBytes: Bytes;
  readonly createRevision: Revision;
  readonly modRevision: Revision;
  /** How often the key was written since it was created. The first write makes it 1. */
  readonly version: number;
  readonly lease: LeaseId | undefined;
}

export interface KeyValue extends KeyMeta {
  readonly value: Bytes;
  /** Returns the value as text. Throws INVALID_ARGUMENT if it is not UTF-8. */
  text(): string;
  /** Returns the value as JSON. Throws INVALID_ARGUMENT if it is not JSON. */
  json(): unknown;
}

export interface RangeOptions extends ReadOptions {
  /** The largest number of key-values. `more` says whether there are others. */
  readonly limit?: number | undefined;
  readonly sortBy?: "key" | "version" | "createRevision" | "modRevision" | "value" | undefined;
  readonly order?: "ascending" | "descending" | undefined;
  readonly keysOnly?: boolean | undefined;
  readonly minModRevision?: Revision | undefined;
  readonly maxModRevision?: Revision | undefined;
  readonly minCreateRevision?: Revision | undefined;
  readonly maxCreateRevision?: Revision | undefined;
}

export interface RangeResult<T extends KeyMeta = KeyValue> {
  readonly kvs: readonly T[];
  readonly more: boolean;
  /** The number of all keys in the range, and not only of those in `kvs`. */
  readonly count: number;
  /** The revision of the whole answer. A watch from the next revision misses nothing. */
  readonly revision: Revision;
}

/**
 * A range that is read as a stream, in bounded memory and as of one revision. Leaving the loop
 * closes it.
 */
export interface Scan<T extends KeyMeta = KeyValue> extends AsyncIterable<T>, AsyncDisposable {
  /** Resolves with the revision when it is known. */
  ready(): Promise<{ readonly revision: Revision }>;
  close(): Promise<void>;
}

export interface PutOptions extends CallOptions {
  /** The key goes when this lease ends. Rejects with NOT_FOUND if there is no such lease. */
  readonly lease?: LeaseId | Lease | undefined;
  /** The key goes after this time, unless it is written again. */
  readonly ttlMs?: number | undefined;
  /**
   * Leaves the key on the lease that it has. You cannot combine it with `lease` and `ttlMs`.
   * Rejects with NOT_FOUND if there is no such key.
   */
  readonly ignoreLease?: boolean | undefined;
  readonly prevKv?: boolean | undefined;
}

/** `lease` and `ttlMs` are used only if the increment creates the key. */
export interface IncrementOptions extends CallOptions {
  readonly lease?: LeaseId | Lease | undefined;
  /** The key goes this long after its creation, however often it is incremented. */
  readonly ttlMs?: number | undefined;
}

export interface PutResult {
  readonly revision: Revision;
  readonly prevKv: KeyValue | undefined;
}

export interface DeleteOptions extends CallOptions {
  readonly prevKv?: boolean | undefined;
}

export interface DeleteResult {
  readonly deleted: number;
  readonly revision: Revision;
  readonly prevKvs: readonly KeyValue[];
}

/** Types for keys, values, key ranges and the results of key-value operations. */
import type { Consistency } from "../protocol/public-types.ts";
import type { Lease } from "./lease.ts";
import type { Bytes, LeaseId, CallOptions } from "./common-types.ts";

export type { Consistency } from "../protocol/public-types.ts";
export type { Bytes, CallOptions, LeaseId } from "./common-types.ts";

/** 1 to 32,768 bytes, sorted in byte order. A string is encoded as UTF-8, and must have no lone surrogate. */
export type Key = string | Uint8Array;
/** A string, which is encoded as UTF-8, or bytes. May be empty. */
export type Value = string | Uint8Array;

/**
 * A position in the MVCC history. An empty store is at revision 1, and each request that changes
 * data increments it.
 */
export type Revision = number;

export type ClusterId = string;
/**
 * Selects keys. `end` is exclusive. An empty prefix is rejected, so that everything cannot be
 * selected by accident.
 */
export type KeyRange = { readonly prefix: Key } | { readonly start: Key; readonly end?: Key } | { readonly all: true };

/** One key, or a range of keys. */
export type Target = Key | KeyRange;

export interface ReadOptions extends CallOptions {
  /**
   * Defaults to the engine's `consistency` ("linearizable").
   *
   * When writes come within 20 ms of each other, the leader combines its commit notifications, which delays a follower's
   * eventual reads and watches by up to 10 ms.
   */
  readonly consistency?: Consistency | undefined;
  /**
   * Reads the data as of this past revision. Rejects with COMPACTED or FUTURE_REVISION if it is
   * unavailable.
   */
  readonly revision?: Revision | undefined;
  /**
   * Waits until the responding node has applied this revision, which gives read-your-writes on any
   * node at any consistency level.
   */
  readonly minRevision?: Revision | undefined;
  /**
   * Bounded staleness, for "eventual" reads only. The result includes every write acknowledged at
   * least this many milliseconds before the call. If the node has not heard from a quorum recently
   * enough, it contacts one first, and rejects with TIMEOUT or UNAVAILABLE if that fails.
   *
   * Without this option the result may be arbitrarily stale, but never older than a state that the
   * member has served before: after a restart, reads wait until it has caught up, which needs a
   * quorum. Infinity skips that wait and accepts whatever the member has applied so far, even an
   * empty store.
   */
  readonly maxStalenessMs?: number | undefined;
}

/** A key and its MVCC metadata, without the value. */
export interface KeyMeta {
  /**
   * The key as a string. Throws INVALID_ARGUMENT if it is not valid UTF-8, because replacement
   * characters would name a different key; use keyBytes in that case.
   */
  readonly key: string;
  readonly keyBytes: Bytes;
  /** The revision at which the key was created. */
  readonly createRevision: Revision;
  /** The revision at which the key was last written. */
  readonly modRevision: Revision;
  /** Number of writes to the key since it was created, starting at 1. */
  readonly version: number;
  readonly lease: LeaseId | undefined;
}

/**
 * `JSON.stringify` and `console.log` show the key and value as text, or as `keyBase64` and `valueBase64` if
 * binary.
 */
export interface KeyValue extends KeyMeta {
  readonly value: Bytes;
  /** Returns the value as a string. Throws INVALID_ARGUMENT if it is not valid UTF-8. */
  text(): string;
  /** Parses the value as JSON. Throws INVALID_ARGUMENT if it is not valid JSON. */
  json(): unknown;
}

export interface RangeOptions extends ReadOptions {
  /**
   * Maximum number of key-values to return. `more` indicates whether any were left out. The default, 0, means no
   * limit.
   */
  readonly limit?: number | undefined;
  /** Defaults to "key", the only order that a `cursor` can continue. */
  readonly sortBy?: "key" | "version" | "createRevision" | "modRevision" | "value" | undefined;
  /** Defaults to "ascending". */
  readonly order?: "ascending" | "descending" | undefined;
  /** Omits the values, so results have no `value`, `text()` or `json()`. */
  readonly keysOnly?: boolean | undefined;
  /** Omits keys that were last written before this revision. */
  readonly minModRevision?: Revision | undefined;
  /** Omits keys that were last written after this revision. */
  readonly maxModRevision?: Revision | undefined;
  /** Omits keys that were created before this revision. */
  readonly minCreateRevision?: Revision | undefined;
  /** Omits keys that were created after this revision. */
  readonly maxCreateRevision?: Revision | undefined;
}

export interface RangeResult<T extends KeyMeta = KeyValue> {
  readonly kvs: readonly T[];
  readonly more: boolean;
  /** Total number of keys in the range after the `cursor`, regardless of `limit` and the revision filters. */
  readonly count: number;
  /** The revision at which the range was read. A watch from the next revision misses nothing. */
  readonly revision: Revision;
}

/**
 * A range streamed from one revision in bounded memory. Breaking out of the loop closes it. It can be iterated
 * once, and a node serves 10,000 at a time.
 *
 * A scan pins its revision. If it is left unread for a minute, or its node installs a snapshot after a long
 * partition, it may fail with COMPACTED and must be restarted.
 */
export interface Scan<T = KeyValue> extends AsyncIterable<T>, AsyncDisposable {
  /** Resolves with the revision once it is known. */
  ready(options?: CallOptions): Promise<{ readonly revision: Revision }>;
  close(): Promise<void>;
}

export interface PutOptions extends CallOptions {
  /**
   * Attaches the key to a lease, deleting it when the lease ends. Rejects with NOT_FOUND if the lease does not
   * exist. Cannot be combined with `ttlMs`.
   */
  readonly lease?: LeaseId | Lease | undefined;
  /**
   * The key expires after this TTL unless it is written again. A later put without `ttlMs` clears the TTL. An
   * integer from 1 to 9,000,000,000,000.
   */
  readonly ttlMs?: number | undefined;
  /**
   * Keeps the key's current lease. Cannot be combined with `lease` or `ttlMs`. Rejects with
   * NOT_FOUND if the key does not exist.
   */
  readonly ignoreLease?: boolean | undefined;
  /** Also returns the previous key-value. */
  readonly prevKv?: boolean | undefined;
}

/** `lease` and `ttlMs` apply only if the increment creates the key. */
export interface IncrementOptions extends CallOptions {
  readonly lease?: LeaseId | Lease | undefined;
  /** The key expires this long after its creation; later increments do not extend the TTL. */
  readonly ttlMs?: number | undefined;
}

export interface PutResult {
  readonly revision: Revision;
  readonly prevKv: KeyValue | undefined;
}

export interface DeleteOptions extends CallOptions {
  /**
   * Also returns the deleted key-values. If they exceed 64 MiB, the keys are deleted, but the call rejects with
   * OVERLOADED and `mayHaveApplied`.
   */
  readonly prevKv?: boolean | undefined;
}

export interface DeleteResult {
  readonly deleted: number;
  readonly revision: Revision;
  readonly prevKvs: readonly KeyValue[];
}

/** One version of a key. `key` is a string unless it is not valid UTF-8. */
export interface KeyVersion {
  readonly key: Key;
  readonly revision: Revision;
  /** "expiry" and "revocation" are deletions caused by the key's lease. */
  readonly kind: "put" | "delete" | "expiry" | "revocation";
  /** Undefined for a deletion. */
  readonly value: Bytes | undefined;
  /** Undefined if the revision has no timestamp. */
  readonly writtenAt: Date | undefined;
  /** Undefined if no user made the change, or the author is no longer known. */
  readonly author: string | undefined;
}

/** `timeoutMs` applies to each request. */
export interface KeyHistoryOptions extends CallOptions {
  /** Streams only the changes from this revision on, or from the start of the retained history if that is later. */
  readonly fromRevision?: Revision | undefined;
}

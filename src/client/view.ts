/** A live, in-process copy of a range. */
import type { CallOptions, Key, KeyRange, KeyValue, Revision } from "./kv.ts";
import type { WatchBatch } from "./watch.ts";

/** An update to a view: all events of one revision, or a reset that replaces everything. */
export type ViewChange = Exclude<WatchBatch, { readonly kind: "progress" }>;

/**
 * The interface shared by key and document views. A view contains exactly what the store contained at `revision`.
 * Iteration is in key byte order and stays at the revision at which it started. A disconnected or closed view
 * retains its last state.
 */
export interface BaseView<Element, Change> extends AsyncDisposable, Iterable<Element> {
  readonly revision: Revision;
  readonly size: number;
  /**
   * Returns the staleness bound: the view includes every write acknowledged more than this many
   * milliseconds ago. It checks with a quorum once per second, so the result stays near or below
   * 1,000 and grows during a partition.
   */
  stalenessMs(): number;
  /**
   * Resolves once the view has reached this revision. Pass the revision of your own write to get
   * read-your-writes. Rejects with TIMEOUT, ABORTED or CLOSED.
   */
  waitForRevision(revision: Revision, options?: CallOptions): Promise<void>;
  /**
   * Yields each subsequent change after the view has applied it. A consumer more than 10,000 events
   * behind gets a reset instead. Iteration ends when the view is closed, and throws if the
   * signal aborts or the view's watch fails.
   */
  watchChanges(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<Change>;
  close(): Promise<void>;
}

/** Its key-values are frozen, and every access to `value` or `keyBytes` returns a copy. */
export interface View extends BaseView<KeyValue, ViewChange> {
  /** Also returns undefined for a key outside the view's range. */
  get(key: Key): KeyValue | undefined;
  has(key: Key): boolean;
  range(range: KeyRange): IterableIterator<KeyValue>;
}

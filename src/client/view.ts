/** A live copy of a range in this process. */
import type { CallOptions, Key, KeyRange, KeyValue, Revision } from "./kv.ts";
import type { WatchBatch } from "./watch.ts";

/** A step of a view: all events of one revision, or a reset that replaces everything. */
export type ViewChange = Exclude<WatchBatch, { readonly kind: "progress" }>;

/**
 * The views of keys and of documents share these calls. A view holds exactly what the store held
 * at `revision`. A loop over it goes in the order of the keys' bytes, and stays at the revision at
 * which it began. A view that is cut off or closed keeps its last state.
 */
export interface LiveCopy<Element, Change> extends AsyncDisposable, Iterable<Element> {
  readonly revision: Revision;
  readonly size: number;
  /**
   * The view has every write that was acknowledged more than this many milliseconds ago. It asks a
   * majority once a second. So the result stays near or below 1,000, and grows while it is cut off.
   */
  stalenessMs(): number;
  /**
   * Resolves when the view is at this revision or a later one. Pass the revision of your own write
   * to read that write. Rejects with TIMEOUT, ABORTED or CLOSED.
   */
  at(revision: Revision, options?: CallOptions): Promise<void>;
  /**
   * Yields each change from this call on, after the view has taken it. A reader that is more than
   * 10,000 events behind gets a reset in their place. The loop ends when the view is closed or the
   * signal aborts. It throws if an error has ended the view's watch.
   */
  changes(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterable<Change>;
  close(): Promise<void>;
}

/** Its key-values are frozen, and each read of `value` or `keyBytes` makes a copy. */
export interface View extends LiveCopy<KeyValue, ViewChange> {
  /** Returns undefined also for a key outside of the view's range. */
  get(key: Key): KeyValue | undefined;
  has(key: Key): boolean;
  range(range: KeyRange): IterableIterator<KeyValue>;
}

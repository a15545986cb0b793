/**
 * One watch of this thread: its reader, and its place in a feed (feed.ts). A watch that begins at
 * the present joins the feed of all others that want the same. A watch that begins in the past, or
 * whose reader was too slow, reads alone until it has caught up with the others.
 */
import { withShortBounds } from "../../core/kv/limits.ts";
import { asEngineError, type EngineError } from "../../errors.ts";
import type { Watched } from "../../node/context/boundary.ts";
import { copyOf } from "../calls/calls.ts";
import type { WatchFeed } from "./feed.ts";
import type { FeedEntry } from "./feed-entry.ts";
import type { LocalWatches, WatchOrder } from "./watches.ts";
import type { Need } from "../../core/kv/accounts/judge.ts";
import { WaitingReader, type WatchRights } from "./judged-watch.ts";

/** Gets what a watch is sent. */
export interface WatchReader {
  /**
   * It is true for a reader that is sent several revisions together, and large ones as a whole.
   * Each other reader takes one message of the node after another.
   */
  readonly gathers: boolean;
  /** Tells whether the reader can take something. If not, it must call wake() as soon as it can. */
  isReady(): boolean;
  /** Says that every event after `revision` will follow. It is called once, before all others. */
  onRegistered(revision: number): void;
  /**
   * Takes entries of the feed, from the one at `at` on, and not beyond `end`. They are events, or
   * the parts of a reset. Returns the place of the first entry that was not taken. If it is `at`,
   * the reader waits for more. Returns READ_ALONE if it can take the entry only from a feed of its
   * own.
   */
  take(feed: WatchFeed, at: number, end: number): number;
  /** Says that there are no other events up to this revision. */
  onProgress(revision: number): void;
  /** Says that the watch has ended because the history that it needs is gone. */
  onCompacted(compactRevision: number): void;
  /** Says that nothing more will come. What has come before can still be taken. */
  onEnd(error: EngineError): void;
}

/** WatchReader.take() returns this if the reader can take an entry only from a feed of its own. */
export const READ_ALONE = -1;

export class FeedMember {
  /** Another reader stands in while the rights of the watch are not known. */
  reader: WatchReader;
  readonly #rights: WatchRights | undefined;
  #releaseRights: (() => void) | undefined;
  readonly #watches: LocalWatches;
  #order: WatchOrder;
  #isOpen = false;
  #isRegistered = false;
  /** How many restores there had been when the revisions of this watch began. */
  #restores: number;
  /** It is true if the watch has begun again after a restore. */
  isRestored = false;
  /**
   * The revision of the data when progress was asked for. Undefined if there is nothing to answer.
   */
  #askedAt: number | undefined;
  /**
   * How many events of the revision after `told` were taken. It is above 0 only between two parts.
   */
  #taken = 0;
  /**
   * How many events of that revision come again, because the watch has left its feed between two
   * parts.
   */
  #repeated = 0;
  /** Everything up to this revision was taken or is not needed. */
  told = 0;
  /** These belong to the feed. `at` is the place of the entry that is sent next. */
  feed: WatchFeed | undefined = undefined;
  at = 0;
  isQueued = false;
  /** It is true while the reader is not ready. */
  isBlocked = false;
  /** The reader needs more than the log had when it ended at this place. */
  waitsAt = -1;

  /** Without `rights`, the watch is the application's. */
  constructor(watches: LocalWatches, order: WatchOrder, reader: WatchReader, rights?: WatchRights) {
    this.#rights = rights;
    this.#watches = watches;
    this.#order = { ...order, interval: withShortBounds(order.interval) };
    this.reader = reader;
    this.#restores = watches.restores;
  }

  /** Tells whether there is something to take, or may be. */
  get hasMore(): boolean {
    return this.feed !== undefined && this.at !== this.feed.head;
  }

  /** Opens the watch. It must be called once. The reader may be called before this returns. */
  open(): void {
    const refusal = this.#watches.admit();
    if (refusal !== undefined) {
      this.reader.onEnd(refusal);
      return;
    }
    this.#isOpen = true;
    if (this.#rights === undefined) this.#joinFeed();
    else this.#judge(this.#rights);
  }

  #joinFeed(): void {
    const { fromRevision, initial } = this.#order;
    // In the past, readers that take one message after another would only lose each other's pace.
    const isShared = !initial && (fromRevision === undefined || this.reader.gathers);
    if (fromRevision !== undefined) this.told = fromRevision - 1;
    const known = isShared ? this.#watches.findFeed(this.#order) : undefined;
    if (fromRevision !== undefined && known?.joinBehind(this) === true) return;
    const feed = fromRevision === undefined && known !== undefined ? known : this.#watches.openFeed(this.#order);
    if (isShared && feed !== known) this.#watches.share(feed, fromRevision === undefined);
    // All members use the same bounds, so that a long key is held only once.
    this.#order = feed.order;
    feed.join(this, this.#watches.revision());
  }

  #judge(rights: WatchRights): void {
    const { reader } = this;
    const needs: readonly Need[] = [{ kind: "read", where: this.#order.interval }];
    let isWanted = true;
    const deny = (error: unknown): void => {
      if (!isWanted) return;
      // Drop the events that the reader has not taken yet, because it has lost the right to them.
      this.close();
      reader.onEnd(asEngineError(error));
    };
    if (rights.allows(needs)) {
      try {
        this.#releaseRights = rights.holdWatch(needs, deny);
      } catch (error) {
        return deny(error);
      }
      return this.#joinFeed();
    }
    // A watch that will probably be denied must cost the node nothing, because strangers can ask for it.
    const isPutOff = rights.seemsDenied(needs);
    const waiting = new WaitingReader(reader);
    this.reader = waiting;
    this.#releaseRights = () => (isWanted = false);
    const onAdmitted = (): void => {
      if (!isWanted) return;
      // The accounts may have changed since the watch was admitted.
      if (!rights.allows(needs)) return void rights.admit(needs).then(onAdmitted).catch(deny);
      this.#releaseRights = rights.holdWatch(needs, deny);
      this.reader = reader;
      waiting.replay(reader);
      if (!isPutOff) return this.wake();
      this.#joinFeed();
      if (this.#askedAt !== undefined) this.feed?.requestProgress(this.#askedAt);
    };
    rights.admit(needs).then(onAdmitted).catch(deny);
    if (!isPutOff) this.#joinFeed();
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#releaseRights?.();
    this.#isOpen = false;
    this.#watches.release();
    this.feed?.leave(this);
  }

  wake(): void {
    this.feed?.wake(this);
  }

  /** Throws UNSUPPORTED if the server cannot tell progress. */
  requestProgress(): void {
    const { progressRefusal } = this.#watches;
    if (progressRefusal !== undefined) throw copyOf(progressRefusal);
    this.#askedAt = this.#watches.revision();
    this.feed?.requestProgress(this.#askedAt);
  }

  /**
   * Returns the entry without the events that come again. A reader that takes one entry after
   * another must call this for each. Returns undefined if nothing is left.
   */
  unrepeated(entry: FeedEntry): FeedEntry | undefined {
    if (this.#repeated === 0 || entry.watched.what !== "events") return entry;
    const skip = Math.min(this.#repeated, entry.watched.count);
    this.#repeated -= skip;
    return entry.without(skip);
  }

  // The feed calls the following methods.

  onRegistered(revision: number): void {
    if (this.#isRegistered) return;
    this.#isRegistered = true;
    this.told = revision;
    this.reader.onRegistered(revision);
  }

  onTaken({ what, revision, count, more }: Watched): void {
    if (!more) this.told = revision;
    this.#taken = more && what === "events" ? this.#taken + count : 0;
    if (this.#taken === 0) this.#repeated = 0;
  }

  onProgress(revision: number, isPeriodic: boolean): void {
    // Another watch of the feed may have asked earlier. That answer may be too old for this one.
    const isAnswer = this.#askedAt !== undefined && revision >= this.#askedAt;
    if (isAnswer) this.#askedAt = undefined;
    if (isAnswer || (isPeriodic && this.#order.progressMs > 0)) this.reader.onProgress(revision);
  }

  onCaughtUp(): void {
    this.#order = this.feed!.order;
    if (this.#askedAt !== undefined) this.feed!.requestProgress(this.#askedAt);
  }

  onCompacted(compactRevision: number): void {
    this.close();
    this.reader.onCompacted(compactRevision);
  }

  /** Reads on alone: first these entries, and then history. */
  readAlone(next: readonly FeedEntry[] = []): void {
    if (!this.#isOpen) return;
    const { ended } = this.#watches;
    if (ended !== undefined) {
      this.reader.onEnd(ended);
      return;
    }
    if (this.#restores !== this.#watches.restores) return this.#beginAgain();
    if (next.length === 0) {
      this.#repeated += this.#taken;
      this.#taken = 0;
    }
    const fromRevision = (next.at(-1)?.revision ?? this.told) + 1;
    this.#order = { ...this.#order, fromRevision, initial: false };
    this.#watches.openFeed(this.#order, next).joinFirst(this);
  }

  /** The cluster was restored. That is a gap, unless the watch has had no revision yet. */
  #beginAgain(): void {
    this.#restores = this.#watches.restores;
    if (this.#isRegistered || this.#order.fromRevision !== undefined) {
      if (this.#order.onGap === "throw") return this.onCompacted(this.#watches.revision());
      this.#order = { ...this.#order, fromRevision: undefined, initial: true };
      this.isRestored = true;
    }
    this.#isRegistered = false;
    this.#taken = this.#repeated = this.told = 0;
    if (this.#askedAt !== undefined) this.#askedAt = 0;
    this.#watches.openFeed(this.#order).joinFirst(this);
  }
}

/**
 * One watch on this thread: its reader and its position in a feed (feed.ts). A watch that starts at
 * the current revision joins the feed shared by identical watches. One that starts in the past, or
 * whose reader was too slow, reads from a private feed until it catches up.
 */
import { withShortBounds } from "../../core/kv/limits.ts";
import { asEngineError, type EngineError } from "../../errors.ts";
import type { Watched } from "../../node/context/boundary.ts";
import { copyOf } from "../calls/calls.ts";
import type { WatchFeed, WatchOrder, WatchReader, FeedOwner, FeedSubscriber } from "./feed.ts";
import type { FeedEntry } from "./feed-entry.ts";
import type { Need } from "../../core/kv/accounts/judge.ts";
import { WaitingReader, type WatchRights } from "./judged-watch.ts";

/** Returned by WatchReader.take() if the reader needs a private feed for an entry. */
export const READ_ALONE = -1;

/** A watch's interface to the manager of all watches on its thread. `LocalWatches` documents the members. */
export interface WatchRegistry extends Pick<FeedOwner, "revision" | "findFeed" | "share"> {
  readonly restores: number;
  readonly ended: EngineError | undefined;
  readonly progressRefusal: EngineError | undefined;
  admit(): EngineError | undefined;
  release(): void;
  openFeed(order: WatchOrder, entries?: readonly FeedEntry[]): WatchFeed;
}

export class FeedMember implements FeedSubscriber {
  /** Replaced by a placeholder while authorization is pending. */
  reader: WatchReader;
  readonly #rights: WatchRights | undefined;
  #releaseRights: (() => void) | undefined;
  readonly #watches: WatchRegistry;
  #order: WatchOrder;
  #isOpen = false;
  #isRegistered = false;
  /** The restore count that this watch's revisions belong to. */
  #restores: number;
  /** Whether the watch was restarted after a restore. */
  isRestored = false;
  /** The store revision when progress was requested, or undefined if no request is pending. */
  #askedAt: number | undefined;
  /** Events consumed from the revision after `told`. Nonzero only between two parts of a revision. */
  #taken = 0;
  /** Events of that revision that will be redelivered because the watch left its feed between parts. */
  #repeated = 0;
  /** Everything up to this revision has been consumed or is not needed. */
  told = 0;
  /** Managed by the feed. `at` is the position of the next entry to deliver. */
  feed: WatchFeed | undefined = undefined;
  at = 0;
  isQueued = false;
  /** Set while the reader is not ready. */
  isBlocked = false;
  /** The log head at which the reader started waiting for more entries. */
  waitsAt = -1;

  /** Without `rights`, the watch runs as the application. */
  constructor(watches: WatchRegistry, order: WatchOrder, reader: WatchReader, rights?: WatchRights) {
    this.#rights = rights;
    this.#watches = watches;
    this.#order = { ...order, interval: withShortBounds(order.interval) };
    this.reader = reader;
    this.#restores = watches.restores;
  }

  /** Whether there may be entries left to consume. */
  get hasMore(): boolean {
    return this.feed !== undefined && this.at !== this.feed.head;
  }

  /** Opens the watch. Must be called exactly once. The reader may be invoked before this returns. */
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
    // When replaying history, one-by-one readers would only drift apart, so they do not share a
    // feed.
    const isShared = !initial && (fromRevision === undefined || this.reader.gathers);
    if (fromRevision !== undefined) this.told = fromRevision - 1;
    const known = isShared ? this.#watches.findFeed(this.#order) : undefined;
    if (fromRevision !== undefined && known?.joinBehind(this) === true) return;
    const feed = fromRevision === undefined && known !== undefined ? known : this.#watches.openFeed(this.#order);
    if (isShared && feed !== known) this.#watches.share(feed, fromRevision === undefined);
    // Share the feed's range bounds, so that a large key is stored only once.
    this.#order = feed.order;
    feed.join(this, this.#watches.revision());
  }

  #judge(rights: WatchRights): void {
    const { reader } = this;
    const needs: readonly Need[] = [{ kind: "read", where: this.#order.interval }];
    let isWanted = true;
    const deny = (error: unknown): void => {
      if (!isWanted) return;
      // Drop unconsumed events, because the reader is no longer permitted to see them.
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
    // A watch that will probably be denied must cost the node nothing, because unauthenticated
    // clients can request one.
    const isPutOff = rights.seemsDenied(needs);
    const waiting = new WaitingReader(reader);
    this.reader = waiting;
    this.#releaseRights = () => (isWanted = false);
    const onAdmitted = (): void => {
      if (!isWanted) return;
      // Users and roles may have changed since the watch was admitted.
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

  /** Throws UNSUPPORTED if the server cannot report progress. */
  requestProgress(): void {
    const { progressRefusal } = this.#watches;
    if (progressRefusal !== undefined) throw copyOf(progressRefusal);
    this.#askedAt = this.#watches.revision();
    this.feed?.requestProgress(this.#askedAt);
  }

  /**
   * Strips redelivered events from an entry, returning undefined if none remain. A one-by-one
   * reader must call this for every entry.
   */
  unrepeated(entry: FeedEntry): FeedEntry | undefined {
    if (this.#repeated === 0 || entry.watched.what !== "events") return entry;
    const skip = Math.min(this.#repeated, entry.watched.count);
    this.#repeated -= skip;
    return entry.without(skip);
  }

  // The following methods are called by the feed.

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
    // The response to an earlier request by another watch on the feed may be too old for this one.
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

  /** Continues on a private feed, first with the given entries and then from history. */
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

  /** Restarts after a cluster restore, which counts as a gap unless the watch has no revision yet. */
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

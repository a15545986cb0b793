/**
 * One watch on this thread: its reader and its position in a feed (feed.ts). A watch that starts at
 * the current revision joins the feed shared by identical watches. One that starts in the past, or
 * whose reader was too slow, reads from a private feed until it catches up.
 */
import { truncateBounds } from "../../core/kv/limit-checks.ts";
import { asEngineError, type EngineError } from "../../errors.ts";
import type { WatchUpdate } from "../../protocol/messages.ts";
import { cloneError } from "../calls/calls.ts";
import type { WatchFeed, WatchSpec, WatchReader, FeedManager, FeedSubscriber } from "./feed.ts";
import { feedKey } from "./feed-key.ts";
import type { FeedEntry } from "./feed-entry.ts";
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { PlaceholderReader, type PermissionHold, type PermissionHolder, type WatchPermissions } from "./watch-authorization.ts";
import { assert } from "../../core/assert.ts";

/** Returned by WatchReader.take() if the reader needs a private feed for an entry. */
export const NEEDS_PRIVATE_FEED = -1;

/** A watch's interface to the manager of all watches on its thread. `LocalWatches` documents the members. */
export interface WatchRegistry extends Pick<FeedManager, "revision" | "findFeed" | "share"> {
  readonly restores: number;
  readonly closedError: EngineError | undefined;
  readonly progressError: EngineError | undefined;
  admit(): EngineError | undefined;
  release(): void;
  openFeed(spec: WatchSpec, entries?: readonly FeedEntry[]): WatchFeed;
}

export class FeedSubscription implements FeedSubscriber, PermissionHolder {
  /** Replaced by a placeholder while authorization is pending. */
  reader: WatchReader;
  readonly #permissions: WatchPermissions | undefined;
  #hold: PermissionHold | undefined;
  readonly #registry: WatchRegistry;
  #spec: WatchSpec;
  #isOpen = false;
  #isRegistered = false;
  /** The restore count that this watch's revisions belong to. */
  #restoreCount: number;
  /** Whether the watch was restarted after a restore. */
  isRestored = false;
  /** The store revision when progress was requested, or undefined if no request is pending. */
  #progressRequestRevision: number | undefined;
  /** Events consumed from the revision after `deliveredRevision`. Nonzero only between two parts of a revision. */
  #consumedEvents = 0;
  /** Events of that revision that will be redelivered because the watch left its feed between parts. */
  #duplicateEvents = 0;
  /** Everything up to this revision has been consumed or is not needed. */
  deliveredRevision = 0;
  /** Managed by the feed. `position` is the position of the next entry to deliver. */
  feed: WatchFeed | undefined = undefined;
  position = 0;
  isQueued = false;
  /** Set while the reader is not ready. */
  isBlocked = false;
  /** The log head at which the reader started waiting for more entries. */
  waitingAtHead = -1;

  /** Without `permissions`, the watch runs as the application. */
  constructor(watches: WatchRegistry, spec: WatchSpec, reader: WatchReader, permissions?: WatchPermissions) {
    this.#permissions = permissions;
    this.#registry = watches;
    const interval = truncateBounds(spec.interval);
    this.#spec = interval === spec.interval ? spec : { ...spec, interval };
    this.reader = reader;
    this.#restoreCount = watches.restores;
  }

  /** Whether there may be entries left to consume. */
  get hasMore(): boolean {
    return this.feed !== undefined && this.position !== this.feed.head;
  }

  /** Opens the watch. Must be called exactly once. The reader may be invoked before this returns. */
  open(): void {
    assert(!this.#isOpen, "a watch is opened once");
    const rejection = this.#registry.admit();
    if (rejection !== undefined) return this.reader.onEnd(rejection);
    this.#isOpen = true;
    if (this.#permissions === undefined) this.#joinFeed();
    else this.#authorize(this.#permissions);
  }

  #joinFeed(): void {
    const { fromRevision, initial } = this.#spec;
    // Non-batching readers do not share a feed when replaying history, because they read at different speeds and would drift
    // apart.
    const isShared = !initial && (fromRevision === undefined || this.reader.isBatching);
    if (fromRevision !== undefined) this.deliveredRevision = fromRevision - 1;
    const key = isShared ? feedKey(this.#spec) : undefined;
    const existing = key === undefined ? undefined : this.#registry.findFeed(key);
    if (fromRevision !== undefined && existing?.joinBehind(this) === true) return;
    const feed = fromRevision === undefined && existing !== undefined ? existing : this.#registry.openFeed(this.#spec);
    if (key !== undefined && feed !== existing) this.#registry.share(feed, key, fromRevision === undefined);
    // Share the feed's range bounds, so that a large key is stored only once.
    this.#spec = feed.spec;
    feed.join(this, this.#registry.revision());
  }

  #authorize(permissions: WatchPermissions): void {
    const required: readonly RequiredPermission[] = [{ kind: "read", where: this.#spec.interval }];
    if (!permissions.allows(required)) return this.#awaitAdmission(permissions, required);
    try {
      this.#hold = permissions.trackWatch(required, this);
    } catch (error) {
      return this.onDenied(error);
    }
    this.#joinFeed();
  }

  #awaitAdmission(permissions: WatchPermissions, required: readonly RequiredPermission[]): void {
    const { reader } = this;
    const deny = (error: unknown): void => {
      if (!this.#isOpen) return;
      this.close();
      reader.onEnd(asEngineError(error));
    };
    // A watch that will probably be denied must cost the node nothing, because unauthenticated
    // clients can request one.
    const isDeferred = permissions.isDeniedByCache(required);
    const placeholder = new PlaceholderReader(reader);
    this.reader = placeholder;
    const onAdmitted = (): void => {
      if (!this.#isOpen) return;
      // Users and roles may have changed since the watch was admitted.
      if (!permissions.allows(required)) {
        void permissions.admit(required).then(onAdmitted).catch(deny);
        return;
      }
      this.#hold = permissions.trackWatch(required, this);
      this.reader = reader;
      placeholder.replay(reader);
      if (!isDeferred) return this.wake();
      this.#joinFeed();
      if (this.#progressRequestRevision !== undefined) this.feed?.requestProgress(this.#progressRequestRevision);
    };
    permissions.admit(required).then(onAdmitted).catch(deny);
    if (!isDeferred) this.#joinFeed();
  }

  onDenied(error: unknown): void {
    // Drop unconsumed events, because the reader is no longer permitted to see them.
    this.close();
    this.reader.onEnd(asEngineError(error));
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#hold?.release();
    this.#isOpen = false;
    this.#registry.release();
    this.feed?.leave(this);
  }

  wake(): void {
    this.feed?.wake(this);
  }

  /** Throws UNSUPPORTED if the server cannot report progress. */
  requestProgress(): void {
    const { progressError } = this.#registry;
    if (progressError !== undefined) throw cloneError(progressError);
    this.#progressRequestRevision = this.#registry.revision();
    this.feed?.requestProgress(this.#progressRequestRevision);
  }

  /**
   * Strips redelivered events from an entry, returning undefined if none remain. A one-by-one
   * reader must call this for every entry.
   */
  skipDuplicates(entry: FeedEntry): FeedEntry | undefined {
    if (this.#duplicateEvents === 0 || entry.message.type !== "events") return entry;
    const skipCount = Math.min(this.#duplicateEvents, entry.message.count);
    this.#duplicateEvents -= skipCount;
    return entry.skipEvents(skipCount);
  }

  // The following methods are called by the feed.

  onRegistered(revision: number): void {
    if (this.#isRegistered) return;
    this.#isRegistered = true;
    this.deliveredRevision = revision;
    this.reader.onRegistered(revision);
  }

  onConsumed({ type, revision, count, more }: WatchUpdate): void {
    if (!more) this.deliveredRevision = revision;
    this.#consumedEvents = more && type === "events" ? this.#consumedEvents + count : 0;
    if (this.#consumedEvents === 0) this.#duplicateEvents = 0;
  }

  onProgress(revision: number, isPeriodic: boolean): void {
    // The response to an earlier request by another watch on the feed may be too old for this one.
    const isResponse = this.#progressRequestRevision !== undefined && revision >= this.#progressRequestRevision;
    if (isResponse) this.#progressRequestRevision = undefined;
    if (isResponse || (isPeriodic && this.#spec.progressMs > 0)) this.reader.onProgress(revision);
  }

  onCaughtUp(): void {
    this.#spec = this.feed!.spec;
    if (this.#progressRequestRevision !== undefined) this.feed!.requestProgress(this.#progressRequestRevision);
  }

  onCompacted(compactRevision: number): void {
    this.close();
    this.reader.onCompacted(compactRevision);
  }

  /** Continues on a private feed, first with the given entries and then from history. */
  moveToPrivateFeed(entries: readonly FeedEntry[] = []): void {
    if (!this.#isOpen) return;
    const { closedError } = this.#registry;
    if (closedError !== undefined) return this.reader.onEnd(closedError);
    if (this.#restoreCount !== this.#registry.restores) return this.#restartAfterRestore();
    if (entries.length === 0) {
      this.#duplicateEvents += this.#consumedEvents;
      this.#consumedEvents = 0;
    }
    const fromRevision = (entries.at(-1)?.revision ?? this.deliveredRevision) + 1;
    this.#spec = { ...this.#spec, fromRevision, initial: false };
    this.#registry.openFeed(this.#spec, entries).joinFirst(this);
  }

  /** Restarts after a cluster restore, which counts as a gap unless the watch has no revision yet. */
  #restartAfterRestore(): void {
    this.#restoreCount = this.#registry.restores;
    if (this.#isRegistered || this.#spec.fromRevision !== undefined) {
      if (this.#spec.ifCompacted === "throw") return this.onCompacted(this.#registry.revision());
      this.#spec = { ...this.#spec, fromRevision: undefined, initial: true };
      this.isRestored = true;
    }
    this.#isRegistered = false;
    this.#consumedEvents = 0;
    this.#duplicateEvents = 0;
    this.deliveredRevision = 0;
    if (this.#progressRequestRevision !== undefined) this.#progressRequestRevision = 0;
    this.#registry.openFeed(this.#spec).joinFirst(this);
  }
}

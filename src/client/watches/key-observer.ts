/**
 * Follows one key on behalf of a lock, a task or a registration. A client may have thousands of those, so this calls back, which
 * takes less than half the memory of a Watch and a loop that waits for it.
 */
import { singleKeyInterval } from "../../core/bytes.ts";
import { decodeKv } from "../../core/kv/table/packed-kv.ts";
import { EngineError } from "../../errors.ts";
import type { CancelListener, Cancellation } from "../../host/async/cancellation.ts";
import type { WatchUpdate } from "../../protocol/messages.ts";
import { cloneError } from "../calls/calls.ts";
import { createKeyValue } from "../decoded-kv.ts";
import type { KeyValue, Revision } from "../kv.ts";
import type { ProcessRef } from "../process-ref.ts";
import type { WatchFeed, WatchReader } from "./feed.ts";
import { FeedSubscription, type WatchRegistry } from "./feed-subscriber.ts";
import type { WatchPermissions } from "./watch-authorization.ts";

export interface KeyState {
  /** Undefined if the key does not exist. */
  readonly kv: KeyValue | undefined;
  /** Unless it is "event", the key has been read, and earlier changes may have been missed. */
  readonly reason: "event" | "initial" | "compacted" | "restored";
}

export interface ObserveOptions {
  /** Without it, the first state is the key's current one. */
  readonly fromRevision?: Revision;
  /** Nothing is reported after this is canceled, and only that ends the observer. */
  readonly until: Cancellation;
  readonly onState: (state: KeyState) => void;
  /** Called if the watch fails. Nothing follows it. */
  readonly onError: (error: EngineError) => void;
}

/** Where one identity's watches are opened. */
export interface WatchSource {
  readonly watches: WatchRegistry;
  /** Undefined for the application itself. */
  readonly permissions?: WatchPermissions | undefined;
}

export class KeyObserver implements WatchReader, CancelListener {
  readonly isBatching = false;
  readonly #options: ObserveOptions;
  readonly #subscription: FeedSubscription;
  readonly #processRef: ProcessRef;
  /** The key as an incomplete reset has it. */
  #partialReset: { readonly revision: Revision; readonly kv: KeyValue | undefined } | undefined;

  constructor({ watches, permissions }: WatchSource, processRef: ProcessRef, key: Uint8Array, options: ObserveOptions) {
    const { fromRevision } = options;
    const spec = {
      interval: singleKeyInterval(key),
      fromRevision,
      initial: fromRevision === undefined,
      prevKv: false,
      only: undefined,
      ifCompacted: "reset",
      progressMs: 0,
    } as const;
    this.#options = options;
    this.#subscription = new FeedSubscription(watches, spec, this, permissions);
    this.#processRef = processRef;
  }

  open(): void {
    const { until } = this.#options;
    this.#processRef.addUser(this);
    if (!until.isCancelled()) this.#subscription.open();
    until.onCancel(this);
  }

  onCancelled(): void {
    this.#subscription.close();
    this.#processRef.removeUser(this);
  }

  isReady(): boolean {
    return true;
  }

  take(feed: WatchFeed, position: number): number {
    const entry = this.#subscription.skipDuplicates(feed.entry(position));
    if (entry?.message.type === "reset") this.#onReset(entry.message);
    else if (entry !== undefined) {
      const batch = entry.batch(feed.isShared);
      for (const event of batch.kind === "events" ? batch.events : [])
        this.#report(this.#options.onState, { kv: event.kind === "put" ? event.kv : undefined, reason: "event" });
    }
    return position + 1;
  }

  #onReset({ revision, reason = "compacted", more, bytes, count }: WatchUpdate): void {
    const earlier = this.#partialReset?.revision === revision ? this.#partialReset.kv : undefined;
    const kv = count > 0 ? createKeyValue(decodeKv(bytes, 0)) : earlier;
    this.#partialReset = more ? { revision, kv } : undefined;
    const isRestored = reason === "initial" && this.#subscription.isRestored;
    if (!more) this.#report(this.#options.onState, { kv, reason: isRestored ? "restored" : reason });
  }

  onRegistered(): void {
    this.#partialReset = undefined;
  }

  onProgress(): void {}

  onCompacted(compactRevision: Revision): void {
    this.onEnd(new EngineError("COMPACTED", `history was compacted up to revision ${compactRevision}`, { compactRevision }));
  }

  onEnd(error: EngineError): void {
    this.onCancelled();
    this.#report(this.#options.onError, cloneError(error));
  }

  /** A callback may abort a signal of the application, whose listeners must not run in the middle of a feed's delivery. */
  #report<T>(callback: (value: T) => void, value: T): void {
    void Promise.resolve().then(() => this.#options.until.isCancelled() || callback(value));
  }
}

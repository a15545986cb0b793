/** A scope provides the recipes with their client and clock, and closes the resources that they create. */
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { Random } from "../../host/random.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/backoff.ts";
import type { Primitives } from "../client.ts";

/** Maximum number of locks, jobs, views and similar resources per client. */
export const OWNED_MAX = 100_000;

/** A recipe's dependencies other than its client. A namespace shares its parent's. */
export interface RecipeHost {
  readonly clock: Clock;
  readonly random: Random;
  /** The client's default call timeout. */
  readonly timeoutMs: number;
  /** Timeout for the client's close(), half of which goes to the recipes. */
  readonly closeTimeoutMs: number;
  /** Returns the cluster ID, or "" while it is unknown. A restore changes it. */
  clusterId(): string;
  /** Keeps the process alive until the promise settles, even after unref(). */
  keepAliveFor?(pending: Promise<unknown>): void;
}

/** A resource that closes with the client that created it. */
export interface Owned {
  close(): Promise<void>;
}

/** One per client. */
export class Scope {
  readonly client: Primitives;
  readonly host: RecipeHost;
  readonly #parent: Scope | undefined;
  readonly #owned = new Set<Owned>();
  #isClosed = false;
  #closing: Promise<void> | undefined;

  /**
   * A namespace passes `parent`, which owns this scope only while it is non-empty. A namespace can
   * therefore be created per request and need not be closed.
   */
  constructor(client: Primitives, host: RecipeHost, parent?: Scope) {
    this.#parent = parent;
    this.client = client;
    this.host = host;
  }

  /** True from the moment close() is called. */
  get isClosed(): boolean {
    return this.#isClosed || this.#parent?.isClosed === true;
  }

  get isEmpty(): boolean {
    return this.#owned.size === 0;
  }

  /** Closes `owned` when the client closes, unless forget() is called first. Throws CLOSED or OVERLOADED. */
  own(owned: Owned): void {
    if (this.#isClosed) throw new EngineError("CLOSED", "client is closed", {});
    if (this.#owned.size >= OWNED_MAX) {
      const details = { limit: "owned", max: OWNED_MAX, retryAfterMs: RETRY_AFTER_RESOURCE_MS };
      throw new EngineError("OVERLOADED", `too many open locks, jobs and views on this client (limit ${OWNED_MAX})`, details);
    }
    this.#parent?.own(this);
    this.#owned.add(owned);
  }

  forget(owned: Owned): void {
    // A lock unregisters as soon as it starts closing, but a closing client must still wait for its
    // release.
    if (this.#isClosed) return;
    this.#owned.delete(owned);
    if (this.isEmpty) this.#parent?.forget(this);
  }

  /**
   * Closes all owned resources concurrently. The client calls this while its own calls still work,
   * so that locks can be released. Resolves within half of `closeTimeoutMs`.
   */
  close(): Promise<void> {
    if (!this.#isClosed) {
      this.#isClosed = true;
      if (!this.isEmpty) this.#closing = this.#closeOwned();
    }
    return this.#closing ?? Promise.resolve();
  }

  async #closeOwned(): Promise<void> {
    const closed = Promise.allSettled([...this.#owned].map(async (owned) => owned.close()));
    await new Promise<void>((resolve) => {
      const timer = this.host.clock.setTimer(this.host.closeTimeoutMs / 2, resolve);
      const end = (): void => {
        timer.cancel();
        resolve();
      };
      closed.then(end, end);
    });
    this.#owned.clear();
    this.#parent?.forget(this);
  }
}

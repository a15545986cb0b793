/** A scope gives the recipes their client and their clock, and closes what they have made. */
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { Random } from "../../host/random.ts";
import type { Primitives } from "../client.ts";

/** One client has at most this many locks, jobs, views and the like at a time. */
export const OWNED_MAX = 100_000;

/** All that a recipe knows of the world beside its client. A namespace shares that of its parent. */
export interface RecipeHost {
  readonly clock: Clock;
  readonly random: Random;
  /** How long a call of the client may take if its caller does not say. */
  readonly timeoutMs: number;
  /** How long the client's close() may take. The recipes get half of it. */
  readonly closeTimeoutMs: number;
  /** Returns the id of the cluster, or "" while it is unknown. A restore changes it. */
  clusterId(): string;
  /** Keeps the process alive until the promise settles, even after unref(). */
  keepAliveFor?(pending: Promise<unknown>): void;
}

/** Something that ends with the client that made it. */
export interface Owned {
  close(): Promise<void>;
}

/** Each client has one. */
export class Scope {
  readonly client: Primitives;
  readonly host: RecipeHost;
  readonly #parent: Scope | undefined;
  readonly #owned = new Set<Owned>();
  #isClosed = false;
  #closing: Promise<void> | undefined;

  /**
   * `parent` is given for a namespace. It owns this scope only while this one owns something. So a
   * namespace can be made for each request, and needs no closing.
   */
  constructor(client: Primitives, host: RecipeHost, parent?: Scope) {
    this.#parent = parent;
    this.client = client;
    this.host = host;
  }

  /** Is true from the moment at which close() is called. */
  get isClosed(): boolean {
    return this.#isClosed || this.#parent?.isClosed === true;
  }

  get isEmpty(): boolean {
    return this.#owned.size === 0;
  }

  /** Closes `owned` when the client closes, unless it is forgotten before. Throws CLOSED or OVERLOADED. */
  own(owned: Owned): void {
    if (this.#isClosed) throw new EngineError("CLOSED", "the client is closed", {});
    if (this.#owned.size >= OWNED_MAX) {
      const details = { limit: "owned", max: OWNED_MAX, retryAfterMs: 1_000 };
      throw new EngineError("OVERLOADED", `this client has ${OWNED_MAX} locks, jobs and views already`, details);
    }
    this.#parent?.own(this);
    this.#owned.add(owned);
  }

  forget(owned: Owned): void {
    // A lock forgets itself as soon as it begins to close. The client must still wait for its release.
    if (this.#isClosed) return;
    this.#owned.delete(owned);
    if (this.isEmpty) this.#parent?.forget(this);
  }

  /**
   * Closes all that is owned, at the same time. The client calls this while its own calls still
   * work, so that locks can be released. It resolves within half of `closeTimeoutMs`.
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

/**
 * Persists the member's election timeout in its identity. The duration of a promise not to vote
 * depends on the timeout, and the promise must hold even if the process restarts with a lower one.
 *
 * A higher timeout is recorded before any promise is based on it. A lower one is recorded once the
 * earlier promises have expired.
 */
import type { Identity, NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";

/**
 * The election timeout of a member whose identity records none. Part of the on-disk format, so it
 * does not follow the option's default.
 */
const UNRECORDED_ELECTION_TIMEOUT_MS = 1_000;

export class ElectionTimeoutRecord implements PolledComponent {
  readonly #context: NodeContext;
  readonly #save: (identity: Identity) => Promise<void>;
  /** When the promises of earlier processes have expired. A new member has made none. */
  #expiresAt = 0;

  constructor(context: NodeContext, save: (identity: Identity) => Promise<void>) {
    this.#context = context;
    this.#save = save;
  }

  get #recordedMs(): number {
    return this.#context.identity.electionTimeoutMs ?? UNRECORDED_ELECTION_TIMEOUT_MS;
  }

  /** Returns the election timeout of earlier processes. Called before a restarted member hears from a leader. */
  async recover(): Promise<number> {
    const { options, environment } = this.#context;
    const previousMs = this.#recordedMs;
    this.#expiresAt = environment.clock.now() + previousMs;
    if (!this.isIdle() && options.electionTimeoutMs > previousMs) await this.#record();
    return previousMs;
  }

  isIdle(): boolean {
    const { options } = this.#context;
    return options.peer === undefined || options.electionTimeoutMs === this.#recordedMs;
  }

  deadline(): number {
    return this.#expiresAt;
  }

  poll(_raft: unknown, now: number): void {
    if (now >= this.#expiresAt) this.#record().catch(() => {}); // Storage reports its own failures.
  }

  #record(): Promise<void> {
    const { identity, options } = this.#context;
    return this.#save({ ...identity, electionTimeoutMs: options.electionTimeoutMs });
  }
}

/**
 * A lease that this process renews while it holds a lock or leads an election.
 *
 * The process must notice that the lease is lost before another process can get it. So it gives
 * the lease up when a tenth of the time to live is left. That time counts from the moment at which
 * the last successful renewal was sent.
 */
import { messageOf } from "../errors.ts";
import { RpcError, GrpcStatus } from "../rpc/index.ts";
import type { OptionSpec } from "./command-line.ts";
import type { World } from "./command.ts";
import { EXIT, ExitError, isAccessRefused, usageError, withLoginRemedy } from "./exit.ts";
import { pause } from "./pause.ts";
import type { Remote } from "./remote.ts";
import { withTimeLimit } from "./time-limit.ts";

/** The option of every command that holds something. */
export const TTL_OPTION: OptionSpec = {
  name: "ttl",
  kind: "number",
  value: "SECONDS",
  help: "Lets others take over this long after this process has died. Default: 10",
};

const TTL_SECONDS = 10;
const RETRY_MS = 200;
const LOST_MS = 500;
const NOT_RENEWED = "its lease could not be renewed in time";
/** The lease is given up when this share of its time to live is left. */
const GIVEN_UP_EARLY = 0.1;

/** The lease that this file describes. It ends by release(), by a signal, or when it is lost. */
export class RenewedLease {
  readonly lease: string;
  /** Aborts at a signal, or when the lease is lost. */
  readonly signal: AbortSignal;
  /** Resolves when `signal` aborts. */
  readonly ended: Promise<void>;
  readonly #remote: Remote;
  readonly #controller = new AbortController();
  readonly #released = new AbortController();
  #loss: string | undefined;
  #expiresAt: number;
  #ttlMs: number;

  private constructor(remote: Remote, lease: string, grantedAt: number, ttlMs: number) {
    this.lease = lease;
    this.signal = this.#controller.signal;
    this.#remote = remote;
    this.#ttlMs = ttlMs;
    this.#expiresAt = grantedAt + ttlMs;
    this.ended = new Promise((resolve) => this.signal.addEventListener("abort", () => resolve(), { once: true }));
  }

  /**
   * Makes the lease and begins to renew it. Throws ExitError (usage) if `seconds` is too small.
   * Rejects as LeaseGrant does.
   */
  static async begin(remote: Remote, world: World, seconds: number = TTL_SECONDS): Promise<RenewedLease> {
    if (seconds < 1) throw usageError("--ttl must be a whole number of seconds, at least 1");
    const { ID, TTL, grantedAt } = await grant(remote, seconds, world.signal);
    const holding = new RenewedLease(remote, ID, grantedAt, TTL * 1000);
    if (world.signal.aborted) holding.#controller.abort();
    else world.signal.addEventListener("abort", () => holding.#controller.abort(), { once: true });
    void holding.#keep();
    return holding;
  }

  get isLost(): boolean {
    return this.#loss !== undefined;
  }

  /** Returns the error that says why the lock or the election with this name was lost. */
  lost(name: string): ExitError {
    return new ExitError(EXIT.refused, `${name} was lost: ${this.#loss ?? NOT_RENEWED}`);
  }

  /** Returns the milliseconds until others may take over. */
  get remainingMs(): number {
    return Math.max(0, this.#expiresAt - performance.now());
  }

  /**
   * Returns the milliseconds until this process gives the lease up. 0 means that it must do so
   * now.
   */
  get #keptMs(): number {
    return Math.max(0, this.#expiresAt - GIVEN_UP_EARLY * this.#ttlMs - performance.now());
  }

  /**
   * Repeats a call until a server answers it. While the lease lives, the loss of a server does not
   * matter. It is safe to repeat calls that belong to one lease.
   */
  async ask<T>(call: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await call();
      } catch (error) {
        if (this.signal.aborted || !RpcError.is(error) || error.code !== GrpcStatus.UNAVAILABLE) throw error;
        await pause(RETRY_MS, this.signal);
      }
    }
  }

  /** Revokes the lease. Never rejects: if no server can be told, the lease ends by itself. */
  async release(): Promise<void> {
    this.#released.abort();
    // No server has answered while there was time. So this process does not wait as long once more
    // before it ends.
    const timeoutMs = this.isLost ? LOST_MS : this.#remote.timeoutMs;
    await this.#remote
      .call("etcdserverpb.Lease", "LeaseRevoke", { ID: this.lease }, { signal: null, timeoutMs })
      .catch(() => undefined);
  }

  async #keep(): Promise<void> {
    let isAnswered = true;
    while (!this.#released.signal.aborted) {
      await pause(Math.min(this.#keptMs, isAnswered ? this.#ttlMs / 3 : RETRY_MS), this.#released.signal);
      if (this.#released.signal.aborted) return;
      const askedAt = performance.now();
      const timeoutMs = Math.min(this.#keptMs, this.#ttlMs / 3);
      if (timeoutMs <= 0) return this.#lose();
      const ttl = await renew(this.#remote, this.lease, timeoutMs, this.#released.signal).catch((error: unknown) => {
        if (isAccessRefused(error)) this.#lose(`its lease may not be renewed: ${withLoginRemedy(messageOf(error))}`);
        return undefined;
      });
      if (this.isLost) return;
      isAnswered = ttl !== undefined;
      if (ttl === undefined) continue;
      if (ttl <= 0) return this.#lose();
      this.#ttlMs = ttl * 1000;
      this.#expiresAt = askedAt + this.#ttlMs;
    }
  }

  #lose(loss: string = NOT_RENEWED): void {
    this.#loss = loss;
    this.#controller.abort();
  }
}

/**
 * Makes a lease. If a server is lost before it answers, another one is asked. If the first one had
 * made a lease, it ends by itself.
 */
async function grant(
  remote: Remote,
  seconds: number,
  signal: AbortSignal,
): Promise<{ readonly ID: string; readonly TTL: number; readonly grantedAt: number }> {
  const until = performance.now() + remote.timeoutMs;
  let hasBegun = false;
  for (;;) {
    const grantedAt = performance.now();
    try {
      const { ID, TTL } = await remote.call("etcdserverpb.Lease", "LeaseGrant", { TTL: seconds });
      return { ID, TTL, grantedAt };
    } catch (error) {
      // If no server was there from the beginning, the error is reported at once.
      hasBegun ||= RpcError.is(error) && error.mayHaveRun;
      if (!RpcError.is(error) || error.code !== GrpcStatus.UNAVAILABLE || !hasBegun || performance.now() > until) throw error;
      await pause(RETRY_MS, signal);
    }
  }
}

/**
 * Renews a lease once, and resolves with its time to live in seconds. 0 means that the lease is
 * gone. Rejects if there is no answer in time.
 */
export async function renew(remote: Remote, lease: string, timeoutMs: number, signal: AbortSignal): Promise<number> {
  const limited = withTimeLimit(signal, Math.max(1, timeoutMs));
  for await (const { TTL } of remote.stream("etcdserverpb.Lease", "LeaseKeepAlive", { ID: lease }, { signal: limited }))
    return TTL;
  throw new ExitError(EXIT.unavailable, "the server ended the stream");
}

/**
 * A lease that this process keeps alive while it holds a lock or leads an election.
 *
 * The process must detect the loss before another process can take over, so it abandons the lease
 * when a tenth of the TTL remains. The TTL is measured from when the last successful keep-alive was
 * sent.
 */
import { messageOf } from "../errors.ts";
import { RpcError, GrpcStatus } from "../rpc/index.ts";
import type { OptionSpec } from "./command-line.ts";
import type { World } from "./command.ts";
import { EXIT, ExitError, isAccessRefused, usageError, withLoginRemedy } from "./exit.ts";
import { pause } from "./pause.ts";
import type { Remote } from "./remote.ts";
import { withTimeLimit } from "./time-limit.ts";

/** The TTL option of commands that hold a lock or leadership. */
export const TTL_OPTION: OptionSpec = {
  name: "ttl",
  kind: "number",
  value: "SECONDS",
  help: "Lease TTL: how long after this process dies another can take over. Default: 10",
};

const TTL_SECONDS = 10;
const RETRY_MS = 200;
const LOST_MS = 500;
const NOT_RENEWED = "its lease could not be renewed in time";
/** Remaining fraction of the TTL at which the lease is abandoned. */
const GIVEN_UP_EARLY = 0.1;

/** A kept-alive lease. It ends on release(), on a signal, or when it is lost. */
export class RenewedLease {
  readonly lease: string;
  /** Aborts on a signal or when the lease is lost. */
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
   * Grants the lease and starts keeping it alive. Throws ExitError (usage) if `seconds` is too
   * small, and otherwise fails like LeaseGrant.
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

  /** Returns the error explaining why the named lock or election was lost. */
  lost(name: string): ExitError {
    return new ExitError(EXIT.refused, `${name} was lost: ${this.#loss ?? NOT_RENEWED}`);
  }

  /** Milliseconds until another process may take over. */
  get remainingMs(): number {
    return Math.max(0, this.#expiresAt - performance.now());
  }

  /** Milliseconds until this process must abandon the lease; 0 means now. */
  get #keptMs(): number {
    return Math.max(0, this.#expiresAt - GIVEN_UP_EARLY * this.#ttlMs - performance.now());
  }

  /**
   * Retries a call until a server responds, since losing a server is harmless while the lease is
   * alive. Calls tied to one lease are safe to retry.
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

  /** Revokes the lease. Never rejects: if no server is reachable, the lease simply expires. */
  async release(): Promise<void> {
    this.#released.abort();
    // If the lease was lost, no server responded in time, so don't wait out another full timeout
    // before exiting.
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
 * Grants a lease, retrying on another server if one is lost before it responds. Any lease granted
 * by the earlier attempt expires on its own.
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
      // Fail fast if no server was ever reachable.
      hasBegun ||= RpcError.is(error) && error.mayHaveRun;
      if (!RpcError.is(error) || error.code !== GrpcStatus.UNAVAILABLE || !hasBegun || performance.now() > until) throw error;
      await pause(RETRY_MS, signal);
    }
  }
}

/**
 * Sends one keep-alive and resolves with the TTL in seconds, or 0 if the lease is gone. Rejects on
 * timeout.
 */
export async function renew(remote: Remote, lease: string, timeoutMs: number, signal: AbortSignal): Promise<number> {
  const limited = withTimeLimit(signal, Math.max(1, timeoutMs));
  for await (const { TTL } of remote.stream("etcdserverpb.Lease", "LeaseKeepAlive", { ID: lease }, { signal: limited }))
    return TTL;
  throw new ExitError(EXIT.unavailable, "the server ended the stream");
}

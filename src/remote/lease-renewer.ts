/**
 * Renews a remote client's leases, using the same KeepAliveManager as a node. If the client has a renewal
 * thread, the caller's thread renews only until that thread has connected, and takes over again if
 * it exits. Overlap is harmless, because a renewal only ever extends a deadline.
 */
import type { LogRecord } from "../client/settings.ts";
import type { Clock, Timer } from "../host/time/clock.ts";
import type { CallId, ToNode } from "../protocol/messages.ts";
import type { InternalWrite } from "../protocol/internal-write.ts";
import { revokeAtExit } from "../protocol/leases/exit-revocation.ts";
import { KeepAliveManager, type KeepAliveCall } from "../protocol/leases/lease-keep-alive.ts";
import type { ConfirmLeadership } from "../protocol/leases/leadership-keep-alive.ts";
import { assert } from "../core/assert.ts";
import { REMOTE_KEEP_ALIVE_POLL_MS } from "./limits.ts";

/** A thread that renews leases over its own connection. */
export interface RenewalThread {
  /** Accepts "keepAlive", "cancel" and "revokeAtExit" messages. */
  post(messages: readonly ToNode[]): void;
  /** Terminates the thread. No events are emitted afterwards. */
  stop(): void;
}

export interface RenewalThreadEvents {
  onConnected(): void;
  onLost(call: CallId): void;
  onExit(reason: string): void;
}

export interface LeaseRenewerOptions {
  readonly clock: Clock;
  readonly startThread?: ((events: RenewalThreadEvents) => RenewalThread) | undefined;
  /** Stops the thread after this long without leases. By default it runs until close(). */
  readonly threadIdleMs?: number;
  readonly write: (write: InternalWrite) => void;
  readonly confirmLeadership?: ConfirmLeadership;
  onLost(call: CallId): void;
  log(record: LogRecord): void;
}

export class LeaseRenewer implements RenewalThreadEvents {
  readonly #options: LeaseRenewerOptions;
  readonly #keepAlive: KeepAliveManager;
  readonly #leases = new Map<CallId, KeepAliveCall>();
  #thread: RenewalThread | undefined;
  #isDelegated = false;
  #idleTimer: Timer | undefined;
  #timer: Timer | undefined;
  #timerAt = Number.POSITIVE_INFINITY;
  #isClosed = false;

  constructor(options: LeaseRenewerOptions) {
    this.#options = options;
    const thenSchedule =
      <T>(callback: (outcome: T) => void) =>
      (outcome: T): void => {
        callback(outcome);
        this.#schedule();
      };
    this.#keepAlive = new KeepAliveManager({
      clock: options.clock,
      confirmLeadership: options.confirmLeadership,
      write: (write) => options.write({ ...write, done: thenSchedule(write.done), failed: thenSchedule(write.failed) }),
      post: (message) => {
        if (message.kind === "lost") this.onLost(message.call);
      },
    });
  }

  /** Starts the thread unless it is running. Throws INVALID_ARGUMENT if its file is missing. */
  ensureThread(): void {
    if (this.#thread !== undefined || this.#isClosed) return;
    this.#thread = this.#options.startThread?.(this);
    this.#thread?.post([...this.#leases.values()]);
  }

  /** Consumes the messages that start or stop renewals, or revoke leases at exit, and returns the rest. */
  intercept(messages: readonly ToNode[]): readonly ToNode[] {
    const intercepted: ToNode[] = [];
    const others: ToNode[] = [];
    for (const message of messages) (this.#tryIntercept(message) ? intercepted : others).push(message);
    if (intercepted.length === 0) return others;
    this.#thread?.post(intercepted);
    this.#schedule();
    return others;
  }

  #tryIntercept(message: ToNode): boolean {
    if (message.kind === "revokeAtExit") {
      if (this.#thread === undefined) revokeAtExit(message, this.#options.write);
      return true;
    }
    if (message.kind !== "keepAlive") return message.kind === "cancel" && this.#release(message.call);
    this.#leases.set(message.call, message);
    if (!this.#isDelegated) this.#keepAlive.add(message);
    return true;
  }

  #release(call: CallId): boolean {
    this.#keepAlive.release(call);
    if (!this.#leases.delete(call)) return false;
    const { clock, threadIdleMs } = this.#options;
    if (this.#leases.size === 0 && threadIdleMs !== undefined) {
      this.#idleTimer?.cancel();
      this.#idleTimer = clock.setTimer(threadIdleMs, () => this.#leases.size === 0 && this.#stopThread());
    }
    return true;
  }

  onConnected(): void {
    assert(this.#thread !== undefined, "only a running thread takes over the renewals");
    this.#isDelegated = true;
    for (const call of this.#leases.keys()) this.#keepAlive.release(call);
  }

  onLost(call: CallId): void {
    if (this.#release(call)) this.#options.onLost(call);
  }

  onExit(reason: string): void {
    const message = "lease renewal thread exited; renewing on the calling thread";
    this.#options.log({ level: "error", message, fields: { reason } });
    if (this.#isDelegated) for (const lease of this.#leases.values()) this.#keepAlive.add(lease);
    this.#stopThread();
    this.#schedule();
  }

  /** Notifies all holders that their leases are lost. The next lease starts a new thread. */
  loseAll(): void {
    this.#stopThread();
    this.#keepAlive.markAllLost();
    for (const call of [...this.#leases.keys()]) this.onLost(call);
  }

  close(): void {
    this.#isClosed = true;
    this.#stopThread();
    this.#keepAlive.stop();
    this.#timer?.cancel();
  }

  #stopThread(): void {
    this.#idleTimer?.cancel();
    this.#thread?.stop();
    this.#thread = undefined;
    this.#isDelegated = false;
  }

  #schedule(): void {
    const { clock } = this.#options;
    const now = clock.now();
    const at = Math.min(this.#keepAlive.nextAt, now + REMOTE_KEEP_ALIVE_POLL_MS);
    if (this.#keepAlive.count === 0 || at >= this.#timerAt) return;
    this.#timer?.cancel();
    this.#timerAt = at;
    this.#timer = clock.setTimer(Math.max(1, at - now), () => {
      this.#timerAt = Number.POSITIVE_INFINITY;
      this.#keepAlive.pump(clock.now());
      this.#schedule();
    });
  }
}

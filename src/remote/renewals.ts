/**
 * Renews a remote client's leases, using the same keeper as a node. If the client has a renewal
 * thread, the caller's thread renews only until that thread has connected, and takes over again if
 * it exits. Overlap is harmless, because a renewal only ever extends a deadline.
 */
import type { LogRecord } from "../client/settings.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { CallId, ToNode } from "../node/context/boundary.ts";
import type { OwnWrite } from "../node/context/internal-write.ts";
import { Keeper, type KeepCall } from "../node/data/lease-keeper.ts";

/** Maximum interval between keeper runs, so that it detects a machine suspend. */
const PUMP_MS_MAX = 1_000;

/** A thread that renews leases over its own connection. */
export interface RenewalThread {
  /** Accepts "keep" and "cancel" messages. */
  post(messages: readonly ToNode[]): void;
  /** Terminates the thread. No events are emitted afterwards. */
  stop(): void;
}

export interface RenewalThreadEvents {
  onConnected(): void;
  onLost(call: CallId): void;
  onGone(reason: string): void;
}

export interface RenewalsOptions {
  readonly clock: Clock;
  readonly startThread?: ((events: RenewalThreadEvents) => RenewalThread) | undefined;
  write(write: OwnWrite): void;
  onLost(call: CallId): void;
  log(record: LogRecord): void;
}

export class Renewals implements RenewalThreadEvents {
  readonly #options: RenewalsOptions;
  readonly #keeper: Keeper;
  readonly #kept = new Map<CallId, KeepCall>();
  #thread: RenewalThread | undefined;
  #isHandedOver = false;
  #timer: Timer | undefined;
  #timerAt = Number.POSITIVE_INFINITY;
  #isClosed = false;

  constructor(options: RenewalsOptions) {
    this.#options = options;
    const thenArm =
      <T>(tell: (outcome: T) => void) =>
      (outcome: T): void => {
        tell(outcome);
        this.#arm();
      };
    this.#keeper = new Keeper({
      clock: options.clock,
      write: (write) => options.write({ ...write, done: thenArm(write.done), failed: thenArm(write.failed) }),
      post: (message) => {
        if (message.kind === "lost") this.onLost(message.call);
      },
    });
  }

  /** Starts the thread unless it is running. Throws INVALID_ARGUMENT if its file is missing. */
  prepare(): void {
    if (this.#thread !== undefined || this.#isClosed) return;
    this.#thread = this.#options.startThread?.(this);
    this.#thread?.post([...this.#kept.values()]);
  }

  /** Consumes the messages that start or stop renewals, and returns the rest. */
  take(messages: readonly ToNode[]): readonly ToNode[] {
    const taken: ToNode[] = [];
    const others: ToNode[] = [];
    for (const message of messages) (this.#takes(message) ? taken : others).push(message);
    if (taken.length === 0) return others;
    this.#thread?.post(taken);
    this.#arm();
    return others;
  }

  #takes(message: ToNode): boolean {
    if (message.kind !== "keep") return message.kind === "cancel" && this.#release(message.call);
    this.#kept.set(message.call, message);
    if (!this.#isHandedOver) this.#keeper.keep(message);
    return true;
  }

  #release(call: CallId): boolean {
    this.#keeper.release(call);
    return this.#kept.delete(call);
  }

  onConnected(): void {
    this.#isHandedOver = true;
    for (const call of this.#kept.keys()) this.#keeper.release(call);
  }

  onLost(call: CallId): void {
    if (this.#release(call)) this.#options.onLost(call);
  }

  onGone(reason: string): void {
    this.#options.log({
      level: "error",
      message: "lease renewal thread exited; renewing on the calling thread",
      fields: { reason },
    });
    if (this.#isHandedOver) for (const keep of this.#kept.values()) this.#keeper.keep(keep);
    this.#stopThread();
    this.#arm();
  }

  /** Notifies all holders that their leases are lost. The next lease starts a new thread. */
  loseAll(): void {
    this.#stopThread();
    this.#keeper.loseAll();
    for (const call of [...this.#kept.keys()]) this.onLost(call);
  }

  close(): void {
    this.#isClosed = true;
    this.#stopThread();
    this.#keeper.stop();
    this.#timer?.cancel();
  }

  #stopThread(): void {
    this.#thread?.stop();
    this.#thread = undefined;
    this.#isHandedOver = false;
  }

  #arm(): void {
    const { clock } = this.#options;
    const now = clock.now();
    const at = Math.min(this.#keeper.nextAt, now + PUMP_MS_MAX);
    if (this.#keeper.count === 0 || at >= this.#timerAt) return;
    this.#timer?.cancel();
    this.#timerAt = at;
    this.#timer = clock.setTimer(Math.max(1, at - now), () => {
      this.#timerAt = Number.POSITIVE_INFINITY;
      this.#keeper.pump(clock.now());
      this.#arm();
    });
  }
}

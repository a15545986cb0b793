/**
 * Renews the leases of a remote client, with the keeper that a node uses too. If the client has a
 * thread for that, the caller's thread renews only until the other one is connected, and again if
 * that ends. Both may renew at the same time, because a renewal only ever moves a deadline on.
 */
import type { LogRecord } from "../client/options/engine-options.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { CallId, ToNode } from "../node/context/boundary.ts";
import type { OwnWrite } from "../node/context/replicated-state.ts";
import { Keeper, type KeepCall } from "../node/data/lease-keeper.ts";

/** The keeper runs at least this often, so that it notices a suspension of the machine. */
const PUMP_MS_MAX = 1_000;

/** A thread with a connection and renewals of its own. */
export interface RenewalThread {
  /** Takes the messages "keep" and "cancel". */
  post(messages: readonly ToNode[]): void;
  /** Ends the thread. It has no events afterwards. */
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

  /** Starts the thread, unless it runs. Throws INVALID_ARGUMENT if its file is missing. */
  prepare(): void {
    if (this.#thread !== undefined || this.#isClosed) return;
    this.#thread = this.#options.startThread?.(this);
    this.#thread?.post([...this.#kept.values()]);
  }

  /** Takes the messages that begin or end renewals, and returns the others. */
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
      message: "the thread that renews leases has ended: this thread renews them",
      fields: { reason },
    });
    if (this.#isHandedOver) for (const keep of this.#kept.values()) this.#keeper.keep(keep);
    this.#stopThread();
    this.#arm();
  }

  /** Tells all holders that their leases are lost. The next lease gets a new thread. */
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

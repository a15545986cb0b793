/** Records what the replicas of a simulated day do, and every guarantee that they violate. */
import type { SkippedTick } from "../../job.ts";
import type { HeldContext } from "../../lock.ts";

export type DayPromise =
  | "signal"
  | "token"
  | "register"
  | "duplicate occurrence"
  | "unreported occurrence"
  | "presence"
  | "view"
  | "progress"
  | "error";

export interface DayHolder {
  readonly held: HeldContext;
  readonly signal: AbortSignal;
  isAlive(): boolean;
  /** Returns whether the holder's process has been running long enough for its timers to fire. */
  isAwake(): boolean;
}

/** A counter in an external system that rejects fencing tokens lower than the highest that it has seen. */
interface FencedCounter {
  token: number;
  value: number;
}

export class DayLedger {
  readonly broken: { readonly promise: DayPromise; readonly text: string }[] = [];
  readonly counts: Record<string, number> = {};
  readonly #holders = new Map<string, DayHolder>();
  readonly #counters = new Map<string, FencedCounter>();
  readonly #started = new Set<number>();
  readonly #skipped = new Set<number>();
  readonly #unconfirmed = new Set<number>();

  count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
  }

  check(holds: boolean, promise: DayPromise, text: string): void {
    if (!holds) this.broken.push({ promise, text });
  }

  onHolder(name: string, holder: DayHolder): void {
    const before = this.#holders.get(name);
    this.#holders.set(name, holder);
    this.count(`holders of ${name}`);
    if (before === undefined) return;
    const text = `${name} went from token ${before.held.token} to ${holder.held.token}`;
    this.check(holder.held.token > before.held.token, "token", text);
    if (before.isAwake()) this.check(before.signal.aborted, "signal", `${text} before the signal aborted`);
    if (before.isAlive()) this.check(before.held.remainingMs() === 0, "signal", `${text} while time remained`);
  }

  read(name: string, token: number): number {
    const counter = this.#counters.get(name) ?? { token, value: 0 };
    this.#counters.set(name, counter);
    counter.token = Math.max(counter.token, token);
    return counter.value;
  }

  write(name: string, { token, value }: FencedCounter): void {
    const counter = this.#counters.get(name)!;
    if (token < counter.token) return this.count("writes rejected by fencing token");
    this.check(value === counter.value + 1, "register", `token ${token} of ${name} wrote ${value} over ${counter.value}`);
    counter.value = value;
    this.count(`writes under ${name}`);
  }

  onStarted(scheduledAt: Date): void {
    this.#settle(scheduledAt, this.#started);
    this.count("occurrences started");
  }

  onSkipped({ scheduledAt, reason }: SkippedTick): void {
    if (reason === "unconfirmed") this.#unconfirmed.add(scheduledAt.getTime());
    else this.#settle(scheduledAt, this.#skipped);
    this.count(`occurrences ${reason}`);
  }

  #settle(scheduledAt: Date, into: Set<number>): void {
    const tick = scheduledAt.getTime();
    this.check(!this.#started.has(tick) && !this.#skipped.has(tick), "duplicate occurrence", scheduledAt.toISOString());
    into.add(tick);
  }

  checkTold(tick: number): void {
    const isTold = this.#started.has(tick) || this.#skipped.has(tick) || this.#unconfirmed.has(tick);
    this.check(isTold, "unreported occurrence", new Date(tick).toISOString());
  }
}

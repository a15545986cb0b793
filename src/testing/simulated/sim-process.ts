/**
 * A simulated machine with its two clocks, and a process on it. All input to a process (timers,
 * frames and disk responses) goes through deliver(), so a paused process finds it queued when it
 * resumes, and a killed one receives nothing more.
 */
import type { Clock, Timer } from "../../host/time/clock.ts";
import type { SimScheduler } from "./sim-scheduler.ts";

/**
 * Maximum number of events queued for a stopped process, beyond which input is lost as if the
 * kernel's buffers had overflowed. The backlog runs in one instant, so this must stay below
 * SIM_INSTANT_EVENTS_MAX.
 */
const SIM_BACKLOG_EVENTS_MAX = 40_000;
/** Real timers are never early and never exact, and this keeps rounding from firing one early. */
export const SIM_TIMER_LATENESS_MS = 0.001;
/** The wall clocks of all simulations start at 2025-01-01. */
export const WALL_EPOCH_MS = 1_735_689_600_000;

export class SimMachine {
  readonly name: string;
  readonly scheduler: SimScheduler;
  protected readonly originMs: number;

  constructor(options: { name: string; scheduler: SimScheduler; originMs?: number }) {
    this.name = options.name;
    this.scheduler = options.scheduler;
    this.originMs = options.originMs ?? 0;
  }

  /** The monotonic clock. */
  now(): number {
    return this.originMs + this.scheduler.now;
  }

  wallNow(): number {
    return Math.floor(WALL_EPOCH_MS + this.scheduler.now);
  }
}

/**
 * The kinds of events that can be queued for a process. Neither an event loop nor multiple threads
 * process different kinds in a fixed order.
 */
export type BacklogKind = "input" | "timer" | "deferred" | "application";

export class SimProcess {
  readonly machine: SimMachine;
  /** The node's clock. */
  readonly clock: Clock;
  /**
   * The clock of the application that calls the node. It runs in its own thread, so it is not
   * ordered relative to the node.
   */
  readonly applicationClock: Clock;
  alive = true;
  isPaused = false;
  /** In arrival order. */
  protected readonly backlog: { readonly kind: BacklogKind; readonly run: () => void }[] = [];
  readonly #killListeners: (() => void)[] = [];

  constructor(machine: SimMachine) {
    this.machine = machine;
    this.clock = this.createClock("timer", "deferred");
    this.applicationClock = this.createClock("application", "application");
  }

  /** Whether the process's code can run now. */
  get isRunning(): boolean {
    return this.alive && !this.isPaused;
  }

  /**
   * Runs `run` in the process, now or when it resumes, and never if it is dead. Must be called from
   * within an event.
   */
  deliver(run: () => void, kind: BacklogKind = "input"): void {
    if (!this.alive) return;
    if (this.isRunning && this.backlog.length === 0) return run();
    // Timers are always kept. Without them, the process would never run again.
    if (this.backlog.length >= SIM_BACKLOG_EVENTS_MAX && kind === "input") return;
    this.backlog.push({ kind, run });
  }

  deliverAfter(delayMs: number, run: () => void): void {
    this.machine.scheduler.after(delayMs, () => this.deliver(run));
  }

  pause(): void {
    this.isPaused = true;
  }

  /** Resumes after a pause, running each queued event separately in arrival order. */
  resume(): void {
    this.isPaused = false;
    if (this.isRunning && this.backlog.length > 0) this.machine.scheduler.after(0, () => this.#runNext());
  }

  /** Kills the process immediately. None of its code runs again. */
  kill(): void {
    if (!this.alive) return;
    this.alive = false;
    this.backlog.length = 0;
    for (const listener of this.#killListeners.splice(0)) listener();
  }

  /** Calls back when the process is killed. The callback runs outside the process. */
  onKill(listener: () => void): void {
    this.#killListeners.push(listener);
  }

  #runNext(): void {
    if (!this.isRunning || this.backlog.length === 0) return;
    const event = this.backlog.shift()!;
    if (this.backlog.length > 0) this.machine.scheduler.after(0, () => this.#runNext());
    event.run();
  }

  protected createClock(timerKind: BacklogKind, deferredKind: BacklogKind): Clock {
    const { machine } = this;
    return {
      now: () => machine.now(),
      wallNow: () => machine.wallNow(),
      elapsedNow: () => machine.now(),
      setTimer: (delayMs, run) => this.#setTimer(timerKind, delayMs, run),
      defer: (run) => void machine.scheduler.after(0, () => this.deliver(run, deferredKind)),
    };
  }

  #setTimer(kind: BacklogKind, delayMs: number, run: () => void): Timer {
    // setTimeout never fires in the same event-loop tick, and treats NaN and negative delays as 0.
    const deadline = this.machine.now() + (delayMs > 0 ? delayMs : 0);
    let isCancelled = false;
    const event = this.deliverAt(deadline, () => void (isCancelled || run()), kind);
    return {
      cancel: () => {
        isCancelled = true;
        event.cancel();
      },
    };
  }

  /** `deadline` is on the machine's monotonic clock. */
  protected deliverAt(deadline: number, run: () => void, kind: BacklogKind): Timer {
    return this.machine.scheduler.after(deadline - this.machine.now() + SIM_TIMER_LATENESS_MS, () => this.deliver(run, kind));
  }
}

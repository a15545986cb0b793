/**
 * A simulated machine with its two clocks, and a process on it. All input to a process (timers,
 * frames and disk responses) goes through deliver(), so a paused process finds it queued when it
 * resumes, and a killed one receives nothing more.
 *
 *   paused     by SIGSTOP, a debugger or a long GC pause. Nothing runs, and both clocks
 *              keep running.
 *   suspended  together with the whole machine. Nothing runs, the monotonic clock stops,
 *              and the wall clock keeps running.
 */
import type { Clock, Timer } from "../../host/clock.ts";
import type { SimScheduler } from "./sim-scheduler.ts";
import type { SimRandom } from "./sim-random.ts";

/**
 * Maximum number of events queued for a stopped process, beyond which input is lost as if the
 * kernel's buffers had overflowed. The backlog runs in one instant, so this must stay below
 * SIM_INSTANT_EVENTS_MAX.
 */
const SIM_BACKLOG_EVENTS_MAX = 40_000;
/** Maximum time spent per queued event while a resumed process catches up in random order. */
const SIM_CATCH_UP_MS_MAX = 0.2;
/** Real timers are never early and never exact, and this keeps rounding from firing one early. */
const SIM_TIMER_LATENESS_MS = 0.001;
/** The wall clocks of all simulations start at 2025-01-01. */
export const WALL_EPOCH_MS = 1_735_689_600_000;

export class SimMachine {
  readonly name: string;
  readonly scheduler: SimScheduler;
  /** Rate of the monotonic clock. For example, 1.02 runs 2% fast. */
  readonly rate: number;
  /** Offset of the wall clock. Changing it makes the clock jump. */
  wallOffsetMs = 0;
  suspendCount = 0;
  #sleptMs = 0;
  #suspendedAt: number | undefined;
  readonly #originMs: number;

  constructor(options: { name: string; scheduler: SimScheduler; rate?: number; originMs?: number }) {
    this.name = options.name;
    this.scheduler = options.scheduler;
    this.rate = options.rate ?? 1;
    this.#originMs = options.originMs ?? 0;
  }

  get isSuspended(): boolean {
    return this.#suspendedAt !== undefined;
  }

  /** The monotonic clock. */
  now(): number {
    const awakeMs = (this.#suspendedAt ?? this.scheduler.now) - this.#sleptMs;
    return this.#originMs + awakeMs * this.rate;
  }

  wallNow(): number {
    return Math.floor(WALL_EPOCH_MS + this.scheduler.now + this.wallOffsetMs);
  }

  /** Like now(), but keeps running while the machine is suspended. */
  elapsedNow(): number {
    const sleepingMs = this.#suspendedAt === undefined ? 0 : this.scheduler.now - this.#suspendedAt;
    return this.now() + this.#sleptMs + sleepingMs;
  }

  suspend(): void {
    if (this.#suspendedAt !== undefined) return;
    this.suspendCount++;
    this.#suspendedAt = this.scheduler.now;
  }

  wake(): void {
    if (this.#suspendedAt === undefined) return;
    this.#sleptMs += this.scheduler.now - this.#suspendedAt;
    this.#suspendedAt = undefined;
  }
}

/**
 * The kinds of events that can be queued for a process. Neither an event loop nor multiple threads
 * process different kinds in a fixed order.
 */
type BacklogKind = "input" | "timer" | "deferred" | "application";
const BACKLOG_KINDS: readonly BacklogKind[] = ["input", "timer", "deferred", "application"];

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
  #pausesAtDefer = false;
  /** In arrival order. While the process catches up in random order, it dequeues by kind. */
  readonly #backlog: { readonly kind: BacklogKind; readonly run: () => void }[] = [];
  #catchUpOrder: { readonly random: SimRandom; readonly preferred: readonly BacklogKind[] } | undefined;
  readonly #killListeners: (() => void)[] = [];

  constructor(machine: SimMachine) {
    this.machine = machine;
    this.clock = this.#createClock("timer", "deferred");
    this.applicationClock = this.#createClock("application", "application");
  }

  /** Whether the process's code can run now. */
  get isRunning(): boolean {
    return this.alive && !this.isPaused && !this.machine.isSuspended;
  }

  /**
   * Runs `run` in the process, now or when it resumes, and never if it is dead. Must be called from
   * within an event.
   */
  deliver(run: () => void, kind: BacklogKind = "input"): void {
    if (!this.alive) return;
    if (this.isRunning && this.#backlog.length === 0) return run();
    // Timers are always kept. Without them, the process would never run again.
    if (this.#backlog.length >= SIM_BACKLOG_EVENTS_MAX && kind === "input") return;
    this.#backlog.push({ kind, run });
  }

  deliverAfter(delayMs: number, run: () => void): void {
    this.machine.scheduler.after(delayMs, () => this.deliver(run));
  }

  pause(): void {
    this.isPaused = true;
  }

  /** Pauses the process at its next defer, so that it stops between two iterations. */
  pauseAtDefer(): void {
    this.#pausesAtDefer = true;
  }

  /**
   * Resumes after a pause, running each queued event separately in arrival order. With `random`,
   * uses an order that an event loop could produce: preserved within a kind, and random across
   * kinds.
   */
  resume(random?: SimRandom): void {
    this.isPaused = false;
    this.#pausesAtDefer = false;
    this.wake(random);
  }

  /** Kills the process immediately. None of its code runs again. */
  kill(): void {
    if (!this.alive) return;
    this.alive = false;
    this.#backlog.length = 0;
    for (const listener of this.#killListeners.splice(0)) listener();
  }

  /** Calls back when the process is killed. The callback runs outside the process. */
  onKill(listener: () => void): void {
    this.#killListeners.push(listener);
  }

  /** Works off the backlog. Must be called when the machine wakes. */
  wake(random?: SimRandom): void {
    if (!this.isRunning || this.#backlog.length === 0) return;
    this.#catchUpOrder = random?.chance(0.7) === true ? { random, preferred: random.shuffle(BACKLOG_KINDS) } : undefined;
    this.machine.scheduler.after(0, () => this.#runNext());
  }

  #runNext(): void {
    if (!this.isRunning || this.#backlog.length === 0) return;
    const index = this.#nextIndex();
    const [event] = index < 0 ? [] : this.#backlog.splice(index, 1);
    const delayMs = this.#catchUpOrder === undefined ? 0 : this.#catchUpOrder.random.fraction() * SIM_CATCH_UP_MS_MAX;
    if (this.#backlog.length > 0) this.machine.scheduler.after(delayMs, () => this.#runNext());
    else this.#catchUpOrder = undefined;
    event?.run();
  }

  /** Returns the index of the next queued event to run, or -1 to let a moment pass first. */
  #nextIndex(): number {
    if (this.#catchUpOrder === undefined) return 0;
    const { random, preferred } = this.#catchUpOrder;
    for (const kind of preferred) {
      const index = this.#backlog.findIndex((event) => event.kind === kind);
      if (index >= 0) return index;
      if (random.chance(0.3)) return -1;
    }
    return 0;
  }

  #createClock(timerKind: BacklogKind, deferredKind: BacklogKind): Clock {
    const { machine } = this;
    return {
      now: () => machine.now(),
      wallNow: () => machine.wallNow(),
      elapsedNow: () => machine.elapsedNow(),
      setTimer: (delayMs, run) => this.#setTimer(timerKind, delayMs, run),
      defer: (run) => {
        if (deferredKind === "deferred" && this.#pausesAtDefer) {
          this.#pausesAtDefer = false;
          machine.scheduler.after(0, () => this.pause());
        }
        machine.scheduler.after(0, () => this.deliver(run, deferredKind));
      },
    };
  }

  /** The timer runs on the machine's monotonic clock, so it does not come due while that is stopped. */
  #setTimer(kind: BacklogKind, delayMs: number, run: () => void): Timer {
    const { machine } = this;
    // setTimeout never fires in the same event-loop tick, and treats NaN and negative delays as 0.
    const deadline = machine.now() + (delayMs > 0 ? delayMs : 0);
    let event: Timer;
    let isCancelled = false;
    const arm = (): void => {
      const remainingMs = (deadline - machine.now()) / machine.rate;
      event = machine.scheduler.after((remainingMs > 0 ? remainingMs : 0) + SIM_TIMER_LATENESS_MS, onDue);
    };
    const onDue = (): void => {
      if (machine.now() >= deadline) this.deliver(() => void (isCancelled || run()), kind);
      // The machine is or was suspended, so its clock is behind the scheduler's.
      else if (machine.isSuspended) this.deliver(arm, kind);
      else arm();
    };
    arm();
    return {
      cancel: () => {
        isCancelled = true;
        event.cancel();
      },
    };
  }
}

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
/**
 * How late a simulated timer fires. Real timers are never early and never exact, and this keeps
 * rounding from firing one early.
 */
const SIM_TIMER_LATENESS_MS = 0.001;
/** The wall clocks of all simulations start at 2025-01-01. */
export const WALL_EPOCH_MS = 1_735_689_600_000;

export class SimMachine {
  readonly name: string;
  readonly scheduler: SimScheduler;
  /**
   * Rate of the monotonic clock. For example, 1.02 runs 2% fast. Must be set before the clock is
   * first read.
   */
  readonly rate: number;
  /** Offset of the wall clock. Changing it makes the clock jump. */
  wallOffsetMs = 0;
  /** How many times the machine was suspended. */
  suspendCount = 0;
  #sleptMs = 0;
  #suspendedAt: number | undefined;
  readonly #originMs: number;

  constructor(options: {
    readonly name: string;
    readonly scheduler: SimScheduler;
    readonly rate?: number;
    readonly originMs?: number;
  }) {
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
  #paused = false;
  #pausesAtDefer = false;
  /** In arrival order. While the process catches up in random order, it dequeues by kind. */
  readonly #backlog: { readonly kind: BacklogKind; readonly run: () => void }[] = [];
  #catchUpOrder: { readonly random: SimRandom; readonly preferred: readonly BacklogKind[] } | undefined;
  readonly #killListeners: (() => void)[] = [];

  constructor(machine: SimMachine) {
    this.machine = machine;
    this.clock = new ProcessClock(this, { timer: "timer", deferred: "deferred" });
    this.applicationClock = new ProcessClock(this, { timer: "application", deferred: "application" });
  }

  /** Whether the process's code can run now. */
  get isRunning(): boolean {
    return this.alive && !this.#paused && !this.machine.isSuspended;
  }

  get isPaused(): boolean {
    return this.#paused;
  }

  /**
   * Runs `run` in the process, now or when it resumes, and never if it is dead. Must be called from
   * within an event.
   */
  deliver(run: () => void, kind: BacklogKind = "input"): void {
    if (!this.alive) return;
    if (this.isRunning && this.#backlog.length === 0) {
      run();
      return;
    }
    // Timers are always kept. Without them, the process would never run again.
    if (this.#backlog.length >= SIM_BACKLOG_EVENTS_MAX && kind === "input") return;
    this.#backlog.push({ kind, run });
  }

  deliverAfter(delayMs: number, run: () => void): void {
    this.machine.scheduler.after(delayMs, () => this.deliver(run));
  }

  pause(): void {
    this.#paused = true;
  }

  /** Pauses the process at its next defer, so that it stops between two iterations. */
  pauseAtDefer(): void {
    this.#pausesAtDefer = true;
  }

  /** @internal */
  onDefer(): void {
    if (!this.#pausesAtDefer) return;
    this.#pausesAtDefer = false;
    this.machine.scheduler.after(0, () => this.pause());
  }

  /**
   * Resumes after a pause, running each queued event separately in arrival order. With `random`,
   * uses an order that an event loop could produce: preserved within a kind, and random across
   * kinds.
   */
  resume(random?: SimRandom): void {
    this.#paused = false;
    this.#pausesAtDefer = false;
    this.#catchUp(random);
  }

  /** Must be called when the machine wakes. */
  wake(random?: SimRandom): void {
    this.#catchUp(random);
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

  #catchUp(random: SimRandom | undefined): void {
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
}

class ProcessClock implements Clock {
  readonly #process: SimProcess;
  readonly #kinds: { readonly timer: BacklogKind; readonly deferred: BacklogKind };

  constructor(process: SimProcess, kinds: { readonly timer: BacklogKind; readonly deferred: BacklogKind }) {
    this.#process = process;
    this.#kinds = kinds;
  }

  now(): number {
    return this.#process.machine.now();
  }

  wallNow(): number {
    return this.#process.machine.wallNow();
  }

  elapsedNow(): number {
    return this.#process.machine.elapsedNow();
  }

  setTimer(delayMs: number, run: () => void): Timer {
    return new ProcessTimer(this.#process, this.#kinds.timer, delayMs, run);
  }

  defer(run: () => void): void {
    const process = this.#process;
    const { deferred } = this.#kinds;
    if (deferred === "deferred") process.onDefer();
    process.machine.scheduler.after(0, () => process.deliver(run, deferred));
  }
}

/** A timer on a machine's monotonic clock. It does not come due while that clock is stopped. */
class ProcessTimer implements Timer {
  readonly #process: SimProcess;
  readonly #kind: BacklogKind;
  readonly #deadline: number;
  readonly #run: () => void;
  #event: Timer | undefined;
  #cancelled = false;

  constructor(process: SimProcess, kind: BacklogKind, delayMs: number, run: () => void) {
    this.#process = process;
    this.#kind = kind;
    // setTimeout never fires in the same event-loop tick, and treats NaN and negative delays as 0.
    this.#deadline = process.machine.now() + (delayMs > 0 ? delayMs : 0);
    this.#run = run;
    this.#arm();
  }

  cancel(): void {
    this.#cancelled = true;
    this.#event?.cancel();
  }

  #arm(): void {
    const { machine } = this.#process;
    const remainingMs = (this.#deadline - machine.now()) / machine.rate;
    this.#event = machine.scheduler.after((remainingMs > 0 ? remainingMs : 0) + SIM_TIMER_LATENESS_MS, () => this.#onDue());
  }

  #onDue(): void {
    const { machine } = this.#process;
    // The machine was or is suspended, so its clock is behind the scheduler's.
    const isEarly = machine.now() < this.#deadline;
    if (isEarly && !machine.isSuspended) this.#arm();
    else if (isEarly) this.#process.deliver(() => this.#arm(), this.#kind);
    else this.#process.deliver(() => this.#fire(), this.#kind);
  }

  #fire(): void {
    if (!this.#cancelled) this.#run();
  }
}

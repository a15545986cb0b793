/**
 * A machine with its two clocks, and a process on it. Everything that reaches a process comes
 * through deliver(): timers, frames and answers of its disk. So a paused process finds all of it
 * waiting when it goes on, and a killed one hears nothing more.
 *
 *   paused     by SIGSTOP, a debugger or a long garbage collection. Nothing runs, and both clocks
 *              go on.
 *   suspended  together with the whole machine. Nothing runs, the monotonic clock stands still, and
 *              the wall clock goes on.
 */
import type { Clock, Timer } from "../../host/clock.ts";
import type { SimEvent, SimScheduler } from "./sim-scheduler.ts";
import type { SimRandom } from "./sim-random.ts";

/** The wall clocks of all simulations begin at 2025-01-01. */
export const WALL_EPOCH_MS = 1_735_689_600_000;

export class SimMachine {
  readonly name: string;
  readonly scheduler: SimScheduler;
  /**
   * How fast the monotonic clock runs. For example, 1.02 gains two per cent. It must be set before
   * anything reads the clock.
   */
  readonly rate: number;
  /** How far the wall clock is off. A change of it is a jump. */
  wallOffsetMs = 0;
  /** How many times the machine was suspended. */
  sleeps = 0;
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
    const awake = (this.#suspendedAt ?? this.scheduler.now) - this.#sleptMs;
    return this.#originMs + awake * this.rate;
  }

  wallNow(): number {
    return Math.floor(WALL_EPOCH_MS + this.scheduler.now + this.wallOffsetMs);
  }

  /** Returns the time as now() does, but goes on while the machine is suspended. */
  elapsedNow(): number {
    const sleepingMs = this.#suspendedAt === undefined ? 0 : this.scheduler.now - this.#suspendedAt;
    return this.now() + this.#sleptMs + sleepingMs;
  }

  suspend(): void {
    if (this.#suspendedAt !== undefined) return;
    this.sleeps++;
    this.#suspendedAt = this.scheduler.now;
  }

  wake(): void {
    if (this.#suspendedAt === undefined) return;
    this.#sleptMs += this.scheduler.now - this.#suspendedAt;
    this.#suspendedAt = undefined;
  }
}

/**
 * The most events that a stopped process keeps for later. Beyond it new input is lost, as a
 * kernel's buffers would overflow. The backlog runs in one instant, so this must stay below the
 * scheduler's INSTANT_EVENTS_MAX.
 */
const HELD_MAX = 40_000;

/**
 * The kinds of events that can wait for a process. An event loop takes events of different kinds in
 * no fixed order, and so do several threads.
 */
type HeldKind = "input" | "timer" | "deferred" | "application";
const HELD_KINDS: readonly HeldKind[] = ["input", "timer", "deferred", "application"];
/** How long a process can take over one waiting event, when it goes on in a random order. */
const CATCH_UP_MS_MAX = 0.2;

export class SimProcess {
  readonly machine: SimMachine;
  /** The clock of the node. */
  readonly clock: Clock;
  /**
   * The clock of the code that calls the node. That code runs in a thread of its own, so it has no
   * fixed order with the node.
   */
  readonly applicationClock: Clock;
  alive = true;
  #paused = false;
  #pausesAtDefer = false;
  /**
   * In the order of arrival. While the process catches up in a random order, it takes from them by
   * kind.
   */
  readonly #held: { readonly kind: HeldKind; readonly run: () => void }[] = [];
  #order: { readonly random: SimRandom; readonly preferred: readonly HeldKind[] } | undefined;
  readonly #killed: (() => void)[] = [];

  constructor(machine: SimMachine) {
    this.machine = machine;
    this.clock = new ProcessClock(this, { timer: "timer", deferred: "deferred" });
    this.applicationClock = new ProcessClock(this, { timer: "application", deferred: "application" });
  }

  /** Tells whether code of the process can run now. */
  get isRunning(): boolean {
    return this.alive && !this.#paused && !this.machine.isSuspended;
  }

  get isPaused(): boolean {
    return this.#paused;
  }

  /**
   * Runs `run` in the process: now, or when it goes on. It never runs if the process is dead. Must
   * be called from within an event.
   */
  deliver(run: () => void, kind: HeldKind = "input"): void {
    if (!this.alive) return;
    if (this.isRunning && this.#held.length === 0) {
      run();
      return;
    }
    // Timers are always kept. Without them, the process would never run again.
    if (this.#held.length >= HELD_MAX && kind === "input") return;
    this.#held.push({ kind, run });
  }

  pause(): void {
    this.#paused = true;
  }

  /**
   * Pauses the process when it next defers something. So it stops between a turn and the one that
   * follows.
   */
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
   * Goes on after a pause. Everything that waited runs in the order in which it came, each in an
   * event of its own. With `random`, the order is one that an event loop could take: within a kind
   * it is kept, and between the kinds it is random.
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

  /** Ends the process where it stands. None of its code runs any more. */
  kill(): void {
    if (!this.alive) return;
    this.alive = false;
    this.#held.length = 0;
    for (const killed of this.#killed.splice(0)) killed();
  }

  /** Calls back when the process was killed. The callback is not code of the process. */
  onKill(killed: () => void): void {
    this.#killed.push(killed);
  }

  #catchUp(random: SimRandom | undefined): void {
    if (!this.isRunning || this.#held.length === 0) return;
    this.#order = random?.chance(0.7) === true ? { random, preferred: random.shuffle(HELD_KINDS) } : undefined;
    this.machine.scheduler.after(0, () => this.#takeOne());
  }

  #takeOne(): void {
    if (!this.isRunning || this.#held.length === 0) return;
    const at = this.#next();
    const [held] = at < 0 ? [] : this.#held.splice(at, 1);
    const delayMs = this.#order === undefined ? 0 : this.#order.random.fraction() * CATCH_UP_MS_MAX;
    if (this.#held.length > 0) this.machine.scheduler.after(delayMs, () => this.#takeOne());
    else this.#order = undefined;
    held?.run();
  }

  /** Returns which waiting event comes next, or -1 if a moment passes first. */
  #next(): number {
    if (this.#order === undefined) return 0;
    const { random, preferred } = this.#order;
    for (const kind of preferred) {
      const at = this.#held.findIndex((held) => held.kind === kind);
      if (at >= 0) return at;
      if (random.chance(0.3)) return -1;
    }
    return 0;
  }
}

/** How late a timer fires. Real timers are never early and never exact. */
const TIMER_LATENESS_MS = 0.001;

class ProcessClock implements Clock {
  readonly #process: SimProcess;
  readonly #kinds: { readonly timer: HeldKind; readonly deferred: HeldKind };

  constructor(process: SimProcess, kinds: { readonly timer: HeldKind; readonly deferred: HeldKind }) {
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

/** A timer on a machine's monotonic clock. It does not fall due while that clock stands still. */
class ProcessTimer implements Timer {
  readonly #process: SimProcess;
  readonly #kind: HeldKind;
  readonly #deadline: number;
  readonly #run: () => void;
  #event: SimEvent | undefined;
  #cancelled = false;

  constructor(process: SimProcess, kind: HeldKind, delayMs: number, run: () => void) {
    this.#process = process;
    this.#kind = kind;
    // A timer of setTimeout never fires in the same turn. It treats NaN and negative delays as 0.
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
    this.#event = machine.scheduler.after((remainingMs > 0 ? remainingMs : 0) + TIMER_LATENESS_MS, () => this.#fall());
  }

  #fall(): void {
    const { machine } = this.#process;
    // The machine has slept or sleeps now, so its clock is behind the scheduler's.
    const isEarly = machine.now() < this.#deadline;
    if (isEarly && !machine.isSuspended) this.#arm();
    else if (isEarly) this.#process.deliver(() => this.#arm(), this.#kind);
    else this.#process.deliver(() => this.#fire(), this.#kind);
  }

  #fire(): void {
    if (!this.#cancelled) this.#run();
  }
}

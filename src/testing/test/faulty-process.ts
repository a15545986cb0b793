/**
 * A simulated machine whose clocks can drift, jump and stop, and a process on it that can catch up in random order.
 *
 *   paused     by SIGSTOP, a debugger or a long GC pause. Nothing runs, and both clocks
 *              keep running.
 *   suspended  together with the whole machine. Nothing runs, the monotonic clock stops,
 *              and the wall clock keeps running.
 */
import type { Clock, Timer } from "../../host/time/clock.ts";
import { SimMachine, WALL_EPOCH_MS, SimProcess, SIM_TIMER_LATENESS_MS, type BacklogKind } from "../simulated/sim-process.ts";
import type { SimRandom } from "../simulated/sim-random.ts";
import type { SimScheduler } from "../simulated/sim-scheduler.ts";

/** Maximum time spent per queued event while a resumed process catches up in random order. */
const SIM_CATCH_UP_MS_MAX = 0.2;
const BACKLOG_KINDS: readonly BacklogKind[] = ["input", "timer", "deferred", "application"];

export class FaultyMachine extends SimMachine {
  /** Rate of the monotonic clock. For example, 1.02 runs 2% fast. */
  readonly rate: number;
  /** Offset of the wall clock. Changing it makes the clock jump. */
  wallOffsetMs = 0;
  suspendCount = 0;
  #sleptMs = 0;
  #suspendedAt: number | undefined;

  constructor(options: { name: string; scheduler: SimScheduler; rate?: number; originMs?: number }) {
    super(options);
    this.rate = options.rate ?? 1;
  }

  get isSuspended(): boolean {
    return this.#suspendedAt !== undefined;
  }

  /** The monotonic clock. */
  override now(): number {
    const awakeMs = (this.#suspendedAt ?? this.scheduler.now) - this.#sleptMs;
    return this.originMs + awakeMs * this.rate;
  }

  override wallNow(): number {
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

export class FaultyProcess extends SimProcess {
  declare readonly machine: FaultyMachine;
  #pausesAtDefer = false;
  #catchUpOrder: { readonly random: SimRandom; readonly preferred: readonly BacklogKind[] } | undefined;

  // oxlint-disable-next-line no-useless-constructor -- it narrows the type of the machine
  constructor(machine: FaultyMachine) {
    super(machine);
  }

  override get isRunning(): boolean {
    return super.isRunning && !this.machine.isSuspended;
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
  override resume(random?: SimRandom): void {
    this.isPaused = false;
    this.#pausesAtDefer = false;
    this.wake(random);
  }

  /** Works off the backlog. Must be called when the machine wakes. */
  wake(random?: SimRandom): void {
    if (!this.isRunning || this.backlog.length === 0) return;
    this.#catchUpOrder = random?.chance(0.7) === true ? { random, preferred: random.shuffle(BACKLOG_KINDS) } : undefined;
    this.machine.scheduler.after(0, () => this.#runNext());
  }

  #runNext(): void {
    if (!this.isRunning || this.backlog.length === 0) return;
    const index = this.#nextIndex();
    const [event] = index < 0 ? [] : this.backlog.splice(index, 1);
    const delayMs = this.#catchUpOrder === undefined ? 0 : this.#catchUpOrder.random.fraction() * SIM_CATCH_UP_MS_MAX;
    if (this.backlog.length > 0) this.machine.scheduler.after(delayMs, () => this.#runNext());
    else this.#catchUpOrder = undefined;
    event?.run();
  }

  /** Returns the index of the next queued event to run, or -1 to let a moment pass first. */
  #nextIndex(): number {
    if (this.#catchUpOrder === undefined) return 0;
    const { random, preferred } = this.#catchUpOrder;
    for (const kind of preferred) {
      const index = this.backlog.findIndex((event) => event.kind === kind);
      if (index >= 0) return index;
      if (random.chance(0.3)) return -1;
    }
    return 0;
  }

  protected override createClock(timerKind: BacklogKind, deferredKind: BacklogKind): Clock {
    const { machine } = this;
    const clock = super.createClock(timerKind, deferredKind);
    return {
      ...clock,
      elapsedNow: () => machine.elapsedNow(),
      defer: (run) => {
        if (deferredKind === "deferred" && this.#pausesAtDefer) {
          this.#pausesAtDefer = false;
          machine.scheduler.after(0, () => this.pause());
        }
        clock.defer(run);
      },
    };
  }

  /** The deadline does not come due while the machine's monotonic clock is stopped. */
  protected override deliverAt(deadline: number, run: () => void, kind: BacklogKind): Timer {
    const { machine } = this;
    let event: Timer;
    const arm = (): void => {
      const remainingMs = (deadline - machine.now()) / machine.rate;
      event = machine.scheduler.after((remainingMs > 0 ? remainingMs : 0) + SIM_TIMER_LATENESS_MS, onDue);
    };
    const onDue = (): void => {
      if (machine.now() >= deadline) this.deliver(run, kind);
      // The machine is or was suspended, so its clock is behind the scheduler's.
      else if (machine.isSuspended) this.deliver(arm, kind);
      else arm();
    };
    arm();
    return { cancel: () => event.cancel() };
  }
}

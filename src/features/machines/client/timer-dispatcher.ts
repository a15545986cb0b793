/**
 * Sends the commands of the timers that are due. Each names its timer's ID, and has no effect unless that timer is still
 * pending, so it does not matter how many processes send it.
 */
import { Wakeup } from "../../../host/async/wakeup.ts";
import { DAY_MS } from "../../../host/time/time-units.ts";
import type { CommandQueue } from "./command-queue.ts";
import type { MachineReplica } from "./machine-replica.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import type { ProcessRegistry } from "./process-registry.ts";
import { ProcessTurn } from "./process-turn.ts";
import type { PendingTimer, TimerRow, TimerTable } from "./timer-table.ts";

const TIMERS_PER_STEP = 1_024;

export class TimerDispatcher {
  readonly #runtime: MachineRuntime;
  readonly #queue: CommandQueue;
  readonly #serving: () => MachineReplica | undefined;
  readonly #turn: ProcessTurn;
  readonly #wakeup: Wakeup;
  #awaited: PendingTimer | undefined;

  /** `serving` returns the replica, if commands may be sent. */
  constructor(
    runtime: MachineRuntime,
    registry: ProcessRegistry,
    queue: CommandQueue,
    serving: () => MachineReplica | undefined,
  ) {
    this.#runtime = runtime;
    this.#queue = queue;
    this.#serving = serving;
    this.#turn = new ProcessTurn(registry);
    this.#wakeup = new Wakeup(runtime.host.clock);
    runtime.stopped.onCancel(() => this.notify());
  }

  start(): void {
    void this.#runtime.repeat(() => this.#step(), { isEssential: false });
  }

  notify(): void {
    this.#wakeup.notify();
  }

  onApplied({ timers }: MachineReplica): void {
    if (timers.byDeadline.first !== this.#awaited) this.notify();
  }

  async #step(): Promise<void> {
    const replica = this.#serving();
    const first = (this.#awaited = replica?.timers.byDeadline.first);
    if (replica === undefined || first === undefined) return await this.#wakeup.wait(Number.POSITIVE_INFINITY);
    const { timers, position } = replica;
    const now = this.#runtime.log.elapsedNow();
    const startAt = this.#turn.startOf(first.deadline, timers.fired, now);
    if (startAt > now) return await this.#wakeup.wait(Math.min(DAY_MS, Math.ceil(startAt - now)));
    const sent = this.#findDue(timers, now).map(([name, id, , command]) =>
      this.#queue.addLogged([command, null, { timer: name, id }], position.version),
    );
    await (sent.length === 0 ? this.#runtime.nextIteration() : Promise.all(sent));
    this.#turn.onOwnProgress(timers.fired);
  }

  /** A timer is due once both this process's monotonic clock and the cluster's clock say so, since either can be ahead. */
  #findDue({ byDeadline }: TimerTable, now: number): TimerRow[] {
    const clusterMs = this.#runtime.log.clusterNow();
    const due: PendingTimer[] = [];
    for (
      let seen = 0, timer;
      seen < TIMERS_PER_STEP && (timer = byDeadline.first) !== undefined && timer.deadline <= now;
      seen++
    ) {
      const remainingMs = timer.row[2] - clusterMs;
      if (remainingMs > 0) byDeadline.schedule(timer, now + remainingMs);
      else {
        byDeadline.remove(timer);
        due.push(timer);
      }
    }
    // They stay pending until their commands are applied.
    for (const timer of due) byDeadline.add(timer);
    return due.map(({ row }) => row);
  }
}

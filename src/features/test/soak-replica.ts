/** The application that runs on each machine in a simulated day. It uses every feature. */
import { EngineError } from "../../errors.ts";
import type { SimRandom } from "../../testing/simulated/sim-random.ts";
import type { Engine } from "../../engine/engine.ts";
import type { LockContext } from "../locks/api.ts";
import type { View } from "../../client/view.ts";
import type { SoakChecker } from "./soak-checker.ts";
import type { FaultyProcess } from "../../testing/test/faulty-process.ts";

export const SOAK_SCHEDULE_INTERVAL_MS = 5_000;
export const SOAK_VIEW_RANGE = { prefix: "seen/" };
/** After a suspend, a signal aborts at the engine's next clock check, within a second. */
const WAKEUP_GRACE_MS = 1_500;
const OUTAGE_CODES: ReadonlySet<string> = new Set(["LOST", "TIMEOUT", "UNAVAILABLE", "NOT_FOUND"]);

interface Dependencies {
  readonly engine: Engine;
  readonly process: FaultyProcess;
  readonly random: SimRandom;
  readonly checker: SoakChecker;
  /** Unique to each start of a machine. */
  readonly owner: string;
}

export class SoakReplica {
  readonly owner: string;
  view: View | undefined;
  /** The virtual time at which the process last resumed from a pause or suspend. */
  wokeAt = 0;
  readonly #dependencies: Dependencies;

  constructor(dependencies: Dependencies) {
    const { engine, checker, owner, random } = dependencies;
    this.#dependencies = dependencies;
    this.owner = owner;
    const job = { owner, onError: (error: unknown) => this.#onError(error) };
    engine.singleton("singleton", job, async (held) => {
      this.#enter("singleton", held);
      while (!held.signal.aborted) await this.#work("singleton", held);
    });
    engine.schedule(
      "schedule",
      "*/5 * * * * *",
      { ...job, onSkipped: (occurrence) => checker.onSkipped(occurrence) },
      ({ scheduledAt }) => {
        checker.onStarted(scheduledAt);
        return this.#sleep(random.below(1.1 * SOAK_SCHEDULE_INTERVAL_MS));
      },
    );
    this.#repeat(() => engine.register(`seen/replicas/${engine.name}`, owner));
    this.#repeat(async () => (this.view = await engine.view(SOAK_VIEW_RANGE)));
    this.#repeat(() =>
      engine.withLock("lock", { owner }, (lock) => {
        this.#enter("lock", lock);
        return this.#work("lock", lock);
      }),
    );
    this.#repeat(async () => {
      await using leadership = await engine.election("election").campaign({ owner });
      this.#enter("election", leadership);
      for (let step = 0; step < 5; step++) await this.#work("election", leadership);
    });
  }

  #enter(name: string, held: LockContext): void {
    const { process, checker } = this.#dependencies;
    checker.onHolder(name, { held, signal: held.signal, isAlive: () => process.alive, isAwake: () => this.isAwake() });
  }

  /** Returns whether the process has been running long enough for its timers to fire. */
  isAwake(): boolean {
    const { process } = this.#dependencies;
    return process.isRunning && process.machine.scheduler.now > this.wokeAt + WAKEUP_GRACE_MS;
  }

  /**
   * Increments the counter. Deliberately ignores the signal, so only the fencing token protects the
   * write.
   */
  async #work(name: string, { token, txn }: LockContext): Promise<void> {
    const { checker, random } = this.#dependencies;
    const value = checker.read(name, token) + 1;
    await this.#sleep(random.below(4_000));
    checker.write(name, { token, value });
    await txn({
      success: [{ put: `seen/${name}/${value % 4}`, value: String(value) }, { delete: `seen/${name}/${(value + 1) % 4}` }],
    });
  }

  /** Repeats the step until it resolves with a value. */
  #repeat(step: () => Promise<unknown>): void {
    const loop = async (): Promise<void> => {
      while ((await step().catch((error: unknown) => this.#onError(error))) === undefined) await this.#sleep(500);
    };
    loop().catch((error: unknown) => this.#onError(error));
  }

  #onError(error: unknown): void {
    this.#dependencies.checker.check(EngineError.is(error) && OUTAGE_CODES.has(error.code), "error", String(error));
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#dependencies.process.applicationClock.setTimer(ms, resolve));
  }
}

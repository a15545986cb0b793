/**
 * Runs a singleton or a schedule. Each replica queues for the lock named after the job, does its
 * work, waits until its runs have settled or exceeded heldMsMax, releases the lock and queues
 * again.
 */
import { EngineError } from "../../../errors.ts";
import { nextBackoff } from "../../../host/backoff.ts";
import { checkOptions, checkSignal } from "../../checks.ts";
import type { JobOptions, Singleton } from "../../job.ts";
import type { CallOptions } from "../../kv.ts";
import { Ending } from "../ending.ts";
import { callBack, closedError, warnOf } from "../failures.ts";
import { Acquisition } from "../locks/acquisition.ts";
import { checkCallback, HOLDING_OPTIONS, toLockRequest, type LockRequest } from "../locks/lock-request.ts";
import { patienceOf } from "../locks/locks.ts";
import type { Scope } from "../scope.ts";
import { JobTurn } from "./job-turn.ts";

export const JOB_OPTIONS: readonly string[] = [...HOLDING_OPTIONS, "onError", "signal"];
export const RESTART_DELAY_MS = 1_000;
/** Maximum backoff after failures. Holding the lock for this long resets the backoff. */
const FAILURE_PAUSE_MS_MAX = 60_000;
const KNOWN_CLOSE: ReadonlySet<string> = new Set(["signal", "timeoutMs"]);

/** What a kind of job does while it holds the lock. */
export interface JobWork {
  /** Delay after the first failure. */
  readonly restartDelayMs: number;
  takeTurn(turn: JobTurn): Promise<"again" | "failed" | "stop">;
}

export class Job implements Singleton {
  readonly name: string;
  readonly #scope: Scope;
  readonly #request: LockRequest;
  readonly #work: JobWork;
  readonly #onError: JobOptions["onError"];
  readonly #closing = new Ending();
  readonly #done: Promise<void>;
  #turn: JobTurn | undefined;
  /** The backoff after the last of consecutive failures, or 0. */
  #backoffMs = 0;
  /** Number of unsettled runs that exceeded heldMsMax, and the wakeup for close(). */
  #abandoned = 0;
  #onNoneAbandoned: (() => void) | undefined;

  /** Starts immediately. Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(scope: Scope, name: string, options: JobOptions, work: JobWork) {
    const { onError, signal } = options;
    this.#request = toLockRequest(name, options);
    if (onError !== undefined) checkCallback(onError, "onError");
    checkSignal(signal);
    this.name = name;
    this.#scope = scope;
    this.#work = work;
    this.#onError = onError;
    scope.own(this);
    this.#closing.onEnd(this.#closing.endOnAbort(signal));
    this.#done = this.#live();
  }

  get state(): Singleton["state"] {
    if (this.#turn !== undefined && this.#turn.runs.size > 0) return this.#turn.ending.isOver() ? "stopping" : "running";
    if (this.#abandoned > 0) return "stopping";
    return this.#closing.isOver() ? "closed" : "waiting";
  }

  async close(options: CallOptions = {}): Promise<void> {
    checkOptions(options, KNOWN_CLOSE, "options");
    const { timeoutMs, signal } = patienceOf(options, Number.POSITIVE_INFINITY);
    this.#stop();
    const waiting = new Ending();
    const undoAbort = waiting.endOnAbort(signal);
    const undoTimer = waiting.endAfter(this.#scope.host.clock, timeoutMs, () => {
      const message = `job ${this.name} did not stop within ${timeoutMs} ms`;
      return new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "lock" });
    });
    await waiting.race(this.#done).finally(undoAbort).finally(undoTimer);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #stop(): void {
    this.#closing.end(() => closedError(`job ${this.name}`));
  }

  async #live(): Promise<void> {
    while (!this.#closing.isOver()) {
      const outcome = await this.#queueForTurn();
      if (outcome === "stop") this.#stop();
      if (outcome !== "failed") {
        this.#backoffMs = 0;
        continue;
      }
      // We already waited restartDelayMs while holding the lock. Wait out the rest of the backoff
      // without blocking other replicas.
      const delayMs = Math.max(1, this.#work.restartDelayMs);
      this.#backoffMs = nextBackoff(this.#backoffMs, delayMs, FAILURE_PAUSE_MS_MAX);
      await this.#closing.sleep(this.#scope.host.clock, Math.max(0, this.#backoffMs - delayMs));
    }
    if (this.#abandoned > 0) await new Promise<void>((resolve) => (this.#onNoneAbandoned = resolve));
    this.#scope.forget(this);
  }

  #onAbandoned(run: Promise<unknown>): void {
    this.#abandoned++;
    void run.then(() => --this.#abandoned === 0 && this.#onNoneAbandoned?.());
  }

  async #queueForTurn(): ReturnType<JobWork["takeTurn"]> {
    const { clock } = this.#scope.host;
    const unlimited = Number.POSITIVE_INFINITY;
    const acquisition = new Acquisition(this.#scope, { ...this.#request, heldMsMax: unlimited }, { timeoutMs: unlimited });
    const undo = acquisition.ending.endWith(this.#closing);
    try {
      const holder = (await acquisition.run())!;
      const begunAt = clock.now();
      this.#turn = new JobTurn({
        holder,
        clock,
        heldMsMax: this.#request.heldMsMax,
        report: (error) => this.#report(error),
        onAbandoned: (run) => this.#onAbandoned(run),
      });
      this.#turn.ending.endWith(acquisition.ending);
      const outcome = await this.#work.takeTurn(this.#turn);
      if (clock.now() - begunAt >= FAILURE_PAUSE_MS_MAX) this.#backoffMs = 0;
      return outcome;
    } catch (error) {
      if (!this.#closing.isOver()) this.#report(error);
      await this.#closing.sleep(clock, this.#work.restartDelayMs);
      return "failed";
    } finally {
      if (this.#turn !== undefined) await Promise.all(this.#turn.runs);
      this.#turn = undefined;
      undo();
      await acquisition.leave();
    }
  }

  #report(error: unknown): void {
    const onError = this.#onError;
    const warn = (thrown: unknown): void => warnOf(`job ${this.name} failed`, thrown);
    if (onError === undefined) warn(error);
    else callBack(() => onError(error), warn);
  }
}

/** A task whose function runs once per lock acquisition. */
import { checkChoice, checkNumber, checkOptions, checkCallback } from "../../../client/validation.ts";
import type { Singleton, SingletonOptions } from "../api.ts";
import type { LockContext } from "../../locks/api.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import type { StepResult } from "../../../client/supervision/supervisor.ts";
import type { Cancellation } from "../../../host/async/cancellation.ts";
import { ExclusiveTask, TASK_OPTIONS, traceRun } from "./exclusive-task.ts";
import type { TaskTenure, RunResult } from "./task-tenure.ts";
import { RunLog } from "./run-log.ts";
import { RESTART_DELAY_MS } from "../../../client/limits.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set([...TASK_OPTIONS, "ifReturned", "restartDelayMs"]);

export type TaskFunction = (context: LockContext) => unknown;

export function startSingleton(scope: Scope, name: string, options: SingletonOptions, work: TaskFunction): Singleton {
  checkOptions(options, KNOWN_OPTIONS, "options");
  return new SingletonTask(scope, name, options, work).open();
}

export class SingletonTask extends ExclusiveTask {
  readonly #work: TaskFunction;
  readonly #stopsOnReturn: boolean;
  readonly #restartDelayMs: number;

  /** Throws INVALID_ARGUMENT. */
  constructor(scope: Scope, name: string, options: SingletonOptions, work: TaskFunction) {
    const { ifReturned = "restart", restartDelayMs = RESTART_DELAY_MS } = options;
    checkChoice(ifReturned, "ifReturned", ["restart", "stop"]);
    checkNumber(restartDelayMs, "restartDelayMs", { min: 0, integer: false });
    checkCallback(work, "fn");
    super(scope, "singleton", name, options, ifReturned === "restart");
    this.#work = work;
    this.#stopsOnReturn = ifReturned === "stop";
    this.#restartDelayMs = restartDelayMs;
  }

  protected canMove(): boolean {
    return true;
  }

  /** Calls the user's function. `_run` is the source of the context's signal. */
  protected callWork(context: LockContext, _run: Cancellation): unknown {
    const work = this.#work;
    return work(context);
  }

  protected runWhileHeld(tenure: TaskTenure): Promise<StepResult> {
    if (tenure.hasEnded()) return Promise.resolve();
    const running = tenure.run(
      (context, run) => traceRun(this, context, () => this.callWork(context, run)),
      (result) => void (result.outcome === "failed" && logFailedRun(this.scope, tenure, result)),
    );
    return running.then((hasReturned) => this.#onRunEnd(tenure, hasReturned));
  }

  async #onRunEnd(tenure: TaskTenure, hasReturned: boolean): Promise<StepResult> {
    // A function that returns because the task is moving has not finished its work.
    if (hasReturned && this.#stopsOnReturn && !tenure.cancellation.isCancelled()) return void this.close();
    // Hold the lock during the delay; otherwise the next replica would start immediately.
    await tenure.cancellation.sleep(this.scope.host.clock, this.#restartDelayMs);
    return hasReturned || tenure.hasEnded() ? undefined : { failedAndWaitedMs: this.#restartDelayMs };
  }
}

/** Only failures are logged, so a healthy singleton has no log. Never rejects. */
export async function logFailedRun({ client, host }: Scope, { holder }: TaskTenure, result: RunResult): Promise<void> {
  if (host.isEtcd === true) return;
  const log = new RunLog(holder, host.clock);
  try {
    log.load((await client.get(log.key))?.value);
  } catch {
    return; // The failure itself has been reported.
  }
  log.add(result);
  log.flush();
}

/** A task whose function runs once per lock acquisition. */
import { checkChoice, checkNumber, checkOptions, checkCallback } from "../../../client/validation.ts";
import type { Singleton, SingletonOptions } from "../api.ts";
import type { LockContext } from "../../locks/api.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { ExclusiveTask, TASK_OPTIONS, traceRuns, type TaskStrategy } from "./exclusive-task.ts";
import type { TaskTenure, RunResult } from "./task-tenure.ts";
import { RunLog } from "./run-log.ts";
import { RESTART_DELAY_MS } from "../../../client/limits.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set([...TASK_OPTIONS, "ifReturned", "restartDelayMs"]);

interface Eligibility extends Pick<TaskStrategy, "waitUntilEligible"> {
  /** Returns why the task has been taken from another replica, if it has. */
  takeExplanation?(): string | undefined;
}

export function startSingleton(
  scope: Scope,
  name: string,
  options: SingletonOptions,
  work: (context: LockContext) => unknown,
  { takeExplanation, ...eligibility }: Eligibility = {},
): Singleton {
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { ifReturned = "restart", restartDelayMs = RESTART_DELAY_MS } = options;
  checkChoice(ifReturned, "ifReturned", ["restart", "stop"]);
  checkNumber(restartDelayMs, "restartDelayMs", { min: 0, integer: false });
  checkCallback(work, "fn");
  const run = traceRuns(scope.host, "singleton", name, work);
  const task: Singleton = new ExclusiveTask(scope, name, options, {
    ...eligibility,
    kind: "singleton",
    rebalancesByDefault: ifReturned === "restart",
    isMovable: () => true,
    runWhileHeld: async (tenure) => {
      const explanation = takeExplanation?.();
      if (explanation !== undefined) await logFailure(scope, tenure, { outcome: "lost", error: explanation, durationMs: 0 });
      if (tenure.hasEnded()) return;
      const hasReturned = await tenure.run(run, (result) => {
        if (result.outcome === "failed") void logFailure(scope, tenure, result);
      });
      // A function that returns because the task is moving has not finished its work.
      if (hasReturned && ifReturned === "stop" && !tenure.cancellation.isCancelled()) return void task.close();
      // Hold the lock during the delay; otherwise the next replica would start immediately.
      await tenure.cancellation.sleep(scope.host.clock, restartDelayMs);
      return hasReturned || tenure.hasEnded() ? undefined : { failedAndWaitedMs: restartDelayMs };
    },
  });
  return task;
}

/** Only failures are logged, so a healthy singleton has no log. Never rejects. */
async function logFailure({ client, host }: Scope, { holder }: TaskTenure, result: RunResult): Promise<void> {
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

/** A job whose function runs once per lock acquisition. */
import { checkChoice, checkNumber, checkOptions } from "../../checks.ts";
import type { Singleton, SingletonOptions } from "../../job.ts";
import type { HeldContext } from "../../lock.ts";
import { checkCallback } from "../locks/lock-request.ts";
import type { Scope } from "../scope.ts";
import { Job, JOB_OPTIONS, RESTART_DELAY_MS } from "./job.ts";

const KNOWN: ReadonlySet<string> = new Set([...JOB_OPTIONS, "onReturn", "restartDelayMs"]);

/** See the Recipes interface. */
export function startSingleton(
  scope: Scope,
  name: string,
  options: SingletonOptions,
  work: (context: HeldContext) => unknown,
): Singleton {
  checkOptions(options, KNOWN, "options");
  const { onReturn = "restart", restartDelayMs = RESTART_DELAY_MS } = options;
  checkChoice(onReturn, "onReturn", ["restart", "stop"]);
  checkNumber(restartDelayMs, "restartDelayMs", { min: 0, integer: false });
  checkCallback(work, "fn");
  return new Job(scope, name, options, {
    restartDelayMs,
    takeTurn: async (turn) => {
      if (turn.isOver()) return "again";
      const hasReturned = await turn.run(work);
      if (hasReturned && onReturn === "stop") return "stop";
      // Hold the lock during the delay; otherwise the next replica would start immediately.
      await turn.ending.sleep(scope.host.clock, restartDelayMs);
      return hasReturned || turn.isOver() ? "again" : "failed";
    },
  });
}

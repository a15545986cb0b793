/** A job whose function runs once in each turn. */
import { checkChoice, checkNumber, checkOptions } from "../../checks.ts";
import type { Singleton, SingletonOptions } from "../../job.ts";
import type { HeldContext } from "../../lock.ts";
import { checkCallback } from "../locks/lock-request.ts";
import type { Scope } from "../scope.ts";
import { Job, JOB_OPTIONS, RESTART_DELAY_MS } from "./job.ts";

const KNOWN: ReadonlySet<string> = new Set([...JOB_OPTIONS, "onReturn", "restartDelayMs"]);

/** The interface Recipes describes it. */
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
      // The lock is kept during the pause. Otherwise the next replica would start at once.
      await turn.ending.sleep(scope.host.clock, restartDelayMs);
      return hasReturned || turn.isOver() ? "again" : "failed";
    },
  });
}

/**
 * The one rule by which a failure ends the process: background work depends on an engine that has failed for good or has failed
 * to open, and the application leaves that work open. The process would otherwise look healthy, and do nothing.
 */
import { EngineError, messageOf } from "../../errors.ts";
import type { Cancellation } from "../../host/async/cancellation.ts";
import { exitWithFailure } from "../../host/process/node-process.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";

/** How long the application has to close the work after it has been told. */
const THROW_DELAY_MS = 1_000;
/** How long it has in all, if it has a listener for uncaught exceptions. Many of those only log. */
const EXIT_DELAY_MS = 5_000;

/** `problem` names the work, and says why it can never run. */
export function failProcessUnless(closed: Cancellation, problem: string, cause: unknown): void {
  const clock = createNodeClock();
  const message = `${problem}: ${messageOf(cause)}`;
  const throwing = clock.setTimer(THROW_DELAY_MS, () => {
    throw new EngineError("UNAVAILABLE", message, { reason: "failed" }, { cause });
  });
  const exiting = clock.setTimer(EXIT_DELAY_MS, () =>
    exitWithFailure(`exiting: ${message}. To keep the process running, close it`),
  );
  closed.onCancel(() => {
    throwing.cancel();
    exiting.cancel();
  });
}

/** Fails the process of a Worker whose client could not be opened, so that it is restarted instead of idling (decision 193). */
import { EngineError, messageOf } from "../../../errors.ts";
import type { Cancellation } from "../../../host/async/cancellation.ts";
import { exitWithFailure } from "../../../host/process/node-process.ts";
import { processClock } from "./queue-client.ts";

/** How long the application has to close the Worker after its `error` event. */
const THROW_DELAY_MS = 1_000;
/** How long it has in all, if it has a listener for uncaught exceptions. Many of those only log. */
const EXIT_DELAY_MS = 5_000;

export function failProcessUnless(closed: Cancellation, queue: string, cause: unknown): void {
  const message = `the Worker of queue ${queue} can never run a job, because d-engine failed to open: ${messageOf(cause)}`;
  const throwing = processClock.setTimer(THROW_DELAY_MS, () => {
    throw new EngineError("UNAVAILABLE", message, { reason: "failed" }, { cause });
  });
  const exiting = processClock.setTimer(EXIT_DELAY_MS, () =>
    exitWithFailure(`exiting: ${message}. To keep the process running without it, close the Worker`),
  );
  closed.onCancel(() => {
    throwing.cancel();
    exiting.cancel();
  });
}

/** Lets whatever runs until it is closed, such as a view, start before its cluster is available. */
import { EngineError } from "../../errors.ts";
import { Cancellation } from "../../host/async/cancellation.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { CallOptions } from "../kv.ts";
import { CLUSTER_WAIT_WARNING_INTERVAL_MS, OUTAGE_RETRY_DELAY_MS } from "../limits.ts";
import type { LogOption } from "../logger.ts";
import { isLeaseMissing, isOutage } from "../scope/feature-errors.ts";
import { warnApplication } from "../settings.ts";

/** When each method of a client may warn next. Thousands of calls may be waiting. A client is identified by its clock. */
const WARNING_TIMES = new WeakMap<Clock, Map<string, number>>();

/**
 * Repeats `attempt` for as long as the cluster is unavailable, and warns of that after the first failure and then every minute.
 * A caller that has set `timeoutMs` gets a single attempt. `subject` names the call in the warning.
 */
export async function waitForCluster<T>(
  { clock, log }: { readonly clock: Clock; readonly log: LogOption | undefined },
  subject: string,
  { timeoutMs, signal }: CallOptions,
  attempt: () => Promise<T>,
): Promise<T> {
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (timeoutMs !== undefined || !isClusterUnavailable(error)) throw error;
      const [times, method] = [WARNING_TIMES.getOrInsertComputed(clock, () => new Map()), subject.split("(")[0]!];
      if (clock.now() >= (times.get(method) ?? Number.NEGATIVE_INFINITY)) {
        times.set(method, clock.now() + CLUSTER_WAIT_WARNING_INTERVAL_MS);
        warnApplication(log, `waiting for the cluster: ${subject} will continue once it is available (${error.message})`);
      }
    }
    // The next attempt reports the abort.
    const pause = new Cancellation();
    await pause.sleep(clock, OUTAGE_RETRY_DELAY_MS).finally(pause.cancelOnAbort(signal));
  }
}

function isClusterUnavailable(error: unknown): error is EngineError {
  return EngineError.is(error, "TIMEOUT") || (EngineError.is(error, "UNAVAILABLE") && isOutage(error)) || isLeaseMissing(error);
}

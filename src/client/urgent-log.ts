/** Reports what an operator must see, also in an application that has no `log`. */
import type { LogOption } from "./logger.ts";
import { callLogger, type LogRecord } from "./settings.ts";
import { emitProcessWarning } from "../host/process/node-process.ts";
import type { StatusTracker } from "./cluster/status-tracker.ts";
import type { ClientContext } from "./calls/client-context.ts";
import { CLUSTER_WAIT_WARNING_DELAY_MS, CLUSTER_WAIT_WARNING_INTERVAL_MS } from "./limits.ts";
import { withPeerProblems } from "../protocol/peer-problems.ts";

/** Maximum number of distinct errors that an engine without a logger emits as process warnings. */
const UNLOGGED_ERRORS_MAX = 32;

/** Without a logger, emits `warning` as a process warning, if there is one. */
export function logOrWarn(log: LogOption | undefined, record: LogRecord, warning: string | undefined): void {
  if (log !== undefined) callLogger(log, record);
  else if (warning !== undefined) emitProcessWarning(new Error(warning));
}

/** Without a logger, emits each kind of error once as a process warning, such as that the node has failed or was superseded. */
export function warnOfErrors(status: StatusTracker): void {
  const emitted = new Set<string>();
  status.onUnloggedError = (message, fields) => {
    if (emitted.has(message)) return;
    if (emitted.add(message).size > UNLOGGED_ERRORS_MAX) emitted.clear();
    const reason = fields["reason"] === undefined ? "" : `: ${fields["reason"]}`;
    logOrWarn(undefined, { level: "error", message, fields }, `member ${status.node.name}: ${message}${reason}`);
  };
}

/** Until the member has first caught up, names the peers that it cannot reach. All of its work waits for them. */
export function warnWhileWaitingForPeers({
  context,
  status,
}: {
  readonly context: ClientContext;
  readonly status: StatusTracker;
}): void {
  let warnAt = 0;
  const check = (): void => {
    const { hasCaughtUp, leader, peerProblems } = status.node;
    if (hasCaughtUp === true || context.isClosed) return;
    if (leader === undefined && peerProblems.length > 0 && context.clock.now() >= warnAt) {
      warnAt = context.clock.now() + CLUSTER_WAIT_WARNING_INTERVAL_MS;
      const message = "waiting for the cluster: too few members are running (a new cluster needs all of its initial members)";
      status.log("warn", withPeerProblems(message, peerProblems), {}, true);
    }
    context.clock.setTimer(CLUSTER_WAIT_WARNING_DELAY_MS, check).unref?.();
  };
  context.clock.setTimer(CLUSTER_WAIT_WARNING_DELAY_MS, check).unref?.();
}

/**
 * Ends a member whose process exits before close() has (docs/decisions/198-leave-on-every-exit.md). The steps are those of
 * close(), but other threads take them, because this one can only wait.
 *
 *   1. The backup thread is notified, and the leases are revoked.
 *   2. If an attached process stays, the member is left to it.
 *   3. Otherwise the backup thread hands over the vote, seals, or just uploads the last writes.
 *   4. The node closes, for which a leader transfers the leadership.
 */
import { describeUnflushedExit } from "../backup/upload/backup-thread-messages.ts";
import type { ExitWorker } from "../backup/upload/start-backup.ts";
import { printAtExit, type Exit, type ExitSteps } from "../host/process/node-exit.ts";
import { stopNodeAtExit } from "../node/threads/thread-port.ts";
import type { NodePort, NodeStatus, Successors } from "../protocol/messages.ts";

/** How much later than their host the processes that are signaled with it may begin to close. */
export const SUCCESSOR_SKEW_MS = 500;
/** How long an exiting host waits for processes that have all begun to stop. The rest of its time is for the seal. */
const STOPPING_SUCCESSORS_WAIT_MS = 1_000;
/** Time reserved for the backup thread's response, and for the node to close. */
const EXIT_RESERVE_MS = 200;

/** How a replica leaves its cluster at an exit. */
export interface PlannedDeparture {
  /** As in ExitNotice. */
  readonly plan: unknown;
  /** Returns the warning, if any, for a departure that the backup thread has not reported on. */
  describeFailure(reason: string): string | undefined;
}

export interface ExitingMember {
  readonly port: NodePort;
  readonly status: NodeStatus;
  readonly departure: PlannedDeparture | undefined;
  /** Undefined if there is neither a cluster to leave nor a backup to flush. */
  readonly worker: ExitWorker | undefined;
}

export function* exitMember(exit: Exit, { port, status, departure, worker }: ExitingMember): ExitSteps {
  const channel = worker?.beginExit(departure?.plan);
  // The leases are revoked meanwhile, which a sealed cluster would reject.
  yield;
  if (channel !== undefined && !(yield* leaveToSuccessor(exit, port.successors))) {
    const describeFailure = departure?.describeFailure ?? describeUnflushedExit;
    let warning: string | undefined;
    if (typeof channel === "string") warning = describeFailure(channel);
    else {
      channel.postMessage(exit.deadline - EXIT_RESERVE_MS, []);
      const response = yield* exit.receive<string | undefined>(channel);
      warning = response === undefined ? describeFailure("its backup thread did not respond in time") : response.message;
    }
    if (warning !== undefined) printAtExit(warning);
  }
  // Closing does nothing for a node that is alone, because its log has every acknowledged write.
  if (status.members.members.length > 1 || port.successors?.exist === true) yield* stopNodeAtExit(exit, port);
}

/** Returns whether another process takes over. Those that exit with this one are gone by then, so that one of all seals. */
function* leaveToSuccessor(exit: Exit, successors: Successors | undefined): ExitSteps<boolean> {
  if (successors === undefined) return false;
  const isAlone = (): boolean => !successors.outliveExit;
  yield* exit.waitUntil(isAlone, SUCCESSOR_SKEW_MS);
  yield* exit.waitUntil(() => isAlone() || !successors.areStopping, STOPPING_SUCCESSORS_WAIT_MS - SUCCESSOR_SKEW_MS);
  successors.callRoll();
  yield* exit.waitUntil(() => isAlone() || successors.areCounted);
  return successors.resign() && successors.areCounted && !isAlone();
}

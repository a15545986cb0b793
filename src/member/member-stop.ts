/**
 * The one way in which a member stops, for close(), signals and exits.
 *
 *   1. If an attached process stays, the member is left to it.
 *   2. Otherwise it hands over its vote, seals its cluster, or just uploads the last writes.
 *   3. The node closes, for which a leader transfers the leadership.
 *
 * The steps yield whenever they must wait. close() then awaits a promise, and an exit blocks while other threads do the work.
 */
import { EngineError, messageOf } from "../errors.ts";
import type { NodePort } from "../protocol/messages.ts";
import type { Succession } from "../protocol/succession.ts";

/** How much later than their host the processes that are signaled with it may begin to close. */
export const SUCCESSOR_SKEW_MS = 500;

export type StopSteps<Wait, Result = void> = Generator<Wait, Result, void>;

/** What differs between close() and an exit. */
export interface Stop<Wait> {
  /** Undefined if there is neither a cluster to leave nor a backup to flush. */
  readonly handover: Handover | undefined;
  /** Ends by the deadline of the stop. */
  waitUntil(isDone: () => boolean, timeoutMs?: number): StopSteps<Wait>;
  depart(): StopSteps<Wait>;
  closeNode(): StopSteps<Wait>;
}

/**
 * Attached processes that are signaled with their host get time to close first, so that the member leaves from here. A takeover
 * would restart the node, which its peers take for a crash, and may not fit in the deadline.
 */
export interface Handover {
  readonly waitMs: number;
  /** The longer wait if all of them have begun to close. */
  readonly stoppingWaitMs: number;
  /** Whether the engines of this process end with the stop. */
  readonly endsProcess: boolean;
}

export function* stopNode<Wait>(port: NodePort, stop: Stop<Wait>): StopSteps<Wait> {
  try {
    if (port.succession === undefined || !(yield* leaveToSuccessor(port, port.succession, stop))) yield* stop.depart();
  } finally {
    yield* stop.closeNode();
  }
}

/** Returns whether another process takes over. A roll call finds those that have exited, so that one of all seals. */
function* leaveToSuccessor<Wait>(port: NodePort, succession: Succession, stop: Stop<Wait>): StopSteps<Wait, boolean> {
  if (stop.handover === undefined) return succession.hasSuccessor && succession.resign();
  const { waitMs, stoppingWaitMs, endsProcess } = stop.handover;
  const isAlone = (): boolean => !(endsProcess ? succession.hasSuccessorElsewhere : succession.hasSuccessor);
  const isCounted = (): boolean => succession.isCounted || port.hasStopped!();
  yield* stop.waitUntil(isAlone, Math.min(waitMs, stoppingWaitMs));
  yield* stop.waitUntil(() => isAlone() || !succession.areAllStopping, stoppingWaitMs - waitMs);
  if (!isAlone()) port.callRoll!();
  yield* stop.waitUntil(() => isAlone() || isCounted());
  return succession.resign() && isCounted() && !isAlone();
}

/** Takes the steps of close(). If there is nothing to wait for, it takes them all in this tick. */
export async function awaitSteps(steps: StopSteps<Promise<unknown>>): Promise<void> {
  for (let step = steps.next(); step.done !== true;)
    step = await step.value.then(
      () => steps.next(),
      (error: unknown) => steps.throw(error),
    );
}

/** The error of a close() that was asked to leave the cluster, and is not known to have. `cause` is an error or a phrase. */
export function notLeftError(cause: unknown, mayHaveApplied: boolean): EngineError {
  const message =
    `the member has stopped without leaving its cluster: ${messageOf(cause)}. ` +
    "Keep its data directory, and start it again. If other voters remain, you can remove the member through one of them";
  return new EngineError("UNAVAILABLE", message, { reason: "notLeft" }, { mayHaveApplied });
}

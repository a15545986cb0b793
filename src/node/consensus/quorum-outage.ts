/**
 * Tracks how long this node has been without a quorum. Calls wait out an election, which is brief,
 * but fail fast once the outage has lasted longer than their timeout. Otherwise every application
 * request would hang for its full timeout.
 *
 * The decision is made on the node because a caller's thread that was blocked may have a stale
 * status.
 */
import { EngineError } from "../../errors.ts";
import type { NodeStatus, ToNode } from "../../protocol/messages.ts";
import { NOT_CAUGHT_UP } from "./reads.ts";

export class QuorumOutage {
  #outageStartedAt: number | undefined;
  #hasCaughtUp = false;

  /** Must be called at the end of each iteration. */
  observe({ state, hasCaughtUp }: NodeStatus, now: number): void {
    this.#hasCaughtUp = hasCaughtUp === true;
    this.#outageStartedAt = state.kind === "noQuorum" ? (this.#outageStartedAt ?? now) : undefined;
  }

  /** Returns the error to fail the call with immediately, or undefined if it may wait. */
  rejection(call: ToNode, now: number): EngineError | undefined {
    if (this.#outageStartedAt === undefined || now - this.#outageStartedAt <= toleratedOutageMs(call, this.#hasCaughtUp))
      return undefined;
    const message = `no quorum for ${Math.ceil(now - this.#outageStartedAt)} ms, which exceeds the call's timeout`;
    const isCatchingUp = !this.#hasCaughtUp && "consistency" in call && call.consistency === "eventual";
    return new EngineError("UNAVAILABLE", isCatchingUp ? `${message}. ${NOT_CAUGHT_UP}` : message, { reason: "noQuorum" });
  }
}

/** Returns the longest outage during which the call is still admitted. */
function toleratedOutageMs(call: ToNode, hasCaughtUp: boolean): number {
  const { kind } = call;
  if (kind === "write" || kind === "members" || kind === "authInfo" || kind === "moveLeader" || kind === "changeMember")
    return call.timeoutMs;
  if (kind === "revisions" || kind === "revisionAt") return call.timeoutMs;
  if (!("consistency" in call)) return Number.POSITIVE_INFINITY;
  if (call.consistency !== "eventual") return call.timeoutMs;
  // An eventual read needs a quorum only if the local data may be too stale for it.
  const maxStalenessMs = "maxStalenessMs" in call ? call.maxStalenessMs : undefined;
  return Math.max(call.timeoutMs, maxStalenessMs ?? (hasCaughtUp ? Number.POSITIVE_INFINITY : 0));
}

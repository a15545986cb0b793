/**
 * Measures how long this node has been without a majority. A call waits through an election, which
 * is short. But once the outage has lasted longer than a call may wait, the call fails at once.
 * Otherwise each request of the application would hang for its whole timeout.
 *
 * The node decides this, because a caller's thread that was blocked may know only an old status.
 */
import { EngineError } from "../../errors.ts";
import type { NodeStatus, ToNode } from "../context/boundary.ts";
import { NOT_CAUGHT_UP } from "./reads.ts";

export class Outage {
  #since: number | undefined;
  #hasCaughtUp = false;

  /** Must be called at the end of each turn. */
  observe({ state, hasCaughtUp }: NodeStatus, now: number): void {
    this.#hasCaughtUp = hasCaughtUp === true;
    this.#since = state.kind === "noQuorum" ? (this.#since ?? now) : undefined;
  }

  /** Returns the error with which the call fails at once, or undefined if the call may wait. */
  refusal(call: ToNode, now: number): EngineError | undefined {
    if (this.#since === undefined || now - this.#since <= patienceMs(call, this.#hasCaughtUp)) return undefined;
    const message = `there has been no majority for ${Math.ceil(now - this.#since)} ms, which is longer than the call may wait`;
    const isEarly = !this.#hasCaughtUp && "consistency" in call && call.consistency === "eventual";
    return new EngineError("UNAVAILABLE", isEarly ? `${message}. ${NOT_CAUGHT_UP}` : message, { reason: "noQuorum" });
  }
}

/** Returns the longest outage during which the call is still taken. */
function patienceMs(call: ToNode, hasCaughtUp: boolean): number {
  const { kind } = call;
  if (kind === "write" || kind === "members" || kind === "accounts" || kind === "moveLeader" || kind === "changeMember")
    return call.timeoutMs;
  if (!("consistency" in call)) return Number.POSITIVE_INFINITY;
  if (call.consistency !== "eventual") return call.timeoutMs;
  // An eventual read needs a majority only if this node's data may be too old for it.
  const stalenessMsMax = "stalenessMsMax" in call ? call.stalenessMsMax : undefined;
  return Math.max(call.timeoutMs, stalenessMsMax ?? (hasCaughtUp ? Number.POSITIVE_INFINITY : 0));
}

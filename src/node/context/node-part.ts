/** The parts of a node. The node keeps them in one list (node.ts), so a new part is one line there. */
import type { Raft } from "../../core/raft/raft.ts";
import type { EngineError } from "../../errors.ts";
import type { CallId } from "./boundary.ts";

/** A part has those of these methods that it needs. */
export interface NodePart extends Partial<TurnPart>, Partial<PendingCalls> {
  /** Ends the part's timers and its work in the background. It may be called twice. */
  stop?(): void;
}

export function hasTurn(part: NodePart): part is TurnPart {
  return part.poll !== undefined;
}

/**
 * A part with a share in the node's turns. It is asked only while Raft runs, that is, after the
 * founding and before the node stops.
 */
export interface TurnPart {
  /**
   * Tells whether poll() would do nothing and deadline() would be infinity. The node then skips
   * this part.
   */
  isIdle(raft: Raft): boolean;
  /**
   * Does what there is to do in this turn. `now` is the node's clock, read after the turn's input
   * was gathered.
   */
  poll(raft: Raft, now: number): void;
  /**
   * Returns when poll() must be called next, at the latest, in the node's clock. Infinity means
   * that some event will bring the next turn.
   */
  deadline(raft: Raft, now: number): number;
}

/**
 * A part in which calls of this node's callers wait for their answers. It is asked for as long as
 * the node is open.
 */
export interface PendingCalls {
  /**
   * The caller has given up the call, so nothing is answered. Ignores calls that do not wait here.
   */
  cancel(call: CallId): void;
  /**
   * Fails the calls that have waited too long. Returns when the next one will have, in the node's
   * clock.
   */
  expire(now: number): number;
  /**
   * The node stops. Fails all calls with what `make` returns. `mayHaveApplied` tells whether a
   * write may have happened.
   */
  failAll(make: (mayHaveApplied: boolean) => EngineError): void;
}

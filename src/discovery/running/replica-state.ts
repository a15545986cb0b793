/**
 * The lifecycle of a replica, as a pure function. replica.ts reports the events and performs the actions. An event that no row
 * matches changes nothing.
 *
 *   phase               event                   next phase   action
 *   ------------------  ----------------------  -----------  ------------------------------------------
 *   starting            ready                   running      start the background work
 *   starting, running   close() leaves          closing      leave or seal, unless a claim was lost
 *   starting, running   ended, or dismissed     closing      close the node, without leaving
 *   any but stopped     the node has stopped    stopped      none
 */

export interface ReplicaState {
  readonly phase: "starting" | "running" | "closing" | "stopped";
  /** The member's cluster has "ended" if it was fenced or has a successor. It has "lost" if a claim names another replica. */
  readonly standing: "member" | "ended" | "lost";
  /** Whether the replica has been ready in this process. */
  readonly wasReady: boolean;
}

/** A replica is "dismissed" if it was removed, or if another one has sealed its cluster. */
export type ReplicaEvent = "ready" | "leave" | "ended" | "lost" | "dismissed" | "stopped";

export type ReplicaAction = "none" | "start" | "leave" | "close";

export const INITIAL_REPLICA_STATE: ReplicaState = { phase: "starting", standing: "member", wasReady: false };

export function stepReplica(state: ReplicaState, event: ReplicaEvent): readonly [ReplicaState, ReplicaAction] {
  const { phase, standing } = state;
  const isOpen = phase === "starting" || phase === "running";
  switch (event) {
    case "ready":
      return phase === "starting" ? [{ ...state, phase: "running", wasReady: true }, "start"] : [state, "none"];
    case "leave":
      return [isOpen ? { ...state, phase: "closing" } : state, standing === "lost" ? "none" : "leave"];
    case "ended":
      if (phase === "stopped") return [state, "none"];
      return [{ ...state, phase: "closing", standing: "ended" }, isOpen ? "close" : "none"];
    case "lost":
      return [standing === "member" ? { ...state, standing: "lost" } : state, "none"];
    case "dismissed":
      return isOpen ? [{ ...state, phase: "closing" }, "close"] : [state, "none"];
    case "stopped":
      return [{ ...state, phase: "stopped" }, "none"];
  }
}

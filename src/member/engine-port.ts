/** What an engine needs of the port behind it, and how a port describes a node that it is waiting for. */
import type { CloseDeadline } from "../client/close-deadline.ts";
import { EngineError, type WireError } from "../errors.ts";
import type { NodePort, NodeStatus } from "../protocol/messages.ts";

export interface StopRequest {
  /** As in EngineCloseOptions. */
  readonly leave?: boolean | undefined;
  /** By default, all of `closeTimeoutMs` remains. */
  readonly deadline?: CloseDeadline;
  /** Called once the client's calls can no longer be served. Never rejects. */
  readonly closeClient?: (timeoutMs: number) => Promise<void>;
}

/** A port without these leads straight to one node, as on a server's thread and in the test cluster. */
export interface EnginePort extends NodePort {
  /** Undefined unless the directory is shared. */
  readonly runsNode?: boolean | undefined;
  /** Set by the engine. Posts the calls of this tick, before an exit closes the node. */
  flushClient?: (() => void) | undefined;
  /** Called when the engine begins to close. Its background work may then take the whole grace period. */
  onClosing?(leave: boolean | undefined): void;
  /** Closes the client, and the member if it runs in this process. Rejects like Engine.close. */
  stop?(request: Required<StopRequest>): Promise<void>;
}

/** The phase is not "locking", which stands for a takeover and leaves the process ready. */
export function reopeningStatus(status: NodeStatus, reopenReason: string): NodeStatus {
  const state = { kind: "starting", phase: "replaying", progress: 0 } as const;
  return { ...status, state, reopenReason, role: "follower", leader: undefined, ready: false, peerProblems: [] };
}

export function reopeningError(reason: string, mayHaveApplied: boolean): EngineError {
  return new EngineError(
    "UNAVAILABLE",
    `this member is reopening, because ${reason}`,
    { reason: "starting" },
    { mayHaveApplied },
  );
}

/** Returns whether a call has failed only because its node has stopped. */
export function isNodeStopped({ code, details }: WireError): boolean {
  const { reason } = details as { readonly reason?: unknown };
  return code === "CLOSED" || (code === "UNAVAILABLE" && (reason === "failed" || reason === "removed"));
}

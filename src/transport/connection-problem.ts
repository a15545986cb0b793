/** Why a peer cannot be reached: a code for whoever acts on it, and a message for people. */
import { EngineError, messageOf } from "../errors.ts";

export type ConnectionProblemCode =
  /** The TLS handshake has failed, because the two have different join keys. */
  | "joinKey"
  /** The TLS handshake has failed for another reason. */
  | "tls"
  /** The peer has closed a plaintext connection without a reason. */
  | "closed"
  /** The lookup of the peer's name has not finished. */
  | "unresolved"
  /** Another member or cluster listens at the address. */
  | "otherProcess"
  /** The leader has rejected a request to join. */
  | "joinRejected"
  | "other";

export interface ConnectionProblem {
  readonly code: ConnectionProblemCode;
  readonly message: string;
}

export function otherProblem(message: string): ConnectionProblem {
  return { code: "other", message };
}

/** Returns whether the peer is running, but one side does not accept the other's credentials. */
export function isTlsRejection(code: ConnectionProblemCode): boolean {
  return code === "joinKey" || code === "tls";
}

export class PeerRequestError extends EngineError<"UNAVAILABLE"> {
  readonly problem: ConnectionProblem;

  constructor(problem: ConnectionProblem) {
    super("UNAVAILABLE", problem.message, { reason: "noEndpoint" });
    this.problem = problem;
  }
}

/** Returns why a request to a peer has failed. */
export function problemOf(error: unknown): ConnectionProblem {
  return error instanceof PeerRequestError ? error.problem : otherProblem(messageOf(error));
}

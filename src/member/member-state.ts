/**
 * The lifecycle of a member, as a pure function. member.ts reports the events and performs the actions. An event that no row
 * matches changes nothing.
 *
 *   phase                            event      next phase   action
 *   -------------------------------  ---------  -----------  -------------------------------------------------
 *   running, reopening, catchingUp   lost       reopening    close the node, back off, and open another
 *   reopening                        opened     catchingUp   adopt the node, and tell it what the last one knew
 *   catchingUp                       caughtUp   running      resume the client's calls and watches
 *   running                          failed     failed       none, because the node itself rejects the calls
 *   reopening, catchingUp            failed     failed       fail the client
 *   any but stopping, stopped        stop       stopping     leave, seal or flush, and close the node
 *   stopping                         opened     stopping     adopt the node, so that it is closed
 *   stopping                         stopped    stopped      release the directory to other processes
 *   stopped                          opened     stopped      discard the node, which has come too late
 */
import { EngineError } from "../errors.ts";

export type MemberPhase = "running" | "reopening" | "catchingUp" | "failed" | "stopping" | "stopped";

/** A node is "lost" if a restart of the process would help, and has "failed" if only a person can. */
export type LocalMemberEvent = "lost" | "opened" | "caughtUp" | "failed" | "stop" | "stopped";

export type MemberAction = "none" | "reopen" | "adopt" | "resume" | "fail" | "stop" | "release" | "discard";

export function stepMember(phase: MemberPhase, event: LocalMemberEvent): readonly [MemberPhase, MemberAction] {
  const isRecovering = phase === "reopening" || phase === "catchingUp";
  switch (event) {
    case "lost":
      return phase === "running" || isRecovering ? ["reopening", "reopen"] : [phase, "none"];
    case "opened":
      if (phase === "reopening") return ["catchingUp", "adopt"];
      return [phase, phase === "stopping" ? "adopt" : "discard"];
    case "caughtUp":
      return phase === "catchingUp" ? ["running", "resume"] : [phase, "none"];
    case "failed":
      return isRecovering ? ["failed", "fail"] : [phase === "running" ? "failed" : phase, "none"];
    case "stop":
      return phase === "stopping" || phase === "stopped" ? [phase, "none"] : ["stopping", "stop"];
    case "stopped":
      return phase === "stopping" ? ["stopped", "release"] : [phase, "none"];
  }
}

/**
 * Returns whether another attempt may succeed, after a node has failed, or a process has failed to open one or to attach to one.
 * Owners, attached processes and successors all decide by this. Anything else is final, because only a person can help.
 */
export function isTransientFailure(error: EngineError): boolean {
  // A log entry would fail the next node too.
  if (EngineError.is(error, "INTERNAL")) return error.details.entry === undefined;
  return error.isRetryable || ["DISK_FAILED", "NO_SPACE", "IN_USE", "CLOSED"].includes(error.code);
}

/** Completes "reopening, because". */
export function describeTransientFailure({ code, message }: EngineError): string {
  return `of ${code}: ${message}`;
}

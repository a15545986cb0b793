/** The state of one remote call from start to response, across any number of connections. */
import type { AnsweredCall } from "../../node/context/call-table.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { namingLimit, toWire, type EngineError } from "../../errors.ts";
import type { FromNode } from "../../node/context/boundary.ts";
import type { Timed } from "../../node/data/deadline-heap.ts";
import type { WriteNumbers } from "./client-session.ts";

/**
 * Returns whether the member rejected a call because of the connection's token, in which case
 * nothing was applied.
 */
export function refusesToken(answer: FromNode): boolean {
  if (answer.kind !== "written") return answer.kind === "failed" && answer.error.code === "UNAUTHENTICATED";
  // All commands of a write have the same caller, so checking the first is enough.
  const reader = new ResultReader(answer.results);
  const code = reader.next() ? reader.refusal?.code : undefined;
  return code === "badToken" || code === "noUser";
}

/** For all other calls, the response has the same kind as the call. */
const ANSWER_KINDS: Readonly<Partial<Record<AnsweredCall["kind"], FromNode["kind"]>>> = {
  write: "written",
  readTxn: "written",
  moveLeader: "moved",
  changeMember: "memberChanged",
};

export class RoutedCall implements Timed {
  readonly call: AnsweredCall;
  readonly answer: (answer: FromNode) => void;
  /** When the call times out. */
  readonly endsAt: number;
  /** When the router expires it: slightly later, if a member may still report the reason. */
  deadline: number;
  heapAt = -1;
  /** Whether applying it twice would be harmful. Lease renewals, the urgent writes, are idempotent. */
  readonly isChange: boolean;
  numbers: WriteNumbers | undefined;
  /** Whether it may be retried once it has been sent. */
  isRepeatable: boolean;
  /** Whether an earlier attempt was sent and its outcome is unknown. */
  isInDoubt = false;

  constructor(call: AnsweredCall, now: number, answer: (answer: FromNode) => void) {
    this.call = call;
    this.answer = answer;
    this.endsAt = now + call.timeoutMs;
    this.deadline = this.endsAt;
    this.isChange = call.kind === "write" ? call.isUrgent !== true : call.kind === "moveLeader" || call.kind === "changeMember";
    this.isRepeatable = !this.isChange;
  }

  /** Throws unless the response, which came over the network, matches this call's kind. */
  check(answer: FromNode): void {
    const { kind } = this.call;
    if (answer.kind !== "failed" && answer.kind !== (ANSWER_KINDS[kind] ?? kind))
      throw new TypeError(`unexpected response kind for a "${kind}" call`);
  }

  /** Whether only a member with a leader can serve it. */
  get needsLeader(): boolean {
    const { call } = this;
    if ("consistency" in call) return call.consistency !== "eventual";
    return call.kind !== "inspect" && call.kind !== "hash" && call.kind !== "backup";
  }

  /** Builds the failure response. A member knows only about the last attempt and its remaining time. */
  failure(error: EngineError): FromNode {
    const wire = toWire(namingLimit(error, this.call.timeoutMs) as EngineError);
    if (wire.mayHaveApplied || !this.isInDoubt || !(this.isChange || this.call.kind === "write"))
      return { kind: "failed", call: this.call.call, error: wire };
    const message = `${wire.message}; an earlier attempt was sent, so the write may have been applied`;
    return { kind: "failed", call: this.call.call, error: { ...wire, message, mayHaveApplied: true } };
  }
}

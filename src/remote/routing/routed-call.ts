/** One call of a remote client, from its start to its answer, over however many links it takes. */
import type { AnsweredCall } from "../../api/remote/checked-requests.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { namingLimit, toWire, type EngineError } from "../../errors.ts";
import type { FromNode } from "../../node/context/boundary.ts";
import type { Timed } from "../../node/data/deadline-heap.ts";
import type { WriteNumbers } from "./client-session.ts";

/** Tells whether a member has refused a call for the token of its link. It has then done nothing. */
export function refusesToken(answer: FromNode): boolean {
  if (answer.kind !== "written") return answer.kind === "failed" && answer.error.code === "UNAUTHENTICATED";
  // All commands of a write have the same caller, so the first one speaks for the others.
  const reader = new ResultReader(answer.results);
  const code = reader.next() ? reader.refusal?.code : undefined;
  return code === "badToken" || code === "noUser";
}

/** The answer to any other call has the kind of the call. */
const ANSWER_KINDS: Readonly<Partial<Record<AnsweredCall["kind"], FromNode["kind"]>>> = {
  write: "written",
  readTxn: "written",
  moveLeader: "moved",
  changeMember: "memberChanged",
};

export class RoutedCall implements Timed {
  readonly call: AnsweredCall;
  readonly answer: (answer: FromNode) => void;
  /** When its time is over. */
  readonly endsAt: number;
  /** When the router looks at it. That is a little later if a member may still tell the reason. */
  deadline: number;
  heapAt = -1;
  /** It would do harm if it happened twice. A renewal of leases, which is urgent, would not. */
  readonly isChange: boolean;
  numbers: WriteNumbers | undefined;
  /** Says whether it may be sent again after it has left. */
  isRepeatable: boolean;
  /** It has left once, and nobody knows what has become of that. */
  isInDoubt = false;

  constructor(call: AnsweredCall, now: number, answer: (answer: FromNode) => void) {
    this.call = call;
    this.answer = answer;
    this.endsAt = now + call.timeoutMs;
    this.deadline = this.endsAt;
    this.isChange = call.kind === "write" ? call.isUrgent !== true : call.kind === "moveLeader" || call.kind === "changeMember";
    this.isRepeatable = !this.isChange;
  }

  /** Throws unless the answer is one that this call can get. It has come over the network. */
  check(answer: FromNode): void {
    const { kind } = this.call;
    if (answer.kind !== "failed" && answer.kind !== (ANSWER_KINDS[kind] ?? kind))
      throw new TypeError(`it does not fit a call "${kind}"`);
  }

  /** Says whether only a member with a leader can answer it. */
  get needsLeader(): boolean {
    const { call } = this;
    if ("consistency" in call) return call.consistency !== "eventual";
    return call.kind !== "inspect" && call.kind !== "hash" && call.kind !== "backup";
  }

  /** Returns the answer for a failure. A member knows only the last attempt, and the time left for it. */
  failure(error: EngineError): FromNode {
    const wire = toWire(namingLimit(error, this.call.timeoutMs) as EngineError);
    if (wire.mayHaveApplied || !this.isInDoubt || !(this.isChange || this.call.kind === "write"))
      return { kind: "failed", call: this.call.call, error: wire };
    const message = `${wire.message}; the write had left before, and may have been applied`;
    return { kind: "failed", call: this.call.call, error: { ...wire, message, mayHaveApplied: true } };
  }
}

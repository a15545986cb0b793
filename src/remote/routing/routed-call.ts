/** The state of one remote call from start to response, across any number of connections. */
import type { UnaryNodeCall } from "../../protocol/call-table.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { withOverallTimeout, toWire, type EngineError } from "../../errors.ts";
import type { FromNode } from "../../protocol/messages.ts";
import type { DeadlineItem } from "../../core/deadline-heap.ts";
import type { WriteSequence } from "./client-session.ts";

/** If the member has rejected the connection's token, nothing was applied. */
export function isTokenRejection(response: FromNode): boolean {
  if (response.kind !== "written") return response.kind === "failed" && response.error.code === "UNAUTHENTICATED";
  // All commands of a write have the same caller, so checking the first is enough.
  const reader = new ResultReader(response.results);
  const code = reader.next() ? reader.rejection?.code : undefined;
  return code === "badToken" || code === "noUser";
}

/** For all other calls, the response has the same kind as the call. */
const RESPONSE_KINDS: Readonly<Partial<Record<UnaryNodeCall["kind"], FromNode["kind"]>>> = {
  write: "written",
  readTxn: "written",
  lookup: "listing",
  moveLeader: "leaderMoved",
  changeMember: "memberChanged",
};

export class RoutedCall implements DeadlineItem {
  readonly call: UnaryNodeCall;
  readonly reply: (reply: FromNode) => void;
  /** When the call times out. */
  timeoutAt: number;
  /** When the router expires it: slightly later, if a member may still report the reason. */
  deadline: number;
  heapIndex = -1;
  /** Whether applying it twice would be harmful. Lease renewals, the urgent writes, are idempotent. */
  readonly isChange: boolean;
  sequence: WriteSequence | undefined;
  /** Whether it may be retried once it has been sent. */
  isRetryable: boolean;
  /** Whether an earlier attempt was sent and its outcome is unknown. */
  isInDoubt = false;

  constructor(call: UnaryNodeCall, now: number, reply: (reply: FromNode) => void) {
    this.call = call;
    this.reply = reply;
    this.timeoutAt = now + call.timeoutMs;
    this.deadline = this.timeoutAt;
    this.isChange = call.kind === "write" ? call.isUrgent !== true : call.kind === "moveLeader" || call.kind === "changeMember";
    // Never retry a publish, which is at most once, or a poll, whose lost response may have carried messages.
    this.isRetryable = !this.isChange && call.kind !== "publish" && call.kind !== "receive";
  }

  /** Throws unless the response, which came over the network, matches this call's kind. */
  checkResponse(response: FromNode): void {
    const { kind } = this.call;
    if (response.kind !== "failed" && response.kind !== (RESPONSE_KINDS[kind] ?? kind))
      throw new TypeError(`unexpected response kind for a "${kind}" call`);
  }

  /** Whether only a member with a leader can serve it. */
  get needsLeader(): boolean {
    const { call } = this;
    if ("consistency" in call) return call.consistency !== "eventual";
    if (call.kind === "publish" || call.kind === "subscribe" || call.kind === "receive") return false;
    return call.kind !== "inspect" && call.kind !== "diagnostics" && call.kind !== "hash" && call.kind !== "snapshot";
  }

  /** Builds the failure response. A member knows only about the last attempt and its remaining time. */
  toFailure(error: EngineError): FromNode {
    const wire = toWire(withOverallTimeout(error, this.call.timeoutMs) as EngineError);
    if (wire.mayHaveApplied || !this.isInDoubt || !(this.isChange || this.call.kind === "write" || this.call.kind === "publish"))
      return { kind: "failed", call: this.call.call, error: wire };
    const message = `${wire.message}; an earlier attempt was sent, so the write may have been applied`;
    return { kind: "failed", call: this.call.call, error: { ...wire, message, mayHaveApplied: true } };
  }
}

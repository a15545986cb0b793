/** @guarantee durable-writes */
/**
 * A member promises nothing before it is durable (Raft 5.1 and figure 2), and everything that the
 * disk has confirmed survives every restart.
 */
import type { Message } from "../../../src/core/raft/message.ts";
import type { Recovered } from "../../../src/storage/storage.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";
import { TermList } from "./member-log.ts";

export class DurableFirst implements Invariant {
  onSend(member: MemberView, message: Message): void {
    const { durable, durableVote } = member.log;
    if (message.kind === "AppendEntriesReply" && message.success) {
      const term = member.raft?.termAt(message.index);
      const isDurable = term !== undefined ? durable.has(message.index, term) : message.index <= durable.lastIndex;
      if (!isDurable) {
        throw new CheckFailure(
          "durable first",
          `${member.name} acknowledged index ${message.index} of term ${term}, ` +
            `but its last durable index is ${durable.lastIndex}`,
        );
      }
      if (durableVote.term < message.term)
        throw new CheckFailure(
          "durable first",
          `${member.name} acknowledged in term ${message.term}, but its durable term is ${durableVote.term}`,
        );
    }
    if (message.kind === "RequestVoteReply" && message.granted && !message.preVote) {
      if (durableVote.term < message.term || (durableVote.term === message.term && durableVote.votedFor !== message.to)) {
        throw new CheckFailure(
          "durable first",
          `${member.name} granted ${message.to} its vote in term ${message.term}, ` +
            `but its durable vote is ${JSON.stringify(durableVote)}`,
        );
      }
    }
  }

  /** The member counts its own persisted entries toward its quorum. */
  onPersisted(member: MemberView, raft: RaftView): void {
    const { durable } = member.log;
    const term = raft.termAt(raft.persistedIndex);
    if (term === undefined || durable.has(raft.persistedIndex, term)) return;
    throw new CheckFailure(
      "durable first",
      `${member.name} considers index ${raft.persistedIndex} of term ${term} persisted, ` +
        `but its last durable entry is ${durable.lastIndex} of term ${durable.termAt(durable.lastIndex)}`,
    );
  }

  onRecovered(member: MemberView, recovered: Recovered): void {
    const { durable, durableVote, isBootstrapped, resettingTo } = member.log;
    const { log } = recovered;
    if (!isBootstrapped) return;
    if (log === undefined) throw new CheckFailure("durable first", `${member.name} lost its log`);
    const recoveredTerms = new TermList();
    recoveredTerms.restore(log);
    const recoveredVote = log.vote;
    if (
      recoveredVote.term < durableVote.term ||
      (recoveredVote.term === durableVote.term &&
        durableVote.votedFor !== undefined &&
        recoveredVote.votedFor !== durableVote.votedFor)
    ) {
      throw new CheckFailure(
        "durable first",
        `${member.name} had ${JSON.stringify(durableVote)} on disk but recovered ${JSON.stringify(recoveredVote)}`,
      );
    }
    if (resettingTo !== undefined && log.base.lastIncludedIndex >= resettingTo) return;
    for (let index = Math.max(recoveredTerms.baseIndex, durable.baseIndex) + 1; index <= durable.lastIndex; index++) {
      if (recoveredTerms.termAt(index) !== durable.termAt(index)) {
        throw new CheckFailure(
          "durable first",
          `${member.name} had index ${index} of term ${durable.termAt(index)} ` +
            `on disk but recovered ${recoveredTerms.termAt(index) ?? "nothing"}`,
        );
      }
    }
  }
}

/**
 * A member votes for at most one candidate per term, across restarts (Raft 5.2). Checks both the
 * votes that it sends and those on its disk.
 */
import type { Message } from "../../../src/core/raft/message.ts";
import type { Vote } from "../../../src/core/raft/ready.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView } from "./invariant.ts";

export class OneVote implements Invariant {
  readonly #votes = new Map<string, string>();

  onVotePersisted(member: MemberView, { term, votedFor }: Vote): void {
    if (votedFor !== undefined) this.#vote(member, term, votedFor);
  }

  onSend(member: MemberView, message: Message): void {
    if (message.kind === "RequestVoteReply" && message.granted && !message.preVote) this.#vote(member, message.term, message.to);
    if (message.kind === "RequestVote" && !message.preVote) this.#vote(member, message.term, member.id);
  }

  #vote(member: MemberView, term: number, candidate: string): void {
    const key = `${member.id}@${term}`;
    const other = this.#votes.get(key) ?? candidate;
    if (other !== candidate)
      throw new CheckFailure("one vote", `${member.name} votes in term ${term} for ${other} and for ${candidate}`);
    this.#votes.set(key, candidate);
  }
}

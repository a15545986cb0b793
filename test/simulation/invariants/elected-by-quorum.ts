/**
 * The leader of a term has the votes of a majority of voters, or of majorities of both halves of a
 * joint configuration (Raft 5.2, 6).
 */
import type { Message } from "../../../src/core/raft/message.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";
import { isMajorityOfBoth } from "./majority.ts";

export class ElectedByQuorum implements Invariant {
  /** The members that have voted, by term and candidate. */
  readonly #votes = new Map<string, Set<string>>();

  onSend(member: MemberView, message: Message): void {
    // A candidate's request also carries its own vote.
    if (message.kind === "RequestVote" && !message.preVote) this.#recordVote(message.term, member.id, member.id);
    if (message.kind === "RequestVoteReply" && !message.preVote && message.granted)
      this.#recordVote(message.term, message.to, member.id);
  }

  onRole(member: MemberView, raft: RaftView): void {
    if (raft.role !== "leader") return;
    const votes = this.#votes.get(`${raft.term} ${member.id}`) ?? new Set<string>();
    // A sole voter sends no requests.
    if (member.log.durableVote.term === raft.term && member.log.durableVote.votedFor === member.id) votes.add(member.id);
    const { configuration } = raft;
    if (isMajorityOfBoth(configuration, votes)) return;
    const { incoming, outgoing } = configuration;
    throw new CheckFailure(
      "elected by quorum",
      `${member.name} leads term ${raft.term} with votes only from ` +
        `${[...votes].join(", ")} of ${JSON.stringify({ incoming, outgoing })}`,
    );
  }

  #recordVote(term: number, candidate: string, voter: string): void {
    const key = `${term} ${candidate}`;
    const votes = this.#votes.get(key) ?? new Set<string>();
    this.#votes.set(key, votes);
    votes.add(voter);
  }
}

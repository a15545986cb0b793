/**
 * A running member's commit index and term never decrease. Once the member has promised something
 * in a term, its term does not decrease across restarts either.
 */
import type { Message } from "../../../src/core/raft/message.ts";
import type { Recovered } from "../../../src/storage/storage.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";

export class MonotonicIndexes implements Invariant {
  /** The highest term in which each member has promised something, by name. */
  readonly #promisedTerms = new Map<string, number>();

  onSend(member: MemberView, message: Message): void {
    const isPromise =
      (message.kind === "RequestVoteReply" && message.granted && !message.preVote) ||
      (message.kind === "AppendEntriesReply" && message.success);
    if (isPromise && message.term > (this.#promisedTerms.get(member.name) ?? 0))
      this.#promisedTerms.set(member.name, message.term);
  }

  /** A new disk belongs to a different member, even if a restore gives it a log before it is first opened. */
  onWiped(member: MemberView): void {
    this.#promisedTerms.delete(member.name);
  }

  onRecovered(member: MemberView, recovered: Recovered): void {
    if (recovered.log === undefined) {
      // A new directory: the old one was wiped, so this is a different member.
      this.#promisedTerms.delete(member.name);
      return;
    }
    const promisedTerm = this.#promisedTerms.get(member.name) ?? 0;
    if (recovered.log.vote.term < promisedTerm)
      throw new CheckFailure(
        "term monotonic",
        `${member.name} restarted in term ${recovered.log.vote.term} after making a promise in term ${promisedTerm}`,
      );
  }

  onRole(member: MemberView, raft: RaftView, before: { readonly term: number } | undefined): void {
    if (before !== undefined && raft.term < before.term)
      throw new CheckFailure("term monotonic", `${member.name} regressed from term ${before.term} to ${raft.term}`);
  }

  onCommit(member: MemberView, raft: RaftView, before: number): void {
    if (raft.commitIndex < before)
      throw new CheckFailure("commit index monotonic", `${member.name} regressed from ${before} to ${raft.commitIndex}`);
    if (raft.commitIndex > raft.lastIndex)
      throw new CheckFailure(
        "commit index monotonic",
        `${member.name} committed index ${raft.commitIndex}, beyond its last index ${raft.lastIndex}`,
      );
  }
}

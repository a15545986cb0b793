/**
 * A leader, or a follower that commits by itself, counts replicas only for entries of the current
 * term. Earlier entries are committed indirectly (Raft 5.4.2, figure 8).
 */
import { CheckFailure } from "../checkers/history.ts";
import type { CommittedEntries } from "./committed-entries.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";

export class CommitOwnTerm implements Invariant {
  readonly #committed: CommittedEntries;

  constructor(committed: CommittedEntries) {
    this.#committed = committed;
  }

  onCommit(member: MemberView, raft: RaftView, before: number): void {
    const term = raft.termAt(raft.commitIndex);
    if (term === undefined || term === raft.term) return;
    // A follower may learn of the commit from others, start from a snapshot, or adopt a later term within the same event.
    if (raft.role !== "leader" && (raft.commitIndex <= this.#committed.lastIndex || before === 0 || term === member.termBefore))
      return;
    throw new CheckFailure(
      "commit own term",
      `${member.name}, a ${raft.role} in term ${raft.term}, commits index ${raft.commitIndex} of term ${term}`,
    );
  }
}

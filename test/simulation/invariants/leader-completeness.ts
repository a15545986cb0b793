/**
 * Leader Completeness (Raft 5.4): the leader of a term has every entry that was committed in an
 * earlier term.
 */
import { CheckFailure } from "../checkers/history.ts";
import type { CommittedEntries } from "./committed-entries.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";

export class LeaderCompleteness implements Invariant {
  readonly #committed: CommittedEntries;

  constructor(committed: CommittedEntries) {
    this.#committed = committed;
  }

  onRole(member: MemberView, raft: RaftView, before: { readonly role: string; readonly term: number } | undefined): void {
    if (raft.role !== "leader" || (before?.role === "leader" && before.term === raft.term)) return;
    const committed = this.#committed;
    for (let index = Math.max(committed.firstIndex, raft.firstIndex); index <= committed.lastIndex; index++) {
      const term = committed.termAt(index) as number;
      // A candidate may receive its votes after the leader of a later term has committed more, including older entries.
      if (committed.commitTermAt(index)! > raft.term) return;
      if (raft.termAt(index) !== term) {
        throw new CheckFailure(
          "leader completeness",
          `${member.name} leads term ${raft.term} without the committed entry ${index} of term ${term}`,
        );
      }
    }
  }
}

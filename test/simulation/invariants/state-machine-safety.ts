/** State Machine Safety (Raft 5.4.3): no two members ever commit different entries at one index. */
import { CheckFailure } from "../checkers/history.ts";
import type { CommittedEntries } from "./committed-entries.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";

export class StateMachineSafety implements Invariant {
  readonly #committed: CommittedEntries;

  /**
   * Adds new entries to `committed`, so it must run after all invariants that read what was
   * committed before.
   */
  constructor(committed: CommittedEntries) {
    this.#committed = committed;
  }

  onCommit(member: MemberView, raft: RaftView, before: number): void {
    const committed = this.#committed;
    for (let index = before + 1; index <= raft.commitIndex; index++) {
      const term = raft.termAt(index);
      // Entries that arrived in a snapshot are not in the log.
      if (term === undefined) continue;
      const other = committed.termAt(index);
      if (other !== undefined && other !== term) {
        throw new CheckFailure(
          "state machine safety",
          `${member.name} committed index ${index} with term ${term}, but another member committed it with term ${other}`,
        );
      }
      if (other === undefined && (committed.firstIndex === 0 || index === committed.lastIndex + 1))
        committed.add(index, term, raft.term);
    }
  }
}

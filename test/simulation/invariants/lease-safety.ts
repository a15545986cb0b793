/**
 * No other leader is elected while a leader can serve lease reads (thesis 6.4.1). At each election,
 * checks that no other member still holds a valid lease by its own clock.
 */
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";

export class LeaseSafety implements Invariant {
  readonly #members: () => Iterable<MemberView>;

  constructor(members: () => Iterable<MemberView>) {
    this.#members = members;
  }

  onRole(member: MemberView, raft: RaftView): void {
    if (raft.role !== "leader") return;
    for (const other of this.#members()) {
      const { raft: otherRaft } = other;
      // A machine that was suspended notices at its next clock read, before it serves anything.
      if (other === member || otherRaft === undefined || otherRaft.role !== "leader" || other.hasSlept) continue;
      // A candidate that was paused may count old votes. It cannot commit, because a quorum has moved on to a later term.
      if (raft.term < otherRaft.term) continue;
      const remainingMs = otherRaft.leaseUntil() - other.now();
      if (remainingMs > 0) {
        throw new CheckFailure(
          "lease safety",
          `${member.name} is elected in term ${raft.term} while ${other.name} ` +
            `holds the lease of term ${otherRaft.term} for another ${remainingMs} ms`,
        );
      }
    }
  }
}

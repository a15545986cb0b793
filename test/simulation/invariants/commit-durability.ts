/** @guarantee durable-writes */
/**
 * A committed entry is durable on a majority of voters, or on majorities of both halves of a joint
 * configuration (Raft 5.3, 6). This counts what the disks have confirmed, not what the first member to
 * commit it believes, which may be a follower.
 */
import { CheckFailure } from "../checkers/history.ts";
import type { CommittedEntries } from "./committed-entries.ts";
import type { Invariant, MemberView, RaftView } from "./invariant.ts";
import { isMajorityOfBoth } from "./majority.ts";

export class CommitDurability implements Invariant {
  readonly #committed: CommittedEntries;
  readonly #members: () => Iterable<MemberView>;

  constructor(committed: CommittedEntries, members: () => Iterable<MemberView>) {
    this.#committed = committed;
    this.#members = members;
  }

  onCommit(member: MemberView, raft: RaftView, previousIndex: number): void {
    const index = raft.commitIndex;
    const term = raft.termAt(index);
    if (term === undefined || index <= this.#committed.lastIndex) return;
    // A process starts from the base of its log, which the bootstrap may not have written everywhere yet.
    if (raft.role !== "leader" && previousIndex === 0) return;
    const holders = new Set<string>();
    for (const other of this.#members()) {
      // An acknowledgment can be counted after its sender's disk was wiped.
      for (const { id, log } of [other, ...other.lostLogs])
        if (log.isBootstrapped && log.durable.has(index, term)) holders.add(id);
    }
    // A member may commit and then append a configuration within one event. That configuration did
    // not apply to the commit.
    const before = index < raft.configurationIndex ? member.configurationBefore : undefined;
    if (before !== undefined && isMajorityOfBoth(before, holders)) return;
    if (!isMajorityOfBoth(raft.configuration, holders)) {
      throw new CheckFailure(
        "commit durability",
        `${member.name} committed index ${index} of term ${term}, which is durable only on ${[...holders].join(", ") || "no member"} of ${JSON.stringify({ incoming: raft.configuration.incoming, outgoing: raft.configuration.outgoing })}`,
      );
    }
  }
}

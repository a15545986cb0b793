/** What all the components that change the set of voters have in common. */
import { assert } from "../../core/assert.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { isJoint } from "../../core/raft/membership.ts";
import type { Raft } from "../../core/raft/raft.ts";

/** Maximum lag of a learner being promoted. Writes would otherwise wait for it. */
const PROMOTION_LAG_ENTRIES_MAX = 1_000;

/** Returns whether the current configuration is committed and no change is in progress. */
export function isConfigurationSettled(raft: Raft): boolean {
  return raft.commitIndex >= raft.configurationIndex && !isJoint(raft.configuration);
}

/** Returns whether the configuration, or its outgoing half, is a pair with a tiebreaker. */
export function hasTiebreaker({ configuration }: Raft): boolean {
  return configuration.tiebreaker !== undefined || configuration.outgoingTiebreaker !== undefined;
}

/** Returns whether the leader replicates to this peer without much lag. */
export function hasCaughtUp(raft: Raft, id: MemberId): boolean {
  const progress = raft.progressOf(id);
  return (
    progress?.active === true &&
    progress.state === "replicate" &&
    progress.matchIndex + PROMOTION_LAG_ENTRIES_MAX >= raft.lastIndex
  );
}

/** Returns the learners that may be promoted automatically, whether or not they are fit for it. */
export function promotableLearners({ configuration: { members, learners } }: Raft): MemberId[] {
  return members.filter(({ id, promotable }) => promotable && learners.includes(id)).map(({ id }) => id);
}

/** The other members become or stay learners, except for `removed`. Returns whether the change was proposed. */
export function proposeVoters(raft: Raft, voters: readonly MemberId[], removed?: MemberId): boolean {
  const members = raft.configuration.members.filter(({ id }) => id !== removed);
  assert(new Set(voters).size === voters.length, "a member has one vote");
  assert(
    voters.every((voter) => members.some(({ id }) => id === voter)),
    "every voter is a member",
  );
  const rejection = raft.proposeConfiguration({
    voters,
    learners: members.map(({ id }) => id).filter((id) => !voters.includes(id)),
    members: members.map((member) => {
      if (voters.includes(member.id)) return { ...member, promotable: false };
      // Clear `isAdded`, so that a demoted voter is promoted again only by the usual rules, even if an operator added it.
      const { isAdded: _, ...record } = member;
      return raft.configuration.incoming.includes(member.id) ? { ...record, promotable: true } : member;
    }),
  });
  return rejection === undefined;
}

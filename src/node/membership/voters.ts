/** What all the components that change the set of voters have in common. */
import type { MemberId } from "../../core/raft/configuration.ts";
import { isJoint } from "../../core/raft/membership.ts";
import type { Raft } from "../../core/raft/raft.ts";

/** Returns whether the current configuration is committed and no change is in progress. */
export function isConfigurationSettled(raft: Raft): boolean {
  return raft.commitIndex >= raft.configurationIndex && !isJoint(raft.configuration);
}

/** Returns the learners that may be promoted automatically, whether or not they are fit for it. */
export function promotableLearners({ configuration: { members, learners } }: Raft): MemberId[] {
  return members.filter(({ id, promotable }) => promotable && learners.includes(id)).map(({ id }) => id);
}

/** The other members become or stay learners, except for `removed`. Returns whether the change was proposed. */
export function proposeVoters(raft: Raft, voters: readonly MemberId[], removed?: MemberId): boolean {
  const members = raft.configuration.members.filter(({ id }) => id !== removed);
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

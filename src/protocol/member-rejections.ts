/**
 * The reasons for rejecting a membership change that the server translates into etcd's errors. Only the text crosses the wire,
 * so they are written and recognized here. During a rolling upgrade, a reworded one reaches clients untranslated.
 */

export const MEMBER_REJECTIONS = {
  notFound: (id: string): string => `member ${id} not found`,
  addressInUse: (name: string, address: string): string => `member ${name} already exists at ${address}`,
  notCaughtUp: (id: string): string => `learner ${id} has not caught up`,
  noQuorum: (reachable: number | string, voters: number | string): string =>
    `only ${reachable} of the ${voters} resulting voters are reachable`,
  onlyVoter: (id: string): string => `${id} is the only voter`,
};

export type MemberRejection = keyof typeof MEMBER_REJECTIONS;

/** Returns the name of the rejection whose text matches `reason`, if any. */
export function classifyMemberRejection(reason: string): MemberRejection | undefined {
  return (Object.keys(MEMBER_REJECTIONS) as MemberRejection[]).find((name) => {
    const literals = MEMBER_REJECTIONS[name]("\0", "\0").split("\0");
    return new RegExp(`^${literals.map((literal) => RegExp.escape(literal)).join(".*")}$`, "s").test(reason);
  });
}

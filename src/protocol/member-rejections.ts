/** Why a leader rejects a membership change. */
import type { ErrorDetails } from "../errors.ts";

/** The details of the REJECTED error. Only the rejections that etcd has an error for have a `kind`. */
export type MemberRejection = ErrorDetails["REJECTED"];
export type MemberRejectionKind = NonNullable<MemberRejection["kind"]>;

/** A member of 1.0.0-rc.5 recognizes these by their text, and passes a reworded one on to etcd's clients untranslated. */
export const MEMBER_REJECTIONS = {
  memberNotFound: (id: string): MemberRejection => ({ kind: "memberNotFound", reason: `member ${id} not found` }),
  addressInUse: (name: string, address: string): MemberRejection => ({
    kind: "addressInUse",
    reason: `member ${name} already exists at ${address}`,
  }),
  notCaughtUp: (id: string): MemberRejection => ({ kind: "notCaughtUp", reason: `learner ${id} has not caught up` }),
  noQuorum: (reachable: number, voters: number): MemberRejection => ({
    kind: "noQuorum",
    reason: `only ${reachable} of the ${voters} resulting voters are reachable`,
  }),
  onlyVoter: (id: string): MemberRejection => ({ kind: "onlyVoter", reason: `${id} is the only voter` }),
};

export function isMemberRejectionKind(kind: string | undefined): kind is MemberRejectionKind {
  return kind !== undefined && Object.hasOwn(MEMBER_REJECTIONS, kind);
}

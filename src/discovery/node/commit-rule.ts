/**
 * Decides whether a leader commits through the backup (docs/decisions/213-commit-through-the-backup-when-alone.md). It is a pure
 * function: ledger-link.ts makes the observations, and applies each state to Raft. A successor relies on the *promise* in the
 * newest heartbeat, so a leader keeps it from before it may be written until it is known to be withdrawn.
 *
 *   state       waits for the backup   condition                                      next state
 *   ----------  ---------------------  ---------------------------------------------  ----------
 *   elected     commits nothing        the configuration needs no cluster lease       quorum
 *   elected                            its heartbeat repeats a promise                promised
 *   elected                            its heartbeat has none                         quorum
 *   quorum      no                     it is alone, and the store works               catchingUp
 *   catchingUp  yes                    the backup and the need for the lease are in   offered
 *   catchingUp                         that takes too long                            quorum
 *   offered     yes                    any heartbeat                                  promised
 *   promised    yes                    a heartbeat without the promise                quorum
 *
 * Each change starts a new round, and a heartbeat counts only in the round for which it was written. Requests to the store
 * overlap and arrive late, so an old withdrawal could otherwise end a new promise.
 */

/** Writes wait while the backup catches up. The attempt ends before they time out, which is after five seconds by default. */
const CATCH_UP_MS_MAX = 3_000;
const CATCH_UP_RETRY_MS = 10_000;

export type CommitRule = { readonly round: number } & (
  | { readonly kind: "elected" | "promised" }
  | { readonly kind: "quorum"; readonly retryAt: number }
  /** `ledgerId` changes at a failover of the store, which may lose what has been uploaded. */
  | { readonly kind: "catchingUp"; readonly ledgerId: string; readonly through: number; readonly deadline: number }
  | { readonly kind: "offered"; readonly ledgerId: string }
);

export interface CommitObservations {
  readonly now: number;
  readonly ledgerId: string;
  /** As in LedgerRequests. */
  readonly clusterLease: "needed" | "unneeded" | "unsettled";
  /** Whether the leader is a quorum by itself, and the store and the log allow it to bring the backup up to date now. */
  readonly shouldCatchUp: boolean;
  readonly lastIndex: number;
  readonly commitIndex: number;
  readonly backedUpIndex: number | undefined;
}

export const ELECTED: CommitRule = { kind: "elected", round: 0 };

/** Returns the same object if nothing changes. */
export function stepCommitRule(rule: CommitRule, observed: CommitObservations): CommitRule {
  const { now, ledgerId, clusterLease } = observed;
  const round = rule.round + 1;
  switch (rule.kind) {
    case "elected":
      return clusterLease === "unneeded" ? { kind: "quorum", round, retryAt: 0 } : rule;
    case "quorum":
      if (!observed.shouldCatchUp || now < rule.retryAt) return rule;
      return { kind: "catchingUp", round, ledgerId, through: observed.lastIndex, deadline: now + CATCH_UP_MS_MAX };
    case "catchingUp": {
      const hasCaughtUp = observed.backedUpIndex! >= Math.max(rule.through, observed.commitIndex);
      if (hasCaughtUp && clusterLease === "needed") return { kind: "offered", round, ledgerId: rule.ledgerId };
      return now < rule.deadline ? rule : { kind: "quorum", round, retryAt: now + CATCH_UP_RETRY_MS };
    }
    case "offered":
    case "promised":
      return rule;
  }
}

/** Returns the rule after a heartbeat of its round. */
export function afterHeartbeat(rule: CommitRule, { isSynchronous }: { readonly isSynchronous: boolean }): CommitRule {
  const round = rule.round + 1;
  // Even if this heartbeat lacks the promise, another attempt of the round may yet make it.
  if (rule.kind === "offered" || (rule.kind === "elected" && isSynchronous)) return { kind: "promised", round };
  const mayBePromised = rule.kind === "elected" || rule.kind === "promised";
  return mayBePromised && !isSynchronous ? { kind: "quorum", round, retryAt: 0 } : rule;
}

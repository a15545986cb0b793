/**
 * Decides whether a leader commits through the backup. It is a pure function: ledger-link.ts makes the observations, and applies
 * each state to Raft. A successor relies on the *promise* in the newest heartbeat, so a leader keeps it from before it may be
 * written until it is known to be withdrawn.
 *
 *   state        waits for the backup   condition                                      next state
 *   -----------  ---------------------  ---------------------------------------------  -----------
 *   elected      commits nothing        the configuration needs no cluster lease       quorum
 *   elected                             its heartbeat repeats a promise                promised
 *   elected                             its heartbeat has none                         quorum
 *   quorum       no                     it is alone, and the store works               catchingUp
 *   catchingUp   yes                    the backup and the need for the lease are in   offered
 *   catchingUp                          that takes too long                            quorum
 *   offered      yes                    any heartbeat                                  promised
 *   promised     yes                    a heartbeat without the promise                quorum
 *   promised                            heartbeats are stored, but the tail is not     withdrawing
 *   withdrawing  yes                    a heartbeat without the promise                quorum
 *
 * Each change starts a new round, and a heartbeat counts only in the round for which it was written. Requests to the store
 * overlap and arrive late, so an old withdrawal could otherwise end a new promise.
 */
import { nextBackoff } from "../../../host/time/backoff.ts";
import { CATCH_UP_RETRY_MS_MIN, CATCH_UP_RETRY_MS_MAX } from "../../limits.ts";

/** Writes wait while the backup catches up. The attempt ends before they time out, which is after five seconds by default. */
export const CATCH_UP_MS_MAX = 3_000;

export type CommitRule = { readonly round: number; readonly backoffMs: number } & (
  | { readonly kind: "elected" | "withdrawing" }
  | { readonly kind: "promised"; readonly since: number }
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
  /** Whether the leader is a quorum by itself. */
  readonly isAlone: boolean;
  /** Whether it is, and the store and the log allow it to bring the backup up to date now. */
  readonly shouldCatchUp: boolean;
  readonly lastIndex: number;
  readonly commitIndex: number;
  readonly backedUpIndex: number | undefined;
}

export interface HeartbeatObservations {
  readonly now: number;
  /** As in the heartbeat's report. */
  readonly isSynchronous: boolean;
  readonly isStoreSlow: boolean;
  /** As in TailWatch. */
  readonly isTailStalled: boolean;
}

export const ELECTED: CommitRule = { kind: "elected", round: 0, backoffMs: 0 };

/** Returns the same object if nothing changes. */
export function stepCommitRule(rule: CommitRule, observed: CommitObservations): CommitRule {
  const { now, ledgerId, clusterLease } = observed;
  switch (rule.kind) {
    case "elected":
      return clusterLease === "unneeded" ? toQuorum(rule) : rule;
    case "quorum":
      // The next death of a peer must not find the leader in an old pause.
      if (!observed.isAlone && rule.backoffMs > 0) return toQuorum(rule);
      if (!observed.shouldCatchUp || now < rule.retryAt) return rule;
      return { kind: "catchingUp", ...nextRound(rule), ledgerId, through: observed.lastIndex, deadline: now + CATCH_UP_MS_MAX };
    case "catchingUp": {
      const hasCaughtUp = observed.backedUpIndex! >= Math.max(rule.through, observed.commitIndex);
      if (hasCaughtUp && clusterLease === "needed") return { kind: "offered", ...nextRound(rule), ledgerId: rule.ledgerId };
      return now < rule.deadline ? rule : backOff(rule, now);
    }
    case "offered":
    case "promised":
    case "withdrawing":
      return rule;
  }
}

/** Returns the rule after a heartbeat of its round. */
export function afterHeartbeat(rule: CommitRule, observed: HeartbeatObservations): CommitRule {
  const { now, isSynchronous, isStoreSlow, isTailStalled } = observed;
  switch (rule.kind) {
    case "elected":
      return isSynchronous ? { kind: "promised", ...nextRound(rule), since: now } : toQuorum(rule);
    case "offered":
      // Even if this heartbeat lacks the promise, another attempt of the round may yet make it.
      return { kind: "promised", ...nextRound(rule), since: now };
    case "promised": {
      // A store that has kept up for long starts again with the shortest pause.
      const past = now - rule.since > CATCH_UP_RETRY_MS_MAX ? { ...rule, backoffMs: 0 } : rule;
      if (isSynchronous) return isTailStalled ? { kind: "withdrawing", ...nextRound(past) } : rule;
      return isStoreSlow ? backOff(past, now) : toQuorum(rule);
    }
    case "withdrawing":
      return isSynchronous ? rule : backOff(rule, now);
    case "quorum":
    case "catchingUp":
      return rule;
  }
}

function nextRound({ round, backoffMs }: CommitRule): Pick<CommitRule, "round" | "backoffMs"> {
  return { round: round + 1, backoffMs };
}

function toQuorum(rule: CommitRule): CommitRule {
  return { kind: "quorum", ...nextRound(rule), backoffMs: 0, retryAt: 0 };
}

function backOff(rule: CommitRule, now: number): CommitRule {
  const backoffMs = nextBackoff(rule.backoffMs, CATCH_UP_RETRY_MS_MIN, CATCH_UP_RETRY_MS_MAX);
  return { kind: "quorum", ...nextRound(rule), backoffMs, retryAt: now + backoffMs };
}

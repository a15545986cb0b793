/** Describes how well the cluster is protected against failures, for the status, the metrics and the diagnostics. */
import type { Raft } from "../../core/raft/raft.ts";
import type { Redundancy } from "../../protocol/ledger-messages.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PeerLiveness } from "./liveness/peer-liveness.ts";
import type { MembershipPolicy } from "./discovery/membership-policy.ts";

interface Sources {
  readonly ledger: MembershipPolicy["ledger"];
  readonly probation: MembershipPolicy["probation"];
  readonly liveness: PeerLiveness;
}

export function describeRedundancy(context: NodeContext, raft: Raft, { ledger, probation, liveness }: Sources): Redundancy {
  const {
    environment: { clock },
    options,
  } = context;
  const { learners, members, needsClusterLease } = raft.configuration;
  const voters = raft.voters.incoming.length;
  const recovery = ledger.state?.recovery;
  return {
    copies: (voters >> 1) + 1,
    failuresTolerated: raft.openTiebreaker !== undefined && ledger.canBreakTies ? 1 : Math.max(0, voters - 1) >> 1,
    isDiscovered: options.discovered !== undefined,
    probation: members
      .filter(({ id, promotable }) => promotable && learners.includes(id) && (id === raft.id || liveness.isConnected(id)))
      .map(({ id, name }) => ({ name, remainingMs: Math.ceil(probation.remainingMs(id, clock.now())) }))
      .filter(({ remainingMs }) => remainingMs > 0),
    ledgerProblem: ledger.problem,
    latencyWarning: ledger.describeLatency(raft),
    tableAdvice: ledger.state?.tableAdvice,
    unsafeRegions: ledger.unsafeRegions,
    unsafeSettings: options.unsafeSettings,
    needsClusterLease: needsClusterLease === true,
    isBackupSynchronous: ledger.requests?.isBackupSynchronous === true,
    recovery: recovery && { ...recovery, ageMs: Math.max(0, Math.floor(clock.wallNow()) - recovery.recoveredAtMs) },
  };
}

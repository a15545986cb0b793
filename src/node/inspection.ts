/** Builds a point-in-time inspection of a node. */
import type { EncodedCertificateStatus, FeatureLevelState, LimitInspection, NodeInspection } from "../protocol/messages.ts";
import type { NodeContext } from "./context/node-context.ts";
import type { StatusReporter } from "./status-reporter.ts";
import type { Proposals } from "./consensus/proposals.ts";
import type { Quota } from "./persistence/quota.ts";
import type { Call } from "../protocol/call-table.ts";
import type { KvMachine } from "../core/kv/machine/machine.ts";

/** Needs neither a leader nor a quorum. All numbers are 0 before the cluster is bootstrapped. */
export function inspect(
  { raft, state, options, storage, transport }: NodeContext,
  sources: {
    readonly quota: Quota;
    readonly status: StatusReporter;
    readonly proposals: Proposals;
    readonly certificates: readonly EncodedCertificateStatus[];
    readonly peerPortWarning: string | undefined;
    readonly featureLevels: FeatureLevelState;
    readonly laggingLearners: readonly string[];
    readonly limitsFor: Call<"inspect">["limitsFor"];
  },
): NodeInspection {
  const { quota, status, proposals, certificates, featureLevels, laggingLearners } = sources;
  return {
    term: raft?.term ?? 0,
    commitIndex: raft?.commitIndex ?? 0,
    appliedIndex: raft === undefined ? 0 : state.appliedIndex,
    revision: state.revision,
    compactRevision: state.kv?.readableFrom ?? 1,
    oldestRevisionAgeMs: state.oldestRevisionAgeMs,
    keys: state.keys,
    dataBytes: state.usedBytes,
    maxDataBytes: options.maxDataBytes,
    diskBytes: storage.diskBytes,
    isFull: quota.rejection !== undefined,
    leaderChanges: status.leaderChanges,
    proposalsPending: proposals.pending,
    proposalsFailed: proposals.failedCount,
    watches: state.watches ?? 0,
    peers: transport?.traffic?.() ?? [],
    diskTimes: storage.times,
    certificates,
    peerPortWarning: sources.peerPortWarning,
    featureLevels,
    laggingLearners,
    limits: state.kv === undefined ? [] : inspectLimits(state.kv, sources.limitsFor),
  };
}

function inspectLimits(kv: KvMachine, scope: Call<"inspect">["limitsFor"]): readonly LimitInspection[] {
  if (scope === undefined) return [];
  const { limits } = kv.authStore;
  return (scope === "all" ? [...limits.all()] : [limits.get(scope) ?? []].flat()).map((limit) => {
    const amount = kv.usageOf(limit);
    return { ...limit, keys: amount?.keys, bytes: amount?.bytes, held: kv.ownedResourceCounts(limit) };
  });
}

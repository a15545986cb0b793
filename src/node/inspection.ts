/** Builds a point-in-time inspection of a node. */
import type { LimitInspection, NodeInspection } from "../protocol/messages.ts";
import type { NodeContext } from "./context/node-context.ts";
import type { StatusReporter } from "./status-reporter.ts";
import type { Proposals } from "./consensus/proposals.ts";
import type { Quota } from "./persistence/quota.ts";
import type { Call } from "../protocol/call-table.ts";
import type { Raft } from "../core/raft/raft.ts";
import type { KvMachine } from "../core/kv/machine/machine.ts";
import type { Membership } from "./membership/membership.ts";
import type { BackupFeed } from "./persistence/backup-feed.ts";
import type { Monitor } from "./diagnostics/monitor.ts";
import type { FeatureServices } from "./feature-services.ts";
import { principalOf, NO_PRINCIPAL } from "../core/kv/auth/caller.ts";

export interface InspectionSources {
  readonly membership: Membership;
  readonly quota: Quota;
  readonly status: StatusReporter;
  readonly proposals: Proposals;
  readonly backup: BackupFeed;
  readonly monitor: Monitor;
  readonly services: FeatureServices;
}

/** Needs neither a leader nor a quorum. All numbers are 0 before the cluster is bootstrapped. */
export function inspect(
  { raft, state, options, storage, transport }: NodeContext,
  { membership, quota, status, proposals, backup, monitor, services }: InspectionSources,
  limitsFor: Call<"inspect">["limitsFor"],
): Omit<NodeInspection, "certificates" | "peerPortWarning"> {
  return {
    term: raft?.term ?? 0,
    commitIndex: raft?.commitIndex ?? 0,
    appliedIndex: raft === undefined ? 0 : state.appliedIndex,
    revision: state.revision,
    compactRevision: state.kv.readableFrom,
    oldestRevisionAgeMs: state.oldestRevisionAgeMs,
    keys: state.keys,
    dataBytes: state.usedBytes,
    maxDataBytes: quota.totalBytes,
    reservedBytes: state.reservedBytes(quota.totalBytes),
    cacheBytes: state.kv.data.evictable.bytes,
    poolIndexBytes: state.kv.data.budget.poolIndexBytes,
    diskBytes: storage.diskBytes,
    recordStore: storage.backend?.name,
    isFull: quota.rejection !== undefined,
    leaderChanges: status.leaderChanges,
    proposalsPending: proposals.pending,
    proposalsFailed: proposals.failedCount,
    watches: state.watches,
    peers: transport?.traffic?.() ?? [],
    diskTimes: storage.times,
    featureLevels: membership.levels.state(),
    laggingLearners: membership.laggingLearners.names(),
    redundancy: membership.redundancy(),
    ...(membership.awaitsAdmission && { awaitsAdmission: true }),
    durableIndexes: raft?.role === "leader" && options.discovered !== undefined ? listDurableIndexes(raft) : undefined,
    limits: inspectLimits(state.kv, limitsFor),
    ...backup.inspect(),
    ...backup.lag(),
    threads: monitor.threads(),
    slowRequestCount: monitor.slowRequests.total,
    ...services.inspect(),
  };
}

function listDurableIndexes(raft: Raft): Readonly<Record<string, number>> {
  const persisted = (id: string): number => (id === raft.id ? raft.persistedIndex : (raft.progressOf(id)?.matchIndex ?? 0));
  return Object.fromEntries(raft.configuration.members.map(({ id }) => [id, Math.min(persisted(id), raft.commitIndex)]));
}

function inspectLimits(kv: KvMachine, scope: Call<"inspect">["limitsFor"]): readonly LimitInspection[] {
  if (scope === undefined) return [];
  const { limits } = kv.authStore;
  return (scope === "all" ? [...limits.all()] : [limits.get(scope) ?? []].flat()).map((limit) => {
    const amount = kv.data.usageCounters.usageOf(limit);
    const principal = "user" in limit.of ? principalOf(limit.of) : NO_PRINCIPAL;
    const held = {
      ...(limit.values.maxLeases !== undefined && { leases: kv.data.leases.countOf(principal) }),
      ...(limit.values.maxSessions !== undefined && { sessions: kv.data.sessions.countOf(principal) }),
    };
    return { ...limit, keys: amount?.keys, bytes: amount?.bytes, held };
  });
}

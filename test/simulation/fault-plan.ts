/**
 * Derives a seed's fault plan (swarm testing). Each seed draws which kinds of faults occur, and how
 * often. A run in which everything fails at once finds little, because it makes little progress
 * between faults. Many runs with a few kinds each find more.
 */
import type { BackupPolicy } from "../../src/backup/options.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import type { LeaseGuarantees } from "./checkers/lease-history.ts";
import type { ProgressGuarantees } from "./checkers/progress-checker.ts";
import type { LeasePlan } from "./workloads/lease-workload.ts";
import type { PermissionPlan } from "./workloads/permission-workload.ts";
import type { TxnPlan } from "./workloads/txn-workload.ts";
import type { WorkloadOptions } from "./workloads/workload.ts";

/** Network faults that last for the whole run, as fractions of frames. */
export interface NetworkPlan {
  readonly lossRate: number;
  readonly duplicateRate: number;
  readonly reorderRate: number;
  readonly delayMaxMs: number;
  /** The bandwidth of every link. Default: unlimited. */
  readonly bytesPerMs?: number;
  /** Each node's one-way delay to a common hub, in node order. It adds to the delay of its links. */
  readonly distancesMs?: readonly number[];
}

/** Transient faults. */
export const FAULT_KINDS = [
  "partition",
  "oneWay",
  "isolateLeader",
  "reset",
  "crash",
  "crashLeader",
  "crashAll",
  "kill",
  "close",
  "pause",
  "pauseLeader",
  "suspend",
  "suspendLeader",
  "strandLeader",
  "stallLeader",
  "forgetfulVoter",
  "lateTransfer",
  "wallJump",
  "slowDisk",
  "hungDisk",
  "failedSync",
  "fullDisk",
  "corruption",
  "wipe",
  "impostor",
  "fullMajority",
] as const;

type DrawnFaultKind = (typeof FAULT_KINDS)[number];

/**
 * Only profiles enable the additional kinds. Each resets all of the leader's connections, after
 * killing its process, after isolating it, or with no other damage.
 */
export type FaultKind = DrawnFaultKind | "killLeader" | "severLeader" | "resetLeader";

export interface SwarmPlan {
  readonly nodes: number;
  /** Number of nodes that join during the fault phase. The others bootstrap the cluster. */
  readonly joiners: number;
  /**
   * A member whose disk is wiped rejoins as a new member, so a disk may be wiped whenever all
   * members are ready.
   */
  readonly replacesLostDisks: boolean;
  /** Members are removed and rejoin as new members. Requires `replacesLostDisks`. */
  readonly removesMembers: boolean;
  /** A voter that is unreachable for this long loses its vote. Undefined means the product default. */
  readonly replaceAfterMs: number | undefined;
  /** How often members check for divergence. Undefined means the product default. */
  readonly corruptionCheckMs: number | undefined;
  /** Duration of the fault phase, in virtual time. */
  readonly faultsMs: number;
  readonly electionTimeoutMs: number;
  /** The members' election timeouts, in node order, if they differ. */
  readonly electionTimeoutsMs?: readonly number[];
  readonly heartbeatMs: number;
  readonly clockDrift: number;
  readonly network: NetworkPlan;
  /** Maximum latency of a disk request during the fault phase. */
  readonly diskMaxMs: number;
  /** The enabled kinds of faults, with their weights. */
  readonly faults: Partial<Record<FaultKind, number>>;
  /** Mean interval between faults. */
  readonly faultEveryMs: number;
  /** Maximum duration of a transient fault. */
  readonly maxFaultMs: number;
  /** Whether faults can start before the cluster has bootstrapped. */
  readonly hasEarlyFaults: boolean;
  readonly segmentBytes: number;
  readonly minSnapshotLogBytes: number;
  /** The record store that all members use. */
  readonly store: "segments" | "memory";
  readonly maxHistoryRevisions: number;
  /** History younger than this is retained, as is the minimum number of revisions regardless of age. */
  readonly historyMs: number;
  readonly minHistoryRevisions: number;
  /**
   * A small quota makes members constantly compact history early, and reject bursts of writes. Live
   * data always fits.
   */
  readonly maxDataBytes: number;
  /** How often voters are demoted or learners promoted. */
  readonly membershipEveryMs: number | undefined;
  /** How often a member advertises a new client address, or leadership is transferred. */
  readonly operatorEveryMs: number | undefined;
  /** If set, the members back up to a bucket with faults. */
  readonly backup?: BackupPolicy;
  /** If set, the clients use nothing but queues, and the revision never changes. */
  readonly hasOnlyQueues?: boolean;
  /** If set, there are also users with web sessions. */
  readonly hasWebSessions?: boolean;
  /** Where they keep them. Defaults to a session store. */
  readonly sessionsIn?: "cache";
  readonly workload: WorkloadOptions;
  /** With a small credit, the node serves slow readers from history. */
  readonly watchCreditBytes: number;
  /** A small value splits large transactions into several watch batches. */
  readonly watchPartEvents: number;
  readonly leases: LeasePlan;
  readonly leaseGuarantees: LeaseGuarantees;
  /** Every call must complete in time, unless the member's disk was full. No fault excuses a timeout. */
  readonly requiresResponses: boolean;
  /** What the cluster must achieve during the fault phase. Default: nothing. */
  readonly progress?: ProgressGuarantees;
  readonly transactions: TxnPlan;
  /** A small value splits commands and reads into parts, interleaved with other work. */
  readonly maxIterationRecords: number;
  /** A small value splits scans into many pages. */
  readonly scanPageBytes: number;
  /** Grants and revokes users' permissions. Undefined means that there are no users. */
  readonly permissions: PermissionPlan | undefined;
}

/** Pins parts of the plan, for mutation tests and for targeted investigation. */
export type SwarmProfile = Partial<SwarmPlan>;

const WEIGHTS: Readonly<Record<DrawnFaultKind, number>> = {
  partition: 3,
  oneWay: 2,
  isolateLeader: 2,
  reset: 2,
  crash: 3,
  crashLeader: 3,
  crashAll: 0.5,
  kill: 1,
  close: 1,
  pause: 2,
  pauseLeader: 3,
  suspend: 1,
  suspendLeader: 1,
  strandLeader: 1,
  stallLeader: 1,
  forgetfulVoter: 1,
  lateTransfer: 1,
  wallJump: 0.5,
  slowDisk: 1,
  hungDisk: 1,
  failedSync: 1,
  fullDisk: 0.5,
  corruption: 0.5,
  wipe: 0.5,
  impostor: 0.5,
  fullMajority: 0.5,
};

/**
 * Fraction of the seeds without a profile that have users. The seeds in regressions.ts are not
 * among them.
 */
const AUTH_SEED_SHARE = 0.25;

export function generatePlan(random: SimRandom, profile?: SwarmProfile): SwarmPlan {
  const faults: Partial<Record<FaultKind, number>> = {};
  for (const kind of FAULT_KINDS) {
    // Every kind consumes the same draws, so adding one does not change what is drawn for the kinds
    // after it.
    const isEnabled = random.chance(0.4);
    const weight = random.between(0.5, 2) * WEIGHTS[kind];
    if (isEnabled) faults[kind] = weight;
  }
  const electionTimeoutMs = random.pick([300, 1_000]);
  const plan: SwarmPlan = {
    nodes: random.chance(0.7) ? 3 : 5,
    faultsMs: 5_000 + random.below(15_000),
    electionTimeoutMs,
    heartbeatMs: electionTimeoutMs / 10,
    clockDrift: random.chance(0.5) ? random.fraction() * 0.02 : 0,
    network: {
      lossRate: random.chance(0.4) ? random.fraction() * 0.1 : 0,
      duplicateRate: random.chance(0.4) ? random.fraction() * 0.1 : 0,
      reorderRate: random.chance(0.4) ? random.fraction() * 0.2 : 0,
      delayMaxMs: random.pick([0.6, 0.6, 5, 50]),
    },
    faults,
    faultEveryMs: random.pick([200, 600, 2_000]),
    maxFaultMs: random.pick([500, 2_000, 5_000]),
    hasEarlyFaults: random.chance(0.2),
    segmentBytes: random.pick([8, 16, 64]) << 10,
    minSnapshotLogBytes: random.pick([8 << 10, 32 << 10, 1 << 20]),
    maxHistoryRevisions: random.pick([200, 1_000, 100_000]),
    membershipEveryMs: random.chance(0.3) ? random.pick([500, 2_000]) : undefined,
    workload: {
      clientsPerNode: 1 + random.below(3),
      thinkMs: random.pick([5, 20, 50]),
      keys: 1 + random.below(6),
      writeShare: random.between(0.3, 0.7),
      ttlShare: random.chance(0.5) ? 0.2 : 0,
      leaseReadShare: random.chance(0.6) ? 0.4 : 0,
      eventualReadShare: random.chance(0.6) ? 0.2 : 0,
      bigShare: random.chance(0.3) ? 0.2 : 0,
      bigBytes: 2_000,
      timeoutMs: random.pick([500, 5_000]),
      watchesPerNode: random.below(3),
    },
    diskMaxMs: random.pick([0.5, 0.5, 0.5, 10]),
    leases: {
      holdersPerNode: random.below(3),
      // A kept-alive lease needs at least three heartbeats.
      minTtlMs: random.pick([300, 300, 1_000]),
      maxTtlMs: random.pick([1_000, 3_000]),
      keepAliveShare: random.between(0.2, 0.8),
      renewedShare: 0.3,
      revokedShare: 0.3,
    },
    leaseGuarantees: { maxLateMs: undefined, keepAliveHolds: false },
    requiresResponses: false,
    watchCreditBytes: random.pick([256, 2_048, 256 << 10]),
    // The small quota often fills with history, which is compacted automatically, but it must fit
    // what clients keep permanently. With 40,000, two runs in a thousand ended up full of live data
    // that was never deleted.
    maxDataBytes: random.pick([80_000, 1 << 30, 1 << 30]),
    store: random.chance(0.8) ? "segments" : "memory",
    historyMs: random.pick([500, 3_000, 3_600_000]),
    minHistoryRevisions: random.pick([10, 100]),
    transactions: {
      clientsPerNode: random.chance(0.6) ? 1 + random.below(2) : 0,
      thinkMs: random.pick([20, 50]),
      keys: 2 + random.below(6),
      accounts: 2 + random.below(3),
      transferShare: 0.25,
      txnShare: 0.25,
      updateShare: 0.05,
      incrementShare: 0.05,
      plainShare: 0.1,
      compactShare: random.pick([0, 0.003, 0.02]),
      pastShare: 0.4,
      eventualShare: 0.3,
      leaseShare: 0.3,
      watchesPerNode: random.below(2),
    },
    maxIterationRecords: random.pick([3, 1 << 30, 1 << 30]),
    scanPageBytes: random.pick([1, 200, 256 << 10]),
    operatorEveryMs: random.chance(0.3) ? random.pick([200, 2_000]) : undefined,
    watchPartEvents: random.pick([1, 2, 1 << 30, 1 << 30]),
    joiners: 0,
    replacesLostDisks: false,
    removesMembers: false,
    replaceAfterMs: undefined,
    corruptionCheckMs: undefined,
    // Users would change the behavior of a profile's seeds, which mutation tests rely on.
    permissions:
      profile === undefined && random.split("users").fraction() > 1 - AUTH_SEED_SHARE
        ? { changeEveryMs: 400, thinkMs: 40, enablesAuth: random.chance(0.5), remoteShare: 0, maxWatchEndsMs: undefined }
        : undefined,
  };
  // Each transaction client keeps about ten marks permanently. With large values, they need extra
  // quota.
  const marks = 10 * plan.nodes * plan.transactions.clientsPerNode;
  const markBytes = profile === undefined ? marks * plan.workload.bigShare * plan.workload.bigBytes : 0;
  return {
    ...plan,
    maxDataBytes: Math.min(1 << 30, plan.maxDataBytes + Math.round(markBytes)),
    ...profile,
    workload: { ...plan.workload, ...profile?.workload },
    leases: { ...plan.leases, ...profile?.leases },
    transactions: { ...plan.transactions, ...profile?.transactions },
  };
}

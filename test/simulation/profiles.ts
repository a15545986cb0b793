/**
 * Named partial plans, each of which focuses the simulation on one area. Each mutant specifies the
 * profile that catches it quickly.
 */
import type { LeasePlan } from "./workloads/lease-workload.ts";
import type { NetworkPlan, SwarmProfile } from "./fault-plan.ts";
import type { PermissionPlan } from "./workloads/permission-workload.ts";
import type { TxnPlan } from "./workloads/txn-workload.ts";
import type { WorkloadOptions } from "./workloads/workload.ts";
import { AUTH_CACHE_STALE_MS_MAX } from "../../src/engine/auth/auth-cache.ts";

const CALM: NetworkPlan = { lossRate: 0, duplicateRate: 0, reorderRate: 0, delayMaxMs: 0.6 };

/** Many calls on few keys. */
export const CROWDED: WorkloadOptions = {
  clientsPerNode: 2,
  thinkMs: 10,
  keys: 3,
  writeShare: 0.4,
  ttlShare: 0,
  leaseReadShare: 0.3,
  eventualReadShare: 0.1,
  bigShare: 0,
  bigBytes: 0,
  timeoutMs: 500,
  watchesPerNode: 0,
};

const NO_LEASES: LeasePlan = {
  holdersPerNode: 0,
  minTtlMs: 300,
  maxTtlMs: 1_000,
  keepAliveShare: 0.5,
  renewedShare: 0.3,
  revokedShare: 0.3,
};

const NO_TRANSACTIONS: TxnPlan = {
  clientsPerNode: 0,
  thinkMs: 15,
  keys: 4,
  accounts: 3,
  transferShare: 0.25,
  txnShare: 0.25,
  updateShare: 0.05,
  plainShare: 0.1,
  compactShare: 0,
  pastShare: 0.4,
  eventualShare: 0.3,
  leaseShare: 0.3,
  watchesPerNode: 0,
};

const SHORT: SwarmProfile = {
  nodes: 3,
  faultsMs: 5_000,
  electionTimeoutMs: 300,
  heartbeatMs: 30,
  clockDrift: 0,
  diskMaxMs: 0.5,
  network: CALM,
  faultEveryMs: 200,
  maxFaultMs: 600,
  hasEarlyFaults: false,
  membershipEveryMs: undefined,
  operatorEveryMs: undefined,
  historyMs: 3_600_000,
  minHistoryRevisions: 10,
  workload: CROWDED,
  leases: NO_LEASES,
  transactions: NO_TRANSACTIONS,
  maxIterationRecords: 1 << 30,
  watchPartEvents: 1 << 30,
  scanPageBytes: 256 << 10,
};

/** Frequent leader changes. */
export const ELECTIONS: SwarmProfile = {
  ...SHORT,
  network: { ...CALM, lossRate: 0.05, delayMaxMs: 20 },
  faults: { crashLeader: 2, crash: 1, isolateLeader: 3, partition: 2, pauseLeader: 1, slowDisk: 1 },
};

/** Slow disks and power loss. */
export const DISKS: SwarmProfile = {
  ...SHORT,
  segmentBytes: 8 << 10,
  faults: { slowDisk: 3, crash: 2, crashLeader: 2, crashAll: 1, isolateLeader: 1 },
};

/** Record stores are constantly written, in small segments, and referenced by the log, under power loss. */
export const STORES: SwarmProfile = {
  ...SHORT,
  store: "segments",
  segmentBytes: 4 << 10,
  minSnapshotLogBytes: 2 << 10,
  maxHistoryRevisions: 200,
  faults: { slowDisk: 3, crash: 3, crashLeader: 2, crashAll: 2, isolateLeader: 2, kill: 1 },
};

/** Disks fill up and free up again, sometimes all at once, while members crash. */
export const FULL_DISKS: SwarmProfile = {
  ...SHORT,
  faultsMs: 8_000,
  segmentBytes: 16 << 10,
  maxFaultMs: 3_000,
  faults: { fullDisk: 4, slowDisk: 1, hungDisk: 1, crash: 1, kill: 1, crashLeader: 1, isolateLeader: 1 },
  workload: { ...CROWDED, thinkMs: 5, writeShare: 0.7, bigShare: 0.1, bigBytes: 4_000 },
};

/**
 * The disks of a majority fill up, but not the leader's. There are no other faults, so every call
 * must get a response, even if it is NO_SPACE.
 */
export const FULL_MAJORITIES: SwarmProfile = {
  ...SHORT,
  faultsMs: 6_000,
  segmentBytes: 64 << 10,
  faultEveryMs: 1_500,
  maxFaultMs: 3_000,
  faults: { fullMajority: 1 },
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 20, writeShare: 0.8, bigShare: 0.8, bigBytes: 8_000, timeoutMs: 1_000 },
  requiresResponses: true,
};

/** The network drops, duplicates and reorders frames. */
export const LOSSY: SwarmProfile = {
  ...SHORT,
  network: { lossRate: 0.1, duplicateRate: 0.1, reorderRate: 0.2, delayMaxMs: 5 },
  faults: { reset: 1, oneWay: 1 },
};

/** Leader leases are held and lost while they serve reads. */
export const LEASES: SwarmProfile = {
  ...SHORT,
  faults: { isolateLeader: 3, crash: 2, kill: 2, oneWay: 3, pauseLeader: 1, close: 1 },
  workload: { ...CROWDED, writeShare: 0.1, leaseReadShare: 0.8 },
};

/** Clients grant, keep alive, renew, revoke and abandon leases, during leader changes and partitions. */
export const LEASE_HOLDERS: SwarmProfile = {
  ...SHORT,
  faultsMs: 8_000,
  faults: { isolateLeader: 2, oneWay: 2, partition: 2, crash: 1, kill: 1, pause: 1, pauseLeader: 2, suspend: 1, close: 0.5 },
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 40, leaseReadShare: 0.2 },
  leases: { ...NO_LEASES, holdersPerNode: 4, maxTtlMs: 1_500 },
};

/** Members are constantly partitioned and reconnected, so they learn late of what was applied long ago. */
export const LATE_RESPONSES: SwarmProfile = {
  ...LEASE_HOLDERS,
  faultsMs: 10_000,
  faultEveryMs: 150,
  maxFaultMs: 900,
  faults: { oneWay: 3, partition: 3, slowDisk: 1 },
  leases: { ...NO_LEASES, holdersPerNode: 6, minTtlMs: 600, maxTtlMs: 900, keepAliveShare: 1 },
};

/** Continuous backup to a faulty bucket, while leaders are deposed and members crash. */
export const BACKUPS: SwarmProfile = {
  ...SHORT,
  faultsMs: 8_000,
  faults: { isolateLeader: 2, pauseLeader: 1, crashLeader: 1, crash: 1 },
  backup: { intervalMs: 200, baseIntervalMs: 1_500, retentionMs: Number.POSITIVE_INFINITY },
};

/** The same, with a retention period that ends in the middle of the run. */
export const PRUNED_BACKUPS: SwarmProfile = { ...BACKUPS, backup: { intervalMs: 200, baseIntervalMs: 500, retentionMs: 6_000 } };

/**
 * The only fault is losing the leader once a second, for a few hundred milliseconds. An unrenewed
 * lease must expire soon after a failover, and a kept-alive lease must not expire.
 */
export const FAILOVERS: SwarmProfile = {
  ...SHORT,
  faultsMs: 20_000,
  faultEveryMs: 1_000,
  maxFaultMs: 400,
  faults: { isolateLeader: 2, pauseLeader: 1 },
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 100, timeoutMs: 5_000 },
  leases: { ...NO_LEASES, holdersPerNode: 3, minTtlMs: 5_000, maxTtlMs: 5_000 },
  leaseGuarantees: { maxLateMs: 1_000, keepAliveHolds: true },
};

/**
 * A single member restarts once a second. An unrenewed lease must still expire on time, and none
 * may expire early.
 */
export const RESTARTS: SwarmProfile = {
  ...FAILOVERS,
  nodes: 1,
  faults: { kill: 2, close: 1 },
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 2_000, timeoutMs: 5_000 },
  leaseGuarantees: { maxLateMs: 1_000, keepAliveHolds: false },
};

/** The wall clock of a single member keeps stepping, and there is no majority to outvote it. */
export const CLOCK_STEPS: SwarmProfile = {
  ...RESTARTS,
  faults: { wallJump: 4, kill: 1 },
  // Several writes fall between any two steps.
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 100, timeoutMs: 5_000 },
};

/** A single member uses inline appends, and loses power or its process. */
export const SINGLE_MEMBER: SwarmProfile = {
  ...STORES,
  nodes: 1,
  segmentBytes: 32 << 10,
  minSnapshotLogBytes: 64 << 10,
  faultEveryMs: 600,
  faults: { crash: 3, kill: 1, close: 1, pause: 1, slowDisk: 1 },
  workload: { ...CROWDED, clientsPerNode: 4, watchesPerNode: 1 },
};

/** A single member gains two others during faults, and must then consult them before it reads. */
const GROWING: SwarmProfile = {
  ...SINGLE_MEMBER,
  nodes: 3,
  joiners: 2,
  faults: { isolateLeader: 3, pause: 1, crash: 1, kill: 1 },
};

/** A leader was paused and does not learn what it missed. */
export const STRANDED: SwarmProfile = {
  ...SHORT,
  faultEveryMs: 400,
  maxFaultMs: 2_000,
  faults: { strandLeader: 1, stallLeader: 1 },
  workload: { ...CROWDED, clientsPerNode: 4, thinkMs: 15, writeShare: 0.2, leaseReadShare: 0.5 },
};

/** Many watches start in the past and lag behind, so that compactions and snapshots overtake them. */
export const WATCHES: SwarmProfile = {
  ...SHORT,
  maxHistoryRevisions: 100,
  minSnapshotLogBytes: 8 << 10,
  segmentBytes: 8 << 10,
  watchCreditBytes: 256,
  maxFaultMs: 2_000,
  faults: { isolateLeader: 1, partition: 3, pause: 2, crash: 2, kill: 1 },
  workload: { ...CROWDED, writeShare: 0.8, ttlShare: 0.1, watchesPerNode: 6 },
};

/** Leases must outlive lost votes. Writes are rare, so that no log is ahead of another. */
export const FORGETFUL: SwarmProfile = {
  ...SHORT,
  faultEveryMs: 1_500,
  faults: { forgetfulVoter: 1, oneWay: 0.5 },
  workload: { ...CROWDED, writeShare: 0.0005, thinkMs: 20 },
};

/** Leadership transfers whose message is delayed. */
export const LATE_TRANSFERS: SwarmProfile = { ...FORGETFUL, faults: { lateTransfer: 1 } };

/** The product's default timing, and no faults. */
const DEFAULT_TIMING: SwarmProfile = {
  ...SHORT,
  electionTimeoutMs: 1_000,
  heartbeatMs: 100,
  faults: {},
  maxDataBytes: 1 << 30,
  segmentBytes: 4 << 20,
  minSnapshotLogBytes: 64 << 20,
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 50, timeoutMs: 5_000 },
};

/** Followers find the leader's address refusing connections, while it is running and holds a lease. */
export const SEVERED_LEADERS: SwarmProfile = {
  ...DEFAULT_TIMING,
  faultsMs: 12_000,
  clockDrift: 0.02,
  faults: { severLeader: 3, killLeader: 1 },
  workload: { ...CROWDED, thinkMs: 30, writeShare: 0.1, leaseReadShare: 0.8 },
};

/** One member has a much longer election timeout than the others, and is sometimes made leader. */
export const MIXED_TIMEOUTS: SwarmProfile = {
  ...SEVERED_LEADERS,
  electionTimeoutMs: 300,
  electionTimeoutsMs: [300, 300, 4_000],
  heartbeatMs: 30,
  operatorEveryMs: 200,
  faults: { severLeader: 3, kill: 0.2 },
};

/** Leaders are killed on a local network, and each must be replaced in well under an election timeout. */
export const KILLED_LEADERS: SwarmProfile = {
  ...DEFAULT_TIMING,
  faultsMs: 15_000,
  faults: { killLeader: 1 },
  progress: { maxFailoverMs: 400 },
};

/** The same with round trips of 160 to 220 ms, where no vote may be split. */
export const DISTANT_FAILOVERS: SwarmProfile = {
  ...KILLED_LEADERS,
  faultsMs: 25_000,
  maxFaultMs: 2_000,
  network: { ...CALM, distancesMs: [30, 50, 60] },
  progress: { maxFailoverMs: 1_800 },
};

/** All connections of a distant, healthy leader are reset, which must not cause an election. */
export const RESET_LEADERS: SwarmProfile = {
  ...DISTANT_FAILOVERS,
  maxFaultMs: 0,
  faults: { resetLeader: 1 },
  requiresResponses: true,
};

/** One member is 150 ms from the others. No call may take more round trips than it needs. */
export const DISTANT_MEMBER: SwarmProfile = {
  ...DEFAULT_TIMING,
  network: { ...CALM, distancesMs: [10, 10, 65] },
  progress: { latencySlackMs: 20 },
};

/** The same with five voters, of which no follower is a quorum with the leader. */
export const DISTANT_FIFTH_MEMBER: SwarmProfile = {
  ...DISTANT_MEMBER,
  nodes: 5,
  network: { ...CALM, distancesMs: [10, 10, 10, 10, 65] },
};

/** Large writes keep links of 4 Mbit/s saturated. Every one must succeed, under one leader. */
export const THIN_LINKS: SwarmProfile = {
  ...DEFAULT_TIMING,
  faultsMs: 12_000,
  network: { ...CALM, bytesPerMs: 500, distancesMs: [0, 5, 20] },
  // A compare-and-swap has two values, and takes 192 ms on a link. A follower's write may queue behind 16 of those on its way
  // to the leader, and behind 48 on its way back, which takes 12.3 s.
  workload: { ...CROWDED, clientsPerNode: 16, thinkMs: 300, writeShare: 1, bigShare: 1, bigBytes: 48_000, timeoutMs: 12_500 },
  requiresResponses: true,
  progress: {},
};

/** Voters are demoted to learners and promoted again. */
export const MEMBERSHIP: SwarmProfile = {
  ...SHORT,
  nodes: 5,
  membershipEveryMs: 200,
  network: { ...CALM, delayMaxMs: 10 },
  faults: { isolateLeader: 2, partition: 2, crashLeader: 1, slowDisk: 1 },
};

/** Constant client address changes, leadership transfers and voter changes. */
export const OPERATED: SwarmProfile = {
  ...MEMBERSHIP,
  operatorEveryMs: 60,
  faults: { isolateLeader: 2, partition: 1, crashLeader: 1, kill: 1 },
};

/** Nodes join, catch up and become voters, while leaders change and members crash. */
export const JOINS: SwarmProfile = {
  ...SHORT,
  nodes: 5,
  joiners: 2,
  minSnapshotLogBytes: 8 << 10,
  segmentBytes: 8 << 10,
  faults: { isolateLeader: 2, partition: 1, crashLeader: 1, crash: 2, kill: 2, pause: 1 },
};

/** Disks are lost one after another, and each member rejoins as a new one. */
export const LOST_DISKS: SwarmProfile = {
  ...SHORT,
  replacesLostDisks: true,
  faultsMs: 12_000,
  minSnapshotLogBytes: 8 << 10,
  segmentBytes: 8 << 10,
  faults: { wipe: 6, isolateLeader: 1, crashLeader: 1, kill: 1, close: 1 },
};

/** Files are corrupted, on one member at a time, which then recovers from the others. */
export const CORRUPTIONS: SwarmProfile = {
  ...LOST_DISKS,
  faultsMs: 6_000,
  faults: { corruption: 8, isolateLeader: 1, crash: 1, crashAll: 0.3, slowDisk: 1 },
};

/** Members, often the leader, are removed and rejoin as new ones. */
export const REMOVALS: SwarmProfile = {
  ...SHORT,
  replacesLostDisks: true,
  removesMembers: true,
  faultsMs: 8_000,
  faultEveryMs: 500,
  network: { ...CALM, delayMaxMs: 20 },
  faults: { isolateLeader: 2, partition: 2, oneWay: 1, pause: 1, slowDisk: 1 },
};

/** Members stay away long enough to lose their votes and later regain them, while others join. */
export const UNREACHABLE_MEMBERS: SwarmProfile = {
  ...JOINS,
  replaceAfterMs: 400,
  faultsMs: 12_000,
  faultEveryMs: 500,
  maxFaultMs: 4_000,
  faults: { isolateLeader: 0.3, crash: 3, kill: 2, pause: 2 },
};

/** Members constantly check for divergence, while snapshots and compactions change what they hold. */
export const CORRUPTION_CHECKS: SwarmProfile = {
  ...SHORT,
  corruptionCheckMs: 200,
  minSnapshotLogBytes: 8 << 10,
  segmentBytes: 8 << 10,
  maxHistoryRevisions: 200,
  faults: { isolateLeader: 2, partition: 1, crash: 1, crashLeader: 1, kill: 2, pause: 1 },
};

/** Only queues, under each seed's own faults, with frequent snapshots and corruption checks. */
export const QUEUES: SwarmProfile = {
  hasOnlyQueues: true,
  faultsMs: 6_000,
  corruptionCheckMs: 500,
  minSnapshotLogBytes: 8 << 10,
  segmentBytes: 8 << 10,
  maxDataBytes: 1 << 30,
};

/**
 * The same, with a continuous backup to a faulty bucket. Its bases are rare, so that they cannot make up for missing increments.
 */
export const BACKED_UP_QUEUES: SwarmProfile = {
  ...QUEUES,
  faults: BACKUPS.faults!,
  backup: { intervalMs: 200, baseIntervalMs: 3_600_000, retentionMs: Number.POSITIVE_INFINITY },
};

/** Transactions only. */
const QUIET: WorkloadOptions = { ...CROWDED, clientsPerNode: 0 };

/** Transactions, transfers and historical reads, under leader changes and power loss. */
export const TRANSACTIONS: SwarmProfile = {
  ...SHORT,
  store: "segments",
  segmentBytes: 8 << 10,
  minSnapshotLogBytes: 8 << 10,
  maxHistoryRevisions: 100_000,
  faults: { isolateLeader: 2, partition: 1, crash: 1, crashLeader: 1, kill: 1, pauseLeader: 1 },
  workload: QUIET,
  transactions: { ...NO_TRANSACTIONS, clientsPerNode: 3, watchesPerNode: 1 },
  maxIterationRecords: 3,
  scanPageBytes: 200,
};

/** Clients increment two counters while leaders fail. */
export const INCREMENTS: SwarmProfile = {
  ...TRANSACTIONS,
  transactions: { ...NO_TRANSACTIONS, clientsPerNode: 3, watchesPerNode: 1, transferShare: 0, txnShare: 0, incrementShare: 0.6 },
};

/** Lagging watches receive transactions in several batches, while snapshots are installed. */
export const SPLIT_WATCH_BATCHES: SwarmProfile = {
  ...TRANSACTIONS,
  maxHistoryRevisions: 100,
  watchCreditBytes: 256,
  watchPartEvents: 1,
  maxFaultMs: 2_000,
  faults: { isolateLeader: 1, partition: 3, pause: 2, crash: 1, kill: 1 },
  transactions: { ...NO_TRANSACTIONS, clientsPerNode: 3, watchesPerNode: 6 },
};

/** Historical reads under constant compaction: manual, by age and by revision count. */
export const HISTORICAL_READS: SwarmProfile = {
  ...TRANSACTIONS,
  maxHistoryRevisions: 300,
  historyMs: 1_000,
  minHistoryRevisions: 20,
  faults: { isolateLeader: 1, partition: 1, kill: 1, pause: 1 },
  transactions: {
    ...NO_TRANSACTIONS,
    clientsPerNode: 3,
    watchesPerNode: 1,
    compactShare: 0.01,
    pastShare: 0.7,
    transferShare: 0.3,
    txnShare: 0.15,
  },
};

/** Clients send bounded-staleness reads to partitioned members. */
export const STALE: SwarmProfile = {
  ...TRANSACTIONS,
  maxFaultMs: 1_500,
  faults: { isolateLeader: 1, partition: 2, oneWay: 2, pause: 1 },
  transactions: {
    ...NO_TRANSACTIONS,
    clientsPerNode: 3,
    eventualShare: 0.8,
    leaseShare: 0.1,
    pastShare: 0.1,
    transferShare: 0.2,
    txnShare: 0.1,
  },
};

/** Disks are lost, starting at bootstrap. */
export const BOOTSTRAPS: SwarmProfile = { ...SHORT, hasEarlyFaults: true, faults: { wipe: 2, crash: 1 } };

/** An impostor responds at the address of a member that is down, and rejects the others. */
export const IMPOSTORS: SwarmProfile = { ...SHORT, faults: { impostor: 2, isolateLeader: 1 } };

const USERS: PermissionPlan = { changeEveryMs: 150, thinkMs: 20, enablesAuth: true, remoteShare: 0.3, maxWatchEndsMs: undefined };

/**
 * Permissions are granted and revoked while members are partitioned, pause, restart and install
 * snapshots.
 */
export const PERMISSION_CHANGES: SwarmProfile = {
  ...SHORT,
  faultEveryMs: 400,
  maxFaultMs: 1_200,
  minSnapshotLogBytes: 8 << 10,
  segmentBytes: 8 << 10,
  faults: { partition: 2, isolateLeader: 2, oneWay: 1, crash: 1, crashLeader: 1, kill: 1, pause: 1, suspend: 1, slowDisk: 1 },
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 50 },
  permissions: USERS,
};

/** All members can reach a quorum, so a watch must end within a second of losing its permission. */
export const CALM_PERMISSIONS: SwarmProfile = {
  ...PERMISSION_CHANGES,
  faultsMs: 2_000,
  faults: {},
  permissions: { ...USERS, maxWatchEndsMs: 1_000 },
};

/** Members are partitioned for longer than they may serve users. Auth is disabled, which must not matter. */
export const STALE_PERMISSIONS: SwarmProfile = {
  ...PERMISSION_CHANGES,
  faultsMs: 30_000,
  electionTimeoutMs: 1_000,
  heartbeatMs: 100,
  faultEveryMs: 6_000,
  maxFaultMs: 60_000,
  faults: { isolateLeader: 1 },
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 500 },
  // A member checks with a quorum once a second, and each request may take a second.
  permissions: {
    changeEveryMs: 1_000,
    thinkMs: 150,
    enablesAuth: false,
    remoteShare: 0,
    maxWatchEndsMs: AUTH_CACHE_STALE_MS_MAX + 2_000,
  },
};

/** Disks and links are slow and uneven, so that a follower often commits well before its leader. */
export const FOLLOWER_COMMITS: SwarmProfile = {
  ...SHORT,
  diskMaxMs: 10,
  network: { ...CALM, lossRate: 0.02, delayMaxMs: 15 },
  faults: { isolateLeader: 2, crashLeader: 1, kill: 1, slowDisk: 2 },
  workload: { ...CROWDED, leaseReadShare: 0.5 },
};

/** Web sessions, with clock rates that differ by up to a tenth, slow applying, snapshots and leadership transfers. */
export const WEB_SESSIONS: SwarmProfile = {
  ...SHORT,
  hasWebSessions: true,
  faultsMs: 8_000,
  faultEveryMs: 500,
  maxFaultMs: 1_200,
  clockDrift: 0.05,
  operatorEveryMs: 700,
  maxIterationRecords: 1,
  maxDataBytes: 1 << 30,
  minSnapshotLogBytes: 4 << 10,
  segmentBytes: 8 << 10,
  network: { lossRate: 0.01, duplicateRate: 0.02, reorderRate: 0.05, delayMaxMs: 5 },
  faults: {
    partition: 2,
    oneWay: 2,
    isolateLeader: 2,
    crash: 1,
    kill: 1,
    close: 0.5,
    pause: 1,
    pauseLeader: 1,
    suspend: 2,
    slowDisk: 1,
  },
  workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 100 },
};

/** Every fault stops a pair, so they are rarer. */
export const WEB_SESSION_PAIRS: SwarmProfile = { ...WEB_SESSIONS, nodes: 2, faultEveryMs: 1_500 };

export const CACHES: SwarmProfile = { ...WEB_SESSIONS, sessionsIn: "cache" };

/** The backup lacks the cache, and its replay must still reach every base. */
export const BACKED_UP_CACHES: SwarmProfile = { ...BACKUPS, hasWebSessions: true, sessionsIn: "cache" };

/** All profiles by name, for the command line. */
export const PROFILES: Readonly<Record<string, SwarmProfile>> = {
  watches: WATCHES,
  splitWatchBatches: SPLIT_WATCH_BATCHES,
  calm: { ...SHORT, faults: {} },
  elections: ELECTIONS,
  disks: DISKS,
  stores: STORES,
  fullDisks: FULL_DISKS,
  fullMajorities: FULL_MAJORITIES,
  lossy: LOSSY,
  leases: LEASES,
  holders: LEASE_HOLDERS,
  failovers: FAILOVERS,
  restarts: RESTARTS,
  clockSteps: CLOCK_STEPS,
  singleMember: SINGLE_MEMBER,
  growing: GROWING,
  lateResponses: LATE_RESPONSES,
  stranded: STRANDED,
  forgetful: FORGETFUL,
  lateTransfers: LATE_TRANSFERS,
  severedLeaders: SEVERED_LEADERS,
  mixedTimeouts: MIXED_TIMEOUTS,
  killedLeaders: KILLED_LEADERS,
  distantFailovers: DISTANT_FAILOVERS,
  resetLeaders: RESET_LEADERS,
  distantMember: DISTANT_MEMBER,
  distantFifthMember: DISTANT_FIFTH_MEMBER,
  thinLinks: THIN_LINKS,
  membership: MEMBERSHIP,
  operated: OPERATED,
  joins: JOINS,
  lostDisks: LOST_DISKS,
  corruptions: CORRUPTIONS,
  removals: REMOVALS,
  unreachableMembers: UNREACHABLE_MEMBERS,
  corruptionChecks: CORRUPTION_CHECKS,
  bootstraps: BOOTSTRAPS,
  impostors: IMPOSTORS,
  transactions: TRANSACTIONS,
  increments: INCREMENTS,
  historicalReads: HISTORICAL_READS,
  stale: STALE,
  permissionChanges: PERMISSION_CHANGES,
  calmPermissions: CALM_PERMISSIONS,
  stalePermissions: STALE_PERMISSIONS,
  followerCommits: FOLLOWER_COMMITS,
  webSessions: WEB_SESSIONS,
  webSessionPairs: WEB_SESSION_PAIRS,
  caches: CACHES,
  backedUpCaches: BACKED_UP_CACHES,
  queues: QUEUES,
  backedUpQueues: BACKED_UP_QUEUES,
  backups: BACKUPS,
  prunedBackups: PRUNED_BACKUPS,
};

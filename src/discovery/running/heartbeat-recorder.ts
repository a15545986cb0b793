/**
 * Records the leader's heartbeats in the ledger (docs/decisions/131-fence-a-cluster-through-its-heartbeats.md). They show that
 * the cluster is running, renew the cluster lease, and expose outdated copies of its members' disks and a second leader.
 */
import { assert } from "../../core/assert.ts";
import type { EngineInternals } from "../../engine/engine-internals.ts";
import type { Clock } from "../../host/clock.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { LedgerReport } from "../ledger-messages.ts";
import type { HeartbeatRecord, Ledger } from "../ledger/ledger.ts";
import { DISCOVERY_POLL_MS_MAX, LEADER_SILENCE_MS, LEDGER_RETRY_MS } from "../limits.ts";

/** How often the leader records a heartbeat in the ledger. Each is a PUT, 260,000 per month. */
const HEARTBEAT_RECORD_INTERVAL_MS = 10_000;
/** The cluster lease ends before a successor can have seen that silence, even if their clocks' rates differ by a tenth. */
const CLUSTER_LEASE_MS = 0.9 * LEADER_SILENCE_MS;
/** A leader gives way after this many heartbeats of a rival. They span more than a rival with a false claim takes to stop. */
const RIVAL_HEARTBEATS_MAX = 4;

export interface HeartbeatRecorderOptions {
  readonly ledger: Ledger;
  readonly clusterId: string;
  /** As in HeartbeatRecord. */
  readonly author: string;
  readonly recoversAutomatically: boolean;
  /** Returns the epoch that the replica is bound to, if the bucket has epochs. */
  getEpoch(): string | undefined;
  /** Returns whether the ledger still has this cluster's claim. */
  verifyLedger(): Promise<boolean>;
  onRecorded(report: LedgerReport): void;
  onFenced(): void;
  /** Called if this leader has a quorum, but another one that outranks it keeps recording heartbeats. */
  onSecondLeader(): void;
}

/** A leader whose heartbeats outrank this one's. */
interface Rival {
  /** This leader's own term. */
  readonly ownTerm: number;
  /** How many of its heartbeats have been counted, the number of the last, and when that was first seen. */
  count: number;
  number: number;
  seenAt: number;
  polledAt: number;
}

interface PlannedHeartbeat {
  readonly term: number;
  /** Undefined repeats the value of the previous heartbeat. */
  readonly isLeased: boolean | undefined;
  readonly renewsLease: boolean;
}

export class HeartbeatRecorder {
  readonly #internals: EngineInternals;
  readonly #options: HeartbeatRecorderOptions;
  readonly #clock: Clock;
  /** This replica's last heartbeat. */
  #last: (HeartbeatRecord & { readonly startedAt: number }) | undefined;
  #rival: Rival | undefined;

  constructor(internals: EngineInternals, options: HeartbeatRecorderOptions) {
    this.#internals = internals;
    this.#options = options;
    this.#clock = internals.context.clock;
  }

  /** Called after a failover of the bucket, which may have lost the last heartbeat. */
  forgetLast(): void {
    this.#last = undefined;
  }

  /** Records a heartbeat, or returns the delay until one is due. Rejects as the ledger does. */
  poll(): number | Promise<void> {
    const { recoversAutomatically } = this.#options;
    const { role, term, ledgerRequests } = this.#status;
    if (role !== "leader" || ledgerRequests === undefined) return Number.POSITIVE_INFINITY;
    const { clusterLease, lacksClusterLease, configurationIndex } = ledgerRequests;
    const isLeased = clusterLease === "unsettled" ? undefined : clusterLease === "needed" && recoversAutomatically;
    const last = this.#last;
    const isRecorded =
      last?.term === term &&
      !lacksClusterLease &&
      (isLeased ?? last.isLeased) === last.isLeased &&
      (configurationIndex ?? last.configurationIndex) === last.configurationIndex;
    if (this.#rival?.ownTerm !== term) this.#rival = undefined;
    const dueAt = isRecorded
      ? last.startedAt + HEARTBEAT_RECORD_INTERVAL_MS
      : (this.#rival?.polledAt ?? Number.NEGATIVE_INFINITY) + DISCOVERY_POLL_MS_MAX;
    const delayMs = dueAt - this.#clock.now();
    if (delayMs > 0) return delayMs;
    return this.#record({ term, isLeased, renewsLease: clusterLease !== "unneeded" || recoversAutomatically });
  }

  get #status(): NodeStatus {
    return this.#internals.status.node;
  }

  async #record({ term, isLeased, renewsLease }: PlannedHeartbeat): Promise<void> {
    assert(renewsLease || isLeased !== true, "a leader that promises the cluster lease renews it");
    const { ledger, clusterId, author, recoversAutomatically: wantsLease } = this.#options;
    // A successor starts counting only when it sees this heartbeat, which is later than now.
    const startedAt = this.#clock.now();
    const configurationIndex = this.#status.ledgerRequests?.configurationIndex;
    // Without a lease at stake, a leader saves the listing by continuing from its own last number.
    const known = !renewsLease && this.#last?.term === term ? this.#last : undefined;
    this.#last = undefined;
    const [stored, durableIndexes] = await Promise.all([
      known === undefined ? ledger.listHeartbeats(clusterId) : [known.number, known.number - 1],
      this.#readDurableIndexes(),
    ]);
    const newest = known ?? (await ledger.readHeartbeat(clusterId, stored));
    if (newest?.term === "fence") return this.#options.onFenced();
    const isOutranked = newest !== undefined && (newest.term === term ? (newest.author ?? "") > author : newest.term > term);
    if (isOutranked && !(await this.#hasOutlasted(newest, term))) return;
    this.#rival = undefined;
    // A new leader does not know yet what is committed, nor how far the log of a member that is down reaches.
    const earlier = isOutranked ? undefined : newest;
    const epoch = this.#options.getEpoch();
    const heartbeat = {
      number: (newest?.number ?? 0) + 1,
      term,
      isLeased: isLeased ?? newest?.isLeased ?? false,
      author,
      configurationIndex: configurationIndex ?? earlier?.configurationIndex,
      durableIndexes: Object.fromEntries(
        durableIndexes.map(([id, index]) => [id, index || (earlier?.durableIndexes?.[id] ?? 0)]),
      ),
      ...(epoch === undefined ? {} : { epoch, timeMs: Math.floor(this.#clock.wallNow()) }),
    };
    if (!(await ledger.addHeartbeat(clusterId, heartbeat))) return;
    if (renewsLease && !(await this.#options.verifyLedger())) return;
    // This record lets the node drop the lease, so it must be the newest. A process that was paused may reuse an old number.
    if (renewsLease && !heartbeat.isLeased && (await ledger.listHeartbeats(clusterId))[0] !== heartbeat.number) return;
    this.#last = { ...heartbeat, startedAt };
    const leaseMs = renewsLease ? CLUSTER_LEASE_MS : 0;
    this.#options.onRecorded({ kind: "heartbeat", term, startedAt, leaseMs, isLeased: heartbeat.isLeased, wantsLease });
    // The previous one stays, so that a concurrent listing finds at least one. A leftover is harmless.
    for (const number of stored.slice(1, 4)) if (number > 0) ledger.removeHeartbeat(clusterId, number).catch(() => {});
  }

  /**
   * They expose a copy of a member's disk that was made before this heartbeat. A closed engine throws at the call, which
   * must become a rejection: the listing that is in flight beside it would otherwise have no handler.
   */
  async #readDurableIndexes(): Promise<readonly (readonly [string, number])[]> {
    const { calls } = this.#internals.context;
    return await calls.inspect(LEDGER_RETRY_MS).reply.then(
      ({ inspection }) => Object.entries(inspection.durableIndexes ?? {}),
      () => [],
    );
  }

  /**
   * A leader that finds a later one's heartbeat has normally been deposed. If it still has a quorum, the cluster has split,
   * however that came about. It then stops if the rival goes on, and returns true if the rival has fallen silent.
   */
  async #hasOutlasted({ number }: HeartbeatRecord, term: number): Promise<boolean> {
    const now = this.#clock.now();
    const rival = (this.#rival ??= { ownTerm: term, number, count: 1, seenAt: now, polledAt: now });
    // Each membership change adds a heartbeat of its own, so only one per interval is counted.
    if (number > rival.number && now >= rival.seenAt + HEARTBEAT_RECORD_INTERVAL_MS - DISCOVERY_POLL_MS_MAX) {
      rival.count++;
      rival.number = number;
      rival.seenAt = now;
    }
    rival.polledAt = now;
    const isRunning = now < rival.seenAt + LEADER_SILENCE_MS;
    if (isRunning && rival.count < RIVAL_HEARTBEATS_MAX) return false;
    const { calls } = this.#internals.context;
    // This read needs a quorum, and the status arrives no later than the second response.
    const reading = calls.members(LEDGER_RETRY_MS).reply.then(() => calls.inspect(LEDGER_RETRY_MS).reply);
    const hasQuorum = await reading.then(
      () => true,
      () => false,
    );
    if (!hasQuorum || this.#status.role !== "leader" || this.#status.term !== term) return false;
    if (isRunning) this.#options.onSecondLeader();
    return !isRunning;
  }
}

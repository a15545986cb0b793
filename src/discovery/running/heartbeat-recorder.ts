/**
 * Records the leader's heartbeats in the ledger. They show that the cluster is running, renew the cluster lease, and expose
 * outdated copies of its members' disks and a second leader.
 */
import { assert } from "../../core/assert.ts";
import type { NodeAccess } from "../../member/node-access.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import {
  CLUSTER_LEASE_SHARE,
  SYNCHRONOUS_SILENCE_MS_MIN,
  type LedgerReport,
  type PromiseRequest,
} from "../../protocol/ledger-messages.ts";
import { isLeasedElsewhere } from "../ledger/leader-watch.ts";
import type { Generation, HeartbeatRecord, Ledger, SynchronousPeriod } from "../ledger/ledger.ts";
import { DISCOVERY_POLL_MS_MAX, LEADER_SILENCE_MS, LEDGER_RETRY_MS, HEARTBEAT_RECORD_INTERVAL_MS } from "../limits.ts";

/** The same while the backup is synchronous, as a share of the silence after which the cluster is fenced. */
const SYNCHRONOUS_INTERVAL_SHARE = 0.2;
/**
 * That silence is at least this many times as long as it takes to read the newest heartbeat. A renewal takes up to three times as
 * long as that, and must last until the next one is complete.
 */
const SYNCHRONOUS_SILENCE_READS = 10;
/**
 * The period ends early if two such reads in a row take longer than this. Writes would then come close to their default timeout,
 * and an application that writes as it starts would never outlive the period.
 */
const SYNCHRONOUS_READ_MS_MAX = 1_500;
/** A leader gives way after this many heartbeats of a rival. They span more than a rival with a false claim takes to stop. */
const RIVAL_HEARTBEATS_MAX = 4;

export interface HeartbeatRecorderOptions {
  /** Returns the ledger, bound to this replica's epoch. */
  getLedger(): Ledger;
  getLedgerId(ledger: Ledger): string;
  readonly generation: Pick<Generation, "clusterId" | "epoch">;
  /** As in HeartbeatRecord. */
  readonly author: string;
  readonly recoversAutomatically: boolean;
  /** As in BackupOptions, or 0 without a backup. */
  readonly synchronousForMs: number;
  /** Returns whether the ledger still has this cluster's claim. */
  verifyLedger(): Promise<boolean>;
  onRecorded(report: LedgerReport): void;
  onFenced(): void;
  /** Called if the cluster lease cannot be renewed, because the bucket has failed over. */
  onLeasedElsewhere(): void;
  /** Called if the synchronous period is to end early. */
  onTooSlow(): void;
  /** Called when this leader has made the promise of a synchronous backup, or has withdrawn it. */
  onPromiseChanged(isSynchronous: boolean): void;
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
  readonly promise: PromiseRequest;
}

export class HeartbeatRecorder {
  readonly #internals: NodeAccess;
  readonly #options: HeartbeatRecorderOptions;
  readonly #clock: Clock;
  /** This replica's last heartbeat. */
  #last: (HeartbeatRecord & { readonly startedAt: number; readonly round: number }) | undefined;
  #rival: Rival | undefined;
  /** When this leader ends the synchronous period. */
  #synchronousUntil: { readonly term: number; readonly at: number } | undefined;
  /** Whether the application has the engine. Until then the period does not run, because the release may yet fail to start. */
  #isOpen = false;
  /** How long the last read of the newest heartbeat took, and how many in a row have been too slow. */
  #readMs = Number.POSITIVE_INFINITY;
  #slowReads = 0;

  constructor(internals: NodeAccess, options: HeartbeatRecorderOptions) {
    this.#internals = internals;
    this.#options = options;
    this.#clock = internals.context.clock;
  }

  /** Called after a failover of the bucket, which may have lost the last heartbeat. */
  forgetLast(): void {
    this.#last = undefined;
  }

  /** Called when the application gets the engine. */
  onOpen(): void {
    this.#isOpen = true;
    this.#synchronousUntil &&= { ...this.#synchronousUntil, at: this.#clock.now() + this.#options.synchronousForMs };
  }

  /** When the next heartbeat is due, which is never unless this member leads. */
  get dueAt(): number {
    const { role, term, ledgerRequests } = this.#status;
    if (role !== "leader" || ledgerRequests === undefined) return Number.POSITIVE_INFINITY;
    const { lacksClusterLease, configurationIndex, promise } = ledgerRequests;
    const last = this.#last;
    const isRecorded =
      last?.term === term &&
      !lacksClusterLease &&
      // The node has changed its rule, or has ignored the last heartbeat.
      last.round === promise.round &&
      (this.#plan().isLeased ?? last.isLeased) === last.isLeased &&
      (configurationIndex ?? last.configurationIndex) === last.configurationIndex;
    if (!isRecorded)
      return this.#rival?.ownTerm === term ? this.#rival.polledAt + DISCOVERY_POLL_MS_MAX : Number.NEGATIVE_INFINITY;
    const intervalMs = last.synchronous && SYNCHRONOUS_INTERVAL_SHARE * last.synchronous.silenceMs;
    return last.startedAt + (intervalMs ?? HEARTBEAT_RECORD_INTERVAL_MS);
  }

  #plan(): PlannedHeartbeat {
    const { recoversAutomatically } = this.#options;
    const { term, ledgerRequests } = this.#status;
    const { clusterLease, promise } = ledgerRequests!;
    const isLeased = clusterLease === "unsettled" ? undefined : clusterLease === "needed" && recoversAutomatically;
    return { term, isLeased, promise, renewsLease: clusterLease !== "unneeded" || recoversAutomatically };
  }

  get #status(): NodeStatus {
    return this.#internals.status.node;
  }

  /** Rejects as the ledger does. */
  async record(): Promise<void> {
    const { term } = this.#status;
    if (this.#rival?.ownTerm !== term) this.#rival = undefined;
    const { generation, author, recoversAutomatically: wantsLease } = this.#options;
    const { clusterId } = generation;
    const ledger = this.#options.getLedger();
    const { epoch } = ledger;
    // A successor starts counting only when it sees this heartbeat, which is later than now.
    const startedAt = this.#clock.now();
    const idleAtStart = this.#idleMs;
    const configurationIndex = this.#status.ledgerRequests?.configurationIndex;
    // Without a lease at stake, a leader saves the listing by continuing from its own last number. But only
    // another listing can show that slow ones have ended.
    const known = !this.#plan().renewsLease && this.#slowReads === 0 && this.#last?.term === term ? this.#last : undefined;
    this.#last = undefined;
    const [stored, durableIndexes] = await Promise.all([
      known === undefined ? ledger.listHeartbeats(clusterId) : [known.number, known.number - 1],
      this.#readDurableIndexes(),
    ]);
    const newest = known ?? (await ledger.readHeartbeat(clusterId, stored));
    if (newest?.term === "fence") return this.#options.onFenced();
    if (isLeasedElsewhere(newest, generation, { epoch, recoversAutomatically: wantsLease }))
      return this.#options.onLeasedElsewhere();
    const readMs = this.#clock.now() - startedAt;
    this.#slowReads = this.#idleMs - idleAtStart > SYNCHRONOUS_READ_MS_MAX ? this.#slowReads + 1 : 0;
    const isOutranked = newest !== undefined && (newest.term === term ? (newest.author ?? "") > author : newest.term > term);
    if (isOutranked && !(await this.#hasOutlasted(newest, term))) return;
    this.#rival = undefined;
    if (this.#status.role !== "leader" || this.#status.term !== term) return;
    // The plan is made after the number is chosen. A heartbeat for an earlier round thus never follows one for a later round.
    const { isLeased, renewsLease, promise } = this.#plan();
    assert(renewsLease || isLeased !== true, "a leader that promises the cluster lease renews it");
    const promised = promise.kind !== "none" && newest?.epoch === epoch ? newest?.synchronous : undefined;
    const isOffered = promise.kind === "make" && promise.ledgerId === this.#options.getLedgerId(ledger);
    const period = promised ?? (isOffered ? { remainingMs: 0, silenceMs: SYNCHRONOUS_SILENCE_MS_MIN } : undefined);
    const synchronous = period && this.#continuePeriod(period, { term, promise }, readMs);
    // A new leader does not know yet what is committed, nor how far the log of a member that is down reaches.
    const earlier = isOutranked ? undefined : newest;
    const heartbeat = {
      number: (newest?.number ?? 0) + 1,
      term,
      isLeased: isLeased ?? newest?.isLeased ?? false,
      synchronous,
      author,
      configurationIndex: configurationIndex ?? earlier?.configurationIndex,
      durableIndexes: Object.fromEntries(
        durableIndexes.map(([id, index]) => [id, index || (earlier?.durableIndexes?.[id] ?? 0)]),
      ),
      ...(epoch === undefined ? {} : { epoch, timeMs: Math.floor(this.#clock.wallNow()) }),
    };
    const idleAtWrite = this.#idleMs;
    if (!(await ledger.addHeartbeat(clusterId, heartbeat))) return;
    const writeMs = this.#idleMs - idleAtWrite;
    // A write takes one request, and a read two.
    const isStoreSlow = this.#slowReads >= 2 || 2 * writeMs > SYNCHRONOUS_READ_MS_MAX;
    // Any other record lets the node hold the lease for longer, commit without the backup, or drop the lease.
    const isShortRenewal = known === undefined && synchronous?.silenceMs === SYNCHRONOUS_SILENCE_MS_MIN;
    if (renewsLease && !(await this.#confirm(ledger, heartbeat, { mustBeNewest: !isShortRenewal }))) return;
    // A failover of the store ends a promise too.
    const wasPromised = promised !== undefined || this.#status.ledgerRequests?.isBackupSynchronous === true;
    if (wasPromised !== (synchronous !== undefined)) this.#options.onPromiseChanged(synchronous !== undefined);
    const { round } = promise;
    this.#last = { ...heartbeat, startedAt, round };
    const leaseMs = renewsLease ? CLUSTER_LEASE_SHARE * (synchronous?.silenceMs ?? LEADER_SILENCE_MS) : 0;
    const promises = { isLeased: heartbeat.isLeased, isSynchronous: synchronous !== undefined };
    this.#options.onRecorded({ kind: "heartbeat", term, startedAt, leaseMs, round, writeMs, isStoreSlow, ...promises });
    // The previous one stays, so that a concurrent listing finds at least one. A leftover is harmless.
    for (const number of stored.slice(1, 4)) if (number > 0) ledger.removeHeartbeat(clusterId, number).catch(() => {});
  }

  /** Returns for how much longer the cluster is new. Only a leader's running time counts, and an old cluster stays old. */
  #remainingMs(period: SynchronousPeriod, term: number): number {
    if (period.remainingMs === 0) return 0;
    const now = this.#clock.now();
    const { synchronousForMs } = this.#options;
    if (!this.#isOpen) this.#synchronousUntil = { term, at: now + synchronousForMs };
    else if (this.#synchronousUntil?.term !== term)
      this.#synchronousUntil = { term, at: now + Math.min(period.remainingMs, synchronousForMs) };
    return Math.max(0, Math.ceil(this.#synchronousUntil.at - now));
  }

  /** Returns the promise for the next heartbeat, given that of the newest. */
  #continuePeriod(
    period: SynchronousPeriod,
    { term, promise }: Pick<PlannedHeartbeat, "term" | "promise">,
    latestReadMs: number,
  ): SynchronousPeriod | undefined {
    const remainingMs = this.#remainingMs(period, term);
    if (remainingMs === 0 && promise.kind === "release") return undefined;
    if (this.#slowReads === 2) this.#options.onTooSlow();
    if (this.#slowReads >= 2) return undefined;
    // One slow read may be the application's fault, and would delay a successor for the rest of the period.
    const readMs = Math.min(this.#readMs, latestReadMs);
    this.#readMs = latestReadMs;
    const silenceMs = Math.min(LEADER_SILENCE_MS, Math.max(SYNCHRONOUS_SILENCE_MS_MIN, SYNCHRONOUS_SILENCE_READS * readMs));
    return { remainingMs, silenceMs: Math.max(period.silenceMs, Math.ceil(silenceMs)) };
  }

  /** A clock that stands still while the application keeps this thread busy. */
  get #idleMs(): number {
    return this.#clock.now() - (this.#clock.busyMs?.() ?? 0);
  }

  /** Returns whether a heartbeat is in the cluster's own ledger. A process that was paused may reuse an old number. */
  async #confirm(
    ledger: Ledger,
    heartbeat: HeartbeatRecord,
    { mustBeNewest }: { readonly mustBeNewest: boolean },
  ): Promise<boolean> {
    const { clusterId } = this.#options.generation;
    const [isRecorded, stored, numbers] = await Promise.all([
      this.#options.verifyLedger(),
      // The write may have reached another server than the one that a successor would watch.
      ledger.epoch === undefined ? heartbeat : ledger.readHeartbeat(clusterId, [heartbeat.number]),
      mustBeNewest ? ledger.listHeartbeats(clusterId) : [heartbeat.number],
    ]);
    return isRecorded && stored?.timeMs === heartbeat.timeMs && numbers[0] === heartbeat.number;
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

/**
 * Does in the ledger what a running node needs (discovery/node/ledger-link.ts): it claims a pair's tiebreaker, records
 * the leader's heartbeats, which also renew the cluster lease, and notices when the cluster has been fenced.
 *
 * It also keeps reading the claims that the node relies on: of its generation, its run and its tiebreaks. A bucket that checks
 * conditions per region accepts two claims of one name, and keeps either of them later.
 */
import { EngineError, messageOf } from "../../errors.ts";
import { type Clock, raceTimer } from "../../host/clock.ts";
import { LogRateLimiter } from "../../host/log-rate-limiter.ts";
import { Wakeup } from "../../host/wakeup.ts";
import type { LedgerReport } from "../ledger-messages.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { EngineInternals } from "../../engine/engine-internals.ts";
import { DISCOVERY_CHECK_MS, DISCOVERY_POLL_MS_MAX, DISCOVERY_POLL_MS_MIN, LEADER_SILENCE_MS } from "../limits.ts";
import { LeaderWatch } from "../ledger/leader-watch.ts";
import { withoutSocketPaths, type Generation, type HeartbeatRecord, Ledger, type MemberRun } from "../ledger/ledger.ts";
import { isSuperseded } from "../ledger/run-claim.ts";
import type { StoreVerifier } from "../ledger/store-verifier.ts";
import { assert } from "../../core/assert.ts";

/** How often the leader records a heartbeat in the ledger. Each is a PUT, 260,000 per month. */
const HEARTBEAT_RECORD_INTERVAL_MS = 10_000;
/** The cluster lease ends before a successor can have seen that silence, even if their clocks' rates differ by a tenth. */
const CLUSTER_LEASE_MS = 0.9 * LEADER_SILENCE_MS;
/** A leader gives way after this many heartbeats of a rival. They span more than a rival with a false claim takes to stop. */
const RIVAL_HEARTBEATS_MAX = 4;
/** Two claims of a generation that are further apart were no race. The bucket was emptied, and the older cluster may be the real one. */
const CLAIM_RACE_MS_MAX = 600_000;
/** A heartbeat or a tiebreak that has failed, or has not finished, is attempted again after this long. */
const LEDGER_RETRY_MS = 1_000;
/** Maximum heartbeats, or tiebreaks, in flight. Requests to S3 time out before that, but those to a hung mount never do. */
const LEDGER_ATTEMPTS_MAX = 30;
const BUCKET_ADVICE = "Use a bucket that checks conditional writes across all regions, and never delete or restore its objects";

const SHARE = "confirm that the replicas share the discovery bucket";

export interface LedgerAgentOptions {
  readonly ledger: Ledger;
  readonly generation: Generation;
  /** The epoch in which the generation was read, if the bucket has epochs. */
  readonly epoch: string | undefined;
  readonly recoversAutomatically: boolean;
  /** Resolves once this run of the member is the one in the ledger. Until then it may be a copy, and writes nothing. */
  readonly run: Promise<MemberRun | undefined>;
  /** As in HeartbeatRecord. */
  readonly author: string;
  /** Called, possibly several times, when the cluster has been fenced or has a successor. */
  onEnded(): void;
}

export class LedgerAgent {
  /** Changes if an operator records the cluster again in a bucket that was lost. */
  generation: Generation;
  /** Bound to one epoch, and replaced when the bucket has failed over. */
  ledger: Ledger;
  readonly #options: LedgerAgentOptions;
  readonly #internals: EngineInternals;
  readonly #clock: Clock;
  readonly #wakeups: Wakeup[] = [];
  readonly #logLimiter = new LogRateLimiter();
  /** Why each activity last failed. */
  readonly #problems = new Map<string, string>();
  #isStopped = false;
  /** This replica's last heartbeat. */
  #heartbeat: (HeartbeatRecord & { readonly startedAt: number }) | undefined;
  #watch: LeaderWatch | undefined;
  #store: StoreVerifier | undefined;
  #lookAt = 0;
  /** The heartbeats of a leader that outranks this one: the last, how many there were, when that appeared, and the last look. */
  #rival: { readonly term: number; number: number; count: number; seenAt: number; lookedAt: number } | undefined;
  /** The newest heartbeat and how often this follower has found it, until it has seen its leader add one. */
  #unconfirmed: { number: number; looks: number; lookAt: number } | undefined = { number: 0, looks: 0, lookAt: 0 };
  #run: MemberRun | undefined;
  #hasLost = false;
  #checkAt: number;
  #epochAt = 0;

  /** Starts at once, because a restarted member may need the ledger to become ready. */
  constructor(internals: EngineInternals, options: LedgerAgentOptions) {
    this.generation = options.generation;
    this.ledger = new Ledger(options.ledger.bucket, options.epoch);
    this.#options = options;
    this.#internals = internals;
    this.#clock = internals.context.clock;
    this.#checkAt = this.#clock.now() + DISCOVERY_CHECK_MS;
    internals.status.onUpdate = () => this.#wakeups.forEach((wakeup) => wakeup.notify());
    this.#reportState();
    void options.run.then((run) => run && this.#start(run));
  }

  #start(run: MemberRun): void {
    this.#run = run;
    void this.#repeat("claim the tiebreaker", () => this.#claimTiebreaker());
    void this.#repeat("record a heartbeat", () => this.#recordHeartbeat());
    void this.#repeat("check the discovery bucket", () => this.#check());
    if (this.ledger.epoch !== undefined) void this.#repeat("reach the discovery database", () => this.#checkEpoch());
  }

  /** Whether the node has been stopped because a claim names another replica. */
  get hasLost(): boolean {
    return this.#hasLost;
  }

  /** Stops the node if the bucket names another winner of a tiebreak that its log relies on. Rejects as the ledger does. */
  async checkWins(): Promise<void> {
    const { ledger } = this;
    const checks = (this.#status.ledgerRequests?.wins ?? []).map(async ({ tiebreaker, winner, revision }) => {
      const recorded = await ledger.readTiebreaker(this.generation.clusterId, tiebreaker);
      if (recorded === undefined || recorded === winner) return;
      // An emptied bucket accepts a second claim too, but #readWinner() keeps anybody from using it.
      if (!(await this.#verifyLedger()) || !tiebreaker.startsWith(ledger.idOf(this.generation))) return;
      this.#onLost(
        `${ledger.url} has replaced the winner of a tiebreak, ${winner}, with ${recorded}. ${BUCKET_ADVICE}`,
        revision,
      );
    });
    await Promise.all(checks);
  }

  /** Replaces the run, because a node whose files were damaged has joined as a new member. */
  watchRun(run: MemberRun): void {
    this.#run = run;
  }

  /** Starts watching for the loss of the quorum. Until the replica is ready, discovery does that. */
  watchLeader(): void {
    void this.#repeat("look for a leader", () => this.#lookForLeader());
  }

  /** Starts probing the store. If it fails, this replica no longer lets it break a tie or fence the cluster. */
  watchStore(store: StoreVerifier): void {
    this.#store = store;
    void this.#repeat("verify the discovery bucket", () => store.poll());
  }

  onClosing(): void {
    this.#report({ kind: "closing" });
  }

  stop(): void {
    this.#isStopped = true;
    for (const wakeup of this.#wakeups) wakeup.notify();
  }

  get #status(): NodeStatus {
    return this.#internals.status.node;
  }

  /**
   * Runs a step whenever the status changes or the delay that it returned has passed. A step that sends requests
   * returns a promise. If that hangs, another attempt starts beside it, and whichever finishes has its effect.
   */
  async #repeat(action: string, step: () => number | Promise<void>): Promise<void> {
    const wakeup = new Wakeup(this.#clock);
    this.#wakeups.push(wakeup);
    let unfinished = 0;
    while (!this.#isStopped) {
      if (unfinished >= LEDGER_ATTEMPTS_MAX) {
        this.#setProblem(action, `${this.ledger.url} does not respond`);
        await wakeup.wait(LEDGER_RETRY_MS);
        continue;
      }
      const outcome = step();
      if (typeof outcome === "number") {
        if (outcome === Number.POSITIVE_INFINITY) this.#setProblem(action, undefined);
        await wakeup.wait(outcome);
        continue;
      }
      unfinished++;
      const attempt = outcome
        .finally(() => unfinished--)
        .then(
          () => this.#setProblem(action, undefined),
          (error: unknown) => {
            this.#setProblem(action, messageOf(error));
            // A later attempt may have finished the work, and then only another step clears the problem.
            wakeup.notify();
          },
        );
      await raceTimer(this.#clock, LEDGER_RETRY_MS, attempt);
      if (this.#problems.has(action)) await new Wakeup(this.#clock).wait(LEDGER_RETRY_MS);
      // The node needs a moment to react, and its next status says whether there is more to do.
      else await wakeup.wait(DISCOVERY_POLL_MS_MIN);
    }
  }

  #claimTiebreaker(): number | Promise<void> {
    const tiebreak = this.#status.ledgerRequests?.tiebreak;
    if (tiebreak === undefined || this.#store?.isFlawed === true || this.#problems.has(SHARE)) return Number.POSITIVE_INFINITY;
    return this.ledger.claimTiebreaker(this.generation.clusterId, tiebreak).then(() => this.#readWinner(tiebreak.tiebreaker));
  }

  /** A bucket that was emptied, or is not mounted, accepts a second winner. So one counts only if the ledger is still there afterward. */
  async #readWinner(tiebreaker: string): Promise<void> {
    const { ledger } = this;
    const winner = await ledger.readTiebreaker(this.generation.clusterId, tiebreaker);
    if (winner === undefined || !(await this.#isCurrent()) || !tiebreaker.startsWith(ledger.idOf(this.generation))) return;
    // That check must have been made in the tiebreaker's epoch.
    if (ledger !== this.ledger) return;
    // A mount may have returned just before that check.
    if ((await ledger.readTiebreaker(this.generation.clusterId, tiebreaker)) !== winner) return;
    if (this.#store?.isFlawed === true) return;
    this.#report({ kind: "tiebreak", tiebreaker, winner });
    const message = "the bucket has broken the tie between two voters; only the winner can continue alone";
    if (this.#logLimiter.record(tiebreaker, this.#clock.now()) > 0) this.#internals.status.log("warn", message, { winner });
  }

  #checkEpoch(): number | Promise<void> {
    const now = this.#clock.now();
    if (now < this.#epochAt) return this.#epochAt - now;
    this.#epochAt = now + DISCOVERY_POLL_MS_MAX;
    return this.ledger.bucket.readEpoch!().then((epoch) => (epoch === this.ledger.epoch ? undefined : this.#bind(epoch)));
  }

  /**
   * Restores the claims that a failover may have lost. The ledger's ID changes, so this member claims no earlier tiebreaker, and the
   * leader proposes a new one. That needs the pair's old quorum: both voters, or the winner on the old server.
   */
  async #bind(epoch: string): Promise<void> {
    const ledger = new Ledger(this.ledger.bucket, epoch);
    const { number, clusterId, address, revision, nonce, recovery } = this.generation;
    await ledger.claim(number, { clusterId, address, revision, nonce, recovery });
    if (this.#run!.number > 0) await ledger.claimRun(this.#run!);
    // This read rejects if the writes may have gone to another server.
    await ledger.readClaim(number);
    if (this.#isStopped || epoch === this.ledger.epoch) return;
    [this.ledger, this.#heartbeat, this.#checkAt] = [ledger, undefined, 0];
    const message = "the discovery database has failed over; a pair needs both voters until it has a new tiebreaker";
    this.#internals.status.log("warn", message, { url: ledger.url });
    this.#reportState();
    for (const wakeup of this.#wakeups) wakeup.notify();
  }

  #recordHeartbeat(): number | Promise<void> {
    const { role, term, ledgerRequests } = this.#status;
    if (role !== "leader" || ledgerRequests === undefined) return Number.POSITIVE_INFINITY;
    const { clusterLease, lacksClusterLease, configurationIndex } = ledgerRequests;
    // Undefined leaves the ledger's word as it is.
    const isLeased = clusterLease === "unsettled" ? undefined : clusterLease === "needed" && this.#options.recoversAutomatically;
    const last = this.#heartbeat;
    const isRecorded =
      last?.term === term &&
      !lacksClusterLease &&
      (isLeased ?? last.isLeased) === last.isLeased &&
      (configurationIndex ?? last.configurationIndex) === last.configurationIndex;
    if (this.#rival?.term !== term) this.#rival = undefined;
    const dueAt = isRecorded
      ? last.startedAt + HEARTBEAT_RECORD_INTERVAL_MS
      : (this.#rival?.lookedAt ?? -Infinity) + DISCOVERY_POLL_MS_MAX;
    const delayMs = dueAt - this.#clock.now();
    if (delayMs > 0) return delayMs;
    return this.#addHeartbeat(term, isLeased, clusterLease !== "unneeded" || this.#options.recoversAutomatically);
  }

  async #addHeartbeat(term: number, isLeased: boolean | undefined, renewsLease: boolean): Promise<void> {
    const { ledger, author, recoversAutomatically: wantsLease } = this.#options;
    const { clusterId } = this.generation;
    // A successor starts counting only when it sees this heartbeat, which is later than now.
    const startedAt = this.#clock.now();
    const configurationIndex = this.#status.ledgerRequests?.configurationIndex;
    // Without a lease at stake, a leader saves the listing by continuing from its own last number.
    const known = !renewsLease && this.#heartbeat?.term === term ? this.#heartbeat : undefined;
    this.#heartbeat = undefined;
    const [stored, durableIndexes] = await Promise.all([
      known === undefined ? ledger.listHeartbeats(clusterId) : [known.number, known.number - 1],
      this.#readDurableIndexes(),
    ]);
    const newest = known ?? (await ledger.readHeartbeat(clusterId, stored));
    if (newest?.term === "fence") return this.#options.onEnded();
    const isOutranked = newest !== undefined && (newest.term === term ? (newest.author ?? "") > author : newest.term > term);
    if (isOutranked && !(await this.#hasOutlasted(newest, term))) return;
    this.#rival = undefined;
    // A new leader does not know yet what is committed, nor what a member has that is down.
    const earlier = isOutranked ? undefined : newest;
    const heartbeat = {
      number: (newest?.number ?? 0) + 1,
      term,
      isLeased: isLeased ?? newest?.isLeased ?? false,
      author,
      configurationIndex: configurationIndex ?? earlier?.configurationIndex,
      durableIndexes: Object.fromEntries(
        durableIndexes.map(([id, index]) => [id, index || (earlier?.durableIndexes?.[id] ?? 0)]),
      ),
    };
    if (!(await ledger.addHeartbeat(clusterId, heartbeat))) return;
    if (renewsLease && !(await this.#verifyLedger())) return;
    // The node may drop the lease on this record's word. If this process was paused, it has reused a deleted number.
    if (renewsLease && !heartbeat.isLeased && (await ledger.listHeartbeats(clusterId))[0] !== heartbeat.number) return;
    this.#heartbeat = { ...heartbeat, startedAt };
    const leaseMs = renewsLease ? CLUSTER_LEASE_MS : 0;
    this.#report({ kind: "heartbeat", term, startedAt, leaseMs, isLeased: heartbeat.isLeased, wantsLease });
    // The previous one stays, so that a concurrent listing finds at least one. A leftover is harmless.
    for (const number of stored.slice(1, 4)) if (number > 0) ledger.removeHeartbeat(clusterId, number).catch(() => {});
  }

  /** They expose a copy of a member's disk that was made before this heartbeat. */
  #readDurableIndexes(): Promise<readonly (readonly [string, number])[]> {
    return this.#internals.context.calls.inspect(LEDGER_RETRY_MS).reply.then(
      ({ inspection }) => Object.entries(inspection.durableIndexes ?? {}),
      () => [],
    );
  }

  /**
   * A leader that finds a later one's heartbeat has normally been deposed. If it still has a quorum, the cluster has split, however
   * that came about. It then stops if the rival goes on, and returns true if the rival has fallen silent.
   */
  async #hasOutlasted({ number }: HeartbeatRecord, term: number): Promise<boolean> {
    const now = this.#clock.now();
    const rival = (this.#rival ??= { term, number, count: 1, seenAt: now, lookedAt: now });
    // Membership changes add heartbeats in between.
    if (number > rival.number && now >= rival.seenAt + HEARTBEAT_RECORD_INTERVAL_MS - DISCOVERY_POLL_MS_MAX)
      Object.assign(rival, { number, count: rival.count + 1, seenAt: now });
    rival.lookedAt = now;
    const isRunning = now < rival.seenAt + LEADER_SILENCE_MS;
    if (isRunning && rival.count < RIVAL_HEARTBEATS_MAX) return false;
    const { calls } = this.#internals.context;
    // This read needs a quorum, and the status arrives no later than the second response.
    const hasQuorum = await calls
      .members(LEDGER_RETRY_MS)
      .reply.then(() => calls.inspect(LEDGER_RETRY_MS).reply)
      .then(
        () => true,
        () => false,
      );
    if (!hasQuorum || this.#status.role !== "leader" || this.#status.term !== term) return false;
    if (isRunning) this.#onLost("this cluster has a second leader, probably on a copy of a data directory", undefined);
    return !isRunning;
  }

  /** A replica that uses a copy of the bucket would have a tiebreaker of its own, so both of a pair could win. */
  async #checkSharing(): Promise<void> {
    const { ledger } = this;
    const seen = this.#unconfirmed;
    // A check that fails is repeated sooner.
    if (seen === undefined || this.#clock.now() < seen.lookAt) return;
    seen.lookAt = this.#clock.now() + DISCOVERY_CHECK_MS - LEDGER_RETRY_MS;
    const isFollower = this.#status.leader !== undefined && this.#status.role !== "leader";
    const [number = 0] = await ledger.listHeartbeats(this.generation.clusterId);
    if (seen.looks > 0 && number !== seen.number) {
      this.#unconfirmed = undefined;
      return this.#setProblem(SHARE, undefined);
    }
    seen.number = number;
    seen.looks = isFollower ? seen.looks + 1 : 1;
    if ((seen.looks - 1) * DISCOVERY_CHECK_MS >= LEADER_SILENCE_MS)
      this.#setProblem(
        SHARE,
        `the leader's heartbeats do not appear in ${ledger.url}, so this replica cannot take over. Give all replicas the same bucket`,
      );
  }

  /** Also shows expired credentials before a failover needs them. */
  #check(): number | Promise<void> {
    const startedAt = this.#clock.now();
    if (startedAt < this.#checkAt) return this.#checkAt - startedAt;
    return Promise.all([this.#isCurrent(), this.checkWins(), this.#checkSharing()]).then(() => {
      this.#checkAt = Math.max(this.#checkAt, startedAt + DISCOVERY_CHECK_MS);
    });
  }

  /** Returns false if the cluster or this run has a successor. Rejects like #verifyLedger(). */
  async #isCurrent(): Promise<boolean> {
    const { ledger } = this;
    assert(this.#run !== undefined, "a member relies on the ledger only once its run is recorded there");
    const [hasSuccessor, hasTwin, isRecorded] = await Promise.all([
      ledger.has(this.generation.number + 1, "claim"),
      isSuperseded(ledger, this.#run),
      this.#verifyLedger(),
    ]);
    if (hasTwin) this.#onLost("a copy of this member's data directory has been started, and has taken its place", undefined);
    else if (hasSuccessor && isRecorded) this.#options.onEnded();
    return isRecorded && !hasSuccessor && !hasTwin;
  }

  #onLost(reason: string, revision: number | undefined, { needsOperator = false } = {}): void {
    this.#report({ kind: "lost", reason, revision, needsOperator });
    this.#hasLost = true;
    this.stop();
  }

  #lookForLeader(): number | Promise<void> {
    const { ledger, recoversAutomatically } = this.#options;
    if (this.#status.leader !== undefined) {
      this.#watch = undefined;
      return Number.POSITIVE_INFINITY;
    }
    const now = this.#clock.now();
    const isDialOnly = this.#status.peerAddress === "";
    if (this.#watch === undefined) {
      this.#lookAt = now + DISCOVERY_POLL_MS_MAX;
      this.#watch = new LeaderWatch({
        ledger,
        clusterId: this.generation.clusterId,
        clock: this.#clock,
        mayFence: (isLeased) =>
          isLeased && recoversAutomatically && !isDialOnly && this.#status.leader === undefined && this.#store?.isFlawed !== true,
        log: ({ level, message, fields }) => this.#internals.status.log(level, message, fields),
      });
    }
    if (now < this.#lookAt) return this.#lookAt - now;
    this.#lookAt = now + DISCOVERY_POLL_MS_MAX;
    if (isDialOnly)
      ledger.readAddresses(this.generation.clusterId).then(
        (addresses) => this.#report({ kind: "addresses", addresses: addresses.flatMap(withoutSocketPaths) }),
        () => {}, // The poll reports a failing bucket.
      );
    return this.#watch.poll().then((phase) => (phase === "fenced" || phase === "vacant" ? this.#options.onEnded() : undefined));
  }

  /** Returns false, and stops the node, if the generation names another cluster. Rejects if the bucket has no claim for it. */
  async #verifyLedger(): Promise<boolean> {
    const { ledger } = this;
    const { number, nonce, clusterId, revision, storedAtMs } = this.generation;
    const claim = await ledger.readClaim(number).catch((error: unknown) => {
      if (EngineError.is(error, "CORRUPT")) return undefined;
      throw error;
    });
    if (claim?.nonce === nonce) return true;
    const newest = await ledger.readNewest();
    if (claim !== undefined && claim.clusterId !== clusterId && newest?.clusterId !== clusterId) {
      const needsOperator = Math.abs((newest?.storedAtMs ?? 0) - (storedAtMs ?? 0)) > CLAIM_RACE_MS_MAX;
      const reason = `${ledger.url} has replaced this cluster, ${clusterId}, with ${claim.clusterId}. ${BUCKET_ADVICE}`;
      this.#onLost(reason, revision, { needsOperator });
      return false;
    }
    if (newest?.clusterId !== clusterId)
      throw new Error(
        `${ledger.url} has no record of cluster ${clusterId}; check that it is mounted, and that no lifecycle rule deletes its objects`,
      );
    this.generation = newest;
    this.#reportState();
    return true;
  }

  #setProblem(action: string, problem: string | undefined): void {
    if (this.#isStopped || problem === this.#problems.get(action)) return;
    if (problem === undefined) this.#problems.delete(action);
    else {
      this.#problems.set(action, problem);
      const times = this.#logLimiter.record(action, this.#clock.now());
      if (times > 0) this.#internals.status.log("warn", `failed to ${action}`, { reason: problem, times });
    }
    this.#reportState();
  }

  #reportState(): void {
    const { generation } = this;
    const [problem] = this.#problems.values();
    this.#report({ kind: "state", ledgerId: this.ledger.idOf(generation), problem, recovery: generation.recovery });
  }

  #report(report: LedgerReport): void {
    if (!this.#isStopped) this.#internals.context.calls.send({ kind: "ledgerReport", report });
  }
}

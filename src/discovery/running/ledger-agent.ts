/**
 * Sends the requests to the ledger that a running node needs (ledger-link.ts): it claims a pair's tiebreaker, has the
 * leader's heartbeats recorded (heartbeat-recorder.ts), and notices when the cluster has been fenced. ledger-tasks.ts
 * decides when.
 *
 * It also keeps reading the claims that the node relies on: of its generation, its run and its tiebreaks. A bucket that checks
 * conditions per region accepts two claims of one name, and keeps either of them later.
 */
import type { Bucket, DatabaseState } from "../../backup/buckets/bucket.ts";
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import type { LedgerReport } from "../../protocol/ledger-messages.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { NodeAccess } from "../../member/node-access.ts";
import { DISCOVERY_CHECK_MS, LEADER_SILENCE_MS, LEDGER_RETRY_MS } from "../limits.ts";
import type { Agent, AgentEvent, AgentSettings } from "./agent-messages.ts";
import { beginAttempt, createTaskState, endAttempt, LEDGER_TASKS, nextTaskStep } from "./ledger-tasks.ts";
import type { AgentPhase, LedgerTask, TaskObservations, TaskState } from "./ledger-tasks.ts";
import { HeartbeatRecorder } from "./heartbeat-recorder.ts";
import { hasEnded, LeaderWatch } from "../ledger/leader-watch.ts";
import { withoutSocketPaths, type Generation, Ledger } from "../ledger/ledger.ts";
import { isSuperseded } from "../ledger/run-claim.ts";
import { assert } from "../../core/assert.ts";

/** Two claims of a generation that are further apart were no race: the bucket was emptied, and the older may be the real one. */
const CLAIM_RACE_MS_MAX = 600_000;
const BUCKET_ADVICE = "Use a bucket that checks conditional writes across all regions, and never delete or restore its objects";
const TOO_SLOW =
  "the store is too slow for a synchronous backup; while that lasts, losing all replicas and their disks needs an operator";
const PROMISE_MADE = "this replica is the only voter; writes wait for the backup until it has a peer";
const PROMISE_WITHDRAWN = "writes no longer wait for the backup";
/** The activity under which #checkSharing() reports its problem. */
const CONFIRM_SHARING = "confirm that the replicas share the discovery bucket";
/** Each completes "failed to". */
const TASK_ACTIONS: Readonly<Record<LedgerTask, string>> = {
  tiebreak: "claim the tiebreaker",
  heartbeat: "record a heartbeat",
  claims: "check the discovery bucket",
  epoch: "reach the discovery database",
  leader: "look for a leader",
};

export class LedgerAgent implements Agent {
  /** Changes if an operator records the cluster again in a bucket that was lost. */
  generation: Generation;
  /** Bound to one epoch, and replaced when the bucket has failed over. */
  ledger: Ledger;
  readonly #internals: NodeAccess;
  readonly #emit: (event: AgentEvent) => void;
  readonly #clock: Clock;
  readonly #heartbeats: HeartbeatRecorder;
  readonly #wakeup: Wakeup;
  readonly #logLimiter = new LogRateLimiter();
  readonly #tasks: Map<LedgerTask, TaskState>;
  /** Why each activity last failed. */
  readonly #problems = new Map<string, string>();
  #settings: AgentSettings;
  #phase: AgentPhase = "unclaimed";
  #changedAt = Number.NEGATIVE_INFINITY;
  #leaderless: { readonly since: number; readonly watch: LeaderWatch } | undefined;
  /** The newest heartbeat and how often this follower has found it, until it has seen its leader add one. */
  #unconfirmed: { number: number; polls: number; pollAt: number } | undefined = { number: 0, polls: 0, pollAt: 0 };
  #database: Partial<DatabaseState> = {};

  /** Starts at once, because a restarted member may need the ledger to become ready. */
  constructor(internals: NodeAccess, bucket: Bucket, settings: AgentSettings, emit: (event: AgentEvent) => void) {
    assert(settings.generation.number >= 1, "a node runs only in a claimed generation");
    this.generation = settings.generation;
    this.ledger = new Ledger(bucket, settings.epoch);
    this.#settings = settings;
    this.#internals = internals;
    this.#emit = emit;
    this.#clock = internals.context.clock;
    this.#wakeup = new Wakeup(this.#clock);
    this.#tasks = new Map(LEDGER_TASKS.map((task) => [task, createTaskState(this.#clock.now())]));
    this.#heartbeats = new HeartbeatRecorder(internals, {
      ...settings,
      getLedger: () => this.ledger,
      verifyLedger: () => this.#verifyLedger(),
      onRecorded: (report) => this.#report(report),
      onFenced: () => emit({ kind: "ended" }),
      onLeasedElsewhere: () =>
        emit({ kind: "ended", reason: "its database has failed over, and the cluster lease is bound to the old primary" }),
      onTooSlow: () => this.#log("warn", TOO_SLOW, { url: this.ledger.url }),
      onPromiseChanged: (isSynchronous) => this.#log("info", isSynchronous ? PROMISE_MADE : PROMISE_WITHDRAWN, {}),
      getLedgerId: (ledger) => ledger.idOf(this.generation),
      onSecondLeader: () => this.#onLost("this cluster has a second leader, probably on a copy of a data directory"),
    });
    internals.status.onUpdate = () => {
      this.#changedAt = this.#clock.now();
      this.#wakeup.notify();
    };
    this.#reportState();
    this.update(settings);
    void this.#run();
  }

  update(settings: AgentSettings): void {
    if (this.#isStopped) return;
    const { run, isReady, storeFlaw } = settings;
    assert(run === undefined || run.clusterId === this.generation.clusterId, "a run belongs to the cluster of its generation");
    if (isReady && this.#phase !== "running") this.#heartbeats.onOpen();
    if (run !== undefined) this.#phase = isReady ? "running" : "starting";
    this.#settings = settings;
    this.#setProblem("verify the discovery bucket", storeFlaw);
    this.#wakeup.notify();
  }

  async checkWins(): Promise<void> {
    // The status that lists the wins arrives no later than this response.
    await this.#calls.inspect(DISCOVERY_CHECK_MS).reply;
    await this.#checkWins();
  }

  async #checkWins(): Promise<void> {
    const { ledger } = this;
    const checks = (this.#status.ledgerRequests?.wins ?? []).map(async ({ tiebreaker, winner, revision }) => {
      const recorded = await ledger.readTiebreaker(this.generation.clusterId, tiebreaker);
      if (recorded === undefined || recorded === winner) return;
      // An emptied bucket accepts a second claim too, but #readWinner() keeps anybody from using it.
      if (!(await this.#verifyLedger()) || !tiebreaker.startsWith(ledger.idOf(this.generation))) return;
      const reason = `${ledger.url} has replaced the winner of a tiebreak, ${winner}, with ${recorded}. ${BUCKET_ADVICE}`;
      this.#onLost(reason, { revision });
    });
    await Promise.all(checks);
  }

  stop(): void {
    this.#phase = "stopped";
    this.#wakeup.notify();
  }

  get #isStopped(): boolean {
    return this.#phase === "stopped";
  }

  get #isStoreFlawed(): boolean {
    return this.#settings.storeFlaw !== undefined;
  }

  get #calls(): NodeAccess["context"]["calls"] {
    return this.#internals.context.calls;
  }

  #log(...record: Parameters<NodeAccess["status"]["log"]>): void {
    const { status } = this.#internals;
    status.log(...record);
  }

  get #status(): NodeStatus {
    return this.#internals.status.node;
  }

  async #run(): Promise<void> {
    while (!this.#isStopped) {
      const observed = this.#observe();
      if (observed.isDatabase) this.#inspectDatabase();
      const wakeAt = Math.min(...LEDGER_TASKS.map((task) => this.#step(task, observed)));
      await this.#wakeup.wait(Math.min(wakeAt - observed.now, observed.isDatabase ? LEDGER_RETRY_MS : DISCOVERY_CHECK_MS));
    }
  }

  #observe(): TaskObservations {
    const now = this.#clock.now();
    const { leader, ledgerRequests } = this.#status;
    if (leader === undefined) this.#leaderless ??= { since: now, watch: this.#createLeaderWatch() };
    else this.#leaderless = undefined;
    return {
      now,
      phase: this.#phase,
      changedAt: this.#changedAt,
      needsTiebreak: ledgerRequests?.tiebreak !== undefined,
      trustsStore: !(this.#isStoreFlawed || this.#problems.has(CONFIRM_SHARING)),
      heartbeatDueAt: this.#heartbeats.dueAt,
      hasEpochs: this.ledger.epoch !== undefined,
      isDatabase: this.ledger.bucket.inspectDatabase !== undefined,
      leaderlessSince: this.#leaderless?.since,
    };
  }

  /** Returns when the task needs its next step, unless something changes before. */
  #step(task: LedgerTask, observed: TaskObservations): number {
    const step = nextTaskStep(task, this.#tasks.get(task)!, observed);
    if (step.kind === "wait") return step.until;
    if (step.kind === "run") {
      this.#attempt(task, observed.now);
      return this.#step(task, observed);
    }
    this.#setProblem(TASK_ACTIONS[task], step.kind === "unresponsive" ? `${this.ledger.url} does not respond` : undefined);
    return Number.POSITIVE_INFINITY;
  }

  #attempt(task: LedgerTask, startedAt: number): void {
    const end = (kind: "succeeded" | "failed", problem?: string): void => {
      this.#tasks.set(task, endAttempt(this.#tasks.get(task)!, kind, startedAt, this.#clock.now()));
      this.#setProblem(TASK_ACTIONS[task], problem);
      this.#wakeup.notify();
    };
    this.#tasks.set(task, beginAttempt(this.#tasks.get(task)!, startedAt));
    this.#perform(task).then(
      () => end("succeeded"),
      (error: unknown) => end("failed", messageOf(error)),
    );
  }

  #perform(task: LedgerTask): Promise<unknown> {
    assert(this.#settings.run !== undefined, "a process that may be a copy does not use the ledger");
    switch (task) {
      case "tiebreak":
        return this.#claimTiebreaker();
      case "heartbeat":
        return this.#heartbeats.record();
      case "claims":
        // This also reveals expired credentials before a failover needs them.
        return Promise.all([this.#isCurrent(), this.#checkWins(), this.#checkSharing()]);
      case "epoch":
        return this.ledger.bucket.readEpoch!().then((epoch) => (epoch === this.ledger.epoch ? undefined : this.#bind(epoch)));
      case "leader":
        return this.#lookForLeader();
    }
  }

  async #claimTiebreaker(): Promise<void> {
    const tiebreak = this.#status.ledgerRequests!.tiebreak!;
    await this.ledger.claimTiebreaker(this.generation.clusterId, tiebreak);
    await this.#readWinner(tiebreak.tiebreaker);
  }

  /** An emptied or unmounted bucket accepts a second winner, so a winner counts only if the ledger is still there afterward. */
  async #readWinner(tiebreaker: string): Promise<void> {
    const { ledger } = this;
    const winner = await ledger.readTiebreaker(this.generation.clusterId, tiebreaker);
    if (winner === undefined || !(await this.#isCurrent()) || !tiebreaker.startsWith(ledger.idOf(this.generation))) return;
    // That check must have been made in the tiebreaker's epoch.
    if (ledger !== this.ledger) return;
    // A mount may have returned just before that check.
    if ((await ledger.readTiebreaker(this.generation.clusterId, tiebreaker)) !== winner) return;
    if (this.#isStoreFlawed) return;
    this.#report({ kind: "tiebreak", tiebreaker, winner });
    /**
     * @message the store has broken the tie between two voters
     * Two replicas lost contact, and `winner` continues alone with all data. Restart or reconnect the other one.
     */
    const message = "the store has broken the tie between two voters; only the winner can continue alone";
    if (this.#logLimiter.record(tiebreaker, this.#clock.now()) > 0) this.#log("warn", message, { winner });
  }

  #inspectDatabase(): void {
    const [previous, current] = [this.#database, this.ledger.bucket.inspectDatabase!()];
    const changed = (["connectProblem", "tableAdvice", "limitation"] as const).filter((key) => current[key] !== previous[key]);
    this.#database = current;
    for (const key of changed) {
      const reason = current[key];
      if (reason !== undefined && this.#logLimiter.record(key, this.#clock.now()) > 0) this.#log("warn", reason, {});
    }
    if (changed.length > 0) this.#reportState();
  }

  /**
   * Restores the claims that a failover may have lost. The ledger's ID changes, so this member claims no earlier tiebreaker,
   * and the leader proposes a new one. That needs the pair's old quorum: both voters, or the winner on the old server.
   */
  async #bind(epoch: string): Promise<void> {
    const ledger = new Ledger(this.ledger.bucket, epoch);
    const { number, sealedIndex: _, sealedEpoch: __, storedAtMs: ___, ...claim } = this.generation;
    await ledger.claim(number, claim);
    const run = this.#settings.run!;
    if (run.number > 0) await ledger.claimRun(run);
    // This read rejects if the writes may have gone to another server.
    await ledger.readClaim(number);
    if (this.#isStopped || epoch === this.ledger.epoch) return;
    this.ledger = ledger;
    this.#heartbeats.forgetLast();
    this.#tasks.set("claims", { ...this.#tasks.get("claims")!, succeededAt: Number.NEGATIVE_INFINITY });
    /**
     * @message the discovery database has failed over
     * A PostgreSQL standby was promoted. Keep both replicas running for the few seconds that they need to adapt.
     */
    const message = "the discovery database has failed over; a pair needs both voters until it has a new tiebreaker";
    this.#log("warn", message, { url: ledger.url });
    this.#onMoved();
  }

  #onMoved(): void {
    this.#reportState();
    this.#emit({ kind: "moved", generation: this.generation, epoch: this.ledger.epoch });
  }

  /** A replica that uses a copy of the bucket would have a tiebreaker of its own, so both of a pair could win. */
  async #checkSharing(): Promise<void> {
    const { ledger } = this;
    const seen = this.#unconfirmed;
    // A check that fails is repeated sooner.
    if (seen === undefined || this.#clock.now() < seen.pollAt) return;
    seen.pollAt = this.#clock.now() + DISCOVERY_CHECK_MS - LEDGER_RETRY_MS;
    const isFollower = this.#status.leader !== undefined && this.#status.role !== "leader";
    const [number = 0] = await ledger.listHeartbeats(this.generation.clusterId);
    if (seen.polls > 0 && number !== seen.number) {
      this.#unconfirmed = undefined;
      return this.#setProblem(CONFIRM_SHARING, undefined);
    }
    seen.number = number;
    seen.polls = isFollower ? seen.polls + 1 : 1;
    if ((seen.polls - 1) * DISCOVERY_CHECK_MS >= LEADER_SILENCE_MS)
      this.#setProblem(
        CONFIRM_SHARING,
        `the leader's heartbeats do not appear in ${ledger.url}, so this replica cannot take over. ` +
          `Give all replicas the same bucket`,
      );
  }

  /** Returns false if the cluster or this run has a successor. Rejects like #verifyLedger(). */
  async #isCurrent(): Promise<boolean> {
    const { ledger } = this;
    const [hasSuccessor, hasTwin, isRecorded] = await Promise.all([
      ledger.has(this.generation.number + 1, "claim"),
      isSuperseded(ledger, this.#settings.run!),
      this.#verifyLedger(),
    ]);
    if (hasTwin) this.#onLost("a copy of this member's data directory has been started, and has taken its place");
    else if (hasSuccessor && isRecorded) this.#emit({ kind: "ended" });
    return isRecorded && !hasSuccessor && !hasTwin;
  }

  #onLost(reason: string, { revision, needsOperator = false }: { revision?: number; needsOperator?: boolean } = {}): void {
    this.#emit({ kind: "lost" });
    this.#report({ kind: "lost", reason, revision, needsOperator });
    this.stop();
  }

  #createLeaderWatch(): LeaderWatch {
    const { recoversAutomatically, synchronousForMs } = this.#settings;
    const isDialOnly = this.#status.peerAddress === "";
    return new LeaderWatch({
      getLedger: () => this.ledger,
      clusterId: this.generation.clusterId,
      clock: this.#clock,
      getFencePolicy: () => {
        const recovers = recoversAutomatically && !isDialOnly && this.#status.leader === undefined && !this.#isStoreFlawed;
        // A fence that ignored a promise would turn a complete backup into a reported loss.
        return { recovers, resumes: recovers && synchronousForMs > 0 ? "patiently" : undefined };
      },
      log: ({ level, message, fields }) => this.#log(level, message, fields),
    });
  }

  async #lookForLeader(): Promise<void> {
    const { ledger } = this;
    if (this.#status.peerAddress === "")
      ledger.readAddresses(this.generation.clusterId).then(
        (addresses) => this.#report({ kind: "addresses", addresses: addresses.flatMap(withoutSocketPaths) }),
        () => {}, // The poll reports a failing bucket.
      );
    if (hasEnded(await this.#leaderless!.watch.poll())) this.#emit({ kind: "ended" });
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
      this.#onLost(reason, { revision, needsOperator });
      return false;
    }
    if (newest?.clusterId !== clusterId)
      throw new Error(
        `${ledger.url} has no record of cluster ${clusterId}; ` +
          `check that it is mounted, and that no lifecycle rule deletes its objects`,
      );
    this.generation = newest;
    this.#onMoved();
    return true;
  }

  #setProblem(action: string, problem: string | undefined): void {
    if (this.#isStopped || problem === this.#problems.get(action)) return;
    if (problem === undefined) this.#problems.delete(action);
    else {
      this.#problems.set(action, problem);
      const times = this.#logLimiter.record(action, this.#clock.now());
      if (times > 0) this.#log("warn", `failed to ${action}`, { reason: problem, times });
    }
    this.#reportState();
  }

  #reportState(): void {
    const { generation } = this;
    const [problem] = this.#problems.values();
    const { connectProblem, tableAdvice } = this.#database;
    const ledgerId = this.ledger.idOf(generation);
    const { recoversAutomatically: wantsLease, synchronousForMs } = this.#settings;
    const policy = { wantsLease, allowsSynchronous: synchronousForMs > 0 };
    this.#report({ kind: "state", ...policy, ledgerId, problem, recovery: generation.recovery, connectProblem, tableAdvice });
  }

  #report(report: LedgerReport): void {
    if (!this.#isStopped) this.#calls.send({ kind: "ledgerReport", report });
  }
}

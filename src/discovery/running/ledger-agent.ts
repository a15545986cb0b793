/**
 * Sends the requests to the ledger that a running node needs (ledger-link.ts): it claims a pair's tiebreaker, has the
 * leader's heartbeats recorded (heartbeat-recorder.ts), and notices when the cluster has been fenced.
 *
 * It also keeps reading the claims that the node relies on: of its generation, its run and its tiebreaks. A bucket that checks
 * conditions per region accepts two claims of one name, and keeps either of them later.
 */
import type { DatabaseState } from "../../backup/buckets/bucket.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { type Clock, raceTimer, withUnrefTimers } from "../../host/time/clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import type { LedgerReport } from "../ledger-messages.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { NodeAccess } from "./node-access.ts";
import {
  DISCOVERY_CHECK_MS,
  DISCOVERY_POLL_MS_MAX,
  DISCOVERY_POLL_MS_MIN,
  LEADER_SILENCE_MS,
  LEDGER_RETRY_MS,
} from "../limits.ts";
import { HeartbeatRecorder } from "./heartbeat-recorder.ts";
import { hasEnded, LeaderWatch } from "../ledger/leader-watch.ts";
import { withoutSocketPaths, type Generation, Ledger, type MemberRun } from "../ledger/ledger.ts";
import { isSuperseded } from "../ledger/run-claim.ts";
import type { StoreVerifier } from "../ledger/store-verifier.ts";
import { assert } from "../../core/assert.ts";

/** Two claims of a generation that are further apart were no race: the bucket was emptied, and the older may be the real one. */
const CLAIM_RACE_MS_MAX = 600_000;
/** Maximum heartbeats, or tiebreaks, in flight. Requests to S3 time out before that, but those to a hung mount never do. */
const LEDGER_ATTEMPTS_MAX = 30;
/** An attempt counts as hung after twice as long as the last one took, but at most this long. */
const LEDGER_PATIENCE_MS_MAX = 20_000;
const BUCKET_ADVICE = "Use a bucket that checks conditional writes across all regions, and never delete or restore its objects";
const TOO_SLOW =
  "the store is too slow for a synchronous backup; from now on, losing all replicas and their disks needs an operator";
/** The activity under which #checkSharing() reports its problem. */
const CONFIRM_SHARING = "confirm that the replicas share the discovery bucket";

export interface LedgerAgentOptions {
  readonly ledger: Ledger;
  readonly generation: Generation;
  /** The epoch in which the generation was read, if the bucket has epochs. */
  readonly epoch: string | undefined;
  readonly recoversAutomatically: boolean;
  /** As in BackupOptions, or 0 without a backup. */
  readonly synchronousForMs: number;
  /** Resolves once this run of the member is the one in the ledger. Until then it may be a copy, and writes nothing. */
  readonly run: Promise<MemberRun | undefined>;
  /** As in HeartbeatRecord. */
  readonly author: string;
  /** Set if an earlier agent of this node has found that the store must not break a tie. */
  readonly distrustsStore?: boolean;
  /** Called, possibly several times, when the cluster has been fenced or has a successor, or for another `reason`. */
  onEnded(reason?: string): void;
}

/** What an agent on another thread needs to continue, as plain data. */
export type LedgerAgentState = Omit<LedgerAgentOptions, "ledger" | "run" | "onEnded"> & { readonly run: MemberRun };

export class LedgerAgent {
  /** Changes if an operator records the cluster again in a bucket that was lost. */
  generation: Generation;
  /** Bound to one epoch, and replaced when the bucket has failed over. */
  ledger: Ledger;
  readonly #options: LedgerAgentOptions;
  readonly #internals: NodeAccess;
  readonly #clock: Clock;
  readonly #heartbeats: HeartbeatRecorder;
  readonly #wakeups: Wakeup[] = [];
  readonly #logLimiter = new LogRateLimiter();
  /** Why each activity last failed. */
  readonly #problems = new Map<string, string>();
  #isStopped = false;
  #watch: LeaderWatch | undefined;
  #store: StoreVerifier | undefined;
  /** When a replica without a leader next reads the heartbeats. */
  #pollAt = 0;
  /** The newest heartbeat and how often this follower has found it, until it has seen its leader add one. */
  #unconfirmed: { number: number; polls: number; pollAt: number } | undefined = { number: 0, polls: 0, pollAt: 0 };
  #run: MemberRun | undefined;
  #hasLost = false;
  #checkAt: number;
  #epochCheckAt = 0;
  #database: Partial<DatabaseState> = {};

  /** Starts at once, because a restarted member may need the ledger to become ready. */
  constructor(internals: NodeAccess, options: LedgerAgentOptions) {
    assert(options.generation.number >= 1, "a node runs only in a claimed generation");
    this.generation = options.generation;
    this.ledger = new Ledger(options.ledger.bucket, options.epoch);
    this.#options = options;
    this.#internals = internals;
    this.#clock = internals.context.clock;
    this.#checkAt = this.#clock.now() + DISCOVERY_CHECK_MS;
    this.#heartbeats = new HeartbeatRecorder(internals, {
      getLedger: () => this.ledger,
      generation: options.generation,
      author: options.author,
      recoversAutomatically: options.recoversAutomatically,
      synchronousForMs: options.synchronousForMs,
      verifyLedger: () => this.#verifyLedger(),
      onRecorded: (report) => this.#report(report),
      onFenced: () => options.onEnded(),
      onLeasedElsewhere: () => options.onEnded("its database has failed over, and the cluster lease is bound to the old primary"),
      onTooSlow: () => this.#log("warn", TOO_SLOW, { url: this.ledger.url }),
      onAsynchronous: () => this.#log("info", "the cluster has started up; writes no longer wait for the backup", {}),
      onSecondLeader: () => this.#onLost("this cluster has a second leader, probably on a copy of a data directory"),
    });
    internals.status.onUpdate = () => this.#wakeups.forEach((wakeup) => wakeup.notify());
    this.#reportState();
    void options.run.then((run) => run && this.#start(run));
  }

  #start(run: MemberRun): void {
    this.#run = run;
    void this.#repeat("claim the tiebreaker", () => this.#claimTiebreaker());
    void this.#repeat("record a heartbeat", () => this.#heartbeats.poll());
    void this.#repeat("check the discovery bucket", () => this.#check());
    if (this.ledger.epoch !== undefined) void this.#repeat("reach the discovery database", () => this.#checkEpoch());
    if (this.ledger.bucket.inspectDatabase !== undefined)
      void this.#repeat("inspect the database", () => this.#inspectDatabase());
  }

  /** Returns undefined while this process may be a copy of the member. */
  exportState(): LedgerAgentState | undefined {
    const { recoversAutomatically, synchronousForMs, author } = this.#options;
    const current = { generation: this.generation, epoch: this.ledger.epoch, distrustsStore: this.#distrustsStore };
    return this.#run && { recoversAutomatically, synchronousForMs, author, ...current, run: this.#run };
  }

  get #distrustsStore(): boolean {
    return this.#options.distrustsStore === true || this.#store?.isFlawed === true || this.#problems.has(CONFIRM_SHARING);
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
      const reason = `${ledger.url} has replaced the winner of a tiebreak, ${winner}, with ${recorded}. ${BUCKET_ADVICE}`;
      this.#onLost(reason, { revision });
    });
    await Promise.all(checks);
  }

  /** Replaces the run, because a node whose files were damaged has joined as a new member. */
  watchRun(run: MemberRun): void {
    assert(run.clusterId === this.generation.clusterId, "a run belongs to the cluster of its generation");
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

  onOpen(): void {
    this.#heartbeats.onOpen();
  }

  onClosing(): void {
    this.#report({ kind: "closing" });
  }

  stop(): void {
    this.#isStopped = true;
    for (const wakeup of this.#wakeups) wakeup.notify();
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

  /**
   * Runs a step whenever the status changes or the delay that it returned has passed. A step that sends requests
   * returns a promise. If that hangs, another attempt starts beside it, and whichever finishes has its effect. With a
   * database, that one would only wait for the same connection.
   */
  async #repeat(action: string, step: () => number | Promise<void>): Promise<void> {
    const wakeup = new Wakeup(this.#clock);
    this.#wakeups.push(wakeup);
    let unfinished = 0;
    // On a slow store, overlapping heartbeats would each keep the previous one from being confirmed as the newest.
    let patienceMs = LEDGER_RETRY_MS;
    while (!this.#isStopped) {
      if (unfinished >= LEDGER_ATTEMPTS_MAX) {
        this.#setProblem(action, `${this.ledger.url} does not respond`);
        await wakeup.wait(LEDGER_RETRY_MS);
        continue;
      }
      const outcome = step();
      if (typeof outcome === "number") {
        if (outcome === Number.POSITIVE_INFINITY) {
          this.#setProblem(action, undefined);
          patienceMs = LEDGER_RETRY_MS;
        }
        await wakeup.wait(outcome);
        continue;
      }
      unfinished++;
      const startedAt = this.#clock.now();
      const attempt = outcome
        .finally(() => unfinished--)
        .then(
          () => {
            this.#setProblem(action, undefined);
            patienceMs = Math.min(LEDGER_PATIENCE_MS_MAX, Math.max(LEDGER_RETRY_MS, 2 * (this.#clock.now() - startedAt)));
          },
          (error: unknown) => {
            this.#setProblem(action, messageOf(error));
            // A later attempt may have finished the work, and then only another step clears the problem.
            wakeup.notify();
          },
        );
      await (this.ledger.bucket.inspectDatabase === undefined
        ? raceTimer(withUnrefTimers(this.#clock), patienceMs, attempt)
        : attempt);
      if (this.#problems.has(action)) await new Wakeup(this.#clock).wait(LEDGER_RETRY_MS);
      // The node needs a moment to react, and its next status says whether there is more to do.
      else await wakeup.wait(DISCOVERY_POLL_MS_MIN);
    }
  }

  #claimTiebreaker(): number | Promise<void> {
    const tiebreak = this.#status.ledgerRequests?.tiebreak;
    if (tiebreak === undefined || this.#distrustsStore) return Number.POSITIVE_INFINITY;
    assert(this.#run !== undefined, "a process that may be a copy claims no tiebreaker");
    return this.ledger.claimTiebreaker(this.generation.clusterId, tiebreak).then(() => this.#readWinner(tiebreak.tiebreaker));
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
    if (this.#store?.isFlawed === true) return;
    this.#report({ kind: "tiebreak", tiebreaker, winner });
    const message = "the store has broken the tie between two voters; only the winner can continue alone";
    if (this.#logLimiter.record(tiebreaker, this.#clock.now()) > 0) this.#log("warn", message, { winner });
  }

  #checkEpoch(): number | Promise<void> {
    const now = this.#clock.now();
    if (now < this.#epochCheckAt) return this.#epochCheckAt - now;
    this.#epochCheckAt = now + DISCOVERY_POLL_MS_MAX;
    return this.ledger.bucket.readEpoch!().then((epoch) => (epoch === this.ledger.epoch ? undefined : this.#bind(epoch)));
  }

  #inspectDatabase(): number {
    const [previous, current] = [this.#database, this.ledger.bucket.inspectDatabase!()];
    const changed = (["connectProblem", "tableAdvice", "limitation"] as const).filter((key) => current[key] !== previous[key]);
    this.#database = current;
    for (const key of changed) {
      const reason = current[key];
      if (reason !== undefined && this.#logLimiter.record(key, this.#clock.now()) > 0) this.#log("warn", reason, {});
    }
    if (changed.length > 0) this.#reportState();
    return LEDGER_RETRY_MS;
  }

  /**
   * Restores the claims that a failover may have lost. The ledger's ID changes, so this member claims no earlier tiebreaker,
   * and the leader proposes a new one. That needs the pair's old quorum: both voters, or the winner on the old server.
   */
  async #bind(epoch: string): Promise<void> {
    const ledger = new Ledger(this.ledger.bucket, epoch);
    const { number, sealedIndex: _, sealedEpoch: __, storedAtMs: ___, ...claim } = this.generation;
    await ledger.claim(number, claim);
    if (this.#run!.number > 0) await ledger.claimRun(this.#run!);
    // This read rejects if the writes may have gone to another server.
    await ledger.readClaim(number);
    if (this.#isStopped || epoch === this.ledger.epoch) return;
    this.ledger = ledger;
    this.#heartbeats.forgetLast();
    this.#checkAt = 0;
    const message = "the discovery database has failed over; a pair needs both voters until it has a new tiebreaker";
    this.#log("warn", message, { url: ledger.url });
    this.#reportState();
    for (const wakeup of this.#wakeups) wakeup.notify();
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

  /** Reads the claims that the node relies on. This also reveals expired credentials before a failover needs them. */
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
    if (hasTwin) this.#onLost("a copy of this member's data directory has been started, and has taken its place");
    else if (hasSuccessor && isRecorded) this.#options.onEnded();
    return isRecorded && !hasSuccessor && !hasTwin;
  }

  #onLost(reason: string, { revision, needsOperator = false }: { revision?: number; needsOperator?: boolean } = {}): void {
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
      this.#pollAt = now + DISCOVERY_POLL_MS_MAX;
      this.#watch = new LeaderWatch({
        getLedger: () => this.ledger,
        clusterId: this.generation.clusterId,
        clock: this.#clock,
        getFencePolicy: () => ({
          recovers: recoversAutomatically && !isDialOnly && this.#status.leader === undefined && this.#store?.isFlawed !== true,
        }),
        log: ({ level, message, fields }) => this.#log(level, message, fields),
      });
    }
    if (now < this.#pollAt) return this.#pollAt - now;
    this.#pollAt = now + DISCOVERY_POLL_MS_MAX;
    if (isDialOnly)
      ledger.readAddresses(this.generation.clusterId).then(
        (addresses) => this.#report({ kind: "addresses", addresses: addresses.flatMap(withoutSocketPaths) }),
        () => {}, // The poll reports a failing bucket.
      );
    return this.#watch.poll().then((phase) => (hasEnded(phase) ? this.#options.onEnded() : undefined));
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
    this.#reportState();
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
    this.#report({ kind: "state", ledgerId, problem, recovery: generation.recovery, connectProblem, tableAdvice });
  }

  #report(report: LedgerReport): void {
    if (!this.#isStopped) this.#calls.send({ kind: "ledgerReport", report });
  }
}

/**
 * A node that was opened through discovery. It keeps the ledger's addresses current, dismisses the node if
 * the cluster goes on without it, and leaves or seals the cluster when the node closes. replica-state.ts has its lifecycle.
 */
import type { Bucket } from "../../backup/buckets/bucket.ts";
import type { FlushOptions } from "../../backup/upload/upload-term.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import { EngineError, messageOf, spellerOf } from "../../errors.ts";
import { type Clock, raceTimer } from "../../host/time/clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { Departure, RunningNode } from "../../member/running-node.ts";
import { DISCOVERY_CHECK_MS, DISCOVERY_POLL_MS_MIN, DISCOVERY_PRUNE_INTERVAL_MS } from "../limits.ts";
import type { Agent, AgentEvent, AgentSettings } from "./agent-messages.ts";
import { AgentProxy } from "./agent-thread.ts";
import { LedgerAgent } from "./ledger-agent.ts";
import { INITIAL_REPLICA_STATE, stepReplica, type ReplicaAction, type ReplicaEvent } from "./replica-state.ts";
import type { Generation, Ledger, MemberRun } from "../ledger/ledger.ts";
import type { DeparturePlan } from "./exit-departure.ts";
import { isOnlyVoter, MemberDeparture } from "./member-departure.ts";
import { describeUnsealedExit } from "./unsealed-exit.ts";
import { deleteResumedTimelines, pruneSealedTimelines } from "./sealed-timelines.ts";
import type { StoreVerifier } from "../ledger/store-verifier.ts";
import { assert } from "../../core/assert.ts";

/** How long a successor waits for its first base before it serves. A larger base takes longer, but has been started by then. */
const DISCOVERY_FIRST_BASE_WAIT_MS = 1_000;
/** How long it then waits for the deletion of a failed start's timeline, which begins with the base. */
const DISCOVERY_DELETE_WAIT_MS = 500;

export interface ReplicaContext extends Pick<AgentSettings, "epoch" | "recoversAutomatically" | "author"> {
  readonly run: Promise<AgentSettings["run"]>;
  readonly node: NodeOptions;
  /** Undefined with DNS and no backup. */
  readonly ledger: Ledger | undefined;
  readonly store: StoreVerifier | undefined;
  readonly generation: Generation | undefined;
  /** Uploads what the closed node's disk has beyond the backup. Never rejects. */
  offerCopy(): Promise<void>;
  readonly backup: { readonly bucket: Bucket; readonly retentionMs: number; readonly synchronousForMs: number } | undefined;
}

export class Replica implements Departure {
  readonly node: RunningNode;
  /** Called when the node has closed, and the stores are no longer needed. */
  onStopped: (() => void) | undefined;
  readonly #context: ReplicaContext;
  readonly #clock: Clock;
  readonly #wakeup: Wakeup;
  readonly #agent: Agent | undefined;
  readonly #departure: MemberDeparture;
  #state = INITIAL_REPLICA_STATE;
  /** Undefined without a ledger. */
  #agentSettings: AgentSettings | undefined;
  /** Identifies the configuration whose addresses this member has written, and the ledger that has them. */
  #published = "";
  #pruneAt = 0;
  #firstBase: Promise<boolean> | undefined;
  readonly #logLimiter = new LogRateLimiter();

  constructor(running: RunningNode, context: ReplicaContext) {
    this.node = running;
    this.#context = context;
    this.#clock = this.node.context.clock;
    this.#wakeup = new Wakeup(this.#clock);
    running.departure = this;
    const { ledger, generation, backup, node } = context;
    const { settings } = this.node.context;
    this.#departure = new MemberDeparture(this.node, {
      ledger,
      getGeneration: () => this.#agentSettings!.generation,
      flush: backup && ((options) => this.#flush(options)),
      address: node.peer!.advertise,
      electionTimeoutMs: node.electionTimeoutMs,
      callTimeoutMs: settings.timeoutMs,
      isStarted: () => this.#state.wasReady,
      isStopped: () => this.#isStopped,
    });
    assert((ledger === undefined) === (generation === undefined), "a replica has a generation exactly if it has a ledger");
    if (ledger === undefined || generation === undefined) return;
    const { epoch, recoversAutomatically, author } = context;
    const fixed = { recoversAutomatically, author, synchronousForMs: backup?.synchronousForMs ?? 0 };
    this.#agentSettings = { ...fixed, generation, epoch, run: undefined, isReady: false, storeFlaw: undefined };
    const onEvent = (event: AgentEvent): void => this.#onAgentEvent(event);
    const thread = running.backup?.thread;
    this.#agent =
      thread !== undefined
        ? new AgentProxy(thread, this.#agentSettings, onEvent)
        : new LedgerAgent(this.node, ledger.bucket, this.#agentSettings, onEvent);
    void context.run.then((run) => this.#updateAgent({ run }));
  }

  #step(event: ReplicaEvent): ReplicaAction {
    const [state, action] = stepReplica(this.#state, event);
    this.#state = state;
    return action;
  }

  get #isStopped(): boolean {
    return this.#state.phase === "stopped";
  }

  #flush(options: FlushOptions | undefined): Promise<boolean> {
    return this.node.backup?.flush(options) ?? Promise.resolve(false);
  }

  #updateAgent(change: Partial<AgentSettings>): void {
    this.#agentSettings &&= { ...this.#agentSettings, ...change };
    this.#agent?.update(this.#agentSettings!);
  }

  #onAgentEvent(event: AgentEvent): void {
    /**
     * @message its cluster had no leader for too long, and is being replaced
     * Another replica has fenced this one's cluster. This replica joins the successor by itself.
     */
    if (event.kind === "moved") this.#updateAgent({ generation: event.generation, epoch: event.epoch });
    else if (event.kind === "lost") this.#step("lost");
    else this.#close("ended", event.reason ?? "its cluster had no leader for too long, and is being replaced");
  }

  get status(): NodeStatus {
    return this.node.status.node;
  }

  get #members(): NodeStatus["members"]["members"] {
    return this.status.members.members;
  }

  /** By the configuration that this member knows. */
  get isVoter(): boolean {
    return this.#members.some(({ id, role }) => id === this.node.memberId && role === "voter");
  }

  /** Whether this member had begun to leave before it restarted, or has replaced one that had. */
  get hasResigned(): boolean {
    const self = this.#members.find(({ id }) => id === this.node.memberId);
    const { state } = this.status;
    const { node } = this.#context;
    return state.kind === "ready" && self?.role === "learner" && !self.promotable && !node.staysLearner;
  }

  /** If the node has lost a tiebreak while it was down, resolves only once it has failed. Rejects as the ledger does. */
  async checkWins(): Promise<void> {
    await this.#agent?.checkWins();
    if (this.#state.standing === "lost") for await (const { kind } of this.node.watchState()) if (kind === "failed") return;
  }

  /** Whether this member leads, and commits only what the backup has. */
  get isBackupSynchronous(): boolean {
    return this.status.ledgerRequests?.isBackupSynchronous === true;
  }

  /** Resolves with whether the backup has a base, or with undefined if that takes a while. It can be called again then. */
  async waitForFirstBase(): Promise<boolean | undefined> {
    this.#firstBase ??= this.#flush({ isUrgent: false }).finally(() => (this.#firstBase = undefined));
    return await raceTimer(this.#clock, DISCOVERY_FIRST_BASE_WAIT_MS, this.#firstBase);
  }

  /** Called once the backup of a cluster that this replica has claimed has a base. */
  async onFirstBase(): Promise<void> {
    const { ledger, backup, generation } = this.#context;
    if (generation?.isResumed !== true || !Number.isFinite(backup!.retentionMs)) return;
    // The application may crash as soon as it runs.
    const deleting = deleteResumedTimelines(ledger!, backup!.bucket, generation.number);
    await raceTimer(
      this.#clock,
      DISCOVERY_DELETE_WAIT_MS,
      this.#warnOnFailure("delete the timeline of a failed start", deleting),
    );
  }

  /** Starts the background work of a ready replica, whose run this is. */
  start(run: MemberRun): void {
    if (this.#step("ready") !== "start") return;
    // A node whose files were damaged has joined as a new member, with another run.
    this.#updateAgent({ run, isReady: true });
    void this.#run();
    if (this.node.state.kind === "removed") this.onRemoved();
  }

  onClosing(): void {
    if (this.#agent === undefined || this.#isStopped) return;
    const { calls } = this.node.context;
    calls.send({ kind: "ledgerReport", report: { kind: "closing" } });
  }

  stop(): void {
    this.#step("stopped");
    this.#wakeup.notify();
    this.#agent?.stop();
  }

  planExit(): DeparturePlan | undefined {
    const agent = this.#agentSettings;
    const mayBeCopy = agent !== undefined && agent.run === undefined;
    if (mayBeCopy || this.#departure.isComplete || this.#state.standing !== "member") return undefined;
    this.onClosing();
    const { peer, electionTimeoutMs } = this.#context.node;
    return { agent, address: peer!.advertise, electionTimeoutMs, isStarted: this.#state.wasReady };
  }

  describeFailedExit(reason: string): string | undefined {
    return describeUnsealedExit(this.status, reason, this.#context);
  }

  async leave(timeoutMs: number): Promise<string | undefined> {
    if (this.#step("leave") !== "leave" || this.node.clusterId === "") return undefined;
    if (await this.#departure.leave(timeoutMs)) return undefined;
    const { settings } = this.node.context;
    const option = spellerOf(settings)("closeTimeoutMs");
    const reason =
      this.#departure.failure ?? `not finished within ${option} (${settings.closeTimeoutMs} ms, set with D_ENGINE_CLOSE_TIMEOUT)`;
    const isLast = isOnlyVoter(this.status);
    if (isLast && this.#context.backup !== undefined) throw await reportSealFailure(this.node, reason);
    /**
     * @message the last replica is stopping without a sealed backup
     * The last writes may be only in the data directory, so keep it. See docs/troubleshooting.md#the-backup-was-not-sealed.
     */
    /**
     * @message failed to leave the cluster
     * @message this replica is exiting without handing over its vote
     * The other replicas did not respond in time, and treat the stop as a crash. Keep this data directory until the doctor
     * shows that they have a leader.
     */
    const message = isLast
      ? "the last replica is stopping without a sealed backup; the next start needs this data directory"
      : "failed to leave the cluster";
    this.node.status.log("warn", message, { reason });
    return reason;
  }

  /** Completes the seal of an earlier process. See MemberDeparture.finishSeal(). */
  async finishSeal(options: FlushOptions): Promise<void> {
    const { settings } = this.node.context;
    await raceTimer(this.#clock, settings.timeoutMs, this.node.waitReady());
    await this.#departure.finishSeal(options);
  }

  /** Until the replica is ready, startup finds that out by itself. */
  onRemoved(): void {
    if (this.#state.wasReady) this.#close("dismissed", "it was removed from its cluster");
  }

  /** Offers the copy at once, because the disk may vanish with this process. */
  async onClosed(): Promise<void> {
    // Until the replica is ready, startup offers it.
    if (this.#state.standing === "ended" && this.#state.wasReady) await this.#context.offerCopy();
    this.onStopped?.();
  }

  #close(event: "ended" | "dismissed", reason: string): void {
    if (this.#step(event) !== "close") return;
    // A seal removes all learners, which is routine for a replica that is meant to stay one.
    const isRoutine = event === "dismissed" && (this.#context.node.staysLearner || !this.#state.wasReady);
    /**
     * @message this replica will rejoin, because
     * The replica's cluster has ended, or has removed it. It loses its locks, and joins again without your help.
     */
    this.node.status.log(isRoutine ? "info" : "error", `this replica will rejoin, because ${reason}`, {});
    this.node.dismiss(reason);
  }

  async #run(): Promise<void> {
    const { ledger, node } = this.#context;
    if (ledger === undefined) return;
    this.#probeStoreIfDue();
    // The leader publishes this address later if that fails.
    await this.#warnOnFailure("publish this replica's address", ledger.addAddress(this.node.clusterId, node.peer!.advertise));
    for (;;) {
      await this.#wakeup.wait(DISCOVERY_CHECK_MS);
      if (this.#state.phase !== "running" || this.#state.standing !== "member") return;
      this.#probeStoreIfDue();
      const { number } = this.#agentSettings!.generation;
      await this.#warnOnFailure("check or update the discovery bucket", this.#checkSealAndPublish(ledger, number));
      // Deleting can take long, and must not delay the next check.
      void this.#warnOnFailure("delete the timelines of earlier clusters", this.#pruneIfDue(ledger, number));
    }
  }

  #probeStoreIfDue(): void {
    const probing = this.#context.store!.poll();
    if (typeof probing !== "number") probing.catch((error: unknown) => this.#updateAgent({ storeFlaw: messageOf(error) }));
  }

  async #warnOnFailure(action: string, request: Promise<void>): Promise<void> {
    try {
      await request;
    } catch (error) {
      const times = this.#isStopped ? 0 : this.#logLimiter.record(action, this.#clock.now());
      if (times > 0) this.node.status.log("warn", `failed to ${action}`, { reason: messageOf(error), times });
    }
  }

  async #pruneIfDue(ledger: Ledger, current: number): Promise<void> {
    const { backup } = this.#context;
    if (backup === undefined || !Number.isFinite(backup.retentionMs)) return;
    if (this.#isStopped || !this.node.isLeader() || this.#clock.now() < this.#pruneAt) return;
    this.#pruneAt = this.#clock.now() + DISCOVERY_PRUNE_INTERVAL_MS;
    const horizonMs = this.#clock.wallNow() - backup.retentionMs;
    const timelines = await pruneSealedTimelines(ledger, backup.bucket, { current, horizonMs });
    if (timelines > 0) this.node.status.log("info", "deleted expired timelines of earlier clusters", { timelines });
  }

  /** A leaderless member closes if its cluster was sealed. The leader keeps the members' addresses in the ledger current. */
  async #checkSealAndPublish(ledger: Ledger, number: number): Promise<void> {
    if (this.status.leader === undefined && (await ledger.has(number, "seal")))
      return this.#close("dismissed", "its cluster was sealed");
    const { clusterId, members } = this.status;
    const { generation, epoch } = this.#agentSettings!;
    const version = `${generation.nonce} ${epoch} ${members.index}`;
    if (!this.node.isLeader() || version === this.#published) return;
    const current = members.members.map(({ peerAddress }) => peerAddress).filter((address) => address !== "");
    const published = await ledger.readAddresses(clusterId);
    for (const address of current) if (!published.includes(address)) await ledger.addAddress(clusterId, address);
    for (const address of published) if (!current.includes(address)) await ledger.removeAddress(clusterId, address);
    this.#published = version;
  }
}

/** Logs why the last replica has stopped without a sealed backup, and returns the error for close(). Never rejects. */
async function reportSealFailure({ context, status }: RunningNode, reason: string): Promise<EngineError> {
  const inspect = async (): Promise<string | undefined> => {
    const { inspection } = await context.calls.inspect(DISCOVERY_POLL_MS_MIN).reply;
    return inspection.backup?.error;
  };
  const backupError = await raceTimer(context.clock, DISCOVERY_POLL_MS_MIN, inspect()).catch(() => undefined);
  const reasons = backupError === undefined ? reason : `${reason}; ${backupError}`;
  const message =
    "failed to seal the backup; keep this data directory and start a replica with it, or the last writes may be lost";
  status.log("error", message, { reason: reasons });
  // A request that is still in flight may yet complete the seal.
  return new EngineError("UNAVAILABLE", `${message}: ${reasons}`, { reason: "unsealed" }, { mayHaveApplied: true });
}

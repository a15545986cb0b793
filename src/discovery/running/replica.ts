/**
 * An engine that was opened through discovery. It keeps the ledger's addresses current, closes the engine if
 * the cluster goes on without it, and leaves or seals the cluster when the engine closes
 * (docs/decisions/091-seal-with-a-configuration-entry.md).
 */
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { hedge } from "../../backup/hedge.ts";
import type { SealTemplate } from "../../backup/upload/exit-seal.ts";
import type { FlushOptions } from "../../backup/upload/upload-term.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { type Clock, raceTimer } from "../../host/time/clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { isDialOnly, type NodeOptions } from "../../node/context/node-options.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import { EmbeddedEngine, type Departure } from "../../engine/embedded-engine.ts";
import { internalsOf, type EngineInternals } from "../../engine/engine-internals.ts";
import { DISCOVERY_CHECK_MS, DISCOVERY_POLL_MS_MIN } from "../limits.ts";
import { LedgerAgent, type LedgerAgentOptions } from "./ledger-agent.ts";
import type { Generation, Ledger, MemberRun } from "../ledger/ledger.ts";
import { deleteResumedTimelines, pruneSealedTimelines } from "./sealed-timelines.ts";
import type { StoreVerifier } from "../ledger/store-verifier.ts";
import { assert } from "../../core/assert.ts";

/** How often the leader looks for expired timelines of earlier clusters, at three requests for each that is retained. */
const DISCOVERY_PRUNE_INTERVAL_MS = 21_600_000;
/** How long a successor waits for its first base before it serves. A larger base takes longer, but has been started by then. */
const DISCOVERY_FIRST_BASE_WAIT_MS = 1_000;
/** How long it then waits for the deletion of a failed start's timeline, which begins with the base. */
const DISCOVERY_DELETE_WAIT_MS = 500;
/** How long an uncaught exception may wait for the replica to hand over its vote or seal. The application runs on meanwhile. */
const DISCOVERY_RESIGN_MS_MAX = 5_000;

export interface ReplicaContext extends Pick<LedgerAgentOptions, "epoch" | "recoversAutomatically" | "run" | "author"> {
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
  readonly engine: EmbeddedEngine;
  /** Called when the engine has ended. */
  onStopped: (() => void) | undefined;
  /** If set, called just before the engine closes because the cluster has ended, so that its successor can be joined. */
  onSucceeded: (() => void) | undefined;
  readonly #context: ReplicaContext;
  readonly #internals: EngineInternals;
  readonly #clock: Clock;
  readonly #wakeup: Wakeup;
  readonly #agent: LedgerAgent | undefined;
  #isStarted = false;
  #isStopped = false;
  #isLeaving = false;
  #hasSealed = false;
  /** Whether the cluster has been fenced or has a successor. */
  #hasEnded = false;
  /** Identifies the configuration whose addresses this member has written, and the ledger that has them. */
  #published = "";
  #pruneAt = 0;
  #firstBase: Promise<boolean> | undefined;
  readonly #logLimiter = new LogRateLimiter();

  constructor(engine: EmbeddedEngine, context: ReplicaContext) {
    this.engine = engine;
    this.#context = context;
    this.#internals = internalsOf(engine)!;
    this.#clock = this.#internals.context.clock;
    this.#wakeup = new Wakeup(this.#clock);
    EmbeddedEngine.setDeparture(engine, this);
    const { ledger, generation } = context;
    assert((ledger === undefined) === (generation === undefined), "a replica has a generation exactly if it has a ledger");
    if (ledger === undefined || generation === undefined) return;
    this.#agent = new LedgerAgent(this.#internals, {
      ...context,
      ledger,
      generation,
      synchronousForMs: context.backup?.synchronousForMs ?? 0,
      onEnded: (reason) => this.#onEnded(reason),
    });
    EmbeddedEngine.addCloseHooks(engine, { onClosing: () => this.onClosing(), onClosed: () => this.#onClosed() });
  }

  get status(): NodeStatus {
    return this.#internals.status.node;
  }

  get #members(): NodeStatus["members"]["members"] {
    const { members } = this.status;
    return members.members;
  }

  #log(...record: Parameters<EngineInternals["status"]["log"]>): void {
    const { status } = this.#internals;
    status.log(...record);
  }

  /** By the configuration that this member knows. */
  get isVoter(): boolean {
    return this.#members.some(({ id, role }) => id === this.engine.memberId && role === "voter");
  }

  /** Whether this member had begun to leave before it restarted, or has replaced one that had. */
  get hasResigned(): boolean {
    const self = this.#members.find(({ id }) => id === this.engine.memberId);
    const { state } = this.status;
    const { node } = this.#context;
    return state.kind === "ready" && self?.role === "learner" && !self.promotable && !node.staysLearner;
  }

  /** Whether the cluster no longer depends on what this replica does, because it has ended or has gone on without it. */
  get isDone(): boolean {
    return this.#hasSealed || this.#hasEnded || this.#agent?.hasLost === true || this.status.state.kind === "removed";
  }

  /** Undefined without a backup. */
  get sealTemplate(): SealTemplate | undefined {
    return this.#context.backup && this.#agent?.ledger.describeSeal(this.#agent.generation.number);
  }

  /** If the node has lost a tiebreak while it was down, resolves only once it has failed. Rejects as the ledger does. */
  async checkWins(): Promise<void> {
    if (this.#agent === undefined) return;
    // The status that lists its wins arrives no later than this response.
    const { calls } = this.#internals.context;
    await calls.inspect(DISCOVERY_CHECK_MS).reply;
    await this.#agent.checkWins();
    if (this.#agent.hasLost) for await (const { kind } of this.engine.watchState()) if (kind === "failed") return;
  }

  /** Whether this member leads, and commits only what the backup has. */
  get isBackupSynchronous(): boolean {
    return this.status.ledgerRequests?.isBackupSynchronous === true;
  }

  /** Resolves with whether the backup has a base, or with undefined if that takes a while. It can be called again then. */
  async waitForFirstBase(): Promise<boolean | undefined> {
    this.#firstBase ??= EmbeddedEngine.flushBackup(this.engine, { isUrgent: false }).finally(() => (this.#firstBase = undefined));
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
    assert(!this.#isStarted, "the background work of a replica starts once");
    this.#isStarted = true;
    this.#agent?.onOpen();
    this.#agent?.watchRun(run);
    this.#agent?.watchLeader();
    this.#agent?.watchStore(this.#context.store!);
    void this.#run();
    void this.#closeOnRemoval();
  }

  onClosing(): void {
    this.#agent?.onClosing();
  }

  stop(): void {
    this.#isStopped = true;
    this.#wakeup.notify();
    this.#agent?.stop();
    // The offer of a copy still needs the buckets.
    if (!this.#hasEnded) this.onStopped?.();
  }

  resign(): Promise<void> | undefined {
    if (this.#agent === undefined || this.#isLeaving || this.#context.node.staysLearner) return undefined;
    this.onClosing();
    return this.leave(DISCOVERY_RESIGN_MS_MAX, { staysMember: true });
  }

  async leave(timeoutMs: number, { staysMember = false }: { readonly staysMember?: boolean } = {}): Promise<void> {
    this.#isLeaving = true;
    if (this.engine.clusterId === "" || this.#agent?.hasLost === true) return;
    const { settings } = this.#internals.context;
    const deadline = this.#clock.now() + timeoutMs;
    let reason = `not finished within closeTimeoutMs (${settings.closeTimeoutMs} ms, set with D_ENGINE_CLOSE_TIMEOUT)`;
    const attempt = async (): Promise<boolean> => {
      while (!this.#isStopped) {
        try {
          await this.#leave(Math.max(1, deadline - this.#clock.now()), { staysMember });
          return true;
        } catch (error) {
          reason = messageOf(error);
          const { state, isSealed } = this.status;
          if (state.kind === "removed") return true;
          if (state.kind === "failed" || (isSealed !== true && EngineError.is(error, "REJECTED"))) throw error;
        }
        await new Promise<void>((resolve) => this.#clock.setTimer(DISCOVERY_POLL_MS_MIN, resolve));
      }
      reason = "the node has stopped";
      return this.status.state.kind === "removed";
    };
    const left = Promise.race([attempt(), this.#waitForSealByPeer(deadline)]);
    if (await raceTimer(this.#clock, timeoutMs, left).catch(() => false)) return;
    if (this.#hasSealed) return;
    const voters = this.#members.filter(({ role }) => role === "voter");
    const isLast = voters.length === 1 && voters[0]!.id === this.engine.memberId;
    if (isLast && this.#context.backup !== undefined) throw await reportSealFailure(this.#internals, reason);
    const message = isLast
      ? "the last replica is stopping without a sealed backup; the next start needs this data directory"
      : "failed to leave the cluster";
    this.#log("warn", message, { reason });
  }

  /**
   * Resolves to true if the ledger has a seal while this member has no leader. It has then missed the seal, and nobody is left to
   * confirm its departure. Otherwise it never settles.
   */
  #waitForSealByPeer(deadline: number): Promise<boolean> {
    const agent = this.#agent;
    return new Promise((resolve) => {
      const poll = (): void => {
        if (agent === undefined || this.#isStopped || this.#clock.now() >= deadline) return;
        this.#clock.setTimer(DISCOVERY_POLL_MS_MIN, poll).unref?.();
        if (this.status.leader !== undefined) return;
        const onResult = (isSealed: boolean): void => (isSealed ? resolve(true) : undefined);
        this.#context.ledger!.has(agent.generation.number, "seal").then(onResult, () => {}); // The next poll tries again.
      };
      poll();
    });
  }

  /** Completes a seal that is in the log. It is idempotent, and waits for as long as the uploads fail. */
  async finishSeal(options?: FlushOptions): Promise<void> {
    const { ledger, backup } = this.#context;
    const generation = this.#agent?.generation;
    if (generation === undefined || backup === undefined) throw new Error("this replica has no backup settings");
    assert(this.status.isSealed === true, "the ledger records a seal only after the log has it");
    assert(!isDialOnly(this.#context.node), "only a replica that listens completes a seal");
    const { calls, settings } = this.#internals.context;
    // A linearizable read, after which the seal is committed and applied.
    await raceTimer(this.#clock, settings.timeoutMs, this.engine.waitReady());
    const { index } = (await calls.members(settings.timeoutMs).reply).members;
    if (!(await EmbeddedEngine.flushBackup(this.engine, options))) throw new Error("the upload was interrupted");
    // An earlier process may have recorded this seal, and a failover may have lost that together with the successors.
    const epoch = this.#isStarted ? undefined : generation.epoch;
    await hedge(this.#clock, () => ledger!.seal(generation.number, { index, timeMs: Math.floor(this.#clock.wallNow()), epoch }));
    this.#hasSealed = true;
    this.#log("info", "sealed the backup; the next replica to start continues from it", {});
  }

  async #leave(timeoutMs: number, { staysMember }: { readonly staysMember: boolean }): Promise<void> {
    const { node, ledger, backup } = this.#context;
    const { calls } = this.#internals.context;
    const { memberId: id, clusterId } = this.engine;
    if (this.status.isSealed !== true)
      await calls.changeMember({ what: "leave", id, seals: backup !== undefined }, timeoutMs).reply;
    // The status may arrive after the response.
    await calls.inspect(timeoutMs).reply;
    if (this.status.isSealed === true && !isDialOnly(node)) await this.finishSeal();
    if (staysMember) return;
    // Nobody needs this member anymore. If the cleanup fails, the leader does it later.
    // It is async because a call may throw at once, which would leave the other request without a handler.
    const removeMember = async (): Promise<void> => {
      if (this.status.isSealed !== true) await calls.changeMember({ what: "remove", id }, node.electionTimeoutMs).reply;
    };
    const cleanup = Promise.allSettled([ledger?.removeAddress(clusterId, node.peer!.advertise), removeMember()]);
    await raceTimer(this.#clock, node.electionTimeoutMs, cleanup);
  }

  /** A seal removes all learners, so a replica that is meant to stay one rejoins. */
  onRemoved(): void {
    this.#close("this replica was removed from its cluster", this.#context.node.staysLearner ? this.onSucceeded : undefined);
  }

  async #closeOnRemoval(): Promise<void> {
    for await (const { kind } of this.#internals.status.state.subscribe(undefined))
      if (kind === "removed") return this.onRemoved();
  }

  #onEnded(reason = "its cluster had no leader for too long, and is being replaced"): void {
    if (this.#hasEnded || this.#isStopped) return;
    this.#hasEnded = true;
    this.#close(reason, this.onSucceeded);
  }

  /** Offers the copy at once, because the disk may vanish with this process. Until the replica is ready, startup does that. */
  async #onClosed(): Promise<void> {
    if (!this.#hasEnded) return;
    if (this.#isStarted) await this.#context.offerCopy();
    this.onStopped?.();
  }

  /** Without `rejoin`, the application must see a failure that a restart fixes. */
  #close(reason: string, rejoin: (() => void) | undefined): void {
    if (this.#isLeaving || this.#isStopped) return;
    this.#isLeaving = true;
    const message =
      rejoin === undefined ? `closing, because ${reason}; restart it to rejoin` : `this replica will rejoin, because ${reason}`;
    this.#log(rejoin === undefined || this.#hasEnded ? "error" : "info", message, {});
    rejoin?.();
    const { signals } = this.#internals.scope;
    signals?.onFailed?.(reason);
    this.engine.close({ leave: false }).catch(() => {}); // Only an earlier close() can fail, and its caller gets the error.
  }

  async #run(): Promise<void> {
    const { ledger, node } = this.#context;
    if (ledger === undefined) return;
    // The leader publishes this address later if that fails.
    await this.#warnOnFailure("publish this replica's address", ledger.addAddress(this.engine.clusterId, node.peer!.advertise));
    for (;;) {
      await this.#wakeup.wait(DISCOVERY_CHECK_MS);
      if (this.#isStopped || this.#isLeaving || this.#agent!.hasLost) return;
      const { number } = this.#agent!.generation;
      await this.#warnOnFailure("check or update the discovery bucket", this.#checkSealAndPublish(ledger, number));
      // Deleting can take long, and must not delay the next check.
      void this.#warnOnFailure("delete the timelines of earlier clusters", this.#pruneIfDue(ledger, number));
    }
  }

  async #warnOnFailure(action: string, request: Promise<void>): Promise<void> {
    try {
      await request;
    } catch (error) {
      const times = this.#isStopped ? 0 : this.#logLimiter.record(action, this.#clock.now());
      if (times > 0) this.#log("warn", `failed to ${action}`, { reason: messageOf(error), times });
    }
  }

  async #pruneIfDue(ledger: Ledger, current: number): Promise<void> {
    const { backup } = this.#context;
    if (backup === undefined || !Number.isFinite(backup.retentionMs)) return;
    if (this.#isStopped || !this.engine.isLeader() || this.#clock.now() < this.#pruneAt) return;
    this.#pruneAt = this.#clock.now() + DISCOVERY_PRUNE_INTERVAL_MS;
    const horizonMs = this.#clock.wallNow() - backup.retentionMs;
    const timelines = await pruneSealedTimelines(ledger, backup.bucket, { current, horizonMs });
    if (timelines > 0) this.#log("info", "deleted expired timelines of earlier clusters", { timelines });
  }

  /** A leaderless member closes if its cluster was sealed. The leader keeps the members' addresses in the ledger current. */
  async #checkSealAndPublish(ledger: Ledger, number: number): Promise<void> {
    if (this.status.leader === undefined && (await ledger.has(number, "seal")))
      return this.#close("its cluster was sealed", this.onSucceeded);
    const { clusterId, members } = this.status;
    const agent = this.#agent!;
    const version = `${agent.generation.nonce} ${agent.ledger.epoch} ${members.index}`;
    if (!this.engine.isLeader() || version === this.#published) return;
    const current = members.members.map(({ peerAddress }) => peerAddress).filter((address) => address !== "");
    const published = await ledger.readAddresses(clusterId);
    for (const address of current) if (!published.includes(address)) await ledger.addAddress(clusterId, address);
    for (const address of published) if (!current.includes(address)) await ledger.removeAddress(clusterId, address);
    this.#published = version;
  }
}

/** Logs why the last replica has stopped without a sealed backup, and returns the error for close(). Never rejects. */
async function reportSealFailure({ context, status }: EngineInternals, reason: string): Promise<EngineError> {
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

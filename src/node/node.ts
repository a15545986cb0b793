/**
 * A running member: the I/O loop around the pure Raft core. Each iteration gathers input, reads the
 * clock and steps Raft once, then writes the log and sends messages in parallel. Committed entries
 * are applied and their results returned to the callers.
 *
 *   caller -> write -> propose -> { log + fdatasync } in parallel with { same bytes to followers }
 *          -> durable on a quorum -> commit -> apply -> respond
 *
 * The order within an iteration is safety-critical. The clock is read after gathering input,
 * because otherwise a pause between the two could let a read that arrived after the lease expired
 * be served under it. Each component then runs in the order given in components.ts.
 */
import { assert } from "../core/assert.ts";
import type { ClockMark } from "../core/raft/lease-clock.ts";
import type { SnapshotMeta } from "../core/raft/message.ts";
import { Raft } from "../core/raft/raft.ts";
import type { RecoveredLog } from "../core/raft/ready.ts";
import { asEngineError, type EngineError } from "../errors.ts";
import type { Storage } from "../storage/storage.ts";
import type { DiskProgress } from "../storage/thread/disk-protocol.ts";
import { decodeRaftMessage } from "../transport/message-codec.ts";
import type { Transport } from "../transport/transport.ts";
import { createComponents, type Components } from "./components.ts";
import type { FromNode, ToNode } from "../protocol/messages.ts";
import type { Environment } from "./context/environment.ts";
import { Inbox, type PeerFrame } from "./context/inbox.ts";
import type { Identity, LifecyclePhase, NodeContext } from "./context/node-context.ts";
import type { NodeOptions } from "./context/node-options.ts";
import { earliestDeadline, type PolledComponent } from "./context/node-component.ts";
import { createMoveLogger, createOpenProgressLogger } from "./context/open-progress.ts";
import type { StateHost } from "./context/replicated-state.ts";
import { KvState } from "./data/kv-state.ts";
import { IterationTimer } from "./context/iteration-timer.ts";
import { divergedError } from "./call-errors.ts";
import { FRAME_FORWARD } from "./frames/peer-frames.ts";
import { GracefulShutdown } from "./graceful-shutdown.ts";
import { isReplaceable, replacementIdentity, withRepairAdvice, type Corruption } from "./membership/identity/corrupt-member.ts";
import { chooseCopyRemedy, skipRevisions } from "./copied-directory.ts";
import { levelOfEntries } from "./membership/changes/feature-levels.ts";
import { Membership } from "./membership/membership.ts";
import { readClockMark, recoverMember, withAdvertised } from "./membership/identity/member-recovery.ts";
import { restoreMachine, type MachineRestorer, type NodeMachine } from "./persistence/node-machine.ts";
import { prefaultSlabs, releasePrefaultedSlabs } from "../core/kv/table/slab-buffers.ts";
import type { MemberId } from "../core/raft/configuration.ts";
import { FEATURE_LEVEL_MIN } from "../core/feature-levels.ts";
import { checkJoinedCluster } from "./membership/identity/join-target.ts";
import { checkForTwin } from "./membership/discovery/twins.ts";

/**
 * Under sustained writes, a member that the quorum does not need lags by this much, so that it
 * receives entries in larger batches. Capped at half a heartbeat. A shorter delay costs CPU time without improving latency.
 * A longer one saves syncs, but a write waits this long whenever the faster follower stalls.
 */
const REPLICATION_BATCH_DELAY_MS = 8;
/**
 * Input may be served at once for this long, before an iteration waits for the event loop. Node.js delivers up to 1,000
 * messages from a port before it reads any socket, so a busy caller could otherwise starve Raft.
 */
const IMMEDIATE_MS_MAX = 5;
/**
 * Input that arrives this long after an iteration has woken the thread, so no more is likely to follow it. Input that was
 * already waiting arrives sooner, and shares the next iteration.
 */
const WAKEUP_GAP_MS_MIN = 0.015;
const SETTLED = Promise.resolve();

/**
 * A new member applies an entry in about 0.3 ms, because none of its code is optimized yet.
 * A snapshot costs as much as this many.
 */
const JOIN_REPLAY_ENTRIES_MAX = 500;

/** A node, independent of any thread. The worker, the inline engine and the simulator all run it. */
export class Node {
  readonly #environment: Environment;
  readonly #deliver: (messages: readonly FromNode[]) => void;
  readonly #context: NodeContext;
  readonly #membership: Membership;
  readonly #state: KvState;
  readonly #components: Components;
  /** The polled components that have deadlines. */
  readonly #timedComponents: readonly PolledComponent[];
  #transport: Transport | undefined;
  #raft: Raft | undefined;

  readonly #inbox = new Inbox();
  #outbox: FromNode[] = [];
  readonly #timer: IterationTimer;
  #isIterationScheduled = false;
  /** Set while the node runs, because an inline caller may call back. */
  #isBusy = false;
  /** The time spent serving input at once since an iteration last waited for the event loop. */
  #immediateMs = 0;
  /** The clock reading of the current or last iteration. */
  #iterationNow = 0;
  #iterationEndedAt = 0;
  /** The earliest deadline of the components, as of the last iteration that ran them all. */
  #componentsDueAt = Number.POSITIVE_INFINITY;
  /** When the next iteration should start at the latest. */
  #dueAt = Number.POSITIVE_INFINITY;

  #phase: LifecyclePhase = "open";
  #failure: EngineError | undefined;
  #shutdown: GracefulShutdown | undefined;

  private constructor(parts: {
    readonly environment: Environment;
    readonly options: NodeOptions;
    readonly storage: Storage;
    readonly identity: Identity;
    readonly corruption: Corruption | undefined;
    readonly isCopy: boolean;
    readonly machine: NodeMachine;
    readonly deliver: (messages: readonly FromNode[]) => void;
  }) {
    const { environment, options, storage, identity, corruption, isCopy, machine } = parts;
    this.#environment = environment;
    this.#deliver = parts.deliver;
    this.#timer = new IterationTimer(environment.clock, () => this.#wake());
    this.#context = this.#createContext(options, storage);
    const { post, log } = this.#context;
    this.#membership = new Membership(this.#context, {
      identity,
      corruption,
      isCopy,
      onActive: (recovered) => {
        this.#iterationNow = environment.clock.now();
        this.#startRaft(recovered);
        this.#wake();
      },
      onDiverged: () => {
        this.#components.proposals.failAll(divergedError);
        this.#components.reads.failAll(divergedError);
      },
      isReceivingSnapshot: () => this.#components.snapshots.isReceiving,
      sendSnapshot: (to, raft, now) => this.#components.snapshots.send(to, raft, now),
      awaitsBackupBase: () => this.#components.backup.awaitsBase,
      getBackupReport: () => this.#components.backup.lastReport,
      isBackupLagging: () => this.#components.backup.lagsSnapshot,
      hasFullDisk: (peer) => this.#components.spaceAlarms.hasFullDisk(peer),
    });
    const host: StateHost = {
      post,
      log,
      read: (call, now, serve) => this.#components.calls.read(call, now, serve),
      write: (write) => this.#components.calls.writeInternal(write),
      leadershipConfirmedAt: (term) => (this.#raft?.term === term ? this.#raft.leadershipConfirmedAt() : undefined),
      leaseClock: () => this.#raft?.leaseClock() ?? this.#state.clockMs,
      featureLevel: () => this.#raft?.configuration.featureLevel ?? FEATURE_LEVEL_MIN,
      clusterId: () => this.#membership.identity.clusterId,
      authStaleness: () => (identity.hasAuth === true ? "all" : storage.recovered.log === undefined ? "data" : "none"),
      saveAuthEnabled: (isEnabled) => this.#membership.saveAuthEnabled(isEnabled),
    };
    const { clock, random, onQuotaNeeded } = environment;
    this.#state = new KvState({ machine, host, clock, random, options, onQuotaNeeded });
    this.#components = createComponents(this.#context, {
      membership: this.#membership,
      stored: machine.stored,
      now: () => this.#iterationNow,
      install: (restored, meta) => this.#install(restored, meta),
      close: (timeoutMs) => this.#close(timeoutMs),
      wake: () => this.#wake(),
    });
    this.#timedComponents = [...new Set(this.#components.polled)].filter((component) => component.deadline !== undefined);
  }

  /** Creates the components' live view of this node. */
  #createContext(options: NodeOptions, storage: Storage): NodeContext {
    // oxlint-disable-next-line no-this-alias, typescript/no-this-alias -- the getters below have a `this` of their own
    const node = this;
    const post = (message: FromNode): void => this.#post(message);
    const defer = (callback: () => void): void => this.#defer(callback);
    // V8 would put an object literal with getters in dictionary mode, and this object is on the hot
    // path.
    return new (class implements NodeContext {
      readonly environment = node.#environment;
      readonly options = options;
      readonly storage = storage;
      readonly bootId = node.#environment.random.uint32();
      readonly post = post;
      readonly log: NodeContext["log"] = (level, message, fields) => post({ kind: "log", level, message, fields });
      readonly send: NodeContext["send"] = (to, lane, frame) => node.#membership.send(to, lane, frame);
      readonly wake = () => node.#wakeAllComponents();
      readonly defer = defer;
      readonly fail = (error: EngineError) => node.#fail(error);
      get state() {
        return node.#state;
      }
      get identity() {
        return node.#membership.identity;
      }
      get phase() {
        return node.#phase;
      }
      get failure() {
        return node.#failure;
      }
      get raft() {
        return node.#raft;
      }
      get transport() {
        return node.#transport;
      }
    })();
  }

  /**
   * Recovers the data directory and starts participating in the cluster. Rejects with the errors
   * that are documented for Engine.open.
   */
  static open(environment: Environment, options: NodeOptions, deliver: (messages: readonly FromNode[]) => void): Promise<Node> {
    return Node.#open(environment, options, deliver, undefined)
      .catch((error: unknown) => {
        if (!isReplaceable(error, options)) throw error;
        return Node.#open(environment, options, deliver, error);
      })
      .catch((error: unknown) => {
        throw withRepairAdvice(error, options);
      })
      .finally(releasePrefaultedSlabs);
  }

  /** Given `corruption`, the error from a first attempt, the node replaces the directory's member. */
  static async #open(
    environment: Environment,
    options: NodeOptions,
    deliver: (messages: readonly FromNode[]) => void,
    corruption: Corruption | undefined,
    hasSkippedRevisions = false,
  ): Promise<Node> {
    const reportProgress = createOpenProgressLogger(environment.clock, deliver);
    const reportMove = createMoveLogger(environment.clock, deliver);
    const onProgress = ({ bytes, maxBytes, expectedBytes, move }: DiskProgress): void => {
      if (move !== undefined) return reportMove(move);
      reportProgress("replaying", maxBytes === 0 ? 1 : bytes / maxBytes);
      if (expectedBytes !== undefined) prefaultSlabs(expectedBytes);
    };
    const isCorrupt = corruption !== undefined;
    const storage = await environment.openStorage({ unsafeNoFsync: options.unsafeNoFsync, isCorrupt, onProgress });
    try {
      const { identity, log } = isCorrupt
        ? {
            identity: replacementIdentity({ stored: storage.recovered.identity, corruption }, options, environment),
            log: undefined,
          }
        : await recoverMember(storage, options, environment);
      const advertised = withAdvertised(options, identity);
      const isNew = storage.recovered.identity === undefined;
      if (!isNew) await checkJoinedCluster(identity, log, options, environment);
      const twinCheck = checkForTwin(identity, isNew ? undefined : log, advertised, environment);
      twinCheck.catch(() => {}); // It overlaps with loading, and is awaited below.
      const remedy = chooseCopyRemedy(storage, { identity, log }, options);
      if (remedy === "skipRevisions" && !hasSkippedRevisions) {
        // A copy whose original is running must stay as it is.
        await twinCheck;
        deliver([await skipRevisions(storage, environment, options)]);
        await storage.close();
        return await Node.#open(environment, options, deliver, undefined, true);
      }
      const isCopy = remedy === "askPeers";
      if (!isCopy && !isCorrupt) await storage.recordOrigin?.();
      const pause = (): Promise<void> => new Promise((resolve) => environment.clock.defer(resolve));
      const machine = await restoreMachine(storage, environment.random, pause, options, (fraction) =>
        reportProgress("loading", fraction),
      );
      const node = new Node({ environment, options: advertised, storage, identity, corruption, isCopy, machine, deliver });
      environment.observe?.(() => ({ raft: node.#raft, machine: node.#state.kv, appliedIndex: node.#state.appliedIndex }));
      if (await twinCheck) node.#membership.onPossibleTwin();
      if (isNew && log !== undefined) node.#membership.formation.logSingleNodeBootstrap();
      await node.#start(log);
      return node;
    } catch (error) {
      // Report the original error, which cleanup errors would mask.
      await storage.close().catch(() => {});
      throw error;
    }
  }

  async #start(log: RecoveredLog | undefined): Promise<void> {
    const { options, storage } = this.#context;
    this.#iterationNow = this.#environment.clock.now();
    for (const { kind, ...fields } of storage.recovered.discarded ?? []) {
      /**
       * @message discarded a torn write
       * A crash interrupted a write before it was acknowledged. You need not do anything.
       */
      const message = `discarded a torn write at the end of the ${kind}; no acknowledged write depends on it`;
      this.#context.log("warn", message, fields);
    }
    if (storage.hasFallbackLock === true) {
      /**
       * @message exclusive open does not work in the data directory
       * The file system or runtime lacks the lock that keeps two nodes apart, and a suspended process can lose the
       * substitute. Use Node.js and a local disk.
       */
      const message =
        "exclusive open does not work in the data directory, so it has a weaker lock, " +
        "which a suspended process can lose; use Node.js and a local disk";
      this.#deliver([{ kind: "log", level: "warn", message, fields: {}, isUrgent: true }]);
    }
    // Raft must exist before the first frame can arrive.
    if (log !== undefined) {
      const clockMark = await readClockMark(storage, log);
      this.#startRaft(log, clockMark, await this.#membership.timeoutRecord.recover());
    }
    if (options.peer !== undefined) {
      const reportTo = (peers: MemberId[]) => (peer: MemberId) => {
        peers.push(peer);
        this.#wake();
      };
      this.#transport = await this.#membership.openTransport({
        onFrame: (from, _lane, bytes) => {
          const { services } = this.#components;
          if (services.ownsFrame(bytes) && this.#canBypassIteration()) {
            return this.#bypassIteration((now) => {
              services.onFrame(from, bytes, now);
              services.flush(now);
            });
          }
          this.#inbox.addFrame({ from, bytes });
          this.#onInput();
        },
        onUp: reportTo(this.#inbox.connected),
        onDown: reportTo(this.#inbox.disconnected),
        onRedialFailed: reportTo(this.#inbox.redialFailed),
      });
    }
    this.#membership.start({ hasLog: log !== undefined });
    storage.failed.then(
      (error) => this.#fail(error),
      () => {},
    );
    this.#publish();
    const { status, monitor } = this.#components;
    monitor.start();
    status.refresh();
    this.#deliver([{ kind: "opened", status: status.status, shared: this.#state.shared() }]);
    this.#wake();
  }

  #startRaft(recovered: RecoveredLog, clockMark?: ClockMark, previousTimeoutMs?: number): void {
    assert(this.#raft === undefined, "a node starts Raft once");
    const { clock, random, clockOrigin } = this.#environment;
    const { options, identity } = this.#context;
    const { electionTimeoutMs, heartbeatMs, maxLogMemoryBytes } = options;
    const raft = new Raft({
      id: identity.memberId,
      recovered,
      timing: { electionTimeoutMs, heartbeatMs, batchDelayMs: Math.min(REPLICATION_BATCH_DELAY_MS, heartbeatMs / 2) },
      previousTimeoutMs,
      mayHaveForgotten: !this.#membership.copiedMember.isIdle(),
      committedIndex: options.unsafeNoFsync ? undefined : options.discovered?.configurationIndex,
      limits: {
        maxEntriesInMemoryBytes: maxLogMemoryBytes,
        maxUncommittedBytes: maxLogMemoryBytes,
        maxReplayEntries: JOIN_REPLAY_ENTRIES_MAX,
      },
      random: () => random.uint32(),
      now: clock.now(),
      clockOrigin,
      clockMark,
      wallNow: clock.wallNow(),
    });
    this.#raft = raft;
    this.#components.snapshots.start(raft, recovered.base.lastIncludedIndex);
    this.#membership.onRaftStarted(raft);
  }

  /** The latest applied revision. */
  get revision(): number {
    return this.#state.revision;
  }

  receive(messages: readonly ToNode[]): void {
    const { calls, services } = this.#components;
    if (messages.every(services.isDirectCall) && this.#canBypassIteration()) {
      return this.#bypassIteration((now) => {
        for (const call of messages) calls.route(call, now);
        services.flush(now);
        // Flush the frames for peers before the responses to callers, because the peers are waiting for them.
        this.#transport?.flush();
      });
    }
    this.#inbox.addCalls(messages);
    this.#onInput();
  }

  /** An iteration costs several times as much as a message for a feature's service, which needs nothing from Raft. */
  #canBypassIteration(): boolean {
    return !this.#isIterationScheduled && !this.#isBusy && this.#phase === "open" && this.#immediateMs < IMMEDIATE_MS_MAX;
  }

  #bypassIteration(serve: (now: number) => void): void {
    const now = this.#environment.clock.now();
    this.#isBusy = true;
    try {
      serve(now);
      this.#flush();
      this.#components.housekeeping.endReadOnly();
      if (this.#components.services.flushAt < this.#dueAt) this.#wake();
    } catch (error) {
      this.#fail(asEngineError(error));
    }
    this.#isBusy = false;
    this.#immediateMs += this.#environment.clock.now() - now;
  }

  #post(message: FromNode): void {
    this.#outbox.push(this.#membership.peerProblems.explain(message));
    // The state may log while it is created, before the components exist.
    (this.#components as Components | undefined)?.monitor.onMessage(message);
  }

  #scheduleIteration(): void {
    if (this.#isIterationScheduled || this.#phase === "closed") return;
    this.#isIterationScheduled = true;
    this.#environment.clock.defer(this.#runDeferredIteration);
  }

  /** The iteration for a lone call or frame runs in a microtask, which saves a round of the event loop. */
  #onInput(): void {
    if (this.#isIterationScheduled) return;
    const isLone = !this.#isBusy && this.#environment.clock.now() >= this.#iterationEndedAt + WAKEUP_GAP_MS_MIN;
    if (!isLone || this.#immediateMs >= IMMEDIATE_MS_MAX) return this.#scheduleIteration();
    this.#isIterationScheduled = true;
    void SETTLED.then(this.#runImmediateIteration);
  }

  /** Schedules an iteration that is not read-only. */
  #wake(): void {
    (this.#components as Components | undefined)?.housekeeping.endReadOnly();
    this.#scheduleIteration();
  }

  /** Schedules an iteration in which every component runs. */
  #wakeAllComponents(): void {
    (this.#components as Components | undefined)?.housekeeping.expedite();
    this.#scheduleIteration();
  }

  readonly #runDeferredIteration = (): void => {
    this.#immediateMs = 0;
    this.#runIteration();
  };

  readonly #runImmediateIteration = (): void => {
    this.#runIteration();
    this.#immediateMs += this.#iterationEndedAt - this.#iterationNow;
  };

  #runIteration(): void {
    this.#isIterationScheduled = false;
    this.#isBusy = true;
    try {
      this.#iterate();
    } catch (error) {
      this.#fail(asEngineError(error));
    }
    this.#isBusy = false;
    this.#iterationEndedAt = this.#environment.clock.now();
  }

  #iterate(): void {
    if (this.#phase === "closed") return;
    const { calls, housekeeping, polledForReads } = this.#components;
    const inbox = this.#inbox;
    // 1. Gather the input, and only then read the clock.
    const frames = inbox.gather();
    const now = this.#environment.clock.now();
    this.#iterationNow = now;
    this.#components.monitor.onIteration(now, this.#dueAt);
    const raft = this.#raft;
    if (this.#phase === "failed") {
      assert(raft === undefined, "a failed node takes no part in Raft");
      assert(this.#failure !== undefined, "a failed node knows why it failed");
      this.#rejectRemainingCalls();
      this.#flush();
      if (inbox.hasMore) this.#wake();
      return;
    }

    // 2. Pass the time and the input to Raft and the components.
    raft?.advance(now, this.#environment.clock.wallNow());
    if (raft !== undefined) this.#processEvents(raft, now);
    else {
      inbox.connected.length = 0;
      inbox.disconnected.length = 0;
      inbox.redialFailed.length = 0;
    }
    for (const frame of frames) this.#onFrame(frame, now);
    for (let call = inbox.nextCall(); call !== undefined; call = inbox.nextCall()) calls.route(call, now);

    // 3. Propose, write the log, replicate and apply. Serving reads may leave work for the other components.
    if (raft !== undefined && housekeeping.isReadOnly(raft, now)) this.#poll(polledForReads, now);
    const isReadOnly = this.#raft !== undefined && housekeeping.isReadOnly(this.#raft, now);
    if (isReadOnly) this.#publish();
    else this.#pollAll(now);
    calls.expire(now);
    if (inbox.hasMore) this.#scheduleIteration();

    // 4. Report to the callers, and schedule the next iteration.
    if (!isReadOnly) this.#refreshStatus(now);
    this.#flush();
    if (!isReadOnly) this.#collectDeadlines(now);
    this.#armTimer(now);
    this.#environment.onIteration?.();
  }

  #poll(components: readonly PolledComponent[], now: number): void {
    for (const component of components) {
      // Raft may not have started, or a component may have stopped the node.
      if (this.#raft === undefined) break;
      if (!component.isIdle(this.#raft)) component.poll(this.#raft, now);
    }
  }

  #pollAll(now: number): void {
    this.#poll(this.#components.polled, now);
    if (this.#raft !== undefined) this.#publish();
    if (this.#state.pump(now)) this.#wake();
    if (this.#phase === "open" || this.#phase === "closing") this.#components.services.flush(now);
  }

  #refreshStatus(now: number): void {
    const { calls, status, services } = this.#components;
    const raft = this.#raft;
    if (this.#phase === "closing" && this.#shutdown!.poll(raft, now, services.isSending)) this.#finish();
    status.refresh();
    calls.outage.observe(status.status, now);
    if (status.isRemoved && raft !== undefined) this.#membership.onRemoved(raft);
  }

  /** Reports to Raft what happened to peer connections and log writes since the last iteration. */
  #processEvents(raft: Raft, now: number): void {
    const { connected, disconnected, redialFailed } = this.#inbox;
    if (connected.length + disconnected.length + redialFailed.length > 0) {
      this.#components.housekeeping.expedite();
      const followers = raft.configuration.incoming.filter((id) => id !== raft.leader);
      const roundTripMs = Math.max(0, ...followers.map((id) => this.#transport?.roundTripMs(id) ?? 0));
      for (const peer of disconnected.splice(0)) {
        raft.onConnectionLost(peer, roundTripMs);
        this.#components.services.onDisconnected(peer);
      }
      for (const peer of redialFailed.splice(0)) raft.onRedialFailed(peer, roundTripMs);
      for (const peer of connected.splice(0)) {
        raft.onConnected(peer); // Messages on the old connection may be lost, so Raft probes the peer.
        this.#components.proposals.onPeerConnected(peer, now);
        this.#components.services.onConnected(peer);
      }
    }
    this.#components.output.reportPersisted(raft);
  }

  #onFrame({ from, bytes }: PeerFrame, now: number): void {
    const type = bytes[0];
    const raft = this.#raft;
    if (type === undefined || raft === undefined) return;
    const { liveness } = this.#membership;
    liveness.onFrame(from, now);
    if (type >= FRAME_FORWARD) {
      this.#components.housekeeping.onFrame(type);
      if (this.#components.services.ownsFrame(bytes)) return this.#components.services.onFrame(from, bytes, now);
      return this.#components.frameHandlers[type]?.(from, bytes, raft, now);
    }
    const message = decodeRaftMessage(bytes, { from, to: raft.id });
    if (message === undefined || this.#membership.levels.isTooNew(from, levelOfEntries(message))) return;
    this.#components.housekeeping.onRaftMessage(message.kind);
    const accepted = this.#components.fullDisk.acceptedPart(message, raft);
    if (accepted !== undefined) raft.step(accepted);
    if (raft.contradictedIndex > 0) {
      const problem = `the leader has another entry at index ${raft.contradictedIndex} than this member has committed`;
      return this.#membership.onContradicted(`${problem}, so a member was rolled back or copied`);
    }
    if (message.kind === "Heartbeat") this.#membership.copiedMember.onHeartbeat(message, now);
    liveness.onRaftMessage(from, raft, now);
  }

  /** Handles an event that occurred between iterations as part of the next one. */
  #defer(callback: () => void): void {
    this.#environment.clock.defer(() => {
      if (this.#phase === "closed" || this.#phase === "failed") return;
      try {
        callback();
      } catch (error) {
        this.#fail(asEngineError(error));
      }
      this.#wakeAllComponents();
    });
  }

  /** Replaces the entire state with a snapshot. */
  #install(restored: MachineRestorer, meta: SnapshotMeta): void {
    assert(this.#raft !== undefined, "a snapshot is installed after Raft has started");
    this.#state.replace(restored.machine);
    assert(this.#state.appliedIndex === meta.lastIncludedIndex, "an installed state ends at its snapshot's last entry");
    this.#components.monitor.events.add("info", `installed a snapshot at index ${meta.lastIncludedIndex}`);
    this.#membership.onStateReplaced();
    this.#components.applier.onStateReplaced();
    this.#components.proposals.onStateReplaced();
    this.#membership.onConfiguration();
    this.#publish();
  }

  #publish(): void {
    this.#state.publish(this.#phase === "open" && this.#raft?.configuration.isSealed !== true ? this.#raft : undefined);
  }

  #collectDeadlines(now: number): void {
    const raft = this.#raft;
    const { housekeeping, services, status } = this.#components;
    let deadline = Math.min(this.#state.deadline(), services.flushAt);
    if (raft !== undefined) deadline = Math.min(deadline, earliestDeadline(this.#timedComponents, raft, now));
    if (this.#phase === "closing") deadline = Math.min(deadline, this.#shutdown!.deadline);
    this.#componentsDueAt = deadline;
    // In any other state, a heartbeat may change the status.
    const isHealthy = status.status.state.kind === "ready" && status.status.isStalled !== true;
    housekeeping.allowReadOnly(isHealthy && !this.#isIterationScheduled ? deadline : 0);
  }

  #armTimer(now: number): void {
    const raft = this.#raft;
    const { calls, reads } = this.#components;
    let deadline = Math.min(this.#componentsDueAt, calls.expireAt);
    if (raft !== undefined) deadline = Math.min(deadline, raft.nextDeadline(), reads.deadline(raft));
    this.#dueAt = Math.max(deadline, now);
    this.#timer.set(this.#phase === "closed" ? Number.POSITIVE_INFINITY : deadline, now);
  }

  #flush(): void {
    if (this.#outbox.length === 0) return;
    const messages = this.#outbox;
    this.#outbox = [];
    this.#deliver(messages);
  }

  /** Stops immediately, like a process crash, with no leadership transfer and no responses. */
  kill(): void {
    if (this.#phase === "closed") return;
    this.#phase = "closed";
    this.#publish();
    this.#stopComponents();
    this.#timer.cancel();
    this.#context.storage.close().catch(() => {}); // There is no caller left to report an error to.
  }

  #rejectRemainingCalls(): void {
    for (let call = this.#inbox.nextCall(); call !== undefined; call = this.#inbox.nextCall())
      this.#components.calls.reject(call);
  }

  #failPending(): void {
    this.#components.calls.failAll();
    this.#rejectRemainingCalls();
  }

  /**
   * Stops the node, but not the process, after a disk failure, corrupt file or violated invariant.
   * The node reports the reason and stops leading.
   */
  #fail(error: EngineError): void {
    if (this.#phase === "failed" || this.#phase === "closed") return;
    const wasClosing = this.#phase === "closing";
    this.#phase = "failed";
    this.#failure = error;
    this.#stopComponents();
    this.#failPending();
    this.#publish();
    this.#components.status.refresh();
    this.#flush();
    if (wasClosing) return this.#finish();
    this.#collectDeadlines(this.#iterationNow);
    this.#armTimer(this.#iterationNow);
  }

  #stopComponents(): void {
    assert(this.#phase === "failed" || this.#phase === "closed", "the components run until the node has failed or closed");
    for (const component of this.#components.parts) component.stop?.();
    this.#raft = undefined;
    const transport = this.#transport;
    this.#transport = undefined;
    transport?.close().catch(() => {}); // The kernel cleans up any sockets that fail to close.
  }

  #close(timeoutMs: number): void {
    if (this.#phase === "failed") return this.#finish();
    if (this.#phase !== "open") return;
    this.#phase = "closing";
    const { electionTimeoutMs } = this.#context.options;
    this.#shutdown = new GracefulShutdown(this.#membership.handover, this.#iterationNow, timeoutMs, electionTimeoutMs);
  }

  #finish(): void {
    if (this.#phase === "closed") return;
    this.#failPending();
    this.#phase = "closed";
    this.#stopComponents();
    this.#timer.cancel();
    this.#publish();
    this.#components.status.refresh();
    this.#flush();
    const onClosed = (): void => this.#deliver([{ kind: "closed" }]);
    this.#context.storage.close().then(onClosed, onClosed);
  }
}

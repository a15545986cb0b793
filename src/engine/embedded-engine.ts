/**
 * The embedded engine: a client (client-core.ts) of an in-process node, plus what only a member
 * has: reads from shared memory, authorization, the audit log, certificates and metrics.
 */
import { SharedTableReader } from "../core/kv/table/shared-reader.ts";
import type { BackupHost, ExitWorker, RunningBackup, StoreThread } from "../backup/upload/start-backup.ts";
import type { FlushOptions } from "../backup/upload/upload-term.ts";
import { EngineError } from "../errors.ts";
import { type Clock, raceTimer } from "../host/time/clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { Random } from "../host/random.ts";
import type { FromNode, NodePort, Opened, SharedMemory } from "../protocol/messages.ts";
import { AUDIT_FLUSH_MS_MAX, createAuditLog } from "./audit/audit-writer.ts";
import type { EngineCloseOptions, Engine } from "./engine.ts";
import type { EngineSettings } from "./options/resolve-options.ts";
import { ClientAddresses } from "./client-addresses.ts";
import { exposeInternals, internalsOf, loggerOf } from "./engine-internals.ts";
import { engineMetrics } from "./metrics/engine-metrics.ts";
import { gauge } from "./metrics/prometheus-format.ts";
import { NodeClient, openNodeClient } from "./node-client.ts";
import type { Client, Features, MemberFeatures } from "../client/client.ts";
import { addFeatures, addMemberFeatures } from "../features/client.ts";
import type { LeaderInfo } from "../client/cluster.ts";
import type { CallOptions } from "../client/kv.ts";
import type { FeatureHost, Scope } from "../client/scope/scope.ts";
import { checkCloseOptions, CLOSE_OPTIONS } from "../client/shutdown.ts";
import { createCaller } from "../core/kv/auth/caller.ts";
import { checkUserOrRoleName } from "../client/auth/auth-calls.ts";
import { auditedWaiter } from "./audit/audited-calls.ts";
import { AuthCache } from "./auth/auth-cache.ts";
import { createUserClient } from "./user-client.ts";
import { CALL_IDS_PER_THREAD } from "../protocol/call-ids.ts";
import { UsageMeters } from "./auth/usage-meters.ts";
import { type Operations, createOperations } from "../client/operations.ts";
import { checkFlag } from "../client/validation.ts";
import { ClientCore } from "../client/client-core.ts";
import { CertificateManager } from "./certificates/certificate-manager.ts";
import { defineMethods } from "../client/define-methods.ts";
import type { ShutdownHandler, ShutdownServer } from "../client/background-work.ts";
import { CloseDeadline } from "../client/close-deadline.ts";
import { traceOperations } from "../client/traced-operations.ts";
import { findTracing } from "../host/telemetry/node-tracing.ts";
import { RecordCopies } from "../client/record-copies.ts";
import { InternalCalls } from "../client/internal-calls.ts";
import { assert } from "../core/assert.ts";
import type { LocalReads } from "../client/data/reads.ts";
import type { ClientContext } from "../client/calls/client-context.ts";
import { EventLoopProbe } from "../host/telemetry/event-loop-probe.ts";
import { loadReadBackup } from "./lazy-imports.ts";
import { addExitHandler, type Exit, type ExitSteps } from "../host/process/node-exit.ts";
import type { Undo } from "../host/async/cancellation.ts";
import { exitMember, SUCCESSOR_SKEW_MS, type PlannedDeparture } from "./member-exit.ts";
import { featureMetrics, type ScrapedMetrics } from "./feature-metrics.ts";
import { SUCCESSOR_POLL_MS, THREAD_REPORT_INTERVAL_MS } from "./limits.ts";

/** Time reserved for stopping the node after leaving or sealing the cluster. Capped at a tenth of `closeTimeoutMs`. */
const NODE_STOP_MS_MAX = 1_000;
const ENGINE_CLOSE_OPTIONS: ReadonlySet<string> = new Set([...CLOSE_OPTIONS, "leave"]);

/** Waits for the node to open. Rejects like Engine.open. */
export function openEmbeddedEngine(
  port: NodePort,
  clock: Clock,
  settings: EngineSettings,
  random: Random = createNodeRandom(),
): Promise<EmbeddedEngine> {
  return openNodeClient(port, (opened) => new EmbeddedEngine(port, clock, settings, random, opened), settings.log);
}

/** How a replica that discovered its cluster leaves it. */
export interface Departure {
  /** Rejects with UNAVAILABLE if this is the last replica and it has failed to seal the backup. */
  leave(timeoutMs: number): Promise<void>;
  /** Called when the process exits. Returns undefined if the cluster does not depend on this member's departure. */
  planExit(): PlannedDeparture | undefined;
  /** Called when the engine has ended, whether or not it has left. */
  stop(): void;
}

interface CloseHooks {
  onClosing?(): void;
  /** close() waits for this hook, and rejects with its error. */
  onClosed(): Promise<void> | void;
}

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- the constructor defines these methods
export interface EmbeddedEngine extends Operations, Features, MemberFeatures {}

/** See the Engine interface for method documentation. */
export class EmbeddedEngine extends NodeClient implements Engine {
  readonly #core: ClientCore;
  readonly #authCache: AuthCache;
  readonly #certificates: CertificateManager;
  readonly #scope: Scope;
  readonly #sharing: EngineSettings["sharing"];
  readonly #closeHooks: CloseHooks[] = [];
  #closing: Promise<void> | undefined;
  #backup: RunningBackup | undefined;
  #departure: Departure | undefined;
  /** Set by close({ leave: false }). */
  #staysMember = false;
  #seeksVote = false;
  #removeExitHandler: Undo | undefined;

  /** Makes close() leave the cluster by default. */
  static setDeparture(engine: EmbeddedEngine, departure: Departure): void {
    assert(engine.#departure === undefined, "an engine belongs to one replica");
    engine.#departure = departure;
  }

  /** Hooks run in the order in which they were added. */
  static addCloseHooks(engine: EmbeddedEngine, hooks: CloseHooks): void {
    engine.#closeHooks.push(hooks);
  }

  static getStoreThread(engine: EmbeddedEngine): StoreThread | undefined {
    return engine.#backup?.thread;
  }

  /** See Uploader.flush(). */
  static flushBackup(engine: EmbeddedEngine, options?: FlushOptions): Promise<boolean> {
    return engine.#backup?.flush(options) ?? Promise.resolve(false);
  }

  /** Called when the application does what a script would not (docs/decisions/199-let-scripts-join-quietly.md). */
  static seekVote(engine: EmbeddedEngine): void {
    const { context, status } = engine.#core;
    if (engine.#seeksVote || status.node.role !== "learner") return;
    engine.#seeksVote = true;
    context.calls.send({ kind: "seekVote" });
    // The application may block this thread next, as it starts.
    context.calls.flush();
  }

  /** Ends the member if the process exits first. `worker` is used unless the backup has a thread. */
  static watchExit(engine: EmbeddedEngine, port: NodePort, worker: ExitWorker | undefined): void {
    engine.#removeExitHandler = addExitHandler("members", (exit) => engine.#onProcessExit(exit, port, worker));
  }

  /** The engine flushes and stops the backup when it closes. */
  static startBackup(engine: EmbeddedEngine, start: (host: BackupHost) => RunningBackup): void {
    assert(engine.#backup === undefined, "an engine has at most one uploader");
    const { context, attach } = internalsOf(engine)!;
    engine.#backup = start({ calls: context.calls, clock: context.clock, attach, log: loggerOf(engine) });
  }

  constructor(port: NodePort, clock: Clock, settings: EngineSettings, random: Random, opened: Opened) {
    const core = new ClientCore({
      port,
      clock,
      settings,
      opened,
      onClosing: () => this.#certificates.close(),
      onEnd: () => {
        // The node can also stop without close() being called.
        this.#certificates.close();
        threadReporter.stop();
        this.#backup?.stop();
        this.#departure?.stop();
        this.#removeExitHandler?.();
        void this.#scope.close({ graceMs: 0 });
      },
      finishClosing: (remainingMs) => this.#authCache.audit?.close(Math.min(AUDIT_FLUSH_MS_MAX, remainingMs)),
    });
    const { context, status, reads, watches, heldLeases } = core;
    super(context, status);
    this.#core = core;
    const threadReporter = startThreadReporter(context, reads);
    this.#sharing = settings.sharing;
    if (opened.shared !== undefined) share(reads, opened.shared);
    const audit =
      settings.audit &&
      createAuditLog(settings.audit, { clock, member: status.node.name, warn: (...record) => status.log("warn", ...record) });
    if (audit !== undefined) context.calls.observeWrite = (batch, waiter, caller) => auditedWaiter(audit, batch, waiter, caller);
    const thread = Math.floor((opened.firstCall ?? 0) / CALL_IDS_PER_THREAD);
    const meters = settings.meterMemory && new UsageMeters(settings.meterMemory, thread);
    this.#authCache = new AuthCache(context, random, meters, audit);
    this.#certificates = new CertificateManager(settings, context, status);
    const tracing = findTracing();
    defineMethods(this, traceOperations(createOperations({ context, status, reads, watches, heldLeases, random }), tracing));
    const host: FeatureHost = {
      loadBackupReader: loadReadBackup,
      clock,
      random,
      timeoutMs: settings.timeoutMs,
      leaseTtlMs: settings.leaseTtlMs,
      log: settings.log && (({ level, message, fields }) => status.log(level, message, fields)),
      usesAuth: () => status.node.isAuthEnabled === true,
      prepareToStop: () => context.calls.send({ kind: "prepareToStop" }),
      keepsAlive: (lease) => heldLeases.has(lease),
      heartbeat: () => heldLeases.onPost(),
      maxTxnOps: settings.maxTxnOps,
      maxRequestBytes: settings.maxRequestBytes,
      minKeepAliveTtlMs: settings.minKeepAliveTtlMs,
      cheapestConsistency: settings.allowConsistencyOverride ? "eventual" : undefined,
      tracing,
      metrics: new Map(),
      clusterId: () => this.clusterId,
      discoveryLocation: settings.discoveryLocation,
      ancestorId: () => status.node.ancestorId ?? this.clusterId,
      processRef: context.processRef,
      deadline: new CloseDeadline(clock, settings),
      ...settings.sharing?.features,
    };
    const internalCalls = new InternalCalls(context, tracing);
    internalCalls.reads = reads;
    if (port.revision !== undefined) internalCalls.copies = new RecordCopies(internalCalls, context.calls, random);
    this.#scope = addFeatures(this, host, { internalCalls });
    addMemberFeatures(this.#scope, status);
    exposeInternals(this, {
      settings,
      ...core,
      authCache: this.#authCache,
      scope: this.#scope,
      addresses: new ClientAddresses(context.calls),
      certificates: this.#certificates,
      attach: port.attach,
      scrape: () => this.#scrape(),
    });
  }

  override waitReady(options?: CallOptions): Promise<LeaderInfo> {
    return this.#scope.awaitStart(super.waitReady(options));
  }

  receive(message: FromNode): void {
    const core = this.#core;
    if (message.kind === "authUpdate") this.#authCache.onUpdate(message.call, message.update);
    else this.#authCache.reauthorize();
    switch (message.kind) {
      case "status":
        this.#certificates.setAuthEnabled(message.status.isAuthEnabled === true);
        core.receive(message);
        if (["failed", "removed", "closed"].includes(message.status.state.kind)) this.#onStopped(this.health().reasons.join());
        return;
      case "shared":
        return share(core.reads, message.shared);
      case "sharedGrowth":
        return (message.table === "keys" ? core.reads.shared : core.reads.sharedRecords[message.table])?.add(message.growth);
      case "inspect": {
        const limits = this.#authCache.rateLimiter.withUsage(message.inspection.limits);
        return core.receive({ ...message, inspection: { ...message.inspection, limits } });
      }
      default:
        core.receive(message);
    }
  }

  onExit(reason: string | undefined): void {
    this.#core.lifecycle.onExit(reason);
    this.#onStopped("the node's thread has exited");
  }

  as(user: string): Client {
    return createUserClient(this, createCaller({ user: checkUserOrRoleName(user, "user"), alwaysAuthorize: true }));
  }

  async metrics(): Promise<string> {
    const { publicText, privateText } = await this.#scrape();
    return publicText + privateText;
  }

  async #scrape(): Promise<ScrapedMetrics> {
    const { context, status, reads } = this.#core;
    const runsNode = this.#sharing?.runsNode?.();
    const [ofKernel, ofFeatures] = await Promise.all([
      engineMetrics(context.calls, status, reads, this.#authCache.audit),
      featureMetrics(this.#scope),
    ]);
    const ofSharing =
      runsNode === undefined
        ? ""
        : gauge("d_engine_runs_node", "1 if this process runs the node, 0 if it is attached.", runsNode);
    return { publicText: ofKernel + ofSharing + ofFeatures.publicText, privateText: ofFeatures.privateText };
  }

  override ref(): this {
    EmbeddedEngine.seekVote(this);
    return super.ref();
  }

  override health(): ReturnType<Engine["health"]> {
    EmbeddedEngine.seekVote(this);
    const health = super.health();
    const isShuttingDown = this.#scope.deadline!.startedAt !== undefined || this.#scope.signals?.isSignaled === true;
    if (!health.live || !isShuttingDown) return health;
    return { live: true, ready: false, reasons: ["shutting down", ...health.reasons] };
  }

  onShutdown(target: ShutdownServer | ShutdownHandler): void {
    this.#scope.onShutdown(target);
  }

  *#onProcessExit(exit: Exit, port: NodePort, spareWorker: ExitWorker | undefined): ExitSteps {
    const { context, status, lifecycle } = this.#core;
    const isRunning = !lifecycle.isClosing && this.state.kind !== "removed";
    const departure = isRunning && !this.#staysMember ? this.#departure?.planExit() : undefined;
    const needsFlush = isRunning && this.#backup !== undefined && status.node.isSealed !== true;
    const worker = departure !== undefined || needsFlush ? (this.#backup?.thread ?? spareWorker) : undefined;
    context.calls.flush();
    yield* exitMember(exit, { port, status: status.node, sharing: this.#sharing, departure, worker });
  }

  /**
   * With `handleSignals`, exits the process of a replica whose node has stopped. Few platforms restart a
   * process that is merely unhealthy.
   */
  #onStopped(reason: string): void {
    if (this.#closing === undefined && this.#core.status.node.ledgerRequests !== undefined)
      this.#scope.signals?.onFailed?.(reason);
  }

  async close(options?: EngineCloseOptions): Promise<void> {
    options = checkCloseOptions(options, ENGINE_CLOSE_OPTIONS);
    checkFlag(options.leave, "leave");
    if (--this.#scope.references > 0) return;
    const featuresClosed = this.#scope.close(options);
    await (this.#closing ??= this.#core.context.processRef.retainUntil(this.#close(featuresClosed, options)));
  }

  async #close(featuresClosed: Promise<void>, options: EngineCloseOptions): Promise<void> {
    this.#staysMember = options.leave === false;
    for (const hooks of this.#closeHooks) hooks.onClosing?.();
    // If there is nothing to wait for, skip the await so that calls are rejected from this tick on.
    if (!this.#scope.isEmpty) await featuresClosed;
    const errors: unknown[] = [];
    const onError = (error: unknown): void => void errors.push(error);
    const { clock } = this.#core.context;
    const deadline = this.#scope.deadline!;
    const endsAt = clock.now() + deadline.remainingMs();
    if (this.#departure !== undefined && this.#sharing?.hasSuccessor?.() === true) await this.#waitForStoppingSuccessors();
    const timeoutMs = Math.max(0, endsAt - clock.now());
    // If another process takes over the node, the member stays in the cluster and the backup continues.
    const isHandedOver = this.#sharing?.handOver?.(options) === true;
    await (isHandedOver ? this.#core.lifecycle.close(timeoutMs) : this.#closeMember(options, timeoutMs)).catch(onError);
    for (const hooks of this.#closeHooks) await Promise.resolve(hooks.onClosed()).catch(onError);
    this.#scope.signals?.onClosed();
    if (errors.length > 0) throw errors[0];
  }

  /**
   * Lets attached processes that are signaled with this one close first, so that the member leaves from here. A takeover would
   * restart the node, which its peers take for a crash, and may not fit in the deadline.
   */
  async #waitForStoppingSuccessors(): Promise<void> {
    const { clock } = this.#core.context;
    const deadline = this.#scope.deadline!;
    const sharing = this.#sharing!;
    const stoppingUntil = Math.max(clock.now(), deadline.halfwayAt) + deadline.abortWaitMs;
    const silentUntil = deadline.isTight ? clock.now() + deadline.abortWaitMs : deadline.start() + SUCCESSOR_SKEW_MS;
    while (sharing.hasSuccessor!() && clock.now() < (sharing.areSuccessorsStopping!() ? stoppingUntil : silentUntil))
      await new Promise<void>((resolve) => clock.setTimer(SUCCESSOR_POLL_MS, resolve));
  }

  async #closeMember({ leave = this.#departure !== undefined }: EngineCloseOptions, timeoutMs: number): Promise<void> {
    const { clock, settings } = this.#core.context;
    const deadline = clock.now() + timeoutMs;
    const remainingMs = (): number => Math.max(0, deadline - clock.now());
    const stopMs = Math.min(NODE_STOP_MS_MAX, settings.closeTimeoutMs / 10);
    this.#core.status.isLeaving = leave;
    try {
      if (leave && this.#departure !== undefined) await this.#departure.leave(Math.max(0, timeoutMs - stopMs));
      // A sealed cluster needs no flush: sealing has already flushed the backup, or has timed out.
      if (this.#backup !== undefined && this.#core.status.node.isSealed !== true)
        await this.#flushBackup(this.#backup, remainingMs() / 2);
      if (leave && this.#departure === undefined && !this.#core.lifecycle.isClosing) await this.#leave(remainingMs() / 2);
    } finally {
      await this.#core.lifecycle.close(remainingMs());
    }
  }

  /** Uploads the last writes, and verifies the chain. */
  async #flushBackup(backup: RunningBackup, timeoutMs: number): Promise<void> {
    if ((await raceTimer(this.#core.context.clock, timeoutMs, backup.flush())) === undefined)
      this.#core.status.log("warn", "closing before the backup is known to have the latest writes", {});
    backup.stop();
    this.#backup = undefined;
  }

  async #leave(timeoutMs: number): Promise<void> {
    try {
      await this.cluster.remove(this.memberId, { timeoutMs });
    } catch (error) {
      // The member often learns of its removal before the call returns.
      if (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "removed") return;
      this.#core.status.log("warn", "failed to leave the cluster", { reason: String(error) });
    }
  }
}

function share(reads: LocalReads, { keys, records, evictable }: SharedMemory): void {
  reads.shared = new SharedTableReader(keys);
  reads.sharedRecords = {
    records: records && new SharedTableReader(records),
    evictable: evictable && new SharedTableReader(evictable, true),
  };
}

/** A thread reports to the node only if it has served reads, or was delayed this long. */
const THREAD_REPORT_DELAY_MS_MIN = 10;
/** An idle thread still reports this often, so that the node knows that it exists. Must be less than a minute. */
const THREAD_REPORT_IDLE_MS = 30_000;

/**
 * Reports to the node what only a caller's thread knows: its event-loop delay, and the reads that it served from shared memory.
 */
function startThreadReporter({ calls, clock }: ClientContext, reads: LocalReads): EventLoopProbe {
  let delayMs = 0;
  let reportedAt = Number.NEGATIVE_INFINITY;
  let interval = 0;
  return new EventLoopProbe(clock, (latestDelayMs, now) => {
    delayMs = Math.max(delayMs, latestDelayMs);
    // Aligned to the wall clock, like the node's samples, so that each of those gets the same number of reports.
    const currentInterval = Math.floor(clock.wallNow() / THREAD_REPORT_INTERVAL_MS);
    if (currentInterval === interval) return;
    interval = currentInterval;
    if (reads.sharedReadCount === 0 && delayMs < THREAD_REPORT_DELAY_MS_MIN && now - reportedAt < THREAD_REPORT_IDLE_MS) return;
    calls.send({ kind: "threadReport", sender: calls.newId(), reads: reads.sharedReadCount, delayMs });
    reads.sharedReadCount = 0;
    delayMs = 0;
    reportedAt = now;
  });
}

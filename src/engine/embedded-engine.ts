/**
 * The embedded engine: a client (client-core.ts) of a member on this machine, plus what only such a client has: reads from shared
 * memory, authorization, the audit log, certificates and metrics. Its port decides where the node runs, and stops it.
 */
import { defaultLeaseTtlMs } from "../client/settings.ts";
import { EngineError } from "../errors.ts";
import type { Clock } from "../host/time/clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { Random } from "../host/random.ts";
import type { FromNode, Opened } from "../protocol/messages.ts";
import { AUDIT_FLUSH_MS_MAX, createAuditLog } from "./audit/audit-writer.ts";
import type { EngineCloseOptions, Engine } from "./engine.ts";
import type { EngineSettings } from "../options/resolve-options.ts";
import { ClientAddresses } from "./client-addresses.ts";
import { exposeInternals, internalsOf } from "./engine-internals.ts";
import { engineMetrics } from "./metrics/engine-metrics.ts";
import { gauge } from "./metrics/prometheus-format.ts";
import { NodeClient, openNodeClient } from "../member/node-client.ts";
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
import type { LocalReads } from "../client/data/reads.ts";
import type { ClientContext } from "../client/calls/client-context.ts";
import { EventLoopProbe } from "../host/telemetry/event-loop-probe.ts";
import { loadReadBackup } from "./lazy-imports.ts";
import { featureMetrics, type ScrapedMetrics } from "./feature-metrics.ts";
import { THREAD_REPORT_INTERVAL_MS } from "./limits.ts";
import type { EnginePort } from "../member/engine-port.ts";
import { notLeftError } from "../member/member-stop.ts";
import { leaveCluster } from "../member/running-node.ts";
import { receiveSharedMemory } from "../member/shared-memory.ts";

// oxlint-disable typescript/no-unsafe-declaration-merging

const ENGINE_CLOSE_OPTIONS: ReadonlySet<string> = new Set([...CLOSE_OPTIONS, "leave"]);

/** Waits for the node to open. Rejects like Engine.open. */
export function openEmbeddedEngine(
  port: EnginePort,
  clock: Clock,
  settings: EngineSettings,
  random: Random = createNodeRandom(),
): Promise<EmbeddedEngine> {
  return openNodeClient(port, (opened) => new EmbeddedEngine(port, clock, settings, random, opened), settings.log);
}

// The constructor defines these methods.
export interface EmbeddedEngine extends Operations, Features, MemberFeatures {}

/** See the Engine interface for method documentation. */
export class EmbeddedEngine extends NodeClient implements Engine {
  readonly #core: ClientCore;
  readonly #authCache: AuthCache;
  readonly #certificates: CertificateManager;
  readonly #scope: Scope;
  readonly #port: EnginePort;
  #closing: { readonly leave: boolean | undefined; readonly done: Promise<void> } | undefined;

  constructor(port: EnginePort, clock: Clock, settings: EngineSettings, random: Random, opened: Opened) {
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
        void this.#scope.close({ graceMs: 0 });
      },
      finishClosing: (remainingMs) => this.#authCache.audit?.close(Math.min(AUDIT_FLUSH_MS_MAX, remainingMs)),
    });
    const { context, status, reads, watches, heldLeases } = core;
    super(core);
    this.#core = core;
    const threadReporter = startThreadReporter(context, reads);
    this.#port = port;
    port.flushClient = () => context.calls.flush();
    receiveSharedMemory(reads, opened);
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
      leaseTtlMs: settings.leaseTtlMs ?? defaultLeaseTtlMs(settings.electionTimeoutMs),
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
      featureLevel: () => context.calls.featureLevel,
      processRef: context.processRef,
      deadline: new CloseDeadline(clock, settings),
      ...settings.localWork,
    };
    const internalCalls = new InternalCalls(context, { watches }, tracing);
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
      port,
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
        return core.receive(message);
      case "shared":
      case "sharedGrowth":
        return receiveSharedMemory(core.reads, message);
      case "inspect": {
        const limits = this.#authCache.rateLimiter.withUsage(message.inspection.limits);
        return core.receive({ ...message, inspection: { ...message.inspection, limits } });
      }
      default:
        core.receive(message);
    }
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
    const { runsNode } = this.#port;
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

  override health(): ReturnType<Engine["health"]> {
    const health = super.health();
    const isShuttingDown = this.#scope.deadline!.startedAt !== undefined || this.#scope.signals?.isSignaled === true;
    if (!health.live || !isShuttingDown) return health;
    return { live: true, ready: false, reasons: ["shutting down", ...health.reasons] };
  }

  onShutdown(target: ShutdownServer | ShutdownHandler): void {
    this.#scope.onShutdown(target);
  }

  async close(options?: EngineCloseOptions): Promise<void> {
    options = checkCloseOptions(options, ENGINE_CLOSE_OPTIONS);
    checkFlag(options.leave, "leave");
    if (--this.#scope.references > 0) return;
    const featuresClosed = this.#scope.close(options);
    const { leave } = options;
    this.#closing ??= { leave, done: this.#core.context.processRef.retainUntil(this.#close(featuresClosed, options)) };
    try {
      await this.#closing.done;
    } catch (error) {
      // A failure to leave concerns only the calls that asked for it, and not the end of an `await using` block.
      if (leave === true || !EngineError.is(error, "UNAVAILABLE") || error.details.reason !== "notLeft") throw error;
    }
    if (leave === true && this.#closing.leave !== true) throw notLeftError("an earlier close() did not ask for that", true);
  }

  async #close(featuresClosed: Promise<void>, { leave }: EngineCloseOptions): Promise<void> {
    this.#port.onClosing?.(leave);
    // If there is nothing to wait for, skip the await so that calls are rejected from this tick on.
    if (!this.#scope.isEmpty) await featuresClosed;
    const deadline = this.#scope.deadline!;
    const closeClient = (timeoutMs: number): Promise<void> => this.#core.lifecycle.close(timeoutMs);
    try {
      await (this.#port.stop?.({ leave, deadline, closeClient }) ?? this.#closeNode(leave, deadline.remainingMs()));
    } finally {
      internalsOf(this)!.onClosed?.();
      this.#scope.signals?.onClosed();
    }
  }

  /** For a port that leads straight to a node. */
  async #closeNode(leave: boolean | undefined, timeoutMs: number): Promise<void> {
    const { context, lifecycle } = this.#core;
    const endsAt = context.clock.now() + timeoutMs;
    try {
      if (leave === true) await leaveCluster(this.#core, timeoutMs / 2);
    } finally {
      await lifecycle.close(Math.max(0, endsAt - context.clock.now()));
    }
  }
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

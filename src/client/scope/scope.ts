/** A scope provides the features with their client and clock, and closes the resources that they create. */
import type { ReadBackupAt } from "../backup-access.ts";
import { EngineError, invalidArgument, overLimitError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { randomLeaseId, type Random } from "../../host/random.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import type { LeaseId } from "../kv.ts";
import { LeasePool } from "./lease-pool.ts";
import { IS_FEATURE_LEASE, type InternalCalls } from "../internal-calls.ts";
import type { CloseOptions, ShutdownHandler, ShutdownServer } from "../background-work.ts";
import type { CloseDeadline } from "../close-deadline.ts";
import { warnApplication, type LogRecord, type ClientSettings } from "../settings.ts";
import { closedError } from "./feature-errors.ts";
import { declare, type Declarations, type Declared } from "./declarations.ts";
import { Shutdown } from "../shutdown.ts";
import { workControlOf, type SignalHandling, type WorkControl } from "../work-control.ts";
import type { Tracing } from "../../host/telemetry/tracing.ts";
import type { ProcessRef } from "../process-ref.ts";
import type { Primitives } from "../primitives.ts";
import type { Cancellation } from "../../host/async/cancellation.ts";
import { Pacer } from "../../host/async/pacer.ts";
import type { LeaseOptions } from "../lease.ts";

/**
 * Maximum number of locks, tasks, views and similar resources that one client has open. Further ones
 * are rejected with OVERLOADED.
 */
const CLIENT_RESOURCES_MAX = 100_000;

/** A feature's dependencies other than its client. A namespace shares its parent's. */
export interface FeatureHost extends Pick<ClientSettings, "maxTxnOps" | "maxRequestBytes" | "minKeepAliveTtlMs"> {
  readonly clock: Clock;
  readonly random: Random;
  /** The client's default call timeout. */
  readonly timeoutMs: number;
  /** The default TTL of a feature's lease. */
  readonly leaseTtlMs: number;
  /** Undefined if the client has no `log` option. Never throws. */
  readonly log: ((record: LogRecord) => void) | undefined;
  readonly isEtcd?: boolean;
  /** Whether calls cross a network. */
  readonly isRemote?: boolean;
  /** The consistency for reads that `minRevision` already makes safe. Undefined if the client allows only its default. */
  readonly cheapestConsistency: "eventual" | undefined;
  /** What the features count for the client's metrics, if it has any. See metricsOf(). */
  readonly metrics?: Map<() => unknown, unknown>;
  /** Set if the application has registered an OpenTelemetry SDK. */
  readonly tracing?: Tracing | undefined;
  /**
   * Loads the backup reader. The client supplies it, so that the adapters, which use only features, do not depend on the engine.
   */
  loadBackupReader(): Promise<{ readonly readBackupAt: ReadBackupAt }>;
  /** Returns the cluster ID, or "" while it is unknown. A restore changes it. */
  clusterId(): string;
  /** Like clusterId(), but only a restore that may have lost writes changes it. A start from a sealed backup does not. */
  ancestorId(): string;
  /** Returns the highest feature level that the client has seen its cluster at. */
  featureLevel(): number;
  /** Set if the client knows where its cluster is discovered. See EngineSettings. */
  readonly discoveryLocation?: string | undefined;
  /** Returns whether auth is enabled or, for a remote client, whether it has credentials. */
  usesAuth(): boolean;
  /** Does what is harmless ahead of a stop whose time the application decides, such as moving leadership. */
  prepareToStop?(): void;
  /** Returns whether this client keeps the lease alive. */
  keepsAlive(lease: LeaseId): boolean;
  /** Shows that the application's thread is not hung, even though it has not returned to the event loop. */
  heartbeat(): void;
  /** Returns a lease ID that another process can recognize, and revoke, after this one has died (sharing/process-leases.ts). */
  readonly newLeaseId?: () => LeaseId | undefined;
  /** Shared by the clients whose declarations replace each other. By default, each client has its own. */
  readonly declarations?: Declarations | undefined;
  /** Set by a test cluster, in which state machines check every command for determinism, and not only a sample. */
  checksEveryCommand?: boolean;
  readonly deadline?: CloseDeadline;
  readonly processRef: ProcessRef;
}

/** A resource that closes with the client that created it. */
export interface ScopedResource {
  /** Set for the worker of another library, which the application closes through that library. */
  readonly isForeign?: boolean;
  /** Called on background work if only a person can make the engine serve again. */
  onEngineFailed?(cause: EngineError): void;
  close(options: CloseOptions): Promise<void>;
}

export interface ScopeOptions {
  readonly internalCalls: InternalCalls;
  readonly parent?: Scope;
  readonly leasePool?: LeasePool;
  /** The whole prefix that the client adds to keys. */
  readonly namespace?: string;
  /** Set for a client with another identity than its parent, whose background work it must not replace. */
  readonly user?: string;
}

/** Returns what `create` has created for this client, or undefined if the client has no metrics. */
export function metricsOf<T>({ metrics }: FeatureHost, create: () => T): T | undefined {
  if (metrics?.has(create) === false) metrics.set(create, create());
  return metrics?.get(create) as T | undefined;
}

/** Returns a client's scope, for the features that only an adapter or the CLI exposes. */
export function scopeOf(client: Primitives): Scope {
  return workControlOf(client) as Scope;
}

/** One per client. */
export class Scope implements WorkControl {
  readonly client: Primitives;
  readonly host: FeatureHost;
  readonly leasePool: LeasePool;
  /** They address the whole store, even in a namespace. */
  readonly internalCalls: InternalCalls;
  /** The client that addresses the whole store with the same identity: `client`, unless that is a namespace. */
  readonly rootClient: Primitives;
  /** The scope of `rootClient`. */
  readonly root: Scope;
  readonly namespace: string;
  /** Shared with the parent. Stops never wait for the cluster, because their signals must abort even during an outage. */
  readonly pacers: { readonly starts: Pacer; readonly stops: Pacer };
  /** The number of callers of Engine.open that share the client. Only the last one closes it or its work. */
  references = 1;
  signals: SignalHandling | undefined;
  /** Whether closing has left a lease to code that may still be running. The end of the process releases it. */
  hasAbandonedLeases = false;
  readonly #user: string | undefined;
  readonly #parent: Scope | undefined;
  /** This scope, its parent, and so on. */
  readonly #withAncestors: readonly Scope[];
  readonly #resources = new Set<ScopedResource>();
  readonly #declarations: Declarations;
  /** The background work of this scope and of those below it, each with the function that withdraws its declaration. */
  readonly #work = new Map<ScopedResource, () => void>();
  #heldUntil: Promise<void> | undefined;
  #drained: Promise<unknown> | undefined;
  #shutdown: Shutdown | undefined;
  #failure: EngineError | undefined;
  #isClosed = false;

  /**
   * A namespace passes `parent`, which holds on to this scope only while it is non-empty. A namespace can
   * therefore be created per request and need not be closed. It also passes its parent's
   * `leasePool`, which a client with another identity must not share.
   */
  constructor(client: Primitives, host: FeatureHost, { internalCalls, parent, leasePool, namespace = "", user }: ScopeOptions) {
    this.namespace = namespace;
    this.internalCalls = internalCalls;
    this.leasePool = leasePool ?? new LeasePool(client, host.clock, () => !host.usesAuth());
    this.pacers = parent?.pacers ?? {
      starts: new Pacer(host.clock, () => internalCalls.context.calls.backlog),
      stops: new Pacer(host.clock),
    };
    this.#parent = parent;
    this.#withAncestors = parent === undefined ? [this] : [this, ...parent.#withAncestors];
    this.#user = user ?? (parent && parent.#user);
    this.#declarations = (parent === undefined ? host.declarations : parent.#declarations) ?? new Map();
    this.client = client;
    this.host = host;
    this.root = parent?.internalCalls === internalCalls ? parent.root : this;
    this.rootClient = this.root.client;
  }

  /** True once close() has stopped waiting for background work. */
  get isClosed(): boolean {
    return this.#isClosed || this.#parent?.isClosed === true;
  }

  /** Whether the client closes under code that has not finished: on a signal, or after the grace period of a function. */
  get isCuttingOff(): boolean {
    const isSignaled = this.#drained !== undefined || this.signals?.isSignaled === true;
    return isSignaled || this.#work.size > 0 || this.#parent?.isCuttingOff === true;
  }

  noteAbandoned(): void {
    for (const scope of this.#withAncestors) scope.hasAbandonedLeases = true;
  }

  get hasWork(): boolean {
    return this.#work.size > 0;
  }

  get isEmpty(): boolean {
    return this.#resources.size === 0;
  }

  /** Closes `resource` when the client closes, unless unregister() is called first. Throws CLOSED or OVERLOADED. */
  register(resource: ScopedResource): void {
    if (this.#isClosed) throw closedError("client");
    if (this.#resources.size >= CLIENT_RESOURCES_MAX) {
      const message = `too many open locks, tasks and views on this client (limit ${CLIENT_RESOURCES_MAX})`;
      throw overLimitError(message, "resources", CLIENT_RESOURCES_MAX, RETRY_AFTER_RESOURCE_MS);
    }
    this.#parent?.register(this);
    this.#resources.add(resource);
  }

  /** Makes the signal and close() end a wait, which the caller must cancel once it is over. Throws like register(). */
  registerWait(wait: Cancellation, signal: AbortSignal | undefined): void {
    const resource = { close: async (): Promise<void> => wait.cancel(() => closedError("client")) };
    this.register(resource);
    wait.onCancel(() => this.unregister(resource));
    wait.onCancel(this.host.processRef.retain());
    wait.onCancel(wait.cancelOnAbort(signal));
  }

  /**
   * Settles like a call that a program awaits as it starts. If `handleSignals` closes the client under that call, it never
   * settles, like Engine.open(): the process is about to exit, and a rejection would crash it before the client has closed.
   */
  async awaitStart<T>(starting: Promise<T>): Promise<T> {
    try {
      return await starting;
    } catch (error) {
      if (EngineError.is(error, "CLOSED") && this.#isStopping) await new Promise(() => {});
      throw error;
    }
  }

  get #isStopping(): boolean {
    return this.#drained !== undefined || (this.#parent !== undefined && this.#parent.#isStopping);
  }

  /** Registers background work, and replaces what was declared with this identity before. Throws CLOSED or OVERLOADED. */
  declare(work: ScopedResource & Declared, identity: readonly unknown[], allowsSiblings: boolean): void {
    this.register(work);
    const withdraw = declare(this.#declarations, JSON.stringify([this.#user, identity]), work, allowsSiblings);
    for (const scope of this.#withAncestors) scope.#work.set(work, withdraw);
    const failure = this.#withAncestors.at(-1)!.#failure;
    if (failure !== undefined) this.host.clock.defer(() => work.onEngineFailed?.(failure));
  }

  /** Tells all background work, also what is declared later. With `handleSignals`, the process then stops gracefully. */
  onEngineFailed(failure: EngineError): void {
    this.#failure = failure;
    for (const work of [...this.#work.keys()]) work.onEngineFailed?.(failure);
    this.signals?.onFailed?.(failure.message);
  }

  unregister(resource: ScopedResource): void {
    const withdraw = this.#work.get(resource);
    if (withdraw !== undefined) {
      withdraw();
      for (const scope of this.#withAncestors) scope.#work.delete(resource);
    }
    // A lock unregisters as soon as it starts closing, but a closing client must still wait for its
    // release.
    if (this.#isClosed) return;
    this.#resources.delete(resource);
    if (this.isEmpty) this.#parent?.unregister(this);
  }

  /** Set while new background work must wait. */
  get heldUntil(): Promise<void> | undefined {
    return this.#heldUntil ?? this.#parent?.heldUntil;
  }

  holdWork(): () => void {
    const { promise: held, resolve: release } = Promise.withResolvers<void>();
    this.#heldUntil = held;
    return () => {
      if (this.#heldUntil === held) this.#heldUntil = undefined;
      release();
    };
  }

  /** Undefined for a namespace or a user's client, which close without their parent. */
  get deadline(): CloseDeadline | undefined {
    return this.#parent === undefined ? this.host.deadline : undefined;
  }

  /** Throws INVALID_ARGUMENT. */
  onShutdown(target: ShutdownServer | ShutdownHandler): void {
    // A pool may have a close() too, and must not be closed first.
    if (typeof target !== "function" && (typeof target?.close !== "function" || typeof target.listening !== "boolean"))
      throw invalidArgument("target", "must be a function, or a server such as the result of Express's app.listen()");
    if (this.signals === undefined)
      throw invalidArgument("handleSignals", "must be true, or onShutdown() would never run anything");
    if (typeof target === "function") this.signals.addCleanup(target);
    else this.signals.addServer(target);
  }

  /** Makes the next close() take effect even if the client is shared, and makes it wait for `drained`. */
  prepareExit(drained: Promise<unknown>): void {
    this.references = 1;
    this.#drained = drained;
    this.#resources.add({ close: async () => void (await drained) });
  }

  /** Waits for an adapter's background work to close. A test cluster overrides this to advance virtual time meanwhile. */
  awaitClose(closing: Promise<void>): Promise<void> {
    return closing;
  }

  /** Frameworks call this as the first step of their shutdown, so it starts the deadline. */
  async closeWork(options: CloseOptions): Promise<void> {
    const own = [...this.#work.keys()].filter(({ isForeign }) => isForeign !== true);
    if (this.references <= 1) await this.#closeWork(this.#limitGrace(options), own);
  }

  markWork(): (options: CloseOptions) => Promise<void> {
    const earlier = new WeakSet(this.#work.keys());
    return async (options) => {
      const later = [...this.#work.keys()].filter((work) => !earlier.has(work) && work.isForeign !== true);
      await Promise.all(later.map((work) => work.close(options)));
    };
  }

  /** Like closeWork(), for a process that nobody else stops. It includes foreign workers, even if the client is shared. */
  async closeAllWork(options: CloseOptions): Promise<void> {
    this.references = 1;
    await this.#closeWork(this.#limitGrace(options));
  }

  #limitGrace(options: CloseOptions): CloseOptions {
    const { deadline } = this;
    if (deadline === undefined) return options;
    if (deadline.startedAt === undefined && this.#work.size > 0 && deadline.isExceededBy(options.graceMs)) {
      const remedy = "raise closeTimeoutMs if the platform allows more";
      /**
       * @message graceMs is limited to
       * Work gets less time than you asked for, because the stop has one overall deadline. Raise `closeTimeoutMs` and your
       * platform's timeout together.
       */
      const message = `graceMs is limited to ${deadline.graceMs} to close in time; ${remedy}`;
      warnApplication(this.host.log, message);
    }
    return deadline.limitGrace(options);
  }

  async #closeWork(options: CloseOptions, work = [...this.#work.keys()]): Promise<void> {
    this.holdWork();
    await Promise.all(work.map((each) => each.close(options)));
  }

  /**
   * Closes background work first, because its functions may need locks and views to finish, and then everything else. The
   * client calls this while its own calls still work. Resolves at most ABORT_WAIT_MS after the grace period.
   */
  close(options: CloseOptions): Promise<void> {
    const isFirst = this.#shutdown === undefined;
    const shutdown = (this.#shutdown ??= new Shutdown(this.host.clock, this.host.deadline?.abortWaitMs));
    shutdown.begin(this.#limitGrace(options), () => closedError("client"));
    if (isFirst) {
      const inherited = { graceMs: Number.POSITIVE_INFINITY, signal: shutdown.aborting.signal };
      const closeResources = (): void => this.#closeResources(shutdown, inherited);
      if (this.#work.size === 0 && this.#drained === undefined) closeResources();
      else void Promise.all([this.#closeWork(inherited), this.#drained]).then(closeResources);
      shutdown.aborting.onCancel(closeResources);
    }
    return shutdown.ended.wait();
  }

  #closeResources(shutdown: Shutdown, options: CloseOptions): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    if (this.leasePool.client === this.client) void this.leasePool.drain();
    let haveAllClosed = false;
    void Promise.allSettled([...this.#resources].map(async (resource) => resource.close(options))).then(() => {
      haveAllClosed = this.#work.size === 0;
      shutdown.end();
    });
    shutdown.ended.onCancel(() => {
      if (!haveAllClosed) this.noteAbandoned();
      this.#resources.clear();
      this.#parent?.unregister(this);
    });
  }
}

/** The state of an open resource, such as a semaphore, for the metrics of its client. */
export interface UsageSample {
  readonly kind: string;
  readonly name: string;
  readonly values: Readonly<Record<string, number>>;
}

const sourcesByHost = new WeakMap<FeatureHost, Set<() => UsageSample>>();

/** Returns the functions that a scrape calls. A resource adds its own, and deletes it when it closes. */
export function usageSourcesOf(host: FeatureHost): Set<() => UsageSample> {
  if (!sourcesByHost.has(host)) sourcesByHost.set(host, new Set());
  return sourcesByHost.get(host)!;
}

export function newFeatureLeaseId(host: FeatureHost): LeaseId {
  return host.newLeaseId?.() ?? randomLeaseId(host.random);
}

/** Returns the options with which a feature calls lease(). Such a lease ends with its process. */
export function toFeatureLease(host: FeatureHost, options: LeaseOptions): LeaseOptions & { readonly [IS_FEATURE_LEASE]: true } {
  return { ...options, id: options.id ?? newFeatureLeaseId(host), [IS_FEATURE_LEASE]: true };
}

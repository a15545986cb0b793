/** A scope provides the recipes with their client and clock, and closes the resources that they create. */
import type { ReadBackupAt } from "../client/backup-access.ts";
import { EngineError } from "../errors.ts";
import type { Clock } from "../host/clock.ts";
import type { Random } from "../host/random.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../host/limits.ts";
import type { Primitives } from "../client/client.ts";
import type { LeaseId } from "../client/kv.ts";
import type { WorkerStats } from "../client/queue.ts";
import { LeasePool } from "./lease-pool.ts";
import { CLIENT_RESOURCES_MAX } from "./limits.ts";
import type { OperatorCalls } from "../client/operator-calls.ts";
import type { LockTimes } from "./lock-times.ts";
import type { Tracing } from "../host/tracing.ts";

/** A recipe's dependencies other than its client. A namespace shares its parent's. */
export interface RecipeHost {
  readonly clock: Clock;
  readonly random: Random;
  /** The client's default call timeout. */
  readonly timeoutMs: number;
  /** Timeout for the client's close(), half of which goes to the recipes. */
  readonly closeTimeoutMs: number;
  /** The limits of the member. */
  readonly maxTxnOps: number;
  readonly minKeepAliveTtlMs: number;
  readonly maxDataBytes: number | undefined;
  /** Whether the server is etcd, which cannot run queues. */
  readonly isEtcd?: boolean;
  /** For reads that a `minRevision` makes safe at any level. Undefined if only the default may be used. */
  readonly cheapestConsistency: "eventual" | undefined;
  /** Totals of the queue workers by queue name, if the client has metrics. */
  readonly queueStats?: Map<string, Record<keyof WorkerStats, number>>;
  /** Set if the application has registered an OpenTelemetry SDK. */
  readonly tracing?: Tracing | undefined;
  /** Set if the client has metrics. */
  readonly lockTimes?: LockTimes;
  /** Loads the backup reader. The client supplies it, so that the adapters, which use only recipes, do not depend on the engine. */
  loadBackupReader(): Promise<{ readonly readBackupAt: ReadBackupAt }>;
  /** Returns the cluster ID, or "" while it is unknown. A restore changes it. */
  clusterId(): string;
  /** Returns the ID for a recipe's lease, if the lease should end with this process. */
  readonly newLeaseId?: () => LeaseId | undefined;
  /** Shared by the clients whose declarations replace each other. By default, each client has its own. */
  readonly declaredJobs?: DeclaredJobs;
  /** If false, jobs and queue workers close as soon as they are declared. */
  readonly runsJobs?: boolean;
  /** Keeps the process alive until the promise settles, even after unref(). */
  keepAliveFor?(pending: Promise<unknown>): void;
}

/** A resource that closes with the client that created it. */
export interface ScopedResource {
  close(): Promise<void>;
  /** Aborts the work that close() would wait for. */
  abort?(): void;
}

/** The latest declaration of each job, by name. */
export type DeclaredJobs = Map<string, Pick<ScopedResource, "close">>;

export interface ScopeOptions {
  readonly operatorCalls: OperatorCalls;
  readonly parent?: Scope;
  readonly leasePool?: LeasePool;
}

/** One per client. */
export class Scope {
  readonly client: Primitives;
  readonly host: RecipeHost;
  readonly leasePool: LeasePool;
  /** They address the whole store, even in a namespace. */
  readonly operatorCalls: OperatorCalls;
  /** The client that addresses the whole store with the same identity: `client`, unless that is a namespace. */
  readonly rootClient: Primitives;
  readonly #parent: Scope | undefined;
  readonly #resources = new Set<ScopedResource>();
  readonly #declaredJobs: DeclaredJobs;
  #declaredNames: Map<object, string> | undefined;
  #isClosed = false;
  #closing: Promise<void> | undefined;

  /**
   * A namespace passes `parent`, which owns this scope only while it is non-empty. A namespace can
   * therefore be created per request and need not be closed. It also passes its parent's
   * `leasePool`, which a client with another identity must not share.
   */
  constructor(client: Primitives, host: RecipeHost, { operatorCalls, parent, leasePool }: ScopeOptions) {
    this.operatorCalls = operatorCalls;
    this.leasePool = leasePool ?? new LeasePool(client, host.clock);
    this.#parent = parent;
    this.rootClient = parent?.operatorCalls === operatorCalls ? parent.rootClient : client;
    // A client with another identity must not replace its parent's jobs.
    const inherited =
      parent === undefined ? host.declaredJobs : parent.leasePool === leasePool ? parent.#declaredJobs : undefined;
    this.#declaredJobs = inherited ?? new Map();
    this.client = client;
    this.host = host;
  }

  /** True from the moment close() is called. */
  get isClosed(): boolean {
    return this.#isClosed || this.#parent?.isClosed === true;
  }

  get isEmpty(): boolean {
    return this.#resources.size === 0;
  }

  /** Closes `resource` when the client closes, unless unregister() is called first. Throws CLOSED or OVERLOADED. */
  register(resource: ScopedResource): void {
    if (this.#isClosed) throw new EngineError("CLOSED", "client is closed", {});
    if (this.#resources.size >= CLIENT_RESOURCES_MAX) {
      const details = { limit: "resources", max: CLIENT_RESOURCES_MAX, retryAfterMs: RETRY_AFTER_RESOURCE_MS };
      throw new EngineError(
        "OVERLOADED",
        `too many open locks, jobs and views on this client (limit ${CLIENT_RESOURCES_MAX})`,
        details,
      );
    }
    this.#parent?.register(this);
    this.#resources.add(resource);
  }

  /**
   * Records a registered job, and closes the one that was declared under this name before, as
   * happens on a hot reload. The job's lock keeps the two from overlapping.
   */
  declare<T extends ScopedResource>(name: string, job: T): T {
    void this.#declaredJobs.get(name)?.close();
    this.#declaredJobs.set(name, job);
    (this.#declaredNames ??= new Map()).set(job, name);
    if (this.host.runsJobs === false) void job.close();
    return job;
  }

  unregister(resource: ScopedResource): void {
    const name = this.#declaredNames?.get(resource);
    if (name !== undefined) {
      this.#declaredNames!.delete(resource);
      if (this.#declaredJobs.get(name) === resource) this.#declaredJobs.delete(name);
    }
    // A lock unregisters as soon as it starts closing, but a closing client must still wait for its
    // release.
    if (this.#isClosed) return;
    this.#resources.delete(resource);
    if (this.isEmpty) this.#parent?.unregister(this);
  }

  abort(): void {
    for (const resource of this.#resources) resource.abort?.();
  }

  /**
   * Closes all owned resources concurrently. The client calls this while its own calls still work,
   * so that locks can be released. Resolves within half of `closeTimeoutMs`.
   */
  close(): Promise<void> {
    if (!this.#isClosed) {
      this.#isClosed = true;
      if (this.leasePool.client === this.client) void this.leasePool.drain();
      if (!this.isEmpty) this.#closing = this.#closeResources();
    }
    return this.#closing ?? Promise.resolve();
  }

  async #closeResources(): Promise<void> {
    const closed = Promise.allSettled([...this.#resources].map(async (resource) => resource.close()));
    await new Promise<void>((resolve) => {
      const timer = this.host.clock.setTimer(this.host.closeTimeoutMs / 2, resolve);
      const done = (): void => {
        timer.cancel();
        resolve();
      };
      closed.then(done, done);
    });
    this.#resources.clear();
    this.#parent?.unregister(this);
  }
}

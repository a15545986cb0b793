/** Adds the features' methods to a client. Every kind of client gets them from here, so they behave identically. */
import { optionsOrCallback, withOptions, type CallbackLast } from "../client/validation.ts";
import type { Client, Features } from "../client/client.ts";
import type { DistributeOptions, ItemHandler } from "./distributions/api.ts";
import type { ScheduleContext, ScheduleOptions, SingletonOptions, WhileLeaderOptions } from "./tasks/api.ts";
import type { LockContext, Lock, LockOptions } from "./locks/api.ts";
import type { RateLimiterOptions, TokenBucketOptions } from "./rate-limits/api.ts";
import { NamedCache } from "./cache/client/named-cache.ts";
import { NamedChannel } from "./channels/client/named-channel.ts";
import { DocumentCollection } from "./collections/client/document-collection.ts";
import { RangeCache } from "../client/views/range-cache.ts";
import { KeyView } from "../client/views/key-view.ts";
import { Namespace } from "../client/namespaces/namespace.ts";
import { Updates } from "../client/updates/updates.ts";
import { ItemDistributor } from "./distributions/client/item-distributor.ts";
import { ItemSet } from "./distributions/client/item-set.ts";
import { registerKey } from "./tasks/client/presence.ts";
import { startSchedule } from "./tasks/client/schedule.ts";
import { startSingleton } from "./tasks/client/singleton.ts";
import { startLeaderTask } from "./tasks/client/leader-task.ts";
import { NamedElection } from "./locks/client/election.ts";
import { acquireLock, tryLock, withLock, lockNamed } from "./locks/client/locks.ts";
import { NamedSemaphore } from "./locks/client/semaphore.ts";
import { JobQueue } from "./queues/client/job-queue.ts";
import { BucketLimiter } from "./rate-limits/client/bucket-limiter.ts";
import { WindowLimiter } from "./rate-limits/client/window-limiter.ts";
import { Scope, type FeatureHost, type ScopeOptions } from "../client/scope/scope.ts";
import { WORK_CONTROL } from "../client/work-control.ts";
import { defineMethods } from "../client/define-methods.ts";
import type { Primitives } from "../client/primitives.ts";
import type { Recurrence } from "../client/recurrence.ts";
import type { StatusTracker } from "../client/cluster/status-tracker.ts";
import type { Inspection, Admin, MemberFeatures } from "./api.ts";
import { loadInspector, loadJsonLines, loadMachines, loadRevert } from "./lazy-modules.ts";

/**
 * Adds the methods of Features to `client`, which must close the returned scope before shutting down
 * its own calls. The client's class declares the methods by merging with an interface of the same
 * name.
 */
export function addFeatures(client: Primitives, host: FeatureHost, options: ScopeOptions): Scope {
  const scope = new Scope(client, host, options);
  defineMethods(client, createFeatures(scope));
  Object.defineProperty(client, WORK_CONTROL, { value: scope, configurable: true });
  return scope;
}

/** Adds the methods that only an embedded member has to the client of `scope`. */
export function addMemberFeatures(scope: Scope, status: StatusTracker): void {
  const features: MemberFeatures = {
    whileLeader: (name: string, ...rest: CallbackLast<WhileLeaderOptions, (context: LockContext) => unknown>) =>
      startLeaderTask(scope, status, name, ...withOptions(rest)),
  };
  defineMethods(scope.client, features);
}

function createFeatures(scope: Scope): Features {
  // The features are installed before any of them can be called.
  const client = scope.client as Client;
  const updates = new Updates(scope);
  return {
    ...createLazyInspection(scope),
    update: (key, change, ...rest) => updates.update(key, change, optionsOrCallback(...rest)),
    view: async (target, ...rest) =>
      new KeyView(await scope.awaitStart(RangeCache.open(scope, target, optionsOrCallback(...rest)))),
    collection: (name, options) => new DocumentCollection(client, scope, name, options),
    namespace: (prefix) =>
      new Namespace(client, prefix, (inner) =>
        addFeatures(inner, scope.host, {
          internalCalls: scope.internalCalls,
          parent: scope,
          leasePool: scope.leasePool,
          namespace: scope.namespace + prefix,
        }),
      ),
    planRevert: async (range, options) => {
      // A relative time counts from the call, however long loading takes.
      const nowMs = scope.host.clock.wallNow();
      return (await loadRevert()).planRevert(scope, range, options, nowMs);
    },
    async *export(range, options) {
      yield* (await loadJsonLines()).exportLines(scope, range, options);
    },
    import: async (lines, options) => (await loadJsonLines()).importLines(scope, lines, options),
    lock: (name, ...rest) => acquireLock(scope, lockNamed(name), optionsOrCallback(...rest)),
    tryLock: (name, ...rest) => tryLock(scope, lockNamed(name), optionsOrCallback(...rest)),
    withLock: <T>(name: string | readonly string[], ...rest: CallbackLast<LockOptions, (lock: Lock) => T>) =>
      withLock(scope, lockNamed(name), ...withOptions(rest)),
    semaphore: (name, options) => new NamedSemaphore(scope, name, options),
    election: (name) => new NamedElection(scope, name),
    singleton: (name: string, ...rest: CallbackLast<SingletonOptions, (context: LockContext) => unknown>) =>
      startSingleton(scope, name, ...withOptions(rest)),
    schedule: (name: string, when: Recurrence, ...rest: CallbackLast<ScheduleOptions, (context: ScheduleContext) => unknown>) =>
      startSchedule(scope, name, when, ...withOptions(rest)),
    distribute: (name: string, items: readonly string[], ...rest: CallbackLast<DistributeOptions, ItemHandler>) =>
      new ItemDistributor(scope, name, items, ...withOptions(rest)),
    distribution: (name) => new ItemSet(scope, name),
    queue: (name, ...rest) => new JobQueue(scope, name, optionsOrCallback(...rest)) as never,
    rateLimiter: (name: string, options: RateLimiterOptions | TokenBucketOptions) =>
      (options?.algorithm === "tokenBucket"
        ? new BucketLimiter(scope, name, options)
        : new WindowLimiter(scope, name, options)) as never,
    cache: (name, ...rest) => new NamedCache(scope, name, optionsOrCallback(...rest)),
    channel: (name, ...rest) => new NamedChannel(scope, name, optionsOrCallback(...rest)),
    machine: async (definition, ...rest) =>
      scope.awaitStart((await loadMachines()).openMachine(scope, definition as never, optionsOrCallback(...rest))) as never,
    remoteMachine: async (name) => new (await loadMachines()).RemoteMachineHandle(scope, name) as never,
    register: (key, value, ...rest) => scope.awaitStart(registerKey(scope, key, value, optionsOrCallback(...rest))),
  };
}

/** Most applications never use `client.inspect` and `client.admin`, so their implementation is loaded on demand. */
function createLazyInspection(scope: Scope): { readonly inspect: Inspection; readonly admin: Admin } {
  const load = async (): Promise<Inspection & Admin> => (await loadInspector()).createInspector(scope);
  const inspect: Inspection = {
    listChildren: async (...args) => (await load()).listChildren(...args),
    search: async (...args) => (await load()).search(...args),
    listLocks: async (...args) => (await load()).listLocks(...args),
    listLeases: async (...args) => (await load()).listLeases(...args),
    listSchedules: async (...args) => (await load()).listSchedules(...args),
    listMachines: async (...args) => (await load()).listMachines(...args),
    listQueues: async (...args) => (await load()).listQueues(...args),
    listRateLimiters: async (...args) => (await load()).listRateLimiters(...args),
  };
  const admin: Admin = {
    forceRelease: async (...args) => (await load()).forceRelease(...args),
    deleteMachine: async (...args) => (await load()).deleteMachine(...args),
    upgradeMachine: async (...args) => (await load()).upgradeMachine(...args),
    runSchedule: async (...args) => (await load()).runSchedule(...args),
    pauseSchedule: async (...args) => (await load()).pauseSchedule(...args),
    resumeSchedule: async (...args) => (await load()).resumeSchedule(...args),
  };
  return { inspect, admin };
}

/**
 * Keeps a queue's declared schedules equal to the union of what its live replicas declare. Each replica lists its names under a
 * lease, and periodically repairs any difference, so no race between replicas has a lasting effect.
 *
 * If the last declaration simply won, an old replica that restarts during a deployment would remove the new release's schedules.
 * A version number cannot tell that restart from a rollback.
 */
import { warnApplication } from "../../../client/settings.ts";
import type { BackgroundOptions } from "../../../client/background-work.ts";
import { toFeatureLease } from "../../../client/scope/scope.ts";
import { Supervisor } from "../../../client/supervision/supervisor.ts";
import { EngineError } from "../../../errors.ts";
import { decodeJson } from "../../../host/text.ts";
import type { QueueContext } from "./queue-context.ts";
import { toNameBytes, findSchedule } from "./queue-pages.ts";
import type { Lease } from "../../../client/lease.ts";
import type { CallOptions } from "../../../client/common-types.ts";

/** A schedule is removed once two rounds in a row have found it undeclared. That outlasts a replica's change of lease. */
const SCHEDULE_SET_ROUND_MS = 10_000;
/** Below the queue's prefix: a key per replica, and one with the names of all schedules that a declaration may have stored. */
const SCHEDULE_SET_PREFIX = "declared-schedules/";
export const DECLARED_NAMES_KEY: string = `${SCHEDULE_SET_PREFIX}all`;
const REPLICA_PREFIX = `${SCHEDULE_SET_PREFIX}by-`;
/** A key without a lease, in the format of a replica's, by which upsertSchedule() takes a declared name over. */
const UPSERTED_PREFIX = `${SCHEDULE_SET_PREFIX}upserted/`;

/** Stores a schedule if it is missing, or with `mayReplace` if it differs. */
export type ScheduleWriter = (mayReplace: boolean, signal: AbortSignal) => Promise<void>;

/** Keeps declarations that are older than this call from replacing or removing the schedule. */
export async function takeOverIfDeclared(
  { name: queue, prefix, scope }: QueueContext,
  name: string,
  call: CallOptions,
): Promise<void> {
  try {
    const declared = await scope.client.get(prefix + DECLARED_NAMES_KEY, call);
    if (namesIn(declared?.value).includes(name))
      await scope.client.put(prefix + UPSERTED_PREFIX + name, JSON.stringify([name]), call);
  } catch (error) {
    // Replicas must still start in a full store, and a producer may have only the permission to write.
    if (!EngineError.is(error, "NO_SPACE") && !EngineError.is(error, "PERMISSION_DENIED")) throw error;
    /**
     * @message its declaration may replace or remove this upsert
     * A full store or a missing permission kept d-engine from recording that you set this schedule by hand. If you also
     * declare the schedule, fix that cause and upsert it again.
     */
    const message = `if schedule ${name} is also declared, its declaration may replace or remove this upsert: ${error.message}`;
    warnApplication(scope.host.log, message, { queue, name });
  }
}

/** Returns the names that running replicas declare. They would store such a schedule again if it were removed. */
export async function readDeclaredNames({ prefix, scope }: QueueContext, call: CallOptions): Promise<ReadonlySet<string>> {
  const { kvs } = await scope.client.range({ prefix: prefix + REPLICA_PREFIX }, call);
  return new Set(kvs.flatMap((kv) => namesIn(kv.value)));
}

export class ScheduleSet extends Supervisor {
  /** Settles with the first round. An error closes the set, unless the store is full: replicas must still start then. */
  readonly started: Promise<void>;
  readonly #queue: QueueContext;
  readonly #writers: ReadonlyMap<string, ScheduleWriter>;
  #starting: PromiseWithResolvers<void> | undefined = Promise.withResolvers();

  constructor(queue: QueueContext, writers: ReadonlyMap<string, ScheduleWriter>, options: BackgroundOptions) {
    super(queue.scope, "scheduleSet", queue.name, options);
    this.#queue = queue;
    this.#writers = writers;
    this.started = this.#starting!.promise;
    this.start(["scheduleSet", queue.scope.namespace, queue.name]);
    // A framework may hold back background work until the code that awaits this has returned.
    if (queue.scope.heldUntil !== undefined) this.#onStarted();
  }

  protected isRunning(): boolean {
    return this.#starting === undefined;
  }

  protected override cleanUp(): void {
    this.#onStarted();
  }

  protected async runTenure(): Promise<void> {
    const { client, host } = this.scope;
    const { stopping } = this.shutdown;
    let lease: Lease | undefined;
    try {
      lease = await client.lease(toFeatureLease(host, { ttlMs: host.leaseTtlMs, signal: stopping.signal }));
      await this.#declare(lease);
    } catch (error) {
      if (this.#starting !== undefined && !EngineError.is(error, "NO_SPACE") && !stopping.isCancelled()) {
        this.#starting.reject(error);
        void this.close();
      }
      this.#onStarted();
      throw error;
    } finally {
      await lease?.close();
    }
  }

  #onStarted(): void {
    this.#starting?.resolve();
    this.#starting = undefined;
  }

  async #declare(lease: Lease): Promise<void> {
    const { client, host } = this.scope;
    const { stopping } = this.shutdown;
    const { signal } = stopping;
    // A key that is named after its lease would be listed as a lock.
    const key = `${this.#queue.prefix}${REPLICA_PREFIX}${lease.id}`;
    const { revision } = await client.put(key, JSON.stringify([...this.#writers.keys()]), { lease, signal });
    // After an outage, the other replicas need time to register again.
    for (let undeclared = this.#starting ? undefined : new Set<string>(); !stopping.isCancelled();) {
      undeclared = await this.#reconcile(key, revision, undeclared);
      this.#onStarted();
      await stopping.sleep(host.clock, SCHEDULE_SET_ROUND_MS);
    }
  }

  /** Returns the names that no replica declares. It removes those that are also in `before`, or without that, all of them. */
  async #reconcile(ownKey: string, minRevision: number, before: ReadonlySet<string> | undefined): Promise<Set<string>> {
    const { prefix, calls } = this.#queue;
    const { client } = this.scope;
    const { signal } = this.shutdown.stopping;
    const key = prefix + DECLARED_NAMES_KEY;
    const { kvs } = await client.range({ prefix: prefix + SCHEDULE_SET_PREFIX }, { minRevision, signal });
    if (!kvs.some((kv) => kv.key === ownKey))
      throw new EngineError("LOST", `the key ${ownKey} has expired or was deleted`, { resource: "lease", name: ownKey });
    const stored = kvs.find((kv) => kv.key === key);
    const replicas = kvs.filter((kv) => kv !== stored).toSorted((a, b) => a.modRevision - b.modRevision);
    // The newest replica that declares a name defines its schedule.
    const owners = new Map(replicas.flatMap((kv) => namesIn(kv.value).map((name) => [name, kv.key] as const)));
    const undeclared = new Set(namesIn(stored?.value).filter((name) => !owners.has(name)));
    for (const name of undeclared) {
      // A paused schedule adds no jobs, and must still be paused if the service that declares it is only restarting.
      if (before?.has(name) === false || (await findSchedule(this.#queue, name, { signal }))?.isPaused === true) continue;
      if (await calls.run({ kind: "removeSchedule", name: toNameBytes(name, "name") }, { signal }))
        this.scope.host.log?.({ level: "info", message: "removed an undeclared schedule", fields: { queue: this.name, name } });
      undeclared.delete(name);
    }
    // The names are recorded before their schedules are stored, so that a crash cannot leave one behind.
    const takeovers = replicas.filter((kv) => kv.key.startsWith(prefix + UPSERTED_PREFIX));
    const declared = new Set(replicas.flatMap((kv) => (takeovers.includes(kv) ? [] : namesIn(kv.value))));
    const value = JSON.stringify([...declared, ...undeclared].toSorted());
    // A takeover is needed only while it overrules a declaration.
    const spent = takeovers.find((kv) => !namesIn(kv.value).some((name) => declared.has(name) && owners.get(name) === kv.key));
    const compare = [{ key, modRevision: stored?.modRevision ?? 0 }];
    const success = [{ put: key, value }, ...(spent ? [{ delete: spent.key }] : [])];
    if ((value !== (stored?.text() ?? "[]") || spent) && !(await client.txn({ compare, success }, { signal })).succeeded)
      return await this.#reconcile(ownKey, minRevision, before);
    await Promise.all(Array.from(this.#writers, ([name, write]) => write(owners.get(name) === ownKey, signal)));
    return undeclared;
  }
}

/** Whoever may write to the queue can store anything in these keys. */
function namesIn(value: Uint8Array | undefined): string[] {
  const names: unknown = value && decodeJson(value);
  return Array.isArray(names) ? names.filter((name): name is string => typeof name === "string") : [];
}

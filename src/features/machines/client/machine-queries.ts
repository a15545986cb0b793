/** Reads a handle's replica: once it is recent enough, again whenever it changes, and every second to bound its staleness. */
import type { Revision } from "../../../client/kv.ts";
import { VIEW_STALENESS_CHECK_MS } from "../../../client/limits.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import { CALL_OPTIONS, checkCallback, checkNumber, checkOptions } from "../../../client/validation.ts";
import { closingIterator } from "../../../client/views/closing-iterator.ts";
import { overLimitError, type EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";
import { timeoutClock, withUnrefTimers } from "../../../host/time/clock.ts";
import type { MachineQueryOptions, QueryUpdate } from "../api.ts";
import { machineNotFoundError, type MachineFormat } from "../format.ts";
import { MACHINE_WAITERS_MAX } from "../limits.ts";
import type { LogFollower } from "./log-follower.ts";
import type { MachineReplica } from "./machine-replica.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import { recreateError } from "./machine-waits.ts";
import { QueryGuard } from "./query-guard.ts";
import { QueryWatchers } from "./query-watchers.ts";

const KNOWN_QUERY: ReadonlySet<string> = new Set([...CALL_OPTIONS, "consistency", "minRevision", "maxStalenessMs"]);
const WITHOUT_TIMEOUT = { timeoutMs: Number.POSITIVE_INFINITY };

export interface QueryHost {
  /** Canceled when the handle is closed. */
  readonly ended: Cancellation;
  /** Returns why calls are rejected, if they are. */
  problem(): EngineError | undefined;
  format(): MachineFormat;
}

export class MachineQueries {
  readonly #runtime: MachineRuntime;
  readonly #follower: LogFollower;
  readonly #host: QueryHost;
  readonly #guard = new QueryGuard();
  readonly #watchers: QueryWatchers;
  #confirmedAt: number;

  constructor(runtime: MachineRuntime, follower: LogFollower, host: QueryHost) {
    this.#runtime = runtime;
    this.#follower = follower;
    this.#host = host;
    this.#watchers = new QueryWatchers(runtime.waits, {
      ended: host.ended,
      // The number of loads stands for the replica, which a watch must not keep in memory.
      mark: () => `${runtime.counts.loads} ${follower.last.commands} ${follower.last.milestone}`,
      problem: () => host.problem(),
      whenCurrent: (read) =>
        this.whenCurrent(WITHOUT_TIMEOUT, true, ({ position, queryTarget }) =>
          read({ revision: position.revision, run: (query) => this.#guard.run(query, queryTarget) }),
        ),
      checkWaiters: (count) => this.#checkWaiters(count),
    });
    // Opening loads all that was acknowledged before it.
    this.#confirmedAt = runtime.log.elapsedNow();
  }

  stalenessMs(): number {
    return this.#runtime.log.elapsedNow() - this.#confirmedAt;
  }

  /** Runs until the machine stops. A failure shows in stalenessMs(). */
  async confirmRegularly(): Promise<void> {
    const { host, stopped } = this.#runtime;
    const clock = withUnrefTimers(host.clock);
    for (let delayMs = 0; ; delayMs = VIEW_STALENESS_CHECK_MS) {
      // After a quick opening, the first check can wait too.
      await stopped.sleep(clock, Math.max(delayMs, VIEW_STALENESS_CHECK_MS - this.stalenessMs()));
      if (stopped.isCancelled()) return;
      await this.#confirm().catch(() => {});
    }
  }

  async #confirm(): Promise<void> {
    const { log, stopped, waits } = this.#runtime;
    const [requestedAt, format] = [log.elapsedNow(), this.#host.format()];
    const { createdAt, lastRevision } = await log.readLatestHead(format, { signal: stopped.signal });
    await waits.until(() => (this.#follower.serving?.position.revision ?? -1) >= lastRevision);
    const isCurrent = createdAt === log.createdAt && format === this.#host.format() && this.#host.problem() === undefined;
    if (isCurrent) this.#confirmedAt = requestedAt;
  }

  /** May throw instead of rejecting. */
  query<T>(options: MachineQueryOptions, read: (state: object) => T): Promise<T> {
    checkOptions(options, KNOWN_QUERY, "options");
    checkCallback(read, "read");
    this.#throwUnlessUsable();
    const { serving, isMidEntry, needsConfirmation } = this.#follower;
    const isLocal = this.#isLocalQuery(options);
    // The end of an entry depends on nothing but this thread, so it needs no timeout.
    if (isLocal && isMidEntry)
      return this.#wait(() => !this.#follower.isMidEntry, WITHOUT_TIMEOUT, 0).then(() => this.query(options, read));
    if (isLocal && serving !== undefined && !needsConfirmation)
      return Promise.resolve(this.#guard.run(read, serving.queryTarget));
    return this.whenCurrent(options, isLocal, (replica) => this.#guard.run(read, replica.queryTarget));
  }

  /** Calls `read` between two entries, and resolves once no verdict can retract what it has seen. */
  async whenCurrent<T>(options: MachineQueryOptions, isLocal: boolean, read: (replica: MachineReplica) => T): Promise<T> {
    const follower = this.#follower;
    const startedAt = timeoutClock(this.#runtime.host.clock, options.timeoutMs).now();
    let format = this.#host.format();
    let revision = isLocal ? 0 : await this.#readLastRevision(format, options);
    const isCurrent = (): boolean => (follower.serving?.position.revision ?? -1) >= revision && !follower.isMidEntry;
    for (;;) {
      while (!isCurrent()) await this.#wait(isCurrent, options, startedAt);
      this.#throwUnlessUsable();
      const replica = follower.serving!;
      // The head of format 1 knows nothing of the entries after a new format.
      if (!isLocal && replica.position.format > format) {
        format = replica.position.format;
        revision = await this.#readLastRevision(format, options);
        continue;
      }
      const { commands } = follower.last;
      if (commands <= follower.settledRevision) return read(replica);
      const result = Promise.try(read, replica);
      result.catch(() => {}); // It is returned below, unless the replica is discarded.
      const isDecided = (): boolean => follower.serving !== replica || commands <= follower.settledRevision;
      while (!isDecided()) await this.#wait(isDecided, options, startedAt);
      if (follower.serving === replica) return await result;
    }
  }

  watch<T>(read: (state: object) => T, signal: AbortSignal | undefined): AsyncIterable<QueryUpdate<T>> {
    checkCallback(read, "read");
    const ended = new Cancellation();
    const updates = this.#watchers.updates(read, ended, signal) as AsyncGenerator<QueryUpdate<T>, void>;
    return closingIterator(updates, () => ended.cancel(() => closedError("iterator")));
  }

  #checkWaiters(count: number): void {
    if (count < MACHINE_WAITERS_MAX) return;
    const message = `too many queries are waiting for machine ${this.#runtime.code.name} (limit ${MACHINE_WAITERS_MAX})`;
    throw overLimitError(message, "machineQueries", MACHINE_WAITERS_MAX, RETRY_AFTER_QUEUE_MS);
  }

  #throwUnlessUsable(): void {
    const problem = this.#host.problem();
    if (problem !== undefined) throw recreateError(problem)(false);
  }

  /** Also ends if the handle becomes unusable, and rejects at the next call. */
  #wait(isMet: () => boolean, { signal, timeoutMs }: MachineQueryOptions, startedAt: number): Promise<void> {
    const { host, waits } = this.#runtime;
    this.#throwUnlessUsable();
    this.#checkWaiters(waits.conditionCount);
    const clock = timeoutClock(host.clock, timeoutMs);
    const wait = { signal, spentMs: clock.now() - startedAt, isSuspendable: clock.isSuspendable === true };
    return waits.until(() => isMet() || this.#host.problem() !== undefined, timeoutMs ?? host.timeoutMs, wait);
  }

  /** Returns whether the replica satisfies the options as it is. Those that need validation take the long way. */
  #isLocalQuery({ consistency, minRevision, maxStalenessMs, signal, timeoutMs }: MachineQueryOptions): boolean {
    if (consistency !== "eventual" || this.#runtime.host.cheapestConsistency === undefined) return false;
    return minRevision === undefined && maxStalenessMs === undefined && signal === undefined && timeoutMs === undefined;
  }

  /** Returns the revision of the last entry, as recent as the options require. */
  async #readLastRevision(format: MachineFormat, options: MachineQueryOptions): Promise<Revision> {
    const { log, code } = this.#runtime;
    const { minRevision, signal, timeoutMs } = options;
    checkNumber(minRevision, "minRevision", { min: 0 });
    // A machine's revisions are not those of the store, which therefore cannot wait for one.
    const head = await log.readHead(format, minRevision === undefined ? options : { ...options, minRevision: undefined });
    if (head.createdAt === log.createdAt && head.lastRevision >= (minRevision ?? 0)) return head.lastRevision;
    // A stale read may also precede the machine's creation.
    const { createdAt, lastRevision } = await log.readLatestHead(format, { signal, timeoutMs });
    if (createdAt !== log.createdAt) throw machineNotFoundError(code.name);
    return lastRevision;
  }
}

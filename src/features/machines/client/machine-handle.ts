/**
 * Implements Machine, and connects its parts:
 *
 *   execute() -> command-queue -> machine-log -> the store -> log-follower -> machine-replica <- query()
 *
 * Beside them, the process-registry knows who else has the machine open, and the checkpointer compares digests, stores
 * snapshots and changes versions.
 */
import { timeoutClock } from "../../../host/time/clock.ts";
import type { CloseOptions } from "../../../client/background-work.ts";
import { waitForCluster } from "../../../client/cluster/cluster-wait.ts";
import type { Revision } from "../../../client/kv.ts";
import { closedError, rejectIfEtcd } from "../../../client/scope/feature-errors.ts";
import { usageSourcesOf, type Scope, type UsageSample } from "../../../client/scope/scope.ts";
import {
  CALL_OPTIONS,
  checkCallback,
  checkChoice,
  checkNumber,
  checkOptions,
  checkSignal,
  checkSubscribeOptions,
  checkTimeout,
  withOptions,
  type CallbackLast,
} from "../../../client/validation.ts";
import { INDEXED_KEY_BYTES_MAX } from "../../../core/feature-keys.ts";
import { EngineError, invalidArgument, messageOf, overLimitError } from "../../../errors.ts";
import { Cancellation, onAbort } from "../../../host/async/cancellation.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";
import type { ExecuteOptions, Machine, MachineDefinition, MachineOptions, MachineQueryOptions } from "../api.ts";
import { MACHINE_WAITERS_MAX } from "../limits.ts";
import { Checkpointer } from "./checkpointer.ts";
import { CommandFeed } from "./command-feed.ts";
import { CommandQueue } from "./command-queue.ts";
import { LogFollower } from "./log-follower.ts";
import {
  corruptMachineError,
  MACHINE_FORMAT,
  MACHINE_FORMAT_LEVEL,
  machineNotFoundError,
  type MachineFormat,
} from "../format.ts";
import { resolveMachineCode, type MachineRules } from "./machine-rules.ts";
import { MachineRuntime } from "./machine-runtime.ts";
import { writeMachineSnapshot } from "./machine-snapshots.ts";
import { recreateError } from "./machine-waits.ts";
import { ProcessRegistry } from "./process-registry.ts";
import { QueryGuard } from "./query-guard.ts";
import { encodeInitialState } from "./snapshot-contents.ts";

const KNOWN_OPEN: ReadonlySet<string> = new Set([...CALL_OPTIONS, "onError", "ifDiverged"]);
const KNOWN_QUERY: ReadonlySet<string> = new Set([...CALL_OPTIONS, "consistency", "minRevision", "maxStalenessMs"]);
const WITHOUT_TIMEOUT = { timeoutMs: Number.POSITIVE_INFINITY };
/** A process that opens and cannot serve waits this long, beyond the TTL of their leases, for others to help or to leave. */
const HELP_TIMEOUT_MS = 5_000;
/** How long close() waits for a batch in flight, in case the cluster has lost its quorum. */
const LAST_BATCH_TIMEOUT_MS = 1_000;

export async function openMachine(scope: Scope, definition: MachineDefinition, options: MachineOptions = {}): Promise<Machine> {
  checkOptions(options, KNOWN_OPEN, "options");
  checkSignal(options.signal);
  checkTimeout(options.timeoutMs);
  checkChoice(options.ifDiverged, "ifDiverged", ["reject", "accept"]);
  if (options.onError !== undefined) checkCallback(options.onError, "onError");
  rejectIfEtcd(scope.host, "machine", "state machines do not work against etcd");
  const runtime = new MachineRuntime(scope, resolveMachineCode(definition), options.onError);
  if (Buffer.byteLength(runtime.log.keys.manifest) > INDEXED_KEY_BYTES_MAX)
    throw invalidArgument(
      "name",
      `is too long: with its namespace, the keys of a machine must fit in ${INDEXED_KEY_BYTES_MAX} bytes`,
    );
  const handle = new MachineHandle(scope, runtime);
  await scope.host.processRef.retainUntil(handle.open(options));
  return handle as unknown as Machine;
}

class MachineHandle {
  readonly #scope: Scope;
  readonly #runtime: MachineRuntime;
  readonly #registry: ProcessRegistry;
  readonly #follower: LogFollower;
  readonly #checkpointer: Checkpointer;
  readonly #queue: CommandQueue;
  readonly #feed = new CommandFeed();
  readonly #guard = new QueryGuard();
  /** Rejects all calls. When the handle is closed, the background work goes on until the last snapshot is stored. */
  readonly #ended = new Cancellation();
  /** The rules that were last in effect, and the position that was last served. They outlast a reload. */
  #rules: MachineRules;
  #revision: Revision = 0;
  #format: MachineFormat = 1;
  #isOpen = false;
  #closing: Promise<void> | undefined;

  constructor(scope: Scope, runtime: MachineRuntime) {
    this.#scope = scope;
    this.#runtime = runtime;
    this.#rules = runtime.code.newest;
    this.#registry = new ProcessRegistry(runtime);
    this.#queue = new CommandQueue(runtime, {
      sender: () => (this.#checkpointer.holdsCommands ? undefined : this.#follower.serving),
      rules: () => this.#rules,
      commandMs: () => this.#follower.commandMs,
      format: () => this.#currentFormat,
    });
    this.#follower = new LogFollower(runtime, this.#registry, this.#feed, {
      takeDecoded: (key) => this.#queue.takeDecoded(key),
      awaitsEntry: (key) => this.#queue.awaitsEntry(key),
      isSending: () => this.#queue.isSending,
      onOwnEntry: (outcomes, revision) =>
        outcomes !== undefined && this.#follower.needsConfirmation
          ? this.#queue.hold(outcomes, revision)
          : this.#queue.onApplied(outcomes),
      onApplied: (revision) => {
        this.#revision = Math.max(this.#revision, revision);
        this.#releaseResults();
        this.#checkpointer.onApplied();
      },
      onProbationEnd: () => {
        this.#releaseResults();
        runtime.waits.notify();
      },
      onStatus: () => this.#onStatus(),
    });
    this.#checkpointer = new Checkpointer(runtime, this.#registry, this.#follower, () => this.#resumeQueue());
    this.#registry.onChange = () => {
      this.#follower.onRegistryChange();
      this.#checkpointer.notify();
    };
    this.#ended.onCancel(() => {
      this.#queue.failAll(this.#ended.reason!);
      runtime.waits.notify();
    });
    runtime.stopped.onCancel(() => this.#onStopped(runtime.stopped.reason!));
  }

  get name(): string {
    return this.#runtime.code.name;
  }

  get version(): number {
    return this.#rules.version;
  }

  get revision(): Revision {
    return this.#revision;
  }

  async open({ signal, timeoutMs, ifDiverged }: MachineOptions): Promise<void> {
    const { host, stopped, waits } = this.#runtime;
    const registry = this.#registry;
    const follower = this.#follower;
    this.#scope.register(this);
    const message = `timed out after ${timeoutMs} ms opening machine ${this.name}`;
    const undos = [
      stopped.cancelOnAbort(signal),
      stopped.cancelAfter(host.clock, timeoutMs ?? Number.POSITIVE_INFINITY, () => {
        return follower.problem ?? new EngineError("TIMEOUT", message, { timeoutMs: timeoutMs!, waitedFor: "quorum" });
      }),
    ];
    const until = (isMet: () => boolean, ms?: number): Promise<void> => stopped.race(waits.until(isMet, ms));
    try {
      const call = { signal: stopped.signal };
      await stopped.race(waitForCluster(host, `machine(${this.name})`, call, () => this.#createIfMissing()));
      // Once this process is registered, no version that it lacks can take effect.
      registry.start();
      await until(
        () => registry.manifest !== undefined && ((registry.hasPublished && registry.isRegistered) || registry.isRejected),
      );
      follower.acceptsDivergence = ifDiverged === "accept";
      follower.start();
      this.#checkpointer.start();
      const isReady = (): boolean => follower.serving !== undefined && !this.#checkpointer.isUpgrading;
      const isStuck = (): boolean => follower.needsHelp && !this.#checkpointer.isUpgrading;
      await until(() => isReady() || isStuck());
      const isHopeless = (): boolean => isStuck() && registry.others.every(({ status }) => status === "stuck");
      await until(() => isReady() || isHopeless(), host.leaseTtlMs + HELP_TIMEOUT_MS).catch(() => stopped.throwIfCancelled());
      await until(() => isReady() || isStuck());
      if (!isReady()) throw this.#checkpointer.upgradeError ?? follower.problem!;
    } catch (error) {
      await this.close();
      throw error;
    } finally {
      follower.acceptsDivergence = false;
      for (const undo of undos) undo();
    }
    this.#isOpen = true;
    const sources = usageSourcesOf(host);
    const sample = (): UsageSample => this.#sample();
    sources.add(sample);
    stopped.onCancel(() => sources.delete(sample));
  }

  async #createIfMissing(): Promise<void> {
    const { code, log, host, stopped } = this.#runtime;
    const { signal } = stopped;
    for (;;) {
      const { results } = await log.client.txn({ success: [{ get: log.keys.head }, { get: log.keys.manifest }] }, { signal });
      const [head, manifest] = results;
      if (head !== undefined || manifest !== undefined) {
        if (head?.createRevision !== manifest?.createRevision)
          throw corruptMachineError(log.keys, "a head and a manifest of the same age", "only one of them");
        log.createdAt = head!.createRevision;
        return;
      }
      const startedAt = host.clock.now();
      const format = host.featureLevel() >= MACHINE_FORMAT_LEVEL ? MACHINE_FORMAT : 1;
      const contents = await this.#runtime.runSliced(encodeInitialState(code, format)).catch((error: unknown) => {
        throw EngineError.is(error) ? error : invalidArgument("initial", messageOf(error), { cause: error });
      });
      const write = { encodeMs: host.clock.now() - startedAt, maxRequestBytes: host.maxRequestBytes, current: undefined, signal };
      await writeMachineSnapshot(log, contents, write);
    }
  }

  #sample(): UsageSample {
    const values = {
      ...this.#runtime.counts,
      open: 1,
      serving: Number(this.#follower.serving !== undefined && this.#problem === undefined),
    };
    return { kind: "machine", name: this.#scope.namespace + this.name, values };
  }

  #onStatus(): void {
    const { serving } = this.#follower;
    if (this.#problem !== undefined) this.#queue.failAll(this.#problem);
    if (serving === undefined) this.#queue.dropHeld();
    else {
      this.#format = serving.position.format;
      this.#rules = serving.rules!;
      this.#revision = serving.position.revision;
    }
    this.#resumeQueue();
    this.#checkpointer.onApplied();
    this.#checkpointer.notify();
  }

  #releaseResults(): void {
    this.#queue.onConfirmed(this.#settledRevision);
  }

  /** The last entry whose results may be returned. */
  get #settledRevision(): Revision {
    const { needsConfirmation, split, last } = this.#follower;
    return needsConfirmation || split !== undefined ? last.confirmed : Number.POSITIVE_INFINITY;
  }

  #resumeQueue(): void {
    this.#queue.checkForLostResults();
    this.#queue.flushSoon();
  }

  #onStopped(reason: EngineError): void {
    if (this.#isOpen && reason.code !== "CLOSED") this.#runtime.report(reason);
    this.#ended.cancel(() => reason);
    this.#runtime.waits.failConditions(recreateError(reason));
    // Release the state, which the application may keep this handle for much longer than.
    [this.#follower.replica, this.#follower.serving] = [undefined, undefined];
    void this.close();
  }

  get #currentFormat(): MachineFormat {
    return (this.#format = this.#follower.replica?.position.format ?? this.#format);
  }

  get #problem(): EngineError | undefined {
    return this.#follower.problem ?? this.#follower.split?.error;
  }

  #throwUnlessUsable(): void {
    const problem = this.#ended.reason ?? this.#problem;
    if (problem !== undefined) throw recreateError(problem)(false);
  }

  execute(name: string, input?: unknown, options?: ExecuteOptions): Promise<unknown> {
    try {
      this.#throwUnlessUsable();
      return this.#queue.add(name, input, options);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  async query<T>(...rest: CallbackLast<MachineQueryOptions, (state: object) => T>): Promise<T> {
    const [options, read] = withOptions(rest);
    checkOptions(options, KNOWN_QUERY, "options");
    checkCallback(read, "read");
    this.#throwUnlessUsable();
    const follower = this.#follower;
    const isLocal = this.#isLocalQuery(options);
    // The end of an entry depends on nothing but this thread, so it needs no timeout.
    while (isLocal && follower.isMidEntry) await this.#waitToQuery(() => !follower.isMidEntry, WITHOUT_TIMEOUT, 0);
    if (isLocal && follower.serving !== undefined && !follower.needsConfirmation)
      return this.#guard.run(read, follower.serving.queryTarget);
    const { host } = this.#runtime;
    const startedAt = timeoutClock(host.clock, options.timeoutMs).now();
    let format = this.#currentFormat;
    let revision = isLocal ? 0 : await this.#readLastRevision(format, options);
    const isCurrent = (): boolean => (follower.serving?.position.revision ?? -1) >= revision && !follower.isMidEntry;
    for (;;) {
      while (!isCurrent()) await this.#waitToQuery(isCurrent, options, startedAt);
      this.#throwUnlessUsable();
      const replica = follower.serving!;
      // The head of format 1 knows nothing of the entries after a new format.
      if (!isLocal && replica.position.format > format) {
        format = replica.position.format;
        revision = await this.#readLastRevision(format, options);
        continue;
      }
      const run = (): T => this.#guard.run(read, replica.queryTarget);
      const { commands } = follower.last;
      if (commands <= this.#settledRevision) return run();
      const result = Promise.try(run);
      result.catch(() => {}); // It is returned below, unless the replica is discarded.
      const isDecided = (): boolean => follower.serving !== replica || commands <= this.#settledRevision;
      while (!isDecided()) await this.#waitToQuery(isDecided, options, startedAt);
      if (follower.serving === replica) return await result;
    }
  }

  /** Also ends if the handle becomes unusable, and rejects at the next call. */
  #waitToQuery(isMet: () => boolean, { signal, timeoutMs }: MachineQueryOptions, startedAt: number): Promise<void> {
    const { host, waits } = this.#runtime;
    this.#throwUnlessUsable();
    if (waits.conditionCount >= MACHINE_WAITERS_MAX) {
      const message = `too many queries are waiting for machine ${this.name} (limit ${MACHINE_WAITERS_MAX})`;
      throw overLimitError(message, "machineQueries", MACHINE_WAITERS_MAX, RETRY_AFTER_QUEUE_MS);
    }
    const clock = timeoutClock(host.clock, timeoutMs);
    const wait = { signal, spentMs: clock.now() - startedAt, isSuspendable: clock.isSuspendable === true };
    return waits.until(
      () => isMet() || this.#ended.isCancelled() || this.#problem !== undefined,
      timeoutMs ?? host.timeoutMs,
      wait,
    );
  }

  /** Returns whether the replica satisfies the options as it is. Those that need validation take the long way. */
  #isLocalQuery({ consistency, minRevision, maxStalenessMs, signal, timeoutMs }: MachineQueryOptions): boolean {
    if (consistency !== "eventual" || this.#runtime.host.cheapestConsistency === undefined) return false;
    return minRevision === undefined && maxStalenessMs === undefined && signal === undefined && timeoutMs === undefined;
  }

  /** Returns the revision of the last entry, as recent as the options require. */
  async #readLastRevision(format: MachineFormat, options: MachineQueryOptions): Promise<Revision> {
    const { log } = this.#runtime;
    const { minRevision, signal, timeoutMs } = options;
    checkNumber(minRevision, "minRevision", { min: 0 });
    // A machine's revisions are not those of the store, which therefore cannot wait for one.
    const head = await log.readHead(format, minRevision === undefined ? options : { ...options, minRevision: undefined });
    if (head.createdAt === log.createdAt && head.lastRevision >= (minRevision ?? 0)) return head.lastRevision;
    // A stale read may also precede the machine's creation.
    const { createdAt, lastRevision } = await log.readLatestHead(format, { signal, timeoutMs });
    if (createdAt !== log.createdAt) throw machineNotFoundError(this.name);
    return lastRevision;
  }

  watchCommands(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<unknown> {
    return this.#feed.subscribe(this.#ended, checkSubscribeOptions(options));
  }

  /** The client passes a signal, which aborts when its time to close is up. */
  close({ signal }: CloseOptions = {}): Promise<void> {
    const undo = onAbort(signal, () => this.#stop());
    this.#ended.cancel(() => closedError(`machine ${this.name}`));
    this.#closing ??= Promise.resolve().then(() => this.#close());
    return this.#closing.finally(undo);
  }

  async #close(): Promise<void> {
    const { stopped, waits } = this.#runtime;
    // The last snapshot must include a batch that is still in flight, or the next release would need this code to replay it.
    const hasAppliedOwn = (): boolean => stopped.isCancelled() || this.#revision >= this.#queue.lastSent.revision;
    await waits.until(hasAppliedOwn, LAST_BATCH_TIMEOUT_MS).catch(() => {});
    if (this.#isOpen && !stopped.isCancelled()) await this.#checkpointer.flush();
    this.#stop();
    await this.#registry.close();
    this.#scope.unregister(this);
  }

  #stop(): void {
    this.#runtime.stopped.cancel(() => closedError(`machine ${this.name}`));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/**
 * Implements Machine, and connects its parts:
 *
 *   execute() -> command-queue -> machine-log -> the store -> log-follower -> machine-replica <- query()
 *
 * Beside them, the process-registry knows who else has the machine open, and the checkpointer compares digests, stores
 * snapshots and changes versions. The timer-dispatcher and the effect-relay act on what commands have left in the replica, and
 * the call-responder serves the callers that have none.
 */
import type { CloseOptions } from "../../../client/background-work.ts";
import { waitForCluster } from "../../../client/cluster/cluster-wait.ts";
import type { CallOptions, Revision } from "../../../client/kv.ts";
import { closedError, rejectIfEtcd } from "../../../client/scope/feature-errors.ts";
import { usageSourcesOf, type Scope, type UsageSample } from "../../../client/scope/scope.ts";
import {
  CALL_OPTIONS,
  checkCallback,
  checkChoice,
  checkOptions,
  checkSignal,
  checkSubscribeOptions,
  checkTimeout,
  withOptions,
  type CallbackLast,
} from "../../../client/validation.ts";
import { INDEXED_KEY_BYTES_MAX } from "../../../core/feature-keys.ts";
import { EngineError, invalidArgument, messageOf } from "../../../errors.ts";
import { Cancellation, onAbort } from "../../../host/async/cancellation.ts";
import type { QueueWorker } from "../../queues/api.ts";
import type { EffectHandler, EffectWorkOptions, ExecuteOptions, Machine, MachineDefinition } from "../api.ts";
import type { MachineOptions, MachineQueryOptions } from "../api.ts";
import { CallResponder } from "./call-responder.ts";
import { Checkpointer } from "./checkpointer.ts";
import { unknownNameError } from "./command-context.ts";
import { CommandEncoder } from "./command-encoder.ts";
import { CommandFeed } from "./command-feed.ts";
import { CommandQueue } from "./command-queue.ts";
import { EffectQueues } from "./effect-queues.ts";
import { EffectRelay } from "./effect-relay.ts";
import type { MachineOutcome } from "./idempotency-table.ts";
import { LogFollower } from "./log-follower.ts";
import { corruptMachineError, MACHINE_FORMAT, MACHINE_FORMAT_LEVEL, type MachineFormat } from "../format.ts";
import { confirmUpgrade } from "./machine-processes.ts";
import { MachineQueries } from "./machine-queries.ts";
import type { MachineReplica } from "./machine-replica.ts";
import { resolveMachineCode, type MachineRules } from "./machine-rules.ts";
import { MachineRuntime } from "./machine-runtime.ts";
import { writeMachineSnapshot } from "./machine-snapshots.ts";
import { recreateError } from "./machine-waits.ts";
import { ProcessRegistry } from "./process-registry.ts";
import { encodeInitialState } from "./snapshot-contents.ts";
import { TimerDispatcher } from "./timer-dispatcher.ts";

export { RemoteMachineHandle } from "./remote-machine.ts";

const KNOWN_OPEN: ReadonlySet<string> = new Set([...CALL_OPTIONS, "onError", "ifDiverged", "upgrade", "effectPolicy"]);
/** A process that opens and cannot serve waits this long, beyond the TTL of their leases, for others to help or to leave. */
const HELP_TIMEOUT_MS = 5_000;
/** How long close() waits for a batch in flight, in case the cluster has lost its quorum. */
const LAST_BATCH_TIMEOUT_MS = 1_000;

export async function openMachine(scope: Scope, definition: MachineDefinition, options: MachineOptions = {}): Promise<Machine> {
  checkOptions(options, KNOWN_OPEN, "options");
  checkSignal(options.signal);
  checkTimeout(options.timeoutMs);
  checkChoice(options.ifDiverged, "ifDiverged", ["reject", "accept"]);
  checkChoice(options.upgrade, "upgrade", ["automatic", "manual"]);
  if (options.onError !== undefined) checkCallback(options.onError, "onError");
  rejectIfEtcd(scope.host, "machine", "state machines do not work against etcd");
  const runtime = new MachineRuntime(scope, resolveMachineCode(definition), options.onError);
  if (Buffer.byteLength(runtime.log.keys.manifest) > INDEXED_KEY_BYTES_MAX)
    throw invalidArgument(
      "name",
      `is too long: with its namespace, the keys of a machine must fit in ${INDEXED_KEY_BYTES_MAX} bytes`,
    );
  const handle = new MachineHandle(scope, runtime, options);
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
  readonly #queries: MachineQueries;
  readonly #timers: TimerDispatcher;
  readonly #effectNames: ReadonlySet<string>;
  readonly #effectQueues: EffectQueues;
  readonly #relay: EffectRelay;
  readonly #responder: CallResponder;
  /** Rejects all calls. When the handle is closed, the background work goes on until the last snapshot is stored. */
  readonly #ended = new Cancellation();
  /** The rules that were last in effect, and the position that was last served. They outlast a reload. */
  #rules: MachineRules;
  #revision: Revision = 0;
  #format: MachineFormat = 1;
  #isOpen = false;
  #closing: Promise<void> | undefined;

  constructor(scope: Scope, runtime: MachineRuntime, { upgrade, effectPolicy }: MachineOptions) {
    const { code, host, log } = runtime;
    const encoder = new CommandEncoder(code, log.keys.maxValueBytes(host.maxRequestBytes));
    const serving = (): MachineReplica | undefined => (this.#problem === undefined ? this.#follower.serving : undefined);
    const format = (): MachineFormat => this.#currentFormat;
    this.#scope = scope;
    this.#runtime = runtime;
    this.#rules = code.newest;
    this.#effectNames = new Set(code.versions.values().flatMap(({ effects }) => effects));
    this.#effectQueues = new EffectQueues(runtime.namespace, this.#effectNames, effectPolicy);
    this.#registry = new ProcessRegistry(runtime, upgrade === "manual" ? upgrade : undefined);
    this.#queue = new CommandQueue(runtime, encoder, {
      sender: () => (this.#checkpointer.holdsCommands ? undefined : this.#follower.serving),
      rules: () => this.#rules,
      commandMs: () => this.#follower.commandMs,
      format,
    });
    this.#follower = new LogFollower(runtime, this.#registry, this.#feed, {
      takeDecoded: (key) => this.#queue.takeDecoded(key),
      awaitsEntry: (key) => this.#queue.awaitsEntry(key) || this.#responder.awaitsEntry(key),
      isSending: () => this.#queue.isSending,
      onOwnEntry: (key, outcomes, revision) => this.#onOwnEntry(key, outcomes, revision),
      onApplied: (revision) => this.#onApplied(revision),
      onProbationEnd: () => {
        this.#releaseResults();
        runtime.waits.notify();
      },
      onStatus: () => this.#onStatus(),
    });
    this.#checkpointer = new Checkpointer(runtime, this.#registry, this.#follower, () => this.#resumeQueue());
    this.#queries = new MachineQueries(runtime, this.#follower, { ended: this.#ended, problem: () => this.#problem, format });
    this.#timers = new TimerDispatcher(runtime, this.#registry, this.#queue, serving);
    this.#relay = new EffectRelay(runtime, this.#registry, this.#effectQueues, {
      serving,
      settledRevision: () => this.#follower.settledRevision,
    });
    this.#responder = new CallResponder(runtime, this.#follower, this.#queries, encoder);
    this.#registry.onChange = () => {
      this.#follower.onRegistryChange();
      this.#notifyBackground();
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
      if (!registry.isRejected) this.#responder.start();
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
    this.#timers.start();
    void this.#queries.confirmRegularly();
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
      pendingTimers: this.#follower.replica?.timers.size ?? 0,
      pendingEffects: this.#follower.replica?.effects.size ?? 0,
    };
    return { kind: "machine", name: this.#scope.namespace + this.name, values };
  }

  #onOwnEntry(key: string, outcomes: readonly MachineOutcome[] | undefined, revision: Revision): void {
    if (!this.#queue.awaitsEntry(key)) this.#responder.onApplied(key, outcomes);
    else if (outcomes !== undefined && this.#follower.needsConfirmation) this.#queue.hold(outcomes, revision);
    else this.#queue.onApplied(outcomes);
  }

  #onApplied(revision: Revision): void {
    const { serving } = this.#follower;
    this.#revision = Math.max(this.#revision, revision);
    this.#releaseResults();
    this.#checkpointer.onApplied();
    if (serving !== undefined) this.#timers.onApplied(serving);
  }

  #onStatus(): void {
    const { serving } = this.#follower;
    if (this.#problem !== undefined) this.#queue.failAll(this.#problem);
    if (serving === undefined) {
      this.#queue.dropHeld();
      this.#responder.dropOutcomes();
    } else {
      this.#format = serving.position.format;
      this.#rules = serving.rules!;
      this.#revision = serving.position.revision;
    }
    this.#resumeQueue();
    this.#checkpointer.onApplied();
    this.#notifyBackground();
  }

  #notifyBackground(): void {
    this.#checkpointer.notify();
    this.#timers.notify();
    this.#relay.notify();
  }

  #releaseResults(): void {
    this.#queue.onConfirmed(this.#follower.settledRevision);
    this.#relay.notify();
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

  /** Why calls are rejected, if they are. */
  get #problem(): EngineError | undefined {
    return this.#ended.reason ?? this.#follower.problem ?? this.#follower.split?.error;
  }

  #throwUnlessUsable(): void {
    const problem = this.#problem;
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

  query<T>(...rest: CallbackLast<MachineQueryOptions, (state: object) => T>): Promise<T> {
    try {
      const [options, read] = withOptions(rest);
      return this.#queries.query(options, read);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  watchQuery<T>(...rest: CallbackLast<Pick<CallOptions, "signal">, (state: object) => T>): AsyncIterable<unknown> {
    const [options, read] = withOptions(rest);
    return this.#queries.watch(read, checkSubscribeOptions(options));
  }

  stalenessMs(): number {
    return this.#queries.stalenessMs();
  }

  work(effect: string, ...rest: CallbackLast<EffectWorkOptions, EffectHandler>): QueueWorker {
    if (!this.#effectNames.has(effect)) throw unknownNameError("effect", this.#effectNames, effect);
    if (this.#closing !== undefined) throw closedError(`machine ${this.name}`);
    return this.#effectQueues.work(effect, ...withOptions(rest));
  }

  async upgrade(options: CallOptions = {}): Promise<number> {
    this.#throwUnlessUsable();
    const version = await confirmUpgrade(this.#scope, this.#runtime.log.keys, options);
    await this.#runtime.waits.until(() => this.version >= version || this.#problem !== undefined);
    return version;
  }

  watchCommands(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<unknown> {
    return this.#feed.subscribe(this.#ended, checkSubscribeOptions(options));
  }

  /** The client passes a signal, which aborts when its time to close is up. */
  close({ signal }: CloseOptions = {}): Promise<void> {
    const undo = onAbort(signal, () => this.#stop());
    const end = (): void => this.#ended.cancel(() => closedError(`machine ${this.name}`));
    // A handler of effects may still have to execute a command.
    const workers = this.#effectQueues.closeWorkers({ signal });
    if (workers === undefined) end();
    this.#closing ??= Promise.resolve(workers).then(() => {
      end();
      return this.#close();
    });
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

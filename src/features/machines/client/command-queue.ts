/**
 * Validates a handle's calls, and sends them in batches, each of which is one log entry. A batch is sent once the one before
 * has been applied here. That keeps the calls in order, and keeps a process from sending faster than it applies.
 *
 * The engine applies the batch's transaction at most once, also across a failover, so nothing here retries a write.
 */
import { fenceOf, type Fence } from "../../../client/fence.ts";
import type { CallOptions, Revision } from "../../../client/kv.ts";
import { TAKEOVER_WAIT_MS_MAX } from "../../../client/limits.ts";
import type { SchemaResult } from "../../../client/schema.ts";
import { CALL_OPTIONS, checkOptions, checkSignal, checkTimeout } from "../../../client/validation.ts";
import { asEngineError, EngineError, overLimitError, withOverallTimeout } from "../../../errors.ts";
import type { Undo } from "../../../host/async/cancellation.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";
import type { ExecuteOptions } from "../api.ts";
import { MACHINE_WAITERS_MAX } from "../limits.ts";
import { CHARACTER_BYTES_MAX, type CommandEncoder, type EncodedCall } from "./command-encoder.ts";
import type { MachineOutcome } from "./idempotency-table.ts";
import { encodeLogEntry, type DecodedEntry, type LoggedCommand, type MachineFormat } from "../format.ts";
import type { AppendOptions } from "./machine-log.ts";
import type { MachineReplica } from "./machine-replica.ts";
import type { MachineRules } from "./machine-rules.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import { failOnAbort, recreateError, type CreateCallError, type TimedWaiter } from "./machine-waits.ts";

export const KNOWN_EXECUTE: ReadonlySet<string> = new Set([...CALL_OPTIONS, "idempotencyKey", "fence"]);
/** A snapshot can be taken only between batches, so this limits the tail when commands are slow. */
const BATCH_COMMANDS_MAX = 1_024;
/** Queries wait for the end of an entry, so a batch of slow commands is cut to about this time. */
const BATCH_MS_MAX = 50;
const BATCH_CHARACTERS_MAX = 128 << 10;
/** A batch compares the keys of its fences, beside at most this many of the machine's own. */
const OWN_COMPARISONS = 2;
/** About what a comparison takes in a request, beside its key. */
const COMPARISON_CHARACTERS = 16;
const QUEUED_CHARACTERS_MAX = 64 << 20;
/** A batch's transaction reports its own timeout, and knows better whether it may have been applied. */
const TXN_TIMEOUT_GRACE_MS = 400;

export interface QueueHost {
  /** Returns the replica, if commands may be sent now. */
  sender(): MachineReplica | undefined;
  /** The rules that were last in effect. */
  rules(): MachineRules;
  format(): MachineFormat;
  /** How long recent commands took to apply. */
  commandMs(): number;
}

class Call implements TimedWaiter, EncodedCall {
  deadline: number;
  readonly timeoutMs: number;
  isSuspendable = false;
  readonly name: string;
  /** The input, if it may have to be validated again for the next version. */
  kept: { readonly input: unknown } | undefined;
  idempotency: EncodedCall["idempotency"];
  fence: Fence | undefined;
  /** The command, and the version for which it was validated. Undefined while a schema is at work. */
  command: LoggedCommand | undefined;
  version = 0;
  characters = 0;
  isSent = false;
  /** Whether an earlier entry with this call has been committed, but its result is gone. */
  isRepeated = false;
  isSettled = false;
  undo: Undo | undefined;
  resolve!: (value: unknown) => void;
  reject!: (error: unknown) => void;
  readonly #queue: CommandQueue;

  constructor(queue: CommandQueue, name: string, timeoutMs: number, now: number) {
    this.#queue = queue;
    this.name = name;
    this.timeoutMs = timeoutMs;
    this.deadline = now + timeoutMs;
  }

  fail(createError: CreateCallError): void {
    this.#queue.settle(this, true, createError(this.isSent || this.isRepeated));
  }
}

interface Batch {
  readonly key: string;
  readonly calls: readonly Call[];
  readonly fences: ReadonlySet<Fence>;
  /** Until it is applied, which may change the inputs. */
  decoded: DecodedEntry | undefined;
  /** Set once the entry is committed. */
  revision?: Revision | undefined;
  /** Set while its outcomes wait for a verdict. */
  held?: { readonly outcomes: readonly MachineOutcome[]; readonly revision: Revision } | undefined;
}

export class CommandQueue {
  /** The revision of the last batch that was sent. It is infinite while that is in flight, and 0 if it has failed. */
  lastSent: { revision: Revision } = { revision: 0 };
  readonly #runtime: MachineRuntime;
  readonly #host: QueueHost;
  readonly #encoder: CommandEncoder;
  /** May still contain calls that have timed out. */
  #queued: Call[] = [];
  #pendingCalls = 0;
  #pendingCharacters = 0;
  #batch: Batch | undefined;
  #isFlushScheduled = false;

  constructor(runtime: MachineRuntime, encoder: CommandEncoder, host: QueueHost) {
    this.#runtime = runtime;
    this.#host = host;
    runtime.waits.listCalls = () => (this.#pendingCalls === 0 ? [] : this.#unsettled);
    this.#encoder = encoder;
  }

  /** Throws if the call is rejected at once. */
  add(name: string, input: unknown, options: ExecuteOptions | undefined): Promise<unknown> {
    this.#encoder.checkCommand(name);
    this.#checkLimits();
    const call = this.#createCall(name, options?.timeoutMs);
    if (options !== undefined) this.#applyOptions(call, input, options);
    const rules = this.#host.rules();
    if (rules !== this.#runtime.code.newest) call.kept = { input: this.#encoder.copyIfPlain(input) };
    this.#prepare(call, input, rules);
    return this.#enqueue(call, options?.signal);
  }

  /** Adds a command that needs no validation. It rejects if `version` is no longer in effect when its turn comes. */
  addLogged(command: LoggedCommand, version: number): Promise<unknown> {
    const call = this.#createCall(command[0], undefined);
    [call.command, call.version, call.characters] = [command, version, JSON.stringify(command).length];
    this.#pendingCharacters += call.characters;
    return this.#enqueue(call, undefined);
  }

  #createCall(name: string, timeoutMs: number | undefined): Call {
    const { host, waits } = this.#runtime;
    const call = new Call(this, name, timeoutMs ?? host.timeoutMs, waits.now);
    call.isSuspendable = timeoutMs === undefined && host.clock.suspendable !== undefined;
    return call;
  }

  #enqueue(call: Call, signal: AbortSignal | undefined): Promise<unknown> {
    const result = new Promise((resolve, reject) => {
      call.resolve = resolve;
      call.reject = reject;
    });
    this.#pendingCalls++;
    this.#queued.push(call);
    this.#runtime.waits.startSweeping();
    call.undo = failOnAbort(call, signal);
    this.flushSoon();
    return result;
  }

  #checkLimits(): void {
    if (this.#queued.length >= 2 * this.#pendingCalls + BATCH_COMMANDS_MAX)
      this.#queued = this.#queued.filter(({ isSettled }) => !isSettled);
    if (this.#pendingCalls < MACHINE_WAITERS_MAX && this.#pendingCharacters < QUEUED_CHARACTERS_MAX) return;
    const [limit, max] =
      this.#pendingCalls < MACHINE_WAITERS_MAX ? ["Bytes", QUEUED_CHARACTERS_MAX] : ["Calls", MACHINE_WAITERS_MAX];
    const message = `too many commands are waiting for machine ${this.#runtime.code.name} (limit ${max} ${limit.toLowerCase()})`;
    throw overLimitError(message, `machine${limit}`, max, RETRY_AFTER_QUEUE_MS);
  }

  #applyOptions(call: Call, input: unknown, options: ExecuteOptions): void {
    checkOptions(options, KNOWN_EXECUTE, "options");
    checkSignal(options.signal);
    checkTimeout(options.timeoutMs);
    call.idempotency = this.#encoder.toIdempotency(call.name, input, options.idempotencyKey);
    if (options.fence !== undefined) call.fence = fenceOf(options.fence);
  }

  /** Throws, unless an asynchronous schema fails, in which case it rejects the call. */
  #prepare(call: Call, input: unknown, rules: MachineRules): void {
    const result = this.#encoder.validate(call.name, input, rules);
    call.version = rules.version;
    if (result === undefined) return this.#encode(call, input);
    const accept = (resolved: SchemaResult): void => this.#encode(call, this.#encoder.outputOf(call.name, resolved));
    if (!("then" in result)) return accept(result);
    void Promise.resolve(result)
      .then((resolved) => (call.isSettled ? undefined : accept(resolved)))
      .catch((error: unknown) => this.settle(call, true, error))
      .finally(() => this.flushSoon());
  }

  #encode(call: Call, input: unknown): void {
    this.#encoder.encode(call, input, this.#host.format());
    this.#pendingCharacters += call.characters;
  }

  settle(call: Call, isError: boolean, value: unknown): void {
    if (call.isSettled) return;
    call.isSettled = true;
    this.#pendingCalls--;
    this.#dropCommand(call);
    call.undo?.();
    if (isError) call.reject(value);
    else call.resolve(value);
    // The calls behind one whose schema never returns must go on.
    if (!call.isSent) this.flushSoon();
  }

  #dropCommand(call: Call): void {
    this.#pendingCharacters -= call.characters;
    call.characters = 0;
    call.command = undefined;
  }

  get isSending(): boolean {
    return this.#isFlushScheduled || this.lastSent.revision === Number.POSITIVE_INFINITY;
  }

  flushSoon(): void {
    if (this.#isFlushScheduled || this.#batch !== undefined || this.#queued.length === 0) return;
    this.#isFlushScheduled = true;
    this.#runtime.log.appendSoon(this.#flush);
  }

  readonly #flush = (): void => {
    this.#isFlushScheduled = false;
    const replica = this.#host.sender();
    const { log, waits } = this.#runtime;
    const fences = new Set<Fence>();
    const calls = replica === undefined || this.#batch !== undefined ? [] : this.#takeBatch(replica.rules!, fences);
    if (replica === undefined || calls.length === 0) return waits.notify();
    for (const call of calls) call.isSent = true;
    const timeoutMs = shareTimeout(calls, waits.now);
    const { version, revision, format } = replica.position;
    const entry = { kind: "commands", version, ...log.timesOf(format), commands: calls.map(({ command }) => command!) } as const;
    const bytes = encodeLogEntry(entry);
    const batch: Batch = { key: log.nextKey(revision), calls, fences, decoded: { entry, bytes: bytes.length } };
    this.#batch = batch;
    const compare = fences.size === 0 ? [] : [...fences].flatMap((fence) => fence.toComparisons());
    void this.#send(batch, bytes, { format, compare, timeoutMs });
  };

  /** Never rejects. */
  async #send(batch: Batch, bytes: Uint8Array, options: AppendOptions): Promise<void> {
    const { log, waits } = this.#runtime;
    const sent = (this.lastSent = { revision: Number.POSITIVE_INFINITY });
    try {
      batch.revision = (await log.append(batch.key, bytes, options))?.revision;
      sent.revision = batch.revision ?? 0;
      waits.notify();
      if (batch.revision !== undefined) return this.checkForLostResults();
      // Unless a fence is lost or the machine has been deleted, a new format has overtaken the batch.
      for (const call of batch.calls) call.isSent = false;
      const call = { timeoutMs: options.timeoutMs };
      await Promise.all([
        log.confirmExistence(call),
        ...[...batch.fences].map((fence) => this.#rejectIfLost(batch, fence, call)),
      ]);
      if (this.#batch === batch) this.onApplied(undefined);
    } catch (error) {
      sent.revision = 0;
      waits.notify();
      this.#failBatch(batch, asEngineError(error));
    }
  }

  async #rejectIfLost({ calls }: Batch, fence: Fence, options: CallOptions): Promise<void> {
    if (await this.#runtime.log.holds(fence, options)) return;
    for (const call of calls) {
      if (call.fence !== fence || call.isSettled) continue;
      this.#runtime.counts.fenced++;
      call.fail(recreateError(fence.createLostError()));
    }
  }

  /** Adds the fences of the calls to `fences`. */
  #takeBatch(rules: MachineRules, fences: Set<Fence>): Call[] {
    const calls: Call[] = [];
    let remaining = Math.min(BATCH_CHARACTERS_MAX, this.#encoder.maxBytes / CHARACTER_BYTES_MAX);
    let comparisons = OWN_COMPARISONS;
    const maxCalls = Math.min(BATCH_COMMANDS_MAX, BATCH_MS_MAX / this.#host.commandMs());
    let taken = 0;
    for (; taken < this.#queued.length && calls.length < maxCalls; taken++) {
      const call = this.#queued[taken]!;
      if (call.command !== undefined && call.version !== rules.version) this.#prepareAgain(call, rules);
      if (call.isSettled) continue;
      if (call.command === undefined) break;
      remaining -= call.characters;
      if (call.fence !== undefined && !fences.has(call.fence)) {
        for (const comparison of call.fence.toComparisons()) {
          // Its create revision and its lease are compared separately.
          comparisons += 2;
          remaining -= COMPARISON_CHARACTERS + ("key" in comparison ? comparison.key.length : 0);
        }
      }
      if (calls.length > 0 && (remaining < 0 || comparisons > this.#runtime.host.maxTxnOps)) break;
      if (call.fence !== undefined) fences.add(call.fence);
      calls.push(call);
    }
    this.#queued = this.#queued.slice(taken);
    return calls;
  }

  #prepareAgain(call: Call, rules: MachineRules): void {
    this.#dropCommand(call);
    try {
      // It is a timer's, or the restore of a backup has taken the machine back from the newest version.
      if (call.kept === undefined)
        throw new EngineError("UNAVAILABLE", "the machine's version has changed", { reason: "starting" });
      this.#prepare(call, call.kept.input, rules);
    } catch (error) {
      this.settle(call, true, error);
    }
  }

  #failBatch(batch: Batch, error: EngineError): void {
    if (this.#batch !== batch) return;
    this.#batch = undefined;
    for (const call of batch.calls)
      call.fail(() =>
        recreateError(withOverallTimeout(error, call.timeoutMs) as EngineError)(error.mayHaveApplied || call.isRepeated),
      );
    this.flushSoon();
  }

  /** Returns the entry with this key, if it was sent from here and so need not be decoded. */
  takeDecoded(key: string): DecodedEntry | undefined {
    if (this.#batch?.key !== key) return undefined;
    const { decoded } = this.#batch;
    this.#batch.decoded = undefined;
    return decoded;
  }

  awaitsEntry(key: string): boolean {
    return this.#batch?.key === key;
  }

  /** Without outcomes, a new version or format has overtaken the batch, and its calls are sent again. */
  onApplied(outcomes: readonly MachineOutcome[] | undefined): void {
    const { calls } = this.#batch!;
    this.#batch = undefined;
    if (outcomes === undefined) {
      for (const call of calls) call.isSent = false;
      this.#queued = calls.concat(this.#queued);
    } else for (let at = 0; at < calls.length; at++) this.settle(calls[at]!, outcomes[at]!.isError, outcomes[at]!.value);
    this.flushSoon();
  }

  /** Keeps the outcomes of the entry at `revision` from its callers, and sends nothing more, until they are confirmed. */
  hold(outcomes: readonly MachineOutcome[], revision: Revision): void {
    this.#batch!.held = { outcomes, revision };
  }

  onConfirmed(revision: Revision): void {
    const held = this.#batch?.held;
    if (held !== undefined && held.revision <= revision) this.onApplied(held.outcomes);
  }

  /** No verdict can confirm the outcomes of a replica that has been discarded. */
  dropHeld(): void {
    if (this.#batch !== undefined) this.#batch.held = undefined;
  }

  /** A process that was far behind may have loaded a snapshot that includes its own batch. */
  checkForLostResults(): void {
    const batch = this.#batch;
    const revision = this.#host.sender()?.position.revision;
    if (batch?.revision === undefined || batch.held !== undefined || revision === undefined || revision < batch.revision) return;
    this.#batch = undefined;
    const message =
      "this process fell so far behind that the command's result is gone; a call with an idempotencyKey would get it";
    const error = new EngineError("COMPACTED", message, { compactRevision: revision });
    for (const call of batch.calls) {
      call.isRepeated = true;
      if (call.idempotency === undefined) call.fail(recreateError(error));
    }
    this.#queued = batch.calls.concat(this.#queued);
    this.flushSoon();
  }

  get #unsettled(): Call[] {
    return (this.#batch?.calls ?? []).concat(this.#queued).filter(({ isSettled }) => !isSettled);
  }

  failAll(error: EngineError): void {
    const calls = this.#unsettled;
    this.#batch = undefined;
    this.#queued = [];
    for (const call of calls) call.fail(recreateError(error));
  }
}

/**
 * Returns the timeout of a batch's transaction, or undefined for the default. It is that of the call that waits longest, and the
 * sweep enforces the others.
 */
function shareTimeout(calls: readonly Call[], now: number): number | undefined {
  let deadline = 0;
  for (const call of calls) deadline = Math.max(deadline, call.deadline);
  const isDefault = calls.some((call) => call.isSuspendable && call.deadline === deadline);
  const timeoutMs = Math.max(1, Math.round(deadline - now));
  // A takeover can make a call with the default timeout the longest.
  if (!isDefault && calls.some((call) => call.isSuspendable)) return timeoutMs + TAKEOVER_WAIT_MS_MAX;
  for (const call of calls)
    if (call.deadline === deadline && call.isSuspendable === isDefault) call.deadline += TXN_TIMEOUT_GRACE_MS;
  return isDefault ? undefined : timeoutMs;
}

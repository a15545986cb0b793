/** Implements RemoteMachine. call-messages.ts describes its steps. */
import { fenceOf } from "../../../client/fence.ts";
import type { CallOptions, Revision } from "../../../client/kv.ts";
import { closedError, rejectIfEtcd } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { checkCallOptions, checkName, checkOptions, checkSegment } from "../../../client/validation.ts";
import { asEngineError, blameArgument, EngineError, fromWire, overLimitError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { RETRY_AFTER_QUEUE_MS } from "../../../host/limits.ts";
import type { ExecuteOptions } from "../api.ts";
import { MachineKeys } from "../format.ts";
import { MACHINE_WAITERS_MAX } from "../limits.ts";
import type { CallReplies, PathSegment, ValueForm } from "./call-messages.ts";
import { CallRequester } from "./call-requester.ts";
import { KNOWN_EXECUTE } from "./command-queue.ts";
import { MachineLog } from "./machine-log.ts";
import { decodeData, encodeData } from "./machine-values.ts";
import { recreateError } from "./machine-waits.ts";
import { checkPath } from "./state-paths.ts";

/** With an idempotency key, another process can supply the outcome that the first has not after this long. */
const COLLECT_PATIENCE_MS = 1_500;
/** Leaves space for the escapes that a message adds. */
const INPUT_BYTES_MAX = 4 << 20;

type Outcome = Extract<CallReplies["collect"], { readonly outcome: "returned" | "threw" }> & { readonly revision: Revision };

export class RemoteMachineHandle {
  readonly name: string;
  readonly #scope: Scope;
  readonly #log: MachineLog;
  readonly #requester: CallRequester;
  readonly #closed = new Cancellation();
  #calls = 0;

  /** Throws INVALID_ARGUMENT or UNSUPPORTED. */
  constructor(scope: Scope, name: string) {
    checkSegment(name);
    rejectIfEtcd(scope.host, "machine", "state machines do not work against etcd");
    const keys = new MachineKeys(scope.namespace, name);
    this.name = name;
    this.#scope = scope;
    this.#log = new MachineLog(scope, keys);
    this.#requester = new CallRequester(scope, keys);
    scope.register(this);
  }

  async get(path: readonly PathSegment[] = [], options: CallOptions = {}): Promise<unknown> {
    const { value } = await this.read(path, "data", options);
    return value === undefined ? undefined : decodeData(value);
  }

  read(path: readonly PathSegment[], form: ValueForm, options: CallOptions): Promise<CallReplies["read"]> {
    checkPath(path);
    const request = { path: [...path], form };
    return this.#call(options, async (call) => (await this.#requester.ask("read", request, call)).reply);
  }

  async execute(name: string, input?: unknown, options: ExecuteOptions = {}): Promise<unknown> {
    const outcome = await this.run(name, input, "data", options);
    if (outcome.outcome === "returned") return outcome.value === undefined ? undefined : decodeData(outcome.value);
    if (outcome.engineError !== undefined) throw fromWire(outcome.engineError);
    throw outcome.value === undefined ? Object.assign(new Error("command failed"), outcome.error) : decodeData(outcome.value);
  }

  async run(name: string, input: unknown, form: ValueForm, options: ExecuteOptions): Promise<Outcome> {
    checkName(name, "name");
    checkOptions(options, KNOWN_EXECUTE, "options");
    const { idempotencyKey, fence: holder, ...callOptions } = options;
    if (idempotencyKey !== undefined) checkName(idempotencyKey, "idempotencyKey");
    const fence = holder === undefined ? undefined : fenceOf(holder);
    const maxBytes = Math.min(INPUT_BYTES_MAX, this.#log.keys.maxValueBytes(this.#scope.host.maxRequestBytes));
    const request = { name, input: blameArgument("input", () => encodeData(input, maxBytes)), idempotencyKey };
    let mayHaveApplied = false;
    const attempt = async (call: Cancellation): Promise<Outcome | undefined> => {
      const { process, reply } = await this.#requester.ask("prepare", request, call);
      const { key, format } = reply;
      const wasInDoubt = mayHaveApplied;
      this.#log.createdAt = reply.createdAt;
      mayHaveApplied = true;
      const append = { format, compare: fence?.toComparisons() ?? [], keepsTime: false, signal: call.signal };
      const appended = await this.#log
        .append(key, Buffer.from(reply.entry), { ...append, timeoutMs: callOptions.timeoutMs })
        .catch((error: unknown) => {
          mayHaveApplied = wasInDoubt || asEngineError(error).mayHaveApplied;
          throw call.reason ?? error;
        });
      if (appended === undefined) {
        mayHaveApplied = wasInDoubt;
        if (fence !== undefined && !(await this.#log.holds(fence, append))) throw fence.createLostError();
        return void this.#requester.avoid(process);
      }
      const { revision } = appended;
      const collected = await this.#collect(process, { key, revision, form }, call, idempotencyKey !== undefined);
      if (collected.outcome === "returned" || collected.outcome === "threw") return { ...collected, revision };
      if (collected.outcome === "overtaken") mayHaveApplied = wasInDoubt;
      else if (idempotencyKey === undefined) {
        const message =
          "the command's result is gone, because its process has reloaded; a call with an idempotencyKey would get it";
        throw new EngineError("COMPACTED", message, { compactRevision: revision });
      }
      return undefined;
    };
    try {
      return await this.#call(callOptions, async (call) => {
        for (;;) {
          const outcome = await attempt(call);
          if (outcome !== undefined) return outcome;
        }
      });
    } catch (error) {
      throw recreateError(asEngineError(error))(mayHaveApplied);
    }
  }

  async #collect(
    process: string,
    request: { readonly key: string; readonly revision: Revision; readonly form: ValueForm },
    call: Cancellation,
    mayGiveUp: boolean,
  ): Promise<CallReplies["collect"]> {
    const wait = new Cancellation();
    const patienceMs = mayGiveUp ? COLLECT_PATIENCE_MS : Number.POSITIVE_INFINITY;
    const undos = [wait.cancelWith(call), wait.cancelAfter(this.#scope.host.clock, patienceMs, () => closedError("request"))];
    try {
      return (await this.#requester.ask("collect", request, wait, process)).reply;
    } catch (error) {
      if (call.isCancelled() || !wait.isCancelled()) throw error;
      return { outcome: "unknown" };
    } finally {
      for (const undo of undos) undo();
    }
  }

  /** Runs the steps of one call, with a cancellation for its signal, its timeout and close(). */
  async #call<T>(options: CallOptions, run: (call: Cancellation) => Promise<T>): Promise<T> {
    checkCallOptions(options);
    const { host } = this.#scope;
    const { signal, timeoutMs = host.timeoutMs } = options;
    if (this.#calls >= MACHINE_WAITERS_MAX) {
      const message = `too many calls are waiting for machine ${this.name} (limit ${MACHINE_WAITERS_MAX})`;
      throw overLimitError(message, "machineCalls", MACHINE_WAITERS_MAX, RETRY_AFTER_QUEUE_MS);
    }
    const call = new Cancellation();
    const message = `timed out after ${timeoutMs} ms waiting for a process that serves machine ${this.name}`;
    const undos = [
      call.cancelWith(this.#closed),
      call.cancelOnAbort(signal),
      call.cancelAfter(host.clock, timeoutMs, () => new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "process" })),
    ];
    this.#calls++;
    try {
      call.throwIfCancelled();
      return await run(call);
    } finally {
      this.#calls--;
      for (const undo of undos) undo();
    }
  }

  async close(): Promise<void> {
    this.#closed.cancel(() => closedError(`machine ${this.name}`));
    this.#scope.unregister(this);
    await this.#requester.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

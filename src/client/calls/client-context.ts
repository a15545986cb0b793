/**
 * State and helpers shared by all of a client's calls: settings and defaults, option validation,
 * abort handling, and adding commands to the current tick's batch. Independent of any specific
 * call.
 */
import type { ProcessRef } from "../process-ref.ts";
import { ANY_STALENESS, type FromNode, type CallId } from "../../protocol/messages.ts";
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import { EngineError, invalidArgument, withOverallTimeout } from "../../errors.ts";
import { stepTimeoutMs, timeoutClock, type Clock, type Timer } from "../../host/time/clock.ts";
import { removeSharedAbortListener, addSharedAbortListener } from "../../host/async/abort-listeners.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { CALL_OPTIONS, checkChoice, checkNumber, checkOptions, checkSignal, checkTimeout, timeoutError } from "../validation.ts";
import { packingError, rejectionError } from "./rejection-errors.ts";
import type { Calls } from "./calls.ts";
import type { CallOptions, ReadOptions } from "../kv.ts";
import type { CallSender, Freshness, InFlightCall, Timeout, Unsent, WriteClass } from "./call-sender.ts";
import type { ClientSettings } from "../settings.ts";
import type { UnaryNodeCall } from "../../protocol/call-table.ts";

const FRESHNESS_OPTIONS = ["consistency", "revision", "minRevision", "maxStalenessMs"];
/** Options accepted by every read. */
export const READ_OPTIONS: ReadonlySet<string> = new Set([...CALL_OPTIONS, ...FRESHNESS_OPTIONS]);

export interface CommandCall {
  readonly signal: AbortSignal | undefined;
  readonly timeoutMs: Timeout;
  readonly writeClass?: WriteClass;
  /** Enriches the members' error with context that only the caller has. */
  readonly enrichError?: (error: EngineError) => EngineError;
}

/** A call without the fields that ClientContext.request() adds. */
type CallFields<Call = UnaryNodeCall> = Call extends unknown ? Omit<Call, "call" | "timeoutMs"> : never;

/** Context for calls made by either the application or a user. */
export type SenderContext = ClientContext<CallSender>;

/** One per client, including each client returned by `engine.as()`. */
export class ClientContext<Sender extends CallSender = Calls> {
  readonly calls: Sender;
  readonly clock: Clock;
  readonly settings: ClientSettings;
  readonly processRef: ProcessRef;
  readonly defaultTimeout: Timeout;
  /**
   * Set once the client starts closing or its node is gone. Nothing may be served from shared
   * memory after that.
   */
  isClosed = false;
  /** Cancels the calls for which closing must not wait. */
  onClosing: (() => void) | undefined;

  constructor(deps: Pick<ClientContext<Sender>, "calls" | "clock" | "settings" | "processRef">) {
    this.processRef = deps.processRef;
    this.calls = deps.calls;
    this.clock = deps.clock;
    this.settings = deps.settings;
    this.defaultTimeout = deps.clock.suspendable === undefined ? deps.settings.timeoutMs : undefined;
  }

  /**
   * Returns the effective timeout in milliseconds. Throws if `timeoutMs` is invalid or the signal
   * is already aborted.
   */
  timeout(timeoutMs: number | undefined, signal: AbortSignal | undefined): Timeout {
    checkTimeout(timeoutMs);
    checkSignal(signal);
    throwIfCallAborted(signal);
    const effectiveMs = timeoutMs ?? this.defaultTimeout;
    return effectiveMs === Number.POSITIVE_INFINITY ? Number.MAX_SAFE_INTEGER : effectiveMs;
  }

  /** Validates the options of a call that has none of its own. Throws like timeout(). */
  checkCall(options: CallOptions = {}): CommandCall {
    checkOptions(options, CALL_OPTIONS, "options");
    const { signal } = options;
    return { signal, timeoutMs: this.timeout(options.timeoutMs, signal) };
  }

  /** Throws INVALID_ARGUMENT for an invalid value or an option not in `known`. */
  checkRead(options: ReadOptions, known: ReadonlySet<string>): Freshness {
    checkOptions(options, known, "options");
    const { consistency, revision, minRevision, timeoutMs, signal } = options;
    const { settings } = this;
    checkChoice(consistency, "consistency", ["linearizable", "lease", "eventual"]);
    if (consistency !== undefined && consistency !== settings.consistency && !settings.allowConsistencyOverride) {
      throw invalidArgument("consistency", `cannot override "${settings.consistency}" because allowConsistencyOverride is false`);
    }
    checkNumber(revision, "revision", { min: 1 });
    checkNumber(minRevision, "minRevision", { min: 0 });
    const maxStalenessMs = options.maxStalenessMs === Number.POSITIVE_INFINITY ? ANY_STALENESS : options.maxStalenessMs;
    checkNumber(maxStalenessMs, "maxStalenessMs", { min: 0, integer: false });
    return {
      consistency: consistency ?? settings.consistency,
      minRevision: minRevision ?? 0,
      maxStalenessMs,
      timeoutMs: this.timeout(timeoutMs, signal),
    };
  }

  /**
   * Packs one command into the current tick's batch and resolves with the result as decoded by
   * `read` (undefined by default). `read` may throw to reject the call.
   */
  command<T>(
    call: CommandCall,
    add: (batch: CommandBatch) => void,
    read: (result: ResultReader) => T = () => undefined as T,
  ): Promise<T> {
    const { signal, timeoutMs, writeClass, enrichError } = call;
    return this.abortable<T>(signal, true, (resolve, reject) => {
      try {
        add(this.calls.beginWrite(timeoutMs, writeClass));
      } catch (error) {
        throw packingError(error);
      }
      this.calls.finishWrite({
        onResult: (result) => resolve(read(result)),
        reject: enrichError === undefined ? reject : (error) => reject(enrichError(error)),
      });
    });
  }

  /**
   * Sends a call that has a message of its own, and resolves with its response. Throws like timeout(). A write may take effect
   * even if the caller stops waiting.
   */
  request<Kind extends FromNode["kind"]>(options: CallOptions, fields: CallFields, isWrite = false): InFlightCall<Kind>["reply"] {
    const { signal } = options;
    const timeoutMs = this.timeout(options.timeoutMs, signal);
    // Processes exchange calls as JSON, in which the kind comes first.
    const toMessage = (id: CallId): Unsent => Object.assign({ kind: fields.kind, call: id }, fields, { timeoutMs });
    const { call, reply } = this.calls.request<Kind>(timeoutMs, toMessage, isWrite);
    return this.cancellable(signal, call, reply, isWrite);
  }

  /**
   * Sends a call that requires a higher feature level than this thread has seen. A freshly started
   * node may not know the level yet, so it is first fetched with a linearizable read. If it is too
   * low, the call rejects with UNSUPPORTED and nothing reaches the log.
   */
  async withFeatureLevel<T>(level: number, call: CommandCall, send: (remainingMs: Timeout) => Promise<T>): Promise<T> {
    const { calls } = this;
    const { timeoutMs = this.settings.timeoutMs } = call;
    const clock = timeoutClock(this.clock, call.timeoutMs);
    const startedAt = clock.now();
    const { members } = await this.request<"members">(call, { kind: "members" });
    calls.featureLevel = Math.max(calls.featureLevel, members.featureLevel);
    if (calls.featureLevel < level) throw rejectionError({ code: "unsupported", max: 0, lease: undefined });
    try {
      return await send(stepTimeoutMs(clock, Math.max(0, Math.ceil(timeoutMs - (clock.now() - startedAt)))));
    } catch (error) {
      throw withOverallTimeout(error, timeoutMs);
    }
  }

  /**
   * Returns a promise that rejects when the signal aborts. The call stays in its batch, but its
   * response is ignored.
   */
  abortable<T>(
    signal: AbortSignal | undefined,
    isWrite: boolean,
    start: (resolve: (value: T) => void, reject: (error: EngineError) => void) => void,
  ): Promise<T> {
    if (signal === undefined) return new Promise<T>((resolve) => start(resolve, createRejecter(resolve)));
    return new Promise<T>((resolve) => {
      const onAbort = (): void => resolve(rejectWithCallerStack(abortedError(signal, isWrite)));
      const removeListener = (): void => removeSharedAbortListener(signal, onAbort);
      start(
        (value) => {
          removeListener();
          resolve(value);
        },
        (error) => {
          removeListener();
          resolve(rejectWithCallerStack(error));
        },
      );
      addSharedAbortListener(signal, onAbort);
    });
  }

  /** Waits for a stream to open, by default indefinitely. Giving up leaves the stream open. */
  async waitForStream<T>(options: CallOptions, opened: () => Promise<T>, subject = "stream"): Promise<T> {
    checkOptions(options, CALL_OPTIONS, "options");
    this.timeout(options.timeoutMs, options.signal);
    const onTimeout = (ms: number): EngineError => timeoutError(`${subject} was not ready within ${ms} ms`, ms, "connection");
    return await this.processRef.retainUntil(this.#wait(options, opened, onTimeout));
  }

  /** Settles like `promise`, unless the call is aborted or times out first. `subject` completes "waiting for". */
  waitFor<T>(options: CallOptions, promise: Promise<T>, subject: string): Promise<T> {
    const onTimeout = (ms: number): EngineError => timeoutError(`timed out after ${ms} ms waiting for ${subject}`, ms, "queue");
    return this.#wait(options, () => promise, onTimeout);
  }

  async #wait<T>(options: CallOptions, start: () => Promise<T>, onTimeout: (timeoutMs: number) => EngineError): Promise<T> {
    const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
    throwIfCallAborted(signal);
    let timer: Timer | undefined;
    try {
      return await this.abortable<T>(signal, false, (resolve, reject) => {
        start().then(resolve, reject);
        if (timeoutMs !== Number.POSITIVE_INFINITY) timer = this.clock.setTimer(timeoutMs, () => reject(onTimeout(timeoutMs)));
      });
    } finally {
      timer?.cancel();
    }
  }

  /** Like abortable(), for a call with its own ID. Also asks the node to cancel it. */
  cancellable<T>(signal: AbortSignal | undefined, call: number, reply: Promise<T>, isWrite = false): Promise<T> {
    if (signal === undefined) return reply;
    return new Promise<T>((resolve, reject) => {
      const onAbort = (): void => {
        this.calls.cancel(call);
        resolve(rejectWithCallerStack(abortedError(signal, isWrite)));
      };
      reply.then(resolve, reject).finally(() => removeSharedAbortListener(signal, onAbort));
      addSharedAbortListener(signal, onAbort);
    });
  }
}

/** A closure in abortable() would keep the arguments of the call alive for as long as it is pending. */
function createRejecter(resolve: (failure: PromiseLike<never>) => void): (error: EngineError) => void {
  return (error) => resolve(rejectWithCallerStack(error));
}

export function throwIfCallAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted === true) throw abortedError(signal, false);
}

export function abortedError(signal: AbortSignal, mayHaveApplied: boolean): EngineError {
  const reason: unknown = signal.reason;
  const message = mayHaveApplied ? "operation was aborted; the write may have been applied" : "operation was aborted";
  return new EngineError("ABORTED", message, { reason }, { mayHaveApplied, cause: reason });
}

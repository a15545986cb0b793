/**
 * Commands and queries for custom state machines, batched per event-loop tick like the key-value
 * calls (calls.ts).
 */
import { CALL_BATCH_BYTES_MAX } from "../../client/limits.ts";
import { cloneError, type Calls } from "../../client/calls/calls.ts";
import type { Freshness } from "../../client/calls/call-sender.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import type { Consistency, FromNode } from "../../protocol/messages.ts";
import { OPAQUE_RESULTS_BYTES_MAX, OPAQUE_COMMANDS_MAX } from "../../node/limits.ts";
import { OpaqueResultReader, OpaqueBatch } from "../../node/user-machine/opaque-commands.ts";
import type { Bytes } from "../../client/kv.ts";

/** Settles one call. */
export interface OpaqueWaiter {
  /** `index` is the command's log index, or 0 for a query. The caller owns the bytes. */
  onResult(result: Bytes, index: number): void;
  reject(error: EngineError): void;
}

interface OpenBatch {
  readonly batch: OpaqueBatch;
  readonly waiters: OpaqueWaiter[];
  readonly timeoutMs: number;
  /** Undefined for commands. */
  readonly consistency: Consistency | undefined;
  readonly maxStalenessMs: number | undefined;
}

/** One per node. */
export class OpaqueCalls {
  readonly #calls: Calls;
  #commands: OpenBatch | undefined;
  #queries: OpenBatch | undefined;

  constructor(calls: Calls) {
    this.#calls = calls;
    calls.collectBatches = () => {
      this.#seal(this.#commands);
      this.#seal(this.#queries);
      this.#commands = undefined;
      this.#queries = undefined;
    };
  }

  /** Copies the bytes immediately. Throws if the call must be rejected. */
  propose(command: Uint8Array, timeoutMs: number, waiter: OpaqueWaiter): void {
    this.#calls.admit();
    this.#commands = this.#batchFor(this.#commands, timeoutMs);
    const { batch, waiters } = this.#commands;
    batch.add(command);
    waiters.push(waiter);
  }

  /** Like propose(), for a query. */
  read(query: Uint8Array, { consistency, maxStalenessMs, timeoutMs }: Freshness, waiter: OpaqueWaiter): void {
    this.#calls.admit();
    this.#queries = this.#batchFor(this.#queries, timeoutMs, consistency, maxStalenessMs);
    const { batch, waiters } = this.#queries;
    batch.add(query);
    waiters.push(waiter);
  }

  /** Returns the open batch if such a call can join it. Otherwise, sends it and starts another. */
  #batchFor(open: OpenBatch | undefined, timeoutMs: number, consistency?: Consistency, maxStalenessMs?: number): OpenBatch {
    const isAlike = open?.timeoutMs === timeoutMs && open.consistency === consistency && open.maxStalenessMs === maxStalenessMs;
    if (isAlike && open.batch.bytes <= CALL_BATCH_BYTES_MAX && open.waiters.length < OPAQUE_COMMANDS_MAX) return open;
    this.#seal(open);
    const batch = consistency === undefined ? new OpaqueBatch() : new OpaqueBatch(0);
    return { batch, waiters: [], timeoutMs, consistency, maxStalenessMs };
  }

  #seal(openBatch: OpenBatch | undefined): void {
    if (openBatch === undefined) return;
    const { batch, waiters, timeoutMs, consistency, maxStalenessMs } = openBatch;
    const count = waiters.length;
    const bytes = batch.finish();
    this.#calls.sendBatch({
      timeoutMs,
      count,
      isWrite: consistency === undefined,
      message: (call) =>
        consistency === undefined
          ? { kind: "write", call, record: bytes, commands: count, timeoutMs }
          : { kind: "query", call, queries: bytes, count, consistency, minRevision: 0, maxStalenessMs, timeoutMs },
      fail: (error) => {
        for (const waiter of waiters) waiter.reject(count === 1 ? error : cloneError(error));
      },
      succeed: (message) => deliverResults(message, waiters),
    });
  }
}

function deliverResults(message: FromNode, waiters: readonly OpaqueWaiter[]): void {
  const isWrite = message.kind === "written";
  const bytes = isWrite ? message.results : (message as FromNode & { readonly kind: "queryResults" }).results;
  const index = isWrite ? OpaqueResultReader.indexOf(bytes) : 0;
  const results = new OpaqueResultReader(bytes, isWrite ? 8 : 0);
  for (const waiter of waiters) {
    const result = results.next();
    if (result === undefined) waiter.reject(missingResultError());
    else if (result.outcome === "ok") waiter.onResult(new Uint8Array(result.bytes), index);
    else if (result.outcome === "rejected")
      waiter.reject(invalidArgument("query", `state machine threw an error: ${new TextDecoder().decode(result.bytes)}`));
    else waiter.reject(resultsTooLargeError(isWrite));
  }
}

function missingResultError(): EngineError {
  return new EngineError("INTERNAL", "state machine returned no result for the command", {
    invariant: "every command in a batch has a result",
  });
}

/** Creates the error for an oversized response. For a command, it means the command was still applied. */
function resultsTooLargeError(isWrite: boolean): EngineError {
  const max = OPAQUE_RESULTS_BYTES_MAX;
  const message = `batch results exceed ${max} bytes${isWrite ? ": the command was applied, but its result was omitted" : ""}`;
  return new EngineError("OVERLOADED", message, { limit: "responseBytes", max, retryAfterMs: 0 }, { mayHaveApplied: isWrite });
}

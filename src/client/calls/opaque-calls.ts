/**
 * Commands and queries for custom state machines, batched per event-loop tick like the key-value
 * calls (calls.ts).
 */
import { BATCH_BYTES_MAX, copyOf, type Calls } from "./calls.ts";
import type { Freshness } from "./call-sender.ts";
import { EngineError } from "../../errors.ts";
import type { Consistency, FromNode } from "../../node/context/boundary.ts";
import {
  OPAQUE_ANSWERS_BYTES_MAX,
  OPAQUE_COMMANDS_MAX,
  OpaqueAnswers,
  OpaqueBatch,
} from "../../node/user-machine/opaque-commands.ts";
import type { Bytes } from "../kv.ts";

/** Settles one call. */
export interface OpaqueWaiter {
  /** `index` is the command's log index, or 0 for a query. The caller owns the bytes. */
  take(answer: Bytes, index: number): void;
  reject(error: EngineError): void;
}

interface Open {
  readonly batch: OpaqueBatch;
  readonly waiters: OpaqueWaiter[];
  readonly timeoutMs: number;
  /** Undefined for commands. */
  readonly consistency: Consistency | undefined;
  readonly stalenessMsMax?: number | undefined;
}

/** One per node. */
export class OpaqueCalls {
  readonly #calls: Calls;
  #commands: Open | undefined;
  #queries: Open | undefined;

  constructor(calls: Calls) {
    this.#calls = calls;
    calls.gather = () => {
      this.#close(this.#commands);
      this.#commands = undefined;
      this.#close(this.#queries);
      this.#queries = undefined;
    };
  }

  /** Copies the bytes immediately. Throws if the call must be rejected. */
  propose(command: Uint8Array, timeoutMs: number, waiter: OpaqueWaiter): void {
    this.#calls.admit();
    let open = this.#commands;
    if (open === undefined || !hasRoom(open, timeoutMs)) {
      this.#close(open);
      open = { batch: new OpaqueBatch(), waiters: [], timeoutMs, consistency: undefined };
      this.#commands = open;
    }
    open.batch.add(command);
    open.waiters.push(waiter);
  }

  /** Like propose(), for a query. */
  read(query: Uint8Array, { consistency, stalenessMsMax, timeoutMs }: Freshness, waiter: OpaqueWaiter): void {
    this.#calls.admit();
    let open = this.#queries;
    if (
      open === undefined ||
      open.consistency !== consistency ||
      open.stalenessMsMax !== stalenessMsMax ||
      !hasRoom(open, timeoutMs)
    ) {
      this.#close(open);
      open = { batch: new OpaqueBatch(0), waiters: [], timeoutMs, consistency, stalenessMsMax };
      this.#queries = open;
    }
    open.batch.add(query);
    open.waiters.push(waiter);
  }

  #close(open: Open | undefined): void {
    if (open === undefined) return;
    const { batch, waiters, timeoutMs, consistency, stalenessMsMax } = open;
    const count = waiters.length;
    const bytes = batch.finish();
    this.#calls.sendBatch({
      timeoutMs,
      count,
      isWrite: consistency === undefined,
      message: (call) =>
        consistency === undefined
          ? { kind: "write", call, record: bytes, commands: count, timeoutMs }
          : { kind: "query", call, queries: bytes, count, consistency, minRevision: 0, stalenessMsMax, timeoutMs },
      fail: (error) => {
        for (const waiter of waiters) waiter.reject(count === 1 ? error : copyOf(error));
      },
      succeed: (message) => settle(message, waiters),
    });
  }
}

function hasRoom({ batch, waiters, timeoutMs }: Open, wanted: number): boolean {
  return timeoutMs === wanted && batch.bytes <= BATCH_BYTES_MAX && waiters.length < OPAQUE_COMMANDS_MAX;
}

function settle(message: FromNode, waiters: readonly OpaqueWaiter[]): void {
  const isWrite = message.kind === "written";
  const bytes = isWrite ? message.results : (message as FromNode & { readonly kind: "answers" }).answers;
  const index = isWrite ? OpaqueAnswers.indexOf(bytes) : 0;
  const answers = new OpaqueAnswers(bytes, isWrite ? 8 : 0);
  for (const waiter of waiters) {
    const answer = answers.next();
    if (answer === undefined) waiter.reject(lost());
    else if (answer.outcome === "answer") waiter.take(new Uint8Array(answer.bytes), index);
    else if (answer.outcome === "refused") waiter.reject(refused(answer.bytes));
    else waiter.reject(tooMuch(isWrite));
  }
}

function lost(): EngineError {
  return new EngineError("INTERNAL", "state machine returned no result for the command", {
    invariant: "every command in a batch has a result",
  });
}

function refused(text: Uint8Array): EngineError {
  const reason = `state machine threw an error: ${new TextDecoder().decode(text)}`;
  return new EngineError("INVALID_ARGUMENT", `query: ${reason}`, { argument: "query", reason });
}

/** Creates the error for an oversized response. For a command, it means the command was still applied. */
function tooMuch(isWrite: boolean): EngineError {
  const max = OPAQUE_ANSWERS_BYTES_MAX;
  const message = `batch results exceed ${max} bytes${isWrite ? ": the command was applied, but its result was omitted" : ""}`;
  return new EngineError("OVERLOADED", message, { limit: "answerBytes", max, retryAfterMs: 0 }, { mayHaveApplied: isWrite });
}

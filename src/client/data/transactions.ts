/**
 * Transactions of the embedded engine, and `update`, which is built on them. Each transaction
 * becomes one command in the batch of the tick, or one read.
 */
import { TIMER_MS_MAX } from "../../host/clock.ts";
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import { isReadOnly, type TxnCommand, type TxnCommandOp } from "../../core/kv/commands/txn-command.ts";
import type { TxnAnswerReader } from "../../core/kv/results/txn-result.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { failure } from "../caller-stack.ts";
import { checkFlag, checkOptions, describeValue } from "../checks.ts";
import { leaseIdOf, toBytes } from "../calls/arguments.ts";
import { aborted, CALL_OPTIONS, namingLimit, type EngineContext } from "../calls/call-context.ts";
import { answerTooLong, packingError } from "../calls/refusal-errors.ts";
import type { WriteWaiter } from "../calls/calls.ts";
import type { CallOptions, Key, KeyMeta, KeyValue, PutOptions, PutResult, Value } from "../kv.ts";
import { createKeyMeta, createKeyValue } from "../decoded-kv.ts";
import { toTxnCommand } from "../calls/txn-arguments.ts";

const KNOWN_UPDATE: ReadonlySet<string> = new Set([...CALL_OPTIONS, "lease", "ttlMs", "ignoreLease", "prevKv"]);
const NOTHING = new Uint8Array(0);

/** The result of any transaction. The public type is more precise. */
interface AnyTxnResult {
  readonly succeeded: boolean;
  readonly revision: number;
  readonly results: readonly unknown[];
}

/** Each engine has one. */
export class LocalTransactions {
  readonly #context: EngineContext;

  constructor(context: EngineContext) {
    this.#context = context;
  }

  /** `txn` should have the public type, but that is checked. */
  txn(txn: unknown, options?: CallOptions): Promise<AnyTxnResult> {
    try {
      if (options === undefined) return this.#run(toTxnCommand(txn), this.#context.settings.timeoutMs, undefined);
      checkOptions(options, CALL_OPTIONS, "options");
      const { signal } = options;
      const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
      return this.#run(toTxnCommand(txn), timeoutMs, signal);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #run(txn: TxnCommand, timeoutMs: number, signal: AbortSignal | undefined): Promise<AnyTxnResult> {
    try {
      return this.#send(txn, timeoutMs, signal);
    } catch (error) {
      throw packingError(error);
    }
  }

  #send(txn: TxnCommand, timeoutMs: number, signal: AbortSignal | undefined): Promise<AnyTxnResult> {
    const { settings, calls } = this.#context;
    const packed = packTxn(txn, settings.txnOpsMax);
    if (isReadOnly(txn)) {
      const { call, reply } = calls.readTxn(packed.slice(), { consistency: "linearizable", minRevision: 0, timeoutMs });
      return this.#context.cancellable(signal, call, reply).then(({ results }) => {
        const reader = new ResultReader(results);
        reader.next();
        return resultOf(txn, reader, settings.answerBytesMax);
      });
    }
    if (signal === undefined) {
      const waiter = new TxnWaiter(txn, settings.answerBytesMax);
      calls.writes(timeoutMs).txn(packed);
      calls.wrote(waiter);
      return waiter.promise;
    }
    return this.#context.command(
      { signal, timeoutMs },
      (batch) => batch.txn(packed),
      (result) => resultOf(txn, result, settings.answerBytesMax),
    );
  }

  async update(
    key: Key,
    change: (current: KeyValue | undefined) => Value | undefined | Promise<Value | undefined>,
    options: PutOptions = {},
  ): Promise<PutResult | undefined> {
    checkOptions(options, KNOWN_UPDATE, "options");
    if (typeof change !== "function") throw invalidArgument("change", `it must be a function, not ${describeValue(change)}`);
    const { ttlMs, prevKv = false, ignoreLease = false, signal } = options;
    checkFlag(prevKv, "prevKv");
    checkFlag(ignoreLease, "ignoreLease");
    const lease = leaseIdOf(options.lease);
    const { clock } = this.#context;
    const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
    const until = clock.now() + timeoutMs;
    // The key is copied, because the caller may change its bytes while this call waits.
    const keyBytes = new Uint8Array(toBytes(key, "key"));
    const get: TxnCommandOp = { kind: "get", key: keyBytes };
    let now = await this.#run({ compare: [], success: [get], failure: [] }, timeoutMs, signal);
    for (;;) {
      const current = now.results[0] as KeyValue | undefined;
      const answer = change(current);
      const wanted = isPromise(answer) ? await this.#answerOf(answer, { until, timeoutMs, signal }) : answer;
      if (wanted === undefined) return undefined;
      const value = new Uint8Array(toBytes(wanted, "value"));
      const leftMs = until - clock.now();
      if (leftMs <= 0) throw notUpdated(timeoutMs);
      // A key that does not exist has no lease to stay on.
      const keepsLease = ignoreLease && current !== undefined;
      now = await this.#run(
        {
          compare: [
            {
              where: keyBytes,
              target: "modRevision",
              result: "equal",
              number: current?.modRevision ?? 0,
              value: NOTHING,
              lease: undefined,
            },
          ],
          success: [{ kind: "put", key: keyBytes, value, lease, ttlMs, ignoreValue: false, ignoreLease: keepsLease, prevKv }],
          failure: [get],
        },
        this.#context.timeout(leftMs, signal),
        signal,
      ).catch((error: unknown) => {
        throw namingLimit(error, timeoutMs);
      });
      if (now.succeeded) return now.results[0] as PutResult;
    }
  }

  /**
   * Waits for the promise of the caller's function until the time of the call is over. The promise
   * may never settle.
   */
  #answerOf<T>(
    answer: PromiseLike<T>,
    { until, timeoutMs, signal }: { readonly until: number; readonly timeoutMs: number; readonly signal: AbortSignal | undefined },
  ): Promise<T> {
    const { clock } = this.#context;
    return this.#context.abortable(signal, false, (resolve, reject) => {
      if (signal?.aborted === true) reject(aborted(signal, false));
      const leftMs = Math.max(0, until - clock.now());
      const timer = leftMs > TIMER_MS_MAX ? undefined : clock.setTimer(leftMs, () => reject(notUpdated(timeoutMs)));
      const settle = (): void => timer?.cancel();
      answer.then(resolve, reject).then(settle, settle);
    });
  }
}

/** Accepts a promise of any realm, and every object that behaves like one. */
function isPromise(answer: Value | undefined | Promise<Value | undefined>): answer is Promise<Value | undefined> {
  return typeof (answer as Partial<PromiseLike<unknown>> | undefined)?.then === "function";
}

function notUpdated(timeoutMs: number): EngineError {
  return new EngineError("TIMEOUT", `the key was not updated within ${timeoutMs} ms: nothing was changed`, {
    timeoutMs,
    waitedFor: "queue",
  });
}

/**
 * The promise of one transaction. It is a class, so that no function is made for each transaction.
 */
class TxnWaiter implements WriteWaiter {
  readonly promise: Promise<AnyTxnResult> = new Promise<AnyTxnResult>(capture);
  readonly #resolve: (result: AnyTxnResult | PromiseLike<never>) => void = capturedResolve;
  readonly #txn: TxnCommand;
  readonly #answerBytesMax: number;

  constructor(txn: TxnCommand, answerBytesMax: number) {
    this.#txn = txn;
    this.#answerBytesMax = answerBytesMax;
  }

  reject(error: EngineError): void {
    this.#resolve(failure(error));
  }

  take(reader: ResultReader): void {
    this.#resolve(resultOf(this.#txn, reader, this.#answerBytesMax));
  }
}

let capturedResolve!: (result: AnyTxnResult | PromiseLike<never>) => void;
const capture = (resolve: (result: AnyTxnResult | PromiseLike<never>) => void): void => {
  capturedResolve = resolve;
};

function resultOf(txn: TxnCommand, reader: ResultReader, answerBytesMax: number): AnyTxnResult {
  const { succeeded, revision } = reader;
  if (reader.cut) throw answerTooLong(`the transaction was done at revision ${revision}, but what it read exceeds`, answerBytesMax);
  return { succeeded, revision, results: resultsOf(succeeded ? txn.success : txn.failure, reader.answers()) };
}

function resultsOf(ops: readonly TxnCommandOp[], answers: TxnAnswerReader): readonly unknown[] {
  return ops.map((op) => {
    answers.next();
    const { revision } = answers;
    switch (op.kind) {
      case "get": {
        const kv = answers.kv();
        return kv === undefined ? undefined : createKeyValue(kv);
      }
      case "put": {
        const prevKv = answers.kv();
        return { revision, prevKv: prevKv === undefined ? undefined : createKeyValue(prevKv) };
      }
      case "increment":
        return answers.number;
      case "delete":
        return { deleted: answers.number, revision, prevKvs: answers.kvs().map(createKeyValue) };
      case "range": {
        const make: (kv: Parameters<typeof createKeyValue>[0]) => KeyMeta = op.request.keysOnly ? createKeyMeta : createKeyValue;
        return { kvs: answers.kvs().map(make), more: answers.more, count: answers.number, revision };
      }
      case "txn": {
        const { succeeded } = answers;
        return { succeeded, revision, results: resultsOf(succeeded ? op.txn.success : op.txn.failure, answers) };
      }
    }
  });
}

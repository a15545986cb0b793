/** Single-key and range writes. Each becomes one command in the current tick's batch. */
import { TTL_MS_MAX } from "../../core/limits.ts";
import type { CommandBatch } from "../../core/kv/commands/command.ts";
import type { ResultReader } from "../../core/kv/results/result.ts";
import { invalidArgument, type EngineError } from "../../errors.ts";
import { writePermissions } from "../../core/kv/commands/command-permissions.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { withDeniedKeys } from "../calls/auth-errors.ts";
import { CALL_OPTIONS, checkFlag, checkNumber, checkOptions, isKey } from "../validation.ts";
import { checkValueSize, toLeaseId, withKeyName, toBytes, toInterval, toKey, toValue } from "../calls/arguments.ts";
import type { SenderContext, CommandCall } from "../calls/client-context.ts";
import { writeResultTooLargeError, packingError } from "../calls/rejection-errors.ts";
import type { WriteWaiter } from "../calls/call-sender.ts";
import type { DeleteOptions, DeleteResult, IncrementOptions, Key, PutOptions, PutResult, Target, Value } from "../kv.ts";
import { createKeyValue } from "../decoded-kv.ts";

const KNOWN_PUT: ReadonlySet<string> = new Set([...CALL_OPTIONS, "lease", "ttlMs", "ignoreLease", "ignoreValue", "prevKv"]);
const KNOWN_DELETE: ReadonlySet<string> = new Set([...CALL_OPTIONS, "prevKv"]);
const KNOWN_SWAP: ReadonlySet<string> = new Set([...CALL_OPTIONS, "lease", "ttlMs"]);

const EMPTY = new Uint8Array(0);

type KeyWrite = CommandCall & { readonly ttlMs: number | undefined; readonly lease: string | undefined };

/** The options of all overloads of put(). */
type AnyPutOptions = PutOptions & { readonly ignoreValue?: true | undefined };

export class LocalWrites {
  readonly #context: SenderContext;

  constructor(context: SenderContext) {
    this.#context = context;
  }

  put(key: Key, value: Value | undefined, options?: AnyPutOptions): Promise<PutResult> {
    try {
      if (options !== undefined) return this.#putWithOptions(key, value, options);
      const { calls, defaultTimeout } = this.#context;
      const keyBytes = toKey(key);
      const valueBytes = toValue(checkValueSize(value!, this.#context.settings));
      calls.beginWrite(defaultTimeout).put(keyBytes, valueBytes);
      const waiter = new PutWaiter(key);
      calls.finishWrite(waiter);
      return waiter.promise;
    } catch (error) {
      return Promise.reject(packingError(error) as Error);
    }
  }

  #putWithOptions(key: Key, value: Value | undefined, options: AnyPutOptions): Promise<PutResult> {
    const call = this.#checkKeyWrite(key, options, KNOWN_PUT);
    const { prevKv, ignoreLease, ignoreValue } = options;
    checkFlag(prevKv, "prevKv");
    checkFlag(ignoreLease, "ignoreLease");
    checkFlag(ignoreValue, "ignoreValue");
    if (ignoreValue === true && value !== undefined)
      throw invalidArgument("value", "must be undefined with ignoreValue, which keeps the current value");
    const keyBytes = toKey(key);
    const valueBytes = ignoreValue === true ? EMPTY : toValue(checkValueSize(value!, this.#context.settings));
    const add = (batch: CommandBatch): void =>
      batch.put(keyBytes, valueBytes, { ttlMs: call.ttlMs, prevKv, lease: call.lease, ignoreLease, ignoreValue });
    return this.#context.command(call, add, (result) => {
      if (!result.truncated) return readPutResult(result);
      throw this.#tooLargeError(`key was written at revision ${result.revision}, but the previous values`);
    });
  }

  /** Options must be read once, and before the key is encoded, because a getter could reenter this engine. */
  #checkKeyWrite(key: Key, options: IncrementOptions, known: ReadonlySet<string>): KeyWrite {
    checkOptions(options, known, "options");
    const { ttlMs, signal } = options;
    checkNumber(ttlMs, "ttlMs", { min: 1, max: TTL_MS_MAX });
    const lease = toLeaseId(options.lease);
    const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
    return { signal, timeoutMs, enrichError: (error) => enrichWriteError(error, key, lease), ttlMs, lease };
  }

  #tooLargeError(outcome: string): EngineError {
    return writeResultTooLargeError(outcome, this.#context.calls.maxResultBytes);
  }

  delete(target: Target, options: DeleteOptions = {}): Promise<DeleteResult> {
    try {
      checkOptions(options, KNOWN_DELETE, "options");
      const { prevKv, signal } = options;
      checkFlag(prevKv, "prevKv");
      const timeoutMs = this.#context.timeout(options.timeoutMs, signal);
      const interval = isKey(target) ? undefined : toInterval(target);
      const key = isKey(target) ? toKey(target) : undefined;
      const add = (batch: CommandBatch): void =>
        key === undefined ? batch.deleteRange(interval!, { prevKv }) : batch.deleteKey(key, { prevKv });
      const enrichError = (error: EngineError): EngineError =>
        withDeniedKeys(error, () => writePermissions(interval ?? Buffer.from(target as Key), true));
      return this.#context.command({ signal, timeoutMs, enrichError }, add, (result) => {
        const { deleted, revision } = result;
        if (!result.truncated) return { deleted, revision, prevKvs: result.prevKvs().map(createKeyValue) };
        throw this.#tooLargeError(`${deleted} keys were deleted at revision ${revision}, but their previous values`);
      });
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  increment(key: Key, by = 1, options: IncrementOptions = {}): Promise<number> {
    try {
      const call = this.#checkKeyWrite(key, options, KNOWN_SWAP);
      checkNumber(by, "by", { min: Number.MIN_SAFE_INTEGER });
      const keyBytes = toKey(key);
      const add = (batch: CommandBatch): void => batch.increment(keyBytes, by, { ttlMs: call.ttlMs, lease: call.lease });
      return this.#context.command(call, add, (result) => result.counter);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  compareAndSwap(key: Key, expected: Value | undefined, value: Value, options: IncrementOptions = {}): Promise<boolean> {
    try {
      const call = this.#checkKeyWrite(key, options, KNOWN_SWAP);
      const { ttlMs, lease } = call;
      const keyBytes = toKey(key);
      const expectedBytes =
        expected === undefined ? undefined : toBytes(checkValueSize(expected, this.#context.settings), "expected");
      const valueBytes = toValue(checkValueSize(value, this.#context.settings));
      const add = (batch: CommandBatch): void => batch.compareAndSwap(keyBytes, expectedBytes, valueBytes, { ttlMs, lease });
      return this.#context.command(call, add, (result) => result.succeeded);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }
}

/** Names the key in the error of a write to one key. */
function enrichWriteError(error: EngineError, key: Key, lease?: string): EngineError {
  return withDeniedKeys(withKeyName(error, key), () => writePermissions(Buffer.from(key), true, lease));
}

/** Settles one put. A class, to avoid allocating closures for each of possibly a million puts. */
class PutWaiter implements WriteWaiter {
  readonly promise: Promise<PutResult> = new Promise<PutResult>(capture);
  readonly #resolve: (result: PutResult | PromiseLike<never>) => void = capturedResolve;
  readonly #key: Key;

  constructor(key: Key) {
    this.#key = key;
  }

  reject(error: EngineError): void {
    this.#resolve(rejectWithCallerStack(enrichWriteError(error, this.#key)));
  }

  onResult(reader: ResultReader): void {
    this.#resolve(readPutResult(reader));
  }
}

let capturedResolve!: (result: PutResult | PromiseLike<never>) => void;
const capture = (resolve: (result: PutResult | PromiseLike<never>) => void): void => {
  capturedResolve = resolve;
};

function readPutResult(reader: ResultReader): PutResult {
  const prevKv = reader.prevKv();
  return { revision: reader.revision, prevKv: prevKv === undefined ? undefined : createKeyValue(prevKv) };
}

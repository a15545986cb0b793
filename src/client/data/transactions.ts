/** Transactions. Each becomes either one command in the current tick's batch or one read. */
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import { isReadOnly, type TxnCommand, type TxnCommandOp, type TxnRecordOp } from "../../core/kv/commands/txn-command.ts";
import { isWideTxn } from "../../core/kv/commands/wide-commands.ts";
import type { OpResultReader } from "../../core/kv/results/txn-result.ts";
import { ResultReader } from "../../core/kv/results/result.ts";
import type { EngineError } from "../../errors.ts";
import { txnPermissions } from "../../core/kv/commands/command-permissions.ts";
import { rejectWithCallerStack } from "../../host/async/caller-stack.ts";
import { withDeniedKeys } from "../calls/auth-errors.ts";
import { decodeText } from "../../host/text.ts";
import type { SenderContext } from "../calls/client-context.ts";
import { writeResultTooLargeError, packingError, withPrefixNames } from "../calls/rejection-errors.ts";
import type { WriteWaiter } from "../calls/call-sender.ts";
import type { CallOptions, KeyValue } from "../kv.ts";
import { createKeyMeta, createKeyValue } from "../decoded-kv.ts";
import { maxTxnBytes, TxnBudget } from "../calls/txn-budget.ts";
import { toTxnCommand } from "../calls/txn-arguments.ts";

/** An untyped transaction result. The public type is more precise. */
export interface AnyTxnResult {
  readonly succeeded: boolean;
  readonly revision: number;
  readonly results: readonly unknown[];
}

/** `input` is validated against the public type at runtime. A feature's `lastOp` follows its operations on success. */
export function runTransaction(
  context: SenderContext,
  input: unknown,
  options?: CallOptions,
  lastOp?: TxnRecordOp,
): Promise<AnyTxnResult> {
  try {
    const call = options === undefined ? undefined : context.checkCall(options);
    const given = toTxnCommand(input, new TxnBudget(context.settings));
    const txn = lastOp === undefined ? given : { ...given, success: [...given.success, lastOp] };
    return send(context, txn, call?.timeoutMs ?? context.defaultTimeout, call?.signal);
  } catch (error) {
    return Promise.reject(packingError(error) as Error);
  }
}

function maxBytesOf({ success }: TxnCommand, settings: SenderContext["settings"]): number {
  const hasJobs = success.some((op) => op.kind === "record" && "id" in op.command);
  return maxTxnBytes(settings, hasJobs);
}

function send(
  context: SenderContext,
  txn: TxnCommand,
  timeoutMs: number | undefined,
  signal?: AbortSignal,
): Promise<AnyTxnResult> {
  const { settings, calls } = context;
  const packed = packTxn(txn, settings.maxTxnOps);
  if (isReadOnly(txn)) {
    const { call, reply } = calls.readTxn(packed.slice(), { consistency: "linearizable", minRevision: 0, timeoutMs });
    return context.cancellable(signal, call, reply).then(({ results }) => {
      const reader = new ResultReader(results);
      reader.next();
      return readTxnResult(txn, reader, calls.maxResultBytes);
    });
  }
  if (signal === undefined) {
    const waiter = new TxnWaiter(txn, calls.maxResultBytes);
    calls.beginWrite(timeoutMs).txn(packed, isWideTxn(txn), maxBytesOf(txn, settings));
    calls.finishWrite(waiter);
    return waiter.promise;
  }
  return context.command(
    { signal, timeoutMs, enrichError: (error) => enrichTxnError(error, txn) },
    (batch) => batch.txn(packed, isWideTxn(txn), maxBytesOf(txn, settings)),
    (result) => readTxnResult(txn, result, calls.maxResultBytes),
  );
}

/** Settles one transaction. A class, to avoid allocating closures per transaction. */
class TxnWaiter implements WriteWaiter {
  readonly promise: Promise<AnyTxnResult> = new Promise<AnyTxnResult>(capture);
  readonly #resolve: (result: AnyTxnResult | PromiseLike<never>) => void = capturedResolve;
  readonly #txn: TxnCommand;
  readonly #maxResultBytes: number;

  constructor(txn: TxnCommand, maxResultBytes: number) {
    this.#txn = txn;
    this.#maxResultBytes = maxResultBytes;
  }

  reject(error: EngineError): void {
    this.#resolve(rejectWithCallerStack(enrichTxnError(error, this.#txn)));
  }

  onResult(reader: ResultReader): void {
    this.#resolve(readTxnResult(this.#txn, reader, this.#maxResultBytes));
  }
}

function enrichTxnError(error: EngineError, txn: TxnCommand): EngineError {
  return withDeniedKeys(withPrefixNames(error, prefixesAddedTo(txn)), () => txnPermissions(txn));
}

function prefixesAddedTo({ success, failure }: TxnCommand): Uint8Array[] {
  return [...success, ...failure].flatMap((op) =>
    op.kind === "txn" ? prefixesAddedTo(op.txn) : op.kind === "record" && "id" in op.command ? [op.key] : [],
  );
}

let capturedResolve!: (result: AnyTxnResult | PromiseLike<never>) => void;
const capture = (resolve: (result: AnyTxnResult | PromiseLike<never>) => void): void => {
  capturedResolve = resolve;
};

function readTxnResult(txn: TxnCommand, reader: ResultReader, maxResultBytes: number): AnyTxnResult {
  const { succeeded, revision } = reader;
  const branch = succeeded ? txn.success : txn.failure;
  if (!reader.truncated) return { succeeded, revision, results: readOpResults(branch, reader.opResults()) };
  const hasWritten = mayWrite(branch);
  const outcome = `transaction executed its ${succeeded ? "success" : "failure"} branch at revision ${revision}`;
  const values = `${hasWritten ? "" : " and wrote nothing"}, but the values it read`;
  throw writeResultTooLargeError(outcome + values, maxResultBytes, hasWritten);
}

function mayWrite(ops: readonly TxnCommandOp[]): boolean {
  return ops.some((op) =>
    op.kind === "txn" ? mayWrite(op.txn.success) || mayWrite(op.txn.failure) : op.kind !== "get" && op.kind !== "range",
  );
}

function readKeyValue(reader: OpResultReader): KeyValue | undefined {
  const kv = reader.kv();
  return kv && createKeyValue(kv);
}

function readOpResults(ops: readonly TxnCommandOp[], reader: OpResultReader): readonly unknown[] {
  return ops.map((op) => {
    reader.next();
    const { revision } = reader;
    switch (op.kind) {
      case "get":
        return readKeyValue(reader);
      case "put":
        return { revision, prevKv: readKeyValue(reader) };
      case "increment":
        return reader.number;
      case "delete":
        return { deleted: reader.number, revision, prevKvs: reader.kvs().map(createKeyValue) };
      case "record":
        if (op.command.kind === "appendEntry") return reader.kv()?.key;
        return { id: "id" in op.command ? decodeText(reader.kv()?.key ?? op.command.id) : undefined, added: reader.succeeded };
      case "range": {
        const createKv = op.request.keysOnly ? createKeyMeta : createKeyValue;
        return { kvs: reader.kvs().map(createKv), more: reader.more, count: reader.number, revision };
      }
      case "txn": {
        const { succeeded } = reader;
        return { succeeded, revision, results: readOpResults(succeeded ? op.txn.success : op.txn.failure, reader) };
      }
    }
  });
}

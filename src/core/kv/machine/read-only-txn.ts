/**
 * A read-only transaction, which bypasses the log. It pins one revision and reads it in slices
 * while writes continue. Its result has the same encoding as that of a logged transaction.
 */
import { assert } from "../../assert.ts";
import type { Pin } from "../table/pins.ts";
import { RESULT_BYTES_MAX } from "../../limits.ts";
import type { ReadRejection } from "../reads/point-reads.ts";
import { ResultWriter } from "../results/result.ts";
import type { TxnCommand } from "../commands/txn-command.ts";
import { TxnExecutor, type TxnContext } from "./txn.ts";

/** Created by KvMachine.readTxn(). Call step() until it returns true and then result(), or cancel(). */
export class ReadOnlyTxn {
  readonly #results: ResultWriter;
  readonly #executor: TxnExecutor;
  readonly #pin: Pin | undefined;
  #rejection: ReadRejection | undefined;
  #isDone: boolean;

  /**
   * `context` omits the result buffer, which this object creates. `pin` holds the revision and is
   * released on completion.
   */
  constructor(
    context: Omit<TxnContext, "results" | "resultsEnd">,
    txn: TxnCommand,
    pin: Pin | undefined,
    maxResponseBytes: number = RESULT_BYTES_MAX,
  ) {
    this.#results = new ResultWriter(maxResponseBytes);
    this.#pin = pin;
    if (pin === undefined) this.#rejection = { rejected: "pins", revision: context.revision };
    this.#isDone = pin === undefined;
    const results = this.#results.beginTxn();
    this.#executor = new TxnExecutor({ ...context, results, resultsEnd: maxResponseBytes }, txn);
  }

  /** Processes up to `maxRecords` comparisons, operations and keys. Returns true when the result is ready. */
  step(maxRecords: number): boolean {
    const executor = this.#executor;
    if (this.#isDone) return true;
    executor.step(Math.max(1, maxRecords));
    if (!executor.isDone) return false;
    this.#isDone = true;
    this.#pin?.release();
    if (executor.truncated) this.#rejection = { rejected: "tooLarge", revision: executor.revision };
    else if (executor.rejection !== undefined) {
      this.#rejection = {
        rejected: executor.rejection.code === "future" ? "future" : "compacted",
        revision: executor.rejection.revision ?? executor.revision,
      };
    } else this.#results.endTxn(executor.revision, { succeeded: executor.succeeded });
    return true;
  }

  /** Returns the result, encoded for ResultReader. */
  result(): Uint8Array<ArrayBuffer> | ReadRejection {
    assert(this.#isDone, "step() must finish the transaction before result() is called");
    return this.#rejection ?? this.#results.take();
  }

  cancel(): void {
    this.#executor.cancel();
    this.#pin?.release();
    this.#isDone = true;
  }
}

/**
 * A read-only transaction, which bypasses the log. It pins one revision and reads it in slices
 * while writes continue. Its result has the same encoding as that of a logged transaction.
 */
import { assert } from "../../assert.ts";
import type { Pin } from "../table/pins.ts";
import { ANSWER_BYTES_MAX } from "../limits.ts";
import type { ReadRefused } from "../reads/point-reads.ts";
import { ResultWriter } from "../results/result.ts";
import type { TxnCommand } from "../commands/txn-command.ts";
import { TxnRun, type TxnGround } from "./txn.ts";

/** Created by KvMachine.readTxn(). Call step() until it returns true and then result(), or cancel(). */
export class TxnReading {
  readonly #results: ResultWriter;
  readonly #run: TxnRun | undefined;
  readonly #pin: Pin | undefined;
  #refused: ReadRefused | undefined;
  #isDone = false;

  /**
   * `ground` omits the result buffer, which this object creates. `pin` holds the revision and is
   * released on completion.
   */
  constructor(
    ground: Omit<TxnGround, "answers" | "answersEnd">,
    txn: TxnCommand,
    pin: Pin | undefined,
    answerBytesMax: number = ANSWER_BYTES_MAX,
  ) {
    this.#results = new ResultWriter(answerBytesMax);
    this.#pin = pin;
    if (pin === undefined) {
      this.#refused = { refused: "pins", revision: ground.revision };
      this.#run = undefined;
      this.#isDone = true;
      return;
    }
    const answers = this.#results.beginTxn();
    this.#run = new TxnRun({ ...ground, answers, answersEnd: answerBytesMax }, txn);
  }

  /** Processes up to `recordsMax` comparisons, operations and keys. Returns true when the result is ready. */
  step(recordsMax: number): boolean {
    const run = this.#run;
    if (this.#isDone || run === undefined) return true;
    run.step(Math.max(1, recordsMax));
    if (!run.isDone) return false;
    this.#isDone = true;
    this.#pin?.release();
    if (run.cut) this.#refused = { refused: "tooLarge", revision: run.revision };
    else if (run.refusal !== undefined) {
      this.#refused = {
        refused: run.refusal.code === "future" ? "future" : "compacted",
        revision: run.refusal.max ?? run.revision,
      };
    } else this.#results.endTxn(run.revision, run.succeeded, false);
    return true;
  }

  /** Returns the result, encoded for ResultReader. */
  result(): Uint8Array<ArrayBuffer> | ReadRefused {
    assert(this.#isDone, "step() must finish the transaction before result() is called");
    return this.#refused ?? this.#results.take();
  }

  cancel(): void {
    this.#run?.cancel();
    this.#pin?.release();
    this.#isDone = true;
  }
}

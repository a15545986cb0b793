/**
 * A transaction that only reads. It does not go through the log. It pins one revision and reads it
 * in slices while other writes continue. The result has the same encoding as that of a transaction
 * in the log.
 */
import { assert } from "../../assert.ts";
import type { Pin } from "../table/pins.ts";
import { ANSWER_BYTES_MAX } from "../limits.ts";
import type { ReadRefused } from "../reads/point-reads.ts";
import { ResultWriter } from "../results/result.ts";
import type { TxnCommand } from "../commands/txn-command.ts";
import { TxnRun, type TxnGround } from "./txn.ts";

/**
 * KvMachine.readTxn() makes this object. Call step() until it returns true, then result(). Or call
 * cancel().
 */
export class TxnReading {
  readonly #results: ResultWriter;
  readonly #run: TxnRun | undefined;
  readonly #pin: Pin | undefined;
  #refused: ReadRefused | undefined;
  #isDone = false;

  /**
   * `ground` has no place for the answers, because this object makes it. `pin` holds the revision
   * and is released at the end.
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

  /**
   * Looks at up to `recordsMax` comparisons, operations and keys. Returns true when the result is
   * ready.
   */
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

  /** Returns the result in the form that ResultReader reads. */
  result(): Uint8Array<ArrayBuffer> | ReadRefused {
    assert(this.#isDone, "a transaction is read to its end before its result is taken");
    return this.#refused ?? this.#results.take();
  }

  /** Ends the transaction early. */
  cancel(): void {
    this.#run?.cancel();
    this.#pin?.release();
    this.#isDone = true;
  }
}

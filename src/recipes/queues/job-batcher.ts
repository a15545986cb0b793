/**
 * Merges the writes of one tick into few transactions, because a transaction costs several times as
 * much as an operation. Merging is optimistic: if the merged transaction fails, nothing is applied,
 * and each caller sends its own write to learn its own outcome.
 */
import { EngineError } from "../../errors.ts";
import type { Comparison, Op } from "../../client/transaction.ts";
import { QUEUE_BATCH } from "../limits.ts";
import { isOutage } from "../recipe-errors.ts";
import { hasAmpleSpace } from "./backlog-limits.ts";
import type { QueueContext } from "./queue-options.ts";

/** A write that can be merged with others. It must compare and write only the keys of one job. */
export interface BatchedWrite {
  readonly compare: readonly Comparison[];
  readonly success: readonly Op[];
  /** The approximate size of its values. */
  readonly bytes: number;
  /** Whether the limits on the backlog apply. */
  readonly isNewJob?: boolean;
}

interface Batch {
  readonly compare: Comparison[];
  readonly success: Op[];
  bytes: number;
  newJobs: number;
  readonly applied: Promise<boolean>;
  readonly settle: (applied: Promise<boolean>) => void;
}

export class JobBatcher {
  readonly #queue: QueueContext;
  readonly #maxOps: number;
  #batch: Batch | undefined;

  constructor(queue: QueueContext) {
    this.#queue = queue;
    this.#maxOps = Math.min(QUEUE_BATCH.maxOps, queue.scope.host.maxTxnOps);
  }

  /** Resolves with whether the write was applied. Rejects only in an outage, or if the outcome is unknown. */
  submit(write: BatchedWrite): Promise<boolean> {
    if (this.#batch !== undefined && !this.#fits(this.#batch, write)) this.flush();
    const batch = (this.#batch ??= this.#open());
    batch.compare.push(...write.compare);
    batch.success.push(...write.success);
    batch.bytes += write.bytes;
    if (write.isNewJob === true) batch.newJobs++;
    return batch.applied;
  }

  /** Sends the pending writes now, so that they precede the caller's next one. */
  flush(): void {
    const batch = this.#batch;
    this.#batch = undefined;
    batch?.settle(this.#send(batch));
  }

  /** Two comparisons are reserved for the backlog. */
  #fits({ compare, success, bytes }: Batch, write: BatchedWrite): boolean {
    return (
      compare.length + write.compare.length + 2 <= this.#maxOps &&
      success.length + write.success.length <= this.#maxOps &&
      bytes + write.bytes <= QUEUE_BATCH.maxBytes
    );
  }

  #open(): Batch {
    let settle!: Batch["settle"];
    const applied = new Promise<boolean>((resolve) => (settle = resolve));
    this.#queue.scope.host.clock.defer(() => this.flush());
    return { compare: [], success: [], bytes: 0, newJobs: 0, applied, settle };
  }

  async #send({ compare, success, bytes, newJobs }: Batch): Promise<boolean> {
    const { scope } = this.#queue;
    if (newJobs > 0) compare.push(...hasAmpleSpace(this.#queue, newJobs, bytes));
    try {
      return (await scope.client.txn({ compare, success })).succeeded;
    } catch (error) {
      if (!EngineError.is(error) || error.mayHaveApplied || isOutage(error)) throw error;
      return false;
    }
  }
}

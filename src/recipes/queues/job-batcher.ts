/**
 * Merges the writes of one tick into few transactions, because a transaction costs several times as
 * much as an operation. Merging is optimistic: if the merged transaction fails, nothing is applied,
 * and each caller sends its own write to learn its own outcome.
 */
import { EngineError } from "../../errors.ts";
import type { Comparison, Op } from "../../client/transaction.ts";
import { QUEUE_BATCH } from "../limits.ts";
import { isOutage } from "../recipe-errors.ts";
import type { QueueContext } from "./queue-options.ts";

/** A write that can be merged with others. It must compare and write only the keys of one job. */
export interface BatchedWrite {
  readonly compare: readonly Comparison[];
  readonly success: readonly Op[];
  /** The approximate size of its values. */
  readonly bytes: number;
  /** For a new job, the backlog length at which it is rejected. */
  readonly backlogMax?: number;
}

interface Batch {
  readonly compare: Comparison[];
  readonly success: Op[];
  bytes: number;
  jobs: number;
  backlogMax: number;
  readonly applied: Promise<boolean>;
  readonly settle: (applied: Promise<boolean>) => void;
}

export class JobBatcher {
  readonly #queue: QueueContext;
  readonly #opsMax: number;
  #batch: Batch | undefined;

  constructor(queue: QueueContext) {
    this.#queue = queue;
    this.#opsMax = Math.min(QUEUE_BATCH.opsMax, queue.scope.host.txnOpsMax);
  }

  /** Resolves with whether the write was applied. Rejects only in an outage, or if the outcome is unknown. */
  submit(write: BatchedWrite): Promise<boolean> {
    if (this.#batch !== undefined && !this.#fits(this.#batch, write)) this.flush();
    const batch = (this.#batch ??= this.#open());
    batch.compare.push(...write.compare);
    batch.success.push(...write.success);
    batch.bytes += write.bytes;
    batch.jobs++;
    batch.backlogMax = Math.min(batch.backlogMax, write.backlogMax ?? Number.POSITIVE_INFINITY);
    return batch.applied;
  }

  /** Sends the pending writes now, so that they precede the caller's next one. */
  flush(): void {
    const batch = this.#batch;
    this.#batch = undefined;
    batch?.settle(this.#send(batch));
  }

  /** One comparison is reserved for the backlog. */
  #fits({ compare, success, bytes }: Batch, write: BatchedWrite): boolean {
    return (
      compare.length + write.compare.length < this.#opsMax &&
      success.length + write.success.length <= this.#opsMax &&
      bytes + write.bytes <= QUEUE_BATCH.bytesMax
    );
  }

  #open(): Batch {
    let settle!: Batch["settle"];
    const applied = new Promise<boolean>((resolve) => (settle = resolve));
    this.#queue.scope.host.clock.defer(() => this.flush());
    return { compare: [], success: [], bytes: 0, jobs: 0, backlogMax: Number.POSITIVE_INFINITY, applied, settle };
  }

  async #send({ compare, success, jobs, backlogMax }: Batch): Promise<boolean> {
    const { scope, keys } = this.#queue;
    if (Number.isFinite(backlogMax))
      compare.push({ range: { prefix: keys.backlog }, count: { lessThan: backlogMax - jobs + 1 } });
    try {
      return (await scope.client.txn({ compare, success })).succeeded;
    } catch (error) {
      if (!EngineError.is(error) || error.mayHaveApplied || isOutage(error)) throw error;
      return false;
    }
  }
}

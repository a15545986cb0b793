/**
 * An active job and the ways in which its run can end. Every transition compares the active pointer
 * with the claim's revision, so at most one of them is ever applied, however often it is retried.
 *
 * If the store is full, a transition falls back to a form that only deletes and moves keys.
 */
import { EngineError, invalidArgument } from "../../errors.ts";
import type { KeyValue } from "../../client/kv.ts";
import type { Comparison, Op } from "../../client/transaction.ts";
import type { Cancellation } from "../../host/cancellation.ts";
import {
  OUTAGE_RETRY_DELAY_MS,
  QUEUE_ATTEMPTS_DEFAULT,
  QUEUE_RESULT_BYTES_MAX,
  QUEUE_SMALL_JOB_BYTES_MAX,
  QUEUE_STALLS_MAX_DEFAULT,
} from "../limits.ts";
import { isLeaseMissing, isOutage } from "../recipe-errors.ts";
import { toStoredError } from "../supervision/error-serializer.ts";
import { parseJob, parseState, retryDelayMs, withError, type JobRecord, type StateRecord } from "./job-records.ts";
import { isBacklogFull, isCrowded } from "./backlog-limits.ts";
import { idOfSlot, type FinishedState } from "./queue-keys.ts";
import type { QueueContext } from "./queue-options.ts";
import type { JobBatcher } from "./job-batcher.ts";

export interface ClaimContext {
  readonly queue: QueueContext;
  readonly batcher: JobBatcher;
  /** Canceled when the worker's session is lost, which stops retries. Another worker then requeues the job. */
  readonly lost: Cancellation;
}

/** The comparisons and writes that a handler has added to its job's completion transaction. */
export interface StagedWrites {
  readonly compare: Comparison[];
  readonly success: Op[];
}

export class ClaimedJob {
  readonly id: string;
  readonly token: number;
  /** Undefined if the record is missing or malformed. */
  record: JobRecord | undefined;
  state: StateRecord = parseState(undefined);
  readonly #context: ClaimContext;
  readonly #pointer: string;
  readonly #slot: string;
  #data: KeyValue | undefined;

  constructor(context: ClaimContext, pointer: KeyValue) {
    this.#context = context;
    this.#pointer = pointer.key;
    this.#slot = pointer.key.slice(context.queue.keys.active.length);
    this.id = idOfSlot(this.#slot);
    this.token = pointer.modRevision;
  }

  /** Reads the job's records. If the job has been removed, deletes the pointer and resolves with false. */
  async load(): Promise<boolean> {
    const { keys, scope } = this.#context.queue;
    // Only the owner changes these records, so any state that includes the claim is current.
    const options = { consistency: scope.host.cheapestConsistency, minRevision: this.token };
    const [data, state] = await this.#retry(() =>
      Promise.all([scope.client.get(keys.data + this.id, options), scope.client.get(keys.state + this.id, options)]),
    );
    this.#data = data;
    this.record = parseJob(data);
    this.state = parseState(state);
    if (data !== undefined && this.#slot.startsWith(this.record?.rank ?? "")) return true;
    await this.#commit([{ delete: this.#pointer }]);
    return false;
  }

  /** Resolves with false if the job has another owner. Rejects if the result or the staged writes are rejected. */
  async complete(result: unknown, staged: StagedWrites | undefined): Promise<boolean> {
    const { keys } = this.#context.queue;
    const bytes = result === undefined ? 0 : Buffer.byteLength(JSON.stringify(result) ?? "");
    if (bytes > QUEUE_RESULT_BYTES_MAX)
      throw invalidArgument("result", `must be at most ${QUEUE_RESULT_BYTES_MAX} bytes of JSON, got ${bytes}`);
    const { attemptsMade, stalls, errors } = this.state;
    const ops = this.#finish("completed", { attemptsMade: attemptsMade + 1, stalls, errors, result });
    if (this.#bytes > QUEUE_SMALL_JOB_BYTES_MAX) ops.push({ delete: keys.data + this.id });
    if (staged === undefined) {
      const submitted = this.#context.batcher.submit({ compare: [this.#isOwned()], success: ops, bytes });
      if (await submitted.catch(() => false)) return true;
    }
    const removal = (): Op[] => [this.#pointer, keys.data + this.id, keys.state + this.id].map((key) => ({ delete: key }));
    return await this.#commitOr(ops, removal, staged);
  }

  /** Ends a failed attempt. Resolves with the job's outcome, or undefined if it has another owner. */
  async fail(error: unknown, mayRetry: boolean): Promise<"retried" | "failed" | undefined> {
    const { keys, scope } = this.#context.queue;
    const { record } = this;
    const now = this.#now();
    const attemptsMade = this.state.attemptsMade + 1;
    const state = { ...this.state, attemptsMade, errors: withError(this.state, error, now) };
    const delayMs = retryDelayMs(record ?? { rank: "", addedAt: 0 }, attemptsMade, scope.host.random);
    const isFinal = !mayRetry || attemptsMade >= (record?.maxAttempts ?? QUEUE_ATTEMPTS_DEFAULT);
    const ops = isFinal ? this.#finish("failed", state) : this.#requeue(state, delayMs === 0 ? undefined : now + delayMs);
    // If the store is full, the attempt cannot be counted and the job is retried. The delay prevents a busy loop.
    const uncounted = (): Op[] => [keys.release(this.#slot, now + Math.max(delayMs, OUTAGE_RETRY_DELAY_MS))];
    if (!(await this.#commitOr(ops, uncounted))) return undefined;
    return isFinal ? "failed" : "retried";
  }

  /** Takes the job from a dead worker. Resolves with the error that it recorded, or undefined if another worker was first. */
  async stall(): Promise<EngineError | undefined> {
    const stalls = this.state.stalls + 1;
    const message = `its worker died or lost its lease (${stalls} times so far)`;
    const error = new EngineError("LOST", message, { resource: "job", name: this.id, token: this.token });
    const state = { ...this.state, stalls, errors: withError(this.state, toStoredError(error), this.#now()) };
    const isFinal = stalls > (this.record?.maxStalls ?? QUEUE_STALLS_MAX_DEFAULT);
    const ops = isFinal ? this.#finish("failed", state) : this.#requeue(state, undefined);
    return (await this.#commitOr(ops, () => [this.#context.queue.keys.release(this.#slot, undefined)])) ? error : undefined;
  }

  /** Requeues the job without counting its run. */
  release(): Promise<boolean> {
    return this.#commit([this.#context.queue.keys.release(this.#slot, undefined)]);
  }

  get #bytes(): number {
    return this.#data === undefined ? 0 : Buffer.byteLength(this.record === undefined ? this.#data.value : this.#data.text());
  }

  #now(): number {
    return Math.floor(this.#context.queue.scope.host.clock.wallNow());
  }

  #isOwned(): Comparison {
    return { key: this.#pointer, modRevision: this.token };
  }

  #finish(finished: FinishedState, { attemptsMade, stalls, errors, result }: StateRecord): Op[] {
    const { keys } = this.#context.queue;
    const finishedAt = this.#now();
    return [
      { delete: this.#pointer },
      { put: keys.state + this.id, value: JSON.stringify({ attemptsMade, stalls, errors, result, finished, finishedAt }) },
      { put: keys.finished(finished, finishedAt, this.id), value: "" },
    ];
  }

  /** Errors can be many times larger than their job, so a backlog that may not grow does not record new ones. */
  #requeue(state: StateRecord, dueAt: number | undefined): Op[] {
    const { queue } = this.#context;
    const store = (errors: StateRecord["errors"]): Op[] => [
      { put: queue.keys.state + this.id, value: JSON.stringify({ ...state, errors, dueAt }) },
    ];
    return [
      queue.keys.release(this.#slot, dueAt),
      { txn: { compare: isCrowded(queue, 0), success: store(this.state.errors), failure: store(state.errors) } },
    ];
  }

  async #commitOr(ops: readonly Op[], withoutSpace: () => readonly Op[], staged?: StagedWrites): Promise<boolean> {
    try {
      return await this.#commit(ops, staged);
    } catch (error) {
      if (!EngineError.is(error, "NO_SPACE")) throw error;
      return await this.#commit(withoutSpace(), staged);
    }
  }

  async #commit(ops: readonly Op[], staged?: StagedWrites): Promise<boolean> {
    const txn = {
      compare: [this.#isOwned(), ...(staged?.compare ?? [])],
      success: [...ops, ...(staged?.success ?? [])],
      failure: [{ get: this.#pointer }],
    } as const;
    const result = await this.#retry(() => this.#context.queue.scope.client.txn(txn));
    if (result.succeeded || result.results[0]?.modRevision !== this.token) return result.succeeded;
    throw new EngineError("REJECTED", "a comparison passed to stage() did not hold when the job completed", {
      reason: "comparison",
    });
  }

  async #retry<T>(call: () => Promise<T>): Promise<T> {
    const { queue, lost } = this.#context;
    for (;;) {
      try {
        return await call();
      } catch (error) {
        // A missing lease or a full backlog is not retried, because only the handler's own writes can cause either error.
        if (!isOutage(error) || isLeaseMissing(error) || isBacklogFull(error)) throw error;
      }
      await lost.sleep(queue.scope.host.clock, OUTAGE_RETRY_DELAY_MS);
      lost.throwIfCancelled();
    }
  }
}

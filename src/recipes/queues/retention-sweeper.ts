/** Removes finished jobs that exceed the queue's retention. Only the oldest worker runs the sweep. */
import type { KeyValue } from "../../client/kv.ts";
import type { Op } from "../../client/transaction.ts";
import { QUEUE_BATCH, QUEUE_PAGE_JOBS, QUEUE_RETENTION_INTERVAL_MS } from "../limits.ts";
import { splitTime, type FinishedState } from "./queue-keys.ts";
import type { WorkerSession } from "./worker-session.ts";

export class RetentionSweeper {
  readonly #session: WorkerSession;
  #finishEvents = 0;
  /** When the oldest finished job expires, by the wall clock. */
  #expiresAt = Number.POSITIVE_INFINITY;

  constructor(session: WorkerSession) {
    this.#session = session;
  }

  /** Returns the delay until the next step. */
  async step(): Promise<number> {
    const { view, clock, stopping } = this.#session;
    if (view.revision === 0 || !this.#isOldestWorker()) return Number.POSITIVE_INFINITY;
    const { finishEvents } = view;
    if (finishEvents === this.#finishEvents && clock.wallNow() < this.#expiresAt) return this.#expiresAt - clock.wallNow();
    this.#expiresAt = Math.min(await this.#trim("completed"), await this.#trim("failed"));
    this.#finishEvents = finishEvents;
    if (this.#expiresAt > 0) await stopping.sleep(clock, QUEUE_RETENTION_INTERVAL_MS);
    return 0;
  }

  /** A worker without a key counts as the oldest, since the store is then full. */
  #isOldestWorker(): boolean {
    const { view, id } = this.#session;
    const own = view.workers.get(id)?.createRevision ?? 0;
    for (const { concurrency, createRevision } of view.workers.values())
      if (concurrency > 0 && createRevision < own) return false;
    return true;
  }

  /** Removes up to a page of jobs. Returns when the next one expires, or 0 if more may have expired already. */
  async #trim(state: FinishedState): Promise<number> {
    const { queue, clock } = this.#session;
    const { client, host } = queue.scope;
    const prefix = queue.keys[state];
    const { maxCount, maxAgeMs } = queue.retention[state];
    const expiryOf = (kv: KeyValue | undefined): number =>
      kv === undefined ? Number.POSITIVE_INFINITY : splitTime(kv.key, prefix).time + maxAgeMs;
    const freshness = { minRevision: this.#session.view.revision };
    const head = await client.range({ prefix }, { ...freshness, limit: 1 });
    const now = clock.wallNow();
    const excess = Math.ceil(head.count - maxCount);
    if (excess <= 0 && expiryOf(head.kvs[0]) > now) return expiryOf(head.kvs[0]);
    const limit = expiryOf(head.kvs[0]) > now ? Math.min(excess + 1, QUEUE_PAGE_JOBS) : QUEUE_PAGE_JOBS;
    const { kvs, revision } = await client.range({ prefix }, { ...freshness, limit });
    const expired = kvs.filter((kv, at) => at < excess || expiryOf(kv) <= now);
    const maxJobs = Math.max(1, Math.floor((Math.min(QUEUE_BATCH.maxOps, host.maxTxnOps) - 1) / 2));
    const removals: Promise<void>[] = [];
    for (let at = 0; at < expired.length; at += maxJobs)
      removals.push(this.#remove(prefix, expired.slice(at, at + maxJobs), revision));
    await Promise.all(removals);
    return expired.length === kvs.length ? 0 : expiryOf(kvs[expired.length]);
  }

  /** Does nothing if one of the jobs has been retried or removed since `revision`, because its ID may be in use again. */
  async #remove(prefix: string, entries: readonly KeyValue[], revision: number): Promise<void> {
    const { keys, scope } = this.#session.queue;
    const range = { start: entries[0]!.key, end: `${entries.at(-1)!.key}\0` };
    const success: Op[] = [{ delete: range }];
    for (const entry of entries) {
      const id = splitTime(entry.key, prefix).rest;
      success.push({ delete: keys.data + id }, { delete: keys.state + id });
    }
    await scope.client.txn({ compare: [{ range, count: entries.length, modRevision: { lessThan: revision + 1 } }], success });
  }
}

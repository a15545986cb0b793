/**
 * A worker's copy of a queue's scheduling state, kept current by one watch. All workers see the same
 * sequence of states, so they can agree on who claims next without asking each other. Its size does
 * not depend on the backlog, which it only counts.
 */
import { EngineError } from "../../errors.ts";
import type { KeyValue } from "../../client/kv.ts";
import type { WatchBatch } from "../../client/watch.ts";
import type { Cancellation } from "../../host/cancellation.ts";
import { QUEUE_DUE_TIMES_MAX } from "../limits.ts";
import { textOf } from "./job-records.ts";
import { splitTime } from "./queue-keys.ts";
import type { QueueContext } from "./queue-options.ts";

export interface WorkerEntry {
  /** 0 while the worker is closing. */
  readonly concurrency: number;
  readonly createRevision: number;
  readonly modRevision: number;
}

export class QueueView {
  /** 0 while the view is loading. */
  revision = 0;
  isPaused = false;
  ready = 0;
  /** The number of claims in the rate limit's window. */
  rate = 0;
  /** Change counters, incremented for each claim and each finished run that the view observes. */
  claimEvents = 0;
  finishEvents = 0;
  /** Keyed by lease ID, in round-robin order. A worker moves to the back when it claims a job or regains capacity. */
  readonly workers: Map<string, WorkerEntry> = new Map();
  /** The owner of each active job, by the key of its pointer. */
  readonly active: Map<string, string> = new Map();
  /** The number of active jobs per owner. */
  readonly owned: Map<string, number> = new Map();
  readonly #queue: QueueContext;
  readonly #onKeyDeleted: (key: string, revision: number) => void;
  /** The first delayed pointers, in order. */
  #delayed: string[] = [];
  #hasMoreDelayed = false;

  constructor(queue: QueueContext, onKeyDeleted: (key: string, revision: number) => void) {
    this.#onKeyDeleted = onKeyDeleted;
    this.#queue = queue;
  }

  /** When the first delayed job is due, or Infinity. */
  get nextDueAt(): number {
    const [first] = this.#delayed;
    return first === undefined ? Number.POSITIVE_INFINITY : splitTime(first, this.#queue.keys.backlog).time;
  }

  /** Loads the view and follows changes. Resolves on cancellation, or when it must be loaded again. */
  async follow(cancellation: Cancellation, onChange: () => void): Promise<void> {
    const { scope, keys } = this.#queue;
    try {
      await this.#load();
      onChange();
      const watch = scope.client.watch({ prefix: keys.run }, { fromRevision: this.revision + 1, progressMs: 0 });
      await cancellation.consumeWatch(watch, (batch) => {
        if (batch.kind === "reset") return true;
        this.#apply(batch);
        onChange();
        return this.#hasMoreDelayed && this.#delayed.length === 0;
      });
    } catch (error) {
      if (!EngineError.is(error, "COMPACTED")) throw error;
    } finally {
      this.revision = 0;
    }
  }

  async #load(): Promise<void> {
    const { scope, keys } = this.#queue;
    const snapshot = await scope.client.txn({
      success: [
        { get: keys.paused },
        { range: { prefix: keys.ready }, limit: 1, keysOnly: true },
        { range: { prefix: keys.rate }, limit: 1, keysOnly: true },
        { range: keys.delayedRange, limit: QUEUE_DUE_TIMES_MAX, keysOnly: true },
        { range: { prefix: keys.workers }, sortBy: "modRevision" },
        { range: { prefix: keys.active } },
      ],
    });
    if (!snapshot.succeeded) return;
    const [paused, ready, rate, delayed, workers, active] = snapshot.results;
    this.isPaused = paused !== undefined;
    this.ready = ready.count;
    this.rate = rate.count;
    this.#delayed = delayed.kvs.map(({ key }) => key);
    this.#hasMoreDelayed = delayed.more;
    // After a reload, the remaining workers keep their order, so that it still matches other workers' views.
    const previous = new Map(this.workers);
    for (const map of [this.workers, this.active, this.owned]) map.clear();
    for (const kv of [...workers.kvs, ...active.kvs]) this.#onPut(kv, true);
    for (const id of new Set([...previous.keys(), ...this.workers.keys()])) this.#moveToBack(id);
    this.finishEvents++;
    this.revision = snapshot.revision;
  }

  #apply(batch: WatchBatch): void {
    if (batch.kind !== "events") return;
    for (const event of batch.events) {
      if (event.kind === "put") this.#onPut(event.kv, event.created);
      else this.#onDelete(event.key, batch.revision);
    }
    if (batch.more !== true) this.revision = batch.revision;
  }

  #onPut(kv: KeyValue, isNew: boolean): void {
    const { keys } = this.#queue;
    const { key } = kv;
    if (key.startsWith(keys.workers)) {
      const id = key.slice(keys.workers.length);
      this.workers.delete(id);
      this.workers.set(id, {
        concurrency: Number(textOf(kv)) || 0,
        createRevision: kv.createRevision,
        modRevision: kv.modRevision,
      });
    } else if (!isNew) return;
    else if (key.startsWith(keys.ready)) this.ready++;
    else if (key.startsWith(keys.active)) this.#onClaimed(key, textOf(kv));
    else if (key.startsWith(keys.backlog)) this.#onDelayed(key);
    else if (key.startsWith(keys.rate)) this.rate++;
    else if (key === keys.paused) this.isPaused = true;
  }

  #onDelete(key: string, revision: number): void {
    this.#onKeyDeleted(key, revision);
    const { keys } = this.#queue;
    if (key.startsWith(keys.ready)) this.ready--;
    else if (key.startsWith(keys.active)) this.#onFinished(key);
    else if (key.startsWith(keys.backlog)) {
      const at = this.#delayed.indexOf(key);
      if (at >= 0) this.#delayed.splice(at, 1);
    } else if (key.startsWith(keys.rate)) this.rate--;
    else if (key.startsWith(keys.workers)) this.workers.delete(key.slice(keys.workers.length));
    else if (key === keys.paused) this.isPaused = false;
  }

  #onClaimed(key: string, owner: string): void {
    this.active.set(key, owner);
    this.owned.set(owner, (this.owned.get(owner) ?? 0) + 1);
    this.claimEvents++;
    this.#moveToBack(owner);
  }

  #onFinished(key: string): void {
    const owner = this.active.get(key);
    if (owner === undefined) return;
    const owned = this.owned.get(owner)!;
    this.active.delete(key);
    if (owned === 1) this.owned.delete(owner);
    else this.owned.set(owner, owned - 1);
    this.finishEvents++;
    // A worker that regains capacity must not overtake workers whose claims are already in flight.
    if (owned === this.workers.get(owner)?.concurrency) this.#moveToBack(owner);
  }

  #onDelayed(key: string): void {
    const delayed = this.#delayed;
    const at = delayed.findLastIndex((other) => other < key) + 1;
    if (at === delayed.length && this.#hasMoreDelayed) return;
    delayed.splice(at, 0, key);
    if (delayed.length <= QUEUE_DUE_TIMES_MAX) return;
    delayed.pop();
    this.#hasMoreDelayed = true;
  }

  #moveToBack(id: string): void {
    const worker = this.workers.get(id);
    if (worker !== undefined && this.workers.delete(id)) this.workers.set(id, worker);
  }

  /** Returns the number of workers ahead of this one. An unregistered worker comes last. */
  positionOf(id: string): number {
    const position = [...this.workers.keys()].indexOf(id);
    return position < 0 ? this.workers.size : position;
  }
}

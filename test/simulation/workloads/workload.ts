/**
 * The applications of a simulated cluster: clients on each node that write, read and watch a few
 * keys. Every call and response is recorded for the checkers. Each value is unique, so it
 * identifies the write that produced it.
 */
import type { Client } from "../../../src/client/client.ts";
import type { KeyValue } from "../../../src/client/kv.ts";
import type { Watch, WatchBatch } from "../../../src/client/watch.ts";
import { EngineError } from "../../../src/errors.ts";
import type { Operation, OperationBody, ReadValue } from "../checkers/history.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import type { SimScheduler } from "../../../src/testing/simulated/sim-scheduler.ts";
import type { WatchedBatch, WatchRecord } from "../checkers/watch-checker.ts";
import type { FaultyProcess } from "../../../src/testing/test/faulty-process.ts";

export interface WorkloadOptions {
  readonly clientsPerNode: number;
  /** Mean delay between a response and the same client's next call. */
  readonly thinkMs: number;
  readonly keys: number;
  /** Fractions of all calls. The rest are reads. */
  readonly writeShare: number;
  readonly ttlShare: number;
  readonly leaseReadShare: number;
  readonly eventualReadShare: number;
  /** Fraction of values that are padded to as much as twice `bigBytes` bytes. */
  readonly bigShare: number;
  readonly bigBytes: number;
  readonly timeoutMs: number;
  readonly watchesPerNode: number;
}

/** The prefix of keys that can expire. The per-key linearizability check skips them. */
export const TTL_PREFIX = "ttl/";
const KEY_PREFIX = "key/";
const WATCHED_PREFIXES: readonly string[] = [KEY_PREFIX, KEY_PREFIX, TTL_PREFIX, `${KEY_PREFIX}1`];

/** The node with which clients are colocated. */
export interface WorkloadNode {
  readonly name: string;
  readonly boot: number;
  readonly process: FaultyProcess;
  readonly client: Client;
}

export interface WorkloadCounts {
  calls: number;
  succeeded: number;
  unknown: number;
  rejected: number;
  watched: number;
}

export class Workload {
  readonly operations: Operation[] = [];
  readonly watches: WatchRecord[] = [];
  readonly counts: WorkloadCounts = { calls: 0, succeeded: 0, unknown: 0, rejected: 0, watched: 0 };
  /** Errors that no client should ever see. The first one ends the simulation. */
  readonly unexpected: Error[] = [];
  readonly #scheduler: SimScheduler;
  readonly #random: SimRandom;
  readonly #options: WorkloadOptions;
  readonly #revision: () => number;
  #stopped = false;
  #clients = 0;
  #values = 0;

  constructor(options: {
    readonly scheduler: SimScheduler;
    readonly random: SimRandom;
    readonly workload: WorkloadOptions;
    readonly revision: () => number;
  }) {
    this.#scheduler = options.scheduler;
    this.#random = options.random;
    this.#options = options.workload;
    this.#revision = options.revision;
  }

  /** Starts clients and watches in a node's process. They run as long as it lives. */
  attach(node: WorkloadNode): void {
    for (let count = 0; count < this.#options.clientsPerNode; count++)
      new WorkloadClient(this, node, `c${++this.#clients}`).start();
    for (let count = 0; count < this.#options.watchesPerNode; count++) this.watch(node, this.#random, WATCHED_PREFIXES);
  }

  /** Stops new calls. Calls in flight continue. */
  stop(): void {
    this.#stopped = true;
  }

  get isStopped(): boolean {
    return this.#stopped;
  }

  get random(): SimRandom {
    return this.#random;
  }

  get options(): WorkloadOptions {
    return this.#options;
  }

  now(): number {
    return this.#scheduler.now;
  }

  uniqueValue(client: string): string {
    const value = `${client}-${++this.#values}`;
    const { bigShare, bigBytes } = this.#options;
    return bigShare > 0 && this.#random.chance(bigShare) ? value.padEnd(this.#random.below(2 * bigBytes), ".") : value;
  }

  /** Records a call and, when it arrives, its response. */
  async record(operation: Operation, call: () => Promise<number | undefined>): Promise<void> {
    this.counts.calls++;
    this.operations.push(operation);
    try {
      const revision = await call();
      operation.revision = revision;
      operation.outcome = "ok";
      operation.end = this.#scheduler.now;
      this.counts.succeeded++;
    } catch (error) {
      operation.error = EngineError.is(error) ? error.code : String(error);
      if (!EngineError.is(error)) {
        this.unexpected.push(error instanceof Error ? error : new Error(String(error)));
      } else if (error.code === "INVALID_ARGUMENT" || error.code === "INTERNAL") {
        this.unexpected.push(error);
      } else if (!error.mayHaveApplied) {
        if (EngineError.is(error, "COMPACTED"))
          operation.reported = { code: error.code, revision: error.details.compactRevision };
        if (EngineError.is(error, "FUTURE_REVISION"))
          operation.reported = { code: error.code, revision: error.details.currentRevision };
        operation.outcome = "rejected";
        operation.end = this.#scheduler.now;
        this.counts.rejected++;
        return;
      }
      this.counts.unknown++;
    }
  }

  /** Watches one of the prefixes until the process exits. */
  watch(node: WorkloadNode, random: SimRandom, prefixes: readonly string[]): void {
    const startsInPast = random.chance(0.5);
    const fromRevision = 2 + random.below(Math.max(1, this.#revision()));
    const record: WatchRecord = {
      watcher: `w${this.watches.length + 1}`,
      node: `${node.name}#${node.boot}`,
      prefix: random.pick(prefixes),
      fromRevision: 0,
      prevKv: random.chance(0.5),
      only: random.chance(0.2) ? random.pick(["puts", "deletes"] as const) : undefined,
      ifCompacted: random.chance(0.5) ? "reset" : "throw",
      initial: !startsInPast && random.chance(0.3),
      batches: [],
      compactRevision: undefined,
      isLive: true,
    };
    const { initial } = record;
    this.watches.push(record);
    const watch = node.client.watch(
      { prefix: record.prefix },
      {
        ...(startsInPast ? { fromRevision } : {}),
        ...(initial ? { initial } : {}),
        ...(record.only === undefined ? {} : { only: record.only }),
        prevKv: record.prevKv,
        ifCompacted: record.ifCompacted,
        progressMs: random.pick([0, 500, 3_000]),
      },
    );
    node.process.onKill(() => {
      record.isLive = false;
    });
    // Some readers are slow, to put backpressure on the node.
    const slowMs = random.chance(0.3) ? random.below(200) : 0;
    this.#consume(record, watch, startsInPast ? fromRevision : undefined, slowMs, node.process).catch((error: unknown) => {
      record.isLive = false;
      if (EngineError.is(error, "COMPACTED")) record.compactRevision = error.details.compactRevision;
      else if (!EngineError.is(error) || error.code === "INTERNAL" || error.code === "INVALID_ARGUMENT")
        this.unexpected.push(error as Error);
    });
  }

  async #consume(
    record: WatchRecord,
    watch: Watch,
    fromRevision: number | undefined,
    slowMs: number,
    process: FaultyProcess,
  ): Promise<void> {
    const ready = await watch.ready();
    record.fromRevision = fromRevision ?? ready.revision + 1;
    for await (const batch of watch) {
      this.counts.watched++;
      record.batches.push(watchedBatch(batch));
      // The node may have more events pending for this watch at this point.
      if (slowMs > 0 && record.batches.length % 4 === 0) await watch.requestProgress();
      if (slowMs > 0 && !this.#stopped)
        await new Promise<void>((resolve) => void process.applicationClock.setTimer(slowMs, resolve));
    }
    // These watches are never closed, so one that ends without an error was ended by its node.
    record.isLive = false;
  }
}

/** Converts a watch batch to the checkers' representation. */
export function watchedBatch(batch: WatchBatch): WatchedBatch {
  if (batch.kind === "progress") return { kind: "progress", revision: batch.revision };
  if (batch.kind === "reset") {
    const { revision, kvs, reason } = batch;
    return { kind: "reset", revision, values: kvs.map((kv) => readValue(kv.key, kv)), reason };
  }
  return {
    kind: "events",
    revision: batch.revision,
    more: batch.more === true,
    events: batch.events.map((event) =>
      event.kind === "put"
        ? {
            kind: "put",
            key: event.kv.key,
            value: event.kv.text(),
            created: event.created,
            cause: undefined,
            prevValue: event.prevKv?.text(),
          }
        : { kind: "delete", key: event.key, value: "", created: false, cause: event.cause, prevValue: event.prevKv?.text() },
    ),
  };
}

/**
 * Converts a key-value pair to the checkers' representation. A missing key has an undefined value
 * and zeros.
 */
export function readValue(key: string, kv: KeyValue | undefined): ReadValue {
  if (kv === undefined) return { key, value: undefined, modRevision: 0, createRevision: 0, version: 0 };
  return { key: kv.key, value: kv.text(), modRevision: kv.modRevision, createRevision: kv.createRevision, version: kv.version };
}

/** A client that makes sequential calls, with pauses in between. */
class WorkloadClient {
  readonly #workload: Workload;
  readonly #name: string;
  readonly #node: string;
  readonly #process: FaultyProcess;
  readonly #client: Client;
  readonly #lastSeen = new Map<string, string | undefined>();

  constructor(workload: Workload, node: WorkloadNode, name: string) {
    this.#workload = workload;
    this.#name = `${name}@${node.name}`;
    this.#node = `${node.name}#${node.boot}`;
    this.#process = node.process;
    this.#client = node.client;
  }

  start(): void {
    const { random, options } = this.#workload;
    const pauseMs = -Math.log(1 - random.fraction()) * options.thinkMs;
    this.#process.applicationClock.setTimer(pauseMs, () => {
      if (this.#workload.isStopped) return;
      this.#call().then(
        () => this.start(),
        (error: unknown) => this.#workload.unexpected.push(error as Error),
      );
    });
  }

  #operation(body: OperationBody, consistency: Operation["consistency"] = "linearizable"): Operation {
    return {
      client: this.#name,
      node: this.#node,
      call: this.#workload.now(),
      body,
      consistency,
      outcome: "unknown",
      end: Number.POSITIVE_INFINITY,
      revision: undefined,
    };
  }

  #call(): Promise<void> {
    const { random, options } = this.#workload;
    if (random.chance(options.writeShare)) return this.#write();
    return this.#read();
  }

  #write(): Promise<void> {
    const { random, options } = this.#workload;
    const { timeoutMs } = options;
    const number = random.below(options.keys);
    // Sometimes a put without a TTL overwrites a key that has one.
    if (random.chance(options.ttlShare))
      return this.#put(`${TTL_PREFIX}${number}`, random.chance(0.8) ? 50 + random.below(3_000) : undefined);
    const key = `${KEY_PREFIX}${number}`;
    const choice = random.fraction();
    if (choice < 0.55) return this.#put(key, undefined);
    if (choice < 0.7) {
      const body: OperationBody & { readonly kind: "delete" } = { kind: "delete", key };
      return this.#workload.record(this.#operation(body), async () => {
        const { deleted, revision } = await this.#client.delete(key, { timeoutMs });
        body.deleted = deleted;
        this.#lastSeen.set(key, undefined);
        return revision;
      });
    }
    const value = this.#workload.uniqueValue(this.#name);
    const expected = this.#lastSeen.get(key);
    const body: OperationBody & { readonly kind: "compareAndSwap" } = { kind: "compareAndSwap", key, expected, value };
    return this.#workload.record(this.#operation(body), async () => {
      body.swapped = await this.#client.compareAndSwap(key, expected, value, { timeoutMs });
      if (body.swapped) this.#lastSeen.set(key, value);
      return undefined;
    });
  }

  #put(key: string, ttlMs: number | undefined): Promise<void> {
    const value = this.#workload.uniqueValue(this.#name);
    const { timeoutMs } = this.#workload.options;
    return this.#workload.record(this.#operation({ kind: "put", key, value, ttlMs }), async () => {
      const { revision } = await this.#client.put(key, value, ttlMs === undefined ? { timeoutMs } : { timeoutMs, ttlMs });
      this.#lastSeen.set(key, value);
      return revision;
    });
  }

  #read(): Promise<void> {
    const { random, options } = this.#workload;
    const { timeoutMs } = options;
    const roll = random.fraction();
    const consistency =
      roll < options.leaseReadShare
        ? "lease"
        : roll < options.leaseReadShare + options.eventualReadShare
          ? "eventual"
          : "linearizable";
    const choice = random.fraction();
    if (choice < 0.15) {
      const prefix = random.pick([KEY_PREFIX, TTL_PREFIX, `${KEY_PREFIX}1`]);
      const limit = random.chance(0.5) ? 0 : 1 + random.below(3);
      const body: OperationBody & { readonly kind: "range" } = { kind: "range", prefix, limit };
      return this.#workload.record(this.#operation(body, consistency), async () => {
        const result = await this.#client.range(
          { prefix },
          limit === 0 ? { consistency, timeoutMs } : { consistency, timeoutMs, limit },
        );
        body.values = result.kvs.map((kv) => readValue(kv.key, kv));
        body.count = result.count;
        return result.revision;
      });
    }
    const keyCount = choice < 0.3 ? 2 + random.below(3) : 1;
    const keys = Array.from(
      { length: keyCount },
      () => (random.chance(0.1) ? TTL_PREFIX : KEY_PREFIX) + String(random.below(options.keys)),
    );
    const body: OperationBody & { readonly kind: "get" } = { kind: "get", keys };
    return this.#workload.record(this.#operation(body, consistency), async () => {
      const [first] = keys;
      const kvs =
        keys.length === 1 && first !== undefined
          ? [await this.#client.get(first, { consistency, timeoutMs })]
          : await this.#client.getMany(keys, { consistency, timeoutMs });
      body.values = keys.map((key, i) => readValue(key, kvs[i]));
      for (const [i, key] of keys.entries()) this.#lastSeen.set(key, kvs[i]?.text());
      return undefined;
    });
  }
}

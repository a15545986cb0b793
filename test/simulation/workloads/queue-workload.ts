/**
 * Producers and workers that use only queues, so that the revision never changes. One queue is drained by the workers.
 * The other has none, so its jobs must stay until they are removed.
 */
import type { Client } from "../../../src/client/client.ts";
import type { KvMachine } from "../../../src/core/kv/machine/machine.ts";
import { SnapshotFault, SnapshotRestorer } from "../../../src/core/kv/snapshots/snapshot-restorer.ts";
import { readSnapshot } from "../../../src/core/kv/snapshots/snapshot-serializer.ts";
import { createTable } from "../../../src/core/kv/table/packed-table.ts";
import { NO_LIST } from "../../../src/core/kv/unversioned/record-format.ts";
import { recordsOf, type UnversionedStore } from "../../../src/core/kv/unversioned/unversioned-store.ts";
import { EngineError } from "../../../src/errors.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import { CheckFailure } from "../checkers/history.ts";
import type { FaultyProcess } from "../../../src/testing/test/faulty-process.ts";

interface JobData {
  /** The highest token that any handler had seen when the job was added. */
  readonly floor: number;
  readonly padding: string;
}

export class QueueWorkload {
  /** When each job was acknowledged, unless its removal has been requested. */
  readonly acknowledged: Map<string, number> = new Map();
  /** Suspends the producers. */
  isIdle = false;
  readonly #random: SimRandom;
  readonly #now: () => number;
  readonly #ran = new Set<string>();
  readonly #removed = new Set<string>();
  readonly #tokens = new Set<number>();
  #highestToken = 0;
  #count = 0;
  #violation: Error | undefined;

  constructor(random: SimRandom, now: () => number) {
    this.#random = random;
    this.#now = now;
  }

  /** The acknowledged jobs that should have run, and have not. */
  get pending(): readonly string[] {
    return [...this.acknowledged.keys()].filter((id) => id.startsWith("run") && !this.#ran.has(id));
  }

  throwIfViolated(): void {
    if (this.#violation !== undefined) throw this.#violation;
  }

  /** Allows the jobs that were acknowledged after this time to be lost, and removals to be undone. */
  forgetAfter(timeMs: number): void {
    for (const [id, atMs] of this.acknowledged) if (atMs > timeMs) this.acknowledged.delete(id);
    this.#removed.clear();
  }

  /** Runs a producer and a worker until the process ends or the client closes. */
  attach(process: FaultyProcess, client: Client): void {
    const sleep = (maxMs: number): Promise<void> =>
      new Promise((resolve) => process.applicationClock.setTimer(this.#random.between(1, maxMs), resolve));
    const run = async (): Promise<void> => {
      const options = {
        keepCompleted: { maxCount: 10 },
        defaults: { maxAttempts: 100, maxStalls: 100, backoff: { delayMs: 20, factor: 1 } },
      };
      const [drained, parked] = [client.queue<JobData>("run", options), client.queue<JobData>("parked")];
      drained.work({ concurrency: 4, leaseTtlMs: 2_000, onError: () => {} }, async ({ id, data }, { token }) => {
        this.#onToken(token, data.floor);
        await sleep(60);
        // A job stores its stack trace, whose paths would make the run depend on the checkout.
        if (this.#random.chance(0.1)) throw Object.assign(new Error("try again"), { stack: "Error: try again\n    at handler" });
        this.#ran.add(id);
      });
      const step = async (): Promise<void> => {
        const kept = [...this.acknowledged.keys()].filter((id) => id.startsWith("parked"));
        if (kept.length > 12) {
          const id = this.#random.pick(kept);
          this.acknowledged.delete(id);
          await parked.remove(id);
          this.#removed.add(id);
          return;
        }
        if (kept.length > 0 && this.#random.chance(0.1)) {
          // The payload moves into a record of its own, or out of one.
          const id = this.#random.pick(kept);
          await parked.cancel(id);
          await parked.retry(id, { data: { floor: 0, padding: "y".repeat(this.#random.pick([20, 1_500])) } });
          return;
        }
        const queue = this.#random.chance(0.3) ? parked : drained;
        const id = `${queue.name}-${++this.#count}`;
        const data = { floor: this.#highestToken, padding: "x".repeat(this.#random.chance(0.1) ? 1_500 : 20) };
        await queue.add(data, {
          id,
          priority: this.#random.below(3),
          group: [undefined, "a", "b"][this.#count % 3],
          delayMs: this.#random.chance(0.2) ? this.#random.below(500) : 0,
        });
        this.acknowledged.set(id, this.#now());
      };
      for (let isOpen = true; isOpen; await sleep(200))
        if (!this.isIdle)
          await step().catch((error: Error) => {
            if (!EngineError.is(error)) throw error;
            isOpen = !EngineError.is(error, "CLOSED");
          });
    };
    process.deliver(() => void run().catch((error: Error) => EngineError.is(error, "CLOSED") || (this.#violation ??= error)));
  }

  /** Throws unless the state has every parked job and no removed one, and an index that equals a rebuilt one. */
  check(kv: KvMachine): void {
    const { unversioned } = kv;
    const keys = [...recordsOf(unversioned)].flatMap((ref) =>
      ref === 0 ? [] : [Buffer.from(unversioned.key(ref)).toString("latin1")],
    );
    const stored = new Set(keys.map((key) => /parked-\d+$/.exec(key)?.[0]));
    const lost = [...this.acknowledged.keys()].find((id) => id.startsWith("parked") && !stored.has(id));
    if (lost !== undefined) throw new CheckFailure("jobs", `the acknowledged job ${lost} was lost`);
    const revived = [...this.#removed].find((id) => stored.has(id));
    if (revived !== undefined) throw new CheckFailure("jobs", `the removed job ${revived} is back`);
    if (describeLists(unversioned) !== describeLists(rebuild(kv).unversioned))
      throw new CheckFailure("jobs", "the lists that a snapshot rebuilds differ from the live ones");
  }

  #onToken(token: number, floor: number): void {
    if (this.#tokens.has(token) || token <= floor)
      this.#violation ??= new CheckFailure("job tokens", `token ${token} was issued twice, or after token ${floor}`);
    this.#tokens.add(token);
    this.#highestToken = Math.max(this.#highestToken, token);
  }
}

function rebuild(kv: KvMachine): KvMachine {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const snapshot = readSnapshot(kv);
  for (let slice = snapshot.read(65_536); slice !== undefined; slice = snapshot.read(65_536)) restorer.write(slice);
  const rebuilt = restorer.finish({ index: kv.appliedIndex, term: 1 });
  if (rebuilt instanceof SnapshotFault) throw new CheckFailure("jobs", `a snapshot cannot be loaded: ${rebuilt.reason}`);
  return rebuilt;
}

/** Describes each list as its index has it. */
function describeLists(store: UnversionedStore): string {
  const lists = new Set([...recordsOf(store)].map((ref) => (ref === 0 ? NO_LIST : store.header(ref).list)));
  const lines = [String(store.bytes)];
  for (const list of lists) {
    if (list === NO_LIST) continue;
    lines.push(`${list}: ${store.countOf(list)} records of ${store.bytesOf(list)} bytes`);
    for (let ref = store.seek(list); ref !== 0; ref = store.seek(list, store.header(ref).rank, store.header(ref).tiebreak + 1))
      lines.push(store.key(ref).join());
  }
  return lines.join("\n");
}

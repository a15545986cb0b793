/**
 * Checks that SharedTableReader.get() is linearizable during each structural change of a table: it
 * returns the key's state at a revision that was the published one at some time during the read.
 */
import assert from "node:assert/strict";
import { hashKey } from "../key-hash.ts";
import {
  CONTROL_DEPTH,
  CONTROL_DIRECTORY,
  HASH_BITS,
  SEGMENT_SLOTS,
  SEGMENT_SLOTS_LOG2,
  SEGMENTS_LOG2,
  SLAB_BYTES,
  type SharedTableGrowth,
} from "../layout.ts";
import { createTable, type PackedTable } from "../packed-table.ts";
import { SharedTableReader, type SharedHit } from "../shared-reader.ts";
import { RecordedMemory } from "./recorded-memory.ts";

const hashSeed = { low: 1, high: 2 };
const FULL_SEGMENT = (SEGMENT_SLOTS * 3) / 4;
const LARGE_BYTES = SLAB_BYTES / 4 + 1;
const LEASE = "00000001000000ff";

const encodeKey = (key: number): Uint8Array => Buffer.from([key, key >>> 8, key >>> 16]);
const hashOf = (key: number): number => hashKey(encodeKey(key), 0, 3, hashSeed.low, hashSeed.high);
const firstSlotOf = (key: number): number => hashOf(key) >>> (HASH_BITS - SEGMENT_SLOTS_LOG2);

function findKey(matches: (key: number) => boolean, from = 0): number {
  let key = from;
  while (!matches(key)) key++;
  return key;
}

/** One key for each of the directory's first four entries. */
const SPREAD_KEYS = [0, 1, 2, 3].map((entry) => findKey((key) => (hashOf(key) & 3) === entry));

/** Values are zero except at both ends, which keeps the number of executions small. */
function describeHit(hit: SharedHit | undefined): string {
  return hit === undefined ? "absent" : JSON.stringify({ ...hit, value: [hit.value.length, hit.value[0], hit.value.at(-1)] });
}

/** Writes to a table, and keeps what a reader may see. */
class Writer {
  readonly memory: RecordedMemory = new RecordedMemory();
  readonly table: PackedTable;
  readonly growths: { readonly time: number; readonly growth: SharedTableGrowth }[] = [];
  /** The state of each read key at each published revision. */
  readonly states: { readonly time: number; readonly hits: readonly string[] }[] = [];
  readKeys: readonly number[] = [];
  revision = 1;
  readonly #live = new Map<number, SharedHit>();
  readonly #control: Uint32Array;

  constructor() {
    this.table = this.memory.intercept(() => createTable({ hashSeed }));
    this.#control = new Uint32Array(this.table.share().control);
    for (const growth of this.table.share().buffers) this.growths.push({ time: 0, growth });
    this.table.onSharedGrowth((growth) => this.growths.push({ time: this.memory.time, growth }));
  }

  get depth(): number {
    return this.#control[CONTROL_DEPTH]!;
  }

  segmentOf(key: number): number {
    return this.#control[CONTROL_DIRECTORY + (hashOf(key) & ((1 << this.depth) - 1))]!;
  }

  /** From now on, these keys are being read. */
  startReads(...keys: number[]): this {
    this.readKeys = keys;
    this.publish();
    this.memory.startRecording();
    return this;
  }

  put(key: number, bytes = 5, lease?: string): this {
    const revision = ++this.revision;
    const value = Buffer.alloc(bytes)
      .fill(revision, 0, 1)
      .fill(revision, bytes - 1);
    this.table.put(encodeKey(key), value, revision, lease);
    const { createRevision = revision, version = 0 } = this.#live.get(key) ?? {};
    this.#live.set(key, { createRevision, modRevision: revision, version: version + 1, lease, value });
    return this;
  }

  delete(key: number): this {
    this.table.delete(this.table.find(encodeKey(key)), ++this.revision, "request");
    this.#live.delete(key);
    return this;
  }

  publish(): this {
    this.table.publish(this.revision);
    this.states.push({ time: this.memory.time, hits: this.readKeys.map((key) => describeHit(this.#live.get(key))) });
    return this;
  }

  /** Publishes, and frees all history. */
  compact(): this {
    this.publish().table.compact(this.revision, Number.POSITIVE_INFINITY);
    return this;
  }

  /** Adds keys until the condition holds. */
  growUntil(isDone: () => boolean): this {
    for (let key = 0; !isDone(); key++) if (!this.#live.has(key)) this.put(key);
    return this;
  }
}

const SCENARIOS: Record<string, (writer: Writer) => void> = {
  "the directory doubles and a segment splits": (writer) => {
    writer.growUntil(() => writer.table.keys === FULL_SEGMENT);
    assert.equal(writer.depth, 0);
    writer
      .startReads(...SPREAD_KEYS, FULL_SEGMENT)
      .put(FULL_SEGMENT)
      .publish();
    assert.equal(writer.depth, 1);
  },
  "segments split again, into the memory of replaced ones": (writer) => {
    writer.growUntil(() => writer.table.keys === FULL_SEGMENT).startReads(...SPREAD_KEYS);
    writer.growUntil(() => new Set(SPREAD_KEYS.map((key) => writer.segmentOf(key))).size === 4).publish();
    assert.ok(
      SPREAD_KEYS.some((key) => writer.segmentOf(key) === 0),
      "the first segment is reused",
    );
  },
  "a segment is copied without its tombstones": (writer) => {
    // Removing a run of adjacent slots from its start leaves a tombstone in each.
    const keys = Array.from({ length: FULL_SEGMENT }, (_, slot) => findKey((key) => firstSlotOf(key) === slot));
    for (const key of keys) writer.put(key);
    for (const key of keys.slice(0, -1)) writer.delete(key);
    writer.compact().startReads(keys[0]!, keys[1]!, keys.at(-1)!).put(keys[0]!).publish();
    assert.deepEqual([writer.depth, writer.segmentOf(0)], [0, 1]);
  },
  "the index gets another buffer": (writer) => {
    writer.growUntil(() => writer.table.keys === (FULL_SEGMENT << SEGMENTS_LOG2) / 2).startReads(...SPREAD_KEYS);
    assert.ok(!writer.growths.some(({ growth }) => growth.kind === "index" && growth.number > 0));
    writer.growUntil(() => SPREAD_KEYS.some((key) => writer.segmentOf(key) >>> SEGMENTS_LOG2 > 0)).publish();
  },
  "colliding keys are removed, and their slots reused": (writer) => {
    const second = findKey((key) => firstSlotOf(key) === firstSlotOf(0), 1);
    const third = findKey((key) => firstSlotOf(key) === firstSlotOf(0), second + 1);
    writer.put(0).put(second).startReads(0, second, third);
    writer.delete(0).compact().put(third).publish().delete(second).compact().put(0).publish();
  },
  "an overwritten record is compacted and reused": (writer) => {
    writer.put(0).put(1).startReads(0, 1).put(0).compact().put(1).put(0, 5, LEASE).compact().put(0).publish();
  },
  "a tombstone below a newer record is compacted": (writer) => {
    writer.put(0).startReads(0).delete(0).put(0).compact().put(1).delete(0).publish().put(0).compact();
  },
  "a slab is added, and reused for another size class": (writer) => {
    writer
      .put(0)
      .startReads(0, 1)
      .put(0, SLAB_BYTES - 64)
      .publish()
      .put(0)
      .compact();
    const { memoryBytes } = writer.table;
    writer.put(1, 40).put(0, 40).publish();
    assert.equal(writer.table.memoryBytes, memoryBytes);
  },
  "a slab is dropped, and its number reused": (writer) => {
    // The pool gives up this slab for one of another size.
    writer
      .put(1, 5 * SLAB_BYTES)
      .put(0)
      .startReads(0)
      .put(1)
      .compact()
      .put(0, LARGE_BYTES)
      .publish();
    const [dropped, added] = writer.growths.slice(-2).map(({ growth }) => growth);
    assert.ok(dropped!.buffer === undefined && dropped!.number === added!.number);
  },
  "the revision passes 32 bits": (writer) => {
    writer.revision = 2 ** 32 - 3;
    writer.put(0).startReads(0).put(0).publish().put(0).publish().put(0);
  },
};

export const SCENARIO_NAMES: readonly string[] = Object.keys(SCENARIOS);

/** Throws on the first wrong read. Returns the number of executions. */
export function simulate(scenario: string, maxRaces: number): number {
  const writer = new Writer();
  const { memory, states, growths } = writer;
  const stateAt = (time: number): number => states.findLastIndex((state) => state.time <= time);
  let executions = 0;
  const explore = (reader: SharedTableReader, start: number, mayRetry: boolean): void => {
    for (const [position, key] of writer.readKeys.entries())
      memory.explore(start, maxRaces, () => {
        executions++;
        const hit = reader.get(encodeKey(key));
        if (hit === "retry") return assert.ok(mayRetry, "an undisturbed read must succeed");
        const allowed = states.slice(stateAt(start), stateAt(memory.time) + 1).map(({ hits }) => hits[position]!);
        if (!allowed.includes(describeHit(hit)))
          assert.fail(`key ${key} read as ${describeHit(hit)}, not ${allowed.join(" or ")}`);
      });
  };
  memory.intercept(() => {
    SCENARIOS[scenario]!(writer);
    const end = memory.time;
    const reader = new SharedTableReader({ ...writer.table.share(), buffers: [] });
    // Notifications may be delayed for any time, but one that has arrived synchronizes the reader.
    for (const [position, { time, growth }] of growths.entries()) {
      reader.add(growth);
      if (growths[position + 1]?.time === 0) continue;
      for (const start of new Set(states.map((state) => Math.max(time, state.time)))) explore(reader, start, true);
    }
    explore(reader, end, false);
  });
  return executions;
}

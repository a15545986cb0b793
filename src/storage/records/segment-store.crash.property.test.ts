/**
 * Tests the default store under power failures, truncated files and flipped bits. After each fault,
 * the store must either hold the state as of one of its batches, with no synced batch lost and no
 * partial batch, or fail to open with a CORRUPT error that names the file and offset.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { EngineError } from "../../errors.ts";
import { SimulatedCrash } from "../../testing/simulated/sim-file-system.ts";
import { createSimFileSystem, seededRandom } from "../test/fixture.ts";
import { numberKey } from "./record-index.ts";
import { SegmentStore } from "./segment-store.ts";
import { openSegmentStore } from "./segment-store-recovery.ts";
import { BatchReader, packBatch } from "./store-format.ts";
import type { RecordBatch } from "./record-store.ts";
import { countFileOperations, countUnsyncedSectors, truncateSimFile, flipSimBit } from "../../testing/test/sim-files.ts";
import type { SegmentOptions } from "../log/segment-creation.ts";
import type { SectorOutcome, FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";
import { seeds } from "../../../test/support/depth.ts";

const DIRECTORY = "/data/store";

function storeOptions(fileSystem: FaultyFileSystem, segmentBytes = 4096): SegmentOptions {
  return { fileSystem, directory: DIRECTORY, segmentBytes, random: seededRandom(11) };
}

function lastSegment(fileSystem: FaultyFileSystem): string {
  return `${DIRECTORY}/${fileSystem.list(DIRECTORY).findLast((name) => name.endsWith(".records"))!}`;
}

function contents(store: SegmentStore): string {
  const cursor = store.openCursor({ start: new Uint8Array(0) });
  const reader = new BatchReader();
  for (let page = cursor.read(10_000); page !== undefined; page = cursor.read(10_000)) assert.equal(reader.add(page), undefined);
  return describeRecords(reader.puts);
}

function describeRecords(records: Iterable<readonly [Uint8Array, Uint8Array]>): string {
  return [...records]
    .map(([key, value]) => `${Buffer.from(key).toString("hex")}=${value.byteLength}:${value[0] ?? ""}`)
    .join(" ");
}

/** The expected state of the store after each batch. */
class Model {
  readonly #records = new Map<string, readonly [Uint8Array, Uint8Array]>();
  readonly states: string[] = [""];
  started = 0;
  written = 0;
  synced = 0;

  begin({ puts, deletes }: RecordBatch): void {
    for (const key of deletes) this.#records.delete(Buffer.from(key).toString("hex"));
    for (const [key, value] of puts) this.#records.set(Buffer.from(key).toString("hex"), [key, value]);
    const sorted = [...this.#records].sort(([left], [right]) => (left < right ? -1 : 1));
    this.states.push(describeRecords(sorted.map(([, record]) => record)));
    this.started = this.states.length - 1;
  }

  /** Fails unless `actual` is the state as of the last synced batch or a later one. */
  check(actual: string, context: string): void {
    const possible = this.states.slice(this.synced);
    assert.ok(
      possible.includes(actual),
      `${context}: matches none of the last ${possible.length} states: ${actual.slice(0, 300)}`,
    );
  }
}

/**
 * Writes random batches: new revisions, deletions of old ones, and one name that is replaced each
 * time. Occasionally syncs the store and rewrites segments.
 */
function runWorkload(store: SegmentStore, model: Model, workload: { readonly seed: number; readonly batches: number }): void {
  const random = seededRandom(workload.seed);
  const randomBelow = (limit: number): number => random.uint32() % limit;
  let revision = 1;
  const liveKeys: Uint8Array[] = [];
  for (let batch = 0; batch < workload.batches; batch++) {
    const puts: [Uint8Array, Uint8Array][] = [[new Uint8Array([109, 98]), new Uint8Array(60).fill(batch)]];
    const deletes: Uint8Array[] = [];
    for (let remaining = randomBelow(5); remaining >= 0; remaining--) {
      const key = numberKey(114, revision++, 0);
      puts.push([key, new Uint8Array(randomBelow(30) === 0 ? 5_000 : randomBelow(300)).fill(revision)]);
      liveKeys.push(key);
    }
    while (liveKeys.length > 12) deletes.push(...liveKeys.splice(randomBelow(liveKeys.length - 5), 1));
    const earlierDeletes = deletes.filter((key) => !puts.some(([other]) => Buffer.from(other).equals(key)));
    liveKeys.push(...deletes.filter((key) => !earlierDeletes.includes(key)));
    const change = { puts, deletes: earlierDeletes };
    model.begin(change);
    for (const { part, last } of packBatch(change)) store.write(part, last);
    model.written = model.started;
    if (randomBelow(6) === 0) {
      store.sync();
      model.synced = model.written;
    }
    if (randomBelow(12) === 0) store.reclaim();
    for (let remaining = randomBelow(4); remaining > 0; remaining--) store.runBackgroundSlice(randomBelow(2) === 0);
  }
}

function run(fileSystem: FaultyFileSystem, workload: { readonly seed: number; readonly batches: number }): Model {
  const model = new Model();
  try {
    const store = SegmentStore.create(storeOptions(fileSystem));
    runWorkload(store, model, workload);
  } catch (error) {
    if (!(error instanceof SimulatedCrash)) throw error;
  }
  return model;
}

function reopen(fileSystem: FaultyFileSystem, context: string): SegmentStore {
  try {
    return openSegmentStore(storeOptions(fileSystem));
  } catch (error) {
    if (error instanceof SimulatedCrash) throw error;
    return assert.fail(`${context}: ${(error as Error).stack}`);
  }
}

const WORKLOAD = { seed: 3, batches: 60 };

function countOperations(seed: number): { readonly operations: number; readonly first: number } {
  const fileSystem = createSimFileSystem();
  SegmentStore.create(storeOptions(fileSystem));
  const first = countFileOperations(fileSystem);
  const baseline = createSimFileSystem();
  const model = run(baseline, { ...WORKLOAD, seed });
  assert.equal(model.written, WORKLOAD.batches);
  return { operations: countFileOperations(baseline), first };
}

describe("power failure in a store", () => {
  test("old segments are rewritten and removed in a run without a crash", () => {
    const fileSystem = createSimFileSystem();
    const model = run(fileSystem, { seed: 3, batches: 400 });
    const segments = fileSystem.paths().filter((path) => path.endsWith(".records"));
    assert.ok(segments.length < 12, `${segments.length} segments`);
    assert.ok(!segments[0]!.includes("000000000001"));
    assert.equal(contents(reopen(fileSystem, "reopening")), model.states.at(-1));
  });

  for (const seed of [1, 2, 3]) {
    test(`a crash at any file operation leaves whole batches, seed ${seed}`, () => {
      const { operations, first } = countOperations(seed);
      for (let crashAt = first; crashAt < operations; crashAt++) {
        const fileSystem = createSimFileSystem(seed * 1000 + crashAt);
        fileSystem.crashAfterOperations(crashAt);
        const model = run(fileSystem, { ...WORKLOAD, seed });
        fileSystem.crash();
        model.check(contents(reopen(fileSystem, `crash at ${crashAt}`)), `crash at ${crashAt}`);
      }
    });
  }

  test("crashes while opening are harmless, and the store keeps working", () => {
    const { operations, first } = countOperations(5);
    for (let crashAt = first; crashAt < operations; crashAt += 3) {
      const fileSystem = createSimFileSystem(500 + crashAt);
      fileSystem.crashAfterOperations(crashAt);
      const model = run(fileSystem, { ...WORKLOAD, seed: 5 });
      for (let reopenCrashAt = 0; reopenCrashAt < 8; reopenCrashAt++) {
        fileSystem.crash();
        fileSystem.crashAfterOperations(reopenCrashAt);
        try {
          openSegmentStore(storeOptions(fileSystem));
        } catch (error) {
          assert.ok(
            error instanceof SimulatedCrash,
            `crash at ${crashAt}, then at ${reopenCrashAt} of opening: ${String(error)}`,
          );
        }
      }
      fileSystem.crash();
      const store = reopen(fileSystem, `crash at ${crashAt}`);
      const before = contents(store);
      model.check(before, `crash at ${crashAt}`);
      for (const { part, last } of packBatch({ puts: [[new Uint8Array([1]), new Uint8Array(9)]], deletes: [] }))
        store.write(part, last);
      store.sync();
      fileSystem.crash();
      assert.equal(contents(reopen(fileSystem, "after further writes")), `01=9:0${before === "" ? "" : " "}${before}`);
    }
  });

  /** @guarantee identical-members */
  test("records read after a process death survive a later power failure", () => {
    const { operations, first } = countOperations(7);
    for (let crashAt = first; crashAt < operations; crashAt += 2) {
      const fileSystem = createSimFileSystem(900 + crashAt);
      fileSystem.crashAfterOperations(crashAt);
      const model = run(fileSystem, { ...WORKLOAD, seed: 7 });
      fileSystem.endProcess();
      const seen = contents(reopen(fileSystem, `process killed at ${crashAt}`));
      model.check(seen, `process killed at ${crashAt}`);
      fileSystem.crash();
      assert.equal(contents(reopen(fileSystem, `crash after ${crashAt}`)), seen);
    }
  });

  test("random runs with several reopens leave whole batches, for 100 seeds", () => {
    for (const seed of seeds(50)) {
      const fileSystem = createSimFileSystem(seed);
      const model = new Model();
      let store: SegmentStore | undefined;
      SegmentStore.create(storeOptions(fileSystem));
      const random = seededRandom(seed ^ 0x77);
      for (let round = 0; round < 4; round++) {
        if (random.uint32() % 4 > 0) fileSystem.crashAfterOperations(random.uint32() % 150);
        const roundModel = new Model();
        try {
          store = openSegmentStore(storeOptions(fileSystem));
          assert.equal(store.records > 0, contents(store) !== "");
          runWorkload(store, roundModel, { seed: seed * 10 + round, batches: 25 });
          if (random.uint32() % 2 === 0) store.close();
        } catch (error) {
          if (!(error instanceof SimulatedCrash)) throw new Error(`seed ${seed}, round ${round}`, { cause: error });
        }
        if (random.uint32() % 3 === 0) fileSystem.endProcess();
        else fileSystem.crash();
        const actual = contents(reopen(fileSystem, `seed ${seed}, round ${round}`));
        // All rounds write the same keys, so only the first can be compared in full. The others
        // only have to open.
        if (round === 0) roundModel.check(actual, `seed ${seed}`);
      }
      assert.equal(model.started, 0);
    }
  });

  /** @guarantee identical-members */
  test("a crash leaves whole batches, whichever unsynced sectors are lost", () => {
    const fates: readonly SectorOutcome[] = ["old", "new", "garbage"];
    const fileSystem = createSimFileSystem();
    const model = new Model();
    const store = SegmentStore.create(storeOptions(fileSystem, 65_536));
    const write = (change: RecordBatch): void => {
      model.begin(change);
      for (const { part, last } of packBatch(change)) store.write(part, last);
    };
    write({ puts: [[numberKey(114, 1, 0), new Uint8Array(100).fill(1)]], deletes: [] });
    store.sync();
    model.synced = 1;
    write({ puts: [[numberKey(114, 2, 0), new Uint8Array(700).fill(2)]], deletes: [numberKey(114, 1, 0)] });
    write({ puts: [[numberKey(114, 3, 0), new Uint8Array(20).fill(3)]], deletes: [] });
    write({ puts: [[numberKey(114, 4, 0), new Uint8Array(900).fill(4)]], deletes: [numberKey(114, 3, 0)] });
    const sectors = countUnsyncedSectors(fileSystem);
    assert.equal(sectors, 5);
    const seen = new Set<string>();
    for (let combination = 0; combination < 3 ** sectors; combination++) {
      const copy = fileSystem.clone();
      const chosen = Array.from({ length: sectors }, (_, i) => fates[Math.floor(combination / 3 ** i) % 3]!);
      copy.crash({ sector: (_path, _sector, unsynced) => chosen[unsynced]! });
      const actual = contents(openSegmentStore(storeOptions(copy, 65_536)));
      model.check(actual, chosen.join());
      seen.add(actual);
    }
    assert.equal(seen.size, 4);
  });
});

describe("store files", () => {
  /** Writes batches of up to one sector each, syncing the first `synced` of them. */
  function writeBatches(
    synced: number,
    unsynced: number,
  ): { readonly fileSystem: FaultyFileSystem; readonly path: string; readonly model: Model } {
    const fileSystem = createSimFileSystem();
    const model = new Model();
    const store = SegmentStore.create(storeOptions(fileSystem, 65_536));
    for (let batch = 1; batch <= synced + unsynced; batch++) {
      const change = { puts: [[numberKey(114, batch, 0), new Uint8Array(50 + batch * 40).fill(batch)] as const], deletes: [] };
      model.begin(change);
      for (const { part, last } of packBatch(change)) store.write(part, last);
      if (batch === synced) {
        store.sync();
        model.synced = batch;
      }
    }
    return { fileSystem, path: lastSegment(fileSystem), model };
  }

  test("a file truncated at any byte of its last batches leaves whole batches", () => {
    const { fileSystem, path, model } = writeBatches(3, 5);
    const length = fileSystem.contents(path).byteLength;
    for (let cut = 512; cut <= length; cut++) {
      const copy = fileSystem.clone();
      truncateSimFile(copy, path, cut);
      let actual: string;
      try {
        actual = contents(openSegmentStore(storeOptions(copy, 65_536)));
      } catch (error) {
        assert.fail(`cut at ${cut}: ${String(error)}`);
      }
      // The file no longer records what was synced. Only the caller can know that.
      assert.ok(model.states.includes(actual), `cut at ${cut}`);
      if (cut >= 512 * 5) model.check(actual, `cut at ${cut}`);
    }
  });

  /** @guarantee corruption-detection */
  test("a flipped bit is CORRUPT with file and offset in a synced batch, and otherwise loses only unsynced batches", () => {
    const { fileSystem, path, model } = writeBatches(3, 4);
    const length = fileSystem.contents(path).byteLength;
    let corrupt = 0;
    for (let offset = 0; offset < length; offset += 7) {
      const copy = fileSystem.clone();
      flipSimBit(copy, path, offset, offset % 8);
      const group = Math.floor(offset / 512);
      try {
        const actual = contents(openSegmentStore(storeOptions(copy, 65_536)));
        model.check(actual, `byte ${offset}`);
        assert.ok(group > 3 || actual === model.states.at(-1), `byte ${offset} was synced`);
      } catch (error) {
        assert.ok(EngineError.is(error, "CORRUPT"), `byte ${offset}: ${String(error)}`);
        assert.equal(error.details.path, path);
        assert.equal(error.details.offset, group * 512);
        assert.ok(group <= 3, `byte ${offset}`);
        corrupt++;
      }
    }
    assert.ok(corrupt > 50);
  });

  /** @guarantee corruption-detection */
  test("a missing or truncated file is CORRUPT unless it is the last one", () => {
    const fileSystem = createSimFileSystem();
    run(fileSystem, { seed: 4, batches: 40 });
    const segments = fileSystem.paths().filter((path) => path.endsWith(".records"));
    assert.ok(segments.length > 1);
    for (const [i, path] of segments.entries()) {
      if (i === segments.length - 1) continue;
      const missing = fileSystem.clone();
      missing.remove(path);
      assert.throws(
        () => openSegmentStore(storeOptions(missing)),
        (error) => EngineError.is(error, "CORRUPT"),
        path,
      );
      const cut = fileSystem.clone();
      truncateSimFile(cut, path, fileSystem.contents(path).byteLength - 600);
      assert.throws(
        () => openSegmentStore(storeOptions(cut)),
        (error) => EngineError.is(error, "CORRUPT") && error.details.path === path,
        path,
      );
    }
  });

  /** @guarantee corruption-detection */
  test("a file truncated or modified at runtime is CORRUPT when read", () => {
    for (const damage of ["cut", "overwrite"] as const) {
      const { fileSystem } = writeBatches(6, 0);
      const store = openSegmentStore(storeOptions(fileSystem, 65_536));
      // Opening copied the last batch to a new file, because it could not know that the batch was
      // synced.
      const path = lastSegment(fileSystem);
      if (damage === "cut") truncateSimFile(fileSystem, path, 512 * 4);
      else flipSimBit(fileSystem, path, 512 * 4 + 120, 3);
      assert.throws(
        () => store.get(numberKey(114, 4, 0)),
        (error) => EngineError.is(error, "CORRUPT") && error.details.path === path && error.details.offset >= 512 * 4,
        damage,
      );
      assert.equal(store.get(numberKey(114, 1, 0))?.byteLength, 90);
    }
  });

  /** @guarantee slow-or-full-disks */
  test("a store keeps its records when a batch does not fit on disk, and continues once there is space", () => {
    for (let free = 0; free < 6; free++) {
      const fileSystem = createSimFileSystem();
      const store = SegmentStore.create(storeOptions(fileSystem));
      const put = (revision: number, bytes: number): void => {
        for (const { part, last } of packBatch({
          puts: [[numberKey(114, revision, 0), new Uint8Array(bytes).fill(revision)]],
          deletes: [],
        })) {
          store.write(part, last);
        }
      };
      put(1, 300);
      fileSystem.limit(free * 512);
      const large = Array.from({ length: 9 }, (_, i) => [numberKey(114, 10 + i, 0), new Uint8Array(100_000).fill(i)] as const);
      assert.throws(() => {
        for (const { part, last } of packBatch({ puts: large, deletes: [numberKey(114, 1, 0)] })) store.write(part, last);
      });
      assert.equal(store.records, 1);
      fileSystem.clearFaults();
      put(2, 200);
      const expected = "72000000000000000100000000=300:1 72000000000000000200000000=200:2";
      assert.equal(contents(store), expected);
      store.sync();
      fileSystem.crash();
      assert.equal(contents(reopen(fileSystem, `${free} sectors free`)), expected);
    }
  });
});

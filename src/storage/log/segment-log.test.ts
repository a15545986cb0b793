import assert from "node:assert/strict";
import { test } from "node:test";
import { SimulatedCrash } from "../../testing/simulated/sim-file-system.ts";
import type { Entry } from "../../core/raft/entry.ts";
import { entry, meta, commitTestSnapshot, createSimFileSystem, openSim, formatEntries, readAll } from "../test/fixture.ts";
import { flipSimBit } from "../../testing/test/sim-files.ts";

test("a new segment starts when the last is full, with a zeroed spare file ready", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { segmentBytes: 8192 });
  await storage.bootstrap(meta());
  for (let index = 1; index <= 60; index++) await storage.append({ vote: undefined, entries: [entry(index, 1, 400)] });
  const segments = fileSystem.paths().filter((path) => path.endsWith(".log"));
  assert.ok(segments.length >= 4);
  for (const path of segments.slice(1)) assert.equal(fileSystem.contents(path).byteLength, 8192);
  assert.ok(fileSystem.contents("/data/spare").every((byte) => byte === 0));
  assert.ok(storage.diskBytes >= segments.length * 8192);
  assert.deepEqual(
    formatEntries(await readAll(storage)),
    formatEntries(Array.from({ length: 60 }, (_, i) => entry(i + 1, 1, 400))),
  );
});

test("a group larger than a segment gets a larger segment", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { segmentBytes: 4096 });
  await storage.bootstrap(meta());
  const entries = [entry(1, 1), entry(2, 1, 50_000), entry(3, 1), entry(4, 1, 20_000)];
  for (const item of entries) await storage.append({ vote: undefined, entries: [item] });
  assert.deepEqual(formatEntries(await readAll(storage)), formatEntries(entries));
  fileSystem.crash();
  const reopened = await openSim(fileSystem, { segmentBytes: 4096 });
  assert.deepEqual(formatEntries(await readAll(reopened.storage)), formatEntries(entries));
});

test("writes made during a sync share the next sync (group commit)", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 1024 * 1024 });
  await storage.bootstrap(meta());
  const before = fileSystem.counts.dataSync;
  await Promise.all(Array.from({ length: 100 }, (_, i) => storage.append({ vote: undefined, entries: [entry(i + 1, 1)] })));
  assert.ok(fileSystem.counts.dataSync - before <= 4, String(fileSystem.counts.dataSync - before));
});

/** @guarantee durable-writes */
test("an acknowledged write is on disk even if everything unsynced is lost", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await storage.bootstrap(meta());
  for (let index = 1; index <= 30; index++) {
    await storage.append({ vote: { term: index, votedFor: "x" }, entries: [entry(index, index, 300)] });
    const { storage: copy } = await openSim(fileSystem.durableCopy());
    assert.equal(copy.lastIndex, index);
    assert.deepEqual(copy.recovered.log!.vote, { term: index, votedFor: "x" });
  }
});

test("recovery returns the last entries up to maxTailBytes, and all configuration entries", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await storage.bootstrap(meta());
  const entries = Array.from({ length: 50 }, (_, i) => entry(i + 1, 1 + Math.floor(i / 20), 200));
  for (const item of entries) await storage.append({ vote: undefined, entries: [item] });
  fileSystem.crash();
  const { storage: reopened } = await openSim(fileSystem, { maxTailBytes: 232 * 5 });
  const log = reopened.recovered.log!;
  assert.deepEqual(formatEntries(log.tail), formatEntries(entries.slice(-5)));
  assert.deepEqual(
    formatEntries(log.configurationEntries),
    formatEntries(entries.filter((item) => item.kind === "configuration")),
  );
  assert.deepEqual(log.terms, [
    { index: 0, term: 0 },
    { index: 1, term: 1 },
    { index: 21, term: 2 },
    { index: 41, term: 3 },
  ]);
  assert.deepEqual(formatEntries(await readAll(reopened)), formatEntries(entries));
});

test("recovery returns the last entry even if it is larger than maxTailBytes", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await storage.bootstrap(meta());
  const entries = [entry(1, 1, 100), entry(2, 1, 3000), entry(3, 1, 5000)];
  for (const item of entries) await storage.append({ vote: undefined, entries: [item] });
  fileSystem.crash();
  const { storage: reopened } = await openSim(fileSystem, { maxTailBytes: 1000 });
  assert.deepEqual(formatEntries(reopened.recovered.log!.tail), formatEntries(entries.slice(2)));
});

test("recovery finds the tail of a log with thousands of entries", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await storage.bootstrap(meta());
  const entries = Array.from({ length: 4_200 }, (_, i) => entry(i + 1, 1, 8));
  await storage.append({ vote: undefined, entries });
  fileSystem.crash();
  const { storage: reopened } = await openSim(fileSystem, { maxTailBytes: 100 * entries[0]!.record.byteLength });
  assert.deepEqual(formatEntries(reopened.recovered.log!.tail), formatEntries(entries.slice(-100)));
});

test("a group is read from disk only once, even if requested in many slices", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { background: false });
  await storage.bootstrap(meta());
  const entries = Array.from({ length: 20 }, (_, i) => entry(i + 1, 1, 200));
  await storage.append({ vote: undefined, entries });
  const [path] = fileSystem.paths().filter((name) => name.endsWith(".log"));
  const actual: Entry[] = [];
  while (actual.length < entries.length) {
    actual.push(...(await storage.read({ from: actual.length + 1, through: 20, maxBytes: 500 })));
    // Corrupt the group on disk, so that rereading it would fail.
    if (actual.length < 4) flipSimBit(fileSystem, path!, 3000, 1);
  }
  assert.deepEqual(formatEntries(actual), formatEntries(entries));
});

/** @guarantee availability */
test("many restarts keep only one copy of the log", async () => {
  const fileSystem = createSimFileSystem();
  let { storage } = await openSim(fileSystem, { background: false });
  await storage.bootstrap(meta());
  for (let restart = 0; restart < 10; restart++) {
    await storage.append({ vote: undefined, entries: [entry(restart + 1, 1, 300)] });
    await storage.close();
    ({ storage } = await openSim(fileSystem, { background: false, seed: restart }));
    assert.equal(storage.lastIndex, restart + 1);
    assert.equal(fileSystem.paths().filter((path) => path.endsWith(".log")).length, 1);
  }
});

test("only the last group of a large segment is copied, and a power failure at any step loses nothing", async () => {
  const options = { background: false, segmentBytes: 4 << 20 };
  const written = createSimFileSystem();
  const { storage } = await openSim(written, options);
  await storage.bootstrap(meta());
  const entries = [entry(1, 1, 1 << 20), entry(2, 1), entry(3, 2)];
  for (const item of entries) await storage.append({ vote: { term: item.term, votedFor: "x" }, entries: [item] });
  written.endProcess();
  for (let step = 0, isOpen = false; !isOpen; step++) {
    const fileSystem = written.clone();
    fileSystem.crashAfterOperations(step);
    isOpen = await openSim(fileSystem, options).then(
      () => true,
      (error: unknown) => (error instanceof SimulatedCrash ? false : Promise.reject(error as Error)),
    );
    fileSystem.crash();
    fileSystem.clearFaults();
    const { storage: reopened } = await openSim(fileSystem, options);
    assert.deepEqual(reopened.recovered.log!.vote, { term: 2, votedFor: "x" });
    assert.deepEqual(formatEntries(await readAll(reopened)), formatEntries(entries));
    // The new entry replaces one in the retained segment.
    await reopened.append({ vote: { term: 3, votedFor: "y" }, entries: [entry(2, 3)] });
    assert.deepEqual(
      formatEntries(await readAll((await openSim(fileSystem.durableCopy(), options)).storage)),
      formatEntries([entries[0]!, entry(2, 3)]),
    );
    const logs = fileSystem.paths().filter((path) => path.endsWith(".log"));
    assert.deepEqual(
      logs.toSorted().map((path) => fileSystem.contents(path).length > 1 << 20),
      [true, false],
    );
  }
});

/** @guarantee bounded-memory */
test("a write is rejected immediately, with nothing written, if too many bytes are waiting for the disk", async () => {
  const { storage } = await openSim(createSimFileSystem(), { background: false, maxBatchedBytes: 20_000 });
  await storage.bootstrap(meta());
  const outcomes: Promise<void>[] = [];
  for (let index = 1; index <= 5; index++) outcomes.push(storage.append({ vote: undefined, entries: [entry(index, 1, 10_000)] }));
  // Two appends are in flight, and two are buffered.
  await assert.rejects(outcomes[4]!, { code: "OVERLOADED" });
  await Promise.all(outcomes.slice(0, 4));
  assert.equal(storage.lastIndex, 4);
  await storage.append({ vote: undefined, entries: [entry(5, 1)] });
});

test("a discarded segment becomes a spare, and its old contents are never read as entries of the next segment", async () => {
  const fileSystem = createSimFileSystem();
  let { storage } = await openSim(fileSystem, { segmentBytes: 8192 });
  await storage.bootstrap(meta());
  let index = 0;
  for (let round = 1; round <= 4; round++) {
    for (let i = 0; i < 60; i++) await storage.append({ vote: undefined, entries: [entry(++index, round, 400)] });
    await commitTestSnapshot(storage, { index: index - 10, term: round });
    await storage.discard(index - 10);
    assert.equal(fileSystem.contents("/data/spare-next").byteLength, 8192, `round ${round}`);
    // The last group of the last segment is now often followed by a valid group from an older
    // segment.
    fileSystem.crash();
    ({ storage } = await openSim(fileSystem, { segmentBytes: 8192 }));
    assert.equal(fileSystem.exists("/data/spare-next"), false);
    assert.equal(storage.lastIndex, index, `round ${round}`);
  }
  const retained = await readAll(storage);
  assert.deepEqual(formatEntries(retained), formatEntries(retained.map((item) => entry(item.index, item.term, 400))));
});

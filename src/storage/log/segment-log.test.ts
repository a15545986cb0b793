import assert from "node:assert/strict";
import { test } from "node:test";
import { SimulatedCrash } from "../../testing/simulated/sim-file-system.ts";
import type { Entry } from "../../core/raft/entry.ts";
import { entry, meta, nameImage, newSim, openSim, plain, readAll } from "../test/fixture.ts";

test("a new segment starts when the last is full, with a zeroed spare file ready", async () => {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem, { segmentBytes: 8192 });
  await storage.found(meta());
  for (let index = 1; index <= 60; index++) await storage.append({ vote: undefined, entries: [entry(index, 1, 400)] });
  const segments = fileSystem.paths().filter((path) => path.endsWith(".log"));
  assert.ok(segments.length >= 4);
  for (const path of segments.slice(1)) assert.equal(fileSystem.contents(path).byteLength, 8192);
  assert.ok(fileSystem.contents("/data/spare").every((byte) => byte === 0));
  assert.ok(storage.diskBytes >= segments.length * 8192);
  assert.deepEqual(plain(await readAll(storage)), plain(Array.from({ length: 60 }, (_, at) => entry(at + 1, 1, 400))));
});

test("a group larger than a segment gets a larger segment", async () => {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem, { segmentBytes: 4096 });
  await storage.found(meta());
  const entries = [entry(1, 1), entry(2, 1, 50_000), entry(3, 1), entry(4, 1, 20_000)];
  for (const one of entries) await storage.append({ vote: undefined, entries: [one] });
  assert.deepEqual(plain(await readAll(storage)), plain(entries));
  fileSystem.crash();
  const reopened = await openSim(fileSystem, { segmentBytes: 4096 });
  assert.deepEqual(plain(await readAll(reopened.storage)), plain(entries));
});

test("writes made during a sync share the next sync (group commit)", async () => {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem, { background: false, segmentBytes: 1024 * 1024 });
  await storage.found(meta());
  const before = fileSystem.counts.dataSync;
  await Promise.all(Array.from({ length: 100 }, (_, at) => storage.append({ vote: undefined, entries: [entry(at + 1, 1)] })));
  assert.ok(fileSystem.counts.dataSync - before <= 4, String(fileSystem.counts.dataSync - before));
});

test("an acknowledged write is on disk even if everything unsynced is lost", async () => {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem);
  await storage.found(meta());
  for (let index = 1; index <= 30; index++) {
    await storage.append({ vote: { term: index, votedFor: "x" }, entries: [entry(index, index, 300)] });
    const { storage: copy } = await openSim(fileSystem.durableCopy());
    assert.equal(copy.lastIndex, index);
    assert.deepEqual(copy.recovered.log!.vote, { term: index, votedFor: "x" });
  }
});

test("recovery returns the last entries up to tailBytesMax, and all configuration entries", async () => {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem);
  await storage.found(meta());
  const entries = Array.from({ length: 50 }, (_, at) => entry(at + 1, 1 + Math.floor(at / 20), 200));
  for (const one of entries) await storage.append({ vote: undefined, entries: [one] });
  fileSystem.crash();
  const { storage: reopened } = await openSim(fileSystem, { tailBytesMax: 232 * 5 });
  const log = reopened.recovered.log!;
  assert.deepEqual(plain(log.tail), plain(entries.slice(-5)));
  assert.deepEqual(plain(log.configurationEntries), plain(entries.filter((one) => one.kind === "configuration")));
  assert.deepEqual(log.terms, [
    { index: 0, term: 0 },
    { index: 1, term: 1 },
    { index: 21, term: 2 },
    { index: 41, term: 3 },
  ]);
  assert.deepEqual(plain(await readAll(reopened)), plain(entries));
});

test("recovery returns the last entry even if it is larger than tailBytesMax", async () => {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem);
  await storage.found(meta());
  const entries = [entry(1, 1, 100), entry(2, 1, 3000), entry(3, 1, 5000)];
  for (const one of entries) await storage.append({ vote: undefined, entries: [one] });
  fileSystem.crash();
  const { storage: reopened } = await openSim(fileSystem, { tailBytesMax: 1000 });
  assert.deepEqual(plain(reopened.recovered.log!.tail), plain(entries.slice(2)));
});

test("a group is read from disk only once, even if requested in many slices", async () => {
  const fileSystem = newSim();
  const { storage } = await openSim(fileSystem, { background: false });
  await storage.found(meta());
  const entries = Array.from({ length: 20 }, (_, at) => entry(at + 1, 1, 200));
  await storage.append({ vote: undefined, entries });
  const [path] = fileSystem.paths().filter((name) => name.endsWith(".log"));
  const found: Entry[] = [];
  while (found.length < entries.length) {
    found.push(...(await storage.read({ from: found.length + 1, through: 20, bytesMax: 500 })));
    // Corrupt the group on disk, so that rereading it would fail.
    if (found.length < 4) fileSystem.flipBit(path!, 3000, 1);
  }
  assert.deepEqual(plain(found), plain(entries));
});

test("many restarts keep only one copy of the log", async () => {
  const fileSystem = newSim();
  let { storage } = await openSim(fileSystem, { background: false });
  await storage.found(meta());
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
  const written = newSim();
  const { storage } = await openSim(written, options);
  await storage.found(meta());
  const entries = [entry(1, 1, 1 << 20), entry(2, 1), entry(3, 2)];
  for (const one of entries) await storage.append({ vote: { term: one.term, votedFor: "x" }, entries: [one] });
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
    assert.deepEqual(plain(await readAll(reopened)), plain(entries));
    // The new entry replaces one in the retained segment.
    await reopened.append({ vote: { term: 3, votedFor: "y" }, entries: [entry(2, 3)] });
    assert.deepEqual(
      plain(await readAll((await openSim(fileSystem.durableCopy(), options)).storage)),
      plain([entries[0]!, entry(2, 3)]),
    );
    const logs = fileSystem.paths().filter((path) => path.endsWith(".log"));
    assert.deepEqual(
      logs.toSorted().map((path) => fileSystem.contents(path).length > 1 << 20),
      [true, false],
    );
  }
});

test("a write is rejected immediately, with nothing written, if too many bytes are waiting for the disk", async () => {
  const { storage } = await openSim(newSim(), { background: false, gatheredBytesMax: 20_000 });
  await storage.found(meta());
  const outcomes: Promise<void>[] = [];
  for (let index = 1; index <= 5; index++) outcomes.push(storage.append({ vote: undefined, entries: [entry(index, 1, 10_000)] }));
  // Two appends are in flight, and two are buffered.
  await assert.rejects(outcomes[4]!, { code: "OVERLOADED" });
  await Promise.all(outcomes.slice(0, 4));
  assert.equal(storage.lastIndex, 4);
  await storage.append({ vote: undefined, entries: [entry(5, 1)] });
});

test("a discarded segment becomes a spare, and its old contents are never read as entries of the next segment", async () => {
  const fileSystem = newSim();
  let { storage } = await openSim(fileSystem, { segmentBytes: 8192 });
  await storage.found(meta());
  let index = 0;
  for (let round = 1; round <= 4; round++) {
    for (let at = 0; at < 60; at++) await storage.append({ vote: undefined, entries: [entry(++index, round, 400)] });
    await nameImage(storage, { index: index - 10, term: round });
    await storage.discard(index - 10);
    assert.equal(fileSystem.contents("/data/spare-next").byteLength, 8192, `round ${round}`);
    // The last group of the last segment is now often followed by a valid group from an older
    // segment.
    fileSystem.crash();
    ({ storage } = await openSim(fileSystem, { segmentBytes: 8192 }));
    assert.equal(fileSystem.exists("/data/spare-next"), false);
    assert.equal(storage.lastIndex, index, `round ${round}`);
  }
  const kept = await readAll(storage);
  assert.deepEqual(plain(kept), plain(kept.map((one) => entry(one.index, one.term, 400))));
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { SnapshotStreamWriter } from "./snapshot-stream.ts";
import type { Storage } from "./storage.ts";
import {
  entry,
  meta,
  commitTestSnapshot,
  createSimFileSystem,
  openSim,
  formatEntries,
  readAll,
  readSnapshotBytes,
} from "./test/fixture.ts";
import { createMemoryStorage } from "./memory-storage.ts";
import { flipSimBit } from "../testing/test/sim-files.ts";

function patternBytes(length: number): Uint8Array {
  const bytes = new Uint8Array(length);
  for (let i = 0; i < length; i++) bytes[i] = (i * 7 + (i >> 8)) & 0xff;
  return bytes;
}

async function fillLog(storage: Storage, last = 10): Promise<Storage> {
  await storage.bootstrap(meta());
  for (let index = 1; index <= last; index++) await storage.append({ vote: undefined, entries: [entry(index, 1, 500)] });
  return storage;
}

for (const [name, open] of [
  ["on a simulated disk", async () => (await openSim(createSimFileSystem())).storage],
  ["in memory", async () => createMemoryStorage()],
] as const) {
  test(`a snapshot can be read back repeatedly, ${name}`, async () => {
    for (const length of [0, 1, 256 * 1024, 700_001, 3_000_000]) {
      const storage = await fillLog(await open());
      await commitTestSnapshot(storage, { index: 4, bytes: patternBytes(length) });
      assert.deepEqual(storage.store!.header!.meta, meta(4, 1));
      for (let pass = 0; pass < 2; pass++)
        assert.ok((await readSnapshotBytes(storage))!.equals(patternBytes(length)), `${length} bytes`);
    }
  });

  test(`the log can be discarded up to the snapshot that it references, and no further, ${name}`, async () => {
    const storage = await fillLog(await open(), 40);
    await commitTestSnapshot(storage, { index: 30 });
    assert.equal(storage.firstIndex, 1);
    const before = storage.logBytes;
    await storage.discard(35);
    assert.ok(storage.firstIndex > 1 && storage.firstIndex <= 31, String(storage.firstIndex));
    assert.equal(storage.logBytes, before);
    assert.deepEqual(
      formatEntries(await readAll(storage)),
      formatEntries(Array.from({ length: 41 - storage.firstIndex }, (_, i) => entry(storage.firstIndex + i, 1, 500))),
    );
    await assert.rejects(storage.read({ from: storage.firstIndex - 1, through: 40, maxBytes: 1 }), { code: "INVALID_ARGUMENT" });
  });

  test(`a snapshot with resetLog drops the log, ${name}`, async () => {
    const storage = await fillLog(await open());
    await storage.append({ vote: { term: 5, votedFor: "00000000000000cc" }, entries: [] });
    await commitTestSnapshot(storage, { index: 100, term: 6, resetLog: true });
    assert.deepEqual([storage.firstIndex, storage.lastIndex], [101, 100]);
    await assert.rejects(storage.append({ vote: undefined, entries: [entry(100, 6)] }), { code: "INVALID_ARGUMENT" });
    await storage.append({ vote: undefined, entries: [entry(101, 6)] });
    assert.deepEqual(formatEntries(await readAll(storage)), formatEntries([entry(101, 6)]));
  });

  test(`a snapshot whose entry is not in the log is rejected without resetLog, ${name}`, async () => {
    const storage = await fillLog(await open());
    await assert.rejects(commitTestSnapshot(storage, { index: 11 }), { code: "INVALID_ARGUMENT" });
    await assert.rejects(commitTestSnapshot(storage, { index: 5, term: 2 }), { code: "INVALID_ARGUMENT" });
    await commitTestSnapshot(storage, { index: 5 });
    await assert.rejects(commitTestSnapshot(storage, { index: 4 }), { code: "INVALID_ARGUMENT" });
    assert.equal(storage.store!.header!.meta.lastIncludedIndex, 5);
    await storage.append({ vote: undefined, entries: [entry(11, 1)] });
  });

  test(`a new member can start from a snapshot instead of a bootstrap, ${name}`, async () => {
    const storage = await open();
    await assert.rejects(storage.append({ vote: { term: 1, votedFor: undefined }, entries: [] }), { code: "INVALID_ARGUMENT" });
    await commitTestSnapshot(storage, { index: 7, term: 3, resetLog: true });
    await storage.append({ vote: undefined, entries: [entry(8, 3)] });
    assert.deepEqual([storage.firstIndex, storage.lastIndex], [8, 8]);
    await assert.rejects(storage.bootstrap(meta()), { code: "INVALID_ARGUMENT" });
  });
}

test("only one store is kept: replaced, rejected, abandoned and unfinished ones are removed", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await fillLog(storage);
  const countStores = async (): Promise<number> => {
    await storage.saveIdentity(new Uint8Array(1)); // The disk completes this after the removal, which nothing awaits.
    return new Set(fileSystem.paths().flatMap((path) => /store-[0-9a-f]+/.exec(path) ?? [])).size;
  };
  await commitTestSnapshot(storage, { index: 3 });
  await commitTestSnapshot(storage, { index: 6 });
  assert.equal(await countStores(), 1);
  await assert.rejects(commitTestSnapshot(storage, { index: 5 }), { code: "INVALID_ARGUMENT" });
  assert.equal(await countStores(), 1);
  const first = new SnapshotStreamWriter(storage, meta(7, 1));
  await first.write(patternBytes(256 * 1024));
  assert.equal(await countStores(), 2);
  await first.abandon();
  assert.equal(await countStores(), 1);
  await new SnapshotStreamWriter(storage, meta(7, 1)).write(patternBytes(256 * 1024));
  fileSystem.endProcess();
  const reopened = await openSim(fileSystem);
  assert.equal(new Set(fileSystem.paths().flatMap((path) => /store-[0-9a-f]+/.exec(path) ?? [])).size, 1);
  assert.ok((await readSnapshotBytes(reopened.storage))!.equals(new Uint8Array(100).fill(6)));
});

/** @guarantee corruption-detection */
test("a corrupt snapshot is reported as CORRUPT when the storage opens", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await fillLog(storage);
  await commitTestSnapshot(storage, { index: 5, bytes: patternBytes(600_000) });
  await storage.close();
  const paths = fileSystem.paths().filter((path) => path.includes("store-"));
  for (const path of paths) {
    const used = fileSystem.contents(path).findLastIndex((byte) => byte !== 0);
    for (let sample = 0; sample < 30; sample++) {
      const copy = fileSystem.clone();
      const offset = sample < 15 ? sample : Math.floor((used * (sample - 15)) / 15);
      // The zeros between groups are never read.
      if (sample >= 15 && fileSystem.contents(path)[offset] === 0) continue;
      flipSimBit(copy, path, offset, sample % 8);
      await assert.rejects(openSim(copy), { code: "CORRUPT" }, `${path}, byte ${offset}`);
    }
  }
  for (const path of paths) fileSystem.remove(path);
  await assert.rejects(openSim(fileSystem), { code: "CORRUPT" });
});

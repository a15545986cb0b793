import assert from "node:assert/strict";
import { test } from "node:test";
import { EngineError } from "../errors.ts";
import { entry, meta, commitTestSnapshot, createSimFileSystem, openSim, formatEntries, readAll } from "./test/fixture.ts";
import { flipSimBit, truncateSimFile } from "../testing/test/sim-files.ts";

/** @guarantee corruption-detection */
test("a failed sync fails the storage, and nothing is retried", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { background: false });
  await storage.bootstrap(meta());
  await storage.append({ vote: undefined, entries: [entry(1, 1)] });
  fileSystem.fail({ operation: "dataSync", errno: "EIO" });
  const writes = [entry(2, 1), entry(3, 1), entry(4, 1)].map((item) => storage.append({ vote: undefined, entries: [item] }));
  const settled = await Promise.allSettled(writes);
  for (const outcome of settled) assert.ok(outcome.status === "rejected" && EngineError.is(outcome.reason, "DISK_FAILED"));
  const failure = await storage.failed;
  assert.ok(EngineError.is(failure, "DISK_FAILED"));
  assert.deepEqual([failure.details.operation, failure.details.errno], ["dataSync", "EIO"]);
  const { dataSync, write } = fileSystem.counts;
  await assert.rejects(storage.append({ vote: undefined, entries: [entry(5, 1)] }), failure);
  await assert.rejects(storage.saveIdentity(new Uint8Array(3)), failure);
  await assert.rejects(storage.createStore(), failure);
  assert.deepEqual([fileSystem.counts.dataSync, fileSystem.counts.write], [dataSync, write]);
  await storage.close();
});

/** @guarantee corruption-detection */
test("after a failed sync, a reopened storage persists cached data before returning it", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { background: false });
  await storage.bootstrap(meta());
  await storage.append({ vote: undefined, entries: [entry(1, 1)] });
  fileSystem.fail({ operation: "dataSync", errno: "EIO" });
  await assert.rejects(storage.append({ vote: undefined, entries: [entry(2, 1)] }), { code: "DISK_FAILED" });

  // A power failure at this point would lose the entry, because it never reached the disk.
  const durable = fileSystem.durableCopy();
  assert.deepEqual(
    formatEntries(await readAll((await openSim(durable, { background: false })).storage)),
    formatEntries([entry(1, 1)]),
  );

  fileSystem.endProcess();
  const reopened = await openSim(fileSystem, { background: false });
  const recovered = formatEntries(await readAll(reopened.storage));
  assert.deepEqual(recovered, formatEntries([entry(1, 1), entry(2, 1)]));
  fileSystem.crash({ sector: () => "old", entry: () => false });
  const after = await openSim(fileSystem, { background: false });
  assert.deepEqual(formatEntries(await readAll(after.storage)), recovered);
});

for (const operation of ["create", "write", "dataSync"] as const) {
  /** @guarantee slow-or-full-disks */
  test(`on a full disk, a snapshot is abandoned and the log continues: ${operation}`, async () => {
    const fileSystem = createSimFileSystem();
    const { storage } = await openSim(fileSystem, { background: false });
    await storage.bootstrap(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1), entry(2, 1)] });
    for (let after = 0; ; after++) {
      fileSystem.fail({ operation, errno: "ENOSPC", pathPart: "store-", after });
      const outcome = await commitTestSnapshot(storage, { index: 1, bytes: new Uint8Array(3 << 20) }).catch(
        (error: unknown) => error,
      );
      fileSystem.clearFaults();
      if (outcome === undefined) break;
      assert.ok(EngineError.is(outcome, "NO_SPACE"), String(outcome));
      assert.deepEqual(
        fileSystem.paths().filter((path) => path.includes("store-")),
        [],
      );
      await storage.append({ vote: undefined, entries: [entry(storage.lastIndex + 1, 1)] });
      assert.equal(storage.store, undefined);
    }
    assert.ok(storage.lastIndex > 2);
    assert.equal(storage.store!.header!.meta.lastIncludedIndex, 1);
  });
}

/** @guarantee host-isolation */
test("opening rejects with DISK_FAILED if any kind of file operation fails", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await storage.bootstrap(meta());
  await storage.saveIdentity(new Uint8Array([1]));
  await storage.append({ vote: undefined, entries: [entry(1, 1)] });
  for (const operation of ["create", "write", "dataSync", "rename", "remove", "syncDirectory", "read"] as const) {
    const copy = fileSystem.clone();
    copy.fail({ operation, errno: "EIO" });
    await assert.rejects(openSim(copy), { code: "DISK_FAILED" }, operation);
  }
});

test("a corrupt or truncated identity file is CORRUPT", async () => {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem);
  await storage.saveIdentity(Buffer.from("who I am"));
  const path = fileSystem.paths().find((name) => name.endsWith("/identity"))!;
  for (let offset = 0; offset < fileSystem.contents(path).byteLength; offset++) {
    const copy = fileSystem.clone();
    flipSimBit(copy, path, offset, offset % 8);
    await assert.rejects(openSim(copy), { code: "CORRUPT" }, `byte ${offset}`);
    const cut = fileSystem.clone();
    truncateSimFile(cut, path, offset);
    await assert.rejects(openSim(cut), { code: "CORRUPT" }, `cut at ${offset}`);
  }
});

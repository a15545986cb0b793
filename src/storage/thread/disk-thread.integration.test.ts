import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { EngineError } from "../../errors.ts";
import { openDiskStorage, type DiskStorageOptions } from "./disk-storage.ts";
import { entry, meta, commitTestSnapshot, formatEntries, readAll, readSnapshotBytes } from "../test/fixture.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const root = temporaryDirectory();
let directories = 0;
const newDirectory = (): string => `${root}/d${directories++}/made`;

for (const thread of ["worker", "inline"] as const) {
  const options = (directory: string): DiskStorageOptions => ({
    directory,
    unsafeNoFsync: false,
    thread,
    segmentBytes: 128 * 1024,
  });

  test(`everything is recovered after closing and reopening, ${thread}`, async () => {
    const directory = newDirectory();
    const storage = await openDiskStorage(options(directory));
    assert.deepEqual(storage.recovered, { identity: undefined, log: undefined });
    await storage.saveIdentity(Buffer.from("me"));
    await storage.bootstrap(meta());
    const entries = Array.from({ length: 200 }, (_, i) => entry(i + 1, 1, 1000));
    await Promise.all(entries.map((logEntry) => storage.append({ vote: undefined, entries: [logEntry] })));
    await storage.append({ vote: { term: 4, votedFor: "00000000000000aa" }, entries: [] });
    await commitTestSnapshot(storage, { index: 120, bytes: new Uint8Array(400_000).fill(7) });
    await storage.discard(120);
    assert.ok(storage.syncMs > 0 && storage.logBytes > 0 && storage.diskBytes > 400_000);
    await storage.close();

    const progress: number[] = [];
    const reopened = await openDiskStorage({
      ...options(directory),
      onProgress: ({ bytes, maxBytes }) => progress.push(bytes / maxBytes),
    });
    assert.equal(Buffer.from(reopened.recovered.identity!).toString(), "me");
    assert.deepEqual(reopened.recovered.log!.vote, { term: 4, votedFor: "00000000000000aa" });
    assert.deepEqual(formatEntries(await readAll(reopened)), formatEntries(entries.slice(reopened.firstIndex - 1)));
    assert.ok((await readSnapshotBytes(reopened))!.equals(Buffer.alloc(400_000, 7)));
    assert.equal(progress.at(-1), 1);
    await reopened.close();
  });

  test(`a directory in use is rejected without disturbing its holder, ${thread}`, async () => {
    const directory = newDirectory();
    const storage = await openDiskStorage(options(directory));
    for (const other of ["worker", "inline"] as const) {
      const error = await openDiskStorage({ ...options(directory), thread: other }).catch((thrown: unknown) => thrown);
      assert.ok(EngineError.is(error, "IN_USE"), String(error));
    }
    await storage.bootstrap(meta());
    await storage.append({ vote: undefined, entries: [entry(1, 1)] });
    await storage.close();
  });

  test(`opening rejects and releases the lock if a file is corrupt, ${thread}`, async () => {
    const directory = newDirectory();
    const storage = await openDiskStorage(options(directory));
    await storage.close();
    writeFileSync(`${directory}/identity`, "no identity at all");
    for (let attempt = 0; attempt < 2; attempt++) {
      await assert.rejects(openDiskStorage(options(directory)), { code: "CORRUPT" });
    }
    rmSync(`${directory}/identity`);
    await (await openDiskStorage(options(directory))).close();
  });

  test(`a directory that cannot be created fails with DISK_FAILED, ${thread}`, async () => {
    writeFileSync(`${root}/file-${thread}`, "");
    await assert.rejects(openDiskStorage(options(`${root}/file-${thread}/data`)), { code: "DISK_FAILED" });
  });
}

/** @guarantee host-isolation */
test("if the disk thread exits unexpectedly, the storage fails and close() still resolves", async () => {
  const exitingWorkerUrl = new URL(
    `data:text/javascript,${encodeURIComponent(`
      import { parentPort, workerData } from "node:worker_threads";
      workerData.requests.on("message", ({ id, kind }) => {
        if (kind === "open") parentPort.postMessage({ id, value: { identity: undefined, log: undefined } });
        else process.exit(3);
      });
      parentPort.postMessage({ kind: "ready" });`)}`,
  );
  const storage = await openDiskStorage({
    directory: newDirectory(),
    unsafeNoFsync: false,
    thread: "worker",
    workerUrl: exitingWorkerUrl,
  });
  await assert.rejects(storage.bootstrap(meta()), { code: "DISK_FAILED" });
  assert.equal((await storage.failed).code, "DISK_FAILED");
  await storage.close();
});

test("a disk thread that cannot start fails with DISK_FAILED", async () => {
  const brokenWorkerUrl = new URL("data:text/javascript,throw new Error('broken')");
  await assert.rejects(
    openDiskStorage({ directory: newDirectory(), unsafeNoFsync: false, thread: "worker", workerUrl: brokenWorkerUrl }),
    {
      code: "DISK_FAILED",
    },
  );
});

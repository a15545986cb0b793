/** Tests storage while another program holds its files. On Windows, the sharing violations are real. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { holdFile, injectSharingViolations } from "../../host/test/busy-file.ts";
import { repoUrl } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { retryWhileBusy, withPatience } from "../../host/files/node-busy-files.ts";
import { createNodeFileSystem } from "../../host/files/node-file-system.ts";
import { createReadStream, readFile, rename, rm } from "../../host/files/node-files.ts";
import type { Storage } from "../storage.ts";
import { commitTestSnapshot, entry, formatEntries, meta, readAll } from "../test/fixture.ts";
import { openDiskStorage } from "./disk-storage.ts";

injectSharingViolations();

const ENTRY_BYTES = 3_000;

async function open(t: TestContext, directory: string): Promise<Storage> {
  const workerUrl = repoUrl("test/support/faulty/busy-disk-worker.ts").href;
  const storage = await openDiskStorage({ directory, thread: "worker", workerUrl, unsafeNoFsync: true, segmentBytes: 16_384 });
  t.after(() => storage.close());
  if (storage.recovered.log === undefined) await storage.bootstrap(meta());
  return storage;
}

/** Fills several segments. */
async function append(storage: Storage): Promise<void> {
  for (let i = 0; i < 20; i++) await storage.append({ vote: undefined, entries: [entry(storage.lastIndex + 1, 1, ENTRY_BYTES)] });
}

/** Waits until the disk thread has created and closed the file. */
async function holdWhenClosed(path: string): Promise<() => void> {
  while (!existsSync(path)) await sleep(10);
  return withPatience({ waitMs: 60_000 }, () => retryWhileBusy(() => holdFile(path)));
}

const oldestSegment = (directory: string): string =>
  `${directory}/${readdirSync(directory)
    .toSorted()
    .find((name) => name.endsWith(".log"))}`;

test("the log does without a held spare, and removes a held segment once it is released", async (t) => {
  const directory = temporaryDirectory();
  const storage = await open(t, directory);
  await append(storage);
  const oldest = oldestSegment(directory);
  const releases = [await holdWhenClosed(oldest), await holdWhenClosed(`${directory}/spare`)];
  await commitTestSnapshot(storage, { index: 15 });
  await storage.discard(15);
  await append(storage);
  assert.equal(oldestSegment(directory), oldest);
  for (const release of releases) release();
  await storage.discard(15);
  while (existsSync(oldest)) await sleep(10);
  await append(storage);
  await storage.close();
  const expected = Array.from({ length: 45 }, (_, i) => entry(16 + i, 1, ENTRY_BYTES));
  assert.deepEqual(formatEntries((await readAll(await open(t, directory))).slice(-45)), formatEntries(expected));
});

/** @guarantee slow-or-full-disks */
test("appends continue while other requests wait for a held file", async (t) => {
  const directory = temporaryDirectory();
  const storage = await open(t, directory);
  await storage.saveIdentity(Buffer.from("old"));
  await append(storage);
  for (const [path, request] of [
    [`${directory}/identity`, () => storage.saveIdentity(Buffer.from("new"))],
    [oldestSegment(directory), () => storage.read({ from: 1, through: 1, maxBytes: 10_000 })],
  ] as const) {
    const release = await holdWhenClosed(path);
    const waiting = request();
    assert.equal(await Promise.race([waiting, append(storage).then(() => "appended")]), "appended");
    release();
    await waiting;
  }
});

test("opens, renames and deletions wait for a held file, within a limit", async () => {
  const files = createNodeFileSystem();
  const directory = `${temporaryDirectory()}/files`;
  const [held, other] = [`${directory}/held`, `${directory}/other`];
  const hold = (): (() => void) => {
    mkdirSync(directory, { recursive: true });
    for (const path of [held, other]) writeFileSync(path, "");
    return holdFile(held);
  };
  for (const operation of [
    () => files.open(held, "write").close(),
    () => files.rename(held, other),
    () => files.rename(other, held),
    () => files.remove(held),
    () => files.removeDirectory(process.platform === "win32" ? directory : held),
  ]) {
    const release = hold();
    assert.throws(() => withPatience({ waitMs: 20 }, operation), { name: "FileError" });
    withPatience({ meanwhile: release }, operation);
  }
  for (const operation of [
    () => rename(other, held),
    () => rm(held),
    () => readFile(held),
    () => createReadStream(held, {}).toArray(),
  ])
    await Promise.all([sleep(20).then(hold()), operation()]);
});

test("a failed sync or write is not retried, whatever its code", () => {
  for (const syscall of ["fsync", "fdatasync", "write"]) {
    let attempts = 0;
    const fail = (): never => {
      throw Object.assign(new Error(`attempt ${++attempts}`), { code: "EBUSY", syscall });
    };
    assert.throws(() => retryWhileBusy(fail), /attempt 1$/);
  }
});

/**
 * Tests a full disk. The log must continue in its reserved space, report that the disk is full, and
 * recover once space is freed, without losing anything acknowledged.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import type { Entry } from "../../core/raft/entry.ts";
import { EngineError } from "../../errors.ts";
import { SimulatedCrash, type SimOperation } from "../../testing/simulated/sim-file-system.ts";
import { loadIdentity } from "../identity-file.ts";
import { LOG_END_NAME } from "../log/log-end.ts";
import type { Storage } from "../storage.ts";
import {
  DIRECTORY,
  SEGMENT_BYTES,
  entry,
  meta,
  commitTestSnapshot,
  createSimFileSystem,
  openSim,
  formatEntries,
  readAll,
  readSnapshotBytes,
  seededRandom,
} from "../test/fixture.ts";
import { countFileOperations } from "../../testing/test/sim-files.ts";
import { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";

const SPARE = `${DIRECTORY}/spare`;

/** Creates a bootstrapped log with a complete spare file, on a disk with `freeBytes` left. */
async function logWithSpare(freeBytes?: number): Promise<{ fileSystem: FaultyFileSystem; storage: Storage; entries: Entry[] }> {
  const fileSystem = createSimFileSystem();
  const { storage, port } = await openSim(fileSystem);
  await storage.bootstrap(meta());
  const entries = [entry(1, 1)];
  await storage.append({ vote: { term: 1, votedFor: "00000000000000aa" }, entries });
  while (port.server.runBackgroundSlice(false));
  assert.equal(fileSystem.contents(SPARE).byteLength, SEGMENT_BYTES, "a spare is preallocated before it is needed");
  if (freeBytes !== undefined) fileSystem.limit(freeBytes);
  return { fileSystem, storage, entries };
}

const WAITING = "waiting for space";

/** The disk responds in microtasks, so a write that is still pending after them waits for space. */
function unlessWaiting(write: Promise<void>): Promise<string | void> {
  return Promise.race([write, setImmediate(WAITING)]);
}

/** Appends up to `count` entries sequentially. Returns the first rejection, WAITING, or undefined. */
async function fill(storage: Storage, entries: Entry[], count: number, payloadBytes = 400): Promise<unknown> {
  for (let i = 0; i < count; i++) {
    const next = entry(entries.length + 1, 1, payloadBytes);
    try {
      if ((await unlessWaiting(storage.append({ vote: undefined, entries: [next] }))) === WAITING) return WAITING;
    } catch (error) {
      return error;
    }
    entries.push(next);
  }
  return undefined;
}

async function repeatUntil(condition: () => boolean, step: () => Promise<unknown>): Promise<void> {
  for (let i = 0; i < 1_000 && !condition(); i++) await step();
  assert.ok(condition());
}

/** @guarantee slow-or-full-disks */
test("the first ENOSPC does not fail the storage: writes continue in the spare until makeRoom() finds space", async () => {
  const { fileSystem, storage, entries } = await logWithSpare(0);
  let changes = 0;
  storage.onFullChange(() => changes++);
  await repeatUntil(
    () => storage.full,
    () => fill(storage, entries, 1),
  );
  assert.equal(changes, 1);
  const reserve = storage.reserveBytes;
  assert.ok(reserve >= SEGMENT_BYTES / 2, `${reserve} reserved bytes remain when the full disk is detected`);
  assert.equal(await storage.restoreReserve(), false);
  assert.ok(storage.full);
  assert.equal(await fill(storage, entries, 6), undefined, "the reserve has space for what must be written");
  await storage.append({ vote: { term: 2, votedFor: undefined }, entries: [] });
  assert.ok(storage.reserveBytes < reserve);
  fileSystem.limit(undefined);
  await repeatUntil(
    () => !storage.full,
    () => storage.restoreReserve(),
  );
  assert.equal(changes, 2);
  assert.ok(storage.reserveBytes >= SEGMENT_BYTES, "the spare is complete again");
  assert.equal(await fill(storage, entries, 60), undefined);
  fileSystem.crash();
  const reopened = await openSim(fileSystem);
  assert.deepEqual(formatEntries(await readAll(reopened.storage)), formatEntries(entries));
});

/** @guarantee slow-or-full-disks */
test("writes that exceed the reserve wait, and complete in order once there is space", async () => {
  const { fileSystem, storage, entries } = await logWithSpare(0);
  assert.equal(await fill(storage, entries, 200), WAITING);
  entries.push(entry(entries.length + 1, 1, 400));
  assert.deepEqual([storage.full, storage.reserveBytes], [true, 0]);
  entries.push(entry(entries.length + 1, 1, 30_000));
  const last = storage.append({ vote: undefined, entries: entries.slice(-1) });
  for (let probes = 0; probes < 100 && (await unlessWaiting(last)) === WAITING; probes++) {
    assert.ok(storage.full);
    fileSystem.limit(1_024);
    await storage.restoreReserve();
  }
  assert.equal(await unlessWaiting(last), undefined);
  fileSystem.crash();
  const reopened = await openSim(fileSystem);
  assert.deepEqual(formatEntries(await readAll(reopened.storage)), formatEntries(entries));
});

/** @guarantee slow-or-full-disks */
test("a storage without any reserve opens however often it is stopped, and keeps its log and its store", async () => {
  for (const payloadBytes of [400, 3_000, 7_000]) {
    const { fileSystem, storage: first, entries } = await logWithSpare();
    await commitTestSnapshot(first, { index: 1, bytes: new Uint8Array(50_000).fill(7) });
    fileSystem.limit(0);
    let storage = first;
    for (let restart = 0; restart < 12; restart++) {
      // Large writes leave torn ones behind, which smaller ones then overwrite.
      assert.equal(await fill(storage, entries, 200, restart < 6 ? payloadBytes : 400), WAITING);
      if (restart % 3 === 0) await storage.close();
      if (restart % 3 === 1) fileSystem.crash();
      else fileSystem.endProcess();
      fileSystem.limit(0);
      ({ storage } = await openSim(fileSystem));
      assert.ok(storage.full);
      assert.deepEqual(formatEntries(await readAll(storage)), formatEntries(entries.slice(storage.firstIndex - 1)));
      assert.deepEqual(await readSnapshotBytes(storage), Buffer.alloc(50_000, 7));
    }
  }
});

/** @guarantee slow-or-full-disks */
test("opening on a full disk makes a group durable whose sync had failed", async () => {
  const { fileSystem, storage, entries } = await logWithSpare();
  fileSystem.fail({ operation: "dataSync", errno: "EIO" });
  entries.push(entry(2, 1, 2_000));
  await assert.rejects(storage.append({ vote: undefined, entries: entries.slice(1) }), { code: "DISK_FAILED" });
  fileSystem.endProcess();
  fileSystem.limit(0);
  assert.equal((await openSim(fileSystem)).storage.lastIndex, 2);
  fileSystem.crash();
  assert.deepEqual(formatEntries(await readAll((await openSim(fileSystem)).storage)), formatEntries(entries));
});

/** @guarantee slow-or-full-disks */
test("an identity is saved in the log's reserve, or else once there is space", async () => {
  const { fileSystem, storage, entries } = await logWithSpare(0);
  const saved = (): number | undefined => loadIdentity(fileSystem, DIRECTORY)?.[0];
  await storage.saveIdentity(Uint8Array.of(1));
  assert.equal(await fill(storage, entries, 200), WAITING);
  await assert.rejects(storage.saveIdentity(Uint8Array.of(2)), { code: "NO_SPACE" });
  await storage.restoreReserve();
  assert.equal(saved(), 1);
  fileSystem.limit(undefined);
  await storage.restoreReserve();
  assert.equal(saved(), 2);
});

/**
 * Frees space on a full disk: the log releases part of its space, a snapshot is written and
 * referenced, and the log then discards its old entries.
 */
async function freeSpaceWithSnapshot(fileSystem: FaultyFileSystem, storage: Storage, entries: Entry[]): Promise<void> {
  assert.equal(await fill(storage, entries, 2, 60), undefined);
  await storage.releaseReserveAndRoll();
  const snapshotIndex = storage.lastIndex;
  assert.equal(await fill(storage, entries, 2, 60), undefined);
  await commitTestSnapshot(storage, { index: snapshotIndex });
  await storage.discard(snapshotIndex);
  while (await storage.restoreReserve());
  assert.equal(storage.full, false);
  assert.ok(storage.firstIndex > snapshotIndex - 5, "the log before the snapshot is discarded");
  assert.equal(await fill(storage, entries, 2), undefined);
  assert.ok(fileSystem.paths().includes(SPARE), "the spare is recreated");
}

/** Creates a multi-segment log on a disk that has filled up, with an incomplete spare file or none. */
async function fullLog(hasSpare: boolean): Promise<{ fileSystem: FaultyFileSystem; storage: Storage; entries: Entry[] }> {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { segmentBytes: hasSpare ? 1 << 20 : SEGMENT_BYTES });
  await storage.bootstrap(meta());
  const entries: Entry[] = [];
  await fill(storage, entries, 24, hasSpare ? 40_000 : 400);
  if (hasSpare) fileSystem.limit(600 << 10);
  else fileSystem.limit(0);
  await repeatUntil(
    () => storage.full,
    () => fill(storage, entries, 1, hasSpare ? 40_000 : 400),
  );
  return { fileSystem, storage, entries };
}

for (const hasSpare of [true, false]) {
  const description = hasSpare ? "a spare" : "only preallocated zeros";
  test(`a log on a full disk with ${description} releases space only once, and drops old entries when it references a snapshot`, async () => {
    const { fileSystem, storage, entries } = await fullLog(hasSpare);
    const before = storage.reserveBytes;
    await storage.releaseReserveAndRoll();
    const after = storage.reserveBytes;
    assert.ok(after < before && after >= before / 4, `${before} bytes, then ${after}`);
    await storage.releaseReserveAndRoll();
    assert.ok(storage.reserveBytes >= after - 1024, "the log releases no more space");
    await storage.close();
    fileSystem.endProcess();
    const reopened = await openSim(fileSystem, { background: false });
    assert.deepEqual(formatEntries(await readAll(reopened.storage)), formatEntries(entries));
    const other = await fullLog(hasSpare);
    await freeSpaceWithSnapshot(other.fileSystem, other.storage, other.entries);
  });

  test(`a crash at any file operation while a full disk with ${description} frees space loses no acknowledged entry`, async () => {
    const reference = await fullLog(hasSpare);
    const operationsBefore = countFileOperations(reference.fileSystem);
    await freeSpaceWithSnapshot(reference.fileSystem, reference.storage, reference.entries);
    const operations = countFileOperations(reference.fileSystem) - operationsBefore;
    assert.ok(operations > 20, `${operations} calls`);
    for (let crashPoint = 0; crashPoint < operations; crashPoint++) {
      await crashAt(crashPoint, await fullLog(hasSpare));
    }
  });
}

async function crashAt(
  crashPoint: number,
  {
    fileSystem,
    storage,
    entries,
  }: { readonly fileSystem: FaultyFileSystem; readonly storage: Storage; readonly entries: Entry[] },
): Promise<void> {
  fileSystem.crashAfterOperations(crashPoint);
  // This never settles after the crash.
  void freeSpaceWithSnapshot(fileSystem, storage, entries).catch(() => {});
  for (let i = 0; i < 100; i++) await setImmediate();
  const acknowledged = formatEntries(entries);
  fileSystem.crash();
  fileSystem.limit(undefined);
  const reopened = await openSim(fileSystem);
  const { firstIndex, lastIndex } = reopened.storage;
  const recovered = formatEntries(await readAll(reopened.storage));
  assert.deepEqual(
    recovered.slice(0, acknowledged.length - firstIndex + 1),
    acknowledged.slice(firstIndex - 1),
    `crash at ${crashPoint}`,
  );
  await reopened.storage.append({ vote: undefined, entries: [entry(lastIndex + 1, 1)] });
}

/** @guarantee slow-or-full-disks */
test("a storage on a full disk can be reopened without using its reserve, and is full until there is space", async () => {
  const { fileSystem, storage, entries } = await logWithSpare(0);
  assert.equal(await fill(storage, entries, 3), undefined);
  const { reserveBytes } = storage;
  await storage.close();
  fileSystem.endProcess();
  fileSystem.limit(0);
  const reopened = await openSim(fileSystem, { background: false });
  assert.equal(reopened.storage.reserveBytes, reserveBytes);
  assert.deepEqual(formatEntries(await readAll(reopened.storage)), formatEntries(entries));
  while (await reopened.storage.restoreReserve());
  assert.ok(reopened.storage.full);
  assert.equal(await fill(reopened.storage, entries, 3), undefined);
  fileSystem.limit(undefined);
  while (await reopened.storage.restoreReserve());
  assert.ok(!reopened.storage.full);
});

/**
 * Creates a log with a store and fills a disk with `freeBytes` left, so that the spare is as large
 * as that space allows. Then writes a few small entries, as a node on a full disk does.
 */
async function filledDisk(freeBytes: number, smallEntries: number): Promise<{ fileSystem: FaultyFileSystem; entries: Entry[] }> {
  const fileSystem = createSimFileSystem();
  const { storage } = await openSim(fileSystem, { segmentBytes: FILLED_SEGMENT_BYTES });
  await storage.bootstrap(meta());
  const entries: Entry[] = [];
  await fill(storage, entries, 4, 4_000);
  await commitTestSnapshot(storage, { index: 1 });
  fileSystem.limit(freeBytes);
  await repeatUntil(
    () => storage.full,
    () => fill(storage, entries, 1, 4_000),
  );
  await fill(storage, entries, smallEntries);
  return { fileSystem, entries };
}

const FILLED_SEGMENT_BYTES = 128 << 10;
const filledOptions = { segmentBytes: FILLED_SEGMENT_BYTES, background: false };

/** @guarantee slow-or-full-disks */
test("a storage on a full disk can be reopened and written repeatedly, whatever the size of its spare", async () => {
  const spares = new Set<number>();
  for (let freeBytes = 16 << 10; freeBytes <= 160 << 10; freeBytes += 16 << 10) {
    const { fileSystem, entries } = await filledDisk(freeBytes, (freeBytes >> 14) % 5);
    spares.add(fileSystem.paths().includes(SPARE) ? fileSystem.contents(SPARE).byteLength : 0);
    for (let restart = 0; restart < 6; restart++) {
      if (restart % 2 === 0) fileSystem.endProcess();
      else fileSystem.crash();
      // Another program takes the free space in the meantime.
      fileSystem.limit(0);
      const { storage } = await openSim(fileSystem, filledOptions);
      assert.deepEqual(
        formatEntries(await readAll(storage)),
        formatEntries(entries.slice(storage.firstIndex - 1)),
        `${freeBytes}, ${restart}`,
      );
      assert.equal(await fill(storage, entries, 2), undefined, `${freeBytes}, ${restart}`);
      if (restart % 3 === 0) await storage.close();
    }
  }
  assert.ok(spares.has(0) && spares.size > 4, [...spares].join());
});

/** @guarantee slow-or-full-disks */
test("after a power failure at any file operation while opening on a full disk, the next open finds every entry", async () => {
  for (const freeBytes of [16 << 10, 96 << 10, 128 << 10]) {
    const { fileSystem, entries } = await filledDisk(freeBytes, 1);
    fileSystem.endProcess();
    for (let crashPoint = 0, isOpened = false; !isOpened; crashPoint++) {
      const copy = fileSystem.clone(seededRandom(crashPoint));
      copy.limit(0);
      copy.crashAfterOperations(crashPoint);
      isOpened = await openSim(copy, filledOptions).then(
        () => true,
        (error: unknown) => {
          assert.ok(error instanceof SimulatedCrash, String(error));
          return false;
        },
      );
      copy.crash();
      const { storage } = await openSim(copy, filledOptions);
      assert.deepEqual(
        formatEntries(await readAll(storage)),
        formatEntries(entries.slice(storage.firstIndex - 1)),
        `${freeBytes}, crash at ${crashPoint}`,
      );
      assert.equal(await fill(storage, entries.slice(), 1), undefined, `${freeBytes}, crash at ${crashPoint}`);
    }
  }
});

/** @guarantee slow-or-full-disks */
test("a group whose sync failed with ENOSPC is rewritten, and only the second copy counts", async () => {
  const { fileSystem, storage, entries } = await logWithSpare();
  fileSystem.fail({ operation: "dataSync", errno: "ENOSPC" });
  assert.equal(await fill(storage, entries, 1), undefined);
  assert.ok(storage.full);
  assert.equal(await fill(storage, entries, 2), undefined);
  await storage.close();
  // The page cache still has the first copy.
  fileSystem.endProcess();
  const reopened = await openSim(fileSystem);
  assert.deepEqual(formatEntries(await readAll(reopened.storage)), formatEntries(entries));
});

test("an incomplete spare is completed after a restart", async () => {
  const fileSystem = createSimFileSystem();
  const first = await openSim(fileSystem, { segmentBytes: 1 << 20 });
  await first.storage.bootstrap(meta());
  // Write the zeros after the log's last group, and two of the spare's four slices.
  while (!fileSystem.paths().includes(SPARE) || fileSystem.contents(SPARE).byteLength < 512 << 10)
    first.port.server.runBackgroundSlice(false);
  await first.storage.close();
  fileSystem.crash();
  const reopened = await openSim(fileSystem, { segmentBytes: 1 << 20, background: false });
  assert.equal(fileSystem.contents(SPARE).byteLength, 512 << 10);
  while (reopened.port.server.runBackgroundSlice(false));
  assert.equal(fileSystem.contents(SPARE).byteLength, 1 << 20);
});

test("a snapshot that does not fit on disk is abandoned, its store is removed, and the log is not full", async () => {
  const { fileSystem, storage, entries } = await logWithSpare(10_000);
  const before = fileSystem.paths();
  await assert.rejects(commitTestSnapshot(storage, { index: 1, bytes: new Uint8Array(300_000) }), { code: "NO_SPACE" });
  assert.deepEqual(fileSystem.paths(), before);
  assert.equal(await fill(storage, entries, 3), undefined);
  assert.ok(!storage.full);
});

/**
 * Appends several segments' worth of entries, references a snapshot and discards entries. Records
 * what was acknowledged, and stops at the first rejection.
 */
async function workload(storage: Storage, acknowledged: Entry[]): Promise<void> {
  let failure = await fill(storage, acknowledged, 12, 700);
  if (failure !== undefined) return;
  try {
    if ((await unlessWaiting(commitTestSnapshot(storage, { index: 5, bytes: new Uint8Array(1_000) }))) === WAITING) return;
    await storage.discard(5);
  } catch (error) {
    assert.ok(EngineError.is(error), String(error));
  }
  failure = await fill(storage, acknowledged, 16, 700);
  if (failure === undefined) await fill(storage, acknowledged, 4, 6_000);
}

const OPERATIONS: readonly SimOperation[] = ["create", "write", "dataSync", "rename", "syncDirectory"];

describe("a fault at every single file operation", () => {
  for (const errno of ["ENOSPC", "EIO"] as const) {
    for (const operation of OPERATIONS) {
      for (const times of [1, Infinity]) {
        test(`${errno} at each ${operation}, ${times === 1 ? "once" : "from then on"}: no acknowledged entry is lost`, async () => {
          for (let after = 0; after < 400; after++) {
            const { fileSystem, storage, entries } = await logWithSpare();
            const before = fileSystem.counts[operation];
            fileSystem.fail({ operation, errno, after, times });
            await workload(storage, entries);
            if (fileSystem.counts[operation] - before <= after) return;
            const failure = await Promise.race([storage.failed, Promise.resolve(undefined)]);
            if (failure !== undefined) assert.equal(failure.code, errno === "EIO" ? "DISK_FAILED" : "NO_SPACE");
            // That file is only a lower bound, so an error there loses nothing.
            else if (errno === "EIO") assert.deepEqual([...fileSystem.failedPaths], [`${DIRECTORY}/${LOG_END_NAME}`]);
            await storage.close();
            if (after % 2 === 0) fileSystem.crash();
            else fileSystem.endProcess();
            fileSystem.clearFaults();
            const reopened = await openSim(fileSystem);
            const firstIndex = reopened.storage.firstIndex;
            const recovered = await readAll(reopened.storage);
            const expected = entries.slice(firstIndex - 1);
            assert.deepEqual(
              formatEntries(recovered.slice(0, expected.length)),
              formatEntries(expected),
              `${operation} ${after}`,
            );
            assert.equal(await fill(reopened.storage, [...entries.slice(0, firstIndex - 1), ...recovered], 2), undefined);
          }
          assert.fail("the workload should finish in fewer than 400 operations");
        });
      }
    }
  }

  /** @guarantee slow-or-full-disks */
  test("every acknowledged entry is recovered, however much space the disk has", async () => {
    for (let free = 0; free <= 40_960; free += 512) {
      const { fileSystem, storage, entries } = await logWithSpare(free);
      await workload(storage, entries);
      await storage.close();
      if (free % 1_024 === 0) fileSystem.crash();
      else fileSystem.endProcess();
      fileSystem.limit(undefined);
      const reopened = await openSim(fileSystem);
      const recovered = await readAll(reopened.storage);
      const expected = entries.slice(reopened.storage.firstIndex - 1);
      assert.deepEqual(formatEntries(recovered.slice(0, expected.length)), formatEntries(expected), `${free} bytes free`);
    }
  });
});

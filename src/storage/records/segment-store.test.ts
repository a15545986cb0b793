import assert from "node:assert/strict";
import { test } from "node:test";
import { STORE_SEGMENT_BYTES } from "../limits.ts";
import { createSimFileSystem, seededRandom } from "../test/fixture.ts";
import { numberKey } from "./record-index.ts";
import { openSegmentStore } from "./segment-store-recovery.ts";
import { SegmentStore } from "./segment-store.ts";
import { packBatch } from "./store-format.ts";
import { storeSegmentPath } from "./segment-store-file.ts";
import { PENDING_BATCH_RETAINED_RECORDS } from "./pending-batch.ts";

test("overwritten segments are reclaimed, so the files stay proportional to the live records", () => {
  const fileSystem = createSimFileSystem();
  const options = { fileSystem, directory: "/data/store", segmentBytes: STORE_SEGMENT_BYTES, random: seededRandom(1) };
  const store = SegmentStore.create(options);
  const put = (key: number, fill: number): void => {
    const batch = { puts: [[numberKey(114, key, 0), new Uint8Array(100_000).fill(fill)] as const], deletes: [] };
    for (const { part, last } of packBatch(batch)) store.write(part, last);
    // Only the urgent work runs, as under sustained load.
    while (store.runBackgroundSlice(true));
  };
  // Never overwritten, so it has to be moved out of each segment that is removed.
  put(100, 255);
  const firstSegment = storeSegmentPath(options.directory, 1);
  for (let round = 0; round < 150; round++) {
    put(round % 5, round);
    assert.ok(store.bytes.used < 4e6, `${store.bytes.used} bytes for 600 KB of records`);
  }
  assert.ok(!fileSystem.exists(firstSegment));
  const fileBytes = fileSystem.paths().reduce((sum, path) => sum + fileSystem.contents(path).byteLength, 0);
  assert.ok(fileBytes < 4e6, `${fileBytes} bytes in files`);
  store.sync();
  fileSystem.crash();
  const reopened = openSegmentStore(options);
  assert.deepEqual(
    [0, 1, 2, 3, 4, 100].map((key) => reopened.get(numberKey(114, key, 0))?.[99_999]),
    [145, 146, 147, 148, 149, 255],
  );
});

test("an unfinished batch is reported as a torn write after a crash, but not after a clean close", () => {
  for (const close of ["close", "closeUnclean"] as const) {
    const options = {
      fileSystem: createSimFileSystem(),
      directory: "/data/store",
      segmentBytes: STORE_SEGMENT_BYTES,
      random: seededRandom(1),
    };
    const store = SegmentStore.create(options);
    for (const key of [1, 2])
      for (const { part } of packBatch({ puts: [[numberKey(114, key, 0), new Uint8Array(10)]], deletes: [] }))
        store.write(part, key === 1);
    store[close]();
    let isTorn = false;
    const reopened = openSegmentStore({ ...options, onDiscarded: () => (isTorn = true) });
    assert.deepEqual([reopened.records, isTorn], [1, close === "closeUnclean"]);
  }
});

test("a store that lacks a segment between two others is CORRUPT", () => {
  const options = { fileSystem: createSimFileSystem(), directory: "/data/store", segmentBytes: 16_384, random: seededRandom(1) };
  const store = SegmentStore.create(options);
  for (let key = 0; key < 8; key++)
    for (const { part } of packBatch({ puts: [[numberKey(114, key, 0), new Uint8Array(10_000)]], deletes: [] }))
      store.write(part, true);
  store.close();
  options.fileSystem.remove(storeSegmentPath(options.directory, 2));
  assert.throws(() => openSegmentStore(options), { code: "CORRUPT", message: /segment 2.*no file/ });
});

test("a store that has shrunk its buffers after a huge batch writes the next one correctly", () => {
  const options = {
    fileSystem: createSimFileSystem(),
    directory: "/data/store",
    segmentBytes: STORE_SEGMENT_BYTES,
    random: seededRandom(1),
  };
  const store = SegmentStore.create(options);
  const keys = Array.from({ length: PENDING_BATCH_RETAINED_RECORDS + 1 }, (_, key) => numberKey(114, key, 0));
  for (const batch of [
    { puts: keys.map((key) => [key, Uint8Array.of(1)] as const), deletes: [] },
    { puts: [], deletes: keys.slice(0, 5) },
  ]) {
    for (const { part, last } of packBatch(batch)) store.write(part, last);
  }
  store.close();
  assert.equal(openSegmentStore(options).records, keys.length - 5);
});

test("a segment whose creation was interrupted by the end of the process keeps later writes through a power loss", () => {
  for (const isDiskFull of [false, true]) {
    const fileSystem = createSimFileSystem();
    const options = { fileSystem, directory: "/data/store", segmentBytes: 32_768, random: seededRandom(1) };
    const put = (store: SegmentStore, key: number): void => {
      for (const { part, last } of packBatch({ puts: [[Uint8Array.of(key), Uint8Array.of(key)]], deletes: [] }))
        store.write(part, last);
      store.sync();
    };
    const first = SegmentStore.create(options);
    put(first, 1);
    // The new segment has been renamed, but its directory is not synced. It has only a head, unless an open copies a batch to it.
    fileSystem.fail({ operation: "syncDirectory", errno: "EIO" });
    first.abort();
    assert.throws(() => (isDiskFull ? openSegmentStore(options) : put(first, 9)), { operation: "syncDirectory" });
    fileSystem.endProcess();
    if (isDiskFull) fileSystem.fail({ operation: "create", errno: "ENOSPC" });
    put(openSegmentStore(options), 2);
    fileSystem.crash({ entry: () => false });
    assert.deepEqual(openSegmentStore(options).get(Uint8Array.of(2)), Uint8Array.of(2));
  }
});

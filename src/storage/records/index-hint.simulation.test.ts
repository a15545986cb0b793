import assert from "node:assert/strict";
import { test } from "node:test";
import { flipSimBit, truncateSimFile } from "../../testing/test/sim-files.ts";
import { createSimFileSystem, seededRandom } from "../test/fixture.ts";
import { HINT_NAME, peekSmallRecordBytes } from "./index-hint.ts";
import { numberKey } from "./record-index.ts";
import { listStoreSegments, storeSegmentPath } from "./segment-store-file.ts";
import { openSegmentStore } from "./segment-store-recovery.ts";
import { SegmentStore } from "./segment-store.ts";
import { BatchReader, packBatch } from "./store-format.ts";

const DIRECTORY = "/data/store";
const HINT = `${DIRECTORY}/${HINT_NAME}`;

/** Overwrites and deletes scattered keys, so that segments are rewritten and their slots reused. */
function churn(store: SegmentStore, from: number, to: number): void {
  for (let round = from; round < to; round++) {
    const keys = Array.from({ length: 50 }, (_, i) => numberKey(117, ((round * 50 + i) * 7_919) % 1_000, i % 2));
    const puts = [...keys.slice(5), Uint8Array.of(round % 3)].map((key) => [key, new Uint8Array(200).fill(round)] as const);
    for (const { part, last } of packBatch({ puts, deletes: keys.slice(0, 5) })) store.write(part, last);
    while (store.runBackgroundSlice(true));
  }
}

function contentsOf(store: SegmentStore) {
  const [cursor, reader] = [store.openCursor({ start: Uint8Array.of(0) }), new BatchReader()];
  for (let page = cursor.read(4_096); page !== undefined; page = cursor.read(4_096)) reader.add(page);
  const { used, free } = store.bytes;
  return { records: reader.puts, liveBytes: used - free };
}

function createClosedStore(rounds = 150) {
  const fileSystem = createSimFileSystem();
  const options = { fileSystem, directory: DIRECTORY, segmentBytes: 32_768, random: seededRandom(1) };
  const store = SegmentStore.create(options);
  churn(store, 0, rounds);
  const contents = contentsOf(store);
  store.close();
  const scanned = new Set<number>();
  const open = (): SegmentStore => {
    scanned.clear();
    return openSegmentStore({ ...options, onProgress: (bytes) => scanned.add(bytes) });
  };
  return { fileSystem, options, contents, open, scannedGroups: () => scanned.size };
}

test("after a clean close, a store opens without scanning its segments, and continues correctly", () => {
  const { fileSystem, contents, open, scannedGroups } = createClosedStore();
  const store = open();
  assert.ok(scannedGroups() <= 1, `${scannedGroups()} groups were scanned`);
  assert.deepEqual(contentsOf(store), contents);
  assert.ok(!fileSystem.exists(HINT));
  churn(store, 150, 300);
  const later = contentsOf(store);
  store.sync();
  store.closeUnclean();
  assert.deepEqual(contentsOf(open()), later);
  assert.ok(scannedGroups() > 20);
});

test("a hint gives the size of the small records without opening the store", () => {
  const { fileSystem, open, contents } = createClosedStore();
  const store = open();
  assert.equal(peekSmallRecordBytes(fileSystem, DIRECTORY), 0);
  for (const { part, last } of packBatch({ puts: [[numberKey(118, 1, 0), new Uint8Array(20_000)]], deletes: [] }))
    store.write(part, last);
  store.close();
  assert.equal(peekSmallRecordBytes(fileSystem, DIRECTORY), contents.liveBytes);
  flipSimBit(fileSystem, HINT, 100, 0);
  assert.equal(peekSmallRecordBytes(fileSystem, DIRECTORY), 0);
});

test("a damaged or truncated hint is ignored", () => {
  for (const offset of [40, 2_000, 10_000])
    for (const isTruncated of [false, true]) {
      const { fileSystem, contents, open, scannedGroups } = createClosedStore();
      if (isTruncated) truncateSimFile(fileSystem, HINT, offset);
      else flipSimBit(fileSystem, HINT, offset, 0);
      assert.deepEqual(contentsOf(open()), contents);
      assert.ok(scannedGroups() > 20);
    }
});

test("a hint that an older version has left in place does not hide that version's writes", () => {
  for (const rounds of [0, 1, 150]) {
    const { fileSystem, open } = createClosedStore();
    fileSystem.rename(HINT, "/data/kept");
    const store = open();
    churn(store, 150, 150 + rounds);
    const later = contentsOf(store);
    store.close();
    fileSystem.rename("/data/kept", HINT);
    assert.deepEqual(contentsOf(open()), later);
  }
});

test("a hint does not hide a missing, truncated or damaged segment", () => {
  type Damage = (fileSystem: ReturnType<typeof createSimFileSystem>, path: string) => void;
  const damages: Damage[] = [
    (fileSystem, path) => fileSystem.remove(path),
    (fileSystem, path) => truncateSimFile(fileSystem, path, 2_048),
    (fileSystem, path) => flipSimBit(fileSystem, path, 2_000, 0),
  ];
  for (const damage of damages) {
    const { fileSystem, options, open } = createClosedStore();
    damage(fileSystem, storeSegmentPath(DIRECTORY, listStoreSegments(options).at(-2)!));
    const load = (): void => {
      const scan = open().openScan({ start: numberKey(117, 0, 0), end: numberKey(118, 0, 0) });
      while (scan.read(4_096) !== undefined);
    };
    assert.throws(load, { code: "CORRUPT" });
  }
});

test("a store continues correctly on a full disk if a power loss has kept the hint but not the record of the close", () => {
  // The last segment has space for another batch only after some of these.
  for (const rounds of [150, 151, 152, 153]) {
    const { fileSystem, open } = createClosedStore(rounds);
    fileSystem.crash({ sector: () => "old" });
    fileSystem.fail({ operation: "create", errno: "ENOSPC" });
    const store = open();
    const key = numberKey(118, 0, 0);
    for (const { part, last } of packBatch({ puts: [[key, Uint8Array.of(1)]], deletes: [] })) store.write(part, last);
    store.sync();
    store.closeUnclean();
    assert.deepEqual(open().get(key), Uint8Array.of(1));
  }
});

test("a hint that cannot be read or removed does not keep the store from opening", () => {
  for (const fault of [{ operation: "read" }, { operation: "read", after: 1 }, { operation: "remove" }] as const) {
    const { fileSystem, contents, open } = createClosedStore();
    fileSystem.fail({ ...fault, errno: "EIO", pathPart: HINT_NAME });
    assert.deepEqual(contentsOf(open()), contents);
  }
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { flipSimBit } from "../../testing/test/sim-files.ts";
import { createSimFileSystem, seededRandom } from "../test/fixture.ts";
import { numberKey, readNumberKey } from "./record-index.ts";
import { storeSegmentPath } from "./segment-store-file.ts";
import { SegmentStore } from "./segment-store.ts";
import { BatchReader, packBatch } from "./store-format.ts";

const TAG = 117;
const RANGE = { start: numberKey(TAG, 100, 0), end: numberKey(TAG, 900, 0) };

/** Returns a store whose keys were written in scattered order, and partly overwritten, deleted and moved since. */
function createScatteredStore() {
  const options = { fileSystem: createSimFileSystem(), directory: "/data/store", segmentBytes: 16_384, random: seededRandom(1) };
  const store = SegmentStore.create(options);
  for (let round = 0; round < 120; round++) {
    const numbers = Array.from({ length: 50 }, (_, i) => ((round * 50 + i) * 7_919) % 1_000);
    const puts = numbers
      .slice(5)
      .map((number, i) => [numberKey(TAG + (i % 9 === 0 ? 1 : 0), number, 0), new Uint8Array(40).fill(round)] as const);
    const deletes = numbers.slice(0, 5).map((number) => numberKey(TAG, (number + round) % 1_000, 1));
    for (const { part, last } of packBatch({ puts, deletes })) store.write(part, last);
    while (store.runBackgroundSlice(true));
  }
  return { store, options };
}

function readAll(cursor: { read(maxBytes: number): Uint8Array | undefined }): { pages: number; records: string[] } {
  const reader = new BatchReader();
  let pages = 0;
  for (let page = cursor.read(4_096); page !== undefined; page = cursor.read(4_096), pages++) reader.add(page);
  return { pages, records: reader.puts.map(([key, value]) => `${JSON.stringify(readNumberKey(key))} ${value[0]}`) };
}

test("a scan returns the same records as a cursor, a group at a time", () => {
  const { store } = createScatteredStore();
  const scanned = readAll(store.openScan(RANGE));
  const { records } = readAll(store.openCursor(RANGE));
  assert.ok(records.length > 500);
  assert.deepEqual(scanned.records.toSorted(), records.toSorted());
  assert.ok(scanned.pages < records.length / 10, `${scanned.pages} pages`);
});

test("a scan rejects a file that was damaged after the store was opened", () => {
  const { store, options } = createScatteredStore();
  const paths = Array.from({ length: 100 }, (_, number) => storeSegmentPath(options.directory, number));
  flipSimBit(options.fileSystem, paths.filter((path) => options.fileSystem.exists(path)).at(-2)!, 1_000, 0);
  assert.throws(() => readAll(store.openScan(RANGE)), { code: "CORRUPT" });
});

test("a batch that has a key twice, as that of a damaged snapshot may, is rejected", () => {
  const { store } = createScatteredStore();
  const put = [numberKey(TAG, 5_000, 0), new Uint8Array(1)] as const;
  for (const { part, last } of packBatch({ puts: [put, put], deletes: [] }))
    assert.throws(() => store.write(part, last), { code: "INVALID_ARGUMENT" });
});

import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { openDiskStorage } from "../thread/disk-storage.ts";
import { meta } from "../test/fixture.ts";
import { NewStore } from "../new-store.ts";
import { numberKey } from "./record-index.ts";
import { PartWriter, readRecords } from "./store-format.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const root = temporaryDirectory();

const TAG = 1;
const RECORDS = 3_000;
/** Number of the record whose value is larger than a page. */
const LARGE_RECORD = 700;

function recordValue(n: number): Uint8Array {
  return new Uint8Array(n === LARGE_RECORD ? 600_000 : n % 1_000).fill(n);
}

for (const thread of ["worker", "inline"] as const) {
  test(`the memory of finished pages is reused, and every record is read correctly, ${thread}`, async () => {
    const storage = await openDiskStorage({ directory: path.join(root, thread), unsafeNoFsync: true, thread });
    await storage.bootstrap(meta());
    const store = await storage.createStore();
    const parts = new PartWriter();
    for (let n = 0; n < RECORDS; n++) {
      if (parts.isFull) await store.write(parts.take(), { last: false });
      parts.put(numberKey(TAG, n, 0), recordValue(n));
    }
    await store.write(parts.take(), { last: true, header: { meta: meta(), pageBytes: 0, isSnapshot: false } });

    const next = store.read({ start: numberKey(TAG, 0, 0), end: numberKey(TAG + 1, 0, 0) });
    const buffers = new Set<ArrayBufferLike>();
    let pages = 0;
    let read = 0;
    for (let page = await next(); page !== undefined; page = await next(page)) {
      const bytes = Buffer.from(page.buffer, page.byteOffset, page.byteLength);
      const problem = readRecords(page, {
        put: (keyAt, keyBytes, _at, end) => {
          assert.ok(bytes.subarray(keyAt, keyAt + keyBytes).equals(numberKey(TAG, read, 0)));
          assert.ok(bytes.subarray(keyAt + keyBytes, end).equals(recordValue(read)));
          read++;
        },
        delete: () => assert.fail("nothing was deleted"),
      });
      assert.equal(problem, undefined);
      buffers.add(page.buffer);
      pages++;
    }
    assert.equal(read, RECORDS);
    // One buffer is read while another is filled, and each may be replaced once by a larger one.
    if (thread === "inline")
      assert.ok(buffers.size <= 4 && pages > buffers.size + 2, `${buffers.size} buffers for ${pages} pages`);
    await storage.close();
  });
}

test("small records after a large one do not each grow the part", () => {
  const parts = new PartWriter();
  parts.put(numberKey(TAG, 0, 0), new Uint8Array(3 << 20));
  const { bytes } = parts;
  for (let n = 1; n < 100; n++) parts.put(numberKey(TAG, n, 0), recordValue(n));
  assert.ok(parts.bytes === bytes);
});

test("a new store rejects a key that an earlier part had, instead of losing that record", async (context) => {
  const storage = await openDiskStorage({ directory: path.join(root, "new"), unsafeNoFsync: true, thread: "inline" });
  context.after(() => storage.close());
  await storage.bootstrap(meta());
  const store = new NewStore(storage);
  for (const n of [1, 2, 1]) {
    store.parts.put(numberKey(TAG, n, 0), recordValue(n));
    await store.flush();
  }
  await assert.rejects(store.settle(), { code: "INVALID_ARGUMENT", message: /more than once/ });
  await store.abandon();
});

// A storage backend on RocksDB. It uses only d-engine's public interface, RecordStore of d-engine/storage.
import { RocksDatabase } from "@harperfast/rocksdb-js";

/** A data directory records this name, so this file may move. */
export const name = "rocksdb";

const PAGE_RECORDS = 256;
/** The engine has its data in memory already, so RocksDB needs few buffers. */
const OPTIONS = { encoding: "binary", keyEncoding: "binary", writeBufferSize: 8 << 20, maxWriteBufferNumber: 2 };

const toBuffer = (bytes) => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);

/** @type {import("d-engine/storage").OpenRecordStore} */
export default async function open(path) {
  const db = RocksDatabase.open(path, OPTIONS);
  const size = (property) => db.getDBIntProperty(`rocksdb.${property}`) ?? 0;
  return {
    async get(key) {
      // The binding reuses its buffers, so results are copied.
      const value = db.getSync(toBuffer(key));
      return value && new Uint8Array(value);
    },
    async *entries({ start, end }) {
      let page = [];
      for (const { key, value } of db.getRange({
        start: start.length > 0 ? toBuffer(start) : undefined,
        end: end && toBuffer(end),
      })) {
        if (page.push([new Uint8Array(key), new Uint8Array(value)]) < PAGE_RECORDS) continue;
        yield page;
        page = [];
      }
      yield page;
    },
    // The store has a thread to itself, so it may block. That also keeps the batches in call order.
    async write({ puts, deletes }) {
      db.transactionSync((transaction) => {
        for (const [key, value] of puts) transaction.putSync(toBuffer(key), toBuffer(value));
        for (const key of deletes) transaction.removeSync(toBuffer(key));
      });
    },
    sync: async () => db.syncWalSync(),
    bytes: () => ({ used: size("total-sst-files-size") + size("size-all-mem-tables"), free: 0 }),
    async close() {
      db.syncWalSync();
      db.close();
    },
  };
}

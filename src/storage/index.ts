/** The entry point `d-engine/storage`: the interface of a storage backend, and stores to build one on. */
export { openSqliteRecordStore } from "./backends/node-sqlite-store.ts";
export { openMemoryRecordStore } from "./records/memory-store.ts";
export type { OpenRecordStore, RecordBatch, RecordRange, RecordStore } from "./records/record-store.ts";
export { openSegmentRecordStore } from "./records/segment-store-adapter.ts";

/** The entry point `d-engine/storage`: the interface of a custom record store, and two stores to build one on. */
export { openMemoryRecordStore } from "./records/memory-store.ts";
export type { OpenRecordStore, RecordBatch, RecordRange, RecordStore } from "./records/record-store.ts";
export { openSegmentRecordStore } from "./records/segment-store-adapter.ts";

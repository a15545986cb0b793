/** Runs the conformance suite against each of our stores, and against faulty stores that it must reject. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { describe, test } from "node:test";
import { createSimFileSystem, seededRandom } from "../test/fixture.ts";
import { openMemoryRecordStore } from "./memory-store.ts";
import { recordStoreSuite } from "./record-store-suite.ts";
import type { RecordStore } from "./record-store.ts";
import { openSegmentRecordStore, openSegmentRecordStoreWith } from "./segment-store-adapter.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const directory = temporaryDirectory();

describe("the memory store", () => {
  for (const { name, run } of recordStoreSuite(openMemoryRecordStore, { persistent: false })) test(name, run);
});

describe("the segment store on real files", () => {
  for (const { name, run } of recordStoreSuite((location) => openSegmentRecordStore(join(directory, location)), {
    persistent: true,
  })) {
    test(name, run);
  }
});

describe("the segment store with small segments that are constantly rewritten", () => {
  const fileSystem = createSimFileSystem(3);
  const open = (location: string): Promise<RecordStore> =>
    openSegmentRecordStoreWith(`/data/${location}`, { fileSystem, random: seededRandom(5), segmentBytes: 4096 });
  for (const { name, run } of recordStoreSuite(open, { persistent: true })) test(name, run);
});

describe("the suite rejects a store that", () => {
  const mutants: readonly { readonly name: string; mutate(store: RecordStore): Partial<RecordStore> }[] = [
    { name: "forgets deletions", mutate: (store) => ({ write: ({ puts }) => store.write({ puts, deletes: [] }) }) },
    {
      name: "reads records that were written after the call",
      mutate: (store) => ({
        entries: async function* (range) {
          let start = range.start;
          for (let page = 0; page < 1_000_000; page++) {
            const records: (readonly [Uint8Array, Uint8Array])[] = [];
            for await (const chunk of store.entries({ ...range, start })) records.push(...chunk);
            if (records.length === 0) return;
            yield records.slice(0, 100);
            const last = records.at(99)?.[0];
            if (last === undefined) return;
            start = new Uint8Array([...last, 0]);
          }
        },
      }),
    },
    {
      name: "keeps the caller's bytes",
      mutate: () => {
        const retained = new Map<string, Uint8Array>();
        return {
          write: async ({ puts }) => {
            for (const [key, value] of puts) retained.set(String(key), value);
          },
          get: async (key) => retained.get(String(key)),
        };
      },
    },
  ];
  for (const { name, mutate } of mutants) {
    test(name, async () => {
      const open = async (): Promise<RecordStore> => {
        const store = await openMemoryRecordStore();
        const methods = {
          get: store.get.bind(store),
          entries: store.entries.bind(store),
          write: store.write.bind(store),
          sync: store.sync.bind(store),
          bytes: store.bytes.bind(store),
          close: store.close.bind(store),
        };
        return { ...methods, ...mutate(methods) };
      };
      const outcomes = await Promise.allSettled(recordStoreSuite(open, { persistent: false }).map(({ run }) => run()));
      assert.ok(outcomes.some(({ status }) => status === "rejected"));
    });
  }
});

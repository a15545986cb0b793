import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Entry } from "../core/raft/entry.ts";
import { openDiskStorage } from "./thread/disk-storage.ts";
import { logStoreSuite } from "./log-store-suite.ts";
import { createMemoryStorage } from "./memory-storage.ts";
import type { LogStore, LogWrite, Storage } from "./storage.ts";
import { meta, createSimFileSystem, openSim } from "./test/fixture.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

async function bootstrapped(storage: Storage): Promise<Storage> {
  await storage.bootstrap(meta());
  return storage;
}

async function onDisk(thread: "worker" | "inline"): Promise<Storage> {
  const directory = temporaryDirectory();
  return bootstrapped(await openDiskStorage({ directory, unsafeNoFsync: true, thread, segmentBytes: 64 * 1024 }));
}

const STORES: Readonly<Record<string, () => Promise<LogStore>>> = {
  "the memory storage": () => bootstrapped(createMemoryStorage()),
  "the disk storage inline": () => onDisk("inline"),
  "the disk storage in its thread": () => onDisk("worker"),
  "a module's log on a simulated disk": async () =>
    bootstrapped((await openSim(createSimFileSystem(), { backend: { module: "a" } })).storage),
  "the disk storage on a simulated disk": async () => bootstrapped((await openSim(createSimFileSystem())).storage),
};

for (const [store, open] of Object.entries(STORES)) {
  describe(`the log store suite passes for ${store}`, () => {
    for (const { name, run } of logStoreSuite(open)) test(name, run);
  });
}

/** Creates a mutant: a correct store with one bug. */
function createMutant(mutate: (store: Storage) => Partial<LogStore>): () => Promise<LogStore> {
  return async () => {
    const store = await bootstrapped(createMemoryStorage());
    const overrides = mutate(store);
    return {
      get firstIndex() {
        return store.firstIndex;
      },
      get lastIndex() {
        return store.lastIndex;
      },
      append: overrides.append ?? ((write) => store.append(write)),
      read: overrides.read ?? ((range) => store.read(range)),
      discard: overrides.discard ?? ((through) => store.discard(through)),
      close: overrides.close ?? (() => store.close()),
    };
  };
}

const withoutGap = (store: Storage, write: LogWrite): LogWrite => {
  const first = write.entries[0];
  return first !== undefined && first.index > store.lastIndex + 1 ? { ...write, entries: [] } : write;
};

const MUTANTS: Readonly<Record<string, () => Promise<LogStore>>> = {
  "swallows a write that leaves a gap": createMutant((store) => ({ append: (write) => store.append(withoutGap(store, write)) })),
  "keeps the entries after a replaced one": createMutant((store) => {
    const retained: Entry[] = [];
    return {
      append: async (write) => {
        await store.append(write);
        for (const stored of write.entries) retained[stored.index] = stored;
      },
      read: async ({ from, through, maxBytes }) => {
        const entries = retained.slice(from, through + 1);
        if (from < 1 || through < from || entries.length < through + 1 - from) return store.read({ from, through, maxBytes });
        return store.lastIndex >= through ? store.read({ from, through, maxBytes }) : entries;
      },
    };
  }),
  "reads past maxBytes": createMutant((store) => ({ read: (range) => store.read({ ...range, maxBytes: range.maxBytes * 2 }) })),
  "returns no entry if maxBytes is small": createMutant((store) => ({
    read: async (range) => (range.maxBytes < 10 ? [] : store.read(range)),
  })),
  "accepts a read beyond its end": createMutant((store) => ({
    read: (range) => store.read({ ...range, through: Math.min(range.through, store.lastIndex) }),
  })),
  "returns buffers that it writes to later": createMutant((store) => {
    const buffer = new Uint8Array(4096);
    return {
      read: async (range) => {
        const entries = await store.read(range);
        let offset = 0;
        return entries.map((stored) => {
          if (offset + stored.record.byteLength > buffer.byteLength) return stored;
          buffer.set(stored.record, offset);
          offset += stored.record.byteLength;
          return { ...stored, record: buffer.subarray(offset - stored.record.byteLength, offset) };
        });
      },
      append: async (write) => {
        buffer.fill(0);
        await store.append(write);
      },
    };
  }),
  "discards entries that no snapshot includes": createMutant((store) => {
    let discarded = 0;
    return {
      discard: async (through) => {
        discarded = through;
      },
      read: (range) => store.read({ ...range, from: range.from <= discarded ? 0 : range.from }),
    };
  }),
  "accepts writes after it was closed": createMutant((store) => ({
    close: async () => {},
    append: (write) => store.append(write),
  })),
  "completes writes out of order": createMutant((store) => ({
    append: async (write) => {
      await store.append(write);
      if ((write.entries[0]?.index ?? 0) % 2 === 1) for (let i = 0; i < 20; i++) await Promise.resolve();
    },
  })),
  "accepts a decreasing term": createMutant((store) => {
    let highest = 0;
    return {
      append: async (write) => {
        const first = write.entries[0];
        if (first !== undefined && first.index === store.lastIndex + 1 && first.term < highest) return;
        highest = Math.max(highest, first?.term ?? 0);
        await store.append(write);
      },
    };
  }),
  "loses entries that are written together with a vote": createMutant((store) => ({
    append: (write) => store.append(write.vote === undefined ? write : { vote: write.vote, entries: write.entries.slice(0, 1) }),
  })),
};

describe("the log store suite rejects a store that", () => {
  for (const [bug, open] of Object.entries(MUTANTS)) {
    test(bug, async () => {
      const failures: string[] = [];
      for (const { name, run } of logStoreSuite(open)) await run().catch(() => failures.push(name));
      assert.notEqual(failures.length, 0);
    });
  }
});

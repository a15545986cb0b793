/** Runs the conformance suite against each of our stores, and against faulty stores that it must reject. */
import assert from "node:assert/strict";
import { readdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, test } from "node:test";
import { encodeText } from "../host/text.ts";
import type { SuiteCase } from "../storage/log-store-suite.ts";
import { createSimFileSystem, seededRandom } from "../storage/test/fixture.ts";
import { openMemoryRecordStore } from "../storage/records/memory-store.ts";
import { numberKey } from "../storage/records/record-index.ts";
import { recordStoreSuite } from "./record-store-suite.ts";
import type { RecordStore } from "../storage/records/record-store.ts";
import { openSegmentRecordStoreWith } from "../storage/records/segment-store-adapter.ts";
import { repoUrl } from "../../test/support/paths.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const directory = temporaryDirectory();
let moduleCount = 0;

/** Writes a module that wraps one of our stores. `methods` is the source of the methods that it replaces. */
function suiteOf(open: "openSegmentRecordStore" | "openSqliteRecordStore", methods = ""): readonly SuiteCase[] {
  const module = join(directory, `store-${moduleCount++}.mjs`);
  const source = `import { ${open} } from "${repoUrl("src/storage/index.ts").href}";
    let latest;
    export default async (path) => {
      const store = (latest = await ${open}(path));
      const pending = [];
      const own = ["get", "entries", "write", "sync", "bytes", "close"].map((name) => [name, store[name].bind(store)]);
      return { ...Object.fromEntries(own), ${methods} };
    };`;
  writeFileSync(module, source);
  return recordStoreSuite({ module });
}

const fileSystem = createSimFileSystem(3);
const openSmall = (path: string): Promise<RecordStore> =>
  openSegmentRecordStoreWith(`/data/${path.slice(-6)}`, { fileSystem, random: seededRandom(5), segmentBytes: 4096 });

for (const [store, cases] of Object.entries({
  "the memory store": recordStoreSuite(openMemoryRecordStore, { persistent: false }),
  "the segment store on real files": suiteOf("openSegmentRecordStore"),
  "the segment store with small segments that are constantly rewritten": recordStoreSuite(openSmall, { persistent: true }),
  "the SQLite store": suiteOf("openSqliteRecordStore"),
})) {
  describe(store, () => {
    for (const { name, run } of cases) test(name, run);
  });
}

test("a case can run again, and leaves no files, even if it fails", async () => {
  const list = (): string[] => [
    ...readdirSync("."),
    ...readdirSync(tmpdir()).filter((name) => name.startsWith("d-engine-suite-")),
  ];
  const before = list();
  const writing = (cases: readonly SuiteCase[]): SuiteCase => cases.find(({ name }) => name.startsWith("keys and values"))!;
  for (let round = 0; round < 2; round++) await writing(suiteOf("openSegmentRecordStore")).run();
  await assert.rejects(writing(suiteOf("openSegmentRecordStore", "get: async () => undefined")).run());
  assert.deepEqual(list(), before);
});

test("the segment store's iteration is a snapshot, and it rejects an invalid batch whole", async () => {
  const store = await openSmall("snapshot");
  const keys = Array.from({ length: 2000 }, (_, i) => numberKey(114, i, 0));
  const value = encodeText("v".repeat(200));
  await store.write({ puts: keys.map((key) => [key, value]), deletes: [] });
  for (const key of [new Uint8Array(0), new Uint8Array(256), keys[0]!])
    await assert.rejects(store.write({ puts: [[key, value]], deletes: [keys[0]!] }), { code: "INVALID_ARGUMENT" });
  const seen: Uint8Array[] = [];
  for await (const page of store.entries({ start: new Uint8Array(0) })) {
    await store.write({ puts: [[numberKey(114, 5000 + seen.length, 0), value]], deletes: keys });
    seen.push(...page.map(([key]) => key));
  }
  assert.deepEqual(seen, keys);
});

describe("the suite rejects a store that", () => {
  /** Holds batches back until `flush` writes them. Reads write them in order, so only a crash shows the bug. */
  const writeBehind = (flush: string, copy = "structuredClone(batch)"): string => `
    write: async (batch) => void pending.push(${copy}),
    async drain() { for (const batch of pending.splice(0)) await store.write(batch); },
    async get(key) { await this.drain(); return store.get(key); },
    async *entries(range) { await this.drain(); yield* store.entries(range); },
    async sync() { ${flush}; await store.sync(); },
    async close() { await this.drain(); await store.close(); }`;
  const mutants: Readonly<Record<string, readonly [methods: string, caseName: RegExp, message: RegExp]>> = {
    "forgets deletions": ["write: ({ puts }) => store.write({ puts, deletes: [] })", /put, read/, /deleted/],
    "keeps the caller's bytes": [writeBehind("await this.drain()", "batch"), /may modify buffers/, /the value/],
    "writes the whole buffer of a view": [
      "write: ({ puts }) => store.write({ puts: puts.map(([key, value]) => [key, new Uint8Array(value.buffer)]), deletes: [] })",
      /views/,
      /the value/,
    ],
    "lets a small batch overtake a large one": [
      "async write(batch) { await new Promise((resolve) => setTimeout(resolve, batch.puts.length / 100)); await store.write(batch); }",
      /call order/,
      /the last batch/,
    ],
    "keeps its database in a variable of the module": [
      "write: (batch) => latest.write(batch), entries: (range) => latest.entries(range)",
      /open together/,
      /one of two open stores/,
    ],
    "tears a batch": [
      `async write({ puts, deletes }) {
        for (let at = 0; at < puts.length; at += 20) await store.write({ puts: puts.slice(at, at + 20), deletes: [] });
        await store.write({ puts: [], deletes });
      }`,
      /killed/,
      /torn/,
    ],
    "reorders batches on their way to the disk": [writeBehind("pending.reverse(); await this.drain()"), /killed/, /reordered/],
    "keeps synced batches in memory": [writeBehind(""), /killed/, /was synced before a kill/],
  };
  for (const [bug, [methods, caseName, message]] of Object.entries(mutants)) {
    test(bug, async () => {
      const { run } = suiteOf("openSegmentRecordStore", methods).find(({ name }) => caseName.test(name))!;
      await assert.rejects(run(), { message });
    });
  }
});

/** Deletes and shortens each file of a killed member's directory in turn. It must open with every write, or be CORRUPT. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Engine, EngineError, type EngineOptions } from "d-engine";
import { until } from "../../src/host/test/until.ts";
import { readTree, writeTree, type Files } from "../fixtures/archive.ts";
import { IS_SHORT } from "../support/depth.ts";
import { repoUrl } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const KEYS = 60;
const COMMON = { thread: "inline", exclusive: true, unsafeNoFsync: true, timeoutMs: 60_000, log: () => {} } as const;

function writeModule(): EngineOptions["recordStore"] {
  const module = path.join(temporaryDirectory(), "store.mjs");
  writeFileSync(module, `export { openSegmentRecordStore as default } from ${JSON.stringify(repoUrl("dist/storage.js"))};`);
  return { module };
}

/** Returns the files of a member with half of its keys in the store, and half only in the log. */
async function writeAndKill(recordStore: EngineOptions["recordStore"]): Promise<Files> {
  const dataDir = temporaryDirectory();
  await using engine = await Engine.open({ ...COMMON, dataDir, recordStore });
  for (let key = 0; key < KEYS / 2; key++) await engine.put(`key/${key}`, "value");
  for (let megabytes = 0; megabytes < 5; megabytes++) await engine.cache("padding").set("padding", new Uint8Array(1_000_000));
  const isStored = ([name, bytes]: [string, Uint8Array]): boolean =>
    /^(?:store|module)-/.test(name) && Buffer.from(bytes).includes("key/29");
  await until(() => [...readTree(dataDir)].some(isStored), 60_000);
  for (let key = KEYS / 2; key < KEYS; key++) await engine.put(`key/${key}`, "value");
  return new Map([...readTree(dataDir)].filter(([name]) => !/^(?:origin|lock)/.test(name)));
}

/** Cuts just before the last write, in the middle of the contents, and at the start. */
function listLengths(bytes: Uint8Array): readonly number[] {
  const lastWrite = Buffer.from(bytes).lastIndexOf(`key/${KEYS - 1}`);
  const lengths = [lastWrite - (lastWrite % 512), 0, bytes.findLastIndex(Boolean) >> 1, 8_192, bytes.length - 1];
  return [...new Set(lengths.filter((length) => length >= 0 && length < bytes.length))].slice(0, IS_SHORT ? 1 : undefined);
}

for (const [name, recordStore] of [
  ["segments", "segments"],
  ["sqlite", "sqlite"],
  ["a module", writeModule()],
] as const)
  /** @guarantee corruption-detection */
  test(`on ${name}, a missing or shortened file never loses a write in silence`, { timeout: 600_000 }, async () => {
    const files = await writeAndKill(recordStore);
    const outcomes = new Set<string>();
    for (const [file, bytes] of files)
      for (const length of [undefined, ...listLengths(bytes)]) {
        const damaged = new Map(files);
        if (length === undefined) damaged.delete(file);
        else damaged.set(file, bytes.subarray(0, length));
        const dataDir = temporaryDirectory();
        writeTree(dataDir, damaged);
        const outcome = await Engine.open({ ...COMMON, dataDir, recordStore }).then(
          async (engine) => `${(await engine.range({ prefix: "key/" }).finally(() => engine.close())).kvs.length} keys`,
          (error: unknown) => (EngineError.is(error, "CORRUPT") ? "CORRUPT" : String(error)),
        );
        outcomes.add(outcome === "CORRUPT" || outcome === `${KEYS} keys` ? outcome : `${file} at ${length}: ${outcome}`);
      }
    assert.deepEqual([...outcomes].sort(), [`${KEYS} keys`, "CORRUPT"]);
  });

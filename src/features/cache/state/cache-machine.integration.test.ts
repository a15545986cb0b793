import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdirSync, readdirSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";
import { Engine } from "../../../index.ts";
import { CACHE_VALUE_BYTES_MAX } from "../limits.ts";

function bytesUnder(directory: string): number {
  const files = readdirSync(directory, { recursive: true, encoding: "utf8" }).map((name) => statSync(path.join(directory, name)));
  return files.reduce((sum, file) => sum + (file.isFile() ? file.size : 0), 0);
}

/** @guarantee caches */
test("a cache survives a restart, but is in no backup, and empty after a restore", { timeout: 120_000 }, async (context) => {
  const directory = temporaryDirectory();
  const at = (name: string): string => path.join(directory, name);
  mkdirSync(at("bucket"));
  const backup = pathToFileURL(at("bucket")).href;
  const open = async (name: string, options = {}): Promise<Engine> => {
    const engine = await Engine.open({ dataDir: at(name), timeoutMs: 60_000, ...options });
    context.after(() => engine.close());
    return engine;
  };
  // Random values do not compress. These are enough for the record store to take over from the log.
  const values = Array.from({ length: 200 }, (_, at) => randomBytes(at === 0 ? CACHE_VALUE_BYTES_MAX : 100_000));
  const keys = values.map((_, index) => String(index));
  const first = await open("data");
  for (const [index, value] of values.entries()) await first.cache("c").set(keys[index]!, value);
  await first.close();

  const second = await open("data", { backup: { url: backup } });
  assert.deepEqual(await second.cache("c").getMany(keys), values);
  await second.put("before", "1");
  for (const [index, value] of values.entries()) await second.cache("c").set(keys[index]!, value);
  await second.put("after", "1");
  const chunks: Uint8Array[] = [];
  for await (const chunk of second.maintenance.snapshot()) chunks.push(chunk);
  writeFileSync(at("snapshot.db"), Buffer.concat(chunks));
  await second.close();
  assert.ok(Math.max(bytesUnder(at("bucket")), statSync(at("snapshot.db")).size) < 100_000);

  await Engine.restore({ from: { url: backup }, dataDir: at("fromBucket") });
  await Engine.restore({ from: at("snapshot.db"), dataDir: at("fromFile") });
  for (const name of ["fromBucket", "fromFile"]) {
    const restored = await open(name);
    assert.deepEqual([await restored.count({ all: true }), (await restored.cache("c").list()).entries], [2, []]);
    assert.equal(await restored.cache("c").getOrLoad("a", () => 1), 1);
    assert.equal(await restored.cache("c").get("a"), 1);
  }
});

/** Data from an earlier development build is rejected and left as it is (decision 124). */
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { crc32 } from "node:zlib";
import { Engine } from "d-engine";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const REJECTION = { code: "INCOMPATIBLE", message: /earlier development build.*empty data directory.*d-engine export/ };

/** Returns the contents of all files except Windows' lock files, by path. */
function readFiles(directory: string): Map<string, Buffer> {
  const paths = readdirSync(directory, { recursive: true, encoding: "utf8" }).map((name) => path.join(directory, name));
  const files = paths.filter((file) => !path.basename(file).startsWith("lock") && statSync(file).isFile());
  return new Map(files.map((file) => [file, readFileSync(file)]));
}

test("an older data directory is rejected untouched", async () => {
  const dataDir = temporaryDirectory();
  const engine = await Engine.open({ dataDir, thread: "inline" });
  await engine.put("key", "value").finally(() => engine.close());
  const identity = readFileSync(path.join(dataDir, "identity"));
  identity.writeUInt32LE(1, 4);
  identity.writeUInt32LE(crc32(identity.subarray(16), crc32(identity.subarray(0, 12))), 12);
  writeFileSync(path.join(dataDir, "identity"), identity);
  const before = readFiles(dataDir);
  const peer = { listen: "127.0.0.1:0" };
  await assert.rejects(Engine.open({ dataDir }), REJECTION);
  await assert.rejects(Engine.open({ dataDir, thread: "inline", peer, join: ["127.0.0.1:1"], ifWiped: "replace" }), REJECTION);
  await assert.rejects(Engine.recover({ from: dataDir, dataDir }), REJECTION);
  assert.deepEqual(readFiles(dataDir), before);
});

test("an older snapshot file or continuous backup is rejected untouched", async () => {
  const [root, bucket] = [temporaryDirectory(), temporaryDirectory()];
  const backup = { url: pathToFileURL(bucket).href };
  const engine = await Engine.open({ dataDir: path.join(root, "source"), backup });
  await engine.put("key", "value").finally(() => engine.close());
  for (const [file, bytes] of readFiles(bucket)) writeFileSync(file, bytes.fill(1, 4, 5));
  const before = readFiles(bucket);
  const [snapshot, dataDir] = [path.join(root, "snapshot"), path.join(root, "restored")];
  writeFileSync(snapshot, "dbak\x01".padEnd(544, "\0"));
  await assert.rejects(Engine.restore({ from: snapshot, dataDir }), REJECTION);
  await assert.rejects(Engine.restore({ from: backup, dataDir }), REJECTION);
  assert.deepEqual(readFiles(bucket), before);
  assert.ok(!existsSync(dataDir));
});

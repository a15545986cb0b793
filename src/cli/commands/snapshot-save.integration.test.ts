/** Tests the commands that save, inspect and restore backup files. */
import assert from "node:assert/strict";
import fs, { createWriteStream, existsSync, readFileSync, writeFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import path from "node:path";
import { pipeline } from "node:stream/promises";
import { test } from "node:test";
import { Engine } from "../../index.ts";
import { EXIT } from "../exit.ts";
import { run } from "../test/run-cli.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { serve } from "../../server/serve.ts";

test("a backup file can be inspected and restored, and a server can start from it", async () => {
  const directory = temporaryDirectory();
  const file = path.join(directory, "backup");
  const source = await Engine.open({ dataDir: "memory:", thread: "inline" });
  await source.put("a", "1");
  await source.put("b", "2");
  await pipeline(source.maintenance.snapshot(), createWriteStream(file));
  const { clusterId } = source;
  await source.close();

  const status = await run(["snapshot", "status", file, "-o", "json"]);
  const { digest, ...fields } = JSON.parse(status.stdout) as Readonly<Record<string, unknown>>;
  assert.deepEqual(fields, { revision: 3, keys: 2, jobs: 0, bytes: readFileSync(file).byteLength, clusterId, verified: true });
  assert.match(String(digest), /^[0-9a-f]{64}$/);
  assert.match(
    (await run(["snapshot", "status", file])).stdout,
    /^revision +3\nkeys +2\nsize +.*\ncluster +[0-9a-f]{16}\nverified +yes\n$/,
  );

  const dataDir = path.join(directory, "data");
  assert.equal((await run(["snapshot", "restore", file])).code, EXIT.usage);
  const restored = await run(["snapshot", "restore", file, "--data-dir", dataDir, "--name", "n1", "--bump-revision", "10"]);
  assert.deepEqual([restored.code, restored.stdout], [EXIT.ok, `restored 2 keys at revision 13 to ${dataDir}\n`]);
  const engine = await Engine.open({ dataDir, name: "n1", thread: "inline" });
  assert.equal((await engine.get("b"))?.text(), "2");
  await engine.close();

  const again = await run(["snapshot", "restore", file, "--data-dir", dataDir]);
  assert.deepEqual([again.code, again.stdout], [EXIT.usage, ""]);
  assert.match(again.stderr, /not empty/);
  const list = "n1=http://127.0.0.1:1,n2=http://127.0.0.1:2";
  const other = path.join(directory, "other");
  assert.equal(
    (await run(["snapshot", "restore", file, "--data-dir", other, "--name", "n3", "--initial-cluster", list])).code,
    EXIT.usage,
  );
  assert.equal(
    (await run(["snapshot", "restore", file, "--data-dir", other, "--name", "n2", "--initial-cluster", list])).code,
    EXIT.ok,
  );

  assert.equal((await run(["snapshot", "status", path.join(directory, "none")])).code, EXIT.usage);
  assert.equal((await run(["snapshot", "status", directory])).code, EXIT.usage);
  const bytes = readFileSync(file);
  bytes[200]! ^= 1;
  writeFileSync(file, bytes);
  for (const args of [
    ["snapshot", "status", file],
    ["snapshot", "restore", file, "--data-dir", path.join(directory, "third")],
  ]) {
    const rejected = await run(args);
    assert.deepEqual([rejected.code, rejected.stdout], [EXIT.rejected, ""]);
    assert.match(rejected.stderr, /corrupt at byte \d+/);
  }
  assert.ok(!existsSync(path.join(directory, "third")));
});

const skip = process.platform === "win32" && "Windows does not sync directories";

test("a backup is not reported as saved if its directory cannot be synced", { skip }, async (t) => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const { fsyncSync } = fs;
  t.after(async () => {
    fs.fsyncSync = fsyncSync;
    syncBuiltinESMExports();
    await server.close();
    await engine.close();
  });
  fs.fsyncSync = (descriptor) => {
    if (fs.fstatSync(descriptor).isDirectory()) throw Object.assign(new Error("injected by the test"), { code: "EIO" });
    fsyncSync(descriptor);
  };
  syncBuiltinESMExports();
  const saved = await run(["snapshot", "save", path.join(temporaryDirectory(), "backup"), "--endpoints", server.addresses[0]!]);
  assert.deepEqual([saved.code, saved.stdout], [EXIT.rejected, ""]);
  assert.match(saved.stderr, /may not survive a power failure.*EIO/);
});

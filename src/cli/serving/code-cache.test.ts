import assert from "node:assert/strict";
import fs from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { CodeCache } from "./code-cache.ts";

const DATA = Buffer.from("what V8 has compiled");
const skip = process.platform === "win32";

async function written(context: TestContext): Promise<{ parent: string; directory: string; file: string; cache: CodeCache }> {
  const parent = fs.mkdtempSync(path.join(tmpdir(), "code-cache-"));
  context.after(() => fs.rmSync(parent, { recursive: true }));
  const directory = path.join(parent, "cache");
  const cache = new CodeCache([directory], "program", 7);
  assert.equal(cache.read(), undefined);
  await cache.write(() => DATA);
  assert.deepEqual(cache.read(), DATA);
  assert.deepEqual(fs.readdirSync(directory), ["program-00000007.v8"]);
  return { parent, directory, file: path.join(directory, "program-00000007.v8"), cache };
}

test("a file that is truncated or corrupted at any byte is ignored", { skip }, async (context) => {
  const { file, cache } = await written(context);
  const whole = fs.readFileSync(file);
  for (let at = 0; at < whole.length; at++) {
    for (const damaged of [whole.subarray(0, at), whole.with(at, whole[at]! ^ 1)]) {
      fs.writeFileSync(file, damaged);
      assert.equal(cache.read(), undefined, `byte ${at}`);
    }
  }
});

test("another script's file is ignored, even under the right name", { skip }, async (context) => {
  const { directory, file } = await written(context);
  fs.renameSync(file, path.join(directory, "program-00000008.v8"));
  assert.equal(new CodeCache([directory], "program", 8).read(), undefined);
});

test("a file is ignored if it or any ancestor directory is writable by others", { skip }, async (context) => {
  const { parent, directory, file, cache } = await written(context);
  for (const place of [file, directory, parent]) {
    const { mode } = fs.statSync(place);
    for (const others of [0o020, 0o002]) {
      fs.chmodSync(place, mode | others);
      assert.equal(cache.read(), undefined, place);
    }
    fs.chmodSync(place, mode);
  }
  fs.chmodSync(parent, 0o1777);
  assert.deepEqual(cache.read(), DATA, "nobody can replace what is ours in a directory like /tmp");
  fs.chmodSync(directory, 0o1777);
  assert.equal(cache.read(), undefined);
});

test("a file is ignored if it or a directory is owned by another user", { skip: process.geteuid?.() !== 0 }, async (context) => {
  const { parent, directory, file, cache } = await written(context);
  for (const place of [file, directory, parent]) {
    fs.chownSync(place, 12_345, 0);
    assert.equal(cache.read(), undefined, place);
    fs.chownSync(place, 0, 0);
  }
});

test("a symlink in place of the file is not followed", { skip }, async (context) => {
  const { file, cache } = await written(context);
  fs.renameSync(file, `${file}.real`);
  fs.symlinkSync(`${file}.real`, file);
  assert.equal(cache.read(), undefined);
});

test("the file is written to the first writable, private directory", { skip }, async (context) => {
  const { parent, directory, file } = await written(context);
  fs.chmodSync(directory, 0o777);
  const last = path.join(parent, "last");
  const cache = new CodeCache([path.join(file, "impossible"), directory, last], "worker", 1);
  await cache.write(() => DATA);
  assert.deepEqual(fs.readdirSync(directory), ["program-00000007.v8"]);
  assert.deepEqual(fs.readdirSync(last), ["worker-00000001.v8"]);
  assert.deepEqual(cache.read(), DATA);
});

test("a directory retains 24 cache files and all unrelated files", { skip }, async (context) => {
  const { directory, file } = await written(context);
  fs.writeFileSync(path.join(directory, "other"), "");
  for (const old of [file, path.join(directory, "other")]) fs.utimesSync(old, 1, 1);
  for (let key = 0; key < 24; key++) await new CodeCache([directory], "worker", key).write(() => DATA);
  assert.equal(fs.readdirSync(directory).length, 25);
  assert.ok(!fs.existsSync(file) && fs.existsSync(path.join(directory, "other")));
});

import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { Engine } from "../index.ts";

const OPTIONS = { unsafeNoFsync: true, timeoutMs: 60_000 };
const read = (directory: string): string => readFileSync(join(directory, ".gitignore"), "utf8");

test("a new data directory ignores itself, and counts as empty once only that file is left", async () => {
  const dataDir = join(temporaryDirectory(), "data");
  const engine = await Engine.open({ ...OPTIONS, dataDir });
  await engine.put("a", "1");
  const from = join(temporaryDirectory(), "snapshot");
  const chunks: Uint8Array[] = [];
  for await (const chunk of engine.maintenance.snapshot()) chunks.push(chunk);
  writeFileSync(from, Buffer.concat(chunks));
  await engine.close();
  assert.equal(read(dataDir), "*\n");

  // Like `rm -r data/*`.
  for (const name of readdirSync(dataDir)) if (!name.startsWith(".")) rmSync(join(dataDir, name), { recursive: true });
  for (const directory of [dataDir, temporaryDirectory()]) {
    await Engine.restore({ from, dataDir: directory });
    assert.equal(read(directory), "*\n");
  }
});

test("a directory with other files gets no .gitignore, and keeps its own", async () => {
  for (const name of ["notes.txt", ".gitignore"]) {
    const dataDir = temporaryDirectory();
    writeFileSync(join(dataDir, name), "mine");
    await (await Engine.open({ ...OPTIONS, dataDir, thread: "inline" })).close();
    assert.equal(existsSync(join(dataDir, ".gitignore")) && read(dataDir), name === ".gitignore" && "mine");
  }
});

test("a failed start leaves no .gitignore", async () => {
  const dataDir = temporaryDirectory();
  await assert.rejects(Engine.open({ ...OPTIONS, dataDir, workerUrl: new URL("missing.js", import.meta.url) }));
  assert.equal(existsSync(join(dataDir, ".gitignore")), false);
});

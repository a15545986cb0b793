/** Checks what the package loads at startup. Each module costs CPU time in every process that opens an engine. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, readdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { bundledModules } from "../support/bundles.ts";
import { ROOT, repoPath, readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";

const runModule = (source: string): string =>
  execFileSync(process.execPath, ["--input-type=module", "--eval", source], { cwd: ROOT, encoding: "utf8", env: {} });

const CHUNKS = readdirSync(repoPath("dist")).filter((name) => name.endsWith(".js"));

/** Returns the chunk that has a module of src/, and those that it imports statically. */
function listLoadedChunks(entry: string): ReadonlySet<string> {
  const chunks = new Set(CHUNKS.filter((chunk) => bundledModules(repoPath(`dist/${chunk}`)).includes(`src/${entry}.ts`)));
  assert.equal(chunks.size, 1);
  for (const chunk of chunks)
    for (const [, imported] of readText(`dist/${chunk}`).matchAll(/^import .*"\.\/(.+\.js)";$/gm)) chunks.add(imported!);
  return chunks;
}

for (const [entry, unneeded, maxFiles] of [
  ["index", /^src\/(?:node\/node\.js|storage\/(?:log|records|thread)|core\/kv\/machine|rpc|server|cli\/|features\/client)/, 5],
  ["engine/embedded-engine", /^src\/(?:node\/node\.js|storage\/(?:log|records|thread)|core\/kv\/machine|rpc|server|cli\/)/, 6],
  ["discovery/startup/open-replica", /^src\/(?:node\/node\.js|core\/kv\/machine|rpc|server|cli\/)/, 26],
  ["remote/network-client", /^src\/(?:open\/open-engine|server\/serve\.js|cli\/)/, 10],
  ["cli/program", /^src\/(?:open\/open-engine|server\/serve\.js)/, 16],
  ["cli/client-main", /^src\/(?:open\/open-engine|server\/serve\.js|cli\/program\.js|features\/(?:client|[^/]+\/cli\/))/, 14],
  ["cli/serve-main", /^src\/(?:node\/node\.js|storage\/(?:records|thread)|remote\/network-client)/, 18],
  ["options/environment-options", /^src\/cli\//, 10],
  ["server/serve", /^src\/cli\//, 9],
  ["server/threads/server-thread", /^src\/(?:node\/node\.js|backup\/restore|cli\/)/, 10],
] as const) {
  test(`src/${entry}.ts loads few files, and no code that it does not need`, () => {
    const chunks = listLoadedChunks(entry);
    const modules = [...chunks].flatMap((chunk) => bundledModules(repoPath(`dist/${chunk}`)));
    assert.deepEqual(
      modules.filter((name) => unneeded.test(name)),
      [],
    );
    assert.ok(chunks.size <= maxFiles, [...chunks].join(", "));
  });
}

test("no large chunk that Engine.open loads calls import(), for which tsx would rewrite it at every start", () => {
  for (const chunk of listLoadedChunks("engine/embedded-engine")) {
    const text = readText(`dist/${chunk}`);
    assert.ok(text.length < 40_000 || !/\bimport\("/.test(text), chunk);
  }
});

test("no chunk imports node:http, which would load all of fetch()", () => {
  assert.deepEqual(
    CHUNKS.filter((chunk) => /^import .*"node:http";$/m.test(readText(`dist/${chunk}`))),
    [],
  );
});

test("the node's worker does not contain the disk's code", () => {
  assert.ok(bundledModules(repoPath("dist/disk-worker.mjs")).includes("src/storage/log/wal-recovery.ts"));
  assert.ok(!bundledModules(repoPath("dist/worker.mjs")).includes("src/storage/log/wal-recovery.ts"));
});

test("an import starts no thread, and an open that fails before it uses its thread stops it", async () => {
  const directory = temporaryDirectory();
  const output = runModule(`
    import { once } from "node:events";
    const exits = [];
    const controller = new AbortController();
    process.on("worker", (worker) => exits.push(once(worker, "exit")) && controller.abort());
    const { Engine } = await import("d-engine");
    await new Promise(setImmediate);
    console.log(exits.length);
    await Engine.open({
      dataDir: ${JSON.stringify(path.join(directory, "data"))},
      discovery: ${JSON.stringify(pathToFileURL(directory))},
      peer: { listen: "127.0.0.1:${(await freePorts(1))[0]}", joinKey: "k".repeat(32) },
      signal: controller.signal,
    }).catch((error) => console.log(error.code));
    console.log((await Promise.all(exits)).length);`);
  assert.equal(output, "0\nABORTED\n1\n");
});

test("a restore from a stream that fails while the code is loading rejects instead of crashing", () => {
  const dataDir = JSON.stringify(path.join(temporaryDirectory(), "data"));
  const output = runModule(`
    import { Readable } from "node:stream";
    import { Engine } from "d-engine";
    const from = new Readable().destroy(new Error("unreadable backup"));
    await Engine.restore({ from, dataDir: ${dataDir} }).catch((error) => console.log(error.message, error.cause?.message));`);
  assert.match(output, /unreadable backup/);
});

test("the engine's threads use the application's compile cache, even if the process is killed", () => {
  const directory = temporaryDirectory();
  const cache = path.join(directory, "cache");
  const source = `
      import module from "node:module";
      import { Engine } from "d-engine";
      // This thread loads its own code first, which would otherwise be cached too.
      await (await Engine.open({ dataDir: "memory:" })).close();
      module.enableCompileCache(${JSON.stringify(cache)});
      await Engine.open({ dataDir: ${JSON.stringify(path.join(directory, "data"))} });
      process.kill(process.pid, "SIGKILL");`;
  assert.throws(() => runModule(source), { signal: "SIGKILL" });
  assert.ok(existsSync(cache));
  const files = readdirSync(cache, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  assert.equal(files.length, 3, "one file for each worker, and one for the launcher");
});

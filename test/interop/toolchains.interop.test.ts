/** Tests the package with other tools: the oldest supported TypeScript, and Jest. */
import assert from "node:assert/strict";
import { before, test, type TestContext } from "node:test";
import { install, runNode, write } from "../support/toolchain.ts";
import { readText } from "../support/paths.ts";

/** The directory where the tools are installed. */
let installed: string | undefined;
before(() => {
  installed = install(["jest@30.5.2", "vitest@5.1.2", "typescript@5.7.2", "@types/node@26.6.13"]);
});

function toolsOrSkip(t: TestContext): string | undefined {
  if (installed === undefined) t.skip("the tools cannot be installed from npm here");
  return installed;
}

/** Uses every entry point, and contains a mistake that only the types can catch. */
const TYPED_PROGRAM = `
import { Engine, EngineError, type KeyValue } from "d-engine";
import { connect, type Client } from "d-engine/client";
import { serve } from "d-engine/server";
import { openMemoryRecordStore } from "d-engine/storage";
import { createTestCluster } from "d-engine/testing";

export async function main(): Promise<void> {
  const engine = await Engine.open({ dataDir: "memory:", name: process.env["NAME"] });
  const kv: KeyValue | undefined = await engine.get("a");
  // @ts-expect-error a value is text or bytes
  await engine.put("a", 2);
  const client: Client = await connect("127.0.0.1:2379");
  console.log(client, kv?.text(), EngineError.is(undefined), serve, openMemoryRecordStore, createTestCluster);
  await engine.close();
}
`;

test("the oldest supported TypeScript resolves the types from CommonJS and ES modules", { timeout: 600_000 }, (t) => {
  // docs/production.md names this version.
  assert.match(readText("docs/production.md"), /declarations require\s+TypeScript\s+5\.7\s+or\s+later/);
  const directory = toolsOrSkip(t);
  if (directory === undefined) return;
  write(directory, { "main.ts": TYPED_PROGRAM });
  for (const [module, moduleResolution] of [
    ["commonjs", "node10"],
    ["nodenext", "nodenext"],
  ] as const) {
    const options = { module, moduleResolution, target: "es2022", lib: ["es2023", "esnext.disposable"], types: ["node"] };
    // The compiler also checks the package's own declarations.
    const compilerOptions = { ...options, strict: true, exactOptionalPropertyTypes: true, skipLibCheck: false, noEmit: true };
    write(directory, { "tsconfig.json": JSON.stringify({ compilerOptions, files: ["main.ts"] }) });
    runNode(directory, "node_modules/typescript/bin/tsc", "-p", ".");
  }
});

test("an application can export what a call returns, without naming its type", { timeout: 600_000 }, (t) => {
  const directory = toolsOrSkip(t);
  if (directory === undefined) return;
  const bodies = readText("test/package/api-report.txt").match(/^interface (?:Engine|Primitives|Features)\b.*{$[^]*?^}/gm)!;
  const methods = new Set(bodies.join("\n").match(/(?<=^\t)\w+(?=[(<])/gm));
  assert.ok(methods.has("queue") && methods.has("health"));
  const calls = [
    ...["Engine.open", "connect", "serve", "createTestCluster", "createKeyvStore"],
    ...Array.from(methods, (name) => `engine.${name}`),
  ];
  const program = `${TYPED_PROGRAM}
    import { createKeyvStore } from "d-engine/keyv";
    declare const engine: Engine;
    declare function resultOf<Result>(call: (...args: never[]) => Result): Result;
    ${calls.map((call, at) => `export const result${at} = resultOf(${call});`).join("\n")}`;
  const compilerOptions = { module: "nodenext", strict: true, skipLibCheck: true, declaration: true, outDir: "declared" };
  const files = { "exports.cts": program, "exports.mts": program };
  write(directory, { ...files, "tsconfig.json": JSON.stringify({ compilerOptions, files: Object.keys(files) }) });
  runNode(directory, "node_modules/typescript/bin/tsc", "-p", ".");
});

test("Jest's CommonJS tests load every entry point and run an engine, a server and a cluster", { timeout: 600_000 }, (t) => {
  const directory = toolsOrSkip(t);
  if (directory === undefined) return;
  write(directory, {
    "engine.test.js": `
      const { mkdtempSync, rmSync } = require("node:fs");
      const { tmpdir } = require("node:os");
      const { join } = require("node:path");
      const { Engine, EngineError } = require("d-engine");
      const { connect } = require("d-engine/client");
      const { serve } = require("d-engine/server");
      const { openMemoryRecordStore } = require("d-engine/storage");
      const { createTestCluster } = require("d-engine/testing");

      let engine;
      let dataDir;
      beforeAll(async () => {
        dataDir = mkdtempSync(join(tmpdir(), "d-engine-jest-"));
        engine = await Engine.open({ dataDir });
      });
      afterAll(async () => {
        await engine.close();
        rmSync(dataDir, { recursive: true, force: true });
      });

      test("text and bytes are written and read", async () => {
        await engine.put("a", "1");
        await engine.put(new Uint8Array([98]), Buffer.from("2"));
        expect((await engine.range({ all: true })).kvs.map((kv) => kv.text())).toEqual(["1", "2"]);
        const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
        const client = await connect({ endpoints: server.addresses, connectTimeoutMs: 20000 });
        expect((await client.withLock("l", () => client.get("b"))).text()).toBe("2");
        await client.close();
        await server.close();
      });
      test("errors have their codes", async () => {
        const error = await engine.put("a", 1).catch((error) => error);
        expect(EngineError.is(error, "INVALID_ARGUMENT")).toBe(true);
        expect(error).toBeInstanceOf(EngineError);
      });
      test("the cron library is found", () => {
        expect(engine.schedule("nightly", "0 3 * * *", () => {}).nextAt.getUTCHours()).toBe(3);
      });
      test("a server serves", async () => {
        const server = await serve(engine, { listen: "127.0.0.1:0" });
        expect(await (await fetch("http://" + server.addresses[0] + "/kv/a")).text()).toBe("1");
        await server.close();
      });
      test("a cluster in one thread works", async () => {
        const cluster = await createTestCluster();
        expect((await (await cluster.leader()).put("a", "1")).revision).toBe(2);
        await cluster[Symbol.asyncDispose]();
      });
      test("the other entries are there", () => {
        expect(typeof openMemoryRecordStore).toBe("function");
      });`,
  });
  assert.match(runNode(directory, "node_modules/jest/bin/jest.js", "engine.test.js"), /^Tests: +6 passed, 6 total$/m);
});

/** The body of a test, in the syntax that Jest, Vitest and node:test share. */
const UNDER_FAKE_TIMERS = `
  for (const time of ["virtual", "real"]) {
    const cluster = await createTestCluster({ seed: 1, nodes: time === "real" ? 1 : 3, time });
    const engine = await cluster.leader();
    const flags = await engine.view({ prefix: "flags/" });
    await flags.waitForRevision((await engine.put("flags/a", "on", { ttlMs: 500 })).revision);
    assert.equal(await engine.withLock("l", () => flags.size), 1);
    while (flags.size > 0) await cluster.clock.advance(200);
    await cluster.close();
  }
  const engine = await Engine.open({ dataDir: "memory:" });
  const queue = engine.queue("q");
  queue.work(({ data }) => data);
  assert.equal(await queue.waitForResult((await queue.add(1, { delayMs: 50 })).id), 1);
  await engine.close();`;

test("an engine and a test cluster work under the fake timers of Jest, Vitest and node:test", { timeout: 600_000 }, (t) => {
  const directory = toolsOrSkip(t);
  if (directory === undefined) return;
  const imports =
    'import assert from "node:assert"; import { createTestCluster } from "d-engine/testing";' +
    'import { Engine } from "d-engine";';
  write(directory, {
    "fake-jest.test.js": `
      jest.useFakeTimers();
      const assert = require("node:assert");
      const { Engine } = require("d-engine");
      const { createTestCluster } = require("d-engine/testing");
      test("cluster", async () => { ${UNDER_FAKE_TIMERS} }, 120000);`,
    "fake-vitest.test.mjs": `${imports} import { test, vi } from "vitest";
      test("cluster", async () => { vi.useFakeTimers(); ${UNDER_FAKE_TIMERS} }, 120000);`,
    "fake-vitest-late.test.mjs": `import assert from "node:assert"; import { test, vi } from "vitest";
      vi.useFakeTimers();
      const { Engine } = await import("d-engine");
      const { createTestCluster } = await import("d-engine/testing");
      test("cluster", async () => { ${UNDER_FAKE_TIMERS} vi.useRealTimers(); { ${UNDER_FAKE_TIMERS} } }, 120000);`,
    "fake-node.mjs": `${imports} import { mock } from "node:test";
      mock.timers.enable({ apis: ["setTimeout", "setInterval", "setImmediate", "Date"] });
      ${UNDER_FAKE_TIMERS}
      console.log("done");`,
  });
  assert.match(runNode(directory, "node_modules/jest/bin/jest.js", "fake-jest"), /^Tests: +1 passed, 1 total$/m);
  assert.match(runNode(directory, "node_modules/vitest/vitest.mjs", "run", "--no-color", "fake-vitest"), /Tests +2 passed/);
  assert.match(runNode(directory, "fake-node.mjs"), /^done$/m);
});

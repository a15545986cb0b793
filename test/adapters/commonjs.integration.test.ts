/** The CommonJS entry points, which Jest loads. Node's own require() would choose the ES modules. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { test } from "node:test";
import type * as main from "d-engine";
import type * as flexible from "d-engine/rate-limiter-flexible";
import { readText, repoPath } from "../support/paths.ts";

const load = (name: string): object => createRequire(import.meta.url)(repoPath(`dist/${name}.cjs`)) as object;

test("the CommonJS entry points load their libraries and have the same exports", async () => {
  for (const name of [
    "client",
    "dashboard",
    "postgres",
    "server",
    "storage",
    "testing",
    "bullmq",
    "express-rate-limit",
    "express-session",
    "fastify",
    "fastify-rate-limit",
    "fastify-session",
    "keyv",
    "nestjs",
    "nestjs-throttler",
    "node-cron",
    "socket.io",
  ])
    assert.deepEqual(Object.keys(load(name)).toSorted(), Object.keys((await import(`d-engine/${name}`)) as object));
  await using storeClient = await (load("index") as typeof main).Engine.open({ dataDir: "memory:", thread: "inline" });
  const { RateLimiterDEngine } = load("rate-limiter-flexible") as typeof flexible;
  assert.equal((await new RateLimiterDEngine({ storeClient, points: 2, duration: 60 }).consume("a")).remainingPoints, 1);
});

test("the stack of an error from a CommonJS entry point names the function, and its line in the package", async () => {
  await assert.rejects((load("index") as typeof main).Engine.open({ dataDir: "memory:", timeoutMs: -1 }), ({ stack }: Error) => {
    const [, file, line] = /at invalidArgument \((.*\.js):(\d+):/.exec(stack!)!;
    return readText(file!).split("\n")[Number(line) - 1]!.includes("new EngineError(");
  });
});

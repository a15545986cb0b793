/** Compares the Socket.IO adapter with the built-in one and Redis'. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import { createAdapter } from "d-engine/socket.io";
import { Redis } from "ioredis";
import { redisVersion, startRedis } from "../../bench/harness/redis.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { openReplicas, TEST_TIMEOUT } from "./replicas.ts";
import { generateScenarios, observe } from "./socket-io-scenarios.ts";
import { firstSeed, scaled } from "../support/depth.ts";

const skip = redisVersion() === undefined && "Redis is not installed";
const RUNS = scaled(10);

/** @guarantee channels */
test("clients observe the same as with the built-in adapter and with Redis'", { ...TEST_TIMEOUT, skip }, async (context) => {
  const { clients } = await openReplicas(context);
  const server = await startRedis(temporaryDirectory() + path.sep, "none");
  const connections = Array.from({ length: 6 }, () => new Redis({ host: "127.0.0.1", port: server.port }));
  context.after(async () => {
    await Promise.all(connections.map((connection) => connection.quit()));
    await server.close();
  });
  for (const [run, scenario] of (await generateScenarios(firstSeed(), RUNS)).entries()) {
    const ours = await observe(
      scenario,
      [...clients, clients[0]].map((client) => createAdapter(client)),
    );
    assert.deepEqual(ours, await observe(scenario, undefined), `scenario ${run} differs from the built-in adapter`);
    const adapters = [0, 2, 4].map((at) => createRedisAdapter(connections[at], connections[at + 1], { key: `run-${run}` }));
    const theirs = await observe(scenario, adapters);
    assert.deepEqual(ours.events, theirs.events, `scenario ${run} differs from Redis' adapter`);
    // Its responses pass through JSON, which turns dates into strings.
    assert.equal(JSON.stringify(ours.results), JSON.stringify(theirs.results), `scenario ${run} differs from Redis' adapter`);
  }
});

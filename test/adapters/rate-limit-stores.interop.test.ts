/** Compares each rate-limit store with its library's memory and Redis stores. */
import assert from "node:assert/strict";
import { once } from "node:events";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { Redis } from "ioredis";
import { startRedis } from "../../bench/harness/redis.ts";
import { WindowLimiter } from "../../src/features/rate-limits/client/window-limiter.ts";
import { createTestCluster } from "../../src/testing/test-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { EXPRESS, FASTIFY, FLEXIBLE, THROTTLER, type AnyLibrary } from "./rate-limit-libraries.ts";
import { compareStores, type Stores } from "./store-comparison.ts";
import { firstSeed, scaled, unlessShort } from "../support/depth.ts";

const skip = process.env["REDIS_STORES"] === undefined && "Redis is not installed";
const RUNS = scaled(30);
/** Long heartbeats make hours of virtual time cheap. */
const ENGINE = { heartbeatMs: 5_000, electionTimeoutMs: 50_000 };

async function openStores(context: TestContext): Promise<Stores> {
  const server = await startRedis(temporaryDirectory() + path.sep, "everysec");
  const redis = new Redis({ host: "127.0.0.1", port: server.port });
  const cluster = await createTestCluster({ nodes: 1, seed: 1, engine: ENGINE });
  context.after(async () => {
    context.mock.timers.reset();
    redis.disconnect();
    await cluster.close();
    await server.close();
  });
  if (redis.status !== "ready") await once(redis, "ready");
  await cluster.leader();
  context.mock.timers.enable({ apis: ["Date", "setTimeout"], now: 1e12 });
  return { redis, cluster, timers: context.mock.timers };
}

const LIBRARIES: Readonly<Record<string, AnyLibrary>> = {
  "express-rate-limit and express-slow-down": EXPRESS,
  "@fastify/rate-limit": FASTIFY,
  "@nestjs/throttler": THROTTLER,
  "rate-limiter-flexible": FLEXIBLE,
};

for (const [name, library] of Object.entries(LIBRARIES)) {
  /** @guarantee rate-limits */
  test(`our store agrees with the memory and Redis stores of ${name}`, { skip }, async (context) => {
    const { failure, compared, skipped } = await compareStores(library, await openStores(context), {
      seed: firstSeed(),
      numRuns: RUNS,
    });
    assert.equal(failure, undefined);
    context.diagnostic(`${compared} fields compared, ${skipped} on which the library's stores disagree`);
    assert.ok(compared > skipped && compared > 20 * RUNS);
  });
}

type Methods = Partial<Pick<WindowLimiter, "countHit" | "refundHit">> & ThisType<WindowLimiter>;

// oxlint-disable-next-line typescript/unbound-method -- they are called with a limiter, or put back
const { countHit, refundHit } = WindowLimiter.prototype;

const MUTANTS: readonly (readonly [string, AnyLibrary, Methods])[] = [
  [
    "refunds a stored hit for a denied one",
    EXPRESS,
    {
      refundHit(key, options) {
        return this.refund(key, 1, options);
      },
    },
  ],
  ...[FASTIFY, THROTTLER].map((library, at): [string, AnyLibrary, Methods] => [
    at === 0 ? "does not extend windows" : "does not block",
    library,
    {
      countHit(key, hit, options) {
        return countHit.call(this, key, { ...hit, penalty: "none" }, options);
      },
    },
  ]),
  [
    "caps amounts at 800,000,000",
    FLEXIBLE,
    {
      countHit(key, hit, options) {
        return countHit.call(this, key, { ...hit, cost: Math.min(hit.cost, 8e8) }, options);
      },
    },
  ],
];

for (const [name, library, methods] of unlessShort(MUTANTS)) {
  test(`the comparison detects a store that ${name}`, { skip }, async (context) => {
    Object.assign(WindowLimiter.prototype, methods);
    context.after(() => void Object.assign(WindowLimiter.prototype, { countHit, refundHit }));
    const { failure } = await compareStores(library, await openStores(context), { seed: 1, numRuns: 60, endOnFailure: true });
    assert.match(failure ?? "", / instead of /);
  });
}

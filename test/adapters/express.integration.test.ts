/** Express applications with express-rate-limit, rate-limiter-flexible and node-cron. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test, type TestContext } from "node:test";
import type { Client } from "d-engine";
import { createExpressRateLimitStore } from "d-engine/express-rate-limit";
import { createRunCoordinator } from "d-engine/node-cron";
import { RateLimiterDEngine, type FlexibleLimiterSettings } from "d-engine/rate-limiter-flexible";
import express, { type Express } from "express";
import { rateLimit, type Options } from "express-rate-limit";
import { schedule } from "node-cron";
import { RateLimiterMemory, RateLimiterRes } from "rate-limiter-flexible";
import {
  assertDeniedByReads,
  assertRetryAfter,
  countAllowed,
  HOUR_MS,
  openReplicas,
  request,
  statuses,
  TEST_TIMEOUT,
  waitUntil,
} from "./replicas.ts";

function listen(
  context: TestContext,
  clients: readonly Client[],
  setUp: (app: Express, client: Client) => void,
): Promise<string[]> {
  const start = async (client: Client): Promise<string> => {
    const app = express().set("env", "test");
    setUp(app, client);
    const server = app
      .use((incoming, response) => void response.sendStatus(incoming.query["fail"] === undefined ? 200 : 401))
      .listen(0, "127.0.0.1");
    context.after(() => server.close().closeAllConnections());
    await once(server, "listening");
    return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  };
  return Promise.all(clients.map(start));
}

/** @guarantee rate-limits */
test("two replicas share the limits of express-rate-limit", TEST_TIMEOUT, async (context) => {
  const { engine, clients } = await openReplicas(context);
  const complaints: unknown[] = [];
  const logger = {
    error: (error: unknown) => void complaints.push(error),
    warn: (error: unknown) => void complaints.push(error),
  };
  const routes: Record<string, Partial<Options>> = {
    plain: { limit: 10 },
    brief: { limit: 1, windowMs: 300 },
    dynamic: { limit: () => 2, keyGenerator: () => 17 as never },
    refunded: { limit: 2, skipFailedRequests: true },
    closed: { limit: 0, validate: false },
    open: { limit: 1, passOnStoreError: true },
  };
  const urls = await listen(context, clients, (app, client) => {
    app.use(
      rateLimit({
        limit: 1e6,
        windowMs: HOUR_MS,
        logger,
        skip: ({ path }) => path !== "/dynamic",
        store: createExpressRateLimitStore(client),
      }),
    );
    for (const [name, options] of Object.entries(routes)) {
      const limiter = rateLimit({ windowMs: HOUR_MS, logger, ...options, store: createExpressRateLimitStore(client, { name }) });
      app.get(`/${name}`, limiter);
      app.delete(`/${name}`, async ({ ip }, response) => {
        const hits = (await limiter.getKey(ip!))?.totalHits;
        await limiter.resetKey(ip!);
        response.json(hits);
      });
    }
  });
  assert.equal(await countAllowed(urls, "/plain", 30), 10);
  await assertDeniedByReads(engine, urls, "/plain");
  assertRetryAfter((await request(`${urls[1]}/plain`)).headers, HOUR_MS);
  assert.ok(Number((await request(`${urls[0]}/plain`, { method: "DELETE" })).text) > 10);
  assert.equal((await request(`${urls[1]}/plain`)).headers.get("x-ratelimit-remaining"), "9");

  await request(`${urls[0]}/brief`);
  await waitUntil(async () => (await request(`${urls[1]}/brief`)).status === 200);
  assert.deepEqual(await statuses(urls, "/dynamic", 3), [200, 200, 429]);
  assert.deepEqual(await statuses(urls, "/closed", 2), [429, 429]);

  // Failed requests are refunded, and so are denied ones, which must not free up a slot.
  const refunded = engine.rateLimiter("refunded", { max: 2, windowMs: HOUR_MS });
  for (const [query, status, used] of [
    ["?fail", 401, 0],
    ["", 200, 1],
    ["", 200, 2],
    ["", 429, 2],
    ["", 429, 2],
  ] as const) {
    assert.equal((await request(`${urls[used % 2]}/refunded${query}`)).status, status);
    await waitUntil(async () => (await refunded.get("127.0.0.1"))?.used === used);
  }
  assert.deepEqual(complaints, []);

  await clients[1].close();
  assert.deepEqual([...(await statuses([urls[1]!], "/plain", 1)), ...(await statuses([urls[1]!], "/open", 2))], [500, 200, 200]);
});

/** @guarantee rate-limits */
test("two replicas share the limits of rate-limiter-flexible", TEST_TIMEOUT, async (context) => {
  const { engine, clients } = await openReplicas(context);
  const urls = await listen(context, clients, (app, storeClient) => {
    const limiter = new RateLimiterDEngine({ storeClient, points: 7, duration: 3_600, blockDuration: 7_200 });
    app.use(({ ip }, response, next) => {
      const deny = (denial: RateLimiterRes): unknown =>
        response.set("retry-after", String(denial.msBeforeNext / 1_000)).sendStatus(429);
      limiter.consume(ip!).then(
        () => next(),
        (error: unknown) => (error instanceof RateLimiterRes ? deny(error) : next(error)),
      );
    });
  });
  assert.equal(await countAllowed(urls, "/", 20), 7);
  await assertDeniedByReads(engine, urls, "/");
  assertRetryAfter((await request(urls[1]!)).headers, 2 * HOUR_MS);

  const pair = (settings: Partial<FlexibleLimiterSettings>): RateLimiterDEngine[] =>
    clients.map((storeClient) => new RateLimiterDEngine({ storeClient, points: 5, duration: 3_600, ...settings }));
  const outcome = (result: Promise<RateLimiterRes | boolean | null>): Promise<unknown> =>
    result.then(
      (res) =>
        res instanceof RateLimiterRes ? [res.consumedPoints, res.remainingPoints, Math.round(res.msBeforeNext / HOUR_MS)] : res,
      (error: unknown) => (error instanceof RateLimiterRes ? ["denied", Math.round(error.msBeforeNext / HOUR_MS)] : error),
    );
  const [early] = pair({ keyPrefix: "early" });
  Object.defineProperty(early, "blockOnConsumed", { value: undefined });
  assert.equal((await early!.consume("ann")).remainingPoints, 4, "version 11.0 has no blockOnConsumed");
  // The library's own limiter is the reference.
  const reference = new RateLimiterMemory({ points: 5, duration: 3_600 });
  const limiters = pair({ keyPrefix: "" });
  const steps: ((limiter: RateLimiterMemory) => Promise<RateLimiterRes | boolean | null>)[] = [
    (limiter) => limiter.get(1),
    (limiter) => limiter.consume(1, 3),
    (limiter) => limiter.reward(1, 2),
    (limiter) => limiter.consume(1, 5),
    (limiter) => limiter.penalty(1, 4),
    (limiter) => limiter.delete(1),
    (limiter) => limiter.consume(1),
    (limiter) => limiter.block(1, 10_800),
    (limiter) => limiter.consume(1),
    (limiter) => limiter.set(1, 2, 7_200),
    (limiter) => limiter.get(1),
  ];
  for (const [at, step] of steps.entries())
    assert.deepEqual(await outcome(step(limiters[at % 2] as never)), await outcome(step(reference)), String(step));

  assert.equal((await pair({ keyPrefix: "forever", duration: 0 })[0]!.consume("a")).msBeforeNext, -1);
  const [, brief] = pair({ keyPrefix: "brief", points: 1, duration: 1 });
  await brief!.consume("a");
  await waitUntil(() =>
    brief!.consume("a").then(
      ({ isFirstInDuration }) => isFirstInDuration,
      () => false,
    ),
  );

  const [, insured] = pair({ keyPrefix: "insured", insuranceLimiter: reference });
  await clients[1].close();
  assert.equal((await insured!.consume("a")).consumedPoints, 1);
});

test("node-cron runs each occurrence on one of two replicas, and continues when one stops", TEST_TIMEOUT, async (context) => {
  const { clients } = await openReplicas(context);
  const runs: { replica: number; at: number }[] = [];
  let skips = 0;
  const tasks = clients.map((client, replica) => {
    const options = {
      name: "report",
      distributed: true,
      runCoordinator: createRunCoordinator(client),
      distributedLease: HOUR_MS,
    };
    const task = schedule("* * * * * *", ({ date }) => runs.push({ replica, at: date.getTime() }), options);
    task.on("execution:skipped", () => void skips++);
    context.after(() => task.destroy());
    return task;
  });
  await waitUntil(() => runs.length >= 2 && skips >= 2);
  const { replica: stopped, at } = runs.at(-1)!;
  await tasks[stopped]!.stop();
  await waitUntil(() => runs.some((run) => run.replica !== stopped && run.at > at));
  await tasks[1 - stopped]!.stop();
  assert.equal(new Set(runs.map((run) => run.at)).size, runs.length);
  // A replica whose clock is behind asks long after the run has completed.
  assert.equal(await createRunCoordinator(clients[1]).shouldRun(`report:${new Date(at).toISOString()}`, HOUR_MS), false);
});

test("a store's resetAll() clears the hits of every key", TEST_TIMEOUT, async (context) => {
  const { engine } = await openReplicas(context);
  const store = createExpressRateLimitStore(engine);
  rateLimit({ limit: 5, windowMs: HOUR_MS, store });
  for (const key of ["a", "b"]) await store.increment(key);
  await store.resetAll!();
  for (const key of ["a", "b"]) assert.equal((await store.increment(key)).totalHits, 1);
});

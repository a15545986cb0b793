/** Fastify applications with the plugin and @fastify/rate-limit. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { test, type TestContext } from "node:test";
import rateLimit from "@fastify/rate-limit";
import { Engine, type Client } from "d-engine";
import { dEnginePlugin } from "d-engine/fastify";
import { createFastifyRateLimitStore } from "d-engine/fastify-rate-limit";
import { fastify, type FastifyInstance } from "fastify";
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

async function start(
  context: TestContext,
  clients: readonly Client[],
  setUp: (app: FastifyInstance) => unknown,
): Promise<{ apps: FastifyInstance[]; urls: string[] }> {
  const apps = clients.map(() => fastify({ pluginTimeout: 0 }));
  const urls = apps.map(async (app, at) => {
    context.after(() => app.close());
    await app.register(dEnginePlugin, { open: () => clients[at]!, healthPath: "/readyz" });
    await setUp(app);
    return app.listen({ host: "127.0.0.1", port: 0 });
  });
  return { apps, urls: await Promise.all(urls) };
}

test("the Fastify plugin provides the client, reports its health, and closes it last", TEST_TIMEOUT, async (context) => {
  const { engine, clients } = await openReplicas(context);
  let lastCount = 0;
  const { apps, urls } = await start(context, clients, async (app) => {
    await app.register(async (child) => {
      child.get("/next", () => child.engine.increment("next"));
      child.get("/slow", async (_request, reply) => {
        await child.engine.put("started", "");
        await waitUntil(() => !app.server.listening);
        return reply.header("connection", "close").send(await child.engine.increment("next"));
      });
    });
    if (app.engine === engine) app.addHook("onClose", async () => void (lastCount = await app.engine.increment("next")));
  });
  assert.deepEqual([(await request(`${urls[0]}/next`)).text, (await request(`${urls[1]}/next`)).text], ["1", "2"]);
  for (const url of urls) await waitUntil(async () => (await request(`${url}/readyz`)).text === '{"ready":true,"reasons":[]}');

  const slow = request(`${urls[0]}/slow`);
  await waitUntil(async () => (await engine.get("started")) !== undefined);
  await apps[0]!.close();
  assert.deepEqual([(await slow).text, lastCount], ["3", 4]);
  await assert.rejects(engine.get("next"), { code: "CLOSED" });
  // The other replica has lost its cluster.
  assert.equal((await request(`${urls[1]}/readyz`)).status, 503);
});

test("Fastify runs work only between the last onReady hook and the first onClose hook", TEST_TIMEOUT, async (context) => {
  const { engine } = await openReplicas(context);
  for (const backgroundWork of [true, false]) {
    const events: string[] = [];
    const app = fastify();
    await app.register(dEnginePlugin, { open: () => engine.namespace("app/"), backgroundWork });
    app.engine.singleton("relay", async ({ signal }) => {
      events.push("run");
      await once(signal, "abort");
      await sleep(20);
      events.push("stopped");
    });
    await app.register(async (child) => {
      child.addHook("onReady", async () => void events.push(await sleep(200, "ready")));
      child.addHook("onClose", async () => void events.push("closed"));
    });
    await app.ready();
    await (backgroundWork ? waitUntil(() => events.length === 2) : sleep(200));
    await app.close();
    assert.deepEqual(events, backgroundWork ? ["ready", "run", "stopped", "closed"] : ["ready", "closed"]);
  }
});

test("the Fastify plugin fails the start if the client cannot be opened", async () => {
  const app = fastify().register(dEnginePlugin, { open: () => Promise.reject(new Error("no cluster")) });
  await assert.rejects(async () => app.ready(), /no cluster/);
  await app.close();
});

/** @guarantee rate-limits */
test("two replicas share the limits of @fastify/rate-limit", TEST_TIMEOUT, async (context) => {
  const { engine, clients } = await openReplicas(context);
  const routes = {
    own: { max: 1 },
    other: { max: 1 },
    brief: { max: 1, timeWindow: 300 },
    ban: { max: 1, ban: 2 },
    backoff: { max: 1, exponentialBackoff: true },
    open: { max: 1, skipOnError: true },
  };
  const { urls } = await start(context, clients, async (app) => {
    await app.register(rateLimit, { max: 10, timeWindow: HOUR_MS, store: createFastifyRateLimitStore(app.engine) });
    app.get("/", () => "ok");
    for (const [name, limit] of Object.entries(routes)) app.get(`/${name}`, { config: { rateLimit: limit } }, () => "ok");
    const manual = app.createRateLimit({ max: 5 });
    app.get("/manual", { config: { rateLimit: false } }, async (incoming) => {
      const results = [];
      for (const options of [{}, {}, { refund: true }, { increment: false }]) results.push(await manual(incoming, options));
      return results.map((result) => !result.isAllowed && result.remaining);
    });
  });
  assert.equal(await countAllowed(urls, "/", 30), 10);
  await assertDeniedByReads(engine, urls, "/");
  assertRetryAfter((await request(`${urls[1]}/`)).headers, HOUR_MS);
  assert.deepEqual(await statuses([urls[0]!], "/readyz", 1), [200]);
  for (const path of ["/own", "/other"]) assert.deepEqual(await statuses(urls, path, 2), [200, 429]);
  assert.deepEqual(await statuses(urls, "/ban", 5), [200, 429, 429, 403, 403]);
  assert.deepEqual(await statuses(urls, "/backoff", 3), [200, 429, 429]);
  assertRetryAfter((await request(`${urls[1]}/backoff`)).headers, 4 * HOUR_MS);
  assert.equal((await request(`${urls[0]}/manual`)).text, "[4,3,4,4]");
  assert.equal((await request(`${urls[1]}/manual`)).text, "[3,2,3,3]");
  await request(`${urls[0]}/brief`);
  await waitUntil(async () => (await request(`${urls[1]}/brief`)).status === 200);

  await clients[1].close();
  assert.deepEqual([...(await statuses([urls[1]!], "/own", 1)), ...(await statuses([urls[1]!], "/open", 2))], [500, 200, 200]);
});

test("applications that are given a client close only the work that they have declared", TEST_TIMEOUT, async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  const earlier = engine.queue("earlier").work(() => {});
  for (let round = 0; round < 2; round++) {
    const app = fastify();
    await app.register(dEnginePlugin, { client: Promise.resolve(engine) });
    const queue = app.engine.queue("q");
    const worker = queue.work(() => round);
    await app.ready();
    assert.equal(await queue.waitForResult((await queue.add("")).id), round);
    await app.close();
    assert.deepEqual([worker.state, earlier.state, engine.health().ready], ["closed", "running", true]);
  }
});

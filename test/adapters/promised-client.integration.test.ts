/** Adapters that are created, and called, before their engine is open. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { promisify } from "node:util";
import { Engine } from "d-engine";
import { createDashboardHandler } from "d-engine/dashboard";
import { createExpressRateLimitStore } from "d-engine/express-rate-limit";
import { createExpressSessionStore } from "d-engine/express-session";
import { createFastifyRateLimitStore } from "d-engine/fastify-rate-limit";
import { createFastifySessionStore } from "d-engine/fastify-session";
import { createKeyvStore } from "d-engine/keyv";
import { createThrottlerStorage } from "d-engine/nestjs-throttler";
import { createRunCoordinator } from "d-engine/node-cron";
import { RateLimiterDEngine } from "d-engine/rate-limiter-flexible";
import { createAdapter, createEmitter } from "d-engine/socket.io";
import { Server } from "socket.io";

/** Each resolves with 1. */
function callAdapters(opening: Promise<Engine>): Promise<unknown>[] {
  const keyv = createKeyvStore(opening);
  const sessions = [createExpressSessionStore(opening), createFastifySessionStore(opening, { name: "fastify" })];
  const fastifyLimit = new (createFastifyRateLimitStore(opening))({});
  // These have the same description, and different promises of one engine. They must not share a counter.
  const limiters = [opening, opening.then((engine) => engine)].map(
    (storeClient) => new RateLimiterDEngine({ storeClient, points: 5, duration: 600 }),
  );
  return [
    Promise.all([keyv.set("a", 0), keyv.set("a", 1), keyv.get("a")]).then((results) => results[2]),
    ...sessions.map(async (store) => {
      const saved = promisify((done: (error: unknown) => void) => {
        store.set("a", { count: 1 } as never, done);
      })();
      const loaded = promisify((done: (error: unknown, session?: unknown) => void) => {
        store.get("a", done);
      })();
      return ((await Promise.all([saved, loaded]))[1] as { count: number }).count;
    }),
    ...limiters.map(async (limiter) => (await limiter.consume("a")).consumedPoints),
    new Promise((resolve, reject) =>
      fastifyLimit.incr("a", (error, hit) => (error ? reject(error) : resolve(hit?.current)), 600_000, 5),
    ),
    Promise.resolve(createExpressRateLimitStore(opening).increment("a")).then(({ totalHits }) => totalHits),
    createThrottlerStorage(opening)
      .increment("a", 600_000, 5, 0, "default")
      .then(({ totalHits }) => totalHits),
    Promise.resolve(createRunCoordinator(opening).shouldRun("a", 600_000)).then(Number),
    createEmitter(opening)
      .emit("hello")
      .then(() => 1),
  ];
}

test("every adapter accepts the promise of an engine, and makes its early calls in order", async (context) => {
  const opening = Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
  context.after(async () => (await opening).close());
  const [first, second] = [1, 2].map(() => new Server(createServer(), { adapter: createAdapter(opening) }));
  const received = new Promise((resolve) => second!.on("early", resolve));
  first!.serverSideEmit("early", 1);
  assert.deepEqual(new Set(await Promise.all([...callAdapters(opening), received])), new Set([1]));
});

test("if that promise rejects, the process warns, and every call fails with its error", async () => {
  const opening = Promise.reject(new Error("no engine"));
  const warned = once(process, "warning");
  const server = new Server(createServer(), { adapter: createAdapter(opening) });
  await Promise.all([...callAdapters(opening), server.fetchSockets()].map((call) => assert.rejects(call, /no engine/)));
  await server.of("/").adapter.close();
  assert.match(String(await warned), /could not be opened.*no engine/);
});

test("the dashboard waits for a promised engine, and responds with 503 if there is none", async () => {
  const statusWith = async (opening: Promise<Engine>): Promise<number> => {
    await using server = createServer(
      createDashboardHandler(opening, { authorize: () => ({ user: "ann", access: "read" }) }),
    ).listen(0, "127.0.0.1");
    await once(server, "listening");
    return (await fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`, { method: "HEAD" })).status;
  };
  const opening = Engine.open({ dataDir: "memory:" });
  assert.equal(await statusWith(opening), 200);
  await (await opening).close();
  assert.equal(await statusWith(Promise.reject(new Error("no engine"))), 503);
});

/** Opens every feature and adapter of the package. */
import { once } from "node:events";
import { Queue, QueueEvents, Worker } from "bullmq";
import { connect, Engine, type Client } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { createDashboardHandler } from "d-engine/dashboard";
import { createExpressRateLimitStore } from "d-engine/express-rate-limit";
import { createExpressSessionStore } from "d-engine/express-session";
import { dEnginePlugin } from "d-engine/fastify";
import { createFastifyRateLimitStore } from "d-engine/fastify-rate-limit";
import { createFastifySessionStore } from "d-engine/fastify-session";
import { createKeyvStore } from "d-engine/keyv";
import { DEngineModule } from "d-engine/nestjs";
import { createThrottlerStorage } from "d-engine/nestjs-throttler";
import { createRunCoordinator } from "d-engine/node-cron";
import { openOutbox } from "d-engine/postgres";
import { RateLimiterDEngine } from "d-engine/rate-limiter-flexible";
import { serve } from "d-engine/server";
import { createAdapter } from "d-engine/socket.io";
import { NestFactory } from "@nestjs/core";
import { fastify } from "fastify";
import { Server } from "socket.io";
import { z } from "zod";

interface Closable {
  close(): unknown;
}

/** The environment makes the engine a replica on `database`. Returns what must be closed, in that order. */
export async function openEveryFeature(database: string): Promise<readonly Closable[]> {
  const open = (): Promise<Engine> => Engine.open({ handleSignals: true, timeoutMs: 60_000 });
  const engine = await open();
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  const remote = await connect({ endpoints: [...server.addresses], handleSignals: true, connectTimeoutMs: 60_000 });
  await remote.put("key", "value");
  await useFeatures(engine);
  await openOutbox(engine, { database });
  createDashboardHandler(engine, { authorize: () => false });
  // Each framework gets an attached engine.
  const app = fastify();
  await app.register(dEnginePlugin, { open });
  const nest = await NestFactory.createApplicationContext(DEngineModule.forRoot({ open }), { logger: false });
  return [...(await useAdapters(engine)), app, nest, remote, server, engine];
}

async function useFeatures(client: Client): Promise<void> {
  await client.withLock("lock", ({ signal }) => signal.aborted);
  await client.semaphore("semaphore", { permits: 2 }).acquire();
  await client.election("election").campaign();
  client.singleton("singleton", ({ signal }) => once(signal, "abort"));
  client.schedule("schedule", "0 3 * * *", () => {});
  client.distribute("distribution", ["item"], (_item, { signal }) => once(signal, "abort"));
  await client.register("presence", "here");
  await client.view({ prefix: "key" });
  await client.collection("collection", { schema: z.object({}) }).put("id", {});
  await client.channel("channel").subscribe().ready();
  await client.rateLimiter("limiter", { max: 1, windowMs: 1_000 }).consume("key");
  await client.cache("cache").getOrLoad("key", () => 1);
  await client.auth.addUser({ name: "user", password: "a long password" });
  for await (const line of client.export({ prefix: "key" })) void line;
  const queue = client.queue("queue");
  queue.work(() => {});
  await queue.waitForResult((await queue.add("job")).id);
}

async function useAdapters(client: Client): Promise<readonly Closable[]> {
  for (const create of [createExpressRateLimitStore, createFastifyRateLimitStore, createThrottlerStorage, createRunCoordinator])
    create(client);
  for (const create of [createExpressSessionStore, createFastifySessionStore]) create(client);
  await new RateLimiterDEngine({ storeClient: client, points: 1, duration: 1 }).consume("key");
  await createKeyvStore(client).set("key", "value");
  new Server({ adapter: createAdapter(client) }).emit("event");
  const [options, factory] = [{ connection: {} }, createBackendFactory(client)];
  const worker = new Worker("bullmq", async () => {}, options, factory);
  const events = new QueueEvents("bullmq", options, factory);
  const queue = new Queue("bullmq", options, factory);
  await (await queue.add("job", {})).waitUntilFinished(events);
  return [worker, events, queue];
}

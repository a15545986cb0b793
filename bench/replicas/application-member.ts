/** A replica for application.ts: Express with a rate limit and a session on every request, and a job on some. */
import { once } from "node:events";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import path from "node:path";
import type { Engine, EngineOptions } from "d-engine";
import express from "express";
import { rateLimit, type Store as LimitStore } from "express-rate-limit";
import session, { type Store as SessionStore } from "express-session";
import { serveCommands } from "../../test/support/process-cluster.ts";

export type ApplicationCommand = { readonly kind: "listen" };

interface Backend {
  readonly sessions: SessionStore;
  readonly limits: LimitStore;
  addJob(payload: object): Promise<unknown>;
  /** Undefined on Redis. */
  readonly engine?: Engine;
}

/** Each side loads only its own libraries. */
async function useRedis(port: number): Promise<Backend> {
  const [{ createClient }, { RedisStore }, { Queue, Worker }] = await Promise.all([
    import("redis"),
    import("connect-redis"),
    import("bullmq"),
  ]);
  const limiter = createRequire(path.join(process.env["REDIS_STORES"]!, "package.json"))("rate-limit-redis") as {
    RedisStore: new (options: { sendCommand(...words: string[]): Promise<unknown> }) => LimitStore;
  };
  const connection = { host: "127.0.0.1", port };
  const client = await createClient({ socket: connection }).connect();
  const queue = new Queue("visits", { connection });
  await new Worker("visits", async () => {}, { connection, concurrency: 4 }).waitUntilReady();
  return {
    sessions: new RedisStore({ client }),
    limits: new limiter.RedisStore({ sendCommand: (...words) => client.sendCommand(words) }),
    addJob: (payload) => queue.add("visit", payload, { removeOnComplete: 1_000 }),
  };
}

async function useEngine(tolerance: number): Promise<Backend> {
  const [{ Engine }, { createExpressSessionStore }, { createExpressRateLimitStore }] = await Promise.all([
    import("d-engine"),
    import("d-engine/express-session"),
    import("d-engine/express-rate-limit"),
  ]);
  const engine = await Engine.open(JSON.parse(process.argv[2]!) as EngineOptions);
  const queue = engine.queue<object>("visits");
  queue.work({ concurrency: 4 }, () => {});
  return {
    sessions: createExpressSessionStore(engine),
    limits: createExpressRateLimitStore(engine, { name: "api", tolerance }),
    addJob: (payload) => queue.add(payload),
    engine,
  };
}

async function listen({ sessions, limits, addJob }: Backend): Promise<number> {
  const app = express();
  const keyGenerator = (request: express.Request): string => request.get("x-user")!;
  app.use(rateLimit({ store: limits, limit: 600, windowMs: 60_000, keyGenerator, validate: false }));
  app.use(session({ store: sessions, secret: "bench", resave: false, saveUninitialized: false, cookie: { maxAge: 86_400_000 } }));
  app.get("/login", (request, response) => {
    Object.assign(request.session, { user: request.get("x-user") });
    response.end();
  });
  app.get("/:action", (request, response, next) => {
    const { user } = request.session as { user?: string };
    if (request.params["action"] === "job") addJob({ user }).then(() => response.json({ user }), next);
    else response.json({ user });
  });
  const server = app.listen(0, "127.0.0.1");
  server.keepAliveTimeout = 600_000;
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

const { REDIS_PORT, TOLERANCE } = process.env;
const backend: Backend = await serveCommands<Backend, ApplicationCommand>(
  () => (REDIS_PORT === undefined ? useEngine(Number(TOLERANCE)) : useRedis(Number(REDIS_PORT))),
  async ({ kind }) => (kind === "listen" ? await listen(backend) : await backend.engine?.waitReady({ timeoutMs: 60_000 })),
);

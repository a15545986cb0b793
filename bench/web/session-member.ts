/** A replica for sessions.ts. It serves the same Express application with each session store. */
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { RedisStore } from "connect-redis";
import { Engine, type EngineOptions } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";
import express from "express";
import session, { type SessionData, type Store } from "express-session";
import { createClient } from "redis";
import { serveCommands } from "../../test/support/process-cluster.ts";

const MAX_AGE_MS = 3_600_000;
const PROFILE = "x".repeat(200);

export type SessionCommand = { readonly kind: "listen"; readonly redisPort: number };
export type SessionPorts = Readonly<Record<"ours" | "redis" | "no I/O", number>>;

/** The ceiling for any store. It finds the same session under every ID, and stores nothing. */
class ConstantStore extends session.MemoryStore {
  readonly #text = JSON.stringify({ cookie: { originalMaxAge: MAX_AGE_MS, expires: new Date(), path: "/" }, profile: PROFILE });

  override get(_id: string, callback: (error: null, data: SessionData) => void): void {
    setImmediate(() => callback(null, JSON.parse(this.#text) as SessionData));
  }

  override touch(_id: string, _data: SessionData, callback: () => void): void {
    callback();
  }
}

async function listen(store: Store): Promise<number> {
  const app = express();
  app.use(session({ store, secret: "bench", resave: false, saveUninitialized: false, cookie: { maxAge: MAX_AGE_MS } }));
  app.get("/login", (request, response) => {
    Object.assign(request.session, { profile: PROFILE });
    response.send("ok");
  });
  app.get("/", (request, response) => response.status("profile" in request.session ? 200 : 401).send("ok"));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

const engine: Engine = await serveCommands<Engine, SessionCommand>(
  () => Engine.open(JSON.parse(process.argv[2]!) as EngineOptions),
  async (command) => {
    if (command.kind === "close") return await engine.close();
    if (command.kind === "leader") return await engine.waitReady({ timeoutMs: 60_000 });
    const client = await createClient({ socket: { host: "127.0.0.1", port: command.redisPort } }).connect();
    return {
      ours: await listen(createExpressSessionStore(engine)),
      redis: await listen(new RedisStore({ client })),
      "no I/O": await listen(new ConstantStore()),
    };
  },
);

/** A replica for calls.ts. It makes the same calls on its engine and on Redis. */
import { promisify } from "node:util";
import { Engine, type EngineOptions } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";
import type { SessionData } from "express-session";
import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";
import { serveCommands } from "../../test/support/process-cluster.ts";

export type CallKind = "get" | "put" | "lock" | "session";
export type CallSide = "d-engine" | "Redis";

/** Makes one call at a time until either limit is reached, and resolves with their number per second. */
export interface CallsCommand {
  readonly kind: CallKind;
  readonly side: CallSide;
  readonly maxMs: number;
  readonly maxCalls: number;
}

const VALUE = "x".repeat(200);
const DAY_SECONDS = 86_400;

type Calls = Readonly<Record<CallKind, Record<CallSide, () => Promise<unknown>>>>;

async function prepareCalls(): Promise<Calls> {
  const redis = new Redis({ host: "127.0.0.1", port: Number(process.env["REDIS_PORT"]) });
  const store = createExpressSessionStore(engine);
  const cookie = { expires: new Date(Date.now() + 1_000 * DAY_SECONDS), originalMaxAge: 1_000 * DAY_SECONDS };
  const session = { cookie, profile: VALUE } as unknown as SessionData;
  await promisify(store.set.bind(store))("session", session);
  await Promise.all([engine.put("key", VALUE), redis.set("key", VALUE), redis.set("session", JSON.stringify(session))]);
  const getSession = promisify(store.get.bind(store));
  return {
    get: { "d-engine": () => engine.get("key"), Redis: () => redis.get("key") },
    put: { "d-engine": () => engine.put("key", VALUE), Redis: () => redis.set("key", VALUE) },
    lock: {
      "d-engine": () => engine.withLock("lock", () => {}),
      async Redis() {
        const mutex = new Mutex(redis, "lock");
        await mutex.acquire();
        await mutex.release();
      },
    },
    // For each request, connect-redis reads the session and then renews its TTL.
    session: {
      "d-engine": () => getSession("session"),
      async Redis() {
        JSON.parse((await redis.get("session"))!);
        await redis.expire("session", DAY_SECONDS);
      },
    },
  };
}

let calls: Calls | undefined;
const engine: Engine = await serveCommands<Engine, CallsCommand>(
  () => Engine.open(JSON.parse(process.argv[2]!) as EngineOptions),
  async (command) => {
    if (command.kind === "close") return await engine.close();
    if (command.kind === "leader") {
      await engine.waitReady({ timeoutMs: 60_000 });
      return { isLeader: (await engine.maintenance.status()).role === "leader" };
    }
    const call = (calls ??= await prepareCalls())[command.kind][command.side];
    const startedAt = performance.now();
    let count = 0;
    for (; count < command.maxCalls && performance.now() < startedAt + command.maxMs; count++) await call();
    return (1_000 * count) / (performance.now() - startedAt);
  },
);

/** The options and requests of each rate-limit library, for store-comparison.ts. */
import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import { createRequire } from "node:module";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { json } from "node:stream/consumers";
import { setImmediate as nextIteration } from "node:timers/promises";
import fastifyRateLimit from "@fastify/rate-limit";
import { ThrottlerStorageService, type ThrottlerStorage } from "@nestjs/throttler";
import express from "express";
import { MemoryStore, rateLimit, type AugmentedRequest, type Options, type Store } from "express-rate-limit";
import * as fc from "fast-check";
import { fastify, type FastifyRequest } from "fastify";
import { RateLimiterMemory, RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import { createExpressRateLimitStore } from "../../src/features/rate-limits/adapters/express-rate-limit.ts";
import { createFastifyRateLimitStore } from "../../src/features/rate-limits/adapters/fastify-rate-limit.ts";
import { createThrottlerStorage } from "../../src/features/rate-limits/adapters/nestjs-throttler.ts";
import { RateLimiterDEngine } from "../../src/features/rate-limits/adapters/rate-limiter-flexible.ts";
import { TICK_MS, toTicks, type Backend, type Library, type Observation } from "./store-comparison.ts";

/** Loads a package that scripts/install-peers.sh has installed. */
const loadPeer = (name: string): unknown => createRequire(path.join(process.env["REDIS_STORES"]!, "package.json"))(name);

export type AnyLibrary = Library<unknown, unknown>;

/** Infers the types of `open` from the arbitraries. */
const library = <Options, Request>(definition: Library<Options, Request>): AnyLibrary => definition;
const mostly = <T>(usual: T, ...others: T[]): fc.Arbitrary<T> =>
  fc.oneof({ weight: 4, arbitrary: fc.constant(usual) }, fc.constantFrom(...others));
const key = mostly("ann", "bob", "x".repeat(200));
const limit = fc.constantFrom(0, 1, 2, 2, 3, 5, 2e9);
const durationMs = fc.constantFrom(1, 2, 3, 9).map((ticks) => ticks * TICK_MS);
const orComputed = <T>(value: fc.Arbitrary<T>): fc.Arbitrary<T | "computed"> =>
  fc.oneof(value, value, fc.constant("computed" as const));

function createStore(backend: Backend, prefix: string): Store {
  if (backend.kind !== "redis") return backend.kind === "ours" ? createExpressRateLimitStore(backend.client) : new MemoryStore();
  const { RedisStore } = loadPeer("rate-limit-redis") as { readonly RedisStore: new (options: object) => Store };
  return new RedisStore({ prefix, sendCommand: (name: string, ...args: string[]) => backend.redis.call(name, ...args) });
}

export const EXPRESS: AnyLibrary = library({
  options: fc.array(
    fc.record({
      isSlowDown: mostly(false, true),
      limit: orComputed(limit),
      windowMs: durationMs,
      skipFailedRequests: fc.boolean(),
      skipSuccessfulRequests: mostly(false, true),
    }),
    { minLength: 2, maxLength: 2 },
  ),
  request: fc.record({
    route: mostly(0, 1),
    key,
    limit,
    status: mostly(200, 401),
    action: fc.constantFrom(...Array<string>(10).fill("hit"), "get", "reset"),
  }),
  async open(backend, routes) {
    const { slowDown } = loadPeer("express-slow-down") as { readonly slowDown: typeof rateLimit };
    const app = express();
    const refunds: unknown[] = [];
    const stores = routes.map(({ isSlowDown, limit: max, ...rest }, route) => {
      const store = createStore(backend, `${route}:`);
      const decrement = store.decrement.bind(store);
      store.decrement = (name) => void refunds.push(decrement(name));
      const threshold = max === "computed" ? ({ query }: express.Request): number => Number(query["limit"]) : max;
      const common: Partial<Options> = { ...rest, store, validate: false, keyGenerator: ({ query }) => query["key"] as string };
      const respond = (request: express.Request, response: express.Response, status: number): void => {
        const { used, remaining, resetTime } = (request as AugmentedRequest)[isSlowDown ? "slowDown" : "rateLimit"]!;
        const delayedAt: unknown = response.locals["delayedAt"];
        response.status(status).json({ status, used, remaining, delayedAt, reset: toTicks(resetTime!.getTime() - Date.now()) });
      };
      const delayMs = (used: number, _request: unknown, response: express.Response): number => {
        response.locals["delayedAt"] = used;
        return 0;
      };
      const middleware = isSlowDown
        ? slowDown({ ...common, delayAfter: threshold, delayMs } as never)
        : rateLimit({ ...common, limit: threshold, handler: (request, response) => respond(request, response, 429) });
      app.get(`/${route}`, middleware, (request, response) => respond(request, response, Number(request.query["status"])));
      return store;
    });
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    return {
      async send({ route, action, ...query }): Promise<Observation> {
        if (action === "reset") return { reset: await stores[route]!.resetKey(query.key) };
        if (action === "get") return { used: (await stores[route]!.get!(query.key))?.totalHits || 0 };
        const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/${route}?key=${query.key}&limit=${query.limit}&status=${query.status}`;
        const [response] = (await once(get(url), "response")) as [IncomingMessage];
        const observation = (await json(response)) as Observation;
        // The middleware refunds a hit once its response has finished.
        await nextIteration();
        await Promise.all(refunds.splice(0));
        return { delayedAt: undefined, ...observation };
      },
      close() {
        server.close().closeAllConnections();
        for (const store of stores) if (store instanceof MemoryStore) store.shutdown();
      },
    };
  },
});

const fastifyLimit = fc.record({
  max: orComputed(limit),
  timeWindow: orComputed(durationMs),
  ban: mostly(-1, 0, 2),
  continueExceeding: mostly(false, true),
  exponentialBackoff: mostly(false, true),
  groupId: mostly<string | undefined>(undefined, "group"),
});

export const FASTIFY: AnyLibrary = library({
  options: fc.record({ global: fastifyLimit, own: fastifyLimit, other: fastifyLimit, manual: fastifyLimit }),
  request: fc.record({
    route: fc.constantFrom("global", "own", "own", "other", "manual", "manual", "manual"),
    key,
    max: limit,
    timeWindow: mostly(9 * TICK_MS, 2 * TICK_MS),
    call: fc.constantFrom({}, {}, {}, { refund: true }, { increment: false }),
  }),
  async open(backend, limits) {
    const queryOf = (request: FastifyRequest): Record<string, string> => request.query as Record<string, string>;
    const toOptions = ({ max, timeWindow, ...rest }: (typeof limits)["own"]): object => ({
      ...rest,
      keyGenerator: (request: FastifyRequest) => queryOf(request)["key"],
      max: max === "computed" ? (request: FastifyRequest) => Number(queryOf(request)["max"]) : max,
      timeWindow: timeWindow === "computed" ? (request: FastifyRequest) => Number(queryOf(request)["timeWindow"]) : timeWindow,
    });
    const app = fastify();
    const store = backend.kind === "ours" ? createFastifyRateLimitStore(backend.client) : undefined;
    await app.register(fastifyRateLimit, {
      ...toOptions(limits.global),
      ...(store && { store }),
      ...("redis" in backend && { redis: backend.redis }),
    });
    app.get("/global", () => ({}));
    for (const name of ["own", "other"] as const)
      app.get(`/${name}`, { config: { rateLimit: toOptions(limits[name]) } }, () => ({}));
    const check = app.createRateLimit(toOptions(limits.manual));
    app.get("/manual", { config: { rateLimit: false } }, (request) =>
      check(request, JSON.parse(queryOf(request)["call"]!) as object),
    );
    return {
      async send({ route, key: name, max, timeWindow, call }): Promise<Observation> {
        const query = { key: name, max: String(max), timeWindow: String(timeWindow), call: JSON.stringify(call) };
        const response = await app.inject({ url: `/${route}`, query });
        const { headers, statusCode: status } = response;
        if (route !== "manual")
          return {
            status,
            remaining: headers["x-ratelimit-remaining"],
            reset: toTicks(1_000 * Number(headers["x-ratelimit-reset"])),
          };
        const { isExceeded, isBanned, remaining, ttl } = response.json<Observation>();
        return { status, isExceeded, isBanned, remaining, reset: toTicks(ttl as number) };
      },
      close: () => app.close(),
    };
  },
});

export const THROTTLER: AnyLibrary = library({
  options: fc.record({ limit: orComputed(limit), ttl: orComputed(durationMs), blockMs: orComputed(durationMs) }),
  // Redis fails without a block, so no response to a blockMs of 0 could be compared.
  request: fc.record({ throttler: mostly("default", "other"), key, limit, ttl: durationMs, blockMs: durationMs }),
  open(backend, options) {
    const { ThrottlerStorageRedisService } = loadPeer("@nest-lab/throttler-storage-redis") as {
      readonly ThrottlerStorageRedisService: new (options: object) => ThrottlerStorage & { onModuleDestroy(): void };
    };
    const inRedis = backend.kind === "redis" ? new ThrottlerStorageRedisService(backend.redis.options) : undefined;
    const inMemory = new ThrottlerStorageService();
    const storage = backend.kind === "ours" ? createThrottlerStorage(backend.client) : (inRedis ?? inMemory);
    const blockEnds = new Map<string, number>();
    const divergedKeys = new Set<string>();
    return {
      async send(request): Promise<Observation> {
        const pick = (name: keyof typeof options): number => (options[name] === "computed" ? request[name] : options[name]);
        // The guard includes the throttler's name in the key.
        const name = `${request.throttler}-${request.key}`;
        const record = await storage.increment(name, pick("ttl"), pick("limit"), pick("blockMs"), request.throttler);
        const { totalHits, isBlocked } = record;
        const [reset, blockTicks] = [toTicks(1_000 * record.timeToExpire), toTicks(1_000 * record.timeToBlockExpire)];
        // Only Redis carries a count past the end of a block. The stores then agree on that key only by chance.
        if (Date.now() >= (blockEnds.get(name) ?? Infinity) && blockEnds.delete(name) && totalHits > 1) divergedKeys.add(name);
        if (isBlocked && !blockEnds.has(name)) blockEnds.set(name, Date.now() + blockTicks * TICK_MS);
        if (backend.kind === "redis" && divergedKeys.has(name)) return {};
        return { totalHits, isBlocked, reset, ...(isBlocked && { blockTicks }) };
      },
      close() {
        inRedis?.onModuleDestroy();
        inMemory.onApplicationShutdown();
      },
    };
  },
});

const seconds = durationMs.map((ms) => ms / 1_000);

export const FLEXIBLE: AnyLibrary = library({
  options: fc.record({
    points: limit,
    duration: fc.oneof(seconds, seconds, fc.constant(0)),
    blockDuration: fc.oneof(seconds, fc.constant(0)),
    blockOnConsumed: mostly<number | undefined>(undefined, 0, 3),
    inMemoryBlockOnConsumed: mostly<number | undefined>(undefined, 0, 2),
  }),
  request: fc.record({
    keyPrefix: mostly("logins", "uploads"),
    key,
    method: fc.constantFrom(
      ...Array<"consume">(10).fill("consume"),
      "penalty",
      "reward",
      "reward",
      "get",
      "get",
      "set",
      "block",
      "delete",
    ),
    points: mostly(1, 0, 2, 4, 9e8),
    customDuration: fc.option(seconds, { nil: undefined, freq: 2 }),
    seconds: fc.oneof(seconds, seconds, fc.constant(0)),
  }),
  open(backend, { blockOnConsumed, inMemoryBlockOnConsumed, ...options }) {
    const above = (excess: number | undefined): number => (excess === undefined ? 0 : options.points + excess);
    const open = (keyPrefix: string): RateLimiterMemory => {
      const settings = {
        ...options,
        keyPrefix,
        blockOnConsumed: above(blockOnConsumed),
        inMemoryBlockOnConsumed: above(inMemoryBlockOnConsumed),
      };
      if (backend.kind === "memory") return new RateLimiterMemory(settings);
      if (backend.kind === "redis") return new RateLimiterRedis({ ...settings, storeClient: backend.redis }) as never;
      return new RateLimiterDEngine({ ...settings, storeClient: backend.client }) as never;
    };
    const limiters = new Map(["logins", "uploads"].map((keyPrefix) => [keyPrefix, open(keyPrefix)]));
    const divergedKeys = new Set<string>();
    return {
      async send({ keyPrefix, key: name, method, points, customDuration, seconds: duration }): Promise<Observation> {
        const limiter = limiters.get(keyPrefix)!;
        const stored = limiter.getKey(name);
        // Only Redis gives a permanent key the duration of its next hit. The stores then agree on it only by chance.
        if (method === "delete") divergedKeys.delete(stored);
        else if (
          backend.kind === "redis" &&
          !["get", "set", "block"].includes(method) &&
          (customDuration ?? options.duration) > 0
        )
          if ((await backend.redis.pttl(stored)) === -1) divergedKeys.add(stored);
        const call = (): Promise<unknown> => {
          if (method === "get" || method === "delete") return limiter[method](name);
          if (method === "set" || method === "block")
            return method === "set" ? limiter.set(name, points, duration) : limiter.block(name, duration);
          return limiter[method](name, points, { customDuration });
        };
        const [isAllowed, result] = await call().then(
          (value) => [true, value] as const,
          (denial: unknown) => (denial instanceof RateLimiterRes ? ([false, denial] as const) : Promise.reject(denial as Error)),
        );
        if (divergedKeys.has(stored)) return {};
        if (!(result instanceof RateLimiterRes)) return { result };
        const { consumedPoints, remainingPoints, isFirstInDuration, msBeforeNext } = result;
        return { result: "found", isAllowed, consumedPoints, remainingPoints, isFirstInDuration, reset: toTicks(msBeforeNext) };
      },
    };
  },
});

/** The session stores in real applications: beside the libraries' own stores, and on replicas of which one is killed. */
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import fastifySession from "@fastify/session";
import { RedisStore } from "connect-redis";
import expressSession, { type SessionData } from "express-session";
import * as fc from "fast-check";
import { createClient } from "redis";
import { failureOf } from "../support/property-failure.ts";
import { redisVersion, startRedis } from "../../bench/harness/redis.ts";
import { createExpressSessionStore } from "../../src/features/web-sessions/adapters/express-session.ts";
import { createFastifySessionStore } from "../../src/features/web-sessions/adapters/fastify-session.ts";
import { createTestCluster, type TestCluster } from "../../src/testing/test-cluster.ts";
import { ProcessCluster } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { TEST_TIMEOUT } from "./replicas.ts";
import { Browser, MAX_AGE_MS, startExpress, startFastify, type Action, type Application } from "./session-applications.ts";
import type { ReplicaCommand } from "./session-replica-process.ts";
import { SHORTEN_TTLS } from "./store-comparison.ts";
import { firstSeed, IS_SHORT, scaled } from "../support/depth.ts";

const RUNS = IS_SHORT ? 5 : scaled(15);
const ACTIONS: readonly Action[] = ["view", "view", "view", "count", "count", "login", "logout"];
/** Each exceeds a tenth of every TTL, so no touch is skipped after one. No sum of them is close to a TTL. */
const PAUSES_MS = [0.37, 0.37, 1.07].map((share) => share * MAX_AGE_MS);

type Step = number | { readonly browser: number; readonly action: Action | "steal" };

async function openCluster(context: TestContext): Promise<TestCluster> {
  // Long heartbeats make hours of virtual time cheap.
  const cluster = await createTestCluster({ nodes: 1, seed: 1, engine: { heartbeatMs: 20_000, electionTimeoutMs: 200_000 } });
  context.after(() => cluster.close());
  await cluster.leader();
  context.mock.timers.enable({ apis: ["Date"], now: 1e12 });
  return cluster;
}

/** Returns the first sequence of steps on which the two applications differ, if any. */
async function compare(
  context: TestContext,
  cluster: TestCluster,
  applications: readonly [Application, Application],
  actions: readonly Action[],
  onPause?: (ms: number) => Promise<unknown>,
): Promise<unknown> {
  for (const application of applications) context.after(() => application.close());
  const request = fc.record({ browser: fc.nat(1), action: fc.constantFrom(...actions, "steal" as const) });
  const steps = fc.array<Step>(fc.oneof(request, request, fc.constantFrom(...PAUSES_MS)), { maxLength: 30, size: "max" });
  const property = fc.property(steps, async (sequence) => {
    const browsers = applications.map(() => [new Browser(), new Browser()]);
    for (const step of sequence) {
      if (typeof step === "number") {
        context.mock.timers.tick(step);
        await Promise.all([cluster.clock.advance(step), onPause?.(step)]);
      } else if (step.action === "steal") {
        for (const pair of browsers) pair[step.browser]!.cookie = pair[1 - step.browser]!.cookie;
      } else {
        const action = step.action;
        const [ours, theirs] = await Promise.all(
          applications.map(({ url }, at) => browsers[at]![step.browser]!.send(url, action)),
        );
        assert.deepEqual(ours, theirs);
      }
    }
  });
  const failure = await failureOf(property, {
    seed: firstSeed(),
    numRuns: RUNS,
    endOnFailure: true,
  });
  return failure && `${failure.message}\n${String(failure.cause)}`;
}

test("our store agrees with the memory store of express-session", async (context) => {
  const cluster = await openCluster(context);
  const ours = await startExpress(createExpressSessionStore(cluster.engine("n1")));
  const theirs = await startExpress(new expressSession.MemoryStore());
  assert.equal(await compare(context, cluster, [ours, theirs], [...ACTIONS, "remember"]), undefined);
});

if (!IS_SHORT)
  test("the comparison detects a store whose touch does nothing", async (context) => {
    const cluster = await openCluster(context);
    const mutant = createExpressSessionStore(cluster.engine("n1"));
    mutant.touch = (_id, _session, callback) => callback?.();
    const applications = [await startExpress(mutant), await startExpress(new expressSession.MemoryStore())] as const;
    assert.match(String(await compare(context, cluster, applications, ACTIONS)), /deep-equal/);
  });

test("our store agrees with the memory store of @fastify/session", async (context) => {
  const cluster = await openCluster(context);
  const ours = await startFastify(createFastifySessionStore(cluster.engine("n1")));
  const theirs = await startFastify(new fastifySession.MemoryStore());
  assert.equal(await compare(context, cluster, [ours, theirs], [...ACTIONS, "remember"]), undefined);
});

const WITH_REDIS = { ...TEST_TIMEOUT, skip: redisVersion() === undefined && "Redis is not installed" };

async function openRedis(context: TestContext) {
  const server = await startRedis(temporaryDirectory() + path.sep, "none");
  const client = await createClient({ socket: { host: "127.0.0.1", port: server.port } }).connect();
  context.after(() => client.close().then(() => server.close()));
  return { client, port: server.port };
}

const serializer = {
  stringify: (session: SessionData): string => btoa(JSON.stringify(session)),
  parse: async (text: string): Promise<SessionData> => JSON.parse(atob(text)) as SessionData,
};
const ttlMs = (session: SessionData): number => ("user" in session ? 2 : 0.5) * MAX_AGE_MS;
/** Our options, and those of connect-redis. */
const OPTIONS = {
  "its defaults": [{}, {}],
  disableTouch: [{ disableTouch: true }, { disableTouch: true }],
  disableTTL: [{ disableTTL: true }, { disableTTL: true }],
  "a function as ttl": [{ ttlMs }, { ttl: (session: SessionData) => ttlMs(session) / 1_000 }],
  "a serializer": [{ serializer }, { serializer }],
} as const;

// "remember" is left out, because connect-redis forgets a change of the cookie alone.
for (const [name, [ourOptions, theirOptions]] of Object.entries(OPTIONS)) {
  /** @guarantee sessions */
  test(`our store agrees with connect-redis, with ${name}`, WITH_REDIS, async (context) => {
    const { client } = await openRedis(context);
    const cluster = await openCluster(context);
    const stores = [
      createExpressSessionStore(cluster.engine("n1"), ourOptions),
      new RedisStore({ client, ...theirOptions }),
    ] as const;
    const rolling = name !== "disableTouch";
    const applications = [
      await startExpress(stores[0], undefined, rolling),
      await startExpress(stores[1], undefined, rolling),
    ] as const;
    const onPause = (ms: number): Promise<unknown> => client.eval(SHORTEN_TTLS, { arguments: [String(ms)] });
    assert.equal(await compare(context, cluster, applications, ACTIONS, onPause), undefined);
    const inventories = stores.map(async (store) => {
      const call = (method: "clear" | "set" | "ids" | "all" | "length", ...args: unknown[]): Promise<never> =>
        Reflect.apply(promisify(store[method] as () => void), store, args) as Promise<never>;
      await call("clear");
      await call("set", "a", { cookie: {}, user: "ann" });
      await call("set", "expired", { cookie: { expires: new Date(0) } });
      return [await call("length"), ((await call("ids")) as string[]).toSorted(), ((await call("all")) as object[]).length];
    });
    assert.deepEqual(await inventories[0], await inventories[1]);
  });
}

test(
  "across processes, a slow request that changes nothing undoes as little as with connect-redis",
  WITH_REDIS,
  async (context) => {
    const { port } = await openRedis(context);
    const events = new EventEmitter();
    const cluster = await ProcessCluster.create<ReplicaCommand>({
      program: new URL("session-replica-process.ts", import.meta.url),
      nodes: 3,
      engine: { timeoutMs: 60_000 },
      onNotification: () => events.emit("paused"),
    });
    context.after(() => cluster.close());
    await cluster.start();
    const [slow, fast] = await Promise.all(
      cluster.nodes.map(async (node) => ({
        ...(await node.request<Record<"express" | "fastify", string>>({ kind: "listen" })),
        redis: await node.request<string>({ kind: "listenWithRedis", port }),
      })),
    );
    const browsers = { redis: new Browser(), express: new Browser(), fastify: new Browser() };
    const libraries = ["redis", "express", "fastify"] as const;
    for (const library of libraries) {
      await browsers[library].send(slow![library], "login");
      const paused = once(events, "paused");
      const inFlight = browsers[library].send(slow![library], "wait");
      await paused;
      await browsers[library].send(fast![library], "rememberAndCount");
      await cluster.nodes[0]!.request({ kind: "resume" });
      await inFlight;
      assert.deepEqual(await browsers[library].send(fast![library], "view"), { user: "ann", count: 1, maxAge: 3 }, library);
    }
    assert.deepEqual(await cluster.nodes[0]!.request({ kind: "logOut", user: "ann" }), [1, 1]);
    for (const library of libraries.slice(1))
      assert.equal((await browsers[library].send(fast![library], "view")).user, undefined);
  },
);

/** @guarantee sessions */
test(
  "sessions and logouts survive the leader's death, and a request in flight undoes no logout",
  TEST_TIMEOUT,
  async (context) => {
    const events = new EventEmitter();
    const cluster = await ProcessCluster.create<ReplicaCommand>({
      program: new URL("session-replica-process.ts", import.meta.url),
      nodes: 3,
      engine: { timeoutMs: 60_000 },
      onNotification: () => events.emit("paused"),
    });
    context.after(() => cluster.close());
    await cluster.start();
    const replicas = await Promise.all(
      cluster.nodes.map(async (node) => ({
        node,
        urls: await node.request<Record<"express" | "fastify", string>>({ kind: "listen" }),
        isLeader: await node.request<boolean>({ kind: "isLeader" }),
      })),
    );
    const [victim, slow, other] = replicas.toSorted((a, b) => Number(b.isLeader) - Number(a.isLeader));
    const checks: (() => Promise<void>)[] = [];
    for (const library of ["express", "fastify"] as const) {
      const [staying, leaving] = [new Browser(), new Browser()];
      for (const browser of [staying, leaving]) await browser.send(victim!.urls[library], "login");
      for (const { urls } of replicas) await staying.send(urls[library], "count");
      const stolen = leaving.cookie;
      const paused = once(events, "paused");
      const inFlight = leaving.send(slow!.urls[library], "slow");
      await paused;
      await leaving.send(victim!.urls[library], "logout");
      assert.equal((await new Browser(stolen).send(other!.urls[library], "view")).user, undefined);
      checks.push(async () => {
        assert.equal((await inFlight).user, "ann");
        for (const { urls } of [slow!, other!]) {
          assert.deepEqual(await staying.send(urls[library], "view"), { user: "ann", count: 3, maxAge: 1 });
          assert.equal((await new Browser(stolen).send(urls[library], "view")).user, undefined);
        }
      });
    }
    await victim!.node.kill();
    await slow!.node.request({ kind: "resume" });
    for (const check of checks) await check();
  },
);

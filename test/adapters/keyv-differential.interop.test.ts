/** Compares our Keyv store with @keyv/redis. It needs the peers "keyv" and "redis" of scripts/install-peers.sh. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { test, type TestContext } from "node:test";
import { Engine, type EngineOptions } from "d-engine";
import { createKeyvStore, type KeyvStore } from "d-engine/keyv";
import { Redis } from "ioredis";
import { redisVersion, startRedis } from "../../bench/harness/redis.ts";
import { TURNS_PER_KEY_MAX } from "../../src/features/cache/adapters/call-order.ts";
import { CACHE_KEY_BYTES_MAX, CACHE_TTL_MS_MAX, CACHE_VALUE_BYTES_MAX } from "../../src/features/cache/limits.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { DEPTH, firstIfShort } from "../support/depth.ts";
import { readText } from "../support/paths.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const { KEYV_LIBRARIES } = process.env;
const skip = (KEYV_LIBRARIES === undefined || redisVersion() === undefined) && "run scripts/install-peers.sh keyv redis";

/** All that the comparison leaves out, by the words with which the guide lists it. */
const EXEMPT = {
  "Large values": { maxBytes: CACHE_VALUE_BYTES_MAX },
  "Very long TTLs": { maxMs: CACHE_TTL_MS_MAX },
  "TTLs that Redis rejects": { underKeyv5: [-1, 3_600_000.5, Infinity, "1h", "0"] },
  "The result of `setMany`": { underKeyv5: true },
  "Unawaited calls": { maxCalls: TURNS_PER_KEY_MAX, awaitsClear: true },
  "Bulk calls from two processes": { processes: 1 },
};

const HOUR_MS = 3_600_000;
const TTLS = [undefined, null, 0, "", Number.NaN, HOUR_MS, "7200000", CACHE_TTL_MS_MAX, 35 * 8_760 * HOUR_MS, 1e13];
const ODD_KEYS = ["#", "##a", "a/b", "a:b", "*", "%2F", " ", "\0", "é😀", "\ud800", "é".repeat(600), "k".repeat(100_000)];
const VALUES = [0, "", null, false, ":base64:", "\udc00", { a: [1, "é"] }, Buffer.from([0, 255]), "v".repeat(70_000)];

type Method = "get" | "getMany" | "has" | "hasMany" | "set" | "setMany" | "delete" | "deleteMany" | "clear" | "disconnect";
type Call = readonly [Method, ...unknown[]];
type Keyv = Record<Method, (...args: unknown[]) => Promise<unknown>> & {
  iterator(): AsyncIterable<[string, unknown]>;
  on(event: "error", listener: (error: unknown) => void): void;
};

/** Shortens long strings, so that a difference can be printed. */
function describe(value: unknown): string {
  const shorten = (text: string): string => `${text.length} ${createHash("md5").update(text).digest("hex")}`;
  return JSON.stringify([value], (_, part: unknown) =>
    part === undefined ? "undefined" : typeof part === "string" && part.length > 50 ? shorten(part) : part,
  );
}

class Comparison {
  readonly version: number;
  readonly ours: Keyv;
  readonly theirs: Keyv;
  readonly errors: unknown[] = [];

  constructor(version: number, store: KeyvStore, port: number) {
    const load = createRequire(`${realpathSync(KEYV_LIBRARIES!)}/${version === 6 ? "6/" : ""}`);
    const library = load("keyv") as { Keyv: new (options: object) => Keyv };
    const { default: RedisStore } = load("@keyv/redis") as { default: new (url: string) => object };
    this.version = version;
    this.ours = new library.Keyv({ store, namespace: "n" });
    this.theirs = new library.Keyv({ store: new RedisStore(`redis://127.0.0.1:${port}`), namespace: "n" });
    for (const keyv of [this.ours, this.theirs]) keyv.on("error", (error) => this.errors.push(error));
  }

  /** Makes the calls without awaiting them. */
  async run(...calls: readonly Call[]): Promise<void> {
    const runOn = async (keyv: Keyv): Promise<string[]> => {
      const results: Promise<string>[] = [];
      for (const [method, ...args] of calls) {
        const isExempt = method === "setMany" && this.version === 5 && EXEMPT["The result of `setMany`"].underKeyv5;
        results.push(keyv[method](...args).then((result) => describe(isExempt || result)));
        // Keyv itself reorders calls that are only a few microtasks apart. This lets no I/O happen.
        await new Promise((resolve) => process.nextTick(resolve));
      }
      return await Promise.all(results);
    };
    const [ours, theirs] = [await runOn(this.ours), await runOn(this.theirs)];
    assert.ok(
      ours.join() === theirs.join(),
      [describe(calls), ours.join(), theirs.join()].map((line) => line.slice(0, 1_000)).join("\nresults: "),
    );
    assert.deepEqual(this.errors, []);
  }

  async compareAndClear(): Promise<void> {
    const list = async (keyv: Keyv): Promise<string[]> => {
      const entries = new Set<string>();
      for await (const entry of keyv.iterator()) entries.add(describe(entry));
      return [...entries].sort();
    };
    assert.deepEqual(await list(this.ours), await list(this.theirs));
    await this.run(["clear"]);
    assert.deepEqual(await list(this.ours), []);
  }
}

async function compareRandomCalls(comparison: Comparison, seed: number): Promise<void> {
  const random = new SimRandom(seed);
  const pick = <T>(items: readonly T[]): T => items[Math.floor(random.fraction() * items.length)]!;
  for (let round = 0; round < 30; round++) {
    const keys = ["a", pick(ODD_KEYS)];
    const entries = (): object[] => keys.map((key) => ({ key, value: pick(VALUES), ttl: pick(TTLS) }));
    const nextCall = (): Call =>
      pick<Call>([
        [pick<Method>(["get", "get", "has", "delete"]), pick(keys)],
        [pick<Method>(["getMany", "hasMany", "deleteMany"]), pick([keys, keys, ["missing", ...keys], []])],
        ["set", pick(keys), pick(VALUES), pick(TTLS)],
        ["setMany", entries()],
      ]);
    await comparison.run(...Array.from({ length: EXEMPT["Unawaited calls"].maxCalls }, nextCall));
  }
  await comparison.compareAndClear();
}

async function compareSizes(comparison: Comparison): Promise<void> {
  const keys = Array.from({ length: 20 }, (_, at) => "#k"[at % 2]!.repeat(CACHE_KEY_BYTES_MAX - 8 + (at >> 1)));
  const many = [...keys, ...Array.from({ length: 2_500 }, (_, at) => `k${at}`)];
  await comparison.run(
    ["setMany", many.map((key, value) => ({ key, value }))],
    ["deleteMany", many.filter((_, at) => at % 7 !== 1 && at > 15)],
    ["set", many.at(-1), "after the deletion"],
    ["getMany", many],
  );
  await comparison.compareAndClear();
  const { maxBytes } = EXEMPT["Large values"];
  await comparison.run(["set", "large", "v".repeat(maxBytes - '{"value":""}'.length)], ["get", "large"]);
  assert.equal(await comparison.ours.set("large", "v".repeat(maxBytes)).catch(() => false), false);
  assert.match(comparison.errors.splice(0).join(), /exceeds 8 MiB/);
  assert.equal(await comparison.ours.has("large"), false);
  await comparison.run(["clear"]);
}

async function compareTtls(comparison: Comparison, engine: Engine, redis: Redis): Promise<void> {
  const rejected = EXEMPT["TTLs that Redis rejects"].underKeyv5;
  for (const ttl of comparison.version === 5 ? TTLS : [...TTLS, ...rejected]) {
    await comparison.run(["set", "a", 1, ttl], ["get", "a"]);
    const [keys, { entries }] = [await redis.keys("*"), await engine.cache("keyv").list()];
    assert.equal(entries.length, keys.length, String(ttl));
    // Keyv 6 deletes the key if its TTL is zero or negative.
    if (comparison.version === 6 && typeof ttl === "number" && ttl <= 0) continue;
    const theirsMs = await redis.pttl(keys[0]!);
    const expectedMs = theirsMs < 0 || theirsMs > EXEMPT["Very long TTLs"].maxMs ? Infinity : theirsMs;
    assert.equal(Math.round(entries[0]!.remainingMs / HOUR_MS), Math.round(expectedMs / HOUR_MS), String(ttl));
  }
  for (const ttl of comparison.version === 5 ? rejected : []) {
    await comparison.run(["set", "a", "old"]);
    await comparison.theirs.set("a", "new", ttl);
    assert.equal(comparison.errors.splice(0).length, 1, `Redis rejects ${ttl}`);
    await comparison.ours.set("a", "new", ttl);
    assert.equal(await comparison.ours.get("a"), Number(ttl) > 0 ? "new" : undefined);
    assert.equal(comparison.errors.splice(0).length, Number(ttl === "1h"));
  }
  await comparison.run(["clear"]);
}

async function open(context: TestContext, options: Partial<EngineOptions> = {}): Promise<Engine> {
  const engine = await Engine.open({ dataDir: temporaryDirectory(), timeoutMs: 60_000, log: () => {}, ...options });
  context.after(() => engine.close());
  return engine;
}

const ROLES: Readonly<Record<string, (context: TestContext) => Promise<Engine>>> = {
  "an owner": open,
  "an attached process": async (context) => {
    const dataDir = temporaryDirectory();
    const program = new URL("../integration/cache-process.ts", import.meta.url);
    const owner = new NodeProcess("owner", { program, args: [JSON.stringify({ dataDir })] });
    context.after(() => owner.kill());
    await owner.start();
    return await open(context, { dataDir });
  },
  "a follower": async (context) => {
    const bootstrap = await freeAddresses(["a", "b"]);
    const engines = await Promise.all(
      Object.entries(bootstrap).map(([name, listen]) => open(context, { name, bootstrap, peer: { listen } })),
    );
    await engines[0]!.put("ready", "");
    return engines.find((engine) => !engine.isLeader())!;
  },
};

for (const [role, openEngine] of firstIfShort(Object.entries(ROLES)))
  /** @guarantee caches */
  test(`Keyv 5 and 6 have the same outcomes as on Redis, on ${role}`, { skip, timeout: 600_000 }, async (context) => {
    const server = await startRedis(`${temporaryDirectory()}/`, "none");
    const redis = new Redis(server.port);
    context.after(() => redis.disconnect());
    context.after(() => server.close());
    const opening = openEngine(context);
    const compare = async (version: number, store: KeyvStore, run: (comparison: Comparison) => Promise<void>): Promise<void> => {
      const comparison = new Comparison(version, store, server.port);
      await comparison.theirs.has("connected");
      try {
        await run(comparison);
      } finally {
        await comparison.theirs.disconnect();
      }
    };
    for (const version of [5, 6])
      await compare(version, createKeyvStore(opening), async (comparison) => {
        for (let seed = 1; seed <= DEPTH; seed++) await compareRandomCalls(comparison, seed);
        await compareSizes(comparison);
        await compareTtls(comparison, await opening, redis);
      });
    // The comparison detects a store whose deletions are overtaken by later calls.
    const mutant = createKeyvStore(opening);
    const deleteMany = mutant.deleteMany.bind(mutant);
    mutant.deleteMany = (keys) => mutant.disconnect().then(() => deleteMany(keys));
    await compare(5, mutant, (comparison) => assert.rejects(compareRandomCalls(comparison, 1), /results: /));
  });

test("the guide lists exactly the differences that the comparison exempts", () => {
  const section = readText("docs/cache.md").split("## Differences from Redis")[1]!;
  assert.deepEqual(
    Array.from(section.matchAll(/^\* \*\*(.*?)\.\*\*/gm), ([, name]) => name),
    Object.keys(EXEMPT),
  );
});

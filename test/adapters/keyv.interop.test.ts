/** The store under Keyv 5 and 6, and the libraries of the guides. They need the peer "keyv" of scripts/install-peers.sh. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { realpathSync, symlinkSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { promisify } from "node:util";
import type { DynamicModule } from "@nestjs/common";
import { Engine } from "d-engine";
import { createKeyvStore } from "d-engine/keyv";
import { createTestCluster } from "d-engine/testing";
import { readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const { KEYV_LIBRARIES } = process.env;
const skip = KEYV_LIBRARIES === undefined && "run scripts/install-peers.sh keyv";
const load = (name: string): unknown => createRequire(`${realpathSync(KEYV_LIBRARIES!)}/`)(name);
const PACKAGES = { 5: "keyv", 6: "keyv6" };

interface Keyv {
  get(key: string): Promise<unknown>;
  set(key: string, value: unknown, ttlMs?: number): Promise<unknown>;
  clear(): Promise<unknown>;
}

interface CacheManager extends Keyv {
  wrap(key: string, loader: () => unknown, ttlMs?: number): Promise<unknown>;
  del(key: string): Promise<unknown>;
}

function openKeyv(name: string, options: object): Keyv {
  const library = load(name) as { readonly Keyv: new (options: object) => Keyv };
  return new library.Keyv(options);
}

async function openEngine(context: TestContext): Promise<Engine> {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 60_000 });
  context.after(() => engine.close());
  return engine;
}

/** Runs @keyv/test-suite, which needs Vitest. Resolves with the names of the tests, by their outcome. */
async function runSuite(name: string, store: string): Promise<Record<"passed" | "failed", string[]>> {
  const root = temporaryDirectory();
  symlinkSync(path.join(KEYV_LIBRARIES!, "node_modules"), path.join(root, "node_modules"));
  writeFileSync(
    path.join(root, "suite.test.mjs"),
    `import { createRequire } from "node:module";
    import keyvTestSuite, { keyvIteratorTests } from "@keyv/test-suite";
    import { Keyv } from "${name}";
    import * as test from "vitest";
    const require = createRequire(${JSON.stringify(import.meta.url)});
    const { createKeyvStore } = require("d-engine/keyv");
    const engine = await require("d-engine").Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
    test.afterAll(() => engine.close());
    for (const suite of [keyvTestSuite, keyvIteratorTests]) suite(test, Keyv, () => ${store});`,
  );
  const vitest = [
    path.join(root, "node_modules/vitest/vitest.mjs"),
    "run",
    "--reporter=json",
    "--no-cache",
    "--testTimeout=60000",
  ];
  const { stdout } = await promisify(execFile)(process.execPath, vitest, { cwd: root }).catch(
    (error: { stdout: string }) => error,
  );
  const { testResults } = JSON.parse(stdout) as { testResults: { assertionResults: Record<"title" | "status", string>[] }[] };
  const titles = (outcome: string): string[] =>
    testResults[0]!.assertionResults.flatMap(({ title, status }) => (status === outcome ? [title] : []));
  return { passed: titles("passed"), failed: titles("failed") };
}

test("the store passes Keyv's test suite under Keyv 5", { skip }, async (context) => {
  const { passed, failed } = await runSuite(PACKAGES[5], "createKeyvStore(engine)");
  context.diagnostic(`${passed.length} passed`);
  assert.deepEqual(failed, []);
  assert.ok(passed.length > 40);
});

// The suite is that of Keyv 5, and a few of its tests expect what Keyv 6 has changed itself.
test("under Keyv 6, it passes every test of that suite that Keyv's own store passes", { skip }, async (context) => {
  const ours = await runSuite(PACKAGES[6], "createKeyvStore(engine)");
  const theirs = await runSuite(PACKAGES[6], "new Map()");
  context.diagnostic(`${ours.passed.length} passed; a Map fails ${theirs.failed.join("; ")}`);
  assert.deepEqual(
    ours.failed.filter((title) => !theirs.failed.includes(title)),
    [],
  );
  assert.ok(ours.passed.length > 30);
});

for (const [version, name] of Object.entries(PACKAGES)) {
  test(`replicas share entries, TTLs and long keys through Keyv ${version}, by namespace`, { skip }, async (context) => {
    const cluster = await createTestCluster({ nodes: 2, seed: 1 });
    context.after(() => cluster.close());
    const open = (member: string, namespace: string): Keyv =>
      openKeyv(name, { store: createKeyvStore(cluster.engine(member)), namespace });
    const [first, second, nested] = [open("n1", "a"), open("n2", "a"), open("n2", "a/b")];
    const url = `/search?q=${"x".repeat(2_000)}`;
    await Promise.all([first.set(url, 1), first.set("brief", 2, 600_000), nested.set("brief", 3, Number.MAX_SAFE_INTEGER)]);
    assert.deepEqual(await Promise.all([url, `${url}y`, "brief"].map((key) => second.get(key))), [1, undefined, 2]);
    const { entries } = await cluster.engine("n1").cache("keyv").list();
    assert.deepEqual(
      entries.map(({ remainingMs }) => Math.ceil(remainingMs / 100_000)),
      [Infinity, Infinity, 6],
    );
    await second.clear();
    assert.deepEqual([await first.get(url), await nested.get("brief")], [undefined, 3]);
  });
}

test("cache-manager wraps a loader", { skip }, async (context) => {
  const engine = await openEngine(context);
  const { createCache } = load("cache-manager") as { createCache(this: void, options: object): CacheManager };
  const [first, second] = [1, 2].map(() => createCache({ stores: [openKeyv("keyv", { store: createKeyvStore(engine) })] }));
  assert.deepEqual([await first!.wrap("a", () => 1, 60_000), await second!.wrap("a", () => 2)], [1, 1]);
  await second!.del("a");
  assert.equal(await first!.get("a"), undefined);
});

test("the CacheInterceptor of @nestjs/cache-manager serves a route from the cache", { skip }, async (context) => {
  load("reflect-metadata");
  const { Controller, Get, Module, UseInterceptors } = load("@nestjs/common") as typeof import("@nestjs/common");
  const { NestFactory } = load("@nestjs/core") as typeof import("@nestjs/core");
  const { CacheModule, CacheInterceptor } = load("@nestjs/cache-manager") as {
    readonly CacheModule: { register(options: object): DynamicModule };
    readonly CacheInterceptor: new () => object;
  };
  const engine = await openEngine(context);
  let calls = 0;
  const routes = class {
    count(): object {
      return { calls: ++calls };
    }
  };
  Get()(routes.prototype, "count", Object.getOwnPropertyDescriptor(routes.prototype, "count")!);
  Reflect.decorate([Controller(), UseInterceptors(CacheInterceptor)], routes);
  const root = class {
    readonly name = "root";
  };
  const stores = [openKeyv("keyv", { store: createKeyvStore(engine) })];
  Module({ imports: [CacheModule.register({ stores, ttl: 60_000 })], controllers: [routes] })(root);
  const app = await NestFactory.create(root, { logger: false });
  context.after(() => app.close());
  await app.listen(0, "127.0.0.1");
  const request = async (): Promise<unknown> => (await fetch(await app.getUrl())).json();
  assert.deepEqual([await request(), await request()], [{ calls: 1 }, { calls: 1 }]);
  assert.equal(await engine.cache("keyv").clear(), 1);
  assert.deepEqual(await request(), { calls: 2 });
});

test("cacheable serves no invalidated page after the cache has overflowed", { skip }, async (context) => {
  const cluster = await createTestCluster({ nodes: 1, seed: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  context.after(() => cluster.close());
  interface Tagged extends Pick<Keyv, "get"> {
    set(key: string, value: string, options?: object): Promise<unknown>;
    readonly tags: { invalidateTag(tag: string): Promise<unknown> };
  }
  const { Cacheable } = load("./6/node_modules/cacheable") as { readonly Cacheable: new (options: object) => Tagged };
  const cache = new Cacheable({ primary: openKeyv(PACKAGES[6], { store: createKeyvStore(cluster.engine("n1")) }), tags: true });
  await cache.set("page", "old", { tags: ["news"] });
  assert.equal(await cache.get("page"), "old");
  await cache.tags.invalidateTag("news");
  await cluster.clock.advance(5_000);
  for (let at = 0; at < 150; at++) await cache.set(`other${at}`, "x".repeat(10_000));
  assert.equal(await cache.get("page"), undefined);
});

test(
  "with the guide's storage, better-auth signs up, accepts a reset token once, and limits rates",
  { skip },
  async (context) => {
    const recipe = readText("docs/cache.md")
      .split(/^```.*$/m)
      .find((block) => block.includes("const secondaryStorage"))!;
    const file = path.join(temporaryDirectory(), "recipe.mts");
    writeFileSync(file, `export function create(engine) { ${recipe} return secondaryStorage; }`);
    const { create } = (await import(pathToFileURL(file).href)) as { create(this: void, engine: Engine): object };
    const { betterAuth } = load("better-auth") as {
      betterAuth(this: void, options: object): { handler(request: Request): Promise<Response> };
    };
    const baseURL = "https://example.com";
    const user = { name: "Bo", email: "bo@example.com", password: "the old password" };
    const reset = { token: "", newPassword: "the new password" };
    const auth = betterAuth({
      baseURL,
      secret: "a-key-of-a-test-which-protects-nothing",
      secondaryStorage: create(await openEngine(context)),
      rateLimit: { enabled: true, customRules: { "/reset-password": { window: 600, max: 2 } } },
      emailAndPassword: { enabled: true, sendResetPassword: ({ token }: typeof reset) => void (reset.token = token) },
    });
    const headers = { "content-type": "application/json", "x-forwarded-for": "192.0.2.7" };
    const post = async (route: string, body: object): Promise<number> =>
      (await auth.handler(new Request(`${baseURL}/api/auth/${route}`, { method: "POST", headers, body: JSON.stringify(body) })))
        .status;
    assert.deepEqual([await post("sign-up/email", user), await post("request-password-reset", user)], [200, 200]);
    for (const status of [200, 400, 429]) assert.equal(await post("reset-password", reset), status);
  },
);

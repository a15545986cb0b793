import assert from "node:assert/strict";
import { test } from "node:test";
import { promisify } from "node:util";
import fastifyCookie from "@fastify/cookie";
import fastifySession from "@fastify/session";
import type { SessionData } from "express-session";
import { fastify } from "fastify";
import type { Client } from "../../../client/client.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import type { TestCluster } from "../../../testing/test-cluster.ts";
import { createExpressSessionStore, type SessionStoreOptions } from "./express-session.ts";
import { createFastifySessionStore } from "./fastify-session.ts";
import { WEB_SESSION_BYTES_MAX } from "../limits.ts";
import { WEB_SESSION_CLEAR_MAX } from "../state/web-session-machine.ts";
import { type Data, TTL_MS, openStore, session } from "../test/store-fixture.ts";

/** Makes minutes of virtual time cheap. */
const SLOW_HEARTBEATS = { nodes: 1, engine: { heartbeatMs: 20_000, electionTimeoutMs: 200_000 } };

const logLength = (cluster: TestCluster): number => cluster.inspect("n1")!.lastIndex;

/** @guarantee sessions */
test("a logout takes effect on a lagging replica at once, and no late save or touch undoes it", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const follower = cluster.engines.find(({ name }) => name !== leader.name)!;
  const [near, far, remote] = [openStore(leader), openStore(follower), openStore(await cluster.connect())];
  const created = session({ user: "ann" });
  await remote.set("a", created);
  const loaded = (await far.get("a"))!;
  const [listed] = await far.all();
  assert.deepEqual([loaded, listed], [created, { ...created, id: "a" }]);
  await cluster.clock.advance(TTL_MS / 5);
  cluster.link(leader.name, follower.name, { delayMs: 200 });
  await near.destroy("a");
  assert.equal(await far.get("a"), null);
  await far.touch("a", loaded);
  for (const late of [loaded, { ...loaded, cart: 1 }, listed]) await far.set("a", late);
  await remote.set("a", created);
  assert.equal(await near.get("a"), null);
  await far.set("b", loaded);
  assert.deepEqual(await near.get("b"), created, "a copy under another ID is a new session");
});

/** @guarantee sessions */
test("a read waits for its replica's pending save, as after a redirect that Express sent before it", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  for (const client of [...cluster.engines, await cluster.connect()]) {
    const [saving, reading] = [openStore(client), openStore(client)];
    await saving.set("a", session({ flash: 0 }));
    for (let flash = 1; flash <= 3; flash++) {
      const saved = saving.set("a", Object.assign((await saving.get("a"))!, { flash }));
      assert.deepEqual(await reading.get("a"), session({ flash }));
      await saved;
    }
    const destroyed = saving.destroy("a");
    assert.equal(await reading.get("a"), null);
    await destroyed;
  }
});

/** @guarantee sessions */
test("a save that repeats another request's change is acknowledged only once every replica sees that", async (context) => {
  for (const consistency of ["lease", "linearizable"] as const) {
    const cluster = await openCluster(context, { nodes: 3 });
    const leader = await cluster.leader();
    const [near, far] = cluster.engines.filter(({ name }) => name !== leader.name);
    const [first, second, lagging] = [openStore(leader), openStore(near!, { consistency }), openStore(far!)];
    await first.set("a", session({ isAdmin: true }));
    for (let round = 0; round < 12; round++) await Promise.all([second.get("a"), lagging.get("a"), cluster.clock.sleep(100)]);
    const dropPermissions = async (store: typeof first): Promise<void> =>
      store.set("a", Object.assign((await store.get("a"))!, { isAdmin: false }));
    cluster.link(leader.name, far!.name, { delayMs: 400 });
    const change = dropPermissions(first);
    while ((await second.get("a"))!["isAdmin"] === true) await cluster.clock.sleep(1);
    await dropPermissions(second);
    assert.deepEqual(await lagging.get("a"), session({ isAdmin: false }), consistency);
    await change;

    await cluster.clock.advance(2_000);
    const { lastIndex } = cluster.inspect(leader.name)!;
    await dropPermissions(second);
    assert.equal(cluster.inspect(leader.name)!.lastIndex, lastIndex, "later on, such a save writes nothing");
  }
});

/** @guarantee sessions */
test("a logout is not undone by a save that overlaps the first one, or follows a copy under another ID", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const [store, fastifyStore] = [openStore(engine), createFastifySessionStore(engine)];
  for (const set of [store.set, promisify(fastifyStore.set) as typeof store.set]) {
    const created = session({ user: "ann" });
    await Promise.all([set("a", created), store.destroy("a"), set("a", created)]);
    assert.equal(await store.get("a"), null);
  }
  const copied = session();
  for (const id of ["a", "b"]) await store.set(id, copied);
  await store.clear();
  for (const id of ["a", "b"]) await store.set(id, copied);
  assert.equal(await store.length(), 0);
});

/** @guarantee sessions */
test("a failed first save can be repeated only if it was certainly not applied", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  // A new leader holds the responses to saves until earlier read leases have ended.
  await cluster.clock.advance(500);
  const store = openStore(leader, { timeoutMs: 100 });
  const large = session({ padding: "x".repeat(WEB_SESSION_BYTES_MAX) });
  const saves = [store.set("a", large), store.set("a", { ...large, padding: "" })];
  await Promise.all(saves.map((save) => assert.rejects(save, { code: "INVALID_ARGUMENT" })));
  await store.set("a", Object.assign(large, { padding: "" }));
  assert.deepEqual(await store.get("a"), large);

  const delay = (delayMs: number): void =>
    cluster.engines.forEach(({ name }) => name !== leader.name && cluster.link(leader.name, name, { delayMs }));
  const slow = session();
  delay(200);
  await assert.rejects(store.set("b", slow), { code: "TIMEOUT", mayHaveApplied: true });
  delay(0);
  await cluster.clock.advance(1_000);
  assert.deepEqual(await store.get("b"), slow);
  await store.destroy("b");
  await assert.rejects(store.set("b", slow), { code: "TIMEOUT" });
  assert.equal(await store.get("b"), null);
});

test("IDs that are long as JSON do not fail the reads that share their lookup", async (context) => {
  const store = openStore(await (await openCluster(context)).connect());
  await store.set("ann", session());
  const others = Array.from({ length: 31 }, (_, at) => String(at).padEnd(128, "\0"));
  assert.deepEqual(await Promise.all(["ann", ...others].map((id) => store.get(id))), [session(), ...others.map(() => null)]);
});

/** @guarantee sessions */
test("page views keep a session alive with one write per tenth of its TTL, and create no history", async (context) => {
  const cluster = await openCluster(context);
  const stores = [openStore(cluster.engine("n1")), openStore(await cluster.connect())];
  await stores[0]!.set("a", session({ user: "ann" }));
  let writes = 0;
  for (let view = 0; view < 50; view++) {
    await cluster.clock.advance(TTL_MS / 25);
    const store = stores[view % 2]!;
    const loaded = (await store.get("a"))!;
    const before = logLength(cluster);
    // A copy that the store does not recognize costs a read instead.
    await store.touch("a", view % 5 === 0 ? structuredClone(loaded) : Object.assign(loaded, { user: "eve" }));
    writes += Math.min(1, logLength(cluster) - before);
  }
  assert.equal(writes, 16);
  await cluster.clock.advance(0.9 * TTL_MS);
  assert.equal((await stores[0]!.get("a"))!["user"], "ann");
  await cluster.clock.advance(0.1 * TTL_MS);
  assert.equal(await stores[0]!.get("a"), null);
  assert.equal((await cluster.engine("n1").maintenance.status()).revision, 1);
});

/** @guarantee sessions */
test("Fastify's save on every request writes nothing, and reports a regeneration that it has lost against", async (context) => {
  const cluster = await openCluster(context);
  const app = fastify();
  const store = createFastifySessionStore(cluster.engine("n1"));
  await app
    .register(fastifyCookie)
    .register(fastifySession, { store, secret: "s".repeat(32), cookie: { secure: false, maxAge: TTL_MS } });
  let cookie = "";
  const get = async (url: string): Promise<string> => (await app.inject({ url, headers: { cookie } })).body;
  app.get("/", () => "ok");
  app.get("/login", (request) => request.session.regenerate().then(() => "ok"));
  // oxlint-disable-next-line oxc/no-async-endpoint-handlers -- Fastify awaits its handlers
  app.get<{ Querystring: object }>("/overtaken", async (request) => {
    await get("/login");
    Object.assign(request.session, request.query);
    return await request.session.save().then(
      () => "saved",
      (error: NodeJS.ErrnoException) => error.code,
    );
  });
  for (const url of ["/overtaken", "/overtaken?changed=1"]) {
    cookie = String((await app.inject("/")).headers["set-cookie"]).split(";")[0]!;
    const before = logLength(cluster);
    for (let view = 0; view < 5; view++) await get("/");
    assert.equal(logLength(cluster), before);
    assert.equal(await get(url), "ENOENT");
  }
});

test("a store works in a namespace, under the permissions and limits of its prefix", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const prefix = "app/__d-engine/web-sessions/default/";
  await engine.auth.addRole({ name: "app", permissions: [{ access: "readwrite", target: { prefix } }] });
  await engine.auth.addUser({ name: "app", roles: ["app"] });
  await engine.auth.setLimits({ prefix }, { maxKeys: 2 });
  const client = engine.as("app").namespace("app/");
  await openStore(client).set("a", session({ user: "ann" }));
  assert.deepEqual([await openStore(client).length(), await openStore(engine).length()], [1, 0]);
  await assert.rejects(openStore(client).set("b", session()), { code: "NO_SPACE" });
  const other = openStore(client, { name: "other" });
  for (const call of [other.get, other.destroy]) await assert.rejects(call("a"), { code: "PERMISSION_DENIED" });
});

test("any string is an ID, and errors reach the callback or the log", async (context) => {
  const warnings: string[] = [];
  const cluster = await openCluster(context, { nodes: 1, engine: { log: ({ message }) => void warnings.push(message) } });
  const engine = cluster.engine("n1");
  const store = openStore(engine);
  const ids = [
    "",
    "\0",
    "ÿ",
    "\uD800",
    "\uD801",
    "x".repeat(128),
    "x".repeat(5_000),
    ...Array.from({ length: 70 }, (_, at) => String(at)),
  ];
  await Promise.all(ids.map((id, at) => store.set(id, session({ at }))));
  assert.deepEqual(
    (await Promise.all(ids.map((id) => store.get(id)))).map((found) => found!["at"]),
    [...ids.keys()],
  );
  for (const { id } of await store.all()) await store.destroy(id);
  await store.set("expired", { cookie: { expires: new Date(0) } });
  assert.equal(await store.length(), 0);

  const invalid = { code: "INVALID_ARGUMENT" };
  const large = session({ padding: "x".repeat(WEB_SESSION_BYTES_MAX) });
  await assert.rejects(store.set("a", large), invalid);
  for (const count of [1n, new Set([1]), Number.NaN])
    await assert.rejects(store.set("a", session({ count })), { code: "INVALID_ARGUMENT" });
  for (const options of [{ name: "" }, { defaultTtlMs: 0 }, { ttl: 1 }])
    assert.throws(() => createExpressSessionStore(engine, options), invalid);
  const careless = createExpressSessionStore(engine);
  for (const id of ["a", "b", "c"]) careless.set(id, large as unknown as SessionData);
  await cluster.clock.advance(1);
  assert.equal(warnings.filter((message) => message.includes("session store failed")).length, 1, "repeats are not logged");
});

const userOf = (data: object): string | undefined => (data as { user?: string }).user;
const cookieOf = (maxAge: number): Data => ({ originalMaxAge: maxAge, expires: new Date(Date.now() + maxAge).toJSON() });

/** @guarantee sessions */
test("a slow Express request that changes nothing undoes no change of the data, the cookie or the deadline", async (context) => {
  const cluster = await openCluster(context, SLOW_HEARTBEATS);
  const store = openStore(cluster.engine("n1"));
  // With `resave: true`, such a request calls set().
  for (const finish of [store.touch, store.set])
    for (const maxAge of [3 * TTL_MS, TTL_MS / 2]) {
      await store.set("a", { cookie: cookieOf(TTL_MS), user: "ann" });
      await cluster.clock.advance(TTL_MS / 5);
      const [slow, fast] = [(await store.get("a"))!, (await store.get("a"))!];
      await store.set("a", Object.assign(fast, { cookie: cookieOf(maxAge), theme: "dark" }));
      // express-session's maxAge can lose a millisecond.
      await finish("a", Object.assign(slow, { cookie: cookieOf(TTL_MS - 1) }));
      await cluster.clock.advance(0.9 * maxAge);
      assert.deepEqual(await store.get("a"), fast);
      await cluster.clock.advance(0.1 * maxAge);
      assert.equal(await store.get("a"), null);
    }
});

/** @guarantee sessions */
test("an extension loses against a change that commits between its read and its write", async (context) => {
  const cluster = await openCluster(context, { nodes: 3 });
  const leader = await cluster.leader();
  const follower = cluster.engines.find(({ name }) => name !== leader.name)!;
  const [near, far] = [openStore(leader), openStore(follower)];
  await near.set("a", { cookie: cookieOf(5_000), user: "ann" });
  await cluster.clock.advance(1_000);
  const [slow, fast] = [(await far.get("a"))!, (await near.get("a"))!];
  cluster.link(follower.name, leader.name, { delayMs: 100 });
  const touched = far.touch("a", Object.assign(slow, { cookie: cookieOf(5_000) }));
  await cluster.clock.advance(150);
  await near.set("a", Object.assign(fast, { cookie: cookieOf(TTL_MS), theme: "dark" }));
  await touched;
  assert.deepEqual(await near.get("a"), fast);
});

/** A request with `slow` awaits `pause` while it has its session loaded. */
async function openFastify(client: Client, options?: SessionStoreOptions, pause = async (): Promise<unknown> => undefined) {
  const app = fastify();
  const store = createFastifySessionStore(client, options);
  await app
    .register(fastifyCookie)
    .register(fastifySession, { store, secret: "s".repeat(32), cookie: { secure: false, maxAge: TTL_MS } });
  // oxlint-disable-next-line oxc/no-async-endpoint-handlers -- Fastify awaits its handlers
  app.get<{ Querystring: Record<string, string> }>("/", async (request) => {
    const { slow, login, maxAge, others, ...data } = request.query;
    if (slow) await pause();
    if (login) await request.session.regenerate();
    if (login && slow) await pause();
    if (maxAge) request.session.options({ maxAge: Number(maxAge) });
    if (others) await store.destroyByUser(others, { except: request.session.sessionId });
    const { cookie, __fastifySessionMetadata: _metadata, ...stored } = Object.assign(request.session, data) as unknown as Data;
    return { ...stored, maxAge: (cookie as Data)["originalMaxAge"] };
  });
  const createBrowser =
    (cookie = "") =>
    async (query = ""): Promise<Data> => {
      const response = await app.inject({ url: `/?${query}`, headers: { cookie } });
      assert.equal(response.statusCode, 200, response.body);
      cookie = String(response.headers["set-cookie"] ?? cookie).split(";")[0]!;
      return response.json();
    };
  return { store, createBrowser };
}

/** @guarantee sessions */
test("a slow Fastify request that changes nothing, or only its cookie, undoes no other change", async (context) => {
  const cluster = await openCluster(context, SLOW_HEARTBEATS);
  let meanwhile = "";
  const { createBrowser } = await openFastify(cluster.engine("n1"), {}, () => visit(meanwhile));
  const visit: (query?: string) => Promise<Data> = createBrowser();
  await visit("user=ann");
  await cluster.clock.advance(TTL_MS / 5);
  meanwhile = `maxAge=${3 * TTL_MS}&theme=dark`;
  await visit("slow=1");
  assert.deepEqual(await visit(), { user: "ann", theme: "dark", maxAge: 3 * TTL_MS });
  meanwhile = "theme=light";
  await visit(`slow=1&maxAge=${3.1 * TTL_MS}`);
  assert.deepEqual(await visit(), { user: "ann", theme: "light", maxAge: 3.1 * TTL_MS });
});

test("with disableTouch, page views extend no session", async (context) => {
  const cluster = await openCluster(context, SLOW_HEARTBEATS);
  const store = openStore(cluster.engine("n1"), { disableTouch: true });
  const visit = (await openFastify(cluster.engine("n1"), { name: "fastify", disableTouch: true })).createBrowser();
  await Promise.all([store.set("a", session({ user: "ann" })), visit("user=ann")]);
  await cluster.clock.advance(0.6 * TTL_MS);
  await store.touch("a", (await store.get("a"))!);
  assert.equal((await visit())["user"], "ann");
  await cluster.clock.advance(0.6 * TTL_MS);
  assert.deepEqual([await store.get("a"), (await visit())["user"]], [null, undefined]);
});

/** @guarantee sessions */
test("a flood of empty sessions prevents no login, even of an evicted session, and logs nobody out", async (context) => {
  for (const limit of ["quota", "prefix"]) {
    const maxDataBytes = limit === "quota" ? 1 << 19 : 1 << 30;
    const engine = (await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes } } })).engine("n1");
    if (limit === "prefix") await engine.auth.setLimits({ prefix: "__d-engine/web-sessions/" }, { maxKeys: 100 });
    const store = openStore(engine, { defaultTtlMs: 2 * TTL_MS });
    let visitors = 0;
    const flood = (): Promise<unknown> =>
      Promise.all(Array.from({ length: 200 }, () => store.set(String(visitors++), session())));
    const visit = (await openFastify(engine, {}, flood)).createBrowser();
    await Promise.all([store.set("ann", session({ user: "ann" })), store.set("bob", session()), visit()]);
    const [ann, bob] = [(await store.get("ann"))!, (await store.get("bob"))!];
    await visit("slow=1&login=1&user=eve");
    assert.equal(await store.get("bob"), null);
    await store.set("bob", Object.assign(bob, { user: "bob" }));
    assert.deepEqual([await store.get("ann"), await store.get("bob"), (await visit())["user"]], [ann, bob, "eve"]);
    for (const [id, loaded] of Object.entries({ ann, bob })) {
      await store.destroy(id);
      await store.set(id, Object.assign(loaded, { cart: 1 }));
      assert.equal(await store.get(id), null, "evictions do not let a late save undo a logout");
    }
    for (let round = 0; round < 7; round++)
      await Promise.allSettled(Array.from({ length: 200 }, (_, at) => store.set(`user${round}.${at}`, session({ user: at }))));
    assert.ok(
      (await store.all()).every((each) => "user" in each),
      "logins get all the space",
    );
  }
});

/** @guarantee sessions */
test("a user's sessions are listed and ended without reading anyone else's, and for good", async (context) => {
  const cluster = await openCluster(context);
  let examined = 0;
  const { store, ...calls } = openStore(await cluster.connect(), { userOf: (each) => (examined++, userOf(each)) });
  const ids = Array.from({ length: WEB_SESSION_CLEAR_MAX + 5 }, (_, at) => String(at));
  await Promise.all(ids.map((id) => calls.set(id, session({ user: "bob" }))));
  for (const id of ["a", "b", "c", "moved"]) await calls.set(id, session({ user: "ann" }));
  await Promise.all([
    calls.set("moved", session({ user: 7 })),
    calls.set("guest", session({ cart: 1 })),
    calls.set("empty", session()),
  ]);
  const loaded = (await calls.get("a"))!;
  examined = 0;
  assert.deepEqual(
    await store.listByUser("ann"),
    ["a", "b", "c"].map((id) => session({ user: "ann", id })),
  );
  assert.deepEqual([await store.destroyByUser("ann", { except: "b" }), examined], [2, 3]);
  await calls.set("a", Object.assign(loaded, { cart: 1 }));
  assert.deepEqual([await store.destroyByUser("bob"), await store.destroyByUser(7)], [ids.length, 1]);
  assert.deepEqual(await store.ids(), ["b", "empty", "guest"]);
  const invalid = { code: "INVALID_ARGUMENT" };
  for (const user of ["", undefined, {}] as never[])
    for (const method of ["listByUser", "destroyByUser"] as const) await assert.rejects(store[method](user), invalid);
  await assert.rejects(openStore(cluster.engine("n1")).store.destroyByUser("ann"), { ...invalid, message: /userOf/ });
});

test("sessions from before userOf are found too, and are indexed by their next page view", async (context) => {
  const cluster = await openCluster(context, SLOW_HEARTBEATS);
  let examined = 0;
  const older = openStore(cluster.engine("n1"));
  const newer = openStore(cluster.engine("n1"), { userOf: (each) => (examined++, userOf(each)) });
  for (const id of ["a", "b"]) await older.set(id, session({ user: "ann" }));
  await older.set("bob", session({ user: "bob" }));
  await newer.set("c", session({ user: "ann" }));
  assert.equal(await newer.store.destroyByUser("ann", { except: "b" }), 2);
  await cluster.clock.advance(TTL_MS / 5);
  for (const id of ["b", "bob"]) await newer.touch(id, (await newer.get(id))!);
  examined = 0;
  assert.deepEqual([(await newer.store.listByUser("ann")).length, examined], [1, 1]);
});

test("a Fastify user can log out their other devices", async (context) => {
  const { store, createBrowser } = await openFastify((await openCluster(context)).engine("n1"), { userOf });
  const [laptop, phone] = [createBrowser(), createBrowser()];
  for (const query of ["", "login=1&user=ann"]) await Promise.all([laptop(query), phone(query)]);
  assert.equal((await store.listByUser("ann")).length, 2);
  await laptop("others=ann");
  assert.deepEqual([(await laptop())["user"], (await phone())["user"]], ["ann", undefined]);
});

test("an error of the application's functions reaches the callback", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  await openStore(engine).set("a", session({ user: "ann" }));
  const store = openStore(engine, { ttlMs: () => Number.NaN });
  const loaded = (await store.get("a"))!;
  await assert.rejects(store.touch("a", loaded), { code: "INVALID_ARGUMENT" });
  await assert.rejects(openStore(engine, { userOf }).set("b", session({ user: {} })), { code: "INVALID_ARGUMENT" });
});

test("an unchanged resave undoes no change despite encryption, and respects disableTouch", async (context) => {
  const cluster = await openCluster(context, SLOW_HEARTBEATS);
  let nonce = 0;
  const serializer = {
    stringify: (data: unknown) => JSON.stringify([++nonce, data]),
    parse: (text: string) => JSON.parse(text)[1],
  };
  const store = openStore(cluster.engine("n1"), { serializer, disableTouch: true });
  await store.set("a", session({ role: "admin" }));
  const [slow, fast] = [await store.get("a"), await store.get("a")];
  await store.set("a", Object.assign(fast!, { role: "guest" }));
  await cluster.clock.advance(0.6 * TTL_MS);
  await store.set("a", slow);
  const current = await store.get("a");
  assert.equal(current?.["role"], "guest");
  await store.set("a", current);
  await cluster.clock.advance(0.6 * TTL_MS);
  assert.equal(await store.get("a"), null);
});

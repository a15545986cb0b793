/** The dashboard's server side over real sockets: who may call it, what each caller gets, and its limits. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request, type IncomingMessage } from "node:http";
import path from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { createDashboardHandler, createDashboardPlugin, type DashboardGrant } from "d-engine/dashboard";
import { createExpressSessionStore } from "d-engine/express-session";
import { DASHBOARD_PAGE_ROWS } from "../../src/dashboard/limits.ts";
import { CALL_CONTENT_TYPE } from "../../src/dashboard/protocol.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { EncodedValue } from "../../src/features/queues/client/job-codec.ts";
import { fetchAuthToken, startWithUsers } from "../../src/server/test/http-users.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { APPLICATIONS, listen, openMemoryEngine } from "./applications.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import {
  DASHBOARD_BULK_CALLS_MAX,
  DASHBOARD_USER_CALLS_MAX,
  type DashboardCalls,
  type DashboardReads,
  type DashboardWrites,
} from "../../src/dashboard/dashboard-service.ts";
import { DASHBOARD_PAGE_JOBS, DASHBOARD_SCAN_PAGES_MAX } from "../../src/features/queues/dashboard/feature.ts";
import { DASHBOARD_BODY_BYTES_MAX } from "../../src/server/limits.ts";

type Headers = Readonly<Record<string, string>>;
type ParamsOf<Calls> = { readonly [Name in keyof Calls & keyof DashboardCalls]: DashboardCalls[Name][0] };

/** Unlike fetch(), this can set every header that a browser would. */
async function send(url: string, headers: Headers = {}, body?: string): Promise<{ status: number; body: string }> {
  const sent = request(url, { method: body === undefined ? "GET" : "POST", headers }).end(body);
  const [response] = (await once(sent, "response")) as [IncomingMessage];
  return { status: response.statusCode!, body: await text(response) };
}

const post = (url: string, name: string, params: unknown = {}, headers: Headers = {}): ReturnType<typeof send> =>
  send(`${url}?call=${name}`, { "content-type": CALL_CONTENT_TYPE, ...headers }, JSON.stringify(params));

async function call<Name extends keyof DashboardCalls>(
  url: string,
  name: Name,
  params: DashboardCalls[Name][0],
  headers?: Headers,
): Promise<DashboardCalls[Name][1]> {
  const { status, body } = await post(url, name, params, headers);
  assert.equal(status, 200, body);
  return JSON.parse(body);
}

const LINES = { lines: btoa('{"key":"z/key","value":"1"}'), overwrite: true };
const QUEUE = { name: "mail", namespace: "z/" };
/** Valid parameters for every call, aimed at keys under "z/". A new call does not compile without an entry. */
const READS: ParamsOf<DashboardReads> = {
  session: {},
  members: {},
  diagnostics: { sinceMs: 0 },
  children: { prefix: "z/", sizes: true },
  search: { prefix: "", text: "e", in: "both" },
  get: { key: "z/key" },
  history: { key: "z/key" },
  revisionAt: { time: "now" },
  timeOf: { revision: 2 },
  changes: { prefix: "", internal: true },
  summarize: { prefix: "" },
  export: { prefix: "" },
  previewImport: LINES,
  previewRevert: { prefix: "", revision: 1 },
  locks: { prefix: "" },
  leases: {},
  schedules: { prefix: "" },
  queues: {},
  queue: QUEUE,
  activity: QUEUE,
  jobs: { ...QUEUE, state: "waiting", text: "e" },
  job: { ...QUEUE, id: "1" },
  failures: QUEUE,
  previewJobs: { ...QUEUE, state: "waiting" },
  groups: QUEUE,
  workers: QUEUE,
  jobSchedules: QUEUE,
  rateLimiters: {},
  heaviestKeys: QUEUE,
  sessionStores: {},
  machines: {},
  machineState: { ...QUEUE, path: "" },
  caches: {},
  cacheEntries: { ...QUEUE, prefix: "" },
};
const WRITES: ParamsOf<DashboardWrites> = {
  put: { key: "z/new", value: "", modRevision: 0 },
  delete: { key: "z/key", modRevision: 2 },
  restore: { key: "z/key", revision: 2, modRevision: 2 },
  deletePrefix: { prefix: "z/", revision: 1_000 },
  import: LINES,
  revert: { prefix: "z/", revision: 1, digest: "" },
  forceRelease: { name: "z/secret", token: 3 },
  runSchedule: { name: "z/job" },
  pauseSchedule: { name: "z/job", isPaused: true },
  pauseQueue: { ...QUEUE, isPaused: true },
  deleteMachine: QUEUE,
  upgradeMachine: QUEUE,
  executeCommand: { ...QUEUE, command: "c", input: "", idempotencyKey: "k" },
  clearCache: QUEUE,
  deleteCacheEntry: { ...QUEUE, key: "a" },
  pauseGroup: { ...QUEUE, group: "a", forMs: 1 },
  setLimits: { ...QUEUE, group: "a", concurrency: 1, max: 1, windowMs: 1 },
  runJobSchedule: { ...QUEUE, schedule: "a" },
  pauseJobSchedule: { ...QUEUE, schedule: "a", isPaused: true },
  removeJobSchedule: { ...QUEUE, schedule: "a" },
  changeJob: { ...QUEUE, id: "1", action: "remove", fingerprint: "" },
  changeJobs: { ...QUEUE, state: "waiting", action: "remove", selection: "AAAA" },
};
const ANN: DashboardGrant = { user: "ann", access: "write" };
const READ_ONLY = { authorize: (): DashboardGrant => ({ user: "viewer", access: "read" }) };

/**
 * @guarantee dashboard
 *
 * The dashboard shows and allows only what its user may do.
 *
 * Its calls are authorized and audited as that user, other sites cannot make them, and stored data is never
 * rendered as markup.
 */
test("no call reveals or changes what its user may not access", async (context) => {
  const { address, engine } = await startWithUsers(context);
  const url = `http://${address}/`;
  await engine.put("z/key", "secret");
  await engine.lock("z/secret");
  await engine.put("a/1", "mine");
  for (const name of ["mail", "secret"]) await engine.namespace("z/").queue(name).add("secret", { id: "1", group: "secret" });
  await engine.namespace("z/").queue("mail").upsertSchedule("secret", "0 0 29 2 *", 1);
  for (const name of ["mail", "secret"]) {
    await engine.namespace("z/").rateLimiter(name, { max: 1, windowMs: 600_000 }).consume("secret");
    await engine.namespace("z/").cache(name).set("secret", "secret");
    await new Promise((resolve) =>
      createExpressSessionStore(engine.namespace("z/"), { name }).set("secret", {} as never, resolve),
    );
  }
  engine.schedule("z/job", "0 0 29 2 *", { owner: "secret" }, () => {});
  await until(async () => (await engine.inspect.listSchedules()).schedules.length === 1);
  const [ann, root] = await Promise.all(
    ["ann", "root"].map(async (name) => ({ authorization: await fetchAuthToken(address, name) })),
  );
  const findLeaks = async (headers: Headers | undefined): Promise<string> => {
    const leaks: string[] = [];
    for (const [name, params] of Object.entries(READS))
      if (name !== "diagnostics" && new RegExp(`secret|${btoa("secret")}`).test((await post(url, name, params, headers)).body))
        leaks.push(name);
    return leaks.join(" ");
  };
  assert.equal(
    await findLeaks(root),
    "children search get history changes summarize export previewRevert locks leases " +
      "schedules queues jobs job previewJobs groups jobSchedules rateLimiters sessionStores caches cacheEntries",
  );
  assert.equal(await findLeaks(ann), "");
  for (const [name, params] of Object.entries(READS))
    if ("namespace" in params) assert.equal((await post(url, name, params, ann)).status, 403, name);
  assert.deepEqual((await call(url, "children", { prefix: "", sizes: true }, ann)).children, [
    { key: "a/", kind: "directory", keys: 1, bytes: 7 },
  ]);
  assert.deepEqual(
    (await call(url, "changes", { prefix: "", internal: true }, ann)).changes.map(({ key }) => key),
    ["a/1"],
  );
  for (const [name, params] of Object.entries({ ...READS, ...WRITES }))
    assert.equal((await post(url, name, params)).status, 401, name);
  for (const [name, params] of Object.entries({ ...WRITES, diagnostics: READS.diagnostics, previewImport: LINES }))
    // A lock that the user cannot see appears to have no holder.
    assert.equal((await post(url, name, params, ann)).status, name === "forceRelease" ? 409 : 403, name);
  await engine.auth.grantPermission("team", { access: "read", target: { prefix: "z/" } });
  const reader = { authorization: await fetchAuthToken(address, "ann") };
  const { selection } = await call(url, "previewJobs", READS.previewJobs, reader);
  assert.equal((await post(url, "changeJobs", { ...WRITES.changeJobs, selection }, reader)).status, 403);
  assert.equal((await post(url, "changeJob", { ...WRITES.changeJob, fingerprint: selection }, reader)).status, 403);
  assert.match((await send(`${url}metrics`)).body, /^d_engine_dashboard_calls_total [1-9]/m);
});

test("beyond loopback, the dashboard is served only with auth or when enabled explicitly", async (context) => {
  const statuses = async ({ address }: { address: string }): Promise<number[]> => {
    const url = `http://${address.replace("0.0.0.0", "127.0.0.1")}/`;
    return [(await send(url)).status, (await post(url, "put", WRITES.put)).status];
  };
  const exposed = { listen: "0.0.0.0:0", insecure: true } as const;
  const served = await startWithUsers(context, exposed);
  assert.deepEqual(await statuses(served), [200, 401]);
  await served.engine.auth.disable();
  assert.deepEqual(await statuses(served), [404, 404]);
  assert.deepEqual(
    await statuses(await startServed(context, { ...exposed, http: { dashboard: "on", dashboardReadOnly: true } })),
    [200, 403],
  );
  assert.deepEqual(await statuses(await startServed(context, { http: { dashboard: "off" } })), [404, 404]);
});

async function assertRejectsOtherOrigins(url: string): Promise<void> {
  const forged: readonly Headers[] = [
    { origin: "http://other.example" },
    { origin: "http://127.0.0.1:1" },
    { "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate" },
    { "content-type": "text/plain" },
    { host: "other.example", origin: "http://other.example" },
  ];
  for (const headers of forged)
    assert.match(String((await post(url, "put", WRITES.put, headers)).status), /400|403|421/, JSON.stringify(headers));
  await call(url, "put", WRITES.put, { origin: new URL(url).origin });
}

/** @guarantee dashboard */
test("other sites may link to the server's dashboard, but not call it, and its changes are audited", async (context) => {
  const to = path.join(temporaryDirectory(), "audit.log");
  const { address } = await startServed(context, { http: { allowedOrigins: ["http://other.example"] } }, { audit: { to } });
  await assertRejectsOtherOrigins(`http://${address}/`);
  const link = { "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate" };
  assert.equal((await send(`http://${address}/`, link)).status, 200);
  assert.equal((await send(`http://${address}/kv/z/new`, link)).status, 403);
  assert.equal((await send(`http://${address}/?file=worker.mjs`)).status, 400);
  await until(() => readFileSync(to, "utf8").includes('"address":"127.0.0.1","operation":"Txn","keys":[{"key":"z/new"}]'));
});

for (const [name, start] of Object.entries(APPLICATIONS)) {
  test(`in ${name}, the dashboard is read-only unless authorize allows writes, which are audited`, async (context) => {
    const to = path.join(temporaryDirectory(), "audit.log");
    const engine = await openMemoryEngine(context, { audit: { to } });
    const readOnly = await start(context, engine, READ_ONLY);
    // The store has no machine, whose keys could not be exported.
    for (const [read, params] of Object.entries(READS))
      assert.equal((await post(readOnly, read, params)).status, read === "machineState" ? 404 : 200, read);
    for (const [write, params] of Object.entries(WRITES)) assert.match((await post(readOnly, write, params)).body, /read-only/);
    await until(() => /"operation":"Dashboard".*"outcome":"denied"/.test(readFileSync(to, "utf8")));
    const url = await start(context, engine, { authorize: async () => ANN, allowedHosts: ["shop.example"] });
    await assertRejectsOtherOrigins(url);
    await call(url, "session", {}, { host: "shop.example", origin: "http://shop.example" });
    await call(url, "session", {}, { host: "tls.example", origin: "https://tls.example" });
    await until(() => readFileSync(to, "utf8").includes('"user":"ann","address":"127.0.0.1","operation":"Txn"'));
    await call(url, "pauseQueue", WRITES.pauseQueue);
    await until(() => /"user":"ann".*queues\/mail/.test(readFileSync(to, "utf8")));
    assert.match((await post(url, "put", { value: "a".repeat(DASHBOARD_BODY_BYTES_MAX) })).body, /exceeds/);
  });
}

/** @guarantee dashboard */
test("authorize fails closed, and can limit a user to roles", async (context) => {
  const logged: string[] = [];
  const engine = await openMemoryEngine(context, { log: ({ message }) => void logged.push(message) });
  await engine.auth.addRole({ name: "z", permissions: [{ access: "readwrite", target: { prefix: "z/" } }] });
  const rows: readonly (readonly [unknown, number])[] = [
    [false, 403],
    [undefined, 403],
    [true, 400],
    [{ user: "ann" }, 400],
    [{ ...ANN, roles: undefined }, 400],
    [{ ...ANN, role: "z" }, 400],
    [new Error("session store is down"), 500],
    [{ ...ANN, access: "read" }, 403],
    [{ ...ANN, roles: [] }, 403],
    [{ ...ANN, roles: ["z"] }, 200],
  ];
  for (const [grant, status] of rows) {
    const url = await listen(
      context,
      createDashboardHandler(engine, {
        authorize: () => (grant instanceof Error ? Promise.reject(grant) : (grant as DashboardGrant)),
      }),
    );
    assert.equal((await post(url, "put", WRITES.put)).status, status, JSON.stringify(grant));
  }
  assert.ok(logged.includes("dashboard request failed"));
  assert.throws(() => createDashboardHandler(engine.namespace("app/"), READ_ONLY), /await Engine.open/);
  for (const create of [createDashboardHandler, createDashboardPlugin] as ((engine: unknown, options: never) => unknown)[])
    for (const options of [undefined, {}, { authorize: true }])
      assert.throws(() => create(engine, options as never), {
        code: "INVALID_ARGUMENT",
        message: /authorize.* must be a function/,
      });
});

test("a denial names the queue or cache that the user has opened, and a wrong grant says what to return", async (context) => {
  const engine = await openMemoryEngine(context);
  const mount = (grant: unknown) => listen(context, createDashboardHandler(engine, { authorize: () => grant as DashboardGrant }));
  const url = await mount({ ...ANN, roles: [] });
  for (const name of ["queue", "pauseQueue", "clearCache", "heaviestKeys"]) {
    const { body } = await post(url, name, { name: "orders", namespace: "shop/", isPaused: true });
    assert.match(JSON.parse(body).error, /no (?:read|write) access to "orders" in the namespace "shop\/"$/, name);
  }
  assert.match((await post(await mount(true), "session")).body, /must return false or \{ user: string, access/);
});

test("malformed parameters get a typed error, and stalled calls do not lock other users out", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(
    context,
    createDashboardHandler(engine, { authorize: ({ headers }) => ({ ...ANN, user: headers.from ?? "ann" }) }),
  );
  for (const [name, params] of Object.entries({ ...READS, ...WRITES }))
    for (const field of Object.keys(params))
      for (const value of [undefined, null, -1, 0, "", "\u20AC", []]) {
        const { status, body } = await post(url, name, { ...params, [field]: value });
        assert.ok(status < 500, `${name}.${field} = ${JSON.stringify(value)}: ${body}`);
      }
  const stalled = Array.from({ length: 2 * DASHBOARD_USER_CALLS_MAX }, () =>
    request(`${url}?call=session`, { method: "POST" }).on("error", () => {}),
  );
  for (const each of stalled) each.write("{");
  await until(async () => (await post(url, "session")).status === 429);
  await call(url, "session", {}, { from: "bob" });
  for (const each of stalled) each.destroy();
  await until(async () => (await post(url, "session")).status === 200);
});

test("bulk calls beyond the limit wait for their turn, and do not delay other calls", async (context) => {
  const [first, second] = await freePorts(2);
  const bootstrap = { n1: `127.0.0.1:${first}`, n2: `127.0.0.1:${second}` };
  const openMember = (name: keyof typeof bootstrap): ReturnType<typeof openMemoryEngine> =>
    openMemoryEngine(context, { name, peer: { listen: bootstrap[name] }, bootstrap, timeoutMs: 60_000 });
  // Until the second member starts, only a call with invalid parameters can finish.
  const handler = createDashboardHandler(await openMember("n1"), READ_ONLY);
  let received = 0;
  const url = await listen(context, (incoming, response) => {
    incoming.on("end", () => received++);
    handler(incoming, response);
  });
  const running = Array.from({ length: DASHBOARD_BULK_CALLS_MAX }, () => call(url, "export", { prefix: "" }));
  await until(() => received === DASHBOARD_BULK_CALLS_MAX);
  const queued = post(url, "export");
  await until(() => received > DASHBOARD_BULK_CALLS_MAX);
  assert.equal(await Promise.race([queued, post(url, "get").then(({ status }) => status)]), 400);
  await openMember("n2");
  await Promise.all(running);
  assert.equal((await queued).status, 400);
});

test("a body that the application has stopped reading gets a typed error", async (context) => {
  const engine = await openMemoryEngine(context);
  const peek = async (incoming: IncomingMessage): Promise<DashboardGrant> => {
    const chunks = incoming[Symbol.asyncIterator]();
    await chunks.next();
    await chunks.return!();
    return ANN;
  };
  const urls = [
    await listen(
      context,
      (incoming, response) => void peek(incoming).then(() => createDashboardHandler(engine, READ_ONLY)(incoming, response)),
    ),
    await listen(context, createDashboardHandler(engine, { authorize: peek })),
  ];
  for (const url of urls) assert.match((await post(url, "session")).body, /already consumed/);
});

test("history and the live feed are bounded, and say what they omit", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(context, createDashboardHandler(engine, READ_ONLY));
  await engine.put("cold", "1");
  await Promise.all(Array.from({ length: 1_500 }, (_, at) => engine.put("hot", String(at))));
  const { versions, more } = await call(url, "history", { key: "hot" });
  assert.deepEqual([versions.length, versions[0]!.value, more], [DASHBOARD_PAGE_ROWS, btoa("1499"), true]);
  assert.equal((await call(url, "history", { key: "cold" })).versions.length, 1);
  const { revision } = await engine.delete("cold");
  const poll = async (prefix: string, after: number): Promise<unknown> => {
    const feed = await call(url, "changes", { prefix, after, internal: false });
    return [feed.changes.length, feed.isPartial];
  };
  assert.deepEqual(await poll("", 1), [DASHBOARD_PAGE_ROWS, true]);
  assert.deepEqual(await poll("c", 1), [2, false]);
  assert.deepEqual(await poll("", revision - 1), [1, false]);
  assert.deepEqual(await poll("", revision), [0, false]);
  await engine.maintenance.compact(revision - 2);
  assert.deepEqual(await poll("c", 1), [1, true]);
});

test("the live feed hides internal keys unless asked, and they do not displace others", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(context, createDashboardHandler(engine, READ_ONLY));
  await Promise.all(Array.from({ length: DASHBOARD_PAGE_ROWS }, (_, at) => engine.put(`team/__d-engine/${at}`, "")));
  for (const key of ["locks/a.__d-engine-lock/held-1f", "mine/last-run"]) await engine.put(key, "");
  const { changes, hidden, isPartial } = await call(url, "changes", { prefix: "", after: 1, internal: false });
  assert.deepEqual([changes.map(({ key }) => key), hidden, isPartial], [["mine/last-run"], DASHBOARD_PAGE_ROWS + 1, false]);
  assert.equal((await call(url, "changes", { prefix: "locks/", after: 1, internal: true })).changes.length, 1);
});

test("a scan of jobs is bounded, and says where to continue", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(context, createDashboardHandler(engine, { authorize: () => ANN }));
  const queue = engine.namespace("z/").queue("mail");
  const max = DASHBOARD_SCAN_PAGES_MAX * DASHBOARD_PAGE_ROWS;
  await queue.add("Needle", { id: "oldest" });
  await queue.addBulk(Array.from({ length: max }, (_, data) => ({ data })));
  const { jobs } = await call(url, "jobs", QUEUE);
  assert.deepEqual([jobs.length, jobs[0]!.data], [DASHBOARD_PAGE_JOBS, String(max - 1)]);
  const { examined, cursor, jobs: found } = await call(url, "jobs", { ...QUEUE, text: "needle" });
  assert.deepEqual([examined, found], [max, []]);
  assert.equal((await call(url, "jobs", { ...QUEUE, text: "needle", cursor })).jobs[0]!.id, "oldest");
  assert.equal((await call(url, "jobs", { ...QUEUE, text: "oldest", state: "failed" })).exact?.state, "waiting");
  const { count, selection } = await call(url, "previewJobs", { ...QUEUE, state: "waiting" });
  await queue.add("late");
  assert.deepEqual([count, await call(url, "changeJobs", { ...WRITES.changeJobs, selection })], [max, { changed: max }]);
  assert.deepEqual(
    (await queue.list()).jobs.map(({ data }) => data),
    ["Needle", "late"],
  );
});

test("failures are grouped by error, and an action on jobs applies only to what was previewed", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(context, createDashboardHandler(engine, { authorize: () => ANN }));
  const queue = engine.namespace("z/").queue<string>("mail", { defaults: { maxAttempts: 1 } });
  const fail = async (messages: Readonly<Record<string, string>>): Promise<void> => {
    await using _worker = queue.work({ onError: () => {} }, ({ data }) => Promise.reject(new Error(data)));
    for (const [id, message] of Object.entries(messages)) {
      await queue.add(message, { id });
      await assert.rejects(queue.waitForResult(id));
    }
  };
  await fail({ a: "no user 17", b: "no user 9f1c-ab", c: "no user ann@example.com", d: "no user d", e: "disk full" });
  const { groups } = await call(url, "failures", QUEUE);
  assert.deepEqual(
    groups.map(({ pattern, count, latest }) => `${pattern}: ${count}, ${latest.id}`),
    ["no user *: 4, d", "disk full: 1, e"],
  );
  const { selection } = await call(url, "previewJobs", { ...QUEUE, state: "failed", error: "no user *" });
  const { fingerprint } = (await call(url, "job", { ...QUEUE, id: "b" })).job!;
  await queue.remove("b");
  await fail({ b: "no user 2", late: "no user 3" });
  assert.equal((await post(url, "changeJob", { ...QUEUE, id: "b", action: "remove", fingerprint })).status, 409);
  assert.deepEqual(await call(url, "changeJobs", { ...QUEUE, state: "failed", action: "retry", selection }), { changed: 3 });
  assert.deepEqual(
    (await queue.list({ state: "waiting" })).jobs.map(({ id }) => id),
    ["a", "c", "d"],
  );
  assert.equal((await post(url, "changeJobs", { ...QUEUE, state: "failed", action: "delete", selection })).status, 400);
});

test("the live feed marks the gap that a concurrent compaction leaves", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(context, createDashboardHandler(engine, READ_ONLY));
  for (let round = 0; round < 36; round++) {
    const { revision: after } = await engine.put("key", "");
    for (const value of ["1", "2", "3"]) await engine.put("key", value);
    const polled = post(url, "changes", { prefix: "", after, internal: false });
    for (let delay = round % 12; delay > 0; delay--) await setImmediate();
    await engine.maintenance.compact(after + 2);
    const { body } = await polled;
    const { code, isPartial, changes } = JSON.parse(body);
    assert.ok(code === "COMPACTED" || isPartial || changes.length === 3, body);
  }
});

test("a lock is listed even if the data under its name exceeds the maximum response size", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(context, createDashboardHandler(engine, READ_ONLY));
  for (let at = 0; at < 66; at++) await engine.put(`files/data/${at}`, new Uint8Array(1 << 20));
  for (const owner of ["a", "b"]) {
    const lease = await engine.lease({ ttlMs: 60_000 });
    await engine.put(`files/${lease.id.replace(/^0+/, "")}`, `\0shared\0${owner}`, { lease });
  }
  const { holders } = (await call(url, "locks", { prefix: "" })).locks[0]!;
  assert.equal(holders.length, 2);
  assert.notEqual(holders[0]!.acquiredAt, undefined);
});

test("writes apply only what was previewed, and never make a leased key permanent", async (context) => {
  const engine = await openMemoryEngine(context);
  const url = await listen(context, createDashboardHandler(engine, { authorize: () => ANN }));
  const { revision } = await engine.put("a/1", "old");
  await engine.put("other", "");
  await engine.put("a/1", "new");
  const { digest } = await call(url, "previewRevert", { prefix: "a/", revision });
  const modRevision = (await engine.put("a/1", "newer")).revision;
  assert.equal((await post(url, "revert", { prefix: "a/", revision, digest })).status, 409);
  assert.equal((await post(url, "deletePrefix", { prefix: "", revision: modRevision })).status, 400);
  assert.match((await post(url, "revisionAt", { time: new Date(Date.now() + 3_600_000) })).body, /in the future/);
  await engine.maintenance.compact(revision + 1);
  await call(url, "restore", { key: "a/1", revision, modRevision });
  assert.equal((await engine.get("a/1"))?.text(), "old");

  const lease = await engine.lease({ ttlMs: 60_000 });
  const leased = await engine.put("a/2", "", { lease });
  await call(url, "put", { key: "a/2", value: btoa("edited"), modRevision: leased.revision });
  assert.equal((await call(url, "summarize", { prefix: "a/" })).managed, 1);
  await lease.close();
  assert.match((await post(url, "restore", { key: "a/2", revision: leased.revision, modRevision: 0 })).body, /had a lease/);
  assert.equal(await engine.get("a/2"), undefined);
});

test("a deeply nested payload or result fails no call", async (context) => {
  const { engine, address } = await startServed(context, { http: { dashboard: "on" } });
  const url = `http://${address}/`;
  const nested = new EncodedValue(Buffer.from("[".repeat(20_000) + "]".repeat(20_000)));
  const queue = engine.namespace("z/").queue("mail");
  const worker = queue.work(() => nested);
  await queue.add(nested, { id: "1" });
  await queue.waitForResult("1");
  await worker.close();
  await queue.add(nested);
  await queue.upsertSchedule("rare", "0 0 29 2 *", nested);
  for (const name of ["jobs", "job", "failures", "previewJobs", "jobSchedules"] as const)
    assert.equal((await post(url, name, READS[name])).status, 200, name);
  assert.equal((await call(url, "jobs", QUEUE)).jobs.length, 2);
});

test("a queue's schedule counts as declared only while a replica declares it", async (context) => {
  const { engine, address } = await startServed(context, { http: { dashboard: "on" } });
  const queue = engine.namespace("z/").queue("mail");
  const listDeclared = async (): Promise<boolean[]> =>
    (await call(`http://${address}/`, "jobSchedules", QUEUE)).schedules.map(({ isDeclared }) => isDeclared);
  await queue.upsertSchedule("a", "0 0 29 2 *", 1);
  const declaration = await queue.declareSchedules([{ name: "b", when: "0 0 29 2 *", data: 1 }]);
  assert.deepEqual(await listDeclared(), [false, true]);
  await declaration.close();
  assert.deepEqual(await listDeclared(), [false, false]);
});

test("a job's JSON is shown, found and edited unchanged", async (context) => {
  const { engine, address } = await startServed(context, { http: { dashboard: "on" } });
  const url = `http://${address}/`;
  const json = String.raw`{"id": 9007199254740993, "name": "Ren\u00e9e"}`;
  const queue = engine.namespace("z/").queue("mail");
  await queue.add(0, { id: "1" });
  await queue.cancel("1");
  const { fingerprint } = (await call(url, "job", READS.job)).job!;
  const retry = { ...READS.job, action: "retry", fingerprint } as const;
  assert.equal((await post(url, "changeJob", { ...retry, data: btoa("{") })).status, 400);
  await call(url, "changeJob", { ...retry, data: btoa(json) });
  for (const text of ["9007199254740993", "Renée"])
    assert.equal((await call(url, "jobs", { ...QUEUE, text })).jobs[0]?.data, json);
  const encoded = new EncodedValue(Buffer.from(json));
  queue.work((_job, { setProgress }) => setProgress(encoded).then(() => encoded));
  await queue.waitForResult("1");
  const { progress, values } = (await call(url, "job", READS.job)).job!;
  assert.deepEqual([progress, atob(values!.data), atob(values!.result)], [json, json, json]);
});

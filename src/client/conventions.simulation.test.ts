/** Tests the conventions that all calls share, across features. See docs/README.md#conventions. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { scanChildren } from "./listings/scanned-listing.ts";
import { createTestCluster } from "../testing/index.ts";
import type { Client } from "./client.ts";
import type { CallOptions, Page, PageOptions } from "./common-types.ts";
import { encodeCursor } from "./cursor.ts";
import type { ListingResult } from "../core/listings.ts";
import { scanLocks } from "../features/locks/client/lock-inspection.ts";

const cluster = await createTestCluster({ seed: 1 });
after(() => cluster.close());
const engine = cluster.engine("n1");
const remote = await cluster.connect();
const schema = { "~standard": { version: 1, validate: (value: unknown) => ({ value }) } } as const;
const INVALID = { code: "INVALID_ARGUMENT" };
const ignore = (): void => {};

/** These sort differently as names, as prefixes of locks and as keys of run logs. */
const NAMES = ["a", "a-b", "a/B", "b", "é"];
for (const tenant of ["before/", "mine/", "next/"]) {
  const client = engine.namespace(tenant);
  for (const name of NAMES) {
    await client.put(`docs/${name}`, "1");
    await client.put(`${name}/key`, "1");
    await client.lock(`locks/${name}`);
    await client.queue("q").add(1, { id: name });
    for (const queue of ["x", "y"]) await client.namespace(`${name}/`).queue(queue).add(1);
    client.schedule(`tasks/${name}`, "0 0 29 2 *", ignore);
    client.singleton(`failing/${name}`, { restartDelayMs: 60_000, onError: ignore }, () => assert.fail());
  }
}
await cluster.clock.advance(3_000);
await engine.auth.addRole({ name: "mine", permissions: [{ target: { prefix: "mine/" }, access: "read" }] });
await engine.auth.addUser({ name: "me", roles: ["mine"] });

type PagedCall = (client: Client, options: PageOptions) => Promise<Page>;
const INSPECTIONS: Readonly<Record<string, PagedCall>> = {
  children: (client, options) => client.inspect.listChildren("", options),
  search: (client, options) => client.inspect.search({ all: true }, "docs/", options),
  locks: (client, options) => client.inspect.listLocks(options),
  leases: (client, options) => client.inspect.listLeases(options),
  schedules: (client, options) => client.inspect.listSchedules(options),
  queues: (client, options) => client.inspect.listQueues(options),
};
const PAGED_CALLS: Readonly<Record<string, PagedCall>> = {
  ...INSPECTIONS,
  ascending: (client, options) => client.range({ prefix: "docs/" }, options),
  descending: (client, options) => client.range({ prefix: "docs/" }, { ...options, order: "descending" }),
  documents: (client, options) => client.collection("docs", { schema }).list(options),
  jobs: (client, options) => client.queue("q").list(options),
};

function namesIn(page: Page): unknown[] {
  const entries = Object.values(page).find(Array.isArray) as readonly Record<string, unknown>[];
  return entries.map(({ id, key, prefix, name }) => id ?? key ?? prefix ?? name);
}

/** @guarantee inspection */
test("every paged call returns each entry once, even if its pages come from different members", async () => {
  const clients = [remote, ...cluster.engines].map((client) => client.namespace("mine/"));
  for (const [name, call] of Object.entries(PAGED_CALLS)) {
    const whole = await call(clients[0]!, {});
    assert.ok(whole.cursor === undefined && namesIn(whole).length >= NAMES.length, name);
    for (const limit of [1, 2, 3]) {
      const pages = [await call(clients[0]!, { limit })];
      while (pages.at(-1)!.cursor !== undefined && pages.length < 100)
        pages.push(await call(clients[pages.length % clients.length]!, { limit, cursor: pages.at(-1)!.cursor }));
      assert.deepEqual(pages.flatMap(namesIn), namesIn(whole), `${name} in pages of ${limit}`);
      assert.ok(pages.length < 100 && pages.every((page) => namesIn(page).length <= limit), name);
    }
  }
});

test("the scans that list children and locks on etcd continue where they stopped", async () => {
  const bounds = { start: "mine/locks/", end: "mine/locks0", revision: 0, limit: 100 };
  for (const query of [
    { ...bounds, kind: "locks", isExact: false },
    { ...bounds, kind: "children", prefixBytes: bounds.start.length, delimiter: "/", sizes: true },
    { ...bounds, kind: "children", prefixBytes: bounds.start.length, delimiter: "/", sizes: false },
  ] as const) {
    const scan = (query.kind === "locks" ? scanLocks : scanChildren) as (
      client: Client,
      query: object,
      options: object,
    ) => Promise<ListingResult<unknown>>;
    const first = await scan(engine, { ...query, limit: 2 }, {});
    const rest = await scan(engine, { ...query, from: first.next }, {});
    assert.deepEqual([...first.items, ...rest.items], (await scan(engine, query, {})).items);
  }
});

/** @guarantee inspection */
test("a malformed cursor is rejected, and a forged one stays within the namespace and the permissions", async () => {
  const mine = remote.namespace("mine/");
  for (const [name, call] of Object.entries(PAGED_CALLS)) {
    const kind = (await call(mine, { limit: 1 })).cursor!.split(".")[0]!;
    for (const cursor of ["", "other.61", `${kind}.`, `${kind}.6`, `${kind}.zz`, `${kind}.${"61".repeat(40_000)}`, 1, null])
      await assert.rejects(call(mine, { cursor: cursor as string }), INVALID, name);
    for (const position of ["\0".repeat(32_768), "before/docs/", "next/__d-engine/queues/", "next/docs/z"]) {
      const cursor = encodeCursor(kind, Buffer.from(position));
      if (!(name in INSPECTIONS)) await assert.rejects(call(mine, { cursor }), INVALID, name);
      for (const client of name in INSPECTIONS ? [mine, engine.as("me")] : []) {
        const visible = namesIn(await call(client, {}));
        for (const entry of namesIn(await call(client, { cursor }))) assert.ok(visible.includes(entry), name);
      }
    }
  }
  const { cursor } = await mine.range({ all: true }, { limit: 1, sortBy: "value" });
  await assert.rejects(mine.range({ all: true }, { cursor, sortBy: "value" }), /only in key order/);
  await assert.rejects(mine.range({ all: true }, { cursor }), /previous page of the same call/);
});

test("every stream throws ABORTED when its signal aborts", async () => {
  await using view = await engine.view("unused");
  await using documents = await engine.collection("unused", { schema }).view();
  const streams: readonly ((options: Pick<CallOptions, "signal">) => AsyncIterable<unknown>)[] = [
    (options) => engine.watch("unused", options),
    (options) => engine.watchState(options),
    (options) => engine.watchLeader(options),
    (options) => remote.watchMembers(options),
    (options) => remote.namespace("mine/").watchMembers(options),
    (options) => engine.election("unused").watchLeader(options),
    (options) => view.watchChanges(options),
    (options) => documents.watchChanges(options),
  ];
  for (const open of streams) {
    const controller = new AbortController();
    const consume = async (): Promise<void> => {
      for await (const _ of open({ signal: controller.signal }));
    };
    void cluster.clock.sleep(50).then(() => controller.abort());
    for (const when of ["later", "already"]) await assert.rejects(consume, { code: "ABORTED" }, `${when}: ${String(open)}`);
  }
});

test("a misplaced callback is rejected with advice", async () => {
  const [fn, options] = [ignore as never, {} as never];
  for (const call of [
    () => engine.withLock("l", fn, options),
    () => engine.lock("l", fn),
    () => engine.semaphore("s", { permits: 1 }).withPermit(fn, options),
    () => engine.singleton("s", fn, options),
    () => engine.schedule("s", fn, "* * * * *" as never),
    () => engine.schedule("s", "* * * * *", fn, options),
    () => engine.distribute("d", [], fn, options),
    () => engine.queue("q").work(fn, options),
    () => engine.update("k", options, fn),
    () => engine.collection("c", { schema }).update("k", options, fn),
    () => engine.watch("k", fn),
    () => engine.get("k", fn),
  ])
    await assert.rejects(async () => await call(), { ...INVALID, message: /it last|call update\(/ }, String(call));
  const namespace = remote.namespace("n/");
  for (const [target, method, ...args] of [
    [engine, "lock", "l"],
    [engine.semaphore("s", { permits: 1 }), "tryAcquire"],
    [engine.election("e"), "campaign"],
  ] as const)
    await assert.rejects(async () => await Reflect.get(target, method)(...args, options, fn), /it last/, method);
  for (const client of [engine, remote, namespace]) {
    const range = { prefix: "k" };
    const calls = {
      get: ["k"],
      getMany: [["k"]],
      range: [range],
      count: [range],
      scan: [range],
      watch: ["k"],
      view: [range],
      put: ["k", "1"],
      delete: ["k"],
      compareAndSwap: ["k", undefined, "1"],
      increment: ["k", 1],
      update: ["k", fn],
      txn: [{}],
      register: ["k", "1"],
    };
    const documentCalls = {
      get: ["k"],
      put: ["k", 1],
      create: ["k", 1],
      update: ["k", fn],
      delete: ["k"],
      list: [],
      scan: [],
      watch: [],
      view: [],
    };
    for (const [target, methods] of [
      [client, calls],
      [client.collection("c", { schema }), documentCalls],
    ] as const)
      for (const [method, args] of Object.entries(methods))
        for (const given of [options, undefined])
          await assert.rejects(
            async () => await Reflect.apply(Reflect.get(target, method), target, [...args, given, fn]),
            /it last/,
            method,
          );
  }
});

test("an argument after a method's function is rejected with advice", async () => {
  for (const [target, method, ...args] of [
    [engine, "withLock", "l"],
    [engine.semaphore("s", { permits: 1 }), "withPermit"],
    [engine, "singleton", "s"],
    [engine, "schedule", "s", "* * * * *"],
    [engine, "distribute", "d", []],
    [engine.queue("q"), "work"],
  ] as const)
    await assert.rejects(
      async () => await Reflect.get(target, method).call(target, ...args, {}, ignore, ignore),
      /it last/,
      method,
    );
});

test("adding jobs and waiting for a stream honor signal and timeoutMs", async () => {
  for (const { name } of cluster.engines) cluster.pause(name);
  const client = remote.namespace("waits/");
  for (const call of [
    (options: CallOptions) => client.queue("q").add(1, options),
    (options: CallOptions) => client.queue("q").addBulk([{ data: 1 }], options),
    (options: CallOptions) => client.watch("k").ready(options),
    (options: CallOptions) => client.collection("c", { schema }).scan().ready(options),
  ]) {
    await assert.rejects(call({ timeoutMs: 20 }), { code: "TIMEOUT", message: / 20 ms/ }, String(call));
    const controller = new AbortController();
    void cluster.clock.sleep(10).then(() => controller.abort());
    await assert.rejects(call({ signal: controller.signal }), { code: "ABORTED" }, String(call));
    await assert.rejects(call({ timeout: 1 } as CallOptions), INVALID, String(call));
  }
  for (const { name } of cluster.engines) cluster.resume(name);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { BackgroundOptions, BackgroundWork, ErrorContext } from "../background-work.ts";
import type { Client } from "../client.ts";
import type { LogRecord } from "../settings.ts";
import type { EngineError } from "../../errors.ts";
import { isDevelopment } from "../../host/process/node-process.ts";
import type { TestCluster } from "../../testing/test-cluster.ts";
import { numberedJobs, openCluster, until, untilAborted, untilCount } from "../../features/queues/test/queue-fixture.ts";

type Start = (client: Client, options: BackgroundOptions, work: (signal: AbortSignal) => unknown) => Promise<BackgroundWork>;

const FEATURES: Readonly<Record<string, Start>> = {
  singleton: async (client, options, work) => client.singleton("w", options, ({ signal }) => work(signal)),
  schedule: async (client, options, work) => client.schedule("w", { everyMs: 500 }, options, ({ signal }) => work(signal)),
  distribution: async (client, options, work) => client.distribute("w", ["i"], options, (_, { signal }) => work(signal)),
  queue: async (client, options, work) => {
    await client.queue("w").add(null, { id: "j" });
    return client.queue("w").work(options, (_, { signal }) => work(signal));
  },
};

async function secondsOf(cluster: TestCluster, pending: Promise<unknown>): Promise<number> {
  const startedAt = cluster.clock.now().getTime();
  await pending;
  return Math.round((cluster.clock.now().getTime() - startedAt) / 1_000);
}

function collectCodes(): BackgroundOptions & { readonly codes: string[] } {
  const codes: string[] = [];
  const onError = (error: unknown): number => codes.push((error as EngineError).code);
  return Object.defineProperty({ onError, codes }, "codes", { enumerable: false });
}

/** @guarantee tasks */
test("every feature and its client close alike: on time, early on a signal, and despite a hung function", async (context) => {
  const cluster = await openCluster(context);
  for (const [kind, start] of Object.entries(FEATURES)) {
    for (const through of ["handle", "client"]) {
      const client = cluster.engine("n1").namespace(`${kind}/${through}/`);
      const options = collectCodes();
      let run: { signal: AbortSignal; settle(): void } | undefined;
      const work = await start(client, options, (signal) => new Promise<void>((settle) => (run = { signal, settle })));
      await until(cluster, () => run !== undefined);
      const target = through === "handle" ? work : client;
      await assert.rejects(target.close({ timeoutMs: 1 } as never), /graceMs/);
      assert.deepEqual([work.name, work.state], ["w", "running"]);

      const controller = new AbortController();
      const closed = target.close(through === "handle" ? { graceMs: 1_000 } : { graceMs: Infinity, signal: controller.signal });
      assert.deepEqual([work.state, run!.signal.aborted], ["closing", kind === "singleton" || kind === "distribution"], kind);
      controller.abort();
      assert.equal(await secondsOf(cluster, closed), through === "handle" ? 2 : 1, kind);
      await cluster.clock.advance(10);
      assert.deepEqual([work.state, run!.signal.aborted, options.codes[0]], ["closing", true, "TIMEOUT"], kind);
      run!.settle();
      await until(cluster, () => work.state === "closed");
    }
  }
});

/** @guarantee tasks */
test("a function can take locks until the grace period of Engine.close ends, even beyond closeTimeoutMs", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const options = collectCodes();
  const events: string[] = [];
  for (const [kind, start] of Object.entries(FEATURES)) {
    await start(engine.namespace(`${kind}/`), options, async () => {
      events.push("started");
      await cluster.clock.sleep(12_000);
      await engine.register(kind, "");
      events.push(await engine.withLock("lock", () => "finished"));
    });
  }
  await until(cluster, () => events.length === 4);
  const closed = engine.close({ graceMs: 60_000 });
  engine.singleton("late", () => events.push("late"));
  // A call without options does not shorten the grace period.
  assert.equal(await secondsOf(cluster, Promise.all([closed, engine.close()])), 12);
  assert.deepEqual([events.slice(4), options.codes], [Array(4).fill("finished"), []]);
});

/** @guarantee tasks */
test("every feature passes its errors to onError, and without one logs each distinct error once", async (context) => {
  const cluster = await openCluster(context);
  const logged: LogRecord[] = [];
  const client = await cluster.connect({ log: (record) => record.level === "error" && logged.push(record) });
  for (const [kind, start] of Object.entries(FEATURES)) {
    const contexts: ErrorContext[] = [];
    let runs = 0;
    const fail = (): Promise<never> => Promise.reject(new Error("query failed", { cause: { code: 7, message: "no table" } }));
    const stop = new AbortController();
    const works = [
      await start(client.namespace(`${kind}/a/`), { signal: stop.signal, onError: (_, where) => contexts.push(where) }, fail),
      await start(client.namespace(`${kind}/b/`), { signal: stop.signal }, () => (runs++, fail())),
    ];
    await until(cluster, () => runs >= 2 && contexts.length >= 2);
    stop.abort();
    await until(cluster, () => works.every(({ state }) => state === "closed"));
    assert.deepEqual(contexts[0], { kind, name: "w", ...{ queue: { jobId: "j" }, distribution: { item: "i" } }[kind] });
    assert.equal(logged.length, 1);
    const subject = kind === "singleton" ? "task" : kind;
    assert.match(logged.pop()!.message, new RegExp(`${subject} w failed: query failed, caused by no table \\(7\\)$`));
  }
});

test("a function that rejects without a reason is reported", async (context) => {
  const cluster = await openCluster(context);
  for (const [kind, start] of Object.entries(FEATURES)) {
    const errors: unknown[] = [];
    const client = cluster.engine("n1").namespace(`${kind}/`);
    const work = await start(client, { onError: (error) => errors.push(error) }, () => Promise.reject());
    await until(cluster, () => errors.length >= 2);
    await work.close();
  }
});

test("if onError throws, its error and the original one are logged", async (context) => {
  const cluster = await openCluster(context);
  const logged: string[] = [];
  const client = await cluster.connect({ log: ({ level, message }) => level === "error" && logged.push(message) });
  const onError = (): Promise<never> => Promise.reject(new Error("no tracker"));
  client.singleton("w", { onError }, () => Promise.reject(new Error("no table")));
  await cluster.clock.advance(5_000);
  assert.deepEqual(logged, ["task w failed: no table", "task w failed: onError threw, caused by no tracker"]);
});

/** @guarantee tasks */
test("a short outage is not reported, and a long one is", async (context) => {
  const cluster = await openCluster(context);
  const client = await cluster.connect();
  const kinds = new Set<string>();
  const options: BackgroundOptions = { onError: (_, { kind }) => kinds.add(kind) };
  for (const [kind, start] of Object.entries(FEATURES)) await start(client.namespace(`${kind}/`), options, () => {});
  await client.register("presence", "", options);
  await cluster.clock.advance(250);
  await cluster.crash("n1");
  await cluster.clock.advance(30_000);
  assert.deepEqual([...kinds], []);
  await cluster.clock.advance(60_000);
  assert.deepEqual(kinds, new Set([...Object.keys(FEATURES), "presence"]));
});

/** @guarantee tasks */
test("a feature whose keys are deleted reports the loss and resumes", async (context) => {
  const cluster = await openCluster(context);
  for (const [kind, start] of Object.entries(FEATURES)) {
    // A worker has no keys.
    if (kind === "queue") continue;
    const client = cluster.engine("n1").namespace(`${kind}/`);
    const options = collectCodes();
    const signals: AbortSignal[] = [];
    const work = await start(client, options, (signal) => untilAborted(signals[signals.push(signal) - 1]!));
    await until(cluster, () => signals.length === 1);
    await client.delete({ all: true });
    await until(cluster, () => signals.length === 2);
    assert.deepEqual([signals[0]!.aborted, options.codes, work.state], [true, ["LOST"], "running"], kind);
    await work.close({ graceMs: 0 });
  }
});

/** @guarantee tasks */
test("a schedule whose keys are deleted repeats no occurrence, on its owner or on a standby", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const occurrences: number[] = [];
  const declare = (client: Client): BackgroundWork =>
    client.schedule("s", { everyMs: 1_000 }, { ifMissed: "all" }, ({ scheduledAt }) => occurrences.push(scheduledAt.getTime()));
  const owner = declare(engine);
  await until(cluster, () => occurrences.length >= 2);
  await engine.delete({ prefix: "s" });
  await until(cluster, () => occurrences.length >= 3);
  declare(await cluster.connect());
  await until(cluster, () => occurrences.length >= 5);
  await cluster.clock.advance(100);
  await engine.delete("s.__d-engine-lock/last-run");
  await owner.close();
  await until(cluster, () => occurrences.length >= 7);
  assert.deepEqual(occurrences, [...new Set(occurrences)]);
});

/** @guarantee tasks */
test("declaring a feature again aborts the old function at once, and gives it no more work", async (context) => {
  const cluster = await openCluster(context);
  for (const [kind, start] of Object.entries(FEATURES)) {
    const runs: { readonly edit: number; readonly signal: AbortSignal }[] = [];
    const works: BackgroundWork[] = [];
    for (const edit of [0, 1, 2]) {
      const client = cluster.engine("n1").namespace(`${kind}/`);
      works.push(await start(client, {}, (signal) => (runs.push({ edit, signal }), untilAborted(signal))));
      assert.ok(edit === 0 || runs[edit - 1]!.signal.aborted, kind);
      await until(cluster, () => runs.length > edit && works.at(-2)?.state !== "closing");
    }
    assert.deepEqual(
      runs.map(({ edit }) => `${edit} ${works[edit]!.state}`),
      ["0 closed", "1 closed", "2 running"],
    );
    await works[2]!.close({ graceMs: 0 });
  }
});

/** @guarantee tasks */
test("workers that start together, or have different IDs, do not replace each other", async (context) => {
  const cluster = await openCluster(context);
  const queue = cluster.engine("n1").queue("q");
  const options = collectCodes();
  for (const _ of [1, 2]) queue.work(options, () => "old");
  await untilCount(cluster, queue, "workers", 2);
  queue.work({ id: "extra" }, () => "extra");
  await untilCount(cluster, queue, "workers", 3);
  queue.work(() => "new");
  queue.work({ id: "extra", signal: AbortSignal.abort() }, () => "aborted");
  assert.deepEqual(options.codes, isDevelopment() ? [] : ["CLOSED", "CLOSED"]);
  const results = await Promise.all((await queue.addBulk(numberedJobs(20))).map(({ id }) => queue.waitForResult(id)));
  assert.deepEqual(new Set(results), new Set(["new", "extra"]));
});

test("a user's declaration replaces only that user's", async (context) => {
  const engine = (await openCluster(context)).engine("n1");
  const clients = [engine, engine.as("ann"), engine.as("bob"), engine.as("ann")];
  const works = clients.map((client) => client.singleton("s", collectCodes(), () => {}));
  assert.deepEqual(
    works.map(({ state }) => state),
    ["waiting", "closing", "waiting", "waiting"],
  );
});

test("an error that a function throws after its signal has aborted is reported", async (context) => {
  const cluster = await openCluster(context);
  for (const [kind, start] of Object.entries(FEATURES)) {
    const options = collectCodes();
    let hasStarted = false;
    const work = await start(cluster.engine("n1").namespace(`${kind}/`), options, async (signal) => {
      hasStarted = true;
      await untilAborted(signal);
      // Not even an error whose properties cannot be read may escape.
      const error = Object.assign(new Error("rollback failed"), { code: "ROLLBACK" });
      throw Object.defineProperty(error, "name", { get: () => assert.fail() });
    });
    await until(cluster, () => hasStarted);
    await work.close({ graceMs: 0 });
    assert.deepEqual(options.codes, ["ROLLBACK"], kind);
  }
});

test("a distribution that is deleted key by key, and an overwritten presence key, are reported", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const options = collectCodes();
  const distributor = engine.distribute("d", ["i"], options, (_, { signal }) => untilAborted(signal));
  await until(cluster, () => distributor.owned.length === 1);
  for (const { key } of (await engine.range({ prefix: distributor.prefix })).kvs) await engine.delete(key);
  await until(cluster, () => options.codes.length === 1 && distributor.owned.length === 1);
  await engine.register("presence", "", options);
  await engine.put("presence", "");
  await until(cluster, () => options.codes.join() === "LOST,LOST");
});

test("a lock's timeout says whether this same client holds it", async (context) => {
  const cluster = await openCluster(context);
  const [engine, remote] = [cluster.engine("n1"), await cluster.connect()];
  for (const [holder, other] of [
    [engine, remote],
    [remote, engine],
  ] as const) {
    await holder.withLock("app/a", { owner: "me" }, async () => {
      await assert.rejects(
        holder.namespace("app/").lock("a", { timeoutMs: 100 }),
        /held by this same client \(me\).*not reentrant/,
      );
      await assert.rejects(other.lock("app/a", { timeoutMs: 100 }), /held by me$/);
    });
  }
});

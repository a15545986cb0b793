import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { createTestCluster } from "../../testing/test-cluster.ts";

const SHARED = { mode: "shared" } as const;
const nothing = (): void => {};

test("a request that its own holder awaits rejects with DEADLOCK, however it is reached", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const [engine, other] = [cluster.engine("n1"), cluster.engine("n2")];
  const descend = async (depth: number): Promise<unknown> => {
    await Promise.resolve();
    return await (depth === 0 ? engine.withLock("app/a", nothing) : descend(depth - 1));
  };
  const nestings: readonly (() => Promise<unknown>)[] = [
    () => descend(30),
    () => engine.lock("app/a"),
    () => engine.withLock("app/a", SHARED, nothing),
    () => engine.withLock(["app/b", "app/a"], nothing),
    () => engine.withLock("app/b", () => engine.withLock("app/a", nothing)),
    () => other.namespace("app/").withLock("a", nothing),
    () => Promise.all([engine.get("k"), engine.withLock("app/a", nothing)]),
    async () => {
      const early = engine.withLock("app/a", nothing);
      await cluster.clock.advance(500);
      await early;
    },
  ];
  for (const nest of nestings) await assert.rejects(engine.withLock("app/a", nest), { code: "DEADLOCK" }, String(nest));
  const single = engine.semaphore("s", { permits: 1 });
  await assert.rejects(
    single.withPermit(() => single.acquire()),
    { code: "DEADLOCK", message: /^a permit of semaphore s was requested/, details: { name: "s" } },
  );
  assert.equal(await engine.count({ all: true }), 0);
});

test("concurrent callers, background work and locks of the same name in another namespace are not nested", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const engine = cluster.engine("n1");
  const slowly = (): Promise<void> => cluster.clock.advance(2_000);
  await Promise.all([engine.withLock("a", slowly), engine.withLock("a", slowly)]);

  let background: Promise<unknown> | undefined;
  await engine.withLock("a", async () => {
    background = engine.withLock("a", nothing);
    await slowly();
  });
  await background;

  const busy = engine.namespace("x/").withLock("a", slowly);
  await cluster.clock.advance(100);
  await engine.withLock("a", () => engine.namespace("x/").withLock("a", nothing));
  await busy;

  await engine.withLock("a", async (lock) => {
    await lock.release();
    await Promise.all([engine.withLock("a", slowly), engine.withLock("a", nothing)]);
  });
});

test("a shared lock nests in a shared one, unless an exclusive request has queued between them", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const engine = cluster.engine("n1");
  let writer: Promise<void> | undefined;
  await engine.withLock("a", SHARED, async () => {
    await engine.withLock("a", SHARED, nothing);
    await assert.rejects(engine.lock("a"), { code: "DEADLOCK" });
    writer = cluster.engine("n2").withLock("a", nothing);
    await cluster.clock.advance(100);
    await assert.rejects(engine.withLock("a", SHARED, nothing), { code: "DEADLOCK" });
  });
  await writer;
});

test("a function that never settles does not retain its lock after the client has closed", async () => {
  const abandonLock = async (): Promise<WeakRef<AbortSignal>> => {
    await using cluster = await createTestCluster({ seed: 1 });
    return await new Promise((resolve) => {
      void cluster.engine("n1").withLock("app/a", ({ signal }) => new Promise(() => resolve(new WeakRef(signal))));
    });
  };
  const signal = await abandonLock();
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc") as () => void;
  for (let round = 0; round < 10 && signal.deref() !== undefined; round++) {
    await setImmediate();
    collectGarbage();
  }
  assert.equal(signal.deref(), undefined);
});

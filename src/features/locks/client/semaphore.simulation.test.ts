import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import { Replicas } from "../../../client/test/replicas.ts";

const PATIENT = { timeoutMs: Number.POSITIVE_INFINITY };

for (const permits of [3, 20]) {
  /** @guarantee shared-ownership */
  test(`a semaphore with ${permits} permits is fair, uses them all, and passes a long holder`, async (context) => {
    const sim = await Replicas.open(context);
    const semaphores = sim.engines.map((engine) => engine.semaphore("s", { permits }));
    await sim.wait(semaphores[0]!.acquire());
    const admitted: number[] = [];
    let [holders, maxHolders] = [1, 1];
    const callers = [];
    for (let caller = 0; caller < 60; caller++) {
      callers.push(
        semaphores[caller % 3]!.withPermit(PATIENT, async () => {
          admitted.push(caller);
          maxHolders = Math.max(maxHolders, ++holders);
          await sim.sleep(caller < permits ? 1_500 + 50 * caller : 50 * (permits - 1));
          holders--;
        }),
      );
      await sim.advance(20);
    }
    await sim.wait(Promise.all(callers));
    assert.deepEqual([admitted, maxHolders], [admitted.toSorted((a, b) => a - b), permits]);
  });
}

/** @guarantee shared-ownership */
test("a dead holder's permit is released, and a waiter's TIMEOUT names a holder", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines.map((engine) => engine.semaphore("s", { permits: 2 }));
  await sim.wait(Promise.all([a!.acquire({ owner: "ann", leaseTtlMs: 3_000 }), sim.sleep(100).then(() => b!.acquire())]));
  await assert.rejects(sim.wait(b!.acquire({ timeoutMs: 500 })), /waiting for a permit of semaphore s: held by ann$/);
  sim.kill(sim.nodes[0]!);
  await sim.wait(b!.acquire({ timeoutMs: 3_500 }));
});

/** @guarantee shared-ownership */
test("more shared holders than fit in a page admit another, and hide no exclusive candidate", async (context) => {
  const sim = await Replicas.open(context);
  const [a, b] = sim.engines;
  const share = (count: number): Promise<AsyncDisposable[]> =>
    Promise.all(Array.from({ length: count }, () => a.lock("rw", { ...PATIENT, mode: "shared" })));
  const early = await sim.wait(share(40));
  const writing = b.lock("rw", PATIENT);
  await sim.advance(100);
  const late = share(40);
  await sim.advance(100);
  assert.equal(await sim.wait(b.tryLock("rw", { mode: "shared" })), undefined);
  await sim.wait(Promise.all(early.map(async (lock) => lock[Symbol.asyncDispose]())));
  await sim.wait((await sim.wait(writing)).release());
  await sim.wait(late);
});

test("a burst of callers that need not wait for each other is admitted in one round trip", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const client = (await cluster.connect()).namespace("app/");
  await client.get("warm-up");
  cluster.link("c1", "n1", { delayMs: 100 });
  const semaphore = client.semaphore("s", { permits: 40 });
  const burst = (acquire: () => Promise<unknown>): Promise<unknown> => Promise.all(Array.from({ length: 40 }, acquire));
  await burst(() => semaphore.acquire({ timeoutMs: 500 }));
  assert.equal(await semaphore.tryAcquire(), undefined);
  await burst(() => client.lock("rw", { mode: "shared", timeoutMs: 500 }));
  assert.equal(await client.tryLock("rw"), undefined);
});

/** @guarantee shared-ownership */
test("permissions on a semaphore's prefix suffice, a denial names the key, and bad arguments are rejected", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  const { prefix } = engine.semaphore("s", { permits: 1 });
  const permissions = [prefix, "locks/a/"].map((each) => ({ access: "readwrite", target: { prefix: `app/${each}` } }) as const);
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addRole({ name: "app", permissions });
  await engine.auth.addUser({ name: "ann", roles: ["app"] });
  await engine.auth.enable();
  const ann = engine.as("ann").namespace("app/");
  await Promise.all([1, 2, 3].map(() => ann.semaphore("s", { permits: 2 }).withPermit(({ txn }) => txn({}))));
  await assert.rejects(ann.semaphore("t", { permits: 2 }).acquire(), /app\/__d-engine\/semaphores\/t\//);
  await ann.withLock("locks/a", { mode: "shared" }, () => {});
  await assert.rejects(ann.lock(["locks/a", "locks/b"]), { code: "PERMISSION_DENIED", message: /app\/locks\/b\// });
  assert.equal(await engine.count({ prefix: "app/" }), 0);

  const invalid = { code: "INVALID_ARGUMENT" };
  for (const options of [undefined, 3, {}, { permits: 0 }, { permits: 1.5 }])
    assert.throws(() => engine.semaphore("s", options as never), invalid);
  for (const names of [[], [""], Array.from({ length: 33 }, (_, at) => String(at))])
    await assert.rejects(engine.lock(names), invalid);
  await assert.rejects(engine.lock("a", { mode: "read" as never }), invalid);
  await assert.rejects(engine.lock("a", { owner: "\0shared\0" }), invalid);
});

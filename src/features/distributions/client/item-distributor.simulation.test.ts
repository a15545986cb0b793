import assert from "node:assert/strict";
import { test } from "node:test";
import type { EngineError } from "../../../errors.ts";
import type { Client } from "../../../client/client.ts";
import type { DistributeOptions, Distributor } from "../api.ts";
import { whenAborted } from "../../../client/test/wait-helpers.ts";
import { createTestCluster } from "../../../testing/test-cluster.ts";
import { FILLER_PREFIX, fillStore } from "../../../client/test/full-store.ts";
import { openCluster } from "../../queues/test/queue-fixture.ts";
import { Replicas } from "../../../client/test/replicas.ts";

const GRACE_MS = 3_000;
const ITEMS = Array.from({ length: 10 }, (_, at) => `t${at}`);

/** Records where items run, and takes a while to stop each one. */
class Fleet {
  readonly running = new Map<string, { readonly owner: string; readonly token: number }>();
  readonly errors: unknown[] = [];
  readonly #tokens = new Map<string, number>();
  readonly #sim: Replicas;
  #starts = 0;

  constructor(sim: Replicas) {
    this.#sim = sim;
  }

  join(client: Client, owner: string, items = ITEMS, options: DistributeOptions = {}): Distributor {
    const onError = (error: unknown): number => this.errors.push(error);
    return client.distribute(
      "d",
      items,
      { owner, leaseTtlMs: GRACE_MS, onError, ...options },
      async (item, { signal, token }) => {
        assert.ok(!this.running.has(item) && token > (this.#tokens.get(item) ?? 0), `${item} has two owners`);
        this.#tokens.set(item, token);
        this.#starts++;
        this.running.set(item, { owner, token });
        await whenAborted(signal);
        await this.#sim.sleep(20 * Number(item.slice(1)));
        this.running.delete(item);
      },
    );
  }

  /** Returns the number of items per owner, and the number of starts since the last call. */
  async after(ms: number): Promise<[Record<string, number>, number]> {
    await this.#sim.advance(ms);
    const loads: Record<string, number> = {};
    for (const { owner } of this.running.values()) loads[owner] = (loads[owner] ?? 0) + 1;
    const starts = this.#starts;
    this.#starts = 0;
    return [loads, starts];
  }
}

/**
 * @guarantee shared-ownership
 *
 * An item has one owner, a semaphore keeps its limit, and shared holders exclude exclusive ones.
 *
 * - A distributed item has one owner at a time, whose fencing token is higher than that of every earlier owner.
 *   A moving item starts only after its function has settled. Once faults end, every item is owned, and loads
 *   differ by at most one.
 * - A restart within the grace period moves only the items of the replica that restarts.
 * - Replicas with the same singletons or schedules each run at most their share, rounded up. A lone singleton
 *   never moves, and moving a schedule does not abort a run.
 * - A semaphore has at most `permits` holders, admits waiters in order, and releases a dead holder's permit
 *   within `leaseTtlMs`.
 */
test("items spread evenly, and scaling moves as few as possible, each after it has stopped", async (context) => {
  const sim = await Replicas.open(context);
  const fleet = new Fleet(sim);
  const [n1, n2, n3] = sim.engines;
  const a = fleet.join(n1, "a");
  assert.deepEqual(await fleet.after(500), [{ a: 10 }, 10]);
  fleet.join(n2, "b");
  assert.deepEqual(await fleet.after(GRACE_MS), [{ a: 5, b: 5 }, 5], "replicas that start together do not stand by");
  fleet.join(n3, "c");
  assert.deepEqual(await fleet.after(GRACE_MS - 100), [{ a: 5, b: 5 }, 0]);
  assert.deepEqual(await fleet.after(1_000), [{ a: 4, b: 3, c: 3 }, 3]);
  fleet.join(n3, "d");
  assert.deepEqual(await fleet.after(GRACE_MS + 1_000), [{ a: 3, b: 3, c: 2, d: 2 }, 2]);
  for (const item of ITEMS) assert.deepEqual(await sim.wait(n2.distribution("d").getOwner(item)), fleet.running.get(item));
  await sim.wait(a.close());
  assert.deepEqual(await fleet.after(GRACE_MS - 500), [{ b: 3, c: 2, d: 2 }, 0]);
  const { vacancies, unowned } = await sim.wait(a.getStatus());
  assert.deepEqual([vacancies, unowned.length, a.owned], [1, 3, []]);
  assert.deepEqual(await fleet.after(1_000), [{ b: 3, c: 3, d: 4 }, 3]);
  assert.deepEqual(fleet.errors, []);
});

/** @guarantee shared-ownership */
test("a replacement within the grace period takes over exactly the items of its predecessor", async (context) => {
  const sim = await Replicas.open(context);
  const fleet = new Fleet(sim);
  const [n1, n2, n3] = sim.engines;
  const [a, b] = [fleet.join(n1, "a"), fleet.join(n2, "b"), fleet.join(n3, "c")] as const;
  const [{ c }] = await fleet.after(GRACE_MS + 1_000);
  const [ofA, ofB] = [a.owned.toSorted(), b.owned.toSorted()];
  await sim.wait(b.close());
  await sim.advance(2_000);
  const b2 = fleet.join(n2, "b2");
  assert.deepEqual(await fleet.after(2 * GRACE_MS), [{ a: ofA.length, b2: ofB.length, c }, ofB.length]);
  assert.deepEqual(b2.owned.toSorted(), ofB);
  // The replacement starts while the lease of its failed predecessor is still valid.
  sim.isolate("n1");
  const a2 = fleet.join(n3, "a2");
  assert.deepEqual(await fleet.after(3 * GRACE_MS), [{ a2: ofA.length, b2: ofB.length, c }, ofA.length]);
  assert.deepEqual(a2.owned.toSorted(), ofA);
  assert.match(fleet.errors.join("\n"), /^EngineError: this replica lost its items of d: .*$/);
  sim.network.heal();
  assert.equal(Object.keys((await fleet.after(4 * GRACE_MS))[0]).length, 4, "the isolated replica joins again");
});

/** @guarantee shared-ownership */
test("items can be added and removed from anywhere, and only a changed list overrides that", async (context) => {
  const sim = await Replicas.open(context);
  const fleet = new Fleet(sim);
  const [n1, n2, n3] = sim.engines;
  const runningAfter = async (change: Promise<unknown>): Promise<string> => {
    await sim.wait(change);
    await sim.advance(1_000);
    return [...fleet.running.keys()].toSorted().join();
  };
  assert.equal(await runningAfter(fleet.join(n1, "a", ["t1", "t2", "t3"], { rebalanceDelayMs: 0 }).remove("t1")), "t2,t3");
  assert.equal(await runningAfter(n3.distribution("d").add(["t4", "t5", "t2"])), "t2,t3,t4,t5");
  assert.equal(await runningAfter(fleet.join(n2, "b", ["t3", "t2", "t1"]).getStatus()), "t2,t3,t4,t5");
  assert.equal(await runningAfter(fleet.join(n3, "c", ["t1", "t2", "t6"]).getStatus()), "t2,t4,t5,t6");
  assert.equal(await sim.wait(n1.distribution("d").getOwner("t3")), undefined);
  assert.deepEqual(fleet.errors, []);
});

/** @guarantee shared-ownership */
test("a stopping item can save a checkpoint, and an owner whose key is deleted is fenced", async (context) => {
  const sim = await Replicas.open(context);
  const [engine] = sim.engines;
  const outcomes: string[] = [];
  const items = engine.distribute("d", ["x"], { onError: () => {} }, async (item, { signal, txn }) => {
    await whenAborted(signal);
    const saved = txn({ success: [{ put: item, value: "" }] });
    outcomes.push(await saved.then(() => "saved", String));
  });
  await sim.advance(500);
  await sim.wait(engine.delete(`${items.prefix}owners/x`));
  await sim.advance(500);
  await sim.wait(items.close());
  assert.match(outcomes.join(), /item x was lost.*,saved$/);
});

test("replacing items in the list does not move the others", async (context) => {
  const sim = await Replicas.open(context);
  const fleet = new Fleet(sim);
  const items = ITEMS.slice(0, 9);
  const [first] = sim.engines.map((engine) => fleet.join(engine, engine.name, items));
  await fleet.after(GRACE_MS + 1_000);
  const kept = items.filter((item) => !first!.owned.includes(item));
  fleet.join(sim.engines[0], "standby", [...kept, "u1", "u2", "u3"]);
  assert.deepEqual(await fleet.after(1_000), [{ n1: 3, n2: 3, n3: 3 }, 3]);
});

test("in a full store, replicas keep their items, and claim the others once there is space", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { limits: { maxDataBytes: 1 << 20 } } });
  const engine = cluster.engine("n1");
  const errors: unknown[] = [];
  const options = { rebalanceDelayMs: 2_000, onError: (error: unknown) => errors.push(error) };
  const [stays, leaves] = [1, 2].map((replica) =>
    engine.distribute("d", ITEMS, { ...options, owner: String(replica).repeat(4_000) }, (_, { signal }) => whenAborted(signal)),
  );
  await cluster.clock.advance(3_000);
  await leaves!.close();
  await fillStore(engine);
  await cluster.clock.advance(6_000);
  assert.deepEqual([stays!.owned.length, errors.map((error) => (error as EngineError).code)], [5, ["NO_SPACE"]]);
  await engine.delete({ prefix: FILLER_PREFIX });
  await cluster.clock.advance(2_000);
  assert.equal(stays!.owned.length, 10);
});

test("foreign keys and values under a distribution's prefix leave no item without an owner", async (context) => {
  const cluster = await openCluster(context);
  const engine = cluster.engine("n1");
  const started: string[] = [];
  const items = engine.distribute("d", ["x", "y"], { onError: () => {} }, (item, { signal }) => {
    started.push(item);
    return whenAborted(signal);
  });
  await cluster.clock.advance(500);
  const notText = Buffer.from([0xff]);
  await engine.put(`${items.prefix}owners/x`, "without a lease");
  await engine.put(Buffer.concat([Buffer.from(`${items.prefix}items/`), notText]), "");
  await engine.put(`${items.prefix}items/${"z".repeat(257)}`, "");
  await engine.put(`${items.prefix}shares`, notText);
  await cluster.clock.advance(2_000);
  assert.deepEqual(
    [started, items.owned.toSorted()],
    [
      ["x", "y", "x"],
      ["x", "y"],
    ],
  );
});

/** @guarantee shared-ownership */
test("a failing item restarts with a backoff, and does not disturb the others", async (context) => {
  const sim = await Replicas.open(context);
  const failed: (string | undefined)[] = [];
  let starts = 0;
  sim.engines[0].distribute("d", ["bad", "good"], { onError: (_, { item }) => failed.push(item) }, (item, { signal }) => {
    if (item === "bad") throw new Error("again");
    starts++;
    return whenAborted(signal);
  });
  await sim.advance(7_500);
  assert.deepEqual([failed, starts], [["bad", "bad", "bad", "bad"], 1]);
});

/** @guarantee shared-ownership */
test("permissions on a distribution's prefix suffice, in a namespace and in the test cluster", async () => {
  await using cluster = await createTestCluster({ seed: 1 });
  const engine = cluster.engine("n1");
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.addRole({ name: "app" });
  await engine.auth.grantPermission("app", { access: "readwrite", target: { prefix: `app/${engine.distribution("d").prefix}` } });
  await engine.auth.addUser({ name: "ann", roles: ["app"] });
  await engine.auth.enable();
  const ann = engine.as("ann").namespace("app/");
  const errors: unknown[] = [];
  const [allowed] = ["d", "other"].map((name) =>
    ann.distribute(name, ["x"], { onError: (error) => errors.push(error) }, (_, { signal }) => whenAborted(signal)),
  );
  await allowed!.add("y");
  await cluster.clock.advance(500);
  assert.deepEqual(allowed!.owned, ["x", "y"]);
  assert.match(errors.join(), /app\/__d-engine\/distributions\/other\//);
  assert.match(await engine.metrics(), /^d_engine_distribution_local_items\{distribution="d"\} 2$/m);
});

/** @guarantee shared-ownership */
test("invalid names, items and options are rejected, as are too many items", async () => {
  await using cluster = await createTestCluster({ seed: 1, nodes: 1 });
  const engine = cluster.engine("n1");
  const invalid = { code: "INVALID_ARGUMENT" };
  assert.throws(() => engine.distribute("a/b", [], () => {}), invalid);
  assert.throws(() => engine.distribute("d", "abc" as never, () => {}), invalid);
  assert.throws(() => engine.distribute("d", [1] as never, () => {}), invalid);
  assert.throws(() => engine.distribute("d", [], { rebalanceDelayMs: -1 }, () => {}), invalid);
  const items = engine.distribution("d");
  await assert.rejects(items.add(""), invalid);
  await items.add("one");
  await assert.rejects(items.add(Array.from({ length: 10_000 }, (_, at) => String(at))), { code: "OVERLOADED" });
});

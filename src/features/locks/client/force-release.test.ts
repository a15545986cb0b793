import assert from "node:assert/strict";
import { test } from "node:test";
import { FORCED_TTL_MS, forceReleaseAndCheck } from "../test/forced-release.ts";
import { createReader, openInspectedReplicas } from "../../../client/test/inspected-replicas.ts";

test("a forced release aborts the holder's signal before the next holder enters, even if it is partitioned", async (context) => {
  const sim = await openInspectedReplicas(context);
  for (const delayMs of [100, 1_900]) {
    assert.ok((await forceReleaseAndCheck(sim, "a", false, delayMs)) < FORCED_TTL_MS / 2);
    assert.ok((await forceReleaseAndCheck(sim, "b", true, delayMs)) < FORCED_TTL_MS + 500);
  }
});

/** @guarantee forced-release */
test("a forced release waits out the TTL of a holder that ignores it, and spares other holders", async (context) => {
  const sim = await openInspectedReplicas(context);
  const [engine, , operator] = sim.engines;
  // Like an etcd client, this holder only renews its lease.
  const lease = await sim.wait(engine.lease({ ttlMs: FORCED_TTL_MS, keepAlive: false, id: "00000000000000ab" }));
  const { revision } = await sim.wait(engine.put("l/ab", "\0shared\0", { lease }));
  const others = await sim.wait(Promise.all([engine.lock("l", { mode: "shared" }), engine.lock("l/nested")]));
  const reader = await createReader(sim, { all: true });
  await assert.rejects(sim.wait(reader.admin.forceRelease("l")), { code: "PERMISSION_DENIED" });
  assert.equal(await sim.wait(operator.admin.forceRelease("l", { token: 1 })), false);
  assert.equal(await sim.wait(operator.namespace("other/").admin.forceRelease("l")), false);
  await sim.wait(engine.leases.renew(lease.id));
  assert.equal(await sim.wait(operator.admin.forceRelease("l", { token: revision })), true);
  await assert.rejects(sim.wait(engine.leases.renew(lease.id)), { code: "NOT_FOUND" });
  const releasing = async (): Promise<boolean[]> =>
    (await sim.wait(operator.inspect.listLocks())).locks[0]!.holders.map(({ isReleasing }) => isReleasing);
  await sim.advance(FORCED_TTL_MS - 500);
  assert.deepEqual(await releasing(), [true, false]);
  await sim.advance(1_000);
  assert.deepEqual(await releasing(), [false]);
  assert.ok(others.every(({ signal }) => !signal.aborted));
});

/** @guarantee forced-release */
test("a lease stays drained across a restart of all members", async (context) => {
  const sim = await openInspectedReplicas(context);
  const lease = await sim.wait(sim.engines[0].lease({ ttlMs: 600_000, keepAlive: false, id: "00000000000000ab" }));
  await sim.wait(sim.engines[0].put("l/ab", "", { lease }));
  await sim.wait(sim.engines[0].admin.forceRelease("l"));
  await sim.wait(sim.engines[0].namespace("app/").queue("mail").add(1));
  await sim.wait(Promise.all(sim.engines.map((engine) => engine.close())));
  for (const node of sim.nodes) sim.kill(node);
  for (const node of sim.nodes) sim.start(node);
  await sim.advance(5_000);
  const [engine] = sim.engines;
  await assert.rejects(sim.wait(engine.leases.renew(lease.id)), { code: "NOT_FOUND" });
  assert.equal((await sim.wait(engine.inspect.listLocks())).locks[0]!.holders[0]!.isReleasing, true);
  assert.equal((await sim.wait(engine.inspect.listQueues())).queues[0]!.namespace, "app/", "the index of prefixes is rebuilt");
});

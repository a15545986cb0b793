import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Engine } from "../../index.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";
import { clientSuite } from "../test/client-suite.ts";
import { maintenanceSuite } from "../test/maintenance-suite.ts";

describe("a namespace passes the client suite and writes nothing outside its prefix", () => {
  for (const { name, run } of clientSuite.filter((clientCase) => !maintenanceSuite.includes(clientCase))) {
    test(name, async (context) => {
      const engine = await Engine.open({ dataDir: "memory:", thread: "inline", timeoutMs: 30_000 });
      context.after(() => engine.close());
      // Some cases compact history to test how other calls react.
      await run(Object.assign(engine.namespace("n/"), { maintenance: engine.maintenance }));
      assert.equal((await engine.count({ start: "", end: "n/\0" })) + (await engine.count({ start: "n0" })), 0);
    });
  }
});

/**
 * @guarantee namespaces
 *
 * A namespace is confined to its prefix.
 *
 * Exceptions: when a lease expires or is revoked, all of its keys are deleted, including any that another client
 * attached to it.
 */
test("a closed namespace renews no leases, and a namespace closes with its parent", async (context) => {
  const cluster = await createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = cluster.engine("n1");
  const closed = engine.namespace("a/");
  const leases = [await closed.lease({ ttlMs: 3_000 }), await engine.lease({ ttlMs: 3_000 })];
  await closed.close();
  await cluster.clock.advance(4_000);
  assert.deepEqual(await engine.leases.list(), [leases[1]!.id]);
  await engine.namespace("b/").lock("l");
  await engine.close();
  assert.equal(await cluster.engine("n2").count({ prefix: "b/" }), 0);
});

test("a namespace's watchMembers() rejects when it is aborted, and ends when the namespace closes", async (context) => {
  const cluster = await createTestCluster({ seed: 1, nodes: 1 });
  context.after(() => cluster.close());
  const namespace = cluster.engine("n1").namespace("a/");
  const controller = new AbortController();
  const aborted = namespace.watchMembers({ signal: controller.signal })[Symbol.asyncIterator]();
  const closed = namespace.watchMembers()[Symbol.asyncIterator]();
  for (const stream of [aborted, closed]) assert.equal((await stream.next()).value.members.length, 1);
  const [rejected, ended] = [aborted.next(), closed.next()];
  controller.abort();
  await assert.rejects(rejected, { code: "ABORTED" });
  await namespace.close();
  assert.equal((await ended).done, true);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { createTestCluster } from "../../testing/test-cluster.ts";

/**
 * @guarantee fast-failure
 *
 * Calls fail fast in a long outage, and errors identify the caller.
 *
 * Exceptions: a stack trace includes only functions that `await` the call. A call that starts early in an outage
 * waits for its full timeout.
 */
test("a call fails fast with UNAVAILABLE if quorum has been lost for longer than its timeout", async (context) => {
  const cluster = await createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  await engine.put("a", "1");
  await engine.get("a");
  cluster.partition();
  await assert.rejects(engine.put("early", ""), { code: "TIMEOUT", mayHaveApplied: true, isRetryable: false });
  await cluster.clock.advance(4_000);

  const startedAt = cluster.clock.now().getTime();
  const calls = [
    () => engine.put("a", "2"),
    () => engine.increment("a"),
    () => engine.update("a", () => "2"),
    () => engine.get("a"),
    () => engine.get("a", { consistency: "lease" }),
    () => engine.get("a", { consistency: "eventual", maxStalenessMs: 100 }),
    () => engine.range({ all: true }),
    () => engine.lease({ ttlMs: 5_000, keepAlive: false }),
    () => engine.leases.list(),
    () => engine.listMembers(),
    () => engine.cluster.moveLeader(),
  ];
  const unavailable = { code: "UNAVAILABLE", details: { reason: "noQuorum" }, mayHaveApplied: false, isRetryable: true };
  for (const call of calls) await assert.rejects(call, unavailable);
  assert.ok(cluster.clock.now().getTime() - startedAt < 100);
  assert.equal(await engine.count({ prefix: "a" }, { consistency: "eventual" }), 1);
  assert.equal((await engine.get("a", { consistency: "eventual", maxStalenessMs: 60_000 }))?.text(), "1");

  const longTimeoutCall = engine.increment("a", 1, { timeoutMs: 60_000 });
  await cluster.clock.advance(1_000);
  await cluster.settle();
  assert.equal(await longTimeoutCall, 2);

  // The next outage is timed from its own start, so a call waits through an election.
  await cluster.crash((await cluster.leader()).name);
  for (let i = 3; i < 30; i++) assert.equal(await cluster.engines[0]!.increment("a"), i);
});

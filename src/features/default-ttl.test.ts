import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../client/settings.ts";
import { checkEngineOptions } from "../open/open-engine.ts";
import { resolveConnectOptions } from "../remote/options.ts";
import { openCluster, until, untilAborted } from "./queues/test/queue-fixture.ts";

/** @guarantee locks */
test("the leaseTtlMs of an engine or a client is the default of every feature, and not of keys", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { leaseTtlMs: 4_000 } });
  const engine = cluster.engine("n1");
  for (const [client, ttlMs] of [
    [engine, 4_000],
    [await cluster.connect({ leaseTtlMs: 6_000 }), 6_000],
  ] as const) {
    const app = client.namespace(`${ttlMs}/`);
    await app.lock(["a", "b"]);
    await app.lock("own", { leaseTtlMs: 20_000 });
    await app.semaphore("permits", { permits: 1 }).acquire();
    await app.election("election").campaign();
    await app.register("presence", "");
    await app.put("key", "");
    app.singleton("singleton", ({ signal }) => untilAborted(signal));
    app.schedule("schedule", "0 0 1 1 *", () => {});
    app.distribute("items", ["item"], (_, { signal }) => untilAborted(signal));
    app.queue("jobs").work(() => {});
    const count = async (): Promise<number> =>
      (await engine.inspect.listLeases()).leases.filter((each) => each.ttlMs === ttlMs).length;
    await until(cluster, async () => (await count()) === 8);
    assert.equal((await app.get("key"))?.lease, undefined);
  }
});

test("a default leaseTtlMs that may not outlast a failover causes a warning, and one that cannot be kept alive is rejected", () => {
  const warnings: string[] = [];
  const log = ({ message }: LogRecord): void => void warnings.push(/at least (\d+)/.exec(message)![1]!);
  const member = { dataDir: "memory:", peer: { listen: "127.0.0.1:2380" }, log };
  checkEngineOptions({ ...member, leaseTtlMs: 4_000 });
  checkEngineOptions({ ...member, leaseTtlMs: 2_000, electionTimeoutMs: 500 });
  checkEngineOptions({ dataDir: "memory:", leaseTtlMs: 1_000, log });
  resolveConnectOptions({ endpoints: ["store:2379"], leaseTtlMs: 4_000, log });
  assert.deepEqual(warnings, []);
  checkEngineOptions({ ...member, leaseTtlMs: 4_000, electionTimeoutMs: 2_000 });
  resolveConnectOptions({ endpoints: ["store:2379"], leaseTtlMs: 3_999, log });
  assert.deepEqual(warnings, ["8000", "4000"]);
  assert.throws(() => checkEngineOptions({ ...member, leaseTtlMs: 10 }), { code: "INVALID_ARGUMENT", message: /leaseTtlMs/ });
});

/** @guarantee locks */
test("without leaseTtlMs, the TTL follows the member's election timeout, also in a client", async (context) => {
  const cluster = await openCluster(context, { nodes: 1, engine: { electionTimeoutMs: 3_000 } });
  const engine = cluster.engine("n1");
  await engine.lock("a");
  await (await cluster.connect()).lock("b");
  const { leases } = await engine.inspect.listLeases();
  assert.deepEqual(
    leases.map(({ ttlMs }) => ttlMs),
    [21_000, 21_000],
  );
});

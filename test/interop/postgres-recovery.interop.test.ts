/** @guarantee automatic-recovery */
/** Clusters that vanish, with discovery in PostgreSQL: in their first minute, or with `ifQuorumLost: "recover"`. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Engine } from "d-engine";
import { unlessShort } from "../support/depth.ts";
import { PostgresProxy } from "../support/postgres-proxy.ts";
import { openHostedDatabase, poll, untilRedundant, warningsOf } from "../support/postgres-replicas.ts";
import { WITHOUT_POSTGRES, type PostgresServer } from "../support/postgres.ts";

const isSynchronous = async (engine: Engine): Promise<boolean> => /^d_engine_backup_synchronous 1$/m.test(await engine.metrics());

describe("a cluster with discovery in PostgreSQL", { skip: WITHOUT_POSTGRES, concurrency: 6 }, () => {
  async function setUp(context: Parameters<typeof openHostedDatabase>[0]) {
    const database = await openHostedDatabase(context);
    const route = await PostgresProxy.start(database.server);
    context.after(() => route.close());
    const promote = async (): Promise<PostgresServer> => {
      const standby = await database.server.startStandby();
      context.after(() => standby.close());
      await standby.promote();
      return standby;
    };
    const isolate = (): void => {
      route.setFault("unreachable");
      database.replicas.setPartitioned(true);
    };
    return { ...database, route, promote, isolate };
  }

  test("that is cut off in its first minute stops serving, and the next one has all of its writes and locks", async (context) => {
    const { replicas, server, route, isolate } = await setUp(context);
    const first = await replicas.open(route.url, { backup: { url: route.url, intervalMs: 60_000 } });
    assert.ok(await isSynchronous(first));
    await first.lock("lock", { leaseTtlMs: 600_000 });
    const old = await first.put("k", "old");
    const { revision } = await first.put("k", "new");
    isolate();
    const next = await replicas.open(server.url);
    await assert.rejects(first.get("k", { timeoutMs: 500 }));
    assert.equal((await next.get("k"))?.modRevision, revision);
    assert.equal((await next.get("k", { revision: old.revision }))?.text(), "old");
    await assert.rejects(next.lock("lock", { timeoutMs: 500 }), { code: "TIMEOUT" });
    assert.doesNotMatch(await warningsOf(next), /lost/);
    route.setFault(undefined);
    await poll(() => first.health().reasons.some((reason) => reason.startsWith("reopening")));
  });

  test("continues through a failover in its first minute, with an asynchronous backup", async (context) => {
    const { replicas, server, route, promote } = await setUp(context);
    const pair = [await replicas.open(route.url), await replicas.open(route.url)] as const;
    await untilRedundant(...pair);
    route.switchTo(await promote());
    await server.kill();
    // A new leader is not synchronous either until its first heartbeat, which a write waits for.
    await poll(async () => {
      await pair[1].put("k", "0");
      return !(await isSynchronous(pair[0])) && !(await isSynchronous(pair[1]));
    });
    route.setFault("unreachable");
    await pair[1].put("k", "1");
    route.setFault(undefined);
  });

  for (const [age, options] of unlessShort([
    ["in its first minute", {}],
    ["with automatic recovery", { ifQuorumLost: "recover" }],
  ] as const))
    test(`that vanishes ${age} waits for an operator if the database has failed over since`, async (context) => {
      const { replicas, route, promote, isolate } = await setUp(context);
      const first = await replicas.open(route.url, options);
      const { revision } = await first.put("k", "1");
      await poll(async () => (await first.maintenance.status()).backup?.restorableRevision === revision);
      isolate();
      const promoted = await promote();
      const stop = new AbortController();
      const waiting = assert.rejects(replicas.open(promoted.url, { ...options, signal: stop.signal }), { code: "ABORTED" });
      await poll(() => replicas.countLogs(/ABANDON_CLUSTER/) > 0);
      await sleep(10_000);
      stop.abort();
      await waiting;
      const next = await replicas.open(promoted.url, { ...options, abandonCluster: first.clusterId });
      assert.equal((await next.get("k"))?.text(), "1");
    });

  for (const _ of unlessShort([true])) {
    const recovering = (url: string) =>
      ({ ifQuorumLost: "recover", backup: { url, intervalMs: 100, synchronousForMs: 0 } }) as const;

    test("with automatic recovery is replaced when it is cut off, and rejoins", async (context) => {
      const { replicas, server, route, isolate } = await setUp(context);
      const first = await replicas.open(route.url, recovering(route.url));
      const { revision } = await first.put("k", "1");
      await poll(async () => (await first.maintenance.status()).backup?.restorableRevision === revision);
      isolate();
      const next = await replicas.open(server.url, recovering(server.url));
      await assert.rejects(first.get("k", { timeoutMs: 500 }));
      assert.ok((await next.put("other", "1")).revision > revision);
      route.setFault(undefined);
      replicas.setPartitioned(false);
      await poll(() => first.clusterId === next.clusterId && first.health().ready);
      assert.equal((await first.get("k"))?.text(), "1");
    });

    test("with automatic recovery does not move its lease to a second primary, where it would outlive its successor", async (context) => {
      const { replicas, server, route, promote } = await setUp(context);
      const first = await replicas.open(route.url, recovering(route.url));
      const { clusterId } = first;
      await first.put("k", "1");
      const promoted = await promote();
      route.switchTo(promoted);
      replicas.setPartitioned(true);
      const onOldPrimary = await replicas.open(server.url, recovering(server.url));
      await assert.rejects(first.get("k", { timeoutMs: 500 }));
      assert.ok(replicas.countLogs(/Once that server accepts no writes, start one replica with abandonCluster/) > 0);

      await onOldPrimary.close({ leave: false });
      await server.kill();
      replicas.setPartitioned(false);
      const next = await replicas.open(promoted.url, { ...recovering(promoted.url), abandonCluster: clusterId });
      assert.equal((await next.get("k"))?.text(), "1");
      await poll(() => first.clusterId === next.clusterId && first.health().ready);
    });
  }
});

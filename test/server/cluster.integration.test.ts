/**
 * Tests three members, each with a server. Any member accepts any request, and reports that it
 * cannot serve without a quorum.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Engine, type EngineOptions } from "../../src/index.ts";
import { serve } from "../../src/server/serve.ts";
import { bytes, text, WireClient } from "../../src/server/test/wire.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

interface Members {
  readonly engines: readonly Engine[];
  readonly addresses: readonly string[];
  readonly clients: readonly WireClient[];
}

/** Opens three members and waits until they are ready. They close when the test ends. */
async function openMembers(context: TestContext, options: Pick<EngineOptions, "limits"> = {}): Promise<Members> {
  const names = ["n1", "n2", "n3"];
  const bootstrap = await freeAddresses(names);
  const timeouts = { electionTimeoutMs: 1_000, heartbeatMs: 40 };
  const engines = await Promise.all(
    names.map((name) =>
      Engine.open({ dataDir: "memory:", name, bootstrap, peer: { listen: bootstrap[name]! }, ...timeouts, ...options }),
    ),
  );
  context.after(() => Promise.all(engines.map((engine) => engine.close())));
  const servers = await Promise.all(engines.map((engine) => serve(engine, { listen: "127.0.0.1:0" })));
  context.after(() => Promise.all(servers.map((server) => server.close({ graceMs: 0 }))));
  const addresses = servers.map(({ addresses: [address] }) => address!);
  const clients = addresses.map((address) => new WireClient(context, address));
  await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 20_000 })));
  return { engines, addresses, clients };
}

/** @guarantee etcd-clients */
void test("every member shows a full member's alarm until that member has space", { timeout: 60_000 }, async (context) => {
  const { engines, addresses, clients } = await openMembers(context, { limits: { maxDataBytes: 2 << 20 } });
  // A leader discards history to free space for the write that it rejected.
  const leader = engines.findIndex((engine) => engine.isLeader());
  const put = (key: string): Promise<unknown> =>
    clients[leader]!.outcome("etcdserverpb.KV", "Put", { key: bytes(key), value: new Uint8Array(300_000) });
  let keys = 0;
  while ((await put(`k${keys}`)) !== "8 etcdserver: mvcc: database space exceeded") keys++;
  const alarmStates = async (): Promise<readonly string[]> =>
    Promise.all(
      clients.map(async (client, i) => {
        const { alarms } = await client.call("etcdserverpb.Maintenance", "Alarm", {});
        return `${alarms.some(({ alarm }) => alarm === 1) ? "alarm" : "none"} ${(await fetch(`http://${addresses[i]!}/health`)).status}`;
      }),
    );
  const waitForState = async (expected: string): Promise<void> => {
    while ((await alarmStates()).some((state) => state !== expected)) await setTimeout(50);
  };
  await waitForState("alarm 503");
  await clients[1]!.call("etcdserverpb.KV", "DeleteRange", { key: bytes("k"), range_end: bytes("l") });
  await waitForState("none 200");
});

/** @guarantee etcd-clients */
void test(
  "any member accepts any request, and without a quorum it is live and serves serializable reads but is not ready",
  { timeout: 60_000 },
  async (context) => {
    const { engines, addresses, clients } = await openMembers(context);

    const watch = clients[2]!.stream("etcdserverpb.Watch", "Watch");
    watch.send({ create_request: { key: bytes("k") } });
    const responses = watch[Symbol.asyncIterator]();
    await responses.next();
    const { ID } = await clients[1]!.call("etcdserverpb.Lease", "LeaseGrant", { TTL: 60 });
    for (const [i, client] of clients.entries()) {
      const put = await client.call("etcdserverpb.KV", "Put", { key: bytes("k"), value: bytes(String(i)), lease: ID });
      for (const other of clients) {
        const range = await other.call("etcdserverpb.KV", "Range", { key: bytes("k") });
        assert.equal(text(range.kvs[0]!.value), String(i));
        assert.equal(range.header!.revision, put.header!.revision);
        assert.equal(range.header!.cluster_id, put.header!.cluster_id);
      }
      const { value } = await responses.next();
      assert.equal(text(value!.events[0]!.kv!.value), String(i));
    }
    const [{ members }, status] = await Promise.all([
      clients[0]!.call("etcdserverpb.Cluster", "MemberList", { linearizable: true }),
      clients[2]!.call("etcdserverpb.Maintenance", "Status", {}),
    ]);
    assert.deepEqual(members.map(({ name }) => name).toSorted(), ["n1", "n2", "n3"]);
    assert.ok(members.some(({ ID: id }) => id === status.leader));
    const leader = engines.findIndex((engine) => engine.isLeader());
    const follower = clients[(leader + 1) % 3]!;
    await assert.rejects(follower.call("etcdserverpb.Maintenance", "MoveLeader", { targetID: status.leader }), {
      code: 9,
      message: "etcdserver: not leader",
    });

    const [remaining, ...stopped] = [leader, (leader + 1) % 3, (leader + 2) % 3];
    for (const i of stopped) await engines[i]!.close();
    const client = clients[remaining]!;
    const probe = async (path: string): Promise<number> => (await fetch(`http://${addresses[remaining]!}${path}`)).status;
    const pendingPut = client.call("etcdserverpb.KV", "Put", { key: bytes("k"), value: bytes("lost?") });
    const rejected = assert.rejects(pendingPut, { code: 14, message: /^etcdserver: (request timed out|no leader)$/ });
    for await (const state of engines[remaining]!.watchState()) if (state.kind === "noQuorum") break;
    assert.deepEqual([await probe("/livez"), await probe("/health?serializable=true"), await probe("/health")], [200, 200, 503]);
    assert.equal(await probe("/readyz"), 503);
    const local = await client.call("etcdserverpb.KV", "Range", { key: bytes("k"), serializable: true });
    assert.equal(local.count, 1);
    await assert.rejects(client.openStream("etcdserverpb.KV", "Range", { key: bytes("k") }), {
      code: 14,
      details: "etcdserver: no leader",
    });
    await rejected;
  },
);

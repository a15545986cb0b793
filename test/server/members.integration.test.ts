/** Tests what three served members report about each other, and leadership transfer. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { ProtoMessage } from "../../src/wire/schema/messages.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { Engine } from "../../src/index.ts";
import { serve } from "../../src/server/serve.ts";
import { NAMES, ServedCluster } from "../../src/server/test/served-cluster.ts";

/** @guarantee availability */
void test(
  "every member lists all members' URLs, including a stopped one and one with a new address",
  { timeout: 60_000 },
  async (context) => {
    const cluster = await ServedCluster.start(context);
    await Promise.all([...cluster.engines.values()].map((engine) => cluster.waitForUrls(engine)));
    const listClientUrls = async (name: string, linearizable: boolean): Promise<Readonly<Record<string, readonly string[]>>> => {
      const { members } = await cluster.client(context, name).call("etcdserverpb.Cluster", "MemberList", { linearizable });
      return Object.fromEntries(members.map(({ name: memberName, clientURLs }) => [memberName, clientURLs]).toSorted());
    };
    for (const name of NAMES) {
      for (const linearizable of [true, false]) assert.deepEqual(await listClientUrls(name, linearizable), cluster.urls());
      const leader = cluster.engines.get(name)!.leader();
      assert.deepEqual(leader?.clientAddresses, cluster.urls()[cluster.leader().name]);
    }
    const metadata = await cluster
      .client(context, "n1")
      .call("d_engine.server.cluster.ClusterManagementService", "GetClusterMetadata", {});
    const hosts = Object.values(cluster.urls()).map(([url]) => url!.replace("http://", ""));
    assert.deepEqual(metadata.nodes.map(({ address }) => address).toSorted(), hosts.toSorted());

    const before = cluster.urls();
    const stopped = NAMES.find((name) => name !== cluster.leader().name)!;
    await cluster.stop(stopped);
    const queried = NAMES.find((name) => name !== stopped)!;
    assert.deepEqual(await listClientUrls(queried, true), before);
    await cluster.open(stopped);
    await cluster.waitForUrls(cluster.engines.get(queried)!);
    assert.deepEqual(await listClientUrls(queried, true), cluster.urls());
    assert.notDeepEqual(cluster.urls(), before);

    // A second server adds its address, and withdraws it when it closes.
    const engine = cluster.engines.get(queried)!;
    const second = await serve(engine, { listen: "127.0.0.1:0", advertise: ["https://outside:443"] });
    const both = { ...cluster.urls(), [queried]: [...cluster.urls()[queried]!, "https://outside:443"] };
    await cluster.waitForUrls(cluster.engines.get(stopped)!, both);
    assert.deepEqual(await listClientUrls(queried, true), both);
    await second.close({ graceMs: 0 });
    await cluster.waitForUrls(cluster.engines.get(stopped)!);
  },
);

void test("d-engine's own clients learn the leader as soon as clients can reach it", { timeout: 60_000 }, async (context) => {
  const cluster = await ServedCluster.start(context);
  const leader = cluster.leader();
  const queried = NAMES.find((name) => name !== leader.name)!;
  const metadata = (): Promise<ProtoMessage<"d_engine.server.cluster.ClusterMembership">> =>
    cluster.client(context, queried).call("d_engine.server.cluster.ClusterManagementService", "GetClusterMetadata", {});
  // Simulate cluster startup, when the leader has not yet published its client URLs.
  await cluster.servers.get(leader.name)!.close({ graceMs: 0 });
  internalsOf(leader)!.addresses.add([]);
  const urls = { ...cluster.urls(), [leader.name]: [] };
  await cluster.waitForUrls(cluster.engines.get(queried)!, urls);
  const before = await metadata();
  const ownAddress = cluster.servers.get(queried)!.addresses[0]!;
  assert.equal(before.current_leader_id, undefined);
  assert.deepEqual([before.nodes.length, before.nodes.filter(({ address }) => address === "").length], [3, 1]);
  assert.ok(before.nodes.some(({ address }) => address === ownAddress));

  cluster.servers.set(leader.name, await serve(leader, { listen: "127.0.0.1:0" }));
  await cluster.waitForUrls(cluster.engines.get(queried)!);
  const after = await metadata();
  const leaderNode = after.nodes.find(({ id }) => id === after.current_leader_id);
  assert.equal(leaderNode?.address, cluster.servers.get(leader.name)!.addresses[0]);
});

void test("metrics show each peer connection, its traffic and its round-trip time", { timeout: 60_000 }, async (context) => {
  const cluster = await ServedCluster.start(context);
  const leader = cluster.leader();
  const [stopped, other] = [...cluster.engines.values()].filter((engine) => engine !== leader) as [Engine, Engine];
  const hex = (engine: Engine): string => engine.memberId.replace(/^0+/, "");
  const stoppedId = hex(stopped);
  const read = async (sample: string): Promise<number> => {
    const text = await (await fetch(`http://${cluster.servers.get(leader.name)!.addresses[0]!}/metrics`)).text();
    const line = text.split("\n").find((candidate) => candidate.startsWith(`${sample} `));
    assert.ok(line !== undefined, `${sample} is missing`);
    return Number(line.split(" ").at(-1));
  };
  const until = async (sample: string, predicate: (value: number) => boolean): Promise<void> => {
    while (!predicate(await read(sample))) await setTimeout(100);
  };
  for (const member of [stoppedId, hex(other)]) {
    await until(`etcd_network_active_peers{Local="${hex(leader)}",Remote="${member}"}`, (value) => value === 1);
    await until(`etcd_network_peer_round_trip_time_seconds_count{To="${member}"}`, (value) => value > 0);
    assert.ok((await read(`etcd_network_peer_sent_bytes_total{To="${member}"}`)) > 0);
    assert.ok((await read(`etcd_network_peer_received_bytes_total{From="${member}"}`)) > 0);
  }
  const failures = `etcd_network_peer_sent_failures_total{To="${stoppedId}"}`;
  const before = await read(failures);
  await cluster.stop(stopped.name);
  await until(`etcd_network_active_peers{Local="${hex(leader)}",Remote="${stoppedId}"}`, (value) => value === 0);
  // etcd's alert for down members needs more than one failure per 100 seconds.
  await until(failures, (value) => value > before + 3);
});

void test(
  "MoveLeader transfers leadership when sent to the leader, and fails with etcd's errors",
  { timeout: 60_000 },
  async (context) => {
    const cluster = await ServedCluster.start(context);
    const [oldLeader] = [cluster.leader()];
    const [target, third] = [...cluster.engines.values()].filter((engine) => engine !== oldLeader) as [Engine, Engine];
    const move = (name: string, targetID: string): Promise<object> =>
      cluster.client(context, name).call("etcdserverpb.Maintenance", "MoveLeader", { targetID });
    await assert.rejects(move(third.name, target.memberId), { code: 9, message: "etcdserver: not leader" });
    await assert.rejects(move(oldLeader.name, "00000000000000ff"), { code: 9, message: "etcdserver: bad leader transferee" });
    await move(oldLeader.name, oldLeader.memberId);
    assert.ok(oldLeader.isLeader());
    await move(oldLeader.name, target.memberId);
    assert.equal(oldLeader.leader()?.id, target.memberId);
    await oldLeader.put("k", "v");

    // Any member's engine can transfer leadership.
    await third.cluster.moveLeader(third.memberId);
    assert.ok(third.isLeader());
    await oldLeader.cluster.moveLeader();
    assert.notEqual(oldLeader.leader()?.id, third.memberId);
    await assert.rejects(oldLeader.cluster.moveLeader("00000000000000ff"), { code: "REJECTED" });
  },
);

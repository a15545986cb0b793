/** Tests what three served members report about each other, and leadership transfer. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { ProtoMessage } from "../api/schema/messages.ts";
import { internalsOf } from "../client/opening/engine-internals.ts";
import { Engine } from "../index.ts";
import { serve } from "./serve.ts";
import { NAMES, Served } from "./test/served-members.ts";

void test(
  "every member lists all members' URLs, including a stopped one and one with a new address",
  { timeout: 60_000 },
  async (context) => {
    const served = await Served.start(context);
    await Promise.all([...served.engines.values()].map((engine) => served.known(engine)));
    const listed = async (name: string, linearizable: boolean): Promise<Readonly<Record<string, readonly string[]>>> => {
      const { members } = await served.client(context, name).call("etcdserverpb.Cluster", "MemberList", { linearizable });
      return Object.fromEntries(members.map(({ name: of, clientURLs }) => [of, clientURLs]).toSorted());
    };
    for (const name of NAMES) {
      for (const linearizable of [true, false]) assert.deepEqual(await listed(name, linearizable), served.urls());
      const leader = served.engines.get(name)!.leader();
      assert.deepEqual(leader?.clientAddresses, served.urls()[served.leader().name]);
    }
    const metadata = await served
      .client(context, "n1")
      .call("d_engine.server.cluster.ClusterManagementService", "GetClusterMetadata", {});
    const hosts = Object.values(served.urls()).map(([url]) => url!.replace("http://", ""));
    assert.deepEqual(metadata.nodes.map(({ address }) => address).toSorted(), hosts.toSorted());

    const before = served.urls();
    const away = NAMES.find((name) => name !== served.leader().name)!;
    await served.stop(away);
    const asked = NAMES.find((name) => name !== away)!;
    assert.deepEqual(await listed(asked, true), before);
    await served.open(away);
    await served.known(served.engines.get(asked)!);
    assert.deepEqual(await listed(asked, true), served.urls());
    assert.notDeepEqual(served.urls(), before);

    // A second server adds its address, and withdraws it when it closes.
    const engine = served.engines.get(asked)!;
    const second = await serve(engine, { listen: "127.0.0.1:0", advertise: ["https://outside:443"] });
    const both = { ...served.urls(), [asked]: [...served.urls()[asked]!, "https://outside:443"] };
    await served.known(served.engines.get(away)!, both);
    assert.deepEqual(await listed(asked, true), both);
    await second.close({ timeoutMs: 0 });
    await served.known(served.engines.get(away)!);
  },
);

void test("d-engine's own clients learn the leader as soon as clients can reach it", { timeout: 60_000 }, async (context) => {
  const served = await Served.start(context);
  const leader = served.leader();
  const asked = NAMES.find((name) => name !== leader.name)!;
  const metadata = (): Promise<ProtoMessage<"d_engine.server.cluster.ClusterMembership">> =>
    served.client(context, asked).call("d_engine.server.cluster.ClusterManagementService", "GetClusterMetadata", {});
  // Simulate cluster startup, when the leader has not yet published its client URLs.
  await served.servers.get(leader.name)!.close({ timeoutMs: 0 });
  internalsOf(leader)!.addresses.add([]);
  const urls = { ...served.urls(), [leader.name]: [] };
  await served.known(served.engines.get(asked)!, urls);
  const before = await metadata();
  const ownAddress = served.servers.get(asked)!.addresses[0]!;
  assert.equal(before.current_leader_id, undefined);
  assert.deepEqual([before.nodes.length, before.nodes.filter(({ address }) => address === "").length], [3, 1]);
  assert.ok(before.nodes.some(({ address }) => address === ownAddress));

  served.servers.set(leader.name, await serve(leader, { listen: "127.0.0.1:0" }));
  await served.known(served.engines.get(asked)!);
  const after = await metadata();
  const leading = after.nodes.find(({ id }) => id === after.current_leader_id);
  assert.equal(leading?.address, served.servers.get(leader.name)!.addresses[0]);
});

void test("metrics show each peer connection, its traffic and its round-trip time", { timeout: 60_000 }, async (context) => {
  const served = await Served.start(context);
  const leader = served.leader();
  const [away, other] = [...served.engines.values()].filter((engine) => engine !== leader) as [Engine, Engine];
  const hex = (engine: Engine): string => engine.memberId.replace(/^0+/, "");
  const gone = hex(away);
  const read = async (sample: string): Promise<number> => {
    const text = await (await fetch(`http://${served.servers.get(leader.name)!.addresses[0]!}/metrics`)).text();
    const line = text.split("\n").find((each) => each.startsWith(`${sample} `));
    assert.ok(line !== undefined, `${sample} is missing`);
    return Number(line.split(" ").at(-1));
  };
  const until = async (sample: string, holds: (value: number) => boolean): Promise<void> => {
    while (!holds(await read(sample))) await setTimeout(100);
  };
  for (const member of [gone, hex(other)]) {
    await until(`etcd_network_active_peers{Local="${hex(leader)}",Remote="${member}"}`, (value) => value === 1);
    await until(`etcd_network_peer_round_trip_time_seconds_count{To="${member}"}`, (value) => value > 0);
    assert.ok((await read(`etcd_network_peer_sent_bytes_total{To="${member}"}`)) > 0);
    assert.ok((await read(`etcd_network_peer_received_bytes_total{From="${member}"}`)) > 0);
  }
  const failures = `etcd_network_peer_sent_failures_total{To="${gone}"}`;
  const before = await read(failures);
  await served.stop(away.name);
  await until(`etcd_network_active_peers{Local="${hex(leader)}",Remote="${gone}"}`, (value) => value === 0);
  // etcd's alert for down members needs more than one failure per 100 seconds.
  await until(failures, (value) => value > before + 3);
});

void test(
  "MoveLeader transfers leadership when sent to the leader, and fails with etcd's errors",
  { timeout: 60_000 },
  async (context) => {
    const served = await Served.start(context);
    const [old] = [served.leader()];
    const [target, third] = [...served.engines.values()].filter((engine) => engine !== old) as [Engine, Engine];
    const move = (name: string, targetID: string): Promise<object> =>
      served.client(context, name).call("etcdserverpb.Maintenance", "MoveLeader", { targetID });
    await assert.rejects(move(third.name, target.memberId), { code: 9, message: "etcdserver: not leader" });
    await assert.rejects(move(old.name, "00000000000000ff"), { code: 9, message: "etcdserver: bad leader transferee" });
    await move(old.name, old.memberId);
    assert.ok(old.isLeader());
    await move(old.name, target.memberId);
    assert.equal(old.leader()?.id, target.memberId);
    await old.put("k", "v");

    // Any member's engine can transfer leadership.
    await third.cluster.moveLeader(third.memberId);
    assert.ok(third.isLeader());
    await old.cluster.moveLeader();
    assert.notEqual(old.leader()?.id, third.memberId);
    await assert.rejects(old.cluster.moveLeader("00000000000000ff"), { code: "REFUSED" });
  },
);

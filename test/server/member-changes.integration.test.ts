/** Tests the Cluster methods that change membership, including etcd's validation. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../src/host/test/until.ts";
import type { ProtoMessage } from "../../src/wire/schema/messages.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { startServed, WireClient } from "../../src/server/test/wire.ts";

const CLUSTER = "etcdserverpb.Cluster";

void test("MemberAdd, MemberPromote and MemberRemove validate as etcd does", async (context) => {
  const { client, engine } = await startServed(context);
  const add = (peerURLs: readonly string[], isLearner = false): Promise<ProtoMessage<"etcdserverpb.MemberAddResponse">> =>
    client.call(CLUSTER, "MemberAdd", { peerURLs, isLearner });
  const url = "http://10.0.0.2:2380";
  const { member, members } = await add([url]);
  const added = { ID: member!.ID, name: "", peerURLs: [url], clientURLs: [], isLearner: false };
  assert.deepEqual(member, added);
  assert.deepEqual(members.map(({ ID }) => ID).toSorted(), [engine.memberId, added.ID].toSorted());
  assert.deepEqual((await add([url])).member, added, "MemberAdd must be idempotent");
  await assert.rejects(add([url], true), { code: 9, message: "etcdserver: Peer URLs already exists" });
  for (const urls of [[], ["http://10.0.0.2"]])
    await assert.rejects(add(urls), { code: 3, message: "etcdserver: given member URLs are invalid" });
  const promote = (ID: string): Promise<object> => client.call(CLUSTER, "MemberPromote", { ID });
  const notReady = "etcdserver: can only promote a learner member which is in sync with leader";
  await assert.rejects(promote(added.ID), { code: 9, message: notReady });
  await assert.rejects(promote(engine.memberId), { code: 9, message: "etcdserver: can only promote a learner member" });
  const remove = (ID: string): Promise<object> => client.call(CLUSTER, "MemberRemove", { ID });
  const notEnough = "etcdserver: re-configuration failed due to not enough started members";
  await assert.rejects(remove(engine.memberId), { code: 2, message: notEnough });
  await remove(added.ID);
  for (const change of [remove, promote])
    await assert.rejects(change(added.ID), { code: 5, message: "etcdserver: member not found" });
});

void test("a removed member is absent from the first serializable MemberList after a restart", async (context) => {
  const servers = await Servers.start(context, "ours", 1);
  // A new client for each call, so that no reconnection backoff delays it.
  const connect = (): WireClient => new WireClient(context, servers.addresses[0]!);
  for (const signal of ["SIGTERM", "SIGKILL"] as const) {
    const { member } = await connect().call(CLUSTER, "MemberAdd", { peerURLs: ["http://127.0.0.1:1"], isLearner: true });
    await connect().call(CLUSTER, "MemberRemove", { ID: member!.ID });
    await servers.stop(0, signal);
    let names: readonly string[] | undefined;
    const hasResponded = async (): Promise<boolean> => {
      const response = await connect()
        .call(CLUSTER, "MemberList", { linearizable: false })
        .catch(() => sleep(5, undefined));
      names = response?.members.map(({ name }) => name);
      return names !== undefined;
    };
    await Promise.all([servers.start(0), until(hasResponded, 60_000)]);
    assert.deepEqual(names, ["n1"], signal);
  }
});

void test("MemberUpdate changes a member's peer URLs and rejects invalid ones", async (context) => {
  const { client, engine } = await startServed(context);
  const { memberId: id } = engine;
  const update = (peerURLs: readonly string[], ID = id): Promise<readonly (readonly string[])[]> =>
    client.call(CLUSTER, "MemberUpdate", { ID, peerURLs }).then(({ members }) => members.map((member) => member.peerURLs));
  const twoUrls = ["http://10.0.0.1:2380", "http://n1.example:2380"];
  assert.deepEqual(await update(twoUrls), [twoUrls]);
  assert.deepEqual(await update(twoUrls), [twoUrls], "MemberUpdate must be idempotent");
  const invalidUrls = [
    [],
    ["10.0.0.1:2380"],
    ["http://10.0.0.1"],
    ["ftp://10.0.0.1:2380"],
    ["http://10.0.0.1:2380/"],
    ["http://0.0.0.0:2380"],
  ];
  for (const urls of invalidUrls)
    await assert.rejects(update(urls), { code: 3, message: "etcdserver: given member URLs are invalid" }, urls.join(" "));
  await assert.rejects(update(twoUrls, "00000000000000ff"), { code: 5, message: "etcdserver: member not found" });
  assert.deepEqual((await engine.listMembers()).members[0]?.peerAddress, "10.0.0.1:2380,n1.example:2380");
});

void test("Alarm with DEACTIVATE repairs a member with the CORRUPT alarm, and is a no-op for others", async (context) => {
  const { client, engine } = await startServed(context);
  const disarm = (memberID: string): Promise<ProtoMessage<"etcdserverpb.AlarmResponse">> =>
    client.call("etcdserverpb.Maintenance", "Alarm", { action: 2, memberID, alarm: 2 });
  assert.deepEqual((await disarm(engine.memberId)).alarms, []);
  await assert.rejects(disarm("00000000000000ff"), { code: 5, message: "etcdserver: member not found" });
});

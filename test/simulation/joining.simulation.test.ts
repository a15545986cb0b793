/** Tests what members log while they wait for their cluster, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { LogRecord } from "../../src/client/settings.ts";
import { FEATURE_LEVEL } from "../../src/core/feature-levels.ts";
import type { MemberRecord } from "../../src/core/raft/configuration.ts";
import { decodeJoinResponse, encodeJoinRequest } from "../../src/node/frames/join-frames.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { SimMachine, SimProcess } from "../../src/testing/simulated/sim-process.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

test("a member logs which peers it is waiting for every five seconds until the cluster is bootstrapped", async () => {
  const records: LogRecord[] = [];
  const cluster = new ObservedCluster({ seed: 1, nodes: 3, engine: { log: (record) => records.push(record) } });
  const waits = (): readonly string[] =>
    records
      .filter(({ message }) => message.startsWith("waiting for all initial members"))
      .map(({ fields }) => String(fields["waitsFor"]));
  const [n1, n2, n3] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
  cluster.start(n2);
  await cluster.scheduler.advance(11_000);
  assert.deepEqual(
    waits(),
    Array.from({ length: 2 }, () => "n1 at n1:7000: no answer, n3 at n3:7000: no answer"),
  );
  assert.equal(records.find(({ message }) => message.startsWith("waiting"))?.level, "info");
  cluster.start(n1);
  await cluster.scheduler.advance(6_000);
  // Now n1 and n2 both wait only for n3.
  assert.deepEqual(new Set(waits().slice(2)), new Set(["n3 at n3:7000: no answer"]));
  cluster.start(n3);
  await cluster.scheduler.advance(6_000);
  for (const { engine } of cluster.nodes) assert.equal(engine?.state.kind, "ready");
  const before = waits().length;
  await cluster.scheduler.advance(20_000);
  assert.equal(waits().length, before);
});

/** Returns a function that requests to join but never connects. It resolves with the kind of response. */
function openUnknownPeer({ scheduler, network }: FaultyCluster) {
  const peerProcess = new SimProcess(new SimMachine({ name: "gone", scheduler }));
  const noop = (): void => {};
  const events = {
    admit: () => "gone",
    onFrame: noop,
    onUp: noop,
    onDown: noop,
    onRejected: noop,
    onRequest: () => undefined,
  };
  const transport = network.open({
    process: peerProcess,
    address: "gone:1",
    hello: () => assert.fail("an unknown peer sends no hello"),
    events,
  });
  return async (target: FaultyNode, record: MemberRecord, lost: readonly string[]): Promise<string | undefined> => {
    const request = encodeJoinRequest({ record, replaces: true, lost, featureLevel: FEATURE_LEVEL });
    let kind: string | undefined;
    transport.sendRequest!(`${target.name}:7000`, request).then((response) => (kind = decodeJoinResponse(response)?.kind), noop);
    await scheduler.advance(1_000);
    return kind;
  };
}

test("a late request from a dead node does not displace its successor", async () => {
  const cluster = new ObservedCluster({ seed: 1, nodes: 3, engine: { ifWiped: "replace" } });
  const { scheduler } = cluster;
  const [n1, n2, n3] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
  for (const node of cluster.nodes) cluster.start(node);
  await scheduler.advance(5_000);
  const leader = (): FaultyNode => cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  const members = (): readonly MemberRecord[] => cluster.inspect(leader())!.raft!.configuration.members;
  const n3Incarnations = (): readonly string[] =>
    members().flatMap(({ name, incarnation }) => (name === "n3" ? [incarnation] : []));

  // A node with the same name requested to replace the first disk, and has since died.
  const requestJoin = openUnknownPeer(cluster);
  const ids = { id: "00000000000000aa", incarnation: "00000000000000bb" };
  const record = { ...ids, name: "n3", peerAddress: "n3:7000", clientAddresses: [], promotable: true };
  const sendLateRequest = (lost: readonly string[]): Promise<string | undefined> => requestJoin(leader(), record, lost);

  const first = n3Incarnations();
  cluster.crash(n3);
  cluster.wipe(n3);
  cluster.start(n3);
  await scheduler.advance(20_000);
  assert.equal(n3.engine?.state.kind, "ready");
  const second = n3Incarnations();
  assert.notDeepEqual(second, first);
  cluster.kill(n3);
  await scheduler.advance(5_000);
  assert.ok([n1, n2].includes(leader()));
  assert.equal(await sendLateRequest(first), "lost");
  assert.equal(await sendLateRequest([]), "lost");
  assert.deepEqual(n3Incarnations(), second);
  // The same request is honored if it names the disk that the cluster knows.
  assert.equal(await sendLateRequest(second), "wait");
  assert.deepEqual(new Set(n3Incarnations()), new Set([...second, "00000000000000bb"]));
});

test("a newly joined member's address is taken even though the member does not respond yet", async () => {
  const cluster = new ObservedCluster({ seed: 1, nodes: 3 });
  const { scheduler } = cluster;
  for (const node of cluster.nodes) cluster.start(node);
  await scheduler.advance(5_000);
  const leader = cluster.nodes.find(({ engine }) => engine?.isLeader() === true)!;
  const requestJoin = openUnknownPeer(cluster);
  const join = (id: string): Promise<string | undefined> =>
    requestJoin(leader, { id, incarnation: id, name: id, peerAddress: "slow:7000", clientAddresses: [], promotable: true }, []);
  assert.equal(await join("00000000000000aa"), "wait");
  await scheduler.advance(3_000);
  assert.equal(await join("00000000000000bb"), "rejected");
  await scheduler.advance(10_000);
  assert.equal(await join("00000000000000bb"), "wait", "a member that never connects loses its address");
});

for (const joiners of [0, 2]) {
  const origin = joiners === 0 ? "were initial members" : "joined later";
  test(`if a majority of disks is lost, all members report it and what to do, if they ${origin}`, async () => {
    const warnings = new Map<string, string>();
    const cluster = new ObservedCluster({
      seed: 1,
      nodes: 3,
      joiners,
      engine: { ifWiped: "replace", log: ({ fields }) => recordWarning(fields) },
    });
    const recordWarning = (fields: LogRecord["fields"]): void => {
      const text = Object.values(fields).find((value) => String(value).includes("the disks of n2, n3 are lost"));
      if (text !== undefined) warnings.set(String(fields["name"]), String(text));
    };
    const [n1, ...others] = cluster.nodes as [FaultyNode, FaultyNode, FaultyNode];
    cluster.start(n1);
    await cluster.scheduler.advance(joiners === 0 ? 0 : 5_000);
    for (const node of others) cluster.start(node);
    await cluster.scheduler.advance(10_000);
    for (const { engine } of cluster.nodes) assert.equal(engine?.state.kind, "ready");
    assert.equal(cluster.inspect(n1)!.raft!.configuration.incoming.length, 3);
    for (const node of others) {
      cluster.crash(node);
      cluster.wipe(node);
    }
    await cluster.scheduler.advance(5_000);
    assert.equal(warnings.size, 0, "their disks may still exist");
    for (const node of others) cluster.start(node);
    await cluster.scheduler.advance(30_000);
    assert.deepEqual([...warnings.keys()].toSorted(), ["n1", "n2", "n3"]);
    for (const text of warnings.values())
      assert.match(text, /start a new cluster from the most up-to-date remaining disk \(`d-engine recover`\) or from a backup/);
  });
}

test("a learner that does not catch up is reported once, and stays removed after its removal", async () => {
  const warnings: string[] = [];
  const log = ({ message, fields }: LogRecord): void => {
    if (message === "learner is not catching up") warnings.push(String(fields["learner"]));
  };
  const cluster = new ObservedCluster({ seed: 1, nodes: 2, joiners: 1, engine: { log } });
  const { scheduler } = cluster;
  const [voter, learner] = cluster.nodes as [FaultyNode, FaultyNode];
  const settle = async <T>(call: Promise<T>, ms = 1_000): Promise<T> => (await Promise.all([call, scheduler.advance(ms)]))[0];
  for (const node of cluster.nodes) cluster.start(node);
  await scheduler.advance(130_000);
  assert.deepEqual(warnings, []);
  const { memberId } = learner.engine!;
  cluster.kill(learner);
  await settle(voter.engine!.put("k", "v"), 250_000);
  assert.deepEqual(warnings, ["n2"]);
  assert.ok((await settle(voter.engine!.maintenance.status())).warnings.includes("learner n2 is not catching up"));

  await settle(voter.engine!.cluster.remove(memberId));
  // The second time, no member is available to notify the node.
  for (const stopped of [[learner, voter], []]) {
    cluster.start(learner);
    await scheduler.advance(10_000);
    assert.equal(learner.engine?.state.kind, "removed");
    for (const node of stopped) cluster.kill(node);
  }
});

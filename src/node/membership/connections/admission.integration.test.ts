/** Tests which peers a member talks to and what it accepts from them, with real connections and disks. */
import { rmSync } from "node:fs";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { FEATURE_LEVEL } from "../../../core/feature-levels.ts";
import { ENTRY_HEADER_BYTES, sealEntry } from "../../../core/raft/entry.ts";
import { encodeRaftMessage } from "../../../transport/message-codec.ts";
import { eventually, TestMember } from "../../../transport/test/test-member.ts";
import { encodeSnapshotBegin, PEER_PROTOCOL } from "../../frames/peer-frames.ts";
import { LocalCluster } from "../../test/local-cluster.ts";

const NAMES = ["n1", "n2", "n3"];
const TEST_OPTIONS = { timeout: 60_000 };

test("a member connects to a new member that it learns of only through a snapshot", TEST_OPTIONS, async (t) => {
  const cluster = await LocalCluster.create(NAMES, {
    electionTimeoutMs: 1_000,
    minSnapshotLogBytes: 1 << 16,
    logSegmentBytes: 1 << 16,
  });
  t.after(() => cluster.destroy());
  await Promise.all((await cluster.openAll()).map((engine) => engine.waitReady()));
  const n1 = cluster.engines.get("n1")!;
  await n1.cluster.moveLeader(n1.memberId);
  // Make n1 the sole voter for a while, so that it can replace n2 while n3 is down.
  for (const name of ["n2", "n3"]) {
    await n1.cluster.demote(cluster.engines.get(name)!.memberId);
    await cluster.close(name);
  }
  rmSync(cluster.dataDir("n2"), { recursive: true });
  const n2 = await cluster.open("n2", { bootstrap: undefined, join: [cluster.bootstrap["n1"]!], ifWiped: "replace" });
  await n2.waitReady();
  const raft = cluster.internals("n1").raft!;
  await eventually(() => raft.progressOf(n2.memberId)?.matchIndex === raft.lastIndex);
  await n1.cluster.promote(n2.memberId);
  while (raft.termAt(raft.configurationIndex) !== undefined) await n1.put("k", "v".repeat(20_000));
  const n3 = await cluster.open("n3");
  // This write precedes the snapshot's arrival and must not fail because of it.
  await n3.put("k", "through n1");
  await n1.cluster.moveLeader(n2.memberId);
  await n3.put("k", "through n2", { timeoutMs: 10_000 });
});

test(
  "a single peer cannot stop a member by sending an entry or snapshot of an unknown feature level",
  TEST_OPTIONS,
  async (t) => {
    const cluster = await LocalCluster.create(NAMES);
    t.after(() => cluster.destroy());
    const logged: string[] = [];
    const open = (name: string) =>
      cluster.open(name, {
        peer: { listen: cluster.bootstrap[name]!, insecure: true },
        log: ({ message }) => logged.push(message),
      });
    const engines = await Promise.all(NAMES.map(open));
    await Promise.all(engines.map((engine) => engine.waitReady()));
    const { configuration } = cluster.internals("n3").raft!;
    const [n1, n2, n3] = NAMES.map((name) => configuration.members.find((member) => member.name === name)!);
    await cluster.close("n3");
    const featureLevel = FEATURE_LEVEL + 1;
    const hello = { clusterId: engines[0]!.clusterId, memberId: n3!.id, incarnation: n3!.incarnation, featureLevel };
    const peer = await new TestMember(3, { ...hello, maxProtocol: PEER_PROTOCOL }).open();
    t.after(() => peer.transport.close());
    peer.transport.setPeers([n1!, n2!].map(({ id, peerAddress }) => ({ id, address: peerAddress })));
    await Promise.all([n1!, n2!].map(({ id }) => peer.waitForReport(`up ${id}`)));

    const entries = [
      sealEntry(new Uint8Array(ENTRY_HEADER_BYTES), { index: 2, term: 1, clockMs: 0, kind: "empty", featureLevel }),
    ];
    const append = { from: peer.id, to: n1!.id, term: 1, prevLogIndex: 1, prevLogTerm: 1, commitIndex: 1, entries };
    peer.transport.send(n1!.id, "bulk", encodeRaftMessage({ kind: "AppendEntries", ...append }));
    const meta = { lastIncludedIndex: 99, lastIncludedTerm: 1, clockMs: 0, configuration: { ...configuration, featureLevel } };
    peer.transport.send(n2!.id, "bulk", encodeSnapshotBegin({ term: 1, transfer: 1, storedBytes: 0, meta }));
    await sleep(200);
    for (const engine of cluster.engines.values()) await engine.put("k", "v");
    await eventually(() => logged.filter((message) => message.includes("unsupported feature level")).length === 2);
  },
);

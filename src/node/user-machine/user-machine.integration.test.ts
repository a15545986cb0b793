/**
 * Tests user state machines in real nodes that snapshot often: what is restored, and what happens
 * if taking or restoring a snapshot fails.
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { openEmbeddedRaftNode, resolveRaftOptions, type EmbeddedRaftNode } from "../../engine/raft-node/open-raft-node.ts";
import type { LogRecord } from "../../client/settings.ts";
import type { RaftNodeOptions } from "../../engine/raft-node/raft-node.ts";
import { EngineError } from "../../errors.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { openInlineNode } from "../threads/inline-port.ts";
import { createInlineEnvironment } from "../real-environment.ts";
import { LocalCluster } from "../test/local-cluster.ts";
import { RecordingMachine, type RecordingMachineOptions } from "./test/recording-machine.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const directory = temporaryDirectory();

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

interface OpenedNode {
  readonly node: EmbeddedRaftNode;
  readonly machine: RecordingMachine;
  readonly logRecords: readonly LogRecord[];
}

/** Opens a node that takes a snapshot whenever the log since the last one exceeds `minSnapshotLogBytes`. */
async function open(
  dataDir: string,
  options: RecordingMachineOptions = {},
  minSnapshotLogBytes = 4 << 10,
  peers: Partial<RaftNodeOptions> = {},
): Promise<OpenedNode> {
  const machine = new RecordingMachine(options);
  const logRecords: LogRecord[] = [];
  const resolved = resolveRaftOptions({
    dataDir: join(directory, dataDir),
    ...peers,
    thread: "inline",
    stateMachine: () => machine,
    log: (record) => logRecords.push(record),
  });
  const nodeOptions = { ...resolved.node, minSnapshotLogBytes, logSegmentBytes: 8 << 10 };
  const environment = createInlineEnvironment(nodeOptions, resolved.openMachine);
  const node = await openEmbeddedRaftNode(await openInlineNode(environment, nodeOptions), createNodeClock(), resolved.settings);
  return { node, machine, logRecords };
}

async function fill(node: EmbeddedRaftNode, count: number): Promise<void> {
  // Propose sequentially so that each command gets its own entry.
  for (let i = 0; i < count; i++) await node.propose(bytes(`${i} ${"x".repeat(100)}`));
}

for (const isAsync of [false, true]) {
  test(`a reopened node restores its state machine from a snapshot ${isAsync ? "of async chunks" : "of chunks"} and applies the rest`, async () => {
    const dataDir = `restored ${isAsync}`;
    const first = await open(dataDir, { isAsync });
    await fill(first.node, 200);
    await first.node.close();
    const second = await open(dataDir);
    await second.node.waitReady();
    await second.node.read(bytes("count"));
    assert.equal(second.machine.restoreCount, 1);
    assert.deepEqual(second.machine.texts, first.machine.texts);
    assert.equal(second.machine.texts.length, 200);
    await second.node.close();
  });
}

for (const restore of ["throws", "stops early"] as const) {
  test(`a node fails to open, naming the snapshot, if its state machine's restore ${restore}`, async () => {
    const dataDir = `restore ${restore}`;
    const first = await open(dataDir);
    await fill(first.node, 200);
    await first.node.close();
    await assert.rejects(open(dataDir, { restore }), (error) => {
      assert.ok(EngineError.is(error, "INTERNAL"), String(error));
      assert.match(error.details.invariant, /the state machine .* the snapshot at \d+/);
      if (restore === "throws") assert.match(error.message, /will not restore/);
      return true;
    });
    // The failed open left the directory unchanged and unlocked.
    const reopened = await open(dataDir);
    assert.equal(reopened.machine.texts.length > 0, true);
    await reopened.node.close();
  });
}

for (const snapshot of ["throws", "throws later", "gives text"] as const) {
  test(`a node keeps its log and logs an error if its state machine's snapshot ${snapshot}`, async () => {
    const dataDir = `snapshot ${snapshot}`;
    const first = await open(dataDir, { snapshot });
    await fill(first.node, 200);
    assert.equal(first.node.state.kind, "ready");
    const errors = first.logRecords.filter(({ message }) => message === "failed to snapshot the state machine");
    assert.equal(errors.length, 1, "the error is logged once, and the snapshot is not repeated at once");
    assert.equal(errors[0]?.level, "error");
    await first.node.close();
    const second = await open(dataDir);
    await second.node.read(bytes("count"));
    assert.equal(second.machine.restoreCount, 0);
    assert.equal(second.machine.texts.length, 200);
    await second.node.close();
  });
}

test("the commands of a large entry are applied in small groups, and their results are returned together", async () => {
  const { node, machine } = await open("pieces", {}, 1 << 30);
  const sizes: number[] = [];
  const apply = machine.apply.bind(machine);
  machine.apply = (commands) => {
    sizes.push(commands.length);
    return apply(commands);
  };
  await Promise.all(Array.from({ length: 1_000 }, (_, i) => node.propose(bytes(String(i)))));
  assert.ok(Math.max(...sizes) <= 256, `largest batch: ${Math.max(...sizes)} commands`);
  assert.equal(machine.texts.length, 1_000);
  await node.close();
});

test("over real connections, all members apply the same commands even if a state machine mutates them or a member lags", async () => {
  const cluster = await LocalCluster.create(["n1", "n2", "n3"]);
  const { bootstrap } = cluster;
  const openMember = (name: string): Promise<OpenedNode> =>
    open(`cluster ${name}`, {}, 4 << 10, {
      name,
      bootstrap,
      peer: { listen: bootstrap[name]! },
      electionTimeoutMs: 300,
      heartbeatMs: 30,
    });
  const opened = await Promise.all(Object.keys(bootstrap).map(openMember));
  const [n1, n2, n3] = opened as [OpenedNode, OpenedNode, OpenedNode];
  try {
    await Promise.all(opened.map(({ node }) => node.waitReady({ timeoutMs: 30_000 })));
    const results = await Promise.all(opened.map(({ node }, index) => node.propose(bytes(`from ${index}`))));
    assert.equal(
      new Set(results.map(({ result }) => (JSON.parse(Buffer.from(result).toString()) as { count: number }).count)).size,
      3,
    );
    await n3.node.close();
    await fill(n1.node, 300);
    const restarted = await openMember("n3");
    opened[2] = restarted;
    assert.equal(Buffer.from(await restarted.node.read(bytes("count"), { timeoutMs: 30_000 })).toString(), "303");
    await n2.node.read(bytes("count"));
    assert.equal(restarted.machine.restoreCount >= 1, true, "the member must catch up from a snapshot");
    assert.deepEqual(restarted.machine.texts, n1.machine.texts);
    assert.deepEqual(n2.machine.texts, n1.machine.texts);
    // The logs must still hold the commands as proposed, even though each state machine overwrites
    // its copies.
    await Promise.all(opened.map(({ node }) => node.close()));
    const reopened = await Promise.all(Object.keys(bootstrap).map(openMember));
    opened.splice(0, 3, ...reopened);
    await Promise.all(reopened.map(({ node }) => node.read(bytes("count"), { timeoutMs: 30_000 })));
    for (const { machine } of reopened) assert.deepEqual(machine.texts, n1.machine.texts);
  } finally {
    await Promise.all(opened.map(({ node }) => node.close()));
    await cluster.destroy();
  }
});

test("after a restart without a quorum, only a query that accepts any staleness is served", async (context) => {
  const cluster = await LocalCluster.create(["n1", "n2"]);
  context.after(() => cluster.destroy());
  const { bootstrap } = cluster;
  const start = async (name: string): Promise<EmbeddedRaftNode> => {
    const peers = { name, bootstrap, peer: { listen: bootstrap[name]! }, electionTimeoutMs: 300, heartbeatMs: 30 };
    const { node } = await open(`stale ${name}`, {}, 4 << 10, peers);
    context.after(() => node.close());
    return node;
  };
  const nodes = await Promise.all(["n1", "n2"].map(start));
  await nodes[0]!.propose(bytes("x"), { timeoutMs: 30_000 });
  await Promise.all(nodes.map((node) => node.close()));
  const soleNode = await start("n1");
  await assert.rejects(soleNode.read(bytes("count"), { consistency: "eventual", timeoutMs: 50 }), /has not caught up/);
  await soleNode.read(bytes("count"), { consistency: "eventual", maxStalenessMs: Infinity });
});

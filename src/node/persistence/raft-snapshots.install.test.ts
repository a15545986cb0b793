import { readSnapshot } from "../../core/kv/snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { resolveOptions } from "../../options/resolve-options.ts";
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, writeBatchHeader } from "../../core/batch.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { entryPayload, sealEntry, type Entry } from "../../core/raft/entry.ts";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import type { Message, SnapshotMeta } from "../../core/raft/message.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { createMemoryStorage } from "../../storage/memory-storage.ts";
import { encodeRaftMessage } from "../../transport/message-codec.ts";
import type { Hello, TransportEvents } from "../../transport/transport.ts";
import type { Environment, NodeInternals } from "../context/environment.ts";
import { createInitialBase } from "../membership/identity/initial-base.ts";
import { Node } from "../node.ts";
import { decodeBootstrapRequest, encodeBootstrapResponse } from "../frames/bootstrap-frames.ts";
import { decodeSnapshotAck, encodeSnapshotBegin, encodeSnapshotChunk, FRAME_SNAPSHOT_ACK } from "../frames/peer-frames.ts";

const bootstrap = { n1: "127.0.0.1:1", n2: "127.0.0.1:2", n3: "127.0.0.1:3" };
const LEADER = "00000000000000a1";
const OTHER = "00000000000000a3";
const CLUSTER = "00000000000000cc";

function entryAt(index: number): Entry {
  const batch = new CommandBatch();
  batch.put(Buffer.from("key"), Buffer.from(String(index)));
  const record = batch.finish();
  writeBatchHeader(record, { origin: LEADER, bootId: 1, sequence: index, commands: 1 });
  assert.ok(record.byteLength > BATCH_PREFIX_BYTES);
  return sealEntry(record, { index, term: 2, clockMs: index, kind: "command", featureLevel: 1 });
}

/** Returns the leader's snapshot of the state after these entries. */
function snapshotBytes(entries: readonly Entry[]): Uint8Array {
  const kv = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }), applied: { index: 1, term: 1, clockMs: 0 } });
  for (const entry of entries) {
    kv.begin(
      {
        index: entry.index,
        term: entry.term,
        clockMs: entry.clockMs,
        featureLevel: 1,
        commands: entryPayload(entry).subarray(BATCH_HEADER_BYTES),
        count: 1,
      },
      false,
    );
    while (!kv.step(1_000));
  }
  const serializer = readSnapshot(kv);
  const parts: Uint8Array[] = [];
  for (let part = serializer.read(1 << 20); part !== undefined; part = serializer.read(1 << 20)) parts.push(part);
  return Buffer.concat(parts);
}

/**
 * Tests this sequence:
 *
 *   1. The follower has entries 2 to 10 but does not know that they are committed. It receives a
 *      snapshot that ends at entry 5. Its log contains that entry, so the log is kept.
 *   2. Once the snapshot is in place, the leader reports all ten entries as committed. A buggy
 *      follower would apply them to its old state.
 *   3. It would then replace the old state with the snapshot's, regressing from entry 10 to entry 5.
 */
test("installing a snapshot while the log advances never moves the state backward", async () => {
  const deferred: (() => void)[] = [];
  const sent: Uint8Array[] = [];
  let events!: TransportEvents;
  let hello!: () => Hello;
  const bootstrapMeta = (self: MemberRecord): SnapshotMeta =>
    createInitialBase([
      self,
      { ...self, id: LEADER, incarnation: LEADER, name: "n1", peerAddress: bootstrap.n1 },
      { ...self, id: OTHER, incarnation: OTHER, name: "n3", peerAddress: bootstrap.n3 },
    ]);
  let initialMeta!: SnapshotMeta;
  let inspect!: () => NodeInternals;
  let now = 1_000;
  const environment: Environment = {
    clock: {
      now: () => now,
      wallNow: () => now,
      setTimer: () => ({ cancel: () => {} }),
      defer: (run) => void deferred.push(run),
    },
    random: createNodeRandom(),
    openStorage: () => Promise.resolve(createMemoryStorage()),
    createTransport: (getHello, transportEvents) => {
      hello = getHello;
      events = transportEvents;
      return Promise.resolve({
        setPeers: () => {},
        send: (_to: string, _lane: string, frame: readonly Uint8Array[]) => {
          sent.push(Buffer.concat(frame));
          return true;
        },
        // The coordinator has proposed the cluster, which becomes active as soon as this member
        // holds it.
        sendRequest: (_address, request) => {
          const { member, holds } = decodeBootstrapRequest(request)!;
          initialMeta = bootstrapMeta(member);
          const response =
            holds === CLUSTER ? ({ kind: "active" } as const) : ({ kind: "propose", initialBase: initialMeta } as const);
          return Promise.resolve(encodeBootstrapResponse({ ...response, clusterId: CLUSTER }));
        },
        flush: () => {},
        ping: () => {},
        roundTripMs: () => 0,
        pendingBytes: () => 0,
        listening: undefined,
        close: () => Promise.resolve(),
      });
    },
    observe: (observer) => (inspect = observer),
  };
  const microtasks = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
  const settle = async (): Promise<void> => {
    for (let i = 0; i < 50; i++) {
      await microtasks();
      for (const run of deferred.splice(0)) run();
    }
  };
  const receive = (frame: readonly Uint8Array[]): void => events.onFrame(LEADER, "bulk", Buffer.concat(frame));
  const { node: options } = resolveOptions({
    dataDir: "memory:",
    name: "n2",
    bootstrap,
    peer: { listen: "127.0.0.1:2" },
    thread: "inline",
  });
  const node = await Node.open(environment, options, () => {});

  await settle();
  assert.ok(inspect().raft !== undefined, "founded");

  const entries = Array.from({ length: 9 }, (_, i) => entryAt(i + 2));
  const append: Message = {
    kind: "AppendEntries",
    from: LEADER,
    to: hello().memberId,
    term: 2,
    prevLogIndex: 1,
    prevLogTerm: 1,
    commitIndex: 1,
    entries,
  };
  receive(encodeRaftMessage(append));
  await settle();
  assert.deepEqual([inspect().raft!.lastIndex, inspect().raft!.commitIndex], [10, 1]);

  const stream = snapshotBytes(entries.slice(0, 4));
  receive(
    encodeSnapshotBegin({
      term: 2,
      transfer: 1,
      storedBytes: 0,
      meta: { ...initialMeta, lastIncludedIndex: 5, lastIncludedTerm: 2, clockMs: 5 },
    }),
  );
  await settle();
  receive(encodeSnapshotChunk({ transfer: 1, offset: 0, bytes: stream }));
  receive(encodeSnapshotChunk({ transfer: 1, offset: stream.byteLength, bytes: new Uint8Array(0) }));
  let revision = 0;
  // This iteration receives the chunk. The work that it starts runs in microtasks.
  for (const run of deferred.splice(0)) run();
  for (let iteration = 0; iteration < 50; iteration++) {
    // The message arrives before the microtasks run, so an iteration is pending when the snapshot
    // is in place.
    receive(encodeRaftMessage({ ...append, prevLogIndex: 10, prevLogTerm: 2, commitIndex: 10, entries: [] }));
    now++;
    await microtasks();
    for (const run of deferred.splice(0)) {
      run();
      assert.ok(
        inspect().machine!.revision >= revision,
        `the state went from revision ${revision} to ${inspect().machine!.revision}`,
      );
      revision = inspect().machine!.revision;
    }
  }
  assert.ok(sent.some((frame) => frame[0] === FRAME_SNAPSHOT_ACK && decodeSnapshotAck(frame)?.outcome === "installed"));
  assert.equal(inspect().machine!.appliedIndex, 10);
  node.kill();
});

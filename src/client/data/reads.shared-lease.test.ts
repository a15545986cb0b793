/**
 * Tests lease reads on the caller's thread, where the node may update shared memory at any point
 * during the read.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { SharedTableReader } from "../../core/kv/table/shared-reader.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import type { Clock } from "../../host/time/clock.ts";
import {
  SHARED_APPLIED_INDEX,
  SHARED_COMMIT_INDEX,
  SHARED_LEASE_UNTIL,
  SHARED_OPEN,
  SHARED_WALL_OFFSET,
  type FromNode,
  type NodeStatus,
  type ToNode,
} from "../../protocol/messages.ts";
import { openEmbeddedEngine } from "../../engine/embedded-engine.ts";
import { resolveOptions } from "../../options/resolve-options.ts";

const status: NodeStatus = {
  state: { kind: "ready" },
  name: "n1",
  memberId: "00000000000000aa",
  clusterId: "00000000000000cc",
  role: "leader",
  term: 1,
  leader: "00000000000000aa",
  ready: true,
  members: { members: [], leader: "00000000000000aa", index: 1, featureLevel: 1 },
  durable: true,
  spaceAlarms: [],
  corruptMembers: [],
  peerProblems: [],
  listening: undefined,
  peerAddress: undefined,
};

const WALL = 1_700_000_000_000;

/**
 * Opens an engine whose node is just a table that the test writes. `isForwarded` returns whether a read
 * went to the node.
 */
async function open(clock: { now: number; wall: number }): Promise<{
  readonly set: (slot: number, value: number) => void;
  readonly isForwarded: () => Promise<boolean>;
}> {
  const table = createTable({ hashSeed: { low: 1, high: 2 } });
  void new KvMachine({ table });
  const posted: ToNode[] = [];
  const source: Clock = {
    now: () => clock.now,
    wallNow: () => clock.wall,
    setTimer: () => ({ cancel: () => {} }),
    defer: (run) => void setImmediate(run),
  };
  const { settings } = resolveOptions({ dataDir: "memory:" });
  let receive!: (messages: readonly FromNode[]) => void;
  const opening = openEmbeddedEngine(
    {
      post: (messages) => void posted.push(...messages),
      onMessages: (callback) => (receive = callback),
      onExit: () => {},
      ref: () => {},
      unref: () => {},
      terminate: () => Promise.resolve(),
    },
    source,
    settings,
  );
  receive([{ kind: "opened", status, shared: { keys: table.share(), records: undefined } }]);
  const engine = await opening;
  return {
    set: (slot, value) => table.setShared(slot, value),
    isForwarded: async () => {
      posted.length = 0;
      void engine.get("k", { consistency: "lease" }).catch(() => {});
      await new Promise((resolve) => setImmediate(resolve));
      return posted.length > 0;
    },
  };
}

test("a lease read is served from shared memory only if the lease is valid, all committed entries are applied and the clocks agree", async () => {
  const clock = { now: 1_000, wall: WALL + 1_000 };
  const { set, isForwarded } = await open(clock);
  assert.equal(await isForwarded(), true, "nothing is known yet");
  set(SHARED_COMMIT_INDEX, 7);
  set(SHARED_APPLIED_INDEX, 7);
  set(SHARED_LEASE_UNTIL, 1_500);
  set(SHARED_WALL_OFFSET, WALL);
  set(SHARED_OPEN, 1);
  assert.equal(await isForwarded(), false);
  set(SHARED_COMMIT_INDEX, 8);
  assert.equal(await isForwarded(), true, "an entry is committed but not applied");
  set(SHARED_APPLIED_INDEX, 8);
  assert.equal(await isForwarded(), false);
  clock.wall += 5_000;
  assert.equal(await isForwarded(), true, "the machine was suspended");
  clock.wall -= 5_000;
  clock.now = 1_500;
  clock.wall = WALL + 1_500;
  assert.equal(await isForwarded(), true, "the lease has expired");
});

/**
 *   1. The machine is suspended for five seconds. Another member becomes leader and acknowledges a
 *      write.
 *   2. The machine resumes. The node's thread notices, clears its lease in shared memory, and
 *      publishes the new clock offset.
 *   3. Meanwhile, this thread reads the old value of one field and the new value of the other. Each
 *      looks valid on its own.
 */
test("a lease read is never served from shared memory after a suspend, whenever the node notices it", async () => {
  const shared = SharedTableReader.prototype.shared;
  try {
    for (let first = 0; first <= 5; first++) {
      for (let second = first; second <= 5; second++) {
        const clock = { now: 1_000, wall: WALL + 1_000 };
        const { set, isForwarded } = await open(clock);
        set(SHARED_COMMIT_INDEX, 7);
        set(SHARED_APPLIED_INDEX, 7);
        set(SHARED_LEASE_UNTIL, 1_500);
        set(SHARED_WALL_OFFSET, WALL);
        set(SHARED_OPEN, 1);
        clock.wall += 5_000;
        let reads = 0;
        SharedTableReader.prototype.shared = function (this: SharedTableReader, slot: number): number {
          // The node writes them in this order.
          if (reads === first) set(SHARED_LEASE_UNTIL, 0);
          if (reads === second) set(SHARED_WALL_OFFSET, WALL + 5_000);
          reads++;
          return shared.call(this, slot);
        };
        assert.equal(
          await isForwarded(),
          true,
          `the lease is cleared before read ${first}, the offset is published before read ${second}`,
        );
      }
    }
  } finally {
    SharedTableReader.prototype.shared = shared;
  }
});

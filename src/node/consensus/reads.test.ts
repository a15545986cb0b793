import assert from "node:assert/strict";
import { test } from "node:test";
import type { Raft } from "../../core/raft/raft.ts";
import { Reads } from "./reads.ts";

test("held reads do not request a node iteration", () => {
  const requested: number[] = [];
  const raft = { leaseUntil: () => 0, requestRead: (id: number) => requested.push(id) } as unknown as Raft;
  let isHeld = true;
  const reads = new Reads({
    applied: () => ({ index: 0, revision: 1 }),
    fail: () => {},
    isHeld: () => isHeld,
    wallNow: () => 0,
    retryMs: 10,
  });
  const read = { call: 1, consistency: "linearizable", minRevision: 0, timeoutMs: 100, deadline: 200, serve: () => {} } as const;
  reads.add(read);
  reads.poll(raft, 100);
  assert.equal(reads.deadline(raft), Number.POSITIVE_INFINITY, "a deadline in the past would cause a busy loop");
  isHeld = false;
  reads.poll(raft, 110);
  assert.equal(requested.length, 1);
});

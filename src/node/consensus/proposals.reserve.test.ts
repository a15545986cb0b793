import assert from "node:assert/strict";
import { test } from "node:test";
import { Proposals } from "./proposals.ts";

/** @guarantee user-limits */
test("renewals and then auth changes still fit when writes have exhausted the pending byte budget", () => {
  const rejected: number[] = [];
  const proposals = new Proposals({
    memberId: () => "1".repeat(16),
    bootId: 1,
    resendMs: 100,
    maxPendingBytes: 1 << 20,
    isHeld: () => false,
    hasLeader: () => false,
    send: () => false,
    fail: (call) => rejected.push(call),
  });
  const record = new Uint8Array(1 << 20);
  let call = 0;
  const fill = (kind: { readonly isUrgent?: boolean; readonly isAuthChange?: boolean }): number => {
    const before = proposals.pending;
    for (let tries = 0; tries < 20; tries++) proposals.add({ call: ++call, record, commands: 1, timeoutMs: 1_000, ...kind }, 0);
    return proposals.pending - before;
  };
  assert.deepEqual([fill({}), fill({ isUrgent: true }), fill({ isAuthChange: true })], [1, 4, 4]);
  assert.equal(rejected.length, 60 - 9);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { SnapshotThrottle } from "./snapshot-throttle.ts";

/** Returns the duration in seconds of a stream over a 250 MB/s connection. */
function secondsFor(bytes: number, lastIndexAt: (now: number) => number): number {
  const throttle = new SnapshotThrottle();
  let now = 0;
  for (let sent = 0; sent < bytes; now++) {
    throttle.advance(now, lastIndexAt(now), sent);
    if (sent < throttle.allowedBytes) sent += 250_000;
  }
  return now / 1_000;
}

test("only a large snapshot is throttled, and only while the log is growing", () => {
  const [idle, busy] = [(): number => 7, (now: number): number => now];
  assert.equal(secondsFor(1e9, idle), 4);
  assert.equal(secondsFor(50e6, busy), 0.2);
  assert.equal(Math.round(secondsFor(1e9, busy)), 29);
});

/** Tests which followers a leader retains its log for. Each entry is one byte, and the limit is 100. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { LogRetention } from "./log-retention.ts";

class Leader {
  firstIndex = 1;
  lastIndex = 0;
  oldLogBytes = 0;
  readonly retention = new LogRetention(this);

  /** References the stored state at `index` and discards the log. Returns the last discarded index. */
  checkpoint(index: number, matchIndexes: Readonly<Record<string, number>>): number {
    this.lastIndex = index;
    this.oldLogBytes = index - this.firstIndex + 1;
    const followers = Object.entries(matchIndexes).map(([id, matchIndex]) => ({ id, matchIndex }));
    this.firstIndex = Math.max(this.firstIndex, this.retention.discardable(index, followers, 100) + 1);
    return this.firstIndex - 1;
  }
}

/** @guarantee bounded-memory */
test("the log is retained for a stalled follower, but only up to twice its limit", () => {
  const leader = new Leader();
  assert.equal(leader.checkpoint(100, { a: 50, b: 100 }), 50);
  assert.equal(leader.checkpoint(250, { a: 50, b: 240 }), 50);
  assert.equal(leader.checkpoint(300, { a: 50, b: 210 }), 210);
});

test("after a long snapshot transfer, a follower may lag by twice what was written meanwhile", () => {
  const leader = new Leader();
  leader.lastIndex = 500;
  leader.retention.onInstalled("a", 10);
  assert.equal(leader.checkpoint(600, { a: 20 }), 20);
  assert.equal(leader.checkpoint(1_000, { a: 30 }), 30);
  assert.equal(leader.checkpoint(1_100, { a: 40 }), 1_100);
});

test("a follower that has caught up after a snapshot is treated like the others", () => {
  const leader = new Leader();
  leader.lastIndex = 500;
  leader.retention.onInstalled("a", 10);
  assert.equal(leader.checkpoint(600, { a: 600 }), 600);
  assert.equal(leader.checkpoint(900, { a: 600 }), 900);
});

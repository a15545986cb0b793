import assert from "node:assert/strict";
import { test } from "node:test";
import { singleKeyInterval } from "../../core/bytes.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import { Replicas } from "../test/replicas.ts";
import { FeedSubscription } from "./feed-subscriber.ts";
import type { WatchReader } from "./feed.ts";

test("a reader that declines events and is woken while its feed is throttled receives all of them", async (context) => {
  const sim = await Replicas.open(context);
  const [engine] = sim.engines;
  const received: number[] = [];
  let isDeclining = true;
  const reader: WatchReader = {
    isBatching: true,
    isReady: () => true,
    take(feed, position) {
      // A pass this slow throttles the feed.
      feed.passElapsedMs = 100;
      if (isDeclining) return position;
      received.push(feed.entry(position).revision);
      return position + 1;
    },
    onRegistered() {},
    onProgress() {},
    onCompacted: () => assert.fail("compacted"),
    onEnd() {},
  };
  const interval = singleKeyInterval(Buffer.from("k"));
  const request = { interval, fromRevision: undefined, initial: false, prevKv: false, only: undefined, progressMs: 0 };
  const member = new FeedSubscription(internalsOf(engine)!.watches, { ...request, ifCompacted: "throw" }, reader);
  member.open();
  await sim.advance(100);
  const first = await sim.wait(engine.put("k", "1"));
  const second = await sim.wait(engine.put("k", "2"));
  await sim.advance(1);
  member.wake();
  isDeclining = false;
  member.wake();
  await sim.advance(1_000);
  assert.deepEqual(received, [first.revision, second.revision]);
});

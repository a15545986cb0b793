import assert from "node:assert/strict";
import { test } from "node:test";
import type { EngineError } from "../../errors.ts";
import { FairQueue } from "./fair-queue.ts";

/** Submits one task per name. The first letter of the name is its source. */
async function outcomes(names: readonly string[], maxWaiting: number, abandoned?: string): Promise<readonly string[]> {
  const queue = new FairQueue({ limit: "pieces", maxRunning: 1, maxWaiting });
  const controller = new AbortController();
  const seen: string[] = [];
  const tasks = names.map((name) =>
    queue
      .run({ source: name[0]!, signal: name === abandoned ? controller.signal : undefined }, async () => void seen.push(name))
      .catch((error: EngineError) => error.code + " " + name),
  );
  controller.abort();
  const rejected = (await Promise.all(tasks)).filter((outcome) => outcome !== undefined);
  return [...seen, ...rejected];
}

/** @guarantee authentication */
test("sources are served round-robin, however much one has queued", async () => {
  assert.deepEqual(await outcomes(["a1", "a2", "a3", "a4", "b1", "c1", "b2"], 9), ["a1", "a2", "b1", "c1", "a3", "b2", "a4"]);
});

test("on overflow, the source with the longest queue is rejected rather than the latest arrival", async () => {
  assert.deepEqual(await outcomes(["a1", "a2", "a3", "a4", "b1"], 3), ["a1", "a2", "b1", "a3", "OVERLOADED a4"]);
});

test("aborted work is dequeued and never runs", async () => {
  assert.deepEqual(await outcomes(["a1", "b1", "c1"], 9, "b1"), ["a1", "c1", "ABORTED b1"]);
});

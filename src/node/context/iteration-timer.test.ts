import assert from "node:assert/strict";
import { test } from "node:test";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { IterationTimer } from "./iteration-timer.ts";

const clock = createNodeClock();

/** Sets one timer to each delay in turn. Returns how long it took to wake the node. */
function measureWakeup(...delaysMs: readonly number[]): Promise<number> {
  const now = clock.now();
  return new Promise((resolve) => {
    const timer = new IterationTimer(clock, () => resolve(clock.now() - now));
    for (const delayMs of delaysMs) timer.set(now + delayMs, now);
  });
}

test("a postponed timer does not wake the node early", async () => {
  for (const afterMs of await Promise.all([measureWakeup(30, 60, 120), measureWakeup(1, 120)]))
    assert.ok(afterMs >= 120, `${afterMs} ms`);
});

test("a postponed timer can be moved earlier again", { timeout: 20_000 }, async () => {
  const afterMs = await measureWakeup(30, 60_000, 50);
  assert.ok(afterMs >= 50 && afterMs < 20_000, `${afterMs} ms`);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Clock } from "../../host/time/clock.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { createOpenProgressLogger } from "./open-progress.ts";

test("a slow open logs its progress once a second, and a fast one logs nothing", () => {
  let now = 5;
  const clock: Clock = { now: () => now, wallNow: () => 0, setTimer: () => ({ cancel: () => {} }), defer: () => {} };
  const posted: FromNode[] = [];
  const report = createOpenProgressLogger(clock, (messages) => posted.push(...messages));
  for (let step = 0; step < 100; step++) report("loading", step / 100);
  assert.equal(posted.length, 0);
  for (let step = 0; step <= 100; step++) {
    now += 30;
    report(step < 50 ? "replaying" : "loading", (step % 50) / 50);
  }
  assert.deepEqual(
    posted.map((message) => (message.kind === "log" ? message.fields : message)),
    [
      { phase: "replaying", percent: 66 },
      { phase: "loading", percent: 34 },
    ],
  );
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Clock } from "../../host/time/clock.ts";
import { createMoveLogger } from "./open-progress.ts";

test("only a slow move warns an application without a log, and only once", () => {
  for (const [stepMs, expected] of [
    [10, 0],
    [2_000, 1],
  ] as const) {
    let [now, warnings] = [0, 0];
    const log = createMoveLogger({ now: () => now } as Clock, (messages) => {
      warnings += messages.filter((message) => message.kind === "log" && message.isUrgent === true).length;
    });
    for (const fraction of [0, 0.3, 0.6, 1]) {
      now += stepMs;
      log({ from: "segments", to: "sqlite", fraction });
    }
    assert.equal(warnings, expected);
  }
});

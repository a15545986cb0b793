import assert from "node:assert/strict";
import { test } from "node:test";
import { LogRateLimiter } from "./log-rate-limiter.ts";

const MINUTE = 60_000;

test("a repeated fault logs one line per ten minutes, with a count of the others", () => {
  const lines = new LogRateLimiter();
  assert.equal(lines.record("a", 0), 1);
  for (let i = 1; i < 10; i++) assert.equal(lines.record("a", i * MINUTE), 0);
  assert.equal(lines.record("b", 9 * MINUTE), 1);
  assert.equal(lines.record("a", 10 * MINUTE), 10);
  assert.equal(lines.record("a", 20 * MINUTE), 1);
});

test("distinct faults log a bounded number of lines in any ten minutes", () => {
  const lines = new LogRateLimiter();
  const times: number[] = [];
  for (let i = 0; i < 100_000; i++) {
    const now = i * 100;
    if (lines.record(`fault ${i}`, now) > 0) times.push(now);
  }
  assert.ok(times.length > 100);
  for (const [i, time] of times.entries()) assert.ok(i < 32 || time - times[i - 32]! >= 10 * MINUTE);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import { nextBackoff, withJitter } from "./backoff.ts";

test("a backoff starts at its minimum, grows by its factor and stays at its maximum", () => {
  let delay = 0;
  const delays = Array.from({ length: 6 }, () => (delay = nextBackoff(delay, 50, 500)));
  assert.deepEqual(delays, [50, 100, 200, 400, 500, 500]);
  assert.equal(nextBackoff(100, 100, 500, 1.5), 150);
  assert.equal(nextBackoff(0, 1_000, 500), 500);
});

test("jitter covers its range with one random number", () => {
  const words = [0, 2 ** 31, 2 ** 32 - 1, 2 ** 31];
  const random = { uint32: (): number => words.shift()! };
  assert.equal(withJitter(100, random), 50);
  assert.equal(withJitter(100, random), 75);
  assert.equal(Math.floor(withJitter(100, random)), 99);
  assert.equal(withJitter(100, random, 0.75, 1.25), 100);
});

import assert from "node:assert/strict";
import { test } from "node:test";
import type { SoakEvent } from "./replica-load.ts";
import { checkLevels, SoakHistory, type Sample } from "./soak-checks.ts";

const message = (serial: number): SoakEvent => ({ kind: "message", publisher: "p", serial, sentAtMs: 0, atMs: 0 });
const hold = (token: number, fromMs: number): SoakEvent => ({ kind: "held", name: "l", token, fromMs, toMs: fromMs + 2 });
const allowed = (count: number): SoakEvent[] => Array.from({ length: count }, () => ({ kind: "allowed" }));

const CORRECT: readonly SoakEvent[] = [
  { kind: "added", id: "a-10" },
  { kind: "ran", id: "a-10" },
  hold(1, 0),
  hold(2, 3),
  ...allowed(20),
  message(1),
  { kind: "gap" },
  message(3),
];

function check(events: readonly SoakEvent[], completions = 1, totals: Record<string, number> = {}): string {
  const history = new SoakHistory();
  history.onStart("r");
  for (const event of events) history.record("r", event);
  return history.check(10_000, { backup: completions }, totals).join();
}

test("the soak accepts a correct history, and rejects each doctored one", () => {
  assert.equal(check(CORRECT), "");
  assert.match(check([...CORRECT, { kind: "added", id: "a-11" }]), /a-11 was acknowledged, but never ran/);
  assert.match(check(CORRECT, 2), /backup counts 2/);
  assert.match(check([...CORRECT, hold(3, 4)]), /two holders/);
  assert.match(check([...CORRECT, hold(2, 9)]), /token 2 after 2/);
  assert.match(check([...CORRECT, ...allowed(21)]), /allowed 41 hits/);
  assert.match(check(CORRECT.filter(({ kind }) => kind !== "allowed")), /allowed 0 hits/);
  assert.match(check([...CORRECT, message(5)]), /message 5 of p after 3/);
  assert.match(check([...CORRECT, { kind: "gap" }, message(3)]), /message 3 of p after 3/);
});

test("the soak rejects a command that is lost or applied twice, and copies of the machine that differ", () => {
  const tallied = (serial: number, count: number, total: number): SoakEvent => ({
    kind: "tallied",
    sender: "s",
    serial,
    count,
    total,
  });
  const first = [...CORRECT, tallied(1, 1, 4)];
  assert.equal(check([...first, tallied(3, 2, 6)], 1, { replica: 7, backup: 7 }), "");
  assert.match(check([...first, tallied(2, 3, 6)]), /applied 3 of the first 2/);
  assert.match(check([...first, tallied(2, 1, 6)]), /lost a command of s/);
  assert.match(check([...first, tallied(2, 2, 4)]), /two commands were applied at position 4/);
  assert.match(check(first, 1, { replica: 5, backup: 4 }), /copies of the machine differ/);
  assert.match(check(first, 1, { backup: 3 }), /backup has 3 commands, but 4/);
});

test("the soak rejects a BullMQ job that is lost, is completed twice, or runs after its completion", () => {
  const job = (kind: `bullmq${"Added" | "Ran" | "Completed"}`, atMs: number): SoakEvent => ({ kind, id: "b", atMs });
  const running = [...CORRECT, job("bullmqAdded", 0), job("bullmqRan", 1)];
  assert.equal(check([...running, job("bullmqRan", 2), job("bullmqCompleted", 3)]), "");
  assert.match(check(running), /b was acknowledged, but never completed/);
  assert.match(check([...running, job("bullmqCompleted", 2), job("bullmqCompleted", 3)]), /completed twice/);
  assert.match(check([...running, job("bullmqCompleted", 2), job("bullmqRan", 3)]), /ran after its completion/);
  assert.match(check([...running, job("bullmqRan", 3), job("bullmqCompleted", 2)]), /ran after its completion/);
});

test("the soak rejects a cached value that was replaced before its read began", () => {
  const access = (kind: "cacheWritten" | "cacheHit", writeId: string, fromMs: number, key = "k"): SoakEvent => {
    return { kind, key, writeId, fromMs, toMs: fromMs + 2 };
  };
  const written = [...CORRECT, access("cacheWritten", "old", 0), access("cacheWritten", "other", 3, "other key")];
  const replaced = [...written, access("cacheWritten", "new", 5)];
  assert.match(check([...replaced, access("cacheHit", "old", 8)]), /write old of k after write new/);
  assert.equal(check([...replaced, access("cacheHit", "old", 6), access("cacheHit", "new", 8)]), "");
  assert.equal(check([...replaced, access("cacheHit", "unacknowledged", 8)]), "");
  assert.equal(check([...written, access("cacheWritten", "concurrent", 1), access("cacheHit", "old", 8)]), "");
  assert.match(check([...CORRECT, { kind: "violation", text: "a wrong digest" }]), /r: a wrong digest/);
});

test("the soak accepts figures that level off after an hour, but not ones that keep growing", () => {
  const series = (growsUntil: number): Sample[] =>
    Array.from({ length: 120 }, (_, minute) => {
      const level = 1.02 ** Math.min(minute, growsUntil);
      const p99Ms = { job: level, lock: level, limit: level, broadcast: level };
      return { minute, memory: [level], disk: [level], p99Ms, kills: 0 };
    });
  assert.deepEqual(checkLevels(series(60)), []);
  assert.equal(checkLevels(series(120)).length, 7);
});

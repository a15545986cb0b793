import assert from "node:assert/strict";
import { test } from "node:test";
import { LOCK_STATE_SEGMENT } from "../../../src/core/feature-keys.ts";
import type { DataChange, Operation, OperationBody } from "../../simulation/checkers/history.ts";
import { SAMPLE_GAP_MS_MAX, STAND_DOWN_MS_MAX } from "./limits.ts";
import { checkData, checkLock, checkReadiness, createFacts, findException, LOCK_NAME, type Facts } from "./oracle.ts";

const factsOf = (facts: Partial<Facts>): Facts => ({ ...createFacts(), ...facts });
const call = (node: string, at: number, body: OperationBody, revision?: number): Operation => ({
  client: node,
  node,
  call: at,
  end: at + 1,
  body,
  consistency: "linearizable",
  outcome: "ok",
  revision,
});
const put = (node: string, at: number, value: string, revision: number): Operation =>
  call(node, at, { kind: "put", key: "key", value, ttlMs: undefined }, revision);
const hold = (node: string, token: number, fromMs: number): Facts["holds"][number] => ({
  name: LOCK_NAME,
  node,
  token,
  fromMs,
  toMs: fromMs + 10,
});
/** The puts of a history, from revision 2. */
const history = (...puts: readonly (readonly [key: string, value: string])[]): readonly DataChange[] =>
  puts.map(([key, value], i) => ({ revision: i + 2, events: [{ kind: "put", key, value, cause: undefined }] }));
const bothReady = (at: number): Facts["samples"] => ["a#1", "b#1"].map((node) => ({ node, at, ready: true }));
const lossOf = (replica: string, at: number): Facts["lostDisks"][number] => ({ replica, memberId: `id-${replica}`, at });
const wonBy = (replica: string, sentAt: number) => ({
  tiebreakers: [{ name: "tiebreaker", winner: `id-${replica}`, sentAt }],
  sealedAt: 0,
});
const NO_WINNER = { tiebreakers: [], sealedAt: 0 };
const LOSER = { node: "b#1", claimedAt: 100, convergedAt: 200 };

test("a lost write, a stale read and a repeated increment are violations", () => {
  const changes = history(["key", "one"], ["counter", "5"]);
  const increment = (at: number): Operation => call("a#1", at, { kind: "increment", key: "counter", by: 5, counter: 5 });
  const check = (...more: readonly Operation[]): void =>
    checkData(factsOf({ operations: [put("a#1", 0, "one", 2), increment(10), ...more] }), changes);
  check();
  assert.throws(() => check(put("b#1", 20, "lost", 3)), /an acknowledged write is not what revision 3 changed/);
  assert.throws(() => check(call("b#1", 20, { kind: "range", prefix: "key", limit: 0, values: [] }, 1)), /is older than/);
  assert.throws(() => check(increment(20)), /two writes were given revision 3/);
});

test("two holders, a token that does not increase, and a token that the history lacks are violations", () => {
  const withSecond = (second: Facts["holds"][number]): Facts => factsOf({ holds: [hold("a#1", 2, 0), second] });
  checkLock(withSecond(hold("b#1", 3, 20)));
  assert.throws(() => checkLock(withSecond(hold("b#1", 3, 5))), /two holders/);
  assert.throws(() => checkLock(withSecond(hold("b#1", 2, 20))), /token 2 after 2/);
  const changes = history([`${LOCK_NAME}/1`, ""], [`${LOCK_NAME}/2`, ""], [`${LOCK_NAME}${LOCK_STATE_SEGMENT}held-2`, ""]);
  checkData(withSecond(hold("b#1", 3, 20)), changes);
  assert.throws(() => checkData(withSecond(hold("b#1", 4, 20)), changes), /token 4 was issued/);
});

test("a regional bucket excuses only the loser, from its claim until it must have stopped", () => {
  const checks = [
    (node: string, at: number) =>
      checkData(
        factsOf({ losers: [LOSER], operations: [put("a#1", 0, "one", 2), put(node, at, "lost", 3)] }),
        history(["key", "one"]),
      ),
    (node: string, at: number) => checkLock(factsOf({ losers: [LOSER], holds: [hold("c#1", 2, at), hold(node, 3, at)] })),
  ];
  for (const check of checks) {
    check("b#1", 150);
    assert.throws(() => check("a#1", 150), /CheckFailure/, "the winner");
    assert.throws(() => check("b#2", 150), /CheckFailure/, "the loser's next process");
    assert.throws(() => check("b#1", 50), /CheckFailure/, "before the claim");
    assert.throws(() => check("b#1", LOSER.convergedAt + STAND_DOWN_MS_MAX + 1), /CheckFailure/, "too late");
  }
});

test("a timeout is a violation only on a replica that is known to have been ready throughout", () => {
  const samples = Array.from({ length: 60 }, (_, i) => ({ node: "a#1", at: i * 100, ready: true }));
  const check = (facts: Partial<Facts>): void =>
    checkReadiness(factsOf({ samples, timeouts: [{ node: "a#1", call: 500, end: 5_500 }], ...facts }));
  assert.throws(() => check({ faults: [{ from: 400, to: 9_000 }] }), /a#1 was ready throughout/);
  check({ faults: [{ from: 3_000, to: 9_000 }] });
  check({ samples: samples.map((sample) => ({ ...sample, ready: sample.at !== 4_000 })) });
  check({ samples: samples.filter(({ at }) => at < 2_000 || at > 2_000 + SAMPLE_GAP_MS_MAX) });
});

test("the loss of a winner is an exception only if its claim was sent after the pair was last redundant", () => {
  const facts = factsOf({ samples: bothReady(100), lostDisks: [lossOf("a", 300)] });
  assert.equal(findException(facts, wonBy("a", 200)), "winnerLost");
  assert.equal(findException(facts, wonBy("a", 50)), undefined, "a late claim, or a tiebreaker that was not renewed");
  assert.equal(findException(facts, wonBy("b", 200)), undefined);
  assert.equal(findException(facts, NO_WINNER), undefined);
  assert.equal(findException({ ...facts, lostDisks: [] }, wonBy("a", 200)), undefined);
});

test("a pair is redundant only while both replicas are ready and no fault is active", () => {
  const find = (samples: Facts["samples"], faults: Facts["faults"]) =>
    findException(factsOf({ samples, faults, lostDisks: [lossOf("a", 300)] }), wonBy("a", 200));
  assert.equal(find(bothReady(250), []), undefined);
  assert.equal(find(bothReady(250), [{ from: 150, to: 260 }]), "winnerLost");
  assert.equal(find([bothReady(250)[0]!, { node: "b#1", at: 250, ready: false }], []), "winnerLost");
});

test("two lost disks, or one beside a closing replica, are exceptions only if the pair was not redundant in between", () => {
  const bothLost = { lostDisks: [lossOf("a", 200), lossOf("b", 300)] };
  const closing = { closes: [{ replica: "a", at: 200 }], lostDisks: [lossOf("b", 300)] };
  const find = (facts: Partial<Facts>, redundantAt: number) =>
    findException(factsOf({ ...facts, samples: bothReady(redundantAt) }), NO_WINNER);
  assert.deepEqual([find(bothLost, 100), find(closing, 100)], ["bothLost", "lostWhileClosing"]);
  assert.deepEqual([find(bothLost, 250), find(closing, 250)], [undefined, undefined]);
  assert.equal(findException(factsOf(closing), { ...NO_WINNER, sealedAt: 400 }), undefined, "a sealed cluster needs no disk");
});

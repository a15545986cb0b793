import assert from "node:assert/strict";
import { test } from "node:test";
import { UnsentAnswer, UnsentAnswers } from "./unsent-answers.ts";

test("when too many bytes are unsent, the connection with the most is closed and the others continue", () => {
  const all = new UnsentAnswers(100);
  const cut: string[] = [];
  const make = (name: string): UnsentAnswer => new UnsentAnswer(all, () => cut.push(name));
  const [small, large, late] = [make("small"), make("large"), make("late")];
  small.add(10);
  large.add(60);
  late.add(30);
  assert.deepEqual(cut, []);
  late.add(1);
  assert.deepEqual([cut, all.budget.bytes], [["large"], 41]);
  // The bytes were already released when the connection was closed, and must not be released twice.
  large.taken(60);
  small.taken();
  late.taken(31);
  assert.equal(all.budget.bytes, 0);
  late.add(101);
  assert.deepEqual([cut, all.budget.bytes], [["large", "late"], 0]);
});

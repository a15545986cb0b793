import assert from "node:assert/strict";
import { test } from "node:test";
import { ResponseBacklog, ResponseBacklogBudget } from "./response-backlog.ts";

test("when too many bytes are unsent, the connection with the most is closed and the others continue", () => {
  const budget = new ResponseBacklogBudget(100);
  const closed: string[] = [];
  const create = (name: string): ResponseBacklog => new ResponseBacklog(budget, () => closed.push(name));
  const [small, large, late] = [create("small"), create("large"), create("late")];
  small.add(10);
  large.add(60);
  late.add(30);
  assert.deepEqual(closed, []);
  late.add(1);
  assert.deepEqual([closed, budget.budget.bytes], [["large"], 41]);
  // The bytes were already released when the connection was closed, and must not be released twice.
  large.release(60);
  small.release();
  late.release(31);
  assert.equal(budget.budget.bytes, 0);
  late.add(101);
  assert.deepEqual([closed, budget.budget.bytes], [["large", "late"], 0]);
});

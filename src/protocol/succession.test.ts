import assert from "node:assert/strict";
import { test } from "node:test";
import { Succession } from "./succession.ts";

test("a successor either leaves before the host resigns, or has to take over", () => {
  const early = new Succession();
  assert.deepEqual([early.add(), early.remove(), new Succession(early.memory).resign(), early.add()], [true, true, false, false]);
  const late = new Succession();
  assert.deepEqual([late.add(), new Succession(late.memory).resign(), late.remove()], [true, true, false]);
});

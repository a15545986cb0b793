import assert from "node:assert/strict";
import { test } from "node:test";
import { classifyMemberRejection, MEMBER_REJECTIONS } from "./member-rejections.ts";

test("each rejection is recognized from its text, whatever names it contains", () => {
  for (const [name, format] of Object.entries(MEMBER_REJECTIONS))
    assert.equal(classifyMemberRejection(format("a (b)\nc", "[::1]:2380")), name);
  assert.equal(classifyMemberRejection("learner 1 not found"), undefined);
});

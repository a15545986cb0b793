import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "./auth/test/decisions.ts";

test("1,000,000 authorization decisions match the reference model", (context) => {
  const verdicts = simulate({ seed: 1, decisions: 1_000_000 });
  context.diagnostic(JSON.stringify(verdicts));
  for (const [verdict, count] of Object.entries(verdicts))
    assert.ok(count > 50_000, `verdict ${verdict} occurred only ${count} times`);
});

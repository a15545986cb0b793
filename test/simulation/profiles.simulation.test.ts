/** Runs each fault profile against the unchanged code, so that a mutant is not detected by accident. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { PROFILES } from "./profiles.ts";
import { simulate } from "./simulation.ts";
import { seeds } from "../support/depth.ts";

for (const [name, profile] of Object.entries(PROFILES)) {
  test(`the mutant profile ${name} finds nothing in the unchanged code`, async () => {
    for (const seed of seeds(1)) {
      const result = await simulate({ seed, profile });
      assert.ok(result.operations.succeeded > 50, `only ${result.operations.succeeded} responses`);
    }
  });
}

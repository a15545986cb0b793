import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { buildSimulator, replaceOnce } from "./test/canary-bundle.ts";
import { RIGHTS_CANARIES } from "./test/rights-canaries.ts";

const SKIPPED = process.env["D_ENGINE_TEST_NEXT"] === undefined && "npm run test:peers looks for it";

for (const { name, edits, profile, firstSeed = 1, seedsMax, isExtra } of RIGHTS_CANARIES) {
  test(`the simulator finds the planted bug: ${name}`, { skip: isExtra === true && SKIPPED }, async (context) => {
    const built = await buildSimulator(edits);
    context.after(() => built.close());
    let seed = firstSeed;
    await assert.rejects(async () => {
      // oxlint-disable-next-line no-await-in-loop -- seeds run one after the other
      for (; seed < firstSeed + seedsMax; seed++) await built.simulate({ seed, profile });
    }, /^CheckFailure: rights: /);
    context.diagnostic(`seed ${seed}`);
  });
}

test("all planted bugs of rights fit the sources, also those that are skipped", () => {
  for (const edit of RIGHTS_CANARIES.flatMap(({ edits }) => edits))
    replaceOnce(readFileSync(new URL(`../../src/${edit.file}`, import.meta.url), "utf8"), edit);
});

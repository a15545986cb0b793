import assert from "node:assert/strict";
import { test } from "node:test";
import { CANARIES, type Canary } from "./test/canaries.ts";
import { buildSimulator, replaceOnce } from "./test/canary-bundle.ts";

/**
 * Returns a seed that finds the bug, or undefined if none does.
 */
async function findingOf({
  edits,
  profile,
  seedsMax,
  likelySeed = 1,
}: Canary): Promise<{ readonly seed: number; readonly finding: string } | undefined> {
  const { simulate, close } = await buildSimulator(edits);
  try {
    for (const seed of new Set([likelySeed, ...Array.from({ length: seedsMax }, (_, i) => i + 1)])) {
      try {
        // oxlint-disable-next-line no-await-in-loop -- seeds run one after the other
        await simulate({ seed, profile });
      } catch (error) {
        return { seed, finding: String(error).split("\n", 1)[0] ?? "" };
      }
    }
    return undefined;
  } finally {
    await close();
  }
}

for (const canary of CANARIES) {
  test(`the simulator finds the planted bug: ${canary.name}`, async (context) => {
    const found = await findingOf(canary);
    assert.ok(found !== undefined, `not found in ${canary.seedsMax} seeds`);
    context.diagnostic(`seed ${found.seed}: ${found.finding}`);
  });
}

test("a planted bug whose text is missing, or is there twice, makes the build fail", () => {
  assert.throws(() => replaceOnce("abc", { file: "f", find: "x", replace: "" }), /0 times/);
  assert.throws(() => replaceOnce("abab", { file: "f", find: "ab", replace: "" }), /2 times/);
});

/**
 * Searches all features for entries whose cost is far above their size. It derives the commands from their declarations, so it
 * covers a new one by itself. queues/test/cost-fuzzer.ts covers queues and their transactions.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { seeds, unlessShort } from "../../../../test/support/depth.ts";
import { simulate } from "../test/entry-cost-fuzzer.ts";

const ROUNDS = 3;
const MUTANT_SEEDS_MAX = 40;
const MUTANTS = [
  { file: "features/web-sessions/state/web-session-machine.ts", find: "this.#context.isEntryFull", replace: "false" },
  { file: "features/cache/state/cache-machine.ts", find: "this.#copied.bytes >= ENTRY_WRITTEN_BYTES_MAX", replace: "false" },
];

test("no feature has an entry whose cost is far above its size", () => {
  for (const seed of seeds(4)) assert.doesNotThrow(() => simulate({ seed, rounds: ROUNDS }), `seed ${seed}`);
});

for (const mutant of unlessShort(MUTANTS)) {
  test(`the fuzzer detects that ${mutant.file} ignores the budget`, async (context) => {
    const built = await buildSimulator<typeof simulate>([mutant], "src/core/kv/test/entry-cost-fuzzer.ts");
    context.after(() => built.close());
    assert.throws(() => {
      for (let seed = 1; seed <= MUTANT_SEEDS_MAX; seed++) built.simulate({ seed, rounds: ROUNDS });
    }, /writes \d+ bytes/);
  });
}

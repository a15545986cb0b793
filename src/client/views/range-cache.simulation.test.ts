/** Simulates views under faults. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator } from "../../../test/simulation/mutants/mutant-bundle.ts";
import { simulate } from "../test/view-simulation.ts";

/**
 * @guarantee views
 *
 * A view matches the store at its revision.
 *
 * - A view never exposes a partial transaction, and cannot be mutated through the values that it returns.
 *
 * Exceptions: a view can be stale, by up to `stalenessMs()`. Instances of your own classes within a document are
 * shared.
 */
test("views match the store at their revision while members crash, pause and are partitioned", async () => {
  for (const seed of [1, 2]) assert.ok((await simulate(seed)) >= 90);
});

/** @guarantee views */
test("detects the mutant: a view skips a revision", async (context) => {
  const edit = {
    file: "client/views/range-cache.ts",
    find: "this.#apply(staged);",
    replace: "if ((this.changes = (this.changes ?? 0) + 1) !== 9) this.#apply(staged);",
  };
  const built = await buildSimulator<typeof simulate>([edit], "src/client/test/view-simulation.ts");
  context.after(built.close);
  await assert.rejects(built.simulate(1), /a view differs from the store/);
});

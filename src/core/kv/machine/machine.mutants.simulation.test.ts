/** Mutants of the state machine, each of which the property in machine.model.test.ts must detect. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import fc from "fast-check";
import { CANARIES } from "../test/canaries.ts";
import { openPrivates } from "../test/open-privates.ts";
import { actions, history } from "../test/world.ts";

const opened = await openPrivates();

describe("the property rejects a state machine in which", () => {
  for (const { name } of CANARIES) {
    test(name, () => {
      const canary = opened.CANARIES.find((each) => each.name === name)!;
      const { createTable: create = opened.createSimpleTable, spoil = () => undefined, actions: directed } = canary;
      if (directed !== undefined) {
        const limits = { revisionsMax: 1_000, bytesMax: 1_000_000 };
        new opened.World({ createTable: create, history: limits }).run(directed);
        assert.throws(
          () => new opened.World({ createTable: create, spoil, history: limits }).run(directed),
          (error) => !(error instanceof opened.NothingToSpoil),
        );
        return;
      }
      const outcome = fc.check(
        fc.property(history, actions, (limits, done) => {
          new opened.World({ createTable: create, spoil, history: limits }).run(done);
        }),
        { numRuns: 2_500, seed: 1, endOnFailure: true },
      );
      assert.ok(outcome.failed, "the property did not detect the mutant");
      if (outcome.errorInstance instanceof opened.NothingToSpoil) throw outcome.errorInstance;
    });
  }
});

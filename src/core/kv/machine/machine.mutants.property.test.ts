/** Mutants of the state machine, each of which the property in machine.model.property.test.ts must detect. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as fc from "fast-check";
import { failureOf } from "../../../../test/support/property-failure.ts";
import { KV_MUTANTS } from "../test/mutants.ts";
import { loadKvInternals } from "../test/load-internals.ts";
import { actions, history } from "../test/model-harness.ts";

const internals = await loadKvInternals();

describe("the property rejects a state machine in which", () => {
  for (const { name } of KV_MUTANTS) {
    test(name, async () => {
      const mutant = internals.KV_MUTANTS.find((candidate) => candidate.name === name)!;
      const { createTable: create = internals.createSimpleTable, mutate = () => undefined, actions: directed } = mutant;
      if (directed !== undefined) {
        const limits = { maxRevisions: 1_000, maxBytes: 1_000_000 };
        new internals.ModelHarness({ createTable: create, history: limits }).run(directed);
        assert.throws(
          () => new internals.ModelHarness({ createTable: create, mutate, history: limits }).run(directed),
          (error) => !(error instanceof internals.MissingMutationTarget),
        );
        return;
      }
      const failure = await failureOf(
        fc.property(history, actions, (limits, steps) => {
          new internals.ModelHarness({ createTable: create, mutate, history: limits }).run(steps);
        }),
        { numRuns: 2_500, seed: 1, endOnFailure: true },
      );
      assert.ok(failure, "the property did not detect the mutant");
      if (failure.cause instanceof internals.MissingMutationTarget) throw failure.cause;
    });
  }
});

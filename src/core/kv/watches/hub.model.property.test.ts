/**
 * Tests the property from machine.model.property.test.ts with watch-heavy actions: many watches on few keys,
 * which often fall behind.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import * as fc from "fast-check";
import { failureOf } from "../../../../test/support/property-failure.ts";
import { loadKvInternals } from "../test/load-internals.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { ModelHarness, type Action } from "../test/model-harness.ts";
import { propertyRuns } from "../../../../test/support/depth.ts";

const key = fc.constantFrom("a", "b", "ab", "c", "ba", "d");
const watched = fc.oneof(
  key.map((start) => ({ start, end: `${start}\0` })),
  fc.constantFrom({ start: "a", end: "b" }, { start: "", end: undefined }, { start: "ab", end: undefined }),
);
const command = fc.oneof(
  { weight: 6, arbitrary: fc.record({ op: fc.constant("put" as const), key, value: fc.constantFrom("1", "22") }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("deleteKey" as const), key }) },
  { weight: 1, arbitrary: watched.map((range) => ({ op: "deleteRange" as const, ...range })) },
);
const commands = fc.array(command, { maxLength: 5 });
const nth = fc.nat(30);
const action: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 6,
    arbitrary: fc.record({
      do: fc.constant("apply" as const),
      commands,
      elapsedMs: fc.constant(0),
      slices: fc.constantFrom([1], [2, 5], [50]),
      peek: fc.boolean(),
    }),
  },
  {
    weight: 5,
    arbitrary: fc
      .tuple(
        watched,
        fc.record({
          back: fc.option(fc.integer({ min: -3, max: 30 }), { nil: undefined, freq: 2 }),
          prevKv: fc.boolean(),
          only: fc.constantFrom(undefined, undefined, "puts" as const, "deletes" as const),
          initial: fc.constantFrom(false, false, true),
          ifCompacted: fc.constantFrom("throw" as const, "reset" as const),
        }),
      )
      .map(([range, rest]) => ({ do: "watch" as const, ...range, ...rest })),
  },
  {
    weight: 8,
    arbitrary: fc.record({ do: fc.constant("credit" as const), watch: nth, bytes: fc.constantFrom(1, 120, 400, 100_000) }),
  },
  { weight: 7, arbitrary: fc.record({ do: fc.constant("pump" as const), records: fc.constantFrom(1, 2, 3, 8, 40) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constantFrom("progress" as const, "unwatch" as const), watch: nth }) },
  { weight: 2, arbitrary: fc.record({ do: fc.constant("maintain" as const), records: fc.constantFrom(1, 1_000) }) },
  { weight: 1, arbitrary: fc.constant({ do: "snapshot" as const }) },
  { weight: 1, arbitrary: fc.constant({ do: "readSnapshot" as const, bytes: 5_000 }) },
  { weight: 1, arbitrary: commands.map((list) => ({ do: "install" as const, commands: list })) },
);
const actions = fc.array(action, { minLength: 1, maxLength: 100, size: "max" });
const history = fc.record({ maxRevisions: fc.constantFrom(2, 6, 15, 1_000), maxBytes: fc.constant(1_000_000) });
/** Small limits, so that transactions and deletions of only a few keys are sent in parts. */
const parts = fc.constantFrom(
  { events: 1, bytes: 1_000, totalBytes: 10_000, minBytes: 100 },
  { events: 2, bytes: 1_000, totalBytes: 10_000, minBytes: 100 },
  { events: 100, bytes: 150, totalBytes: 10_000, minBytes: 100 },
  { events: 100, bytes: 150, totalBytes: 100, minBytes: 60 },
  { events: 100, bytes: 1_000_000, totalBytes: 10_000_000, minBytes: 100 },
);

/** @guarantee watches */
test("each watcher receives exactly its events or is notified of a gap, however many start and fall behind", async () => {
  await fc.assert(
    fc.property(history, parts, actions, (limits, partLimits, steps) => {
      new ModelHarness({ createTable: createSimpleTable, history: limits, parts: partLimits }).run(steps);
    }),
    propertyRuns(750),
  );
});

/** Matches the names of watcher-related mutants. */
const WATCHER_MUTANT_PATTERN = /watcher|progress/;

const internals = await loadKvInternals();

describe("the property rejects a hub in which", () => {
  const watcherMutants = internals.KV_MUTANTS.filter((mutant) => WATCHER_MUTANT_PATTERN.test(mutant.name));
  for (const mutant of [...watcherMutants, ...internals.SPLIT_REVISION_MUTANTS]) {
    const { name, mutate = () => undefined, createTable = internals.createSimpleTable, actions: directed } = mutant;
    test(name, async () => {
      if (directed !== undefined) {
        const options = {
          createTable,
          history: { maxRevisions: 1_000, maxBytes: 1_000_000 },
          parts: { events: 1, bytes: 1_000, totalBytes: 10_000, minBytes: 100 },
        };
        new internals.ModelHarness(options).run(directed);
        assert.throws(
          () => new internals.ModelHarness({ ...options, mutate }).run(directed),
          (error) => !(error instanceof internals.MissingMutationTarget),
        );
        return;
      }
      const failure = await failureOf(
        fc.property(history, parts, actions, (limits, partLimits, steps) => {
          new internals.ModelHarness({ createTable, mutate, history: limits, parts: partLimits }).run(steps);
        }),
        { numRuns: 500, seed: 1, endOnFailure: true },
      );
      assert.ok(failure, "the property did not detect the mutant");
      if (failure.cause instanceof internals.MissingMutationTarget) throw failure.cause;
    });
  }
});

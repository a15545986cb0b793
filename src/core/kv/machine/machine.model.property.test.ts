import { test } from "node:test";
import * as fc from "fast-check";
import type { Table } from "../table/table.ts";
import { createTable } from "../table/packed-table.ts";
import { createSimpleTable } from "../test/simple-table.ts";
import { actions, history, ModelHarness } from "../test/model-harness.ts";

const TABLES: readonly { readonly name: string; readonly createTable: () => Table; readonly runs: number }[] = [
  { name: "simple", createTable: createSimpleTable, runs: 1_500 },
  { name: "packed", createTable: () => createTable({ hashSeed: { low: 1, high: 2 } }), runs: 500 },
];

for (const { name, createTable: create, runs } of TABLES) {
  /** @guarantee identical-members */
  test(`state, ranges, watches and snapshots match the model after any actions, on a ${name} table`, async () => {
    await fc.assert(
      fc.property(history, actions, (limits, steps) => {
        new ModelHarness({ createTable: create, history: limits }).run(steps);
      }),
      { numRuns: runs },
    );
  });
}

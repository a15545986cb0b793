import assert from "node:assert/strict";
import { test } from "node:test";
import { apply, newMachine } from "../core/kv/test/apply-helpers.ts";
import { SNAPSHOT_PLAN_STEP_ENTRIES } from "./limits.ts";
import { SnapshotFileWriter } from "./snapshot-writer.ts";

test("a slice of the key scan visits fewer keys when their histories are long", (context) => {
  const [keys, versions] = [1_000, 20];
  const machine = newMachine();
  for (let version = 0; version < versions; version++) {
    apply(machine, (batch) => {
      for (let key = 0; key < keys; key++) batch.put(Buffer.from(`k${key}`), Buffer.from("v"));
    });
  }
  apply(machine, (batch) => batch.compact(keys + 2));
  const view = machine.copy();
  const { revision, compactRevision, clockMs } = machine;
  const description = {
    clusterId: "",
    revision,
    sequence: 0,
    compactRevision,
    index: 1,
    clockMs,
    featureLevel: 1,
    writtenBy: "",
  };
  const writer = new SnapshotFileWriter(view, description);
  context.after(() => writer.cancel());
  let visited = 0;
  const asOf = view.table.asOf.bind(view.table);
  view.table.asOf = (ref, at) => (visited++, asOf(ref, at));
  writer.read(1 << 20);
  assert.ok(visited > 0 && visited * versions <= 2 * SNAPSHOT_PLAN_STEP_ENTRIES, `visited ${visited} keys`);
});

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { LINEAGE_NODES_MAX, extendLineage, readLineage } from "./lineage.ts";

test("the lineage survives a torn line, and keeps its newer half when it is full", () => {
  const directory = temporaryDirectory();
  const ids = Array.from({ length: LINEAGE_NODES_MAX + 1 }, (_, i) => String(i).padStart(16, "0"));
  writeFileSync(join(directory, "lineage"), `${ids.slice(0, -2).join("\n")}\nabc`);
  for (const id of [...ids.slice(-2), ids.at(-1)!]) assert.ok(extendLineage(directory, id));
  assert.deepEqual(readLineage(directory), ids.slice(LINEAGE_NODES_MAX / 2));
  assert.equal(extendLineage(join(directory, "missing"), ids[0]!), false);
});

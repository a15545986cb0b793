/** Compares the generated tables with the .proto files. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { repoPath } from "../../../test/support/paths.ts";

void test("the tables match the .proto files", () => {
  const script = repoPath("scripts/schema.mjs");
  const { status, stderr } = spawnSync(process.execPath, [script, "--check"], { encoding: "utf8" });
  assert.equal(status, 0, stderr);
});

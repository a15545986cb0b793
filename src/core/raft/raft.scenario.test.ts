/**
 * Runs the data-driven scenario files, which document notable interactions. RAFT_SCENARIOS=write
 * rewrites them with the current output. Review the diff before committing it.
 */
import assert from "node:assert/strict";
import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { runScenario } from "./test/scenario.ts";
import { repoPath, readText } from "../../../test/support/paths.ts";

const directory = repoPath("src/core/raft/test/scenarios");

for (const name of readdirSync(directory).sort()) {
  if (!name.endsWith(".txt")) continue;
  test(`scenario ${name.slice(0, -4)}`, () => {
    const path = join(directory, name);
    const text = readText(path);
    const output = runScenario(text);
    if (process.env["RAFT_SCENARIOS"] === "write") writeFileSync(path, output);
    else assert.equal(output, text);
  });
}

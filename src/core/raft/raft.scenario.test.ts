/**
 * Runs the data-driven scenario files, which document notable interactions. RAFT_SCENARIOS=write
 * rewrites them with the current output. Review the diff before committing it.
 */
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { runScenario } from "./test/scenario.ts";

/** Locates the scenario files, which exist only in the source tree and not in the build output. */
function scenarioDirectory(): string {
  let directory = dirname(fileURLToPath(import.meta.url));
  while (!existsSync(join(directory, "package.json"))) directory = dirname(directory);
  return join(directory, "src/core/raft/test/scenarios");
}

const directory: string = scenarioDirectory();

for (const name of readdirSync(directory).sort()) {
  if (!name.endsWith(".txt")) continue;
  test(`scenario ${name.slice(0, -4)}`, () => {
    const path = join(directory, name);
    const text = readFileSync(path, "utf8");
    const outcome = runScenario(text);
    if (process.env["RAFT_SCENARIOS"] === "write") writeFileSync(path, outcome);
    else assert.equal(outcome, text);
  });
}

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { test } from "node:test";
import { temporaryDirectory } from "./temporary-directory.ts";

test("a temporary directory outlives the hooks that stop its writers", (context) => {
  const directory = temporaryDirectory();
  context.after(() => assert.ok(existsSync(directory)));
});

test("a temporary directory is removed when its process exits", () => {
  const module = JSON.stringify(import.meta.resolve("./temporary-directory.ts"));
  const program = `import(${module}).then(({ temporaryDirectory }) => process.stdout.write(temporaryDirectory()))`;
  const directory = execFileSync(process.execPath, ["-e", program], { encoding: "utf8" });
  assert.match(directory, /d-engine-/);
  assert.equal(existsSync(directory), false);
});

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { totalmem } from "node:os";
import { test } from "node:test";
import { usableMemory } from "./node-memory.ts";
import { repoUrl } from "../../../test/support/paths.ts";

const MIB = 2 ** 20;

test("usable memory is limited by both the machine's memory and the heap limit", () => {
  assert.ok(usableMemory() > 16 * MIB && usableMemory() <= totalmem());
  const module = repoUrl("src/host/memory/node-memory.ts").href;
  const script = `import { usableMemory } from ${JSON.stringify(module)}; console.log(usableMemory());`;
  const stdout = execFileSync(process.execPath, ["--max-old-space-size=200", "--input-type=module", "-e", script], {
    encoding: "utf8",
  });
  assert.ok(Number(stdout) < 200 * MIB, stdout);
});

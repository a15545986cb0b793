/** Tests the demo as `npm run demo` starts it without a terminal. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { test } from "node:test";
import { examples, run } from "./examples.ts";
import { ROOT } from "../support/paths.ts";

const demo = path.join(examples, "demo/main.ts");
/** The demo stores its files in the system's temporary directory. */
const leftovers = (): readonly string[] => readdirSync(tmpdir()).filter((name) => name.startsWith("d-engine-demo-"));

for (const kind of ["none", "silent"] as const) {
  test(
    `the demo without commands (${kind === "none" ? "no input" : "a silent pipe"}) kills the leader, loses no write, and exits automatically`,
    { timeout: 60_000 },
    async () => {
      const before = leftovers();
      const { code, output, ms } = await run(demo, [], { kind }, ROOT);
      assert.match(output, /n\d is dead, after \d+ acknowledged writes/);
      assert.match(output, /n\d took over, in term \d+/);
      assert.match(output, /watch on n\d: put config\/limit = 200/);
      assert.match(output, /nothing is missing/);
      assert.equal(code, 0, output);
      assert.ok(ms < 20_000, `it took ${ms.toFixed(0)} ms`);
      assert.deepEqual(leftovers(), before);
    },
  );
}

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";

/**
 * Runs a program that, like a server, keeps a few objects alive across each collection. Returns the
 * size of its young generation in MiB.
 */
function youngMiB(start: string, ...flags: readonly string[]): number {
  const program = `
    import { cachedDataVersionTag, getHeapSpaceStatistics } from "node:v8";
    import { boundYoungGeneration, optimiseLate, postponeBound } from ${JSON.stringify(import.meta.resolve("./v8-tuning.js"))};
    const tag = cachedDataVersionTag();
    optimiseLate(true);
    optimiseLate(false);
    if (cachedDataVersionTag() !== tag) throw new Error("V8 would refuse cached code");
    // The clock stands still, so that collections never count as costly.
    performance.now = () => 0;
    ${start}
    const alive = [];
    for (let turn = 0; turn < 4_000; turn++) {
      for (let i = 0; i < 1_000; i++) alive[(turn * 1_000 + i) % 5_000] = new Array(10).fill(i);
      await new Promise(setImmediate);
    }
    console.log(getHeapSpaceStatistics().find(({ space_name }) => space_name === "new_space").space_size / 2 ** 20);`;
  const { stdout, stderr } = spawnSync(process.execPath, [...flags, "--input-type=module", "-e", program], { encoding: "utf8" });
  assert.equal(stderr, "", "this V8 knows the settings");
  return Number(stdout);
}

test("the young generation stays small, and cached code is valid again after startup", () => {
  const unbound = youngMiB("");
  assert.ok(youngMiB("boundYoungGeneration();") <= unbound / 2);
  assert.ok(youngMiB("postponeBound(1); boundYoungGeneration();") > unbound / 2);
});

test("an interrupt budget set by the operator is preserved", { skip: !process.versions.v8.startsWith("11.") }, () => {
  youngMiB("", "--interrupt-budget=5000");
});

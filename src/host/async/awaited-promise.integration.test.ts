import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";

/** Runs a program in which `start(ms)` returns a promise of work that does not keep the process alive by itself. */
function run(body: string): { readonly status: number | null; readonly stdout: string; readonly stderr: string } {
  const program = `
    import { setTimeout } from "node:timers/promises";
    import { AwaitedPromise } from ${JSON.stringify(new URL("awaited-promise.js", import.meta.url).href)};
    const start = (ms) => new AwaitedPromise(setTimeout(ms, "done", { ref: false }));
    const ignore = () => {};
    ${body}`;
  const args = ["--input-type=module", "--eval", program];
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: "utf8", timeout: 60_000 });
  return { status, stdout, stderr };
}

test("every way to wait for the promise keeps the process alive", () => {
  for (const wait of [
    "await start(100)",
    "await start(100).then((value) => value)",
    "await start(100).catch(ignore)",
    "await start(100).catch(ignore).catch(ignore)",
    "await start(100).then(undefined, ignore)",
    "await start(100).finally(ignore)",
    "await Promise.race([start(100).catch(ignore)])",
  ])
    assert.deepEqual({ wait, ...run(`console.log(${wait});`) }, { wait, status: 0, stdout: "done\n", stderr: "" });
});

test("a handler of rejections does not keep the process alive", () => {
  assert.deepEqual(run("start(3_600_000).catch(ignore).catch(ignore);"), { status: 0, stdout: "", stderr: "" });
});

test("catch() handles a rejection, and what its handler throws is still reported", () => {
  const rejected = `new AwaitedPromise(Promise.reject(new Error("first")))`;
  assert.deepEqual(run(`console.log(await ${rejected}.catch(String));`), { status: 0, stdout: "Error: first\n", stderr: "" });
  const { status, stderr } = run(`${rejected}.catch(() => Promise.reject(new RangeError("second")));`);
  assert.equal(status, 1);
  assert.match(stderr, /^RangeError: second/m);
});

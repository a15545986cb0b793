/** Tests when the iteration for a call runs. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { resolveOptions } from "../options/resolve-options.ts";
import { Node } from "./node.ts";
import { createInlineEnvironment } from "./real-environment.ts";

/** Returns a function that makes a call after `idleMs`, and returns whether the response had to wait for the event loop. */
async function openNode(context: TestContext, iterationMs: number): Promise<(idleMs: number) => Promise<boolean>> {
  const deferred: (() => void)[] = [];
  let [now, calls, responses] = [1_000, 0, 0];
  const clock = {
    now: () => now,
    wallNow: () => now,
    setTimer: () => ({ cancel: () => {} }),
    defer: (run: () => void) => void deferred.push(run),
  };
  const options = resolveOptions({ dataDir: "memory:", thread: "inline" }).node;
  const node = await Node.open({ ...createInlineEnvironment(options), clock }, options, (messages) => {
    responses += messages.filter(({ kind }) => kind === "inspect").length;
    now += iterationMs;
  });
  context.after(() => node.kill());
  const runEventLoop = async (): Promise<void> => {
    do {
      for (const run of deferred.splice(0)) run();
      await new Promise((resolve) => setImmediate(resolve));
    } while (deferred.length > 0);
  };
  await runEventLoop();
  return async (idleMs) => {
    now += idleMs;
    node.receive([{ kind: "inspect", call: ++calls, timeoutMs: 1_000 }]);
    await Promise.resolve();
    const hasWaited = responses < calls;
    if (hasWaited) await runEventLoop();
    assert.equal(responses, calls);
    return hasWaited;
  };
}

test("a lone call is served at once, and one that follows an iteration closely waits for others", async (context) => {
  const call = await openNode(context, 0.1);
  assert.deepEqual([await call(1), await call(0), await call(1)], [false, true, false]);
});

test("calls that keep arriving do not starve the event loop", async (context) => {
  const call = await openNode(context, 1);
  const waits: boolean[] = [];
  while (waits.length < 12) waits.push(await call(0.1));
  assert.deepEqual([waits.indexOf(true), waits.lastIndexOf(true)], [5, 11]);
});

/**
 * In a single-member cluster, the node syncs on its own thread and callers read single keys from
 * shared memory. These tests cover what that optimization must not change.
 */
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setImmediate, setTimeout as sleep } from "node:timers/promises";
import { Engine, EngineError } from "d-engine";
import { serve } from "d-engine/server";
import { repoUrl } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

/** Opens an engine and lets it establish that its disk is fast. */
async function openWarmEngine(
  context: TestContext,
): Promise<{ engine: Engine; injectFault: (spec: string) => string; logged: string[] }> {
  const directory = temporaryDirectory();
  const dataDir = path.join(directory, "data");
  const workerUrl = repoUrl("test/support/faulty/worker.ts");
  const logged: string[] = [];
  const engine = await Engine.open({ dataDir, workerUrl, log: ({ message }) => void logged.push(message) });
  context.after(async () => {
    await engine.close();
  });
  for (let i = 0; i < 200; i++) await engine.put("a", "1");
  const injectFault = (spec: string): string => {
    writeFileSync(`${dataDir}.fault`, spec);
    return `${dataDir}.fault`;
  };
  return { engine, injectFault, logged };
}

/** @guarantee slow-or-full-disks */
test("single keys are readable during a stalled sync, and everything is readable during the next one", async (context) => {
  const { engine, injectFault, logged } = await openWarmEngine(context);
  const { signal } = new AbortController();
  for (const read of [() => engine.get("a", { signal }), async () => (await engine.range({ prefix: "a" })).kvs[0]]) {
    const before = await read();
    const faultFile = injectFault("stall 1500");
    const writing = engine.put("a", "2").then(() => "written");
    while (existsSync(faultFile)) await sleep(5);
    const first = await Promise.race([writing, read().then((kv) => kv?.modRevision)]);
    assert.equal(first, before?.modRevision, "the read returns first, without unsynced data");
    await writing;
  }
  assert.equal(logged.filter((message) => message === "slow log sync").length, 2);
});

/** @guarantee slow-or-full-disks */
test("probes respond during a stalled sync", async (context) => {
  const { engine, injectFault } = await openWarmEngine(context);
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  try {
    const probe = async (name: string): Promise<number> => (await fetch(`http://${server.addresses[0]}/${name}`)).status;
    const probeAll = (): Promise<number[]> => Promise.all(["readyz", "livez", "health"].map(probe));
    assert.deepEqual(await probeAll(), [200, 200, 200]);
    const faultFile = injectFault("stall 1500");
    const writing = engine.put("a", "2").then(() => "written");
    while (existsSync(faultFile)) await sleep(5);
    assert.deepEqual(await Promise.race([writing, probeAll()]), [200, 200, 200]);
    await writing;
  } finally {
    await server.close();
  }
});

/** @guarantee slow-or-full-disks */
test("a lease renewed in time survives a stall longer than its TTL", async (context) => {
  const { engine, injectFault } = await openWarmEngine(context);
  const lease = await engine.lease({ ttlMs: 1_500, keepAlive: false });
  for (let i = 0; i < 5; i++) await engine.put("b", "1", { lease: lease.id });
  const faultFile = injectFault("stall 2000");
  const calls: Promise<unknown>[] = [engine.put("a", "2")];
  while (existsSync(faultFile)) await sleep(5);
  for (let i = 0; i < 10; i++) {
    calls.push(engine.leases.renew(lease.id));
    await sleep(200);
  }
  await Promise.all(calls);
  assert.equal((await engine.get("b"))?.text(), "1");
});

test("a failed sync stops the node, and its write is not acknowledged", async (context) => {
  const { engine, injectFault } = await openWarmEngine(context);
  injectFault("failing 0");
  await assert.rejects(engine.put("a", "2"), (error) => EngineError.is(error) && error.mayHaveApplied);
  assert.match(engine.health().reasons.join(), /reopening, because of DISK_FAILED/);
  await assert.rejects(engine.get("a"), (error) => EngineError.is(error, "UNAVAILABLE"));
});

/** @guarantee linearizability */
test("nothing is read from shared memory after the node's thread has crashed", async (context) => {
  const { engine, injectFault } = await openWarmEngine(context);
  const faultFile = injectFault("crash 0");
  const writing = engine.put("a", "2").catch(() => {}); // The response may be sent before the crash.
  await setImmediate();
  // Block this thread so that it is not notified of the crash. Another process could open the
  // directory meanwhile.
  const pause = new Int32Array(new SharedArrayBuffer(4));
  while (existsSync(faultFile)) Atomics.wait(pause, 0, 0, 5);
  Atomics.wait(pause, 0, 0, 1_000);
  await assert.rejects(engine.get("a"), { code: "UNAVAILABLE" });
  await writing;
});

test("the node keeps running if other code in its thread handles an uncaught error", async (context) => {
  const { engine, injectFault } = await openWarmEngine(context);
  injectFault("crash 1");
  for (const value of ["2", "3"]) await engine.put("a", value);
  assert.equal((await engine.get("a"))?.text(), "3");
});

/** @guarantee linearizability */
test("a read does not overtake a watch that was opened before it", async (context) => {
  const { engine, injectFault } = await openWarmEngine(context);
  const faultFile = injectFault("stall 300");
  const writing = engine.put("a", "2");
  while (existsSync(faultFile)) await sleep(5);
  // The watch reaches the node after that write, so the read must reflect the write.
  const watch = engine.watch("a");
  const seen = [(await engine.get("a"))?.text()];
  await writing;
  await engine.put("a", "3");
  for await (const batch of watch) {
    if (batch.kind === "events") seen.push(...batch.events.map((event) => ("kv" in event ? event.kv.text() : undefined)));
    if (seen.includes("3")) break;
  }
  assert.ok(seen.includes("2"), seen.join());
});

test("a loop of linearizable reads does not starve timers", async (context) => {
  const { engine } = await openWarmEngine(context);
  const writing = sleep(5).then(() => engine.put("b", "1"));
  for (let reads = 0; (await engine.get("b")) === undefined; reads++) assert.ok(reads < 5_000_000);
  await writing;
});

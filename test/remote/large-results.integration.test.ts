/** Tests writes whose results are larger than any buffer between the node and the caller. None may fail because of its size. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { until } from "../../src/host/test/until.ts";
import { Engine, type Client } from "../../src/index.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { connectForTest, startRelay } from "../../src/remote/test/clients.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { SPOOL_MEMORY_BYTES_MAX } from "../../src/snapshot-file/snapshot-input.ts";

const TEST_TIMEOUT = { timeout: 300_000 };
const LONG_TIMEOUTS = { timeoutMs: 120_000 };
const filledValue = (fill: number, length = 100_000): Uint8Array => new Uint8Array(length).fill(fill);
const runConcurrently = <T>(length: number, call: (index: number) => Promise<T>): Promise<T[]> =>
  Promise.all(Array.from({ length }, (_, index) => call(index)));

/** The results have 80 MB, and their value is replaced and compacted before they are read. */
async function readWhileOverwriting(client: Client): Promise<void> {
  await client.put("large", filledValue(1));
  const reads = runConcurrently(800, async (index) => {
    const { results } = await client.txn({ success: [{ increment: "count" }, { get: "large" }] });
    return results[0]! > index && results[1]!.version > 0 && results[1]!.value.length;
  });
  const replaced = client.put("large", "small", { prevKv: true });
  const laterWrites = runConcurrently(3, () => client.put("other", ""));
  assert.deepEqual(new Set(await reads), new Set([100_000]));
  assert.deepEqual((await replaced).prevKv?.value, filledValue(1));
  await laterWrites;
}

/** @guarantee bounded-memory */
test("concurrent writes get their large results, although history keeps only one revision", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context, {}, { ...LONG_TIMEOUTS, history: { maxRevisions: 1 } });
  await readWhileOverwriting(engine);
  await readWhileOverwriting(await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS }));
});

/** @guarantee bounded-memory */
test("writes that return ranges wait for their turn, in order, and get their whole results", TEST_TIMEOUT, async (context) => {
  const { engine, address } = await startServed(context, {}, LONG_TIMEOUTS);
  // Keys are never omitted. These results have 75 MB of them.
  await runConcurrently(100, (index) => engine.put(`long/${String(index).padStart(30_000)}`, ""));
  for (const client of [engine, await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS })]) {
    await client.delete("count");
    const rangeWrites = runConcurrently(25, async () => {
      const { results } = await client.txn({ success: [{ increment: "count" }, { range: { prefix: "long/" } }] });
      return [results[0], results[1]!.kvs.length];
    });
    assert.equal(await client.increment("count"), 26);
    assert.deepEqual(
      await rangeWrites,
      Array.from({ length: 25 }, (_, index) => [index + 1, 100]),
    );
  }
});

/** @guarantee at-most-once-writes */
test("a write whose response was lost gets its large result on the next connection", TEST_TIMEOUT, async (context) => {
  const { engine, address: direct } = await startServed(context, { advertise: ["http://127.0.0.1:1"] }, { thread: "inline" });
  const { relay, address } = await startRelay(context, direct);
  const client = await connectForTest(context, { endpoints: [address], ...LONG_TIMEOUTS });
  const appliedIndex = (): number => internalsOf(engine)!.reads.indexes().appliedIndex;
  const loseResponse = async (): Promise<void> => {
    const before = appliedIndex();
    relay.dropResponses();
    await until(() => appliedIndex() > before, 60_000);
    relay.cut();
    relay.heal();
  };
  await client.put("k", filledValue(1));
  const lost = loseResponse();
  assert.deepEqual((await client.put("k", filledValue(2), { prevKv: true })).prevKv?.value, filledValue(1));
  await lost;

  // The update loses its race, and the response that says so is lost too.
  const seen: number[] = [];
  let cut: Promise<void> | undefined;
  await client.update("k", async (kv) => {
    if (seen.push(kv!.value[0]!) > 1) return "updated";
    await engine.put("k", filledValue(3));
    cut = loseResponse();
    return "stale";
  });
  await cut;
  assert.deepEqual([seen, (await engine.get("k"))!.text()], [[2, 3], "updated"]);

  await client.put("k", filledValue(4));
  const last = client.put("k", "", { prevKv: true });
  await client.close();
  assert.deepEqual((await last).prevKv?.value, filledValue(4));
});

/** @guarantee at-most-once-writes */
test("a transaction whose values exceed the limit reports whether it has written", TEST_TIMEOUT, async (context) => {
  const { engine } = await startServed(context, {}, LONG_TIMEOUTS);
  await engine.put("large", filledValue(1, 1_000_000));
  await assert.rejects(engine.getMany(Array.from({ length: 70 }, () => "large")), { code: "OVERLOADED", message: /read fewer/ });
  const gets = Array.from({ length: 70 }, () => ({ get: "large" }));
  const txn = (version: number) =>
    engine.txn({ compare: [{ key: "large", version }], success: [{ put: "done", value: "" }, ...gets], failure: gets });
  await assert.rejects(txn(7), { code: "OVERLOADED", mayHaveApplied: false, message: /failure branch .* wrote nothing/ });
  assert.equal(await engine.get("done"), undefined);
  await assert.rejects(txn(1), { code: "OVERLOADED", mayHaveApplied: true, message: /success branch/ });
  assert.notEqual(await engine.get("done"), undefined);
});

test("a snapshot stream that is too long for memory is restored, and leaves no temporary file", TEST_TIMEOUT, async (context) => {
  const { engine } = await startServed(context, {}, LONG_TIMEOUTS);
  for (let i = 0; i <= SPOOL_MEMORY_BYTES_MAX >> 20; i++) await engine.put(`k${i}`, filledValue(i, 1 << 20));
  const directory = temporaryDirectory();
  const dataDir = join(directory, "data");
  await Engine.restore({ from: engine.maintenance.snapshot(), dataDir, bumpRevision: 0 });
  assert.deepEqual(readdirSync(directory), ["data"]);
  const restored = await Engine.open({ dataDir, ...LONG_TIMEOUTS });
  context.after(() => restored.close());
  assert.deepEqual(await restored.maintenance.hash(), await engine.maintenance.hash());
});

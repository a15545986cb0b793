import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Engine } from "../../engine/engine.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";
import type { MoveOp } from "../transaction.ts";

const CLAIM = { move: { prefix: "todo/" }, limit: 2, strip: 5, to: "doing/" } satisfies MoveOp;

async function open(context: TestContext): Promise<Engine> {
  const cluster = await createTestCluster({ seed: 1 });
  context.after(() => cluster.close());
  return await cluster.leader();
}

test("a move renames the lowest keys, also in a namespace, and a count guards it", async (context) => {
  const engine = await open(context);
  for (const client of [engine, engine.namespace("é/")]) {
    const large = "x".repeat(10_000);
    await Promise.all([client.put("todo/c", "3"), client.put("todo/a", large, { ttlMs: 60_000 }), client.put("todo/b", "2")]);
    const txn = { compare: [{ range: { prefix: "doing/" }, count: { lessThan: 2 } }], success: [CLAIM] } as const;
    const first = await client.txn(txn);
    assert.ok(first.succeeded && first.results[0].more);
    assert.deepEqual(
      first.results[0].kvs.map((kv) => [kv.key, kv.text(), kv.lease, kv.modRevision]),
      [
        ["doing/a", large, undefined, first.revision],
        ["doing/b", "2", undefined, first.revision],
      ],
    );
    assert.equal((await client.txn(txn)).succeeded, false);
    assert.equal((await client.txn({ compare: [{ range: { prefix: "todo/" }, count: 1 }] })).succeeded, true);
    await client.put("doing/c", "");
    await assert.rejects(client.txn({ success: [CLAIM] }), { code: "ALREADY_EXISTS", mayHaveApplied: false });
    for (const invalid of [{ strip: -1 }, { strip: 7 }, { limit: 1_001 }, { to: "" }, { to: "todo/x" }, { value: large }])
      await assert.rejects(client.txn({ success: [{ ...CLAIM, ...invalid }] }), { code: "INVALID_ARGUMENT" });
  }
});

test("storeBytes compares the size of all live keys, without history, also from a namespace", async (context) => {
  const engine = await open(context);
  await engine.put("a", "x".repeat(1_000));
  await engine.put("a", "123");
  await engine.put("gone", "");
  await engine.delete("gone");
  for (const success of [[], [{ delete: "missing" }]]) {
    const holds = async (storeBytes: number): Promise<boolean> =>
      (await engine.namespace("app/").txn({ compare: [{ key: "k", storeBytes }], success })).succeeded;
    assert.deepEqual([await holds(67), await holds(68)], [false, true]);
  }
});

test("an abort in a nested transaction rejects the outer one with the caller's error", async (context) => {
  const engine = await open(context);
  const veto = { txn: { failure: [{ abort: () => new Error("first") }], success: [{ abort: () => new Error("second") }] } };
  await assert.rejects(engine.txn({ success: [{ put: "a", value: "" }, veto] }), { message: "second" });
  assert.equal(await engine.get("a"), undefined);
});

test("a move is charged to the limits of its destination and credited to those of its source", async (context) => {
  const engine = await open(context);
  await Promise.all(["q/todo/a", "q/todo/b", "q/todo/c"].map((key) => engine.put(key, "")));
  await engine.auth.setLimits({ prefix: "q/" }, { maxKeys: 3 });
  await engine.auth.setLimits({ prefix: "q/doing/" }, { maxKeys: 2 });
  const client = engine.namespace("q/");
  await client.txn({ success: [CLAIM] });
  await assert.rejects(client.txn({ success: [CLAIM] }), { code: "NO_SPACE", message: /q\/doing\// });
});

test("moves cannot grow a store far beyond its quota", async (context) => {
  const maxDataBytes = 1 << 16;
  const cluster = await createTestCluster({ seed: 1, nodes: 1, engine: { limits: { maxDataBytes }, history: "forever" } });
  context.after(() => cluster.close());
  const engine = await cluster.leader();
  const step = (at: number): MoveOp => ({ move: { prefix: `${at % 2}/` }, limit: 1, strip: 2, to: `${(at + 1) % 2}/` });
  const usedBytes = async (): Promise<number> => (await engine.maintenance.status()).dataBytes;
  // The leader cannot know the size of a kept value, so it must not admit many such moves at once.
  await engine.put(`0/${"k".repeat(1_000)}`, "x".repeat(5_000));
  await Promise.allSettled(Array.from({ length: 100 }, (_, at) => engine.txn({ success: [step(at)] })));
  assert.ok((await usedBytes()) < 2 * maxDataBytes, `${await usedBytes()} bytes`);
  const shuffle = async (): Promise<void> => {
    for (let at = 0; at < 100; at++) await engine.txn({ success: [{ ...step(at), value: "" }] });
  };
  await assert.rejects(shuffle(), { code: "NO_SPACE" });
  assert.equal(Math.floor((await usedBytes()) / maxDataBytes), 2);
  assert.equal((await engine.delete({ all: true })).deleted, 1);
});

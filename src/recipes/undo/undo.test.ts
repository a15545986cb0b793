import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Client } from "../../client/client.ts";
import { createTestCluster } from "../../testing/test-cluster.ts";

const cluster = await createTestCluster({ seed: 3, nodes: 1, engine: { history: "forever" } });
after(() => cluster.close());
const engine = cluster.engine("n1");
const remote = await cluster.connect();
const BINARY = Uint8Array.of(97, 47, 255, 0);

async function collect<T>(stream: AsyncIterable<T>): Promise<T[]> {
  const items: T[] = [];
  for await (const item of stream) items.push(item);
  return items;
}

const dump = (client: Client): Promise<string[]> => collect(client.export({ prefix: "a/" }));

for (const [name, parent] of Object.entries({ embedded: engine, remote })) {
  test(`${name}: revert restores a prefix as of a time, except for keys that changed after the preview`, async () => {
    const client = parent.namespace(`${name}/`);
    await Promise.all([client.put(BINARY, BINARY), ...Array.from({ length: 150 }, (_, i) => client.put(`a/${i}`, String(i)))]);
    const before = await dump(client);
    await cluster.clock.advance(5_000);
    await client.delete({ prefix: "a/" });
    await Promise.all(["a/0", "a/1", "a/new", "a/newer", "b"].map((key) => client.put(key, "0")));
    const plan = await client.revert({ prefix: "a/" }, { to: "2 seconds ago" });
    const count = (kind: string): number => plan.changes.filter((change) => change.kind === kind).length;
    assert.deepEqual([count("create"), count("update"), count("delete")], [149, 1, 2]);
    assert.equal(await client.count({ prefix: "a/" }), 4, "a preview writes nothing");

    const late = ["a/1", "a/77", "a/newer"];
    for (const key of late) await client.put(key, "late");
    assert.deepEqual(await plan.apply(), { applied: 149, conflicts: late });
    for (const key of late) assert.equal((await client.get(key))?.text(), "late");
    await (await client.revert({ prefix: "a/" }, { to: plan.toRevision })).apply();
    assert.deepEqual(await dump(client), before);
    assert.equal((await client.get("b"))?.text(), "0");

    const versions = await collect(client.history({ prefix: "a/77" }));
    assert.deepEqual(
      versions.map(({ key, kind }) => `${String(key)} ${kind}`),
      ["a/77 put", "a/77 delete", "a/77 put", "a/77 put"],
    );
    assert.ok(Number(versions[1]!.time) - Number(versions[0]!.time) >= 5_000);
    assert.equal((await collect(client.history({ prefix: "a/" }))).length, 151 + 151 + 4 + 3 + 149 + 3);
  });
}

test("revert neither resurrects nor releases a lock, and leaves queues alone", async () => {
  const client = engine.namespace("recipes/");
  const released = await client.lock("locks/a");
  const { revision } = await client.put("k", "");
  await released.close();
  const held = await client.lock("locks/b");
  await client.queue("q").add(1);
  const { changes, skipped } = await client.revert({ all: true }, { to: revision });
  assert.deepEqual(changes, []);
  assert.deepEqual(
    skipped.map(({ reason }) => reason),
    ["reserved", "reserved", "leased", "leased"],
  );
  await held.close();
});

test("an import restores the bytes of an export, however it is chunked, and overwrites only on request", async () => {
  const [source, target] = [engine.namespace("source/"), remote.namespace("target/")];
  await Promise.all([source.put(BINARY, BINARY), source.put("a/bom", "\uFEFFé\n"), source.put("a/empty", "")]);
  const lines = await dump(source);
  const bytes = Array.from(Buffer.from(lines.join("")), (byte) => Uint8Array.of(byte));
  const none = { created: 0, updated: 0, unchanged: 0, conflicts: 0, skipped: 0 };
  await target.put("a/empty", "other");
  assert.deepEqual(await target.import(bytes, { dryRun: true }), { ...none, created: 2, conflicts: 1 });
  assert.deepEqual(await target.import(bytes), { ...none, created: 2, conflicts: 1 });
  assert.deepEqual(await target.import([...lines, ...lines], { overwrite: true }), { ...none, updated: 1, unchanged: 5 });
  assert.deepEqual(await dump(target), lines);
  assert.deepEqual([...(await target.get(BINARY))!.value], [...BINARY]);
  assert.deepEqual(await target.import('{"key":"l","value":"","lease":"01"}'), { ...none, skipped: 1 });
  for (const line of ["{", "[]", '{"key":"","value":""}', '{"key":"k"}', '{"key":"k","value":{"base64":"!"}}'])
    await assert.rejects(target.import(`\n${line}`), { code: "INVALID_ARGUMENT", message: /line 2 must be/ });
});

test("reverting beyond the retained history advises a backup", async () => {
  await engine.maintenance.compact((await engine.put("k", "")).revision);
  for (const to of [2, "1 hour ago"])
    await assert.rejects(remote.revert({ all: true }, { to }), { code: "COMPACTED", message: /a backup/ });
});

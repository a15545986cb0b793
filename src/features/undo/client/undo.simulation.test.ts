import assert from "node:assert/strict";
import { after, test } from "node:test";
import type { Client } from "../../../client/client.ts";
import { createTestCluster } from "../../../testing/test-cluster.ts";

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
    const plan = await client.planRevert({ prefix: "a/" }, { to: "2 seconds ago" });
    const count = (kind: string): number => plan.changes.filter((change) => change.kind === kind).length;
    assert.deepEqual([count("create"), count("update"), count("delete")], [149, 1, 2]);
    assert.equal(await client.count({ prefix: "a/" }), 4, "a preview writes nothing");

    const late = ["a/1", "a/77", "a/newer"];
    for (const key of late) await client.put(key, "late");
    assert.deepEqual(await plan.apply(), { applied: 149, conflicts: late });
    for (const key of late) assert.equal((await client.get(key))?.text(), "late");
    await (await client.planRevert({ prefix: "a/" }, { to: plan.toRevision })).apply();
    assert.deepEqual(await dump(client), before);
    assert.equal((await client.get("b"))?.text(), "0");

    const versions = await collect(client.scanHistory({ prefix: "a/77" }));
    assert.deepEqual(
      versions.map(({ key, kind }) => `${String(key)} ${kind}`),
      ["a/77 put", "a/77 delete", "a/77 put", "a/77 put"],
    );
    assert.ok(Number(versions[1]!.writtenAt) - Number(versions[0]!.writtenAt) >= 5_000);
    assert.equal((await collect(client.scanHistory({ prefix: "a/" }))).length, 151 + 151 + 4 + 3 + 149 + 3);
  });
}

/** @guarantee history-and-revert */
test("revert neither resurrects nor releases a lock, and leaves queues alone", async () => {
  const client = engine.namespace("recipes/");
  const released = await client.lock("locks/a");
  const { revision } = await client.put("k", "");
  await released.close();
  const held = await client.lock("locks/b");
  await client.queue("q").add(1);
  const { changes, skipped } = await client.planRevert({ all: true }, { to: revision });
  assert.deepEqual(changes, []);
  assert.deepEqual(
    skipped.map(({ reason }) => reason),
    ["leased", "leased"],
  );
  await held.close();
});

/** @guarantee history-and-revert */
test("an import restores the bytes of an export, however it is chunked, and overwrites only on request", async () => {
  const [source, target] = [engine.namespace("source/"), remote.namespace("target/")];
  await Promise.all([source.put(BINARY, BINARY), source.put("a/bom", "\uFEFFé\n"), source.put("a/empty", "")]);
  const lines = await dump(source);
  const bytes = Array.from(Buffer.from(lines.join("")), (byte) => Uint8Array.of(byte));
  const none = { created: 0, updated: 0, unchanged: 0, conflicts: 0, skipped: 0 };
  await target.put("a/empty", "other");
  assert.deepEqual(await target.import(bytes, { dryRun: true }), { ...none, created: 2, conflicts: 1 });
  assert.deepEqual(await target.import(bytes), { ...none, created: 2, conflicts: 1 });
  assert.deepEqual(await target.import([...lines, ...lines], { ifExists: "overwrite" }), { ...none, updated: 1, unchanged: 5 });
  assert.deepEqual(await dump(target), lines);
  assert.deepEqual([...(await target.get(BINARY))!.value], [...BINARY]);
  assert.deepEqual(await target.import('{"key":"l","value":"","lease":"01"}'), { ...none, skipped: 1 });
  assert.deepEqual(await target.import(`\uFEFF${lines.join("").replaceAll("\n", "\r\n")}`), { ...none, unchanged: 3 });
  for (const encoding of ["utf16le", "latin1"] as const)
    await assert.rejects(target.import([Buffer.from('{"key":"k","value":"é"}', encoding)]), /line 1 is not UTF-8/);
  for (const line of ["{", "[]", '{"key":"","value":""}', '{"key":"k"}', '{"key":"k","value":{"base64":"!"}}'])
    await assert.rejects(target.import(`\n${line}`), { code: "INVALID_ARGUMENT", message: /line 2 must be/ });
});

test("an import joins a character that is split between chunks, and rejects a line that would be costly to parse", async () => {
  const client = engine.namespace("hostile/");
  await client.import('{"key":"k","value":"\u{1F600}"}'.split(""));
  assert.equal((await client.get("k"))?.text(), "\u{1F600}");
  await assert.rejects(client.import('{"key":"k","value":"\uD83D"}'), { code: "INVALID_ARGUMENT", message: /surrogate/ });
  const crowded = `{"key":"k","value":"","extra":[${"{},".repeat(2_000)}{}]}`;
  await assert.rejects(client.import(crowded), { code: "INVALID_ARGUMENT", message: /line 1 must be/ });
  const punctuated = JSON.stringify({ key: "p", value: '\\"[{,'.repeat(2_000) });
  assert.equal((await client.import(punctuated)).created, 1);
  await assert.rejects(client.import(JSON.stringify({ key: "k".repeat(40_000), value: "" })), /line 1 .* got 40000/);
});

/** @guarantee history-and-revert */
test("a revert that races with writers loses none of their writes", async () => {
  const [client, writer] = [remote.namespace("race/"), engine.namespace("race/")];
  const keys = Array.from({ length: 200 }, (_, i) => `a/${i}`);
  await Promise.all(keys.map((key) => writer.put(key, "old")));
  const { revision } = await writer.put("mark", "");
  await Promise.all(keys.map((key) => writer.put(key, "bad")));
  const plan = await client.planRevert({ prefix: "a/" }, { to: revision });
  // Re-created with the value of the preview.
  await writer.delete("a/1");
  await writer.put("a/1", "bad");
  await writer.delete("a/2");
  const racing = keys.filter((_, i) => i % 10 === 0).toReversed();
  const applying = plan.apply();
  for (const key of racing) await client.put(key, "new");
  const { conflicts } = await applying;
  assert.ok(conflicts.length > 2, "some of the writes overtook the revert");
  assert.deepEqual(
    (await writer.getMany(keys)).map((kv) => kv?.text()),
    keys.map((key, i) => (i === 1 ? "bad" : i === 2 ? undefined : racing.includes(key) ? "new" : "old")),
  );
});

/** @guarantee history-and-revert */
test("a revert adapts to a low request limit, and a value at the limit does not block the other keys", async (context) => {
  const small = await createTestCluster({ seed: 1, nodes: 1, engine: { limits: { maxRequestBytes: 65_536 } } });
  context.after(() => small.close());
  const client = await small.connect();
  await client.put("a", new Uint8Array(65_536 - 48));
  for (const key of ["b", "c", "d"]) await client.put(key, new Uint8Array(30_000));
  const { revision } = await client.delete({ all: true });
  const plan = await client.planRevert({ all: true }, { to: revision - 1 });
  await assert.rejects(plan.apply(), { code: "INVALID_ARGUMENT", message: /key "a" with 65488 bytes was not written/ });
  assert.equal(await client.count({ all: true }), 3);
});

test("history keeps up with a cluster that compacts after every write", async (context) => {
  const busy = await createTestCluster({ seed: 1, nodes: 1, engine: { history: { maxRevisions: 200, minRevisions: 0 } } });
  context.after(() => busy.close());
  const [writer, reader] = [busy.engine("n1"), await busy.connect()];
  for (let i = 0; i < 300; i++) await writer.put(`a/${i % 7}`, "");
  const stop = new AbortController();
  const writing = (async () => {
    for (let i = 0; !stop.signal.aborted; i++) await writer.put(`a/${i % 7}`, "");
  })();
  const versions = await collect(reader.scanHistory({ prefix: "a/" })).finally(() => stop.abort());
  await writing;
  const revisions = versions.map(({ revision }) => revision).toSorted((a, b) => a - b);
  assert.ok(revisions.length > 100);
  assert.equal(revisions.at(-1)! - revisions[0]! + 1, revisions.length, "no revision is missing or repeated");
});

test("reverting beyond the retained history advises a backup", async () => {
  await engine.maintenance.compact((await engine.put("k", "")).revision);
  for (const to of [2, "1 hour ago"])
    await assert.rejects(remote.planRevert({ all: true }, { to }), { code: "COMPACTED", message: /a backup/ });
});

test("history from a revision includes the current one, even if nothing older is retained", async () => {
  const { revision } = await engine.put("k", "last");
  await engine.maintenance.compact(revision);
  for (const client of [engine, remote]) {
    const revisionsFrom = async (fromRevision: number): Promise<number[]> =>
      (await collect(client.scanHistory({ all: true }, { fromRevision }))).map((version) => version.revision);
    assert.deepEqual(await Promise.all([1, revision, revision + 1].map(revisionsFrom)), [[revision], [revision], []]);
  }
});

test("an import counts blank lines without spending a microtask on each", async () => {
  const lines = 10_000;
  // Loads the module, which takes more than microtasks.
  await engine.import("");
  let outcome: unknown;
  engine.import(`${" \r\n".repeat(lines)}x`).catch((error: unknown) => (outcome = error));
  for (let microtasks = 0; microtasks < lines; microtasks++) await Promise.resolve();
  assert.match(String(outcome), new RegExp(`line ${lines + 1} must be`));
});

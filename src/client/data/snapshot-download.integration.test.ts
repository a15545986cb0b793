import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import {
  createReadStream,
  createWriteStream,
  existsSync,
  mkdirSync,
  readFileSync,
  readdirSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { before, test } from "node:test";
import { pipeline } from "node:stream/promises";
import { setImmediate as nextIteration } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Engine, EngineError, type EngineOptions, type KeyValue, type RestoreOptions } from "../../index.ts";
import { LocalCluster } from "../../node/test/local-cluster.ts";
import { repoPath } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const root = temporaryDirectory();
let directories = 0;
const newDirectory = (): string => join(root, String((directories += 1)));

async function* chunked(bytes: Uint8Array, length: number = bytes.byteLength): AsyncGenerator<Uint8Array> {
  for (let offset = 0; offset < bytes.byteLength; offset += length) yield bytes.subarray(offset, offset + length);
}

async function collect(parts: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  for await (const part of parts) chunks.push(part);
  return Buffer.concat(chunks);
}

const toComparable = ({ key, modRevision, createRevision, version, lease, value }: KeyValue): unknown => [
  key,
  modRevision,
  createRevision,
  version,
  lease,
  Buffer.from(value).toString("hex"),
];

async function dumpAll(engine: Engine): Promise<readonly unknown[]> {
  const all: unknown[] = [];
  for await (const kv of engine.scan({ all: true })) all.push(toComparable(kv));
  return all;
}

/**
 * Creates a backup of a few kilobytes containing keys with history, deletions, and both kinds of
 * lease, one without keys.
 */
async function createBackup(options: Partial<EngineOptions> = {}): Promise<{
  readonly bytes: Buffer;
  readonly kvs: readonly unknown[];
  readonly revision: number;
}> {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline", ...options });
  try {
    const lease = await engine.lease({ ttlMs: 60_000, keepAlive: false, id: "00000000000000ab" });
    await engine.lease({ ttlMs: 90_000, keepAlive: false, id: "cd" });
    for (let i = 0; i < 5; i++) await engine.put(`k/${i}`, `v${i}`);
    await engine.put("k/1", "again");
    await engine.put("leased", "x", { lease });
    await engine.put("timed", "y", { ttlMs: 30_000 });
    await engine.delete("k/2");
    await engine.delete({ prefix: "k/3" });
    const { revision } = await engine.maintenance.status();
    const bytes = await collect(engine.maintenance.snapshot());
    return { bytes, kvs: await dumpAll(engine), revision };
  } finally {
    await engine.close();
  }
}

let small: Awaited<ReturnType<typeof createBackup>>;
before(async () => {
  small = await createBackup();
});

const restore = (bytes: Uint8Array, options: Partial<RestoreOptions> = {}): ReturnType<typeof Engine.restore> =>
  Engine.restore({ from: chunked(bytes), bumpRevision: 0, dataDir: newDirectory(), ...options });

/** @guarantee snapshots */
test("a restored engine has the same data, history and revision, however the backup is chunked", async () => {
  for (const from of [1, 7, 100_000].map((length) => chunked(small.bytes, length))) {
    const dataDir = newDirectory();
    const restored = await Engine.restore({ from, bumpRevision: 0, dataDir });
    assert.deepEqual(restored, { revision: small.revision, keys: small.kvs.length });
    const engine = await Engine.open({ dataDir, thread: "inline" });
    assert.deepEqual(await dumpAll(engine), small.kvs);
    assert.equal((await engine.maintenance.status()).revision, small.revision);
    // History survives the restore.
    assert.equal((await engine.get("k/2", { revision: small.revision - 2 }))?.text(), "v2");
    assert.equal((await engine.put("k/9", "new")).revision, small.revision + 1);
    await engine.close();
  }
});

test("a backup has the length and digest that etcd's tools expect", () => {
  assert.equal(small.bytes.byteLength % 512, 32);
  const digest = createHash("sha256").update(small.bytes.subarray(0, -32)).digest();
  assert.deepEqual(small.bytes.subarray(-32), digest);
});

/** @guarantee snapshots */
test("a backup from one store type can be restored and opened with another", async () => {
  const kvs = [];
  let { bytes } = small;
  for (const store of ["memory", "segments", "memory"] as const) {
    const dataDir = newDirectory();
    await Engine.restore({ from: chunked(bytes), bumpRevision: 0, dataDir, name: "one" });
    for (let attempt = 0; attempt < 2; attempt++) {
      const engine = await Engine.open({ dataDir, recordStore: store, thread: "inline" });
      assert.equal(engine.name, "one");
      kvs.push(await dumpAll(engine));
      bytes = await collect(engine.maintenance.snapshot());
      await engine.close();
    }
  }
  for (const dump of kvs) assert.deepEqual(dump, small.kvs);
});

/** @guarantee snapshots */
test("after a restore, each lease starts with its full TTL and then expires", async () => {
  const source = await Engine.open({ dataDir: "memory:", thread: "inline" });
  await source.put("gone", "x", { ttlMs: 400 });
  const lease = await source.lease({ ttlMs: 3_600_000, keepAlive: false });
  const bytes = await collect(source.maintenance.snapshot());
  await source.close();
  const dataDir = newDirectory();
  await Engine.restore({ from: chunked(bytes), bumpRevision: 0, dataDir });
  const engine = await Engine.open({ dataDir, thread: "inline" });
  const watch = engine.watch("gone", { fromRevision: 2 });
  const causes: unknown[] = [];
  for await (const batch of watch) {
    if (batch.kind === "events")
      causes.push(...batch.events.map((event) => (event.kind === "delete" ? event.cause : event.kind)));
    if (causes.length === 2) break;
  }
  assert.deepEqual(causes, ["put", "expiry"]);
  const info = await engine.leases.get(lease.id);
  assert.ok(info!.remainingMs > 3_500_000);
  // A put with `ttlMs` derives its lease ID from the entry index, which must not collide with an ID
  // in the backup.
  await engine.put("t", "1", { ttlMs: 60_000 });
  await engine.close();
});

test("each restore bootstraps a new cluster with its own ID", async () => {
  const ids = new Set<string>();
  for (let i = 0; i < 2; i++) {
    const dataDir = newDirectory();
    await Engine.restore({ from: chunked(small.bytes), bumpRevision: 0, dataDir });
    const engine = await Engine.open({ dataDir, thread: "inline" });
    ids.add(engine.clusterId);
    await engine.close();
  }
  assert.equal(ids.size, 2);
});

/** @guarantee snapshots */
test("by default a restored cluster reuses no revision that the old one issued after the backup", async () => {
  const old = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const before = await old.put("a", "1");
  const bytes = await collect(old.maintenance.snapshot());
  const lost = await old.put("a", "2");
  await old.close();
  const dataDir = newDirectory();
  const restored = await Engine.restore({ from: chunked(bytes), dataDir });
  assert.ok(restored.revision > before.revision + 1_000_000_000);
  const engine = await Engine.open({ dataDir });
  const { revision } = await engine.put("a", "3");
  await engine.close();
  assert.equal(revision, restored.revision + 1);
  assert.ok(revision > lost.revision);
});

/** @guarantee snapshots */
test("a restore with bumpRevision raises the revision and drops the history", async () => {
  const dataDir = newDirectory();
  const { revision } = await restore(small.bytes, { dataDir, bumpRevision: 1_000_000 });
  assert.equal(revision, small.revision + 1_000_000);
  const engine = await Engine.open({ dataDir });
  assert.deepEqual(await dumpAll(engine), small.kvs);
  await assert.rejects(engine.get("k/1", { revision: small.revision }), { code: "COMPACTED" });
  const watch = engine.watch({ all: true }, { fromRevision: small.revision + 500 });
  await assert.rejects(
    async () => {
      for await (const _ of watch);
    },
    { code: "COMPACTED" },
  );
  assert.equal((await engine.put("after", "")).revision, revision + 1);
  await engine.close();
  await assert.rejects(restore(small.bytes, { bumpRevision: Number.MAX_SAFE_INTEGER }), { code: "INVALID_ARGUMENT" });
});

test("a backup of an empty engine restores to an empty engine", async () => {
  const source = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const bytes = await collect(source.maintenance.snapshot());
  await source.close();
  const dataDir = newDirectory();
  assert.deepEqual(await restore(bytes, { dataDir }), { revision: 1, keys: 0 });
  const engine = await Engine.open({ dataDir, thread: "inline" });
  assert.equal((await engine.put("a", "1")).revision, 2);
  await engine.close();
});

test("pipeline() can write a backup to a restorable file", async () => {
  const file = newDirectory();
  const source = await Engine.open({ dataDir: "memory:" });
  await Promise.all(Array.from({ length: 3_000 }, (_, i) => source.put(`key/${i}`, randomBytes(300))));
  await pipeline(source.maintenance.snapshot(), createWriteStream(file));
  const kvs = await dumpAll(source);
  const dataDir = newDirectory();
  assert.equal((await Engine.restore({ from: createReadStream(file), bumpRevision: 0, dataDir })).keys, 3_000);
  const engine = await Engine.open({ dataDir });
  assert.deepEqual(await dumpAll(engine), kvs);
  await engine.close();
  await source.close();
});

/** @guarantee snapshots */
test("a backup is a point-in-time copy despite concurrent writes, deletes and compaction", async () => {
  const engine = await Engine.open({ dataDir: "memory:", history: { maxAgeMs: 0, minRevisions: 0, maxRevisions: 10 } });
  await Promise.all(Array.from({ length: 2_000 }, (_, i) => engine.put(`key/${i}`, randomBytes(200))));
  const kvs = await dumpAll(engine);
  const parts: Uint8Array[] = [];
  let round = 0;
  for await (const part of engine.maintenance.snapshot()) {
    parts.push(part);
    if (round++ > 20) continue;
    await Promise.all(Array.from({ length: 200 }, (_, i) => engine.put(`key/${i * 10}`, `changed ${round}`)));
    await engine.delete({ prefix: `key/1${round % 10}` });
  }
  assert.notDeepEqual(await dumpAll(engine), kvs);
  await engine.close();
  const dataDir = newDirectory();
  await restore(Buffer.concat(parts), { dataDir });
  const restored = await Engine.open({ dataDir, thread: "inline" });
  assert.deepEqual(await dumpAll(restored), kvs);
  await restored.close();
});

test("neither a backup nor a restore retains the chunks that it has passed on", async (context) => {
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc") as () => void;
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  context.after(() => engine.close());
  await Promise.all(Array.from({ length: 400 }, (_, i) => engine.put(`key/${i}`, randomBytes(10_000))));
  const chunks: WeakRef<ArrayBuffer>[] = [];
  let retained = Number.NaN;
  async function* observe(): AsyncGenerator<Uint8Array> {
    for await (const chunk of engine.maintenance.snapshot()) {
      if (chunks.push(new WeakRef(chunk.buffer)) === 25) {
        await nextIteration();
        collectGarbage();
        retained = chunks.filter((weak) => weak.deref() !== undefined).length;
      }
      yield chunk;
    }
  }
  await Engine.restore({ from: observe(), dataDir: newDirectory() });
  assert.ok(retained < 10, `${retained} of 25 chunks were retained`);
});

test("four backups can run concurrently, and an abandoned or aborted one frees its slot", { timeout: 20_000 }, async () => {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  await engine.put("a", randomBytes(100_000));
  for (let i = 0; i < 6; i++) for await (const _ of engine.maintenance.snapshot()) break;
  const controller = new AbortController();
  const iterators = Array.from({ length: 4 }, () =>
    engine.maintenance.snapshot({ signal: controller.signal })[Symbol.asyncIterator](),
  );
  for (const iterator of iterators) assert.equal((await iterator.next()).done, false);
  await assert.rejects(collect(engine.maintenance.snapshot()), { code: "OVERLOADED" });
  controller.abort();
  for (const iterator of iterators) await assert.rejects(async () => iterator.next(), { name: "AbortError" });
  const waiting = new AbortController();
  const pendingChunk = engine.maintenance.snapshot({ signal: waiting.signal })[Symbol.asyncIterator]().next();
  waiting.abort();
  await assert.rejects(async () => pendingChunk, { name: "AbortError" });
  await collect(engine.maintenance.snapshot());
  const iterated = engine.maintenance.snapshot();
  await collect(iterated);
  await assert.rejects(collect(iterated), { code: "INVALID_ARGUMENT" });
  await assert.rejects(collect(engine.maintenance.snapshot({ timeoutMs: 1e-6 })), { name: "TimeoutError" });
  const unread = engine.maintenance.snapshot();
  await engine.close();
  await assert.rejects(collect(unread), { code: "CLOSED" });
  assert.throws(() => engine.maintenance.snapshot(), { code: "CLOSED" });
});

const isCorruptBackup = (error: unknown): boolean => {
  assert.ok(EngineError.is(error, "CORRUPT"), String(error));
  assert.equal(error.details.path, "snapshot");
  assert.ok(error.details.offset >= 0 && error.details.offset <= small.bytes.byteLength + 1);
  return true;
};

/** @guarantee snapshots */
test("a backup with trailing bytes is rejected, as is any other file", async () => {
  const { bytes } = small;
  await assert.rejects(restore(Buffer.concat([bytes, Buffer.alloc(1)])), isCorruptBackup);
  await assert.rejects(restore(Buffer.concat([bytes, bytes])), isCorruptBackup);
  await assert.rejects(restore(randomBytes(10_000)), isCorruptBackup);
  const database = Buffer.alloc(4_096);
  database.writeUInt32LE(0xed0cdaed, 16);
  await assert.rejects(restore(database), { code: "CORRUPT" });
});

async function* texts(): AsyncGenerator<Uint8Array> {
  yield "a piece" as unknown as Uint8Array;
}

/** @guarantee snapshots */
test("a restore rejects a non-empty directory and leaves it untouched", async () => {
  const used = newDirectory();
  mkdirSync(used);
  writeFileSync(join(used, "file"), "mine");
  await assert.rejects(restore(small.bytes, { dataDir: used }), { code: "INVALID_ARGUMENT" });
  assert.deepEqual(readdirSync(used), ["file"]);
  await assert.rejects(restore(small.bytes, { dataDir: join(used, "file") }), { code: "INVALID_ARGUMENT" });
  assert.equal(readFileSync(join(used, "file"), "utf8"), "mine");
  const dataDir = newDirectory();
  mkdirSync(dataDir);
  await restore(small.bytes, { dataDir });
  await assert.rejects(restore(small.bytes, { dataDir }), { code: "INVALID_ARGUMENT" });
});

test("a restore that is aborted, or whose source fails, leaves no directory behind", async () => {
  const dataDir = newDirectory();
  const controller = new AbortController();
  const hanging = (async function* () {
    yield small.bytes.subarray(0, 100);
    await new Promise(() => {});
  })();
  const restoring = Engine.restore({ from: hanging, dataDir, signal: controller.signal });
  controller.abort();
  await assert.rejects(restoring, { name: "AbortError" });
  await assert.rejects(Engine.restore({ from: createReadStream(join(root, "none")), dataDir }), { code: "ENOENT" });
  assert.ok(!existsSync(dataDir));
});

test("a restore rejects invalid options with INVALID_ARGUMENT", async () => {
  const bootstrap = { n1: "127.0.0.1:1", n2: "127.0.0.1:2" };
  for (const invalid of [
    { dataDir: "memory:" },
    { dataDir: "" },
    { name: "" },
    { bootstrap },
    { bootstrap, name: "n3" },
    { bootstrap: {} },
    { bumpRevision: -1 },
    { bumpRevision: 0.5 },
    { from: [small.bytes] },
    { from: texts() },
    { unknown: 1 },
  ]) {
    await assert.rejects(
      restore(small.bytes, invalid as Partial<RestoreOptions>),
      { code: "INVALID_ARGUMENT" },
      JSON.stringify(Object.keys(invalid)),
    );
  }
  await assert.rejects(Engine.restore(undefined as never), { code: "INVALID_ARGUMENT" });
});

/** @guarantee snapshots */
test("a directory left by a crashed restore is rejected rather than opened as an empty engine", async () => {
  const dataDir = newDirectory();
  await restore(small.bytes, { dataDir });
  for (const name of readdirSync(dataDir)) if (name !== "identity") rmSync(join(dataDir, name), { recursive: true });
  await assert.rejects(Engine.open({ dataDir, thread: "inline" }), { code: "CORRUPT" });
});

/** @guarantee snapshots */
test("a cluster can be bootstrapped from a backup restored on each member", async () => {
  const cluster = await LocalCluster.create(["n1", "n2", "n3"]);
  const { bootstrap } = cluster;
  for (const name of Object.keys(bootstrap)) await restore(small.bytes, { dataDir: cluster.dataDir(name), name, bootstrap });
  const engines = await cluster.openAll();
  assert.equal(new Set(engines.map(({ clusterId }) => clusterId)).size, 1);
  for (const engine of engines) {
    await engine.waitReady();
    assert.deepEqual(await dumpAll(engine), small.kvs);
  }
  const { revision } = await engines[0]!.put("more", "1");
  assert.equal(revision, small.revision + 1);
  const hashes = await Promise.all(
    engines.map(async (engine) => {
      await engine.get("more", { minRevision: revision });
      return (await engine.maintenance.hash({ revision })).hash;
    }),
  );
  assert.equal(new Set(hashes).size, 1);
  // Reopen the members from their own data.
  await Promise.all([...cluster.engines.keys()].map((name) => cluster.close(name)));
  const reopened = await cluster.openAll();
  assert.equal((await reopened[1]!.get("more"))?.text(), "1");
  assert.deepEqual((await dumpAll(reopened[2]!)).length, small.kvs.length + 1);
  // A member that lost its disk rejoins with the same settings and an empty directory.
  await cluster.close("n3");
  rmSync(cluster.dataDir("n3"), { recursive: true });
  const rejoined = await cluster.open("n3", { ifWiped: "replace" });
  await rejoined.waitReady({ timeoutMs: 20_000 });
  assert.equal(rejoined.clusterId, reopened[0]!.clusterId);
  assert.deepEqual((await dumpAll(rejoined)).length, small.kvs.length + 1);
  await cluster.destroy();
});

/** @guarantee snapshots */
test("members do not bootstrap together unless all of them restored the same backup", async () => {
  const cluster = await LocalCluster.create(["n1", "n2"]);
  const { bootstrap } = cluster;
  const warned = new Promise<string>((resolve) => {
    void (async () => {
      await restore(small.bytes, { dataDir: cluster.dataDir("n1"), name: "n1", bootstrap });
      await cluster.open("n1", { log: ({ level, message }) => level === "warn" && resolve(message) });
      await cluster.open("n2");
    })();
  });
  assert.match(await warned, /peer has a different bootstrap list or backup/);
  for (const engine of cluster.engines.values()) assert.equal(engine.state.kind, "starting");
  await cluster.destroy();
});

test("status() returns the node's state, sizes and alarms", async () => {
  const dataDir = newDirectory();
  const engine = await Engine.open({ dataDir, limits: { maxDataBytes: 1 << 20 } });
  await engine.put("a", "1");
  const { revision } = await engine.put("b", "2");
  const {
    version,
    clusterId,
    memberId,
    role,
    leader,
    commitIndex,
    appliedIndex,
    keys,
    dataBytes,
    maxDataBytes,
    diskBytes,
    durable,
    alarms,
    ...rest
  } = await engine.maintenance.status();
  assert.equal(version, (JSON.parse(readFileSync(repoPath("package.json"), "utf8")) as { version: string }).version);
  assert.deepEqual([clusterId, memberId, leader], [engine.clusterId, engine.memberId, engine.memberId]);
  assert.deepEqual([role, keys, maxDataBytes, durable, alarms], ["leader", 2, 1 << 20, true, []]);
  assert.deepEqual([rest.revision, rest.compactRevision], [revision, 1]);
  assert.ok(commitIndex > 1 && appliedIndex === commitIndex && rest.term > 1 && dataBytes > 0);
  assert.ok(diskBytes > 0);
  await engine.maintenance.disarm("NOSPACE");
  await assert.rejects(engine.maintenance.disarm("SLOW"), { code: "INVALID_ARGUMENT" });
  const signal = AbortSignal.abort();
  await assert.rejects(engine.maintenance.status({ signal }), { name: "AbortError" });
  await assert.rejects(engine.maintenance.hash({ signal }), { name: "AbortError" });
  await assert.rejects(engine.maintenance.hash({ revision: 0 }), { code: "INVALID_ARGUMENT" });
  const value = randomBytes(200_000);
  await assert.rejects(
    async () => {
      for (let i = 0; ; i++) await engine.put(`fill/${i}`, value);
    },
    { code: "NO_SPACE" },
  );
  assert.deepEqual((await engine.maintenance.status()).alarms, ["NOSPACE"]);
  await assert.rejects(engine.maintenance.disarm("NOSPACE"), { code: "REJECTED" });
  await engine.close();
});

test("the hash of a revision does not depend on later writes or on compacted history", async () => {
  const first = await Engine.open({ dataDir: "memory:", thread: "inline" });
  const second = await Engine.open({ dataDir: "memory:", thread: "inline", history: { maxRevisions: 3, minRevisions: 0 } });
  for (let i = 0; i < 50; i++) for (const engine of [first, second]) await engine.put(`k/${i % 7}`, `v${i}`);
  const { revision } = await second.maintenance.status();
  const hash = await second.maintenance.hash();
  assert.equal(hash.revision, revision);
  assert.ok(hash.compactRevision > 40);
  await first.put("later", "x");
  await first.delete("k/1");
  const past = await first.maintenance.hash({ revision });
  assert.equal(past.hash, hash.hash);
  assert.equal(past.compactRevision, 1);
  assert.notEqual((await first.maintenance.hash()).hash, hash.hash);
  await assert.rejects(second.maintenance.hash({ revision: 5 }), { code: "COMPACTED" });
  await assert.rejects(second.maintenance.hash({ revision: revision + 1 }), {
    code: "FUTURE_REVISION",
    details: { currentRevision: revision },
  });
  await first.close();
  await second.close();
});

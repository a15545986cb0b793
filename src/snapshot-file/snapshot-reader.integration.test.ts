import assert from "node:assert/strict";
import { truncateSync, writeFileSync } from "node:fs";
import path from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { PLACEHOLDER_LEASE, PLACEHOLDER_VALUE } from "../core/kv/table/placeholder.ts";
import { loadSnapshotInput } from "./snapshot-input.ts";
import { loadSnapshot } from "../recovery/restore.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { Engine, type RestoreOptions } from "../index.ts";
import { encodeProto } from "../wire/codec/message-codec.ts";
import { BboltWriter, listBucket, type BucketEntry } from "./bbolt-writer.ts";
import { FILE_DIGEST_BYTES, metaChecksum } from "./format.ts";
import { SnapshotFileWriter } from "./snapshot-writer.ts";
import {
  checkBitFlips,
  checkForgeries,
  checkTruncations,
  createSnapshot,
  openFilled,
  repairFileDigest,
} from "./test/damaged-snapshots.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { KEY_BYTES_MAX } from "../core/limits.ts";

async function openRestored(context: TestContext, from: RestoreOptions["from"], skipHashCheck = false): Promise<Engine> {
  const dataDir = path.join(temporaryDirectory(), "data");
  assert.equal((await Engine.restore({ from, dataDir, bumpRevision: 0, skipHashCheck })).warnings, undefined);
  const engine = await Engine.open({ dataDir, thread: "inline" });
  context.after(() => engine.close());
  return engine;
}

const revisionKey = (revision: number): Buffer =>
  Buffer.from(`${revision.toString(16).padStart(16, "0")}5f${"0".repeat(16)}`, "hex");

/** Returns a database without a digest, in which each put creates a key at the given revision. */
function createDatabase(puts: readonly { key: string; revision: number; lease?: string }[], compactedAt: number): Readable {
  const entries = puts.map(({ key, revision, lease }): BucketEntry => {
    const kv = { key: Buffer.from(key), create_revision: revision, mod_revision: revision, version: 1 };
    return [revisionKey(revision), encodeProto("mvccpb.KeyValue", lease === undefined ? kv : { ...kv, lease })];
  });
  const writer = new BboltWriter();
  const meta = listBucket("meta", [[Buffer.from("finishedCompactRev"), revisionKey(compactedAt)]]);
  for (const _ of writer.write([listBucket("key", entries), meta]));
  return Readable.from([writer.output.written()]);
}

function readAll(reader: { read(maxBytes: number): Uint8Array | undefined }): Buffer {
  const slices: Uint8Array[] = [];
  for (let slice = reader.read(65_536); slice !== undefined; slice = reader.read(65_536)) slices.push(slice);
  return Buffer.concat(slices);
}

test("a snapshot restores the keys and their timestamps", async (context) => {
  const source = await openFilled();
  context.after(() => source.close());
  const restored = await openRestored(context, source.maintenance.snapshot());
  assert.deepEqual(await restored.getRevisionTime(130), await source.getRevisionTime(130));
  assert.deepEqual(await restored.maintenance.hash(), await source.maintenance.hash());
});

/** @guarantee upgrades */
test("a snapshot of another format version or a higher feature level is INCOMPATIBLE", async () => {
  // Revision 5 is the oldest readable one, and has no events.
  const puts = [2, 6].map((revision) => ({ key: `k${revision}`, revision }));
  const { kv, description } = await loadSnapshotInput(createDatabase(puts, 5), {
    skipHashCheck: true,
    spoolDirectory: "",
    random: createNodeRandom(),
    pause: () => Promise.resolve(),
    signal: undefined,
  });
  const inspect = (fields: object): ReturnType<typeof loadSnapshot> => {
    const writer = new SnapshotFileWriter(kv.copy(), { ...description, clusterId: "0123456789abcdef", ...fields });
    return loadSnapshot(Readable.from([readAll(writer)]), undefined, true);
  };
  assert.equal((await inspect({})).description.compactRevision, 4);
  await assert.rejects(inspect({ version: undefined }), { code: "INCOMPATIBLE", message: /earlier release candidate/ });
  await assert.rejects(inspect({ version: 4 }), { code: "INCOMPATIBLE", message: /earlier release candidate/ });
  await assert.rejects(inspect({ version: 6 }), { code: "INCOMPATIBLE", message: /later version/ });
  await assert.rejects(inspect({ featureLevel: 99 }), { code: "INCOMPATIBLE", message: /feature level 99/ });
});

test("a key whose lease is missing from the snapshot is kept, as in etcd, and can be changed", async (context) => {
  const puts = ["a", "b", "c"].map((key, at) => ({ key, revision: at + 2, lease: "00000000000000ab" }));
  const imported = await openRestored(context, createDatabase(puts, 3), true);
  for (const engine of [await openRestored(context, imported.maintenance.snapshot()), imported]) {
    assert.equal((await engine.get("a"))?.lease, "00000000000000ab");
    await engine.put("a", "changed");
    await engine.delete("b");
    await (await engine.lease({ id: "ab", ttlMs: 60_000, keepAlive: false })).revoke();
    await engine.delete("c");
    assert.equal((await engine.maintenance.status()).keys, 1);
  }
});

test("a key that looks like a placeholder survives a backup", async (context) => {
  const source = await openFilled();
  context.after(() => source.close());
  const lease = await source.lease({ id: PLACEHOLDER_LEASE, ttlMs: 600_000, keepAlive: false });
  await source.put("similar", PLACEHOLDER_VALUE, { lease });
  await source.maintenance.compact((await source.put("later", "")).revision);
  const restored = await openRestored(context, source.maintenance.snapshot());
  assert.equal((await restored.get("similar"))?.lease, lease.id);
});

test("a watch reports the previous value of an empty key that has the placeholders' lease", async (context) => {
  const engine = await Engine.open({ dataDir: "memory:" });
  context.after(() => engine.close());
  const lease = await engine.lease({ id: PLACEHOLDER_LEASE, ttlMs: 600_000, keepAlive: false });
  const { revision } = await engine.put("empty", "", { lease });
  await engine.delete("empty");
  for await (const batch of await engine.watch("empty", { fromRevision: revision + 1, prevKv: true })) {
    if (batch.kind !== "events") continue;
    assert.equal(batch.events[0]!.prevKv?.modRevision, revision);
    break;
  }
});

test("a sample of truncated, corrupted and forged snapshots is rejected", async () => {
  await checkTruncations(251);
  await checkBitFlips(127);
  await checkForgeries(120);
});

test("a file that is large enough to be hashed on another thread is verified all the same", async () => {
  await using engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  for (let i = 0; i < 70; i++) await engine.put(`k/${i}`, new Uint8Array(1_000_000).fill(i));
  const bytes = await buffer(engine.maintenance.snapshot());
  const file = path.join(temporaryDirectory(), "large.db");
  writeFileSync(file, bytes);
  let threads = 0;
  process.once("worker", () => threads++);
  assert.equal((await loadSnapshot(file)).fileDigest, bytes.subarray(-32).toString("hex"));
  assert.equal(threads, 1);
  bytes[bytes.indexOf(new Uint8Array(100).fill(69))]! ^= 1;
  writeFileSync(file, bytes);
  await assert.rejects(loadSnapshot(file), { code: "CORRUPT", message: /SHA-256/ });
});

test("loading can be aborted while it waits for the thread that hashes the file", async () => {
  // A sparse file, which takes long to hash although it has little content.
  const [bytes, databaseBytes] = [Buffer.from(await createSnapshot()), 2 ** 31];
  const pageBytes = bytes.readUInt32LE(24);
  for (const page of [0, pageBytes]) {
    bytes.writeBigUInt64LE(BigInt(databaseBytes / pageBytes), page + 56);
    bytes.writeBigUInt64LE(metaChecksum(bytes, page), page + 72);
  }
  const file = path.join(temporaryDirectory(), "sparse.db");
  writeFileSync(file, bytes);
  truncateSync(file, databaseBytes + FILE_DIGEST_BYTES);
  await assert.rejects(loadSnapshot(file, AbortSignal.timeout(200)), { code: "ABORTED" });
});

test("a raised compaction revision alone is not mistaken for a revision bump", async () => {
  for (const name of ["scheduledCompactRev", "finishedCompactRev"]) {
    const bytes = await createSnapshot();
    bytes.writeBigUInt64BE(1_000n, bytes.indexOf(name) + name.length);
    repairFileDigest(bytes);
    const { description, bumpedBy, warnings } = await loadSnapshot(Readable.from([bytes]));
    assert.deepEqual({ name, clusterId: description.clusterId, bumpedBy }, { name, clusterId: "", bumpedBy: 0 });
    assert.match(warnings.join(), /the data has changed/);
  }
});

test("a snapshot with a key that only etcd can store is INCOMPATIBLE", async (context) => {
  const database = createDatabase([{ key: "k".repeat(KEY_BYTES_MAX + 1), revision: 2 }], 1);
  await assert.rejects(openRestored(context, database, true), {
    code: "INCOMPATIBLE",
    message: /a key of \d+ bytes.*remove it in etcd/,
  });
});

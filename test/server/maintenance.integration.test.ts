/** Tests the data-related Maintenance methods: size reporting, and snapshots (backups). */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { statSync } from "node:fs";
import { readdir } from "node:fs/promises";
import path from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { ProtoMessage } from "../../src/wire/schema/messages.ts";
import { Engine } from "../../src/index.ts";
import { bytes, startServed } from "../../src/server/test/wire.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

void test("a snapshot is streamed in chunks that report the remaining bytes, ends with its digest, and can be restored", async (context) => {
  const { client } = await startServed(context);
  for (let i = 0; i < 60; i++)
    await client.call("etcdserverpb.KV", "Put", { key: bytes(`k${i}`), value: bytes("v".repeat(20_000)) });
  const blobs: Uint8Array[] = [];
  const remainingBytes: number[] = [];
  for await (const part of client.serverStream("etcdserverpb.Maintenance", "Snapshot", {})) {
    assert.ok(part.blob.byteLength > 0 && part.blob.byteLength <= 256 << 10);
    assert.equal(part.header, undefined);
    assert.match(part.version, /^3\.\d+\.\d+$/);
    blobs.push(part.blob);
    remainingBytes.push(part.remaining_bytes);
  }
  const snapshot = Buffer.concat(blobs);
  assert.equal(snapshot.byteLength % 512, 32);
  assert.deepEqual(Buffer.from(blobs.at(-1)!), createHash("sha256").update(snapshot.subarray(0, -32)).digest());
  assert.deepEqual(remainingBytes.slice(-2), [0, 0]);
  for (const [i, remaining] of remainingBytes.entries()) assert.ok(i === 0 || remaining <= remainingBytes[i - 1]!);
  const directory = temporaryDirectory();
  const from = (async function* () {
    yield* blobs;
  })();
  assert.deepEqual(await Engine.restore({ from, bumpRevision: 0, dataDir: path.join(directory, "data") }), {
    revision: 61,
    keys: 60,
  });
});

/** Returns the total size of the files under a directory. */
async function fileBytes(directory: string): Promise<number> {
  const entries = await readdir(directory, { recursive: true, withFileTypes: true });
  const files = entries.filter((entry) => entry.isFile()).map((entry) => path.join(entry.parentPath, entry.name));
  // The node may rename a file after the listing.
  return files.reduce((sum, file) => sum + (statSync(file, { throwIfNoEntry: false })?.size ?? 0), 0);
}

/** @guarantee etcd-clients */
void test("Status reports the on-disk size and how much of it is data, even for a new server", async (context) => {
  const directory = temporaryDirectory();
  const dataDir = path.join(directory, "data");
  const { client } = await startServed(context, {}, { dataDir });
  const status = (): Promise<ProtoMessage<"etcdserverpb.StatusResponse">> =>
    client.call("etcdserverpb.Maintenance", "Status", {});
  const first = await status();
  assert.ok(first.dbSize > 0 && first.dbSizeInUse <= first.dbSize && first.dbSizeQuota > 1 << 20);
  await client.call("etcdserverpb.KV", "Put", { key: bytes("k"), value: bytes("v".repeat(10_000)) });
  assert.ok((await status()).dbSizeInUse >= first.dbSizeInUse + 10_000);
  // The node preallocates files in the background, which takes a few tenths of a second. Stores
  // count whole sectors.
  for (const deadlineMs = Date.now() + 20_000; ; await setTimeout(50)) {
    const [{ diskBytes }, actualBytes] = await Promise.all([status(), fileBytes(dataDir)]);
    if (Math.abs(diskBytes - actualBytes) < 4_096) break;
    assert.ok(Date.now() < deadlineMs, `Status reports ${diskBytes} bytes, but the files total ${actualBytes}`);
  }
});

void test("dbSize stays within the quota, and shrinks after a compaction and a defragmentation", async (context) => {
  const directory = temporaryDirectory();
  const limits = { maxDataBytes: 65_536 };
  const { client } = await startServed(context, {}, { dataDir: path.join(directory, "data"), history: "forever", limits });
  const put = (): Promise<unknown> => client.call("etcdserverpb.KV", "Put", { key: bytes("k"), value: new Uint8Array(4_096) });
  await assert.rejects(async () => {
    for (let i = 0; i < 17; i++) await put();
  }, /database space exceeded/);
  const full = await client.call("etcdserverpb.Maintenance", "Status", {});
  assert.ok(full.dbSize > 50_000 && full.dbSize <= full.dbSizeQuota, `${full.dbSize} of ${full.dbSizeQuota}`);
  await client.call("etcdserverpb.KV", "Compact", { revision: full.header!.revision, physical: true });
  await client.call("etcdserverpb.Maintenance", "Defragment", {});
  assert.ok((await client.call("etcdserverpb.Maintenance", "Status", {})).dbSize < 10_000);
  await put();
});

void test("Status of an in-memory server reports the size of its data, which is never 0", async (context) => {
  const { client } = await startServed(context);
  const before = await client.call("etcdserverpb.Maintenance", "Status", {});
  assert.ok(before.dbSize > 0);
  await client.call("etcdserverpb.KV", "Put", { key: bytes("k"), value: bytes("v".repeat(10_000)) });
  const after = await client.call("etcdserverpb.Maintenance", "Status", {});
  assert.ok(after.dbSize >= 10_000 && after.dbSizeInUse === after.dbSize);
});

/** @guarantee etcd-clients */
void test("the NOSPACE alarm is shown everywhere from the first rejected write until space is freed", async (context) => {
  const { client, address } = await startServed(context, {}, { limits: { maxDataBytes: 2 << 20 } });
  const value = new Uint8Array(300_000);
  const put = (key: string, putValue: Uint8Array = value): Promise<unknown> =>
    client.outcome("etcdserverpb.KV", "Put", { key: bytes(key), value: putValue });
  const health = async (): Promise<unknown> => {
    const response = await fetch(`http://${address}/health`);
    return [response.status, await response.json()];
  };
  const noSpace = "8 etcdserver: mvcc: database space exceeded";
  let keys = 0;
  while ((await put(`k${keys}`)) !== noSpace) keys++;
  assert.ok(keys >= 5, "the first writes must be accepted");
  assert.deepEqual(await health(), [503, { health: "false", reason: "ALARM NOSPACE" }]);
  const { alarms } = await client.call("etcdserverpb.Maintenance", "Alarm", {});
  assert.deepEqual(
    alarms.map(({ alarm }) => alarm),
    [1],
  );
  assert.match((await client.call("etcdserverpb.Maintenance", "Status", {})).errors.join(), /alarm:NOSPACE/);
  assert.equal(await put("small", bytes("1")), noSpace);
  assert.equal((await fetch(`http://${address}/readyz`)).status, 200, "a full server must still be ready");

  await client.call("etcdserverpb.KV", "DeleteRange", { key: bytes("k0") });
  for (const deadlineMs = Date.now() + 20_000; ((await health()) as [number])[0] !== 200; await setTimeout(20))
    assert.ok(Date.now() < deadlineMs);
  assert.notEqual(await put("k0"), noSpace);
});

void test("a snapshot is released when its client disconnects", async (context) => {
  const { client } = await startServed(context);
  for (let i = 0; i < 60; i++)
    await client.call("etcdserverpb.KV", "Put", { key: bytes(`k${i}`), value: new Uint8Array(20_000) });
  for (let i = 0; i < 6; i++) {
    const parts = client.serverStream("etcdserverpb.Maintenance", "Snapshot", {})[Symbol.asyncIterator]();
    assert.equal((await parts.next()).done, false);
    await parts.return?.();
  }
});

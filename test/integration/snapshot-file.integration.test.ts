/**
 * Backs up an on-disk engine under write load. The restored data must match a model at the backup's
 * revision.
 */
import assert from "node:assert/strict";
import { createReadStream, createWriteStream } from "node:fs";
import path from "node:path";
import { pipeline } from "node:stream/promises";
import { test } from "node:test";
import { Engine } from "d-engine";
import { loadSnapshot } from "../../src/recovery/restore.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const WRITERS = 16;
const KEYS = 3_000;

/** An acknowledged write. */
interface AckedWrite {
  readonly revision: number;
  readonly key: string;
  /** Undefined if the write deleted the key. */
  readonly value: string | undefined;
}

/**
 * @guarantee snapshots
 *
 * A backup is complete and consistent, or it is rejected.
 *
 * A `maintenance.snapshot()` stream that is read to the end contains the complete state at one revision, along
 * with the preceding history, regardless of concurrent writes. `Engine.restore` reads the entire backup before
 * creating anything. A backup that was truncated, modified or extended, or that was created by a later version,
 * is rejected and leaves nothing behind. If a crash interrupts a restore, the directory is never opened as an
 * empty engine.
 *
 * The restored engine has the backup's data, revisions, versions, history and jobs. Active jobs are requeued,
 * with higher fencing tokens. Its cluster has a new ID, and it can use either kind of store. Members can
 * bootstrap a cluster together only if they restored the same backup.
 *
 * By default, a restore or recovery starts its revision and its jobs' tokens at the Unix time in microseconds,
 * and a cluster at the highest of its members'. Its fencing tokens are therefore higher than all that were
 * issued before the restore ran, by the source or by any other cluster restored from it. This assumes that no
 * earlier cluster is ahead of the restoring machine's clock: since each earlier restore, by that one's clock, at
 * least a microsecond has passed per revision and per write to a job, counter or web session. A restore from a
 * bucket also starts above everything in that bucket, whatever the clocks say.
 *
 * A backup is also an etcd snapshot, and etcd's snapshots can be restored. In both directions
 * (docs/etcd.md#move-from-etcd), keys keep their revisions and history, and leases, users, passwords, roles and the
 * compaction revision move with them. A held lock stays held, and fencing tokens keep increasing. The import of
 * a directory that `etcdutl` restored survives a crash at any step, and never modifies etcd's files.
 *
 * Exceptions:
 *
 * - An explicit `bumpRevision` ignores the clock, so two restores with the same one issue the same tokens.
 *   Applied to a cluster that started at the time, it puts the jobs' tokens 12 days ahead of the clock, and a
 *   reservation in a bucket can be 17 minutes ahead of the previous one. Until the clock has caught up, restores
 *   from files are not ordered after that cluster, and one from its own snapshot adds a billion and warns.
 * - A snapshot that etcd wrote is restored without a revision bump by default. If the old cluster accepted
 *   writes after the snapshot, their revisions and fencing tokens are issued again unless you request a bump.
 * - etcd does not enforce everything that d-engine does (docs/etcd.md#back-to-etcd).
 * - If the history in an etcd snapshot has a gap, only its latest revision is kept, with a warning.
 * - A backup of a lagging member is missing whatever the member has not applied.
 * - Leases restart with their full TTL after a restore.
 * - A restored cluster has no record of clients' sequence numbers, so it cannot deduplicate a retried write.
 * - Checksums detect corruption but not tampering. Anyone who can write to the file can forge a backup.
 */
test("a backup under write load restores to the state of its revision", { timeout: 120_000 }, async () => {
  const directory = temporaryDirectory();
  const file = path.join(directory, "backup");
  const source = await Engine.open({
    dataDir: path.join(directory, "source"),
    history: { maxAgeMs: 0, minRevisions: 0, maxRevisions: 2_000 },
  });
  const writes: AckedWrite[] = [];
  let stopped = false;
  const writer = async (seed: number): Promise<void> => {
    let random = seed * 7_919 + 1;
    while (!stopped) {
      random = (Math.imul(random, 1_103_515_245) + 12_345) >>> 0;
      const key = `key/${(random >>> 8) % KEYS}`;
      if ((random >>> 4) % 8 === 0) {
        const { deleted, revision } = await source.delete(key);
        if (deleted > 0) writes.push({ revision, key, value: undefined });
      } else {
        const value = `${random} `.repeat(1 + ((random >>> 6) % 40));
        writes.push({ revision: (await source.put(key, value)).revision, key, value });
      }
    }
  };
  const writers = Array.from({ length: WRITERS }, (_, i) => writer(i));
  while (writes.length < 10_000) await source.put("waiting", "");
  await source.delete("waiting");
  const before = writes.length;
  await pipeline(source.maintenance.snapshot(), createWriteStream(file));
  const during = writes.length;
  stopped = true;
  await Promise.all(writers);
  assert.ok(during > before, "writes continue during the backup");

  const { description, keys } = await loadSnapshot(createReadStream(file));
  const { revision } = description;
  const model = new Map<string, AckedWrite>();
  for (const write of writes.toSorted((a, b) => a.revision - b.revision))
    if (write.revision <= revision) model.set(write.key, write);
  for (const [key, { value }] of model) if (value === undefined) model.delete(key);
  assert.equal(keys, model.size);

  const dataDir = path.join(directory, "restored");
  assert.deepEqual(await Engine.restore({ from: createReadStream(file), bumpRevision: 0, dataDir }), { revision, keys });
  const restored = await Engine.open({ dataDir });
  for await (const kv of restored.scan({ all: true })) {
    const expected = model.get(kv.key);
    assert.deepEqual([kv.modRevision, kv.text()], [expected?.revision, expected?.value]);
    model.delete(kv.key);
  }
  assert.equal(model.size, 0);
  const { hash } = await restored.maintenance.hash({ revision });
  await restored.put("after", "x");
  assert.equal((await restored.maintenance.hash({ revision })).hash, hash);
  await restored.close();
  await source.close();
});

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
import { loadSnapshot } from "../../src/engine/restore.ts";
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

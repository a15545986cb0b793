import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import path from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { temporaryDirectory } from "../cli/test/processes.ts";
import { LocalBackup } from "../client/data/backup.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { inspectBackup } from "../engine/restore.ts";
import { Engine, EngineError } from "../index.ts";

async function openFilled(): Promise<Engine> {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  for (let i = 0; i < 150; i++) await engine.put(`k/${i % 90}`, `v${i}`, i % 40 === 0 ? { ttlMs: 600_500 } : {});
  await engine.delete({ prefix: "k/1" });
  await engine.maintenance.compact(120);
  return engine;
}

test("a snapshot and a backup in the stream format both restore the keys and their timestamps", async (context) => {
  const source = await openFilled();
  context.after(() => source.close());
  const options = { context: internalsOf(source)!.context, clusterId: source.clusterId, signal: undefined, timeoutMs: 60_000 };
  for (const from of [source.maintenance.backup(), new LocalBackup(options)]) {
    const dataDir = path.join(temporaryDirectory(context), "data");
    assert.equal((await Engine.restore({ from, dataDir, bumpRevision: 0 })).warnings, undefined);
    const restored = await Engine.open({ dataDir, thread: "inline" });
    context.after(() => restored.close());
    assert.deepEqual(await restored.timeOf(130), await source.timeOf(130));
    assert.deepEqual(await restored.maintenance.hash(), await source.maintenance.hash());
  }
});

test("a mutated snapshot with a valid SHA-256 is rejected with an offset, or loses its extra bucket", async (context) => {
  const source = await openFilled();
  context.after(() => source.close());
  const original = await buffer(source.maintenance.backup());
  const { digest } = await inspectBackup(Readable.from([original]));
  const dataDir = path.join(temporaryDirectory(context), "data");
  const offsets = [...original.subarray(0, -32).keys()].filter((at) => original[at] !== 0 || at % 4_096 < 48);
  const outcomes = { rejected: 0, untrusted: 0 };
  for (let i = 0; i < 1_200; i++) {
    const bytes = Buffer.from(original);
    bytes[offsets[(i * 7_919) % offsets.length]!]! ^= 1 << (i % 8);
    bytes.set(createHash("sha256").update(bytes.subarray(0, -32)).digest(), bytes.length - 32);
    const result: unknown = await inspectBackup(Readable.from([bytes])).then(
      (backup) => void (backup.description.clusterId === "" ? outcomes.untrusted++ : assert.equal(backup.digest, digest)),
      (error: unknown) => error,
    );
    if (result === undefined) continue;
    assert.ok(EngineError.is(result, "CORRUPT") && result.details.offset <= bytes.length, result as Error);
    if (outcomes.rejected++ % 20 === 0) await assert.rejects(Engine.restore({ from: Readable.from([bytes]), dataDir }));
  }
  assert.ok(outcomes.rejected > 100 && outcomes.untrusted > 10 && !existsSync(dataDir), JSON.stringify(outcomes));
});

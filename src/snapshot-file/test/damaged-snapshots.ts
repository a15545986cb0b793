/**
 * Damages a generated snapshot and checks the outcome. The integration tier samples the offsets, and the
 * property tier tries all.
 */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import path from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { loadSnapshot } from "../../recovery/restore.ts";
import { Engine, EngineError } from "../../index.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

/** Opens an engine with leases, deletions and compacted history, whose key bucket has a branch page. */
export async function openFilled(): Promise<Engine> {
  const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
  for (let i = 0; i < 150; i++) await engine.put(`k/${i % 90}`, `v${i}`, i % 40 === 0 ? { ttlMs: 600_500 } : {});
  await engine.delete({ prefix: "k/1" });
  await engine.maintenance.compact(120);
  return engine;
}

export async function createSnapshot(): Promise<Buffer> {
  const engine = await openFilled();
  try {
    return await buffer(engine.maintenance.snapshot());
  } finally {
    await engine.close();
  }
}

/** Returns the offset that the rejection reports. */
async function expectCorrupt(bytes: Uint8Array, dataDir: string): Promise<number> {
  const error: unknown = await Engine.restore({ from: Readable.from([bytes]), dataDir }).catch((reason: unknown) => reason);
  assert.ok(EngineError.is(error, "CORRUPT"), String(error));
  assert.ok(error.details.offset >= 0 && error.details.offset <= bytes.length && !existsSync(dataDir));
  return error.details.offset;
}

export async function checkTruncations(stride: number): Promise<void> {
  const original = await createSnapshot();
  const dataDir = path.join(temporaryDirectory(), "data");
  for (let length = original.length - 1; length >= 0; length -= stride)
    assert.equal(await expectCorrupt(original.subarray(0, length), dataDir), length);
}

export async function checkBitFlips(stride: number): Promise<void> {
  const bytes = await createSnapshot();
  const dataDir = path.join(temporaryDirectory(), "data");
  for (let offset = bytes.length - 1; offset >= 0; offset -= stride) {
    bytes[offset]! ^= 1 << (offset % 8);
    await expectCorrupt(bytes, dataDir);
    bytes[offset]! ^= 1 << (offset % 8);
  }
}

export function repairFileDigest(bytes: Buffer): void {
  bytes.set(createHash("sha256").update(bytes.subarray(0, -32)).digest(), bytes.length - 32);
}

/** Flips bits and repairs the SHA-256, as an attacker would. */
export async function checkForgeries(count: number): Promise<void> {
  const original = await createSnapshot();
  const { digest } = await loadSnapshot(Readable.from([original]));
  const dataDir = path.join(temporaryDirectory(), "data");
  const offsets = [...original.subarray(0, -32).keys()].filter((at) => original[at] !== 0 || at % 4_096 < 48);
  const outcomes = { rejected: 0, untrusted: 0 };
  for (let i = 0; i < count; i++) {
    const bytes = Buffer.from(original);
    bytes[offsets[(i * 7_919) % offsets.length]!]! ^= 1 << (i % 8);
    repairFileDigest(bytes);
    const result: unknown = await loadSnapshot(Readable.from([bytes])).then(
      (backup) => void (backup.description.clusterId === "" ? outcomes.untrusted++ : assert.equal(backup.digest, digest)),
      (error: unknown) => error,
    );
    if (result === undefined) continue;
    assert.ok(EngineError.is(result, "CORRUPT") && result.details.offset <= bytes.length, result as Error);
    if (outcomes.rejected++ % 20 === 0) await expectCorrupt(bytes, dataDir);
  }
  assert.ok(outcomes.rejected > count / 12 && outcomes.untrusted > count / 120, JSON.stringify(outcomes));
}

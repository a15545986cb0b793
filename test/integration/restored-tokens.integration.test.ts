/** Clusters that are restored one after the other, in any way, issue ever higher fencing tokens. */
import assert from "node:assert/strict";
import { cpSync, writeFileSync } from "node:fs";
import path from "node:path";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { Engine } from "d-engine";
import { run } from "../../src/cli/test/run-cli.ts";
import { until } from "../../src/host/test/until.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const newDirectory = (): string => path.join(temporaryDirectory(), "data");

function copyOf(directory: string): string {
  const copy = newDirectory();
  cpSync(directory, copy, { recursive: true });
  return copy;
}

async function saveSnapshot(engine: Engine): Promise<string> {
  const file = `${newDirectory()}.db`;
  writeFileSync(file, await buffer(engine.maintenance.snapshot()));
  return file;
}

async function issueTokens(engine: Engine): Promise<{ readonly lock: number; readonly job: number; readonly lease: string }> {
  const queue = engine.queue<unknown, number>("q");
  const { id } = await queue.add({});
  await using _ = queue.work({ concurrency: 100 }, (_job, { token }) => token);
  const lease = await engine.lease({ ttlMs: 60_000, keepAlive: false });
  return { lock: await engine.withLock("lock", ({ token }) => token), job: await queue.waitForResult(id), lease: lease.id };
}

/** @guarantee snapshots */
test("each restore and recovery issues higher tokens than all before it, and other lease IDs", async () => {
  const source = newDirectory();
  const bucket = temporaryDirectory();
  const old = await Engine.open({
    dataDir: source,
    thread: "inline",
    backup: { url: pathToFileURL(bucket).href, intervalMs: 20 },
  });
  await until(async () => (await old.maintenance.status()).backup?.restorableAt !== undefined);
  let last = await issueTokens(old);
  const first = await saveSnapshot(old);
  await old.close();
  const leases = new Set([last.lease]);
  let newest = first;
  let kept = first;
  const fromBucket = (dataDir: string): Promise<unknown> =>
    Engine.restore({ from: { url: pathToFileURL(copyOf(bucket)).href }, dataDir });
  const restores: Readonly<Record<string, (dataDir: string) => Promise<unknown>>> = {
    "a file": (dataDir) => Engine.restore({ from: first, dataDir }),
    "a file of a restored cluster": (dataDir) => Engine.restore({ from: (kept = newest), dataDir }),
    "that file again": (dataDir) => Engine.restore({ from: kept, dataDir }),
    "the first file, by the CLI": (dataDir) => run(["snapshot", "restore", first, "--data-dir", dataDir]),
    "a copy of the directory": (dataDir) => Engine.recover({ from: copyOf(source), dataDir }),
    "another copy of the directory": (dataDir) => Engine.recover({ from: copyOf(source), dataDir }),
    "a copy of the bucket": fromBucket,
    "another copy of the bucket": fromBucket,
    "the first file again": (dataDir) => Engine.restore({ from: first, dataDir }),
  };
  for (const [name, restore] of Object.entries(restores)) {
    const dataDir = newDirectory();
    await restore(dataDir);
    await using engine = await Engine.open({ dataDir, thread: "inline" });
    const tokens = await issueTokens(engine);
    assert.ok(
      tokens.lock > last.lock && tokens.job > last.job && !leases.has(tokens.lease),
      `${name}: ${JSON.stringify([last, tokens])}`,
    );
    leases.add(tokens.lease);
    last = tokens;
    newest = await saveSnapshot(engine);
  }
});

test("a bucket's restores with an explicit margin issue higher job tokens after one by the time", async () => {
  const backup = { url: pathToFileURL(temporaryDirectory()).href };
  let last = 0;
  for (const options of [undefined, {}, { bumpRevision: 1_000 }, { bumpRevision: 1_000 }]) {
    const dataDir = newDirectory();
    if (options !== undefined) await Engine.restore({ from: backup, dataDir, ...options });
    const isUploading = options?.bumpRevision === undefined;
    await using engine = await Engine.open({
      dataDir,
      thread: "inline",
      ...(isUploading ? { backup: { ...backup, intervalMs: 20 } } : {}),
    });
    if (isUploading) await until(async () => (await engine.maintenance.status()).backup?.restorableAt !== undefined);
    await engine.queue("q").addBulk(Array.from({ length: isUploading ? 600 : 1 }, () => ({ data: 0 })));
    const { job } = await issueTokens(engine);
    assert.ok(job > last, `token ${job} follows ${last}`);
    last = job;
  }
});

/** A lone member whose directory is copied, restored, moved or missing, on a real disk. */
import assert from "node:assert/strict";
import { chmodSync, cpSync, readdirSync, renameSync, rmSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import { Engine, type EngineOptions, type LogRecord } from "d-engine";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { firstIfShort } from "../support/depth.ts";

const SKIPPED = /copied or restored; skipping/;
const newBackup = () => ({ url: pathToFileURL(temporaryDirectory()).href });

/** Runs the member once, and returns the fencing tokens of a lock and of a job. */
async function run(options: EngineOptions): Promise<{ lock: number; job: number; runs: number; isCopy: boolean }> {
  const logs: LogRecord[] = [];
  await using engine = await Engine.open({ timeoutMs: 60_000, log: (record) => logs.push(record), ...options });
  const lock = await engine.withLock("lock", ({ token }) => token);
  const queue = engine.queue<string, number>("jobs");
  await using _ = queue.work((_job, { token }) => token);
  const job = await queue.waitForResult((await queue.add("job")).id);
  return { lock, job, runs: await engine.increment("runs"), isCopy: logs.some(({ message }) => SKIPPED.test(message)) };
}

function copyOf(directory: string): string {
  const copy = temporaryDirectory();
  cpSync(directory, copy, { recursive: true, preserveTimestamps: true });
  return copy;
}

const RESTORES: Readonly<Record<string, (copy: string, dataDir: string) => void>> = {
  "into an empty directory": (copy, dataDir) => {
    rmSync(dataDir, { recursive: true });
    cpSync(copy, dataDir, { recursive: true, preserveTimestamps: true });
  },
  "over its files": (copy, dataDir) => {
    const kept = readdirSync(copy);
    for (const name of readdirSync(dataDir)) if (!kept.includes(name)) rmSync(path.join(dataDir, name), { recursive: true });
    cpSync(copy, dataDir, { recursive: true, preserveTimestamps: true });
  },
};

for (const [how, restore] of Object.entries(RESTORES))
  for (const recordStore of firstIfShort(["segments", "sqlite"] as const))
    /** @guarantee copied-disks */
    test(`a lone member on ${recordStore} that is restored ${how} repeats no token, however often`, async () => {
      const options = { dataDir: temporaryDirectory(), recordStore };
      await run(options);
      const copy = copyOf(options.dataDir);
      let last = await run(options);
      for (let round = 0; round < 2; round++) {
        restore(copy, options.dataDir);
        const next = await run(options);
        assert.deepEqual([next.lock > last.lock, next.job > last.job, next.runs, next.isCopy], [true, true, 2, true]);
        last = next;
      }
      const { runs, isCopy } = await run(options);
      assert.deepEqual([runs, isCopy], [3, false]);
    });

test("a directory that is renamed, or whose files change their mode, is no copy", async () => {
  const [dataDir, renamed] = [temporaryDirectory(), path.join(temporaryDirectory(), "data")];
  await run({ dataDir });
  renameSync(dataDir, renamed);
  for (const name of readdirSync(renamed)) chmodSync(path.join(renamed, name), 0o700);
  const { lock, isCopy } = await run({ dataDir: renamed });
  assert.deepEqual([lock < 100, isCopy], [true, false]);
});

/** @guarantee copied-disks */
test("a lone member whose backup is ahead of it repeats no token, and its backup continues", async () => {
  const options = { dataDir: temporaryDirectory(), backup: newBackup() };
  await run(options);
  const copy = copyOf(options.dataDir);
  const last = await run(options);
  assert.equal(last.isCopy, false);
  // Without that record, the copy stands for a snapshot of the disk.
  rmSync(path.join(copy, "origin"));
  const next = await run({ ...options, dataDir: copy });
  assert.deepEqual([next.lock > last.lock, next.job > last.job, next.isCopy], [true, true, true]);
  const { source } = await Engine.restore({ from: options.backup, dataDir: temporaryDirectory(), dryRun: true });
  assert.ok(source.revision > next.lock);
});

/** @guarantee copied-disks */
test("a directory that was kept during a restore, and a copy of an earlier restore, continue above all restores", async () => {
  const [kept, backup] = [temporaryDirectory(), newBackup()];
  await run({ dataDir: kept, backup });
  const restored = [temporaryDirectory(), temporaryDirectory()];
  let last = 0;
  for (const dataDir of restored) {
    await Engine.restore({ from: backup, dataDir });
    const { lock, isCopy } = await run({ dataDir, backup });
    assert.deepEqual([lock > last, isCopy], [true, false]);
    last = lock;
  }
  for (const dataDir of [kept, copyOf(restored[0]!)]) {
    const { lock, isCopy } = await run({ dataDir, backup });
    assert.deepEqual([lock > last, isCopy], [true, true]);
    last = lock;
    assert.equal((await run({ dataDir, backup })).isCopy, false);
  }
});

/** @guarantee copied-disks */
test("a copy whose tokens are ahead of the clock issues higher ones each time that it is restored", async () => {
  const [dataDir, backup] = [temporaryDirectory(), newBackup()];
  await run({ dataDir: temporaryDirectory(), backup });
  await Engine.restore({ from: backup, dataDir, bumpRevision: Date.now() * 1_000 + 1e12 });
  let last = await run({ dataDir, backup });
  for (let round = 0; round < 2; round++) {
    // Each has the same backup, as if the previous one had uploaded nothing.
    const next = await run({ dataDir: copyOf(dataDir), backup: { url: pathToFileURL(copyOf(fileURLToPath(backup.url))).href } });
    assert.ok(next.lock > last.lock && next.job > last.job);
    last = next;
  }
});

/** @guarantee continuous-backup */
test("an empty directory does not start beside a backup that has data", async () => {
  const backup = newBackup();
  await (await Engine.open({ dataDir: temporaryDirectory(), backup })).close();
  await run({ dataDir: temporaryDirectory(), backup });
  const dataDir = temporaryDirectory();
  const rejection = { code: "INCOMPATIBLE", message: /is empty, but its backup.*d-engine snapshot restore/ };
  await assert.rejects(Engine.open({ dataDir, backup }), rejection);

  const bootstrap = await freeAddresses(["a", "b"]);
  const open = (name: string): Promise<Engine> =>
    Engine.open({ dataDir: temporaryDirectory(), backup, name, bootstrap, peer: { listen: bootstrap[name]! }, log: () => {} });
  await using a = await open("a");
  await using _ = await open("b");
  await until(() => a.state.kind === "failed", 60_000);
  await assert.rejects(a.put("key", ""), { message: rejection.message });

  await Engine.restore({ from: backup, dataDir });
  assert.equal((await run({ dataDir, backup })).runs, 2);
});

/** @guarantee shared-directories */
/** A process without a memory limit shares a data directory with small containers. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { MemoryCgroup } from "../support/memory-cgroup.ts";
import { ScriptedApplication } from "../support/scripted-application.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { countFailed, failJobs, MIB, program, readQuota, start } from "./quota-owner.ts";

const skip = MemoryCgroup.unavailableReason();

/** Its default quota is 32 MiB, and it can bear 48 MiB. */
function startInContainer(context: TestContext, dataDir: string): Promise<ScriptedApplication> {
  const cgroup = new MemoryCgroup(256);
  const application = new ScriptedApplication(context, [...cgroup.launcher, process.execPath, program]);
  context.after(() => cgroup.remove());
  return application.open({ dataDir });
}

test(
  "a migration without a memory limit neither locks a container out nor leaves it too large a quota",
  { skip },
  async (context) => {
    const dataDir = temporaryDirectory();
    const migration = await start(context, dataDir);
    await failJobs(migration, 4);
    await migration.close();
    const container = await startInContainer(context, dataDir);
    assert.deepEqual([await readQuota(container), await countFailed(container)], [32 * MIB, 4]);
    // Completed jobs fill their share.
    await container.run(`{
    const done = engine.queue("done");
    done.work(() => {});
    for (let i = 0; i < 100; i++) await done.waitForResult((await done.add("x".repeat(100_000))).id);
  }`);
    await container.close();
    const next = await start(context, dataDir);
    await next.run(`void (await engine.put("seed", "x".repeat(500_000)))`);
    await next.close();
    const restarted = await startInContainer(context, dataDir);
    assert.deepEqual([await readQuota(restarted), await countFailed(restarted)], [32 * MIB, 4]);
  },
);

test(
  "a container keeps failed jobs that just exceed its quota, which further takeovers do not raise",
  { skip },
  async (context) => {
    const dataDir = temporaryDirectory();
    const first = await startInContainer(context, dataDir);
    await first.run(`{
    const mail = engine.queue("mail");
    mail.work({ onError: () => {} }, () => Promise.reject(new Error("no such host")));
    for (let i = 0; i < 250; i++) {
      const { id } = await mail.add("x".repeat(100_000), { maxAttempts: 1 });
      await mail.waitForResult(id).catch(() => {});
    }
  }`);
    const failed = await countFailed(first);
    assert.ok(failed < 250, "failed jobs fill their share");
    await first.close();
    const quotas: number[] = [];
    for (const seed of [`void (await engine.put("seed", "x".repeat(700_000)))`, `void (await engine.delete("missing"))`]) {
      const large = await start(context, dataDir);
      await until(async () => (await readQuota(large)) > 64 * MIB);
      await large.run(seed);
      const small = await startInContainer(context, dataDir);
      await large.kill();
      await until(async () => (await readQuota(small)) <= 34 * MIB);
      await small.run(`void (await engine.queue("other").add(1))`);
      assert.equal(await countFailed(small), failed);
      quotas.push(await readQuota(small));
      await small.close();
    }
    assert.ok(quotas[0]! > 32 * MIB, "the failed jobs need more than the default quota");
    // Shares are rounded to whole bytes.
    assert.ok(quotas[1]! < quotas[0]! + 64, String(quotas));
  },
);

test("a process that cannot hold the data leaves the takeover to one that can, or fails to open", { skip }, async (context) => {
  const dataDir = temporaryDirectory();
  const large = await start(context, dataDir);
  const small = await startInContainer(context, dataDir);
  await failJobs(large, 160);
  const quota = await readQuota(large);
  await large.kill();
  await until(() => /waiting for a process with more memory.*needs a quota of/.test(small.stderr));
  await assert.rejects(startInContainer(context, dataDir), { code: "NO_SPACE", message: /only 48 MiB. Give it more memory/ });
  const restarted = await start(context, dataDir);
  assert.deepEqual([await readQuota(small), await countFailed(small)], [quota, 160]);
  await restarted.close();
  await small.close();
});

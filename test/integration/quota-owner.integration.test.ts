/** @guarantee shared-directories */
/** Processes with different amounts of memory take turns on one data directory. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { countFailed, failJobs, MIB, readQuota, start } from "./quota-owner.ts";

test("more memory raises the quota, and a process with a small heap keeps it and the failed jobs", async (context) => {
  const dataDir = temporaryDirectory();
  const first = await start(context, dataDir, "--max-old-space-size=96");
  assert.equal(await readQuota(first), 18 * MIB);
  const large = await start(context, dataDir);
  await first.close();
  const quota = await readQuota(large);
  assert.ok(quota > 200 * MIB);
  await failJobs(large, 80);
  const small = await start(context, dataDir, "--max-old-space-size=96");
  await large.kill();
  assert.deepEqual([await readQuota(small), await countFailed(small)], [quota, 80]);
  await small.close();
  const restarted = await start(context, dataDir, "--max-old-space-size=96");
  assert.deepEqual([await readQuota(restarted), await countFailed(restarted)], [quota, 80]);
});

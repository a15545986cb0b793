import assert from "node:assert/strict";
import { test } from "node:test";
import { QUOTA_BYTES_ASSUMED } from "../../core/kv/unversioned/unversioned-store.ts";
import { chooseQuota } from "./quota-policy.ts";

/** A process whose heap flag suggests less than its container allows. */
const PROCESS = { maxDataBytes: 50, quotaCapacity: { safeBytes: 100, maxBytes: 150 } };
const noFailedJobs = (): boolean => true;

for (const [title, stored, needed, expected] of [
  ["a new store gets the process's default", QUOTA_BYTES_ASSUMED, 1, 50],
  ["more memory raises the quota", 20, 20, 50],
  ["a smaller default leaves the quota alone", 100, 1, 100],
  ["the quota of an unlimited migration is lowered", 2_000, 1, 100],
  ["a full store returns to its quota after such a migration", 2_000, 103, 100],
  ["larger data gets the process's reserve", 2_000, 120, 150],
  ["that reserve survives a migration too", 2_000, 154, 150],
  ["the reserve stays while the data is near the safe quota", 150, 99, 150],
  ["the reserve is returned once the data has shrunk", 150, 70, 100],
  ["data that the process cannot hold keeps its quota", 2_000, 200, 2_000],
] as const)
  test(title, () => assert.equal(chooseQuota(PROCESS, stored, needed, noFailedJobs), expected));

test("an explicit quota always applies", () => assert.equal(chooseQuota({ maxDataBytes: 50 }, 2_000, 200, noFailedJobs), 50));

test("a lowered quota holds every failed job, has no margin that could accumulate, and then stays", () => {
  for (let failed = 90; failed <= 157; failed++) {
    const keepsFailedJobs = (bytes: number): boolean => bytes >= failed;
    const quota = chooseQuota(PROCESS, 2_000, failed + 2, keepsFailedJobs);
    assert.equal(quota, Math.max(failed, failed <= 104 ? 100 : 150));
    assert.equal(chooseQuota(PROCESS, quota, failed + 2, noFailedJobs), quota);
  }
});

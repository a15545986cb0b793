import assert from "node:assert/strict";
import { test } from "node:test";
import { detectHostingPlatform } from "../../host/hosting-platform.ts";
import { isOnVolume } from "../../host/files/node-volume.ts";
import { findUnsafeSettings } from "./unsafe-settings.ts";
import { spellerOf } from "../../errors.ts";

const find = (env: Record<string, string>, { hasBackup = true, hasVolume = false } = {}): string =>
  findUnsafeSettings(detectHostingPlatform(env)!, { hasBackup, hasVolume }, spellerOf({}))
    .map(({ message }) => message)
    .join("\n");

test("a platform that kills at once gets a warning, unless the replica has a volume", () => {
  const railway = { RAILWAY_REPLICA_ID: "1" };
  assert.match(find(railway), /^a routine stop can lose the cluster: Railway .* RAILWAY_DEPLOYMENT_DRAINING_SECONDS to 30$/);
  assert.equal(find({ ...railway, RAILWAY_DEPLOYMENT_DRAINING_SECONDS: "10" }), "");
  assert.equal(find(railway, { hasVolume: true }), "");
});

test("a replica without a backup gets a warning, unless it has a volume", () => {
  const fly = { FLY_MACHINE_ID: "1" };
  assert.equal(find(fly), "");
  assert.match(find(fly, { hasBackup: false }), /Fly.io discards this replica's disk.* Set `backup`/);
  assert.equal(find(fly, { hasBackup: false, hasVolume: true }), "");
});

test(
  "a directory that does not exist yet is on the file system of its parent",
  { skip: process.platform !== "linux" && "needs /proc" },
  () => {
    assert.deepEqual(["/missing/data", "/proc/missing/data"].map(isOnVolume), [false, true]);
  },
);

test("the first replica is already warned if no second one could reach it", () => {
  assert.match(find({ DYNO: "web.1" }), /Replicas on Heroku cannot reach each other.* connect\(\)/);
});

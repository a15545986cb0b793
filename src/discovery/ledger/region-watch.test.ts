/** @guarantee discovery */
/** The warning about regions, in virtual time. test/integration/discovery.integration.test.ts follows it to `doctor`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SimBucket } from "../../../test/simulation/sim-bucket.ts";
import type { Variables } from "../../backup/buckets/bucket-environment.ts";
import { FaultyMachine, FaultyProcess } from "../../testing/test/faulty-process.ts";
import { SimRandom } from "../../testing/simulated/sim-random.ts";
import { SimScheduler } from "../../testing/simulated/sim-scheduler.ts";
import { watchRegions } from "./region-watch.ts";
import { DISCOVERY_REGION_PERIOD_MS } from "../limits.ts";

function create() {
  const scheduler = new SimScheduler();
  const store = new SimBucket(new SimRandom(1));
  const start = (env: Variables, endpoint = "https://fly.storage.tigris.dev/bucket/", url = "s3://bucket") => {
    const process = new FaultyProcess(new FaultyMachine({ name: "a", scheduler }));
    const bucket = { ...store.open(process), endpoint };
    const logs: string[] = [];
    const watch = watchRegions({ bucket, url, clock: process.clock, log: ({ message }) => logs.push(message) }, env);
    return { watch, logs };
  };
  return { scheduler, store, start };
}

test("a replica outside the primary region warns before its first request, at each of Tigris's endpoints", () => {
  const { start } = create();
  for (const host of ["fly.storage.tigris.dev", "bucket.t3.storage.dev", "t3.storageapi.dev", "storage.railway.app"]) {
    const { logs } = start({ FLY_REGION: "syd", PRIMARY_REGION: "ams" }, `https://${host}/`);
    assert.match(logs.join(), /regions ams, syd.* one region, or use a single-region or multi-region bucket/);
  }
});

test("other providers, unknown regions and buckets that are declared consistent cost no request", () => {
  const { start, store } = create();
  const env = { FLY_REGION: "syd", PRIMARY_REGION: "ams" };
  start(env, "https://s3.us-east-1.amazonaws.com/t3.storage.dev/");
  start(env, undefined, "s3://bucket?consistent=true");
  start({ PRIMARY_REGION: "ams" });
  assert.deepEqual(store.requests, []);
});

test("replicas find each other's regions despite an outage, warn once, and forget a region that is gone", async () => {
  const { scheduler, store, start } = create();
  store.isDown = true;
  const [west, east] = [start({ RAILWAY_REPLICA_REGION: "us-west2" }), start({ RAILWAY_REPLICA_REGION: "us-east4-eqdc4a" })];
  await scheduler.advance(1_000);
  store.isDown = false;
  await scheduler.advance(3 * DISCOVERY_REGION_PERIOD_MS);
  for (const { logs } of [west, east]) assert.deepEqual([logs.length, /us-east4-eqdc4a, us-west2/.test(logs[0]!)], [1, true]);
  east.watch!.close();
  await scheduler.advance(3 * DISCOVERY_REGION_PERIOD_MS);
  const later = start({ RAILWAY_REPLICA_REGION: "us-west2" });
  await scheduler.advance(60_000);
  assert.deepEqual(later.logs, []);
  assert.ok(store.objects.size <= 2, "old marks are deleted");
});

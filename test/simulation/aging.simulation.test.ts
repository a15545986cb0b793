/**
 * Ages a member and its backup in virtual time, with the default backup policy, and checks that nothing grows with their age.
 * Most of the time is quiet, because simulating it costs little. The last day has a write every two seconds. The month takes
 * about ten minutes, so the short form has twelve days of one hour each.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ObjectCodec } from "../../src/backup/object-codec.ts";
import {
  BACKUP_BASE_INTERVAL_MS_DEFAULT,
  BACKUP_INTERVAL_MS_DEFAULT,
  BACKUP_RETENTION_MS_DEFAULT,
} from "../../src/backup/limits.ts";
import { BackupReader } from "../../src/backup/restore/backup-reader.ts";
import { replayPlan } from "../../src/backup/restore/replay.ts";
import { planRestore } from "../../src/backup/restore/restore-plan.ts";
import { verifyTimeline } from "../../src/backup/restore/verify.ts";
import { readTimelines } from "../../src/backup/timeline.ts";
import { Uploader } from "../../src/backup/upload/uploader.ts";
import type { Engine } from "../../src/engine/engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { DAY_MS } from "../../src/host/time/time-units.ts";
import { FaultyCluster } from "../../src/testing/test/faulty-cluster.ts";
import { IS_SHORT } from "../support/depth.ts";
import { IMMEDIATE_CLOCK } from "./checkers/backup-checker.ts";
import { SimBucket } from "./sim-bucket.ts";

const HOUR_MS = DAY_MS / 24;
const [DAYS, SIMULATED_DAY_MS] = IS_SHORT ? [12, HOUR_MS] : [30, DAY_MS];
const inSimulatedDays = (ms: number): number => (ms / DAY_MS) * SIMULATED_DAY_MS;
const codec = new ObjectCodec(undefined);

class AgingMember extends FaultyCluster {
  readonly bucket = new SimBucket(this.random.split("bucket"));
  readonly warnings: string[] = [];
  writes = 0;

  get engine(): Engine {
    return this.nodes[0]!.engine!;
  }

  async call<T>(run: (engine: Engine) => Promise<T>): Promise<T> {
    let isSettled = false;
    const result = run(this.engine).finally(() => (isSettled = true));
    await this.scheduler.run(() => isSettled);
    return result;
  }

  async open(retentionMs: number): Promise<void> {
    const [node] = this.nodes;
    this.start(node!);
    await this.scheduler.run(() => node!.engine?.state.kind === "ready");
    const { calls, clock } = internalsOf(this.engine)!.context;
    new Uploader({
      calls,
      clock,
      codec,
      random: this.random.split("uploader"),
      bucket: this.bucket.open(node!.process),
      policy: {
        intervalMs: BACKUP_INTERVAL_MS_DEFAULT,
        baseIntervalMs: inSimulatedDays(BACKUP_BASE_INTERVAL_MS_DEFAULT),
        retentionMs,
      },
      log: ({ level, message }) => level !== "info" && this.warnings.push(message),
    });
    this.engine.queue("mail").work({ leaseTtlMs: HOUR_MS }, () => {});
  }

  /** Increments a counter at this interval. Every tenth write also uses a lock, a TTL, a job and a cache. */
  async work(forMs: number, everyMs: number): Promise<void> {
    for (const endAt = this.scheduler.now + forMs; this.scheduler.now < endAt;) {
      await this.call(async (engine) => {
        await engine.increment("writes");
        if (++this.writes % 10 !== 0) return;
        const key = String(this.writes);
        await engine.withLock("lock", { leaseTtlMs: HOUR_MS }, () => engine.put(`temporary/${key}`, "", { ttlMs: 600_000 }));
        await engine.queue("mail").add(key);
        await engine.cache("pages").set(key, key, { ttlMs: 600_000 });
      });
      await this.scheduler.advance(everyMs);
    }
  }

  get reader(): BackupReader {
    return new BackupReader({ bucket: this.bucket.open(), codec, clock: IMMEDIATE_CLOCK, random: this.random.split("restore") });
  }

  /** Returns the counter after a restore, and the number of objects that it has downloaded. */
  async restore(target: { readonly toTimeMs?: number }): Promise<{ readonly writes: number; readonly objects: number }> {
    const { reader } = this;
    const plan = planRestore("bucket", readTimelines(await reader.list()), codec.keyId, target);
    const { kv } = await replayPlan(reader, plan, target);
    return { writes: kv.table.version(kv.data.live(new TextEncoder().encode("writes"))), objects: plan.chain.length };
  }

  /** Returns the requests to the bucket in an hour without writes. */
  async idleRequests(): Promise<readonly string[]> {
    await this.scheduler.advance(HOUR_MS / 3);
    this.bucket.requests.length = 0;
    await this.scheduler.advance(HOUR_MS);
    return this.bucket.requests;
  }
}

test("after a month, a restore, the store and an idle cluster cost what they did after a week", async (context) => {
  const retentionMs = inSimulatedDays(BACKUP_RETENTION_MS_DEFAULT);
  // So few writes would take months to fill the default of 10,000 revisions.
  const history = { minRevisions: 100 };
  const member = new AgingMember({ seed: 1, nodes: 1, engine: { electionTimeoutMs: 60_000, heartbeatMs: 6_000, history } });
  await member.open(retentionMs);
  const measure = async (): Promise<Record<string, number>> => {
    const { dataBytes, cacheBytes, keys } = await member.call((engine) => engine.maintenance.status());
    const leases = (await member.call((engine) => engine.leases.list())).length;
    const backupBytes = [...member.bucket.objects.values()].reduce((sum, { length }) => sum + length, 0);
    return { dataBytes, cacheBytes, keys, leases, backupBytes, objects: member.bucket.objects.size };
  };
  await member.work(retentionMs + 2 * SIMULATED_DAY_MS, inSimulatedDays(600_000));
  const young = await measure();
  await member.work((DAYS - 3) * SIMULATED_DAY_MS - retentionMs, inSimulatedDays(600_000));
  const old = await measure();
  context.diagnostic(JSON.stringify({ young, old }));
  for (const [name, value] of Object.entries(old)) assert.ok(value <= 1.5 * young[name]! + 2, `${name} grew to ${value}`);

  const moments: { readonly toTimeMs: number; readonly writes: number }[] = [];
  for (let piece = 0; piece < 7; piece++) {
    await member.work(SIMULATED_DAY_MS / 7, BACKUP_INTERVAL_MS_DEFAULT);
    moments.push({ toTimeMs: Math.floor(member.nodes[0]!.machine.wallNow()) - 1_000, writes: member.writes });
  }
  const idleRequests = await member.idleRequests();
  assert.ok(!idleRequests.includes("list") && !idleRequests.includes("get"));
  // The checks of each minute, and perhaps a base.
  assert.ok(idleRequests.length <= 60 * 11 + 1, `${idleRequests.length} requests in an idle hour`);
  // One page of a listing, and at 30 ms per download, two seconds.
  assert.ok(member.bucket.objects.size < 1_000, `the bucket has ${member.bucket.objects.size} objects`);
  for (const { writes, ...target } of [...moments, { writes: member.writes }]) {
    const restored = await member.restore(target);
    assert.equal(restored.writes, writes);
    assert.ok(restored.objects <= 64, `a restore downloads ${restored.objects} objects`);
  }
  await verifyTimeline(member.reader, undefined);
  assert.deepEqual(member.warnings, []);
  context.diagnostic(JSON.stringify({ writes: member.writes, ...(await measure()), restore: await member.restore({}) }));
});

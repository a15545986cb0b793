/** A cache in real processes: the replicas of a deployment, and processes that share a data directory. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Engine, type EngineOptions } from "d-engine";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { leaderOf, NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { CacheProcessCommand } from "./cache-process.ts";

type Replica = NodeProcess<CacheProcessCommand>;

const WAIT_MS_MAX = 120_000;
const OPTIONS = { timeout: 2 * WAIT_MS_MAX };
const SECRET = "a-key-of-a-test-which-protects-nothing";

async function start(context: TestContext, options: EngineOptions): Promise<Replica> {
  const program = new URL("cache-process.ts", import.meta.url);
  const replica: Replica = new NodeProcess("replica", { program, args: [JSON.stringify(options)], env: S3_ENVIRONMENT });
  context.after(() => replica.kill());
  await replica.start();
  await until(() => replica.request({ kind: "isReady" }), WAIT_MS_MAX);
  return replica;
}

/** @guarantee caches */
test("a pair's cache survives a rolling deployment onto empty disks, and a kill of the leader", OPTIONS, async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const startReplica = async (): Promise<Replica> => {
    const peer = { listen: (await freeAddresses(["peer"]))["peer"]!, joinKey: SECRET };
    const backup = { url: s3.url, encryptionKey: SECRET };
    return await start(context, { dataDir: temporaryDirectory(), discovery: s3.url, backup, peer });
  };
  const replicas = await Promise.all([startReplica(), startReplica()]);
  const expected: Record<string, unknown> = {};
  let step = 0;
  /** Adds entries and overwrites one. Then every replica must have all. */
  const writeAndCheck = async (): Promise<void> => {
    step++;
    const added = Array.from({ length: 200 }, (_, at) => [`${step} ${at}`, String(at).repeat(500)] as const);
    const entries = { ...Object.fromEntries(added), step };
    await replicas[0]!.request({ kind: "set", entries });
    Object.assign(expected, entries);
    for (const replica of replicas)
      assert.deepEqual(await replica.request({ kind: "getMany", keys: Object.keys(expected) }), Object.values(expected));
  };
  await writeAndCheck();
  for (let replaced = 0; replaced < 2; replaced++) {
    replicas.push(await startReplica());
    await writeAndCheck();
    await replicas.shift()!.close();
    await writeAndCheck();
  }
  const leader = await leaderOf(replicas);
  replicas.splice(replicas.indexOf(leader), 1);
  await leader.kill();
  await writeAndCheck();
});

test("an attached process shares its host's cache, and keeps it when the host is killed", OPTIONS, async (context) => {
  const dataDir = temporaryDirectory();
  const host = await start(context, { dataDir });
  const engine = await Engine.open({ dataDir, timeoutMs: 60_000 });
  context.after(() => engine.close());
  const cache = engine.cache("c");
  for (let round = 0; round < 20; round++) {
    await host.request({ kind: "set", entries: { fromHost: round } });
    assert.equal(await cache.get("fromHost"), round);
    await cache.increment("count");
    assert.deepEqual(await host.request({ kind: "getMany", keys: ["count"] }), [round + 1]);
  }
  await host.request({ kind: "load", key: "row" });
  const loaded = cache.getOrLoad("row", () => (host.isRunning ? "beside the host's loader" : "taken over"));
  await cache.set("large", Buffer.alloc(1 << 20, 1));
  await host.kill();
  assert.equal(await loaded, "taken over");
  assert.deepEqual(await cache.getMany(["fromHost", "count", "large"]), [19, 20, Buffer.alloc(1 << 20, 1)]);
  // Like the first owner, it now needs no I/O even for a key that it has never read.
  let unread = 0;
  await until(() => {
    const reads = Promise.all([cache.get(String(unread++)), engine.get("key", { consistency: "lease" })]);
    return Promise.race([reads.then(() => true), new Promise<boolean>((resolve) => setImmediate(resolve, false))]);
  }, WAIT_MS_MAX);
});

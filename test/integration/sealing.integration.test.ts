/** Sealing with real threads and files. The simulator covers the faults (test/simulation/sealing-scenarios.ts). */
import assert from "node:assert/strict";
import { readdirSync, renameSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { connect, Engine, type Client, type EngineOptions } from "d-engine";
import { serve } from "d-engine/server";
import { readBackupAt } from "../../src/backup/read-backup.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

async function createDeployment(context: TestContext) {
  const root = temporaryDirectory();
  const bucket = path.join(root, "bucket");
  const url = pathToFileURL(bucket).href;
  const [port] = await freePorts(1);
  const open = async (disk: string, options: Partial<EngineOptions> = {}): Promise<Engine> => {
    const peer = { listen: `127.0.0.1:${port}` };
    const engine = await Engine.open({
      dataDir: path.join(root, disk),
      role: "voter",
      discovery: url,
      backup: { url },
      peer,
      ...options,
    });
    context.after(() => engine.close({ leave: false }).catch(() => {}));
    return engine;
  };
  const objectsOf = ({ clusterId }: Engine, kind = ""): readonly string[] => {
    const directories = ["1", "tail"].map((name) => path.join(bucket, clusterId, name));
    return directories.flatMap((each) =>
      readdirSync(each).flatMap((name) => (name.startsWith(kind) ? path.join(each, name) : [])),
    );
  };
  return { root, bucket, url, open, objectsOf };
}

test("a sealed disk replaces a corrupt base, and the time at zero counts toward TTLs", async (context) => {
  const { open, objectsOf } = await createDeployment(context);
  const first = await open("a");
  await first.put("hour", "", { ttlMs: 3_600_000 });
  await first.put("day", "", { ttlMs: 86_400_000 });
  await first.close();
  for (const file of objectsOf(first, "base")) writeFileSync(file, "corrupt");
  const second = await open("a");
  assert.equal(await second.count({ prefix: "hour" }), 1);
  await second.close();
  const sealedAt = new Date(Date.now() - 7_200_000);
  for (const file of objectsOf(second)) utimesSync(file, sealedAt, sealedAt);
  const third = await open("b");
  assert.deepEqual([await third.count({ prefix: "hour" }), await third.count({ prefix: "day" })], [0, 1]);
});

/** @guarantee tasks */
test("a task catches up after a seal, in an attached engine and through connect()", async (context) => {
  const { open } = await createDeployment(context);
  const runs: number[] = [];
  const runTask = async (client: Client): Promise<void> => {
    const startedAt = Date.now();
    client.schedule("tick", { everyMs: 200 }, { ifMissed: "all" }, ({ scheduledAt }) => runs.push(scheduledAt.getTime()));
    await until(() => runs.some((run) => run > startedAt));
    await client.close();
  };
  await runTask(await open("a"));
  await sleep(400);
  const owner = await open("b");
  await runTask(await open("b"));
  await owner.close();
  await sleep(400);
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  const server = await serve(await open("c"), { listen });
  context.after(() => server.close());
  await runTask(await connect({ endpoints: [listen] }));
  assert.deepEqual(
    runs,
    runs.map((_, i) => runs[0]! + 200 * i),
  );
});

test("a restore to a time does not fall back to the previous cluster", async (context) => {
  const { root, url, open, objectsOf } = await createDeployment(context);
  await (await open("a")).close();
  const next = await open("b");
  // On an overloaded machine, the replica may stop waiting for its first base.
  await until(async () => (await next.maintenance.status()).backup?.restorableRevision !== undefined);
  await next.put("k", "");
  await sleep(10);
  const toTime = new Date();
  await next.close();
  assert.equal((await readBackupAt({ url }, { toTimeMs: toTime.getTime() })).revision, 2);
  for (const file of objectsOf(next, "base")) rmSync(file);
  const rejection = { code: "NOT_FOUND", message: /may have had writes by then/ };
  await assert.rejects(Engine.restore({ from: { url }, dataDir: path.join(root, "restored"), toTime }), rejection);
  await assert.rejects(readBackupAt({ url }, { toTimeMs: toTime.getTime() }), rejection);
});

test("close() rejects if the seal fails, also in an engine that has taken over the node", async (context) => {
  const { bucket, open } = await createDeployment(context);
  const owner = await open("a");
  const attached = await open("a", { closeTimeoutMs: 1_500 });
  await owner.close();
  await attached.put("k", "1", { timeoutMs: 60_000 });
  const generations = path.join(bucket, "discovery", "generations");
  renameSync(generations, `${generations}.moved`);
  writeFileSync(generations, "");
  await assert.rejects(attached.close(), { code: "UNAVAILABLE", details: { reason: "unsealed" } });
  assert.equal(attached.state.kind, "closed");
  rmSync(generations);
  renameSync(`${generations}.moved`, generations);
  assert.equal((await (await open("a")).get("k"))?.text(), "1");
});

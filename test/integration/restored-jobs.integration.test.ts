/** Jobs and their fencing tokens across each kind of restore, in clusters whose revision never changes. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { Readable } from "node:stream";
import { buffer } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { connect, Engine, type EngineOptions } from "d-engine";
import { serve } from "d-engine/server";
import { run } from "../../src/cli/test/run-cli.ts";
import { repairFileDigest } from "../../src/snapshot-file/test/damaged-snapshots.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const newDirectory = (): string => path.join(temporaryDirectory(), "data");

async function open(context: TestContext, dataDir: string, options: Partial<EngineOptions> = {}): Promise<Engine> {
  const engine = await Engine.open({ dataDir, thread: "inline", closeTimeoutMs: 60_000, ...options });
  context.after(() => engine.close());
  return engine;
}

/** Runs the queue's jobs and one more, and returns the last token. */
async function drain(engine: Engine): Promise<number> {
  const queue = engine.queue<unknown, number>("q");
  const { id } = await queue.add({});
  await using _ = queue.work({ concurrency: 100 }, (_job, { token }) => token);
  return await queue.waitForResult(id);
}

/** @guarantee snapshots */
test("a snapshot file and a recovery keep jobs, and issue no token of the old cluster", async (context) => {
  const from = newDirectory();
  const old = await open(context, from);
  const payload = "x".repeat(100_000);
  await old.queue("q").addBulk(Array.from({ length: 300 }, (_, at) => ({ id: `job ${at}`, data: at === 7 ? payload : at })));
  const file = `${newDirectory()}.db`;
  writeFileSync(file, await buffer(old.maintenance.snapshot()));
  const lastToken = await drain(old);
  await old.close();
  assert.match((await run(["snapshot", "status", file])).stdout, /^revision +1\nkeys +0\njobs +300\n/);
  for (const bumpRevision of [undefined, 0]) {
    const dataDir = newDirectory();
    await Engine.restore({ from: file, dataDir, bumpRevision });
    const restored = await open(context, dataDir);
    assert.equal((await restored.queue("q").getCounts()).waiting, 300);
    assert.equal((await restored.queue("q").get("job 7"))?.data, payload);
    assert.ok((await drain(restored)) > lastToken + 1e11);
  }
  await Engine.recover({ from });
  assert.ok((await drain(await open(context, from))) > lastToken + 1e11);
});

test("jobs are kept if a snapshot's keys have changed, and a snapshot whose jobs have changed is rejected", async (context) => {
  const old = await open(context, "memory:");
  await old.put("key", "first value");
  await old.queue("q").add("the payload", { id: "job" });
  const original = await buffer(old.maintenance.snapshot());
  const restoreWith = (text: string, replacement: string, dataDir = newDirectory()): ReturnType<typeof Engine.restore> => {
    const bytes = Buffer.from(original);
    bytes.write(replacement, bytes.lastIndexOf(text));
    repairFileDigest(bytes);
    return Engine.restore({ from: Readable.from([bytes]), dataDir });
  };
  const dataDir = newDirectory();
  assert.match(JSON.stringify(await restoreWith("first value", "other value", dataDir)), /the 1 jobs are restored/);
  const restored = await open(context, dataDir);
  await drain(restored);
  assert.equal((await restored.queue("q").get("job"))?.state, "completed");
  await assert.rejects(restoreWith("the payload", "our payload"), { code: "CORRUPT", message: /wrong digest/ });
  await assert.rejects(restoreWith("d-engine-unversioned", "d-engine-unversionex"), {
    code: "CORRUPT",
    message: /no such bucket/,
  });
});

/** @guarantee continuous-backup */
test("restores of one continuous backup issue different tokens, whatever their point and margin", async (context) => {
  const backup = { url: pathToFileURL(temporaryDirectory()).href };
  const old = await open(context, newDirectory(), { backup });
  while ((await old.maintenance.status()).backup?.restorableAt === undefined) await sleep(10);
  await old.queue("q").addBulk(Array.from({ length: 600 }, (_, data) => ({ data })));
  let lastToken = await drain(old);
  await old.close();
  for (const options of [{ bumpRevision: 1 }, { bumpRevision: 1, toRevision: 1 }, {}, { toRevision: 1 }]) {
    const dataDir = newDirectory();
    await Engine.restore({ from: backup, dataDir, ...options });
    const restored = await open(context, dataDir);
    assert.equal((await restored.queue("q").getCounts()).completed > 0, options.toRevision === undefined);
    const token = await drain(restored);
    assert.ok(token > lastToken, `token ${token} follows ${lastToken}`);
    lastToken = token;
  }
});

/** @guarantee snapshots */
test("a restore requeues active jobs, and a connected worker of the old cluster carries on", async (context) => {
  const old = await open(context, "memory:");
  const oldServer = await serve(old, { listen: "127.0.0.1:0" });
  context.after(() => oldServer.close());
  const [address] = oldServer.addresses as [string];
  const client = await connect({ endpoints: [address] });
  context.after(() => client.close());
  const tokens: number[] = [];
  const queue = client.queue<unknown, string>("q");
  queue.work({ leaseTtlMs: 600_000, onError: () => {} }, async (_job, { token, signal }) => {
    if (tokens.push(token) === 1) await new Promise((resolve) => signal.addEventListener("abort", resolve));
    return "done";
  });
  const { id } = await queue.add({});
  while (tokens.length === 0) await sleep(10);
  const dataDir = newDirectory();
  await Engine.restore({ from: old.maintenance.snapshot(), dataDir });
  await oldServer.close();
  const restored = await open(context, dataDir);
  const server = await serve(restored, { listen: address });
  context.after(() => server.close());
  assert.equal(await restored.queue("q").waitForResult(id, { timeoutMs: 30_000 }), "done");
  const { attemptsMade, stalls } = (await restored.queue("q").get(id))!;
  assert.deepEqual([attemptsMade, stalls, tokens.length, tokens[1]! > tokens[0]!], [1, 0, 2, true]);
  await client.close();
});

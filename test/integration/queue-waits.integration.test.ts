/** The long polls of queues, with real threads, sockets and processes. Each would last 20 seconds. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { connect, Engine, type Queue } from "d-engine";
import { serve } from "d-engine/server";
import { until } from "../../src/host/test/until.ts";
import { startSharing } from "../support/sharing.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const PROMPT_MS = 8_000;

/** Resolves once an idle worker and a caller are waiting. `result` is the outcome of the job "later". */
async function startWaits(queue: Queue): Promise<{ readonly result: Promise<unknown> }> {
  queue.work({ onError: () => {} }, () => "done");
  await queue.add(null, { id: "later", delayMs: 3_600_000 });
  const result = queue.waitForResult("later").catch((error: { readonly code: string }) => error.code);
  await queue.waitForResult((await queue.add(null)).id);
  await until(async () => (await queue.getCounts()).active === 0);
  return { result };
}

async function assertPrompt(what: string, action: () => Promise<unknown>): Promise<void> {
  const startedAt = performance.now();
  await action();
  assert.ok(performance.now() - startedAt < PROMPT_MS, `${what} took ${performance.now() - startedAt} ms`);
}

test("long polls delay the shutdown of neither a server nor an engine", async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  await using client = await connect({ endpoints: server.addresses, connectTimeoutMs: 60_000 });
  await startWaits(client.queue("remote"));
  const { result } = await startWaits(engine.queue("embedded"));
  await assertPrompt("closing the server", () => server.close({ graceMs: 60_000 }));
  await assertPrompt("closing the engine", () => engine.close());
  assert.equal(await result, "CLOSED");
});

test("an idle worker does not keep a process alive after unref()", async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  const program = `
    import { connect, Engine } from "d-engine";
    const endpoints = ${JSON.stringify(server.addresses)};
    for (const client of [await Engine.open({ dataDir: "memory:" }), await connect({ endpoints, connectTimeoutMs: 60_000 })]) {
      const queue = client.queue("q");
      queue.work(() => {});
      await queue.waitForResult((await queue.add(null)).id);
      client.unref();
      await new Promise((resolve) => setTimeout(resolve, 600));
      await queue.getCounts();
    }`;
  await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], { timeout: 60_000 });
});

test("long polls survive a takeover between attached processes", async (t) => {
  const dataDir = temporaryDirectory();
  const owner = await startSharing(t, { dataDir });
  await using engine = await Engine.open({ dataDir, timeoutMs: 60_000 });
  const queue = engine.queue("q");
  const { result } = await startWaits(queue);
  await owner.kill();
  await queue.getCounts();
  await assertPrompt("a job", async () => await queue.waitForResult((await queue.add(null)).id));
  await assertPrompt("a removal", () => Promise.all([queue.remove("later"), result]));
  assert.equal(await result, "NOT_FOUND");
});

/** @guarantee jobs */
test("a client's clock cannot shorten a delay", async (t) => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  await using client = await connect({ endpoints: server.addresses, connectTimeoutMs: 60_000, thread: "inline" });
  const { now } = Date;
  t.after(() => (Date.now = now));
  const queue = client.queue("q");
  const startedAt = performance.now();
  Date.now = () => now() - 3_600_000;
  const { id } = await queue.add(null, { delayMs: 300 });
  Date.now = () => now() + 3_600_000;
  queue.work(() => performance.now() - startedAt);
  assert.ok(((await queue.waitForResult(id)) as number) >= 290);
});

/** @guarantee discovery */
/** Scripts that import an application's engine with the variables of its deployment. They must end within their probation. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../src/host/test/until.ts";
import { startMemoryS3 } from "../support/memory-s3.ts";
import { PostgresProxy } from "../support/postgres-proxy.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { assertSealed, createFileStore, ENDINGS, ExitingProcess } from "./exiting-process.ts";
import { replicaVariables, startReplica, type Variables } from "./exiting-process.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

const MODULE = `
  import { Queue, setDefaultBackendFactory } from "bullmq";
  import { createBackendFactory } from "d-engine/bullmq";
  const opening = Engine.open({ handleSignals: true });
  setDefaultBackendFactory(createBackendFactory(opening));`;
const WRITES = `
  const queue = new Queue("mail", { connection: {} });
  await queue.add("welcome", {});
  await queue.close();
  await (await opening).increment("count");`;
const LIKE_A_SERVER = `(await opening).ref().health(); (await import("node:net")).createServer().listen(0);`;
const TIMEOUT = { timeout: 120_000 };
const release = (id: string): Variables => ({ RENDER_SERVICE_TYPE: "web", RENDER_GIT_COMMIT: id });

async function runScript(context: TestContext, environment: Variables, code: string): Promise<void> {
  const script = startApplication(context, writeApplication(MODULE + code), { environment });
  assert.equal(await script.exited, 0, script.stderr);
  assert.doesNotMatch(script.stderr, /^d-engine:/m);
}

test("a script takes no vote from a pair, whatever it calls, and its writes last", TIMEOUT, async (context) => {
  const url = createFileStore();
  const variables = await replicaVariables(url, release("old"));
  const first = await ExitingProcess.start(context, variables);
  const runBeside = async (id: string, code: string): Promise<void> =>
    runScript(context, await replicaVariables(url, { ...release(id), D_ENGINE_NAME: "script" }), code);
  await runBeside("old", `${WRITES} await sleep(1_000);`);
  await until(async () => (await first.roles()) === "voter");
  await startReplica(context, url, release("old"));
  const earlier = first.program.stdout.length;
  const term = await first.run("engine.leader().term");
  await runBeside("new", `${WRITES} ${LIKE_A_SERVER} await sleep(2_000); process.exit(0);`);
  await runBeside("new", "");
  await runScript(context, variables, WRITES);
  await until(async () => (await first.roles()) === "voter,voter");
  assert.equal(await first.count(), 4);
  assert.equal(await first.run("engine.leader().term"), term);
  assert.match(first.program.stdout, /script learner/);
  assert.doesNotMatch(first.program.stdout.slice(earlier), /script voter|releases overlap|broken the tie/);
});

test("a replica fills a vacant vote at once, without a port or a health check", TIMEOUT, async (context) => {
  const url = createFileStore();
  const first = await startReplica(context, url);
  const worker = await ExitingProcess.start(context, await replicaVariables(url));
  await until(async () => (await first.roles()) === "voter,voter", 5_000);
  await worker.waitUntilHealthy();
  first.program.child.kill("SIGKILL");
  assert.equal(await worker.count(), 1);
});

test(
  "scripts leave a service that is down able to start, with their writes",
  { ...TIMEOUT, skip: WITHOUT_POSTGRES },
  async (context) => {
    const server = await PostgresServer.start();
    context.after(() => server.close());
    for (const code of [WRITES, "", `${WRITES} process.exit(0);`])
      await runScript(context, await replicaVariables(server.url), code);
    await assertSealed(context, server.url, 2);
  },
);

test(
  "neither driver keeps an idle process alive, nor does a database that hangs",
  { ...TIMEOUT, skip: WITHOUT_POSTGRES },
  async (context) => {
    const server = await PostgresServer.start();
    context.after(() => server.close());
    const proxy = await PostgresProxy.start(server);
    context.after(() => proxy.close());
    const replica = await startReplica(context, proxy.url);
    const sql = `(await import(${JSON.stringify(import.meta.resolve("postgres"))})).default(process.env.D_ENGINE_DISCOVERY)`;
    await (
      await startReplica(context, proxy.url, {}, `discovery: ${sql}, backup: { store: ${sql} }`)
    ).exit(ENDINGS["an empty event loop"]);
    proxy.setFault("slow");
    await replica.waitUntilLeaseLapses();
    const startedAt = performance.now();
    await replica.exit(ENDINGS["an empty event loop"], /without sealing/);
    assert.ok(performance.now() - startedAt < 8_000);
  },
);

test("a pending Engine.open keeps its process alive, whether or not anything awaits it", TIMEOUT, async (context) => {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  const variables = await replicaVariables(s3.url);
  const lost = await ExitingProcess.start(
    context,
    variables,
    "backup: { url: process.env.D_ENGINE_BACKUP_URL, synchronousForMs: 0 }",
  );
  lost.program.child.kill("SIGKILL");
  const environment = await replicaVariables(s3.url);
  const code = `${MODULE} opening.catch(() => {}); process.on("beforeExit", () => console.log("idle"));`;
  const waiting = startApplication(context, writeApplication(code), { environment });
  await waiting.waitForOutput(/^started/m);
  await sleep(3_000);
  assert.doesNotMatch(waiting.stdout, /idle/);
  await ExitingProcess.start(context, variables);
  assert.equal(await waiting.exited, 0, waiting.stderr);
});

/** Stops real processes with `handleSignals` as platforms, terminals and development tools do. */
import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { transformSync } from "esbuild";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { S3_ENVIRONMENT, startMemoryS3 } from "../support/memory-s3.ts";
import { readSection } from "../docs/documents.ts";
import { NO_SIGNALS } from "../support/platform.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

const OPTIONS = { skip: NO_SIGNALS, timeout: 120_000 };
const OPEN = "const engine = (await Engine.open({ handleSignals: true })).ref();";
const FLY_GRACE_MS = 5_000;

/** Replicas on Fly.io with a bucket that is 30 ms away. */
async function createDeployment(context: TestContext) {
  const s3 = await startMemoryS3();
  context.after(() => s3.close());
  s3.delayMs = 30;
  const start = async (cwd: string, variables: Readonly<Record<string, string>> = {}): Promise<CliProcess> => {
    const [port] = await freePorts(1);
    const member = {
      D_ENGINE_DISCOVERY: s3.url,
      D_ENGINE_BACKUP_URL: s3.url,
      D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${port}`,
    };
    return startApplication(context, cwd, { environment: { ...S3_ENVIRONMENT, FLY_MACHINE_ID: "1", ...member, ...variables } });
  };
  const startReady = async (...parameters: Parameters<typeof start>): Promise<CliProcess> => {
    const program = await start(...parameters);
    await program.waitForOutput(/started/);
    return program;
  };
  return { s3, start, startReady, isSealed: () => [...s3.objects.keys()].some((name) => name.endsWith("_seal")) };
}

/** Repeats the signal until the process exits, and kills it when the grace period ends. */
async function stop({ child, exited }: CliProcess, signal: NodeJS.Signals = "SIGINT"): Promise<number | string> {
  child.kill(signal);
  const timers = [setInterval(() => child.kill(signal), 400), setTimeout(() => child.kill("SIGKILL"), FLY_GRACE_MS)];
  return await exited.finally(() => timers.forEach((timer) => clearTimeout(timer)));
}

/** @guarantee host-isolation */
test(
  "on Fly.io, the last replica seals despite a job and a cleanup that never end, and the job runs again",
  OPTIONS,
  async (context) => {
    const { startReady, isSealed } = await createDeployment(context);
    const last = await startReady(
      writeApplication(`${OPEN}
      await runEndlessJob(engine, { leaseTtlMs: 3_000 });
      await new Promise((held) => void engine.withLock("lock", () => new Promise(() => held())));
      engine.onShutdown(({ signal }) => new Promise(() => signal.addEventListener("abort", () => console.log("aborted"))));
      void (async () => { for (;;) await engine.increment("count"); })().catch(() => {});`),
    );
    assert.deepEqual([await stop(last), isSealed()], [0, true], last.stderr);
    assert.match(last.stdout, /aborted/);
    assert.match(last.stderr, /an onShutdown function has not finished in time/);
    const next = await startReady(writeApplication(`${OPEN} engine.queue("q").work((job) => console.log("running", job.data));`));
    await next.waitForOutput(/running endless/);
  },
);

test("two busy replicas that are stopped together seal in time", OPTIONS, async (context) => {
  const { startReady, isSealed } = await createDeployment(context);
  const code = `${OPEN} await runEndlessJob(engine);`;
  const replicas = [await startReady(writeApplication(code)), await startReady(writeApplication(code), { D_ENGINE_NAME: "b" })];
  const statuses = await Promise.all(replicas.map((replica) => stop(replica, "SIGTERM")));
  assert.deepEqual([statuses, isSealed()], [[0, 0], true], replicas.map(({ stderr }) => stderr).join("\n"));
});

test("busy processes that share a directory seal in time, also with engines that lack the option", OPTIONS, async (context) => {
  const { startReady, isSealed } = await createDeployment(context);
  const cwd = writeApplication(`${OPEN} await Engine.open(); await runEndlessJob(engine);`);
  const same = { D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${(await freePorts(1))[0]}` };
  const processes = [await startReady(cwd, same), await startReady(cwd, same)];
  const statuses = await Promise.all(processes.map((each) => stop(each)));
  assert.deepEqual([statuses, isSealed()], [[0, 0], true], processes.map(({ stderr }) => stderr).join(""));
});

/**
 * @guarantee discovery
 *
 * Identical replicas form one cluster, and scaling to zero loses nothing.
 *
 * Replicas with the same `discovery` (docs/discovery.md) never run two clusters, whatever DNS answers and
 * wherever they crash. If they stop gracefully, in any order or together, no acknowledged write is lost and no
 * fencing token is issued twice, including at zero replicas with a continuous backup. A sealed cluster serves
 * nothing. A replica that cannot tell whether a cluster exists waits, and logs why. If it cannot reach its
 * bucket or its peers, or they cannot reach it, that is a process warning within ten seconds, and part of the
 * error if it is aborted. A replica that only dials never votes, and neither starts nor ends a cluster.
 *
 * If the last replica fails to seal the backup, `close()` rejects. On an exit, it tries for three seconds, and
 * warns if it fails. Its disk finishes the seal, or repairs a backup that is damaged later. Leases keep their
 * remaining time across a seal, and no host's clock expires them early.
 *
 * Exceptions:
 *
 * - The bucket must apply conditional writes atomically and keep the objects under `discovery/`. The probe finds
 *   a server that ignores conditions or checks them before it has the body. It may miss a narrower race, and
 *   cannot see a bucket that checks them per region. A server that is replaced behind its name, with the
 *   objects' timestamps intact, is probed only once a restarted replica is ready, or within an hour. A replica
 *   with a used disk waits at a wrong or unmounted bucket, but one with a new disk takes it for a new
 *   deployment.
 * - Abandoning a cluster loses the writes that no surviving copy has. It has no effect while a peer or the
 *   bucket shows a leader. A cluster that is cut off from both serves until it reaches the bucket.
 * - A bucket that checks conditions per region can admit two clusters, or two winners of a pair. Each replica
 *   that relies on the claim that the bucket discards stops within 15 seconds of being able to read that. It
 *   reports the revisions that it alone has, and keeps its files.
 */
test("a replica whose processes are signaled together hands over its vote without a takeover", OPTIONS, async (context) => {
  const { s3, startReady } = await createDeployment(context);
  const cwd = writeApplication(`
    const engine = await Engine.open({ handleSignals: true, log: ({ message }) => console.log(message) });
    engine.ref().onShutdown(() => sleep(Number(process.env.BUSY_MS ?? 0)));`);
  const other = await startReady(
    writeApplication(`${OPEN} process.stdin.on("data", () => engine.increment("n").then(console.log));`),
  );
  const peer = `http://127.0.0.1:${(await freePorts(1))[0]}`;
  const same = { D_ENGINE_NAME: "b", D_ENGINE_PEER_LISTEN: peer, D_ENGINE_CLOSE_TIMEOUT: "60s" };
  const processes = [await startReady(cwd, same), await startReady(cwd, { ...same, BUSY_MS: "1500" })];
  for (const { child } of processes) child.kill("SIGTERM");
  assert.deepEqual(await Promise.all(processes.map(({ exited }) => exited)), [0, 0]);
  assert.equal(processes[1]!.stdout.match(/attached to the node/g)!.length, 1);
  other.child.stdin!.write("\n");
  await other.waitForOutput(/^1$/m);
  assert.ok(![...s3.objects.keys()].some((name) => name.includes("tiebreakers/")));
});

test("a process that is left to seal, but cannot take over the node in time, exits with status 1", OPTIONS, async (context) => {
  const { s3, startReady } = await createDeployment(context);
  const cwd = writeApplication(OPEN);
  const same = { D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${(await freePorts(1))[0]}` };
  const [owner, attached] = [await startReady(cwd, same), await startReady(cwd, same)];
  s3.fault = "slow";
  assert.deepEqual([await stop(owner), await stop(attached)], [0, 1]);
  assert.match(attached.stderr, /d-engine: failed to take over the node.*keep this data directory/);
});

test("a failed seal is reported before the kill, with status 1", OPTIONS, async (context) => {
  const { s3, startReady } = await createDeployment(context);
  const last = await startReady(writeApplication(`${OPEN} await runEndlessJob(engine);`));
  s3.fault = "slow";
  assert.equal(await stop(last), 1);
  assert.match(last.stderr, /d-engine: failed to seal the backup.*D_ENGINE_CLOSE_TIMEOUT/);
});

test("a replica that is signaled just as it claims a new cluster seals it", OPTIONS, async (context) => {
  const { s3, start, isSealed } = await createDeployment(context);
  const starting = await start(writeApplication(OPEN));
  await new Promise<void>((resolve) => (s3.onStored = (name) => name.includes("generations/") && resolve()));
  assert.deepEqual([await stop(starting), isSealed(), starting.stdout], [130, true, ""], starting.stderr);
});

test("a replica that waits for its bucket exits on a signal", OPTIONS, async (context) => {
  const { s3, start } = await createDeployment(context);
  s3.fault = "unreachable";
  const starting = await start(
    writeApplication(`const opening = Engine.open({ handleSignals: true }); console.log("opening"); await opening;`),
  );
  await starting.waitForOutput(/opening/);
  await sleep(500);
  assert.equal(await stop(starting), 130, starting.stderr);
});

const firstExample = (page: string, heading: string): string => /^```ts\n([^]*?)^```$/m.exec(readSection(page, heading))![1]!;

const WITH_OPTIONS_IN_CODE = `import { Engine } from "d-engine";
const { BUCKET_URL: url, JOIN_KEY: joinKey } = process.env;
await Engine.open({ discovery: url, backup: { url }, peer: { joinKey }, log: console.log, handleSignals: true });`;

for (const [name, example, status] of [
  // It registers nothing that could be stopped in order.
  ["a program with its options in code", WITH_OPTIONS_IN_CODE, 143],
  ["the example for Fastify", firstExample("docs/frameworks.md", "Fastify"), 0],
  // NestJS ends its process with the signal.
  ["the example for NestJS", firstExample("docs/frameworks.md", "NestJS"), "SIGTERM"],
  ["the example for Socket.IO", firstExample("docs/channels.md", "Socket.IO"), 0],
] as const) {
  test(`${name} seals on repeated signals`, OPTIONS, async (context) => {
    const { s3, startReady, isSealed } = await createDeployment(context);
    const { code } = transformSync(example, { loader: "ts", tsconfigRaw: { compilerOptions: { experimentalDecorators: true } } });
    const variables = example === WITH_OPTIONS_IN_CODE ? { BUCKET_URL: s3.url, JOIN_KEY: "0f".repeat(32) } : {};
    const program = await startReady(writeApplication(code, "const port = 0; setInterval(() => {}, 1_000);"), variables);
    assert.deepEqual([await stop(program, "SIGTERM"), isSealed()], [status, true], program.stderr);
    assert.doesNotMatch(program.stderr, /^d-engine: (?!created a store)/m);
  });
}

test("a signal closes a Fastify application, whose requests and hooks can still use the engine", OPTIONS, async (context) => {
  const cwd = writeApplication(`
    import { dEnginePlugin } from "d-engine/fastify";
    import { fastify } from "fastify";
    const app = fastify();
    await app.register(dEnginePlugin, { open: () => Engine.open({ dataDir: "data", handleSignals: true }) });
    app.addHook("onClose", async () => console.log("hook", await app.engine.increment("count")));
    app.get("/", async () => {
      process.kill(process.pid, "SIGTERM");
      await sleep(300);
      return app.engine.increment("count");
    });
    console.log(await app.listen({ host: "127.0.0.1", port: 0 }));`);
  const program = startApplication(context, cwd);
  const [url] = await program.waitForOutput(/http\S+/);
  assert.equal(await (await fetch(url, { headers: { connection: "close" } })).text(), "1");
  assert.deepEqual([await program.exited, program.stderr], [0, ""]);
  assert.match(program.stdout, /hook 2/);
});

test("under node --watch, a save does not wait for a job", OPTIONS, async (context) => {
  const cwd = writeApplication(`
    const engine = await Engine.open({ dataDir: "memory:", handleSignals: true });
    await runEndlessJob(engine);
    process.on("exit", () => console.log("exits as", engine.state.kind));`);
  const program = startApplication(context, cwd, { command: [process.execPath, "--watch"], isGroupLeader: true });
  await program.waitForOutput(/started/);
  appendFileSync(path.join(cwd, "main.js"), "\n");
  await program.waitForOutput(/exits as closed/, 3_000);
});

test(
  "a second Ctrl+C ends the wait for a job, and the replica still seals",
  { ...OPTIONS, skip: process.platform !== "linux" && "needs script(1) of util-linux" },
  async (context) => {
    const { s3, isSealed } = await createDeployment(context);
    const options = { discovery: s3.url, backup: { url: s3.url }, peer: { listen: `127.0.0.1:${(await freePorts(1))[0]}` } };
    const cwd = writeApplication(`
    await runEndlessJob(await Engine.open({ ...${JSON.stringify(options)}, handleSignals: true, closeTimeoutMs: 3_600_000 }));`);
    const terminal = new CliProcess(context, [`exec "${process.execPath}" main.js`], {
      command: ["script", "/dev/null", "-qec"],
      cwd,
      environment: S3_ENVIRONMENT,
      isGroupLeader: true,
    });
    for (const prompt of [/started/, /press Ctrl\+C again/]) {
      await terminal.waitForOutput(prompt);
      terminal.child.stdin!.write("\u0003");
    }
    await until(isSealed, 20_000);
    assert.equal(await terminal.exited, 0, terminal.stdout);
  },
);

test("pm2's shutdown message counts as a signal", OPTIONS, async (context) => {
  const cwd = writeApplication(`
    import { fork } from "node:child_process";
    if (process.send === undefined) {
      const child = fork("main.js", { env: { shutdown_with_message: "true" } });
      child.on("message", () => child.send("shutdown"));
    } else {
      ${OPEN}
      engine.onShutdown(() => console.log("cleaned up"));
      process.send("ready");
    }`);
  const program = startApplication(context, cwd);
  await program.waitForOutput(/cleaned up/);
  assert.equal(await program.exited, 0);
});

test("a job that crashes every replica costs neither the cluster nor a write, and fails in the end", OPTIONS, async (context) => {
  const { start, startReady } = await createDeployment(context);
  const code = `${OPEN}
    const queue = engine.queue("q");
    queue.work(() => new Promise(() => void Promise.reject(new Error("poison"))));
    if (process.env.ADDS) await engine.txn({ success: [{ put: "key", value: "kept" }, queue.addOp("job", { id: "job" })] });
    setInterval(async () => console.log((await queue.get("job"))?.state, (await engine.get("key"))?.text()), 100);`;
  const pair = [await startReady(writeApplication(code)), await start(writeApplication(code), { D_ENGINE_NAME: "b", ADDS: "1" })];
  assert.deepEqual(await Promise.all(pair.map(({ exited }) => exited)), [1, 1]);
  for (const { stderr } of pair) assert.match(stderr, /Error: poison/);
  // Each replacement has an empty disk.
  for (let crashes = 2; ; crashes++) {
    const next = await start(writeApplication(code));
    await until(async () => next.child.exitCode !== null || next.stdout.includes("failed kept") || (await sleep(50, false)));
    if (next.child.exitCode === null) return assert.equal(crashes, 4);
    assert.ok(crashes < 4, next.stderr);
  }
});

test("after an uncaught exception, a worker does not report that the engine has closed", OPTIONS, async (context) => {
  const { start, isSealed } = await createDeployment(context);
  const program = await start(
    writeApplication(`${OPEN}
    const onError = (error) => console.log("reported", error.code);
    setInterval(() => engine.queue(String(performance.now())).work({ onError }, () => {}), 10);
    await sleep(50);
    throw new Error("on purpose");`),
  );
  assert.deepEqual([await program.exited, isSealed()], [1, true], program.stderr);
  assert.doesNotMatch(program.stdout, /reported CLOSED/);
});

test("an application that handles uncaught exceptions keeps running", OPTIONS, async (context) => {
  const { startReady } = await createDeployment(context);
  const program = await startReady(
    writeApplication(`${OPEN}
    process.on("uncaughtException", () => setTimeout(() => engine.put("key", "").then(() => console.log(engine.health())), 500));
    setTimeout(() => { throw new Error("handled"); });`),
  );
  await program.waitForOutput(/ready: true/);
});

test("after an uncaught exception, no code runs under a lock that has moved", OPTIONS, async (context) => {
  const { startReady } = await createDeployment(context);
  const holder = await startReady(
    writeApplication(`${OPEN}
    await new Promise((held) => void engine.withLock("lock", async () => { for (held(); ; await sleep(5)) console.log("at", Date.now()); }));
    void once(process, "SIGUSR2").then(() => { throw new Error("unrelated"); });`),
  );
  const code = `${OPEN} void engine.withLock("lock", { timeoutMs: 60_000 }, () => console.log("at", Date.now()));`;
  const successor = await startReady(writeApplication(code), { D_ENGINE_NAME: "b" });
  const crashedAt = Date.now();
  holder.child.kill("SIGUSR2");
  await Promise.all([holder.exited, successor.waitForOutput(/at \d+/)]);
  const [last, first] = [holder, successor].map(({ stdout }) => Number(stdout.match(/(?<=at )\d+/g)!.at(-1)));
  context.diagnostic(`the lock moved after ${first! - crashedAt} ms`);
  assert.ok(last! <= first! && first! - crashedAt < 6_000, `${last} ${first} ${crashedAt}`);
});

/** Several processes on one data directory, some of which are killed, paused or blocked. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdtempSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import type { Worker } from "node:worker_threads";
import { Engine, type EngineOptions } from "d-engine";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { until } from "../../src/host/test/until.ts";
import { repoPath } from "../support/paths.ts";
import { NO_SIGNALS } from "../support/platform.ts";
import { disconnectPausedHolder, findHost, killHosts, startSharing, waitForSweep } from "../support/sharing.ts";
import { openGuestEngine } from "../../src/sharing/open-guest.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { slowTest } from "../support/depth.ts";

const root = temporaryDirectory();
const newDirectory = (): string => mkdtempSync(path.join(root, "data-"));
/** No test runs long enough for such a lease to expire. */
const ttlMs = 3_600_000;
const TIMEOUT = { timeout: 120_000 };
const PAUSES = { ...TIMEOUT, skip: NO_SIGNALS };

async function open(t: TestContext, dataDir: string, options: Partial<EngineOptions> = {}): Promise<Engine> {
  const engine = await Engine.open({ dataDir, timeoutMs: 60_000, ...options });
  t.after(() => engine.close());
  return engine;
}

const isHeld = async (engine: Engine, name: string): Promise<boolean> => (await engine.count({ prefix: `${name}/` })) > 0;

async function assertReleased(engine: Engine): Promise<void> {
  await until(async () => !(await isHeld(engine, "lock")) && !(await isHeld(engine, "job")) && !(await engine.get("presence")));
  assert.ok(await engine.get("explicit"), "an explicit lease keeps its TTL");
}

test("processes that start together share one node, and survive kills of its host under load", TIMEOUT, (t) =>
  killHosts(t, newDirectory(), 2),
);

/** Collects the threads that this thread starts. One that has exited has the ID -1. */
function recordThreads(t: TestContext): readonly Worker[] {
  const threads: Worker[] = [];
  const record = (thread: Worker): void => void threads.push(thread);
  process.on("worker", record);
  t.after(() => process.off("worker", record));
  return threads;
}

test("one attached engine at a time preloads the node's thread, and takes over with it", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const host = await startSharing(t, { dataDir });
  const threads = recordThreads(t);
  const [first, second] = [await open(t, dataDir), await open(t, dataDir)];
  await second.put("k", "");
  assert.equal(threads.length, 1);
  await first.close();
  await until(() => threads[0]!.threadId === -1 && threads.length === 2);
  await host.kill();
  await second.put("k", "");
  await (await open(t, dataDir)).put("k", "");
  assert.equal(threads.length, 2, "neither the takeover nor an engine in the host's process starts a thread");
});

test("a standby does not use a thread whose file has been replaced", TIMEOUT, async (t) => {
  const [dataDir, files] = [newDirectory(), newDirectory()];
  for (const name of ["worker.mjs", "disk-worker.mjs"]) cpSync(repoPath(`dist/${name}`), path.join(files, name));
  const workerUrl = path.join(files, "worker.mjs");
  const host = await startSharing(t, { dataDir });
  const threads = recordThreads(t);
  const engine = await open(t, dataDir, { workerUrl });
  cpSync(workerUrl, `${workerUrl}.new`);
  renameSync(`${workerUrl}.new`, workerUrl);
  await host.kill();
  await engine.put("k", "");
  assert.equal(threads.length, 2);
  await until(() => threads[0]!.threadId === -1);
});

/** @guarantee shared-directories */
test("the locks and tasks of a killed process are released at once, but not its explicit leases", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const engine = await open(t, dataDir);
  const own = await engine.lock("own", { leaseTtlMs: ttlMs });
  const other = await startSharing(t, { dataDir });
  await other.request({ kind: "hold", ttlMs });
  assert.ok((await isHeld(engine, "lock")) && (await isHeld(engine, "job")));
  await other.kill();
  await assertReleased(engine);
  await own.txn({ success: [{ put: "guarded", value: "" }] });
});

test("a restarted process does not wait for the locks of its predecessor", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const predecessor = await startSharing(t, { dataDir });
  await predecessor.request({ kind: "hold", ttlMs });
  await predecessor.kill();
  await assertReleased(await open(t, dataDir));
});

test("the records of a dead process do not keep an unreferenced engine without a quorum alive", TIMEOUT, async (t) => {
  const bootstrap = await freeAddresses(["a", "b"]);
  const options = { dataDir: newDirectory(), name: "a", bootstrap, peer: { listen: bootstrap["a"] }, timeoutMs: ttlMs };
  const program = path.join(newDirectory(), "app.mjs");
  writeFileSync(
    program,
    `import { Engine } from ${JSON.stringify(import.meta.resolve("d-engine"))};
    const engine = await Engine.open(${JSON.stringify(options)});
    if (process.argv[2] === "crash") process.kill(process.pid, "SIGKILL");
    // Only ref() keeps the process alive until the timer fires.
    process.exitCode = 1;
    engine.unref().ref();
    setTimeout(() => { process.exitCode = 0; engine.unref(); }, 100).unref();`,
  );
  await new CliProcess(t, [program, "crash"], { command: [process.execPath] }).exited;
  assert.equal(await new CliProcess(t, [program], { command: [process.execPath] }).exited, 0);
});

/** @guarantee shared-directories */
slowTest("a paused process keeps its locks although its connection has closed", PAUSES, async (t) => {
  const { engine, paused } = await disconnectPausedHolder(t, newDirectory());
  await paused.kill();
  await assertReleased(engine);
});

/** @guarantee shared-directories */
test("an attached engine is not ready while its host is paused, and its calls fail fast", PAUSES, async (t) => {
  const dataDir = newDirectory();
  const host = await startSharing(t, { dataDir });
  const engine = await open(t, dataDir);
  await engine.increment("count");
  host.signal("SIGSTOP");
  const pending = engine.increment("count");
  await until(() => !engine.health().ready);
  assert.ok(engine.health().live && !engine.isLeader());
  assert.match(engine.health().reasons.join(), new RegExp(`process ${host.pid}, which runs the node, does not respond`));
  await assert.rejects(engine.put("k", "", { timeoutMs: 50 }), { mayHaveApplied: false });
  await assert.rejects(engine.get("k", { timeoutMs: 10 }), { code: "UNAVAILABLE" });
  host.signal("SIGCONT");
  assert.equal(await pending, 2);
  await until(() => engine.health().ready);
});

slowTest("Engine.open says that it waits for a paused host", PAUSES, async (t) => {
  const dataDir = newDirectory();
  const host = await startSharing(t, { dataDir });
  host.signal("SIGSTOP");
  const messages: string[] = [];
  const opening = open(t, dataDir, { log: ({ message }) => messages.push(message) });
  await until(() => /waiting for another process that has opened .* paused/.test(messages.join()));
  host.signal("SIGCONT");
  assert.equal(await (await opening).increment("count"), 1);
});

const IN_PID_NAMESPACE = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];

/** @guarantee shared-directories */
test(
  "a process in another PID namespace can attach, and is not mistaken for a dead one",
  {
    ...TIMEOUT,
    skip:
      (process.platform !== "linux" || spawnSync("env", [...IN_PID_NAMESPACE, "true"]).status !== 0) &&
      "cannot create a PID namespace",
  },
  async (t) => {
    const dataDir = newDirectory();
    const engine = await open(t, dataDir);
    // Its PID there is one that no process has here.
    const setPid = ["sh", "-c", 'echo $(($(cat /proc/sys/kernel/pid_max) - 100)) > /proc/sys/kernel/ns_last_pid; "$@"; :', "sh"];
    const contained = await startSharing(t, { dataDir }, { launcher: [...IN_PID_NAMESPACE, ...setPid] });
    await contained.request({ kind: "hold", ttlMs });
    await waitForSweep(t, dataDir);
    assert.ok(await isHeld(engine, "lock"));
  },
);

/** @guarantee shared-directories */
test("a blocked host delays no other process, and a blocked process keeps its locks", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const host = await startSharing(t, { dataDir });
  host.request({ kind: "block", ms: ttlMs }).catch(() => {});
  const attached = await startSharing(t, { dataDir });
  await attached.request({ kind: "hold", ttlMs: 4_000 });
  assert.equal(await attached.request({ kind: "block", ms: 4_200 }), true);
  assert.equal(await findHost(dataDir), host.pid);
});

test("the workers of node:cluster share the directory, and exit once they have closed it", TIMEOUT, async (t) => {
  const program = path.join(newDirectory(), "app.mjs");
  writeFileSync(
    program,
    `import cluster from "node:cluster";
    import { once } from "node:events";
    import { Engine } from ${JSON.stringify(import.meta.resolve("d-engine"))};
    const open = () => Engine.open({ dataDir: ${JSON.stringify(newDirectory())}, timeoutMs: 60_000 });
    if (cluster.isPrimary) {
      await Promise.all([1, 2, 3].map(() => once(cluster.fork(), "exit")));
      const engine = await open();
      console.log("count", (await engine.get("count")).text());
      await engine.close();
    } else {
      const engine = await open();
      for (let i = 0; i < 50; i++) await engine.withLock("lock", () => engine.increment("count"));
      await engine.close();
      cluster.worker.disconnect();
    }`,
  );
  const app = new CliProcess(t, [program], { command: [process.execPath], isGroupLeader: true });
  assert.deepEqual([await app.exited, app.stdout, app.stderr], [0, "count 150\n", ""]);
});

test("under node --watch, a singleton starts without waiting for its predecessor", TIMEOUT, async (t) => {
  const program = path.join(newDirectory(), "app.mjs");
  const dataDir = JSON.stringify(newDirectory());
  const save = (edit: number): void =>
    writeFileSync(
      program,
      `import { Engine } from ${JSON.stringify(import.meta.resolve("d-engine"))};
      const engine = await Engine.open({ dataDir: ${dataDir} });
      engine.singleton("job", { leaseTtlMs: ${ttlMs} }, () => new Promise(() => console.log("running edit ${edit}")));`,
    );
  save(1);
  const app = new CliProcess(t, [program], { command: [process.execPath, "--watch"], isGroupLeader: true });
  await app.waitForOutput(/running edit 1/);
  save(2);
  await app.waitForOutput(/running edit 2/);
});

test("an attached engine reports the node's revision and log indexes", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const host = await open(t, dataDir);
  const attached = (await openGuestEngine(dataDir, 60_000))!;
  t.after(() => attached.close());
  const { revision } = await host.put("a", "1");
  const metrics = await attached.metrics();
  assert.match(metrics, new RegExp(`^etcd_debugging_mvcc_current_revision ${revision}$`, "m"));
  assert.match(metrics, /^etcd_server_proposals_applied_total [1-9]/m);
  const status = await attached.maintenance.status();
  assert.equal(status.revision, revision);
  assert.ok(status.appliedIndex > 0 && status.commitIndex >= status.appliedIndex);
});

test("the CLI reaches a running application through --data-dir, and its locks keep their TTL", TIMEOUT, async (t) => {
  const dataDir = newDirectory();
  const cli = (...args: string[]): ReturnType<typeof run> => run([...args, "--data-dir", dataDir, "--timeout", "60s"]);
  const missing = await cli("get", "a");
  assert.equal(missing.code, 3);
  assert.match(missing.stderr, /no application responds/);
  assert.deepEqual(readdirSync(dataDir), []);
  const engine = await open(t, dataDir);
  assert.equal((await cli("put", "a", "1")).stdout, "revision 2\n");
  assert.equal((await engine.get("a"))?.text(), "1");
  assert.match((await cli("get", "a", "--prefix")).stdout, /^a\n1\n/);
  assert.match((await cli("status")).stdout, new RegExp(`^cluster +${engine.clusterId}\\n[^]*^revision +2$`, "m"));
  const { stdout } = await cli("status", "--output", "json");
  assert.doesNotMatch(stdout, /(index|applied\w*)":0\b/i);
  const flagFirst = new CliProcess(t, ["--data-dir", dataDir, "get", "a", "--timeout", "60s"]);
  assert.deepEqual([await flagFirst.exited, flagFirst.stdout.trim().at(-1)], [0, "1"]);
  assert.match((await cli("member", "list")).stdout, /voter +none/);
  assert.match((await cli("history", "a")).stdout, /\b2\b/);
  assert.match((await cli("watch", "a", "--rev", "1", "--count", "1")).stdout, /PUT\na\n1/);
  assert.equal((await cli("snapshot", "save", path.join(newDirectory(), "snapshot.db"))).code, 0);
  assert.equal((await cli("get", "a", "--endpoints", "127.0.0.1:1")).code, 2);

  const args = [
    "lock",
    "nightly",
    "--data-dir",
    dataDir,
    "--ttl",
    "3600",
    "--",
    process.execPath,
    "-e",
    "console.log('holding'); setTimeout(() => {}, 600_000)",
  ];
  const holder = new CliProcess(t, args, { isGroupLeader: true, environment: { TMPDIR: root } });
  await holder.waitForOutput(/holding/);
  holder.child.kill("SIGKILL");
  await waitForSweep(t, dataDir);
  assert.ok(await isHeld(engine, "nightly"));
});

/** @guarantee disaster-recovery */
/** The way out of a bug in the state machine, for which a copy of the package fails an assertion on one command. */
import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import type * as Library from "d-engine";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { copyPackage } from "../support/edited-package.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const FATAL_DELAY_MS = 987_654;
const copy = temporaryDirectory();
copyPackage(copy, [['delayMs >= 0, "a delay is never negative"', `delayMs !== ${FATAL_DELAY_MS}, "a mutant"`]]);
const { Engine, EngineError } = (await import(pathToFileURL(path.join(copy, "dist/index.js")).href)) as typeof Library;

async function open(context: TestContext, options: Library.EngineOptions): Promise<Library.Engine> {
  const engine = await Engine.open({ log: () => {}, timeoutMs: 60_000, ...options });
  context.after(() => engine.close({ leave: false }));
  return engine;
}

async function runCli(context: TestContext, args: readonly string[], { fails = false } = {}): Promise<string> {
  const program = new CliProcess(context, args, { command: [process.execPath, path.join(copy, "dist/cli/main.js")] });
  assert.equal((await program.exited) !== 0, fails, program.stderr);
  return program.stdout + program.stderr;
}

/** Returns the index of the fatal entry, the error's message, and the last fencing token. */
async function breakEngine(engine: Library.Engine): Promise<{ entry: number; message: string; token: number }> {
  const token = await engine.withLock("lock", (lock) => lock.token);
  await engine.put("before", "kept");
  await Promise.allSettled([engine.put("same entry", ""), engine.queue("q").add("", { delayMs: FATAL_DELAY_MS })]);
  await until(() => engine.state.kind === "failed");
  const { state } = engine;
  assert.ok(state.kind === "failed" && EngineError.is(state.error, "INTERNAL"));
  await engine.close({ leave: false });
  return { entry: state.error.details.entry!, message: state.error.message, token };
}

async function assertRecovered(engine: Library.Engine, token: number): Promise<void> {
  assert.equal((await engine.get("before"))?.text(), "kept");
  assert.equal(await engine.get("same entry"), undefined);
  assert.ok((await engine.withLock("lock", (lock) => lock.token)) > token + 1_000);
}

test("the error names the entry and a command, which recovers the state before it and keeps the original", async (context) => {
  const dataDir = temporaryDirectory();
  const { entry, message, token } = await breakEngine(await open(context, { dataDir }));
  const advice = new RegExp(`log entry ${entry} .* d-engine recover --from-survivor .* --before-entry ${entry}`);
  assert.match(message, advice);
  await assert.rejects(async () => {
    await using reopened = await open(context, { dataDir });
    await reopened.get("before");
  }, advice);
  const command = ["recover", "--from-survivor", dataDir, "--yes"];
  assert.match(await runCli(context, command, { fails: true }), advice);
  await assert.rejects(Engine.recover({ from: dataDir, beforeEntry: 1e9 }), { code: "INVALID_ARGUMENT" });

  const output = await runCli(context, [...command, "--before-entry", String(entry)]);
  assert.match(output, new RegExp(`leaves out entries ${entry} to \\d+, with \\d+ commands`));
  await assertRecovered(await open(context, { dataDir }), token);
  assert.match(await runCli(context, ["survivor", "inspect", /preserved in (.*)/.exec(output)![1]!]), advice);
});

test("a process that attaches to a node which has failed for good gets that failure", async (context) => {
  const dataDir = temporaryDirectory();
  const owner = await open(context, { dataDir });
  await assert.rejects(owner.queue("q").add("", { delayMs: FATAL_DELAY_MS }));
  await assert.rejects(open(context, { dataDir }), { code: "INTERNAL", message: /log entry \d+/ });
});

test("a backup with such an entry is restored up to it, and a successor skips it only for an operator", async (context) => {
  const url = pathToFileURL(temporaryDirectory()).href;
  const openReplica = async (options: Partial<Library.EngineOptions> = {}): Promise<Library.Engine> => {
    const peer = { listen: `127.0.0.1:${(await freePorts(1))[0]}` };
    return await open(context, { dataDir: temporaryDirectory(), discovery: url, backup: { url }, peer, ...options });
  };
  const first = await openReplica();
  const { entry, token } = await breakEngine(first);

  const stop = new AbortController();
  const log = (record: unknown): void => void (/--before-entry.*ABANDON_CLUSTER/.test(JSON.stringify(record)) && stop.abort());
  await assert.rejects(openReplica({ log, signal: stop.signal }), { code: "ABORTED" });

  const dataDir = temporaryDirectory();
  const output = await runCli(context, ["snapshot", "restore", url, "--data-dir", dataDir, "--before-entry", String(entry)]);
  assert.match(output, new RegExp(`left out +entries ${entry} to`));
  await assertRecovered(await open(context, { dataDir }), token);
  await assertRecovered(await openReplica({ abandonCluster: first.clusterId }), token);
});

test("increments that another version could apply are restored up to the entry that this one cannot", async (context) => {
  const from = { url: pathToFileURL(temporaryDirectory()).href };
  const engine = await (await import("d-engine")).Engine.open({ dataDir: temporaryDirectory(), backup: from, timeoutMs: 60_000 });
  context.after(() => engine.close());
  await until(async () => (await engine.maintenance.status()).backup?.restorableRevision !== undefined);
  await engine.put("before", "kept");
  await engine.queue("q").add("", { delayMs: FATAL_DELAY_MS });
  const { revision } = await engine.put("same entry", "");
  await engine.close();

  const dataDir = temporaryDirectory();
  const error: unknown = await Engine.restore({ from, dataDir }).catch((thrown: unknown) => thrown);
  assert.ok(EngineError.is(error, "INTERNAL"));
  const { leftOut } = await Engine.restore({ from, dataDir, beforeEntry: error.details.entry });
  assert.ok(leftOut!.firstEntry === error.details.entry && leftOut!.lastEntry > leftOut!.firstEntry);
  await assertRecovered(await open(context, { dataDir }), revision);
});

test("a restore before an entry ignores a tail that no heartbeat promises, which may be a deposed leader's", async (context) => {
  const [bucket, otherBucket] = [temporaryDirectory(), temporaryDirectory()];
  const [dataDir, otherDataDir] = [temporaryDirectory(), temporaryDirectory()];
  const peer = { listen: `127.0.0.1:${(await freePorts(1))[0]}` };
  const openReplica = (directory: string, store: string, synchronousForMs: number): Promise<Library.Engine> => {
    const { href: url } = pathToFileURL(store);
    return open(context, { dataDir: directory, discovery: url, backup: { url, synchronousForMs, intervalMs: 600_000 }, peer });
  };
  await (await openReplica(dataDir, bucket, 600_000)).close({ leave: false });
  cpSync(bucket, otherBucket, { recursive: true });
  cpSync(dataDir, otherDataDir, { recursive: true });
  // A leader on a copy stores entries that the cluster never commits.
  const deposed = await openReplica(otherDataDir, otherBucket, 600_000);
  for (let count = 0; count < 20; count++) await deposed.put("uncommitted", "");
  const tail = path.join(deposed.clusterId, "tail");
  await breakEngine(deposed);
  const { entry } = await breakEngine(await openReplica(dataDir, bucket, 0));
  cpSync(path.join(otherBucket, tail), path.join(bucket, tail), { recursive: true });

  const restored = temporaryDirectory();
  const { leftOut } = await Engine.restore({ from: { url: pathToFileURL(bucket).href }, dataDir: restored, beforeEntry: entry });
  assert.ok(leftOut!.lastEntry > entry, "the tail counts as left out");
  assert.equal(await (await open(context, { dataDir: restored })).get("uncommitted"), undefined);
});

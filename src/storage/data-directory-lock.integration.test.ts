import assert from "node:assert/strict";
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdirSync, openSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:net";
import { hostname } from "node:os";
import { test, type TestContext } from "node:test";
import { Worker } from "node:worker_threads";
import { HAS_EXCLUSIVE_OPEN } from "../host/files/node-exclusive-open.ts";
import { openSocketAddress } from "../host/ipc/node-socket-directory.ts";
import { fillBacklog } from "../host/test/backlog.ts";
import { EngineError } from "../errors.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { lockDataDirectory } from "./data-directory-lock.ts";
import { checkLockHost } from "./lock-host.ts";
import { repoUrl } from "../../test/support/paths.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const root = temporaryDirectory();
const random = createNodeRandom();
let directories = 0;
const SOCKETS = { skip: process.platform === "win32" && "the lock has no socket on Windows" };

function newDirectory(name = `d${directories++}`): string {
  const path = `${root}/${name}`;
  mkdirSync(path, { recursive: true });
  return path;
}

async function expectInUse(directory: string): Promise<EngineError<"IN_USE">> {
  const error = await lockDataDirectory(directory, random).then(
    () => assert.fail("the lock must be rejected"),
    (thrown: unknown) => thrown,
  );
  assert.ok(EngineError.is(error, "IN_USE"), String(error));
  return error;
}

async function listenAsHolder(directory: string): Promise<Server> {
  const server = createServer();
  const address = openSocketAddress(directory, "lock.new");
  await once(server.listen(address.path), "listening");
  address.close();
  renameSync(`${directory}/lock.new`, `${directory}/lock-00000000deadbeef.sock`);
  return server;
}

const importOf = (file: string): string => `(await import(${JSON.stringify(repoUrl(file).href)}))`;
const lockScript = (directory: string): string => `await ${importOf("src/storage/data-directory-lock.ts")}
  .lockDataDirectory(${JSON.stringify(directory)}, ${importOf("src/host/node-random.ts")}.createNodeRandom());`;

/** Runs the script in a process that then stays alive. `outcome` is what it returns, or the code of its error. */
async function start(t: TestContext, script: string): Promise<{ child: ChildProcess; outcome: unknown }> {
  const program = `process.on("message", () => {});
    (async () => { ${script} })().catch((error) => error.code).then((outcome) => process.send(outcome ?? "done"));`;
  const child = spawn(process.execPath, ["-e", program], { stdio: ["ignore", "ignore", "ignore", "ipc"] });
  t.after(() => kill(child));
  return { child, outcome: (await once(child, "message"))[0] };
}

async function kill(child: ChildProcess): Promise<void> {
  if (child.kill("SIGKILL")) await once(child, "exit");
}

test("a second engine in the same process gets the directory only after the first releases it", async () => {
  const directory = newDirectory();
  const lock = await lockDataDirectory(directory, random);
  assert.deepEqual((await expectInUse(directory)).details, { resource: "dataDir", location: directory, pid: process.pid });
  lock.release();
  lock.release();
  (await lockDataDirectory(directory, random)).release();
  assert.deepEqual(readdirSync(directory), []);
});

/** @guarantee host-isolation */
test("exactly one of many engines that lock a directory concurrently gets it", async () => {
  for (let round = 0; round < 5; round++) {
    const directory = newDirectory();
    const outcomes = await Promise.allSettled(Array.from({ length: 6 }, () => lockDataDirectory(directory, random)));
    const locks = outcomes.filter((outcome) => outcome.status === "fulfilled");
    assert.equal(locks.length, 1);
    for (const outcome of outcomes) if (outcome.status === "rejected") assert.equal(outcome.reason.code, "IN_USE");
    locks[0]!.value.release();
  }
});

test("a dead process's socket does not keep the directory locked", SOCKETS, async () => {
  const directory = newDirectory();
  const server = await listenAsHolder(directory);
  await new Promise((resolve) => server.close(resolve));
  assert.deepEqual(readdirSync(directory), ["lock-00000000deadbeef.sock"]);
  const lock = await lockDataDirectory(directory, random);
  assert.equal(readdirSync(directory).length, 1);
  lock.release();
});

/** @guarantee shared-directories */
test("the record of another host means that the directory is in use, except on a local file system", SOCKETS, async () => {
  const directory = newDirectory();
  const server = await listenAsHolder(directory);
  await new Promise((resolve) => server.close(resolve));
  const record = (host: string): void =>
    writeFileSync(`${directory}/lock-00000000deadbeef.host`, JSON.stringify({ host, bootId: "another boot" }));
  const check = (): void => checkLockHost(directory, `${directory}/lock-00000000deadbeef.host`);
  record(hostname());
  check();
  record("elsewhere");
  assert.throws(check, { code: "IN_USE", message: /host elsewhere.*deadbeef\.host$/ });
  (await lockDataDirectory(directory, random)).release();
  assert.deepEqual(readdirSync(directory), []);
});

test("a host record that cannot be read means that the directory is in use, unlike a missing or torn one", () => {
  const directory = newDirectory();
  const file = `${directory}/lock-00000000deadbeef.host`;
  mkdirSync(directory, { recursive: true });
  checkLockHost(directory, file);
  writeFileSync(file, '{"host":');
  checkLockHost(directory, file);
  rmSync(file);
  // Not even root can read a directory as a file.
  mkdirSync(file);
  assert.throws(() => checkLockHost(directory, file), { code: "IN_USE", message: /host unknown \(E[A-Z]+\)/ });
});

/** @guarantee host-isolation */
test("the error names the process that holds the directory, and killing that process unlocks it", async (t) => {
  const directory = newDirectory();
  // Its child outlives it, and must not have inherited the lock.
  const { child, outcome } = await start(
    t,
    `${lockScript(directory)}
    return require("node:child_process").spawn(process.execPath, ["-e", "setTimeout(() => {}, 60_000)"], { detached: true, stdio: "ignore" }).pid;`,
  );
  t.after(() => process.kill(outcome as number));
  assert.equal((await expectInUse(directory)).details.pid, child.pid);
  await kill(child);
  (await lockDataDirectory(directory, random)).release();
  assert.deepEqual(readdirSync(directory), []);
});

test("a thread that is terminated releases the directory", async (t) => {
  const directory = newDirectory();
  const script =
    `(async () => { ${lockScript(directory)} require("node:worker_threads").parentPort.on("message", ` +
    "() => {}).postMessage(0); })()";
  const thread = new Worker(script, { eval: true });
  t.after(() => thread.terminate());
  await once(thread, "message");
  await expectInUse(directory);
  await thread.terminate();
  (await lockDataDirectory(directory, random)).release();
});

test("an unresponsive holder still holds the directory", SOCKETS, async (t) => {
  const directory = newDirectory();
  const server = await listenAsHolder(directory);
  t.after(() => void server.close());
  assert.equal((await expectInUse(directory)).details.pid, undefined);
});

/** @guarantee host-isolation */
test("a suspended holder keeps the directory although its backlog is full", SOCKETS, async (t) => {
  const directory = newDirectory();
  const { child } = await start(t, lockScript(directory));
  child.kill("SIGSTOP");
  const address = openSocketAddress(directory, readdirSync(directory)[0]!);
  await fillBacklog(address.path).finally(address.close);
  await expectInUse(directory);
});

// These are declared only where they apply, because the merge check fails for a skipped test.
if (HAS_EXCLUSIVE_OPEN) {
  test("deleting the lock's files does not release an exclusive open", async (t) => {
    const directory = newDirectory();
    const lock = await lockDataDirectory(directory, random);
    t.after(lock.release);
    assert.equal(lock.isFallback, false);
    for (const name of readdirSync(directory)) {
      if (name === "lock") assert.throws(() => rmSync(`${directory}/${name}`));
      else rmSync(`${directory}/${name}`);
    }
    await expectInUse(directory);
  });

  for (const fault of ["ignored", "rejected"]) {
    /** @guarantee host-isolation */
    test(`a node whose exclusive open is ${fault} warns, and its fallback lock excludes others`, async (t) => {
      const directory = newDirectory();
      const script = `const fs = require("node:fs"), { openSync } = fs, EXCLUSIVE = 0x10000020;
      fs.openSync = (path, flags, mode) => {
        if ((flags & EXCLUSIVE) === 0) return openSync(path, flags, mode);
        if (${fault === "ignored"}) return openSync(path, flags & ~EXCLUSIVE, mode);
        throw Object.assign(new Error(), { code: "ENOTSUP" });
      };
      require("node:module").syncBuiltinESMExports();
      const { Engine } = await import(${JSON.stringify(import.meta.resolve("d-engine"))});
      const warned = new Promise((resolve) => process.once("warning", resolve));
      await Engine.open({ dataDir: ${JSON.stringify(directory)}, thread: "inline" });
      return (await warned).message;`;
      const lock = await lockDataDirectory(directory, random);
      assert.equal((await start(t, script).finally(lock.release)).outcome, "IN_USE");
      const { child, outcome } = await start(t, script);
      assert.match(String(outcome), /exclusive open does not work/);
      await expectInUse(directory);
      assert.equal((await start(t, script)).outcome, "IN_USE");
      await kill(child);
      (await lockDataDirectory(directory, random)).release();
    });
  }
}

if (process.platform === "win32") {
  test("a program that briefly has the lock file open is not taken for a holder", async () => {
    const directory = newDirectory();
    const scanner = openSync(`${directory}/lock`, "w");
    const locking = lockDataDirectory(directory, random);
    closeSync(scanner);
    (await locking).release();
  });
}

test("a directory whose path is too long for a socket address can be locked, whatever TMPDIR is", async (t) => {
  const directory = newDirectory(`${"long".repeat(40)}/${"path".repeat(40)}`);
  const lockWith = (temporary: string): ReturnType<typeof start> =>
    start(t, `process.env.TMPDIR = ${JSON.stringify(temporary)}; ${lockScript(directory)}`);
  const { child } = await lockWith(directory);
  assert.equal((await expectInUse(directory)).details.pid, child.pid);
  assert.equal((await lockWith("/missing")).outcome, "IN_USE");
  await kill(child);
  (await lockDataDirectory(directory, random)).release();
  assert.deepEqual(readdirSync(directory), []);
});

test("a missing directory fails with DISK_FAILED", async () => {
  await assert.rejects(lockDataDirectory(`${root}/nowhere`, random), { code: "DISK_FAILED" });
});

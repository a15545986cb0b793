import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdirSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { hostname } from "node:os";
import { test } from "node:test";
import { EngineError } from "../errors.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { lockDataDirectory } from "./data-directory-lock.ts";
import { checkLockHost } from "./lock-host.ts";
import { compiledUrl } from "../../test/support/paths.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const root = temporaryDirectory();
const random = createNodeRandom();
let directories = 0;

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

test("a second engine in the same process gets the directory only after the first releases it", async () => {
  const directory = newDirectory();
  const lock = await lockDataDirectory(directory, random);
  assert.deepEqual((await expectInUse(directory)).details, { what: "dataDir", at: directory, pid: process.pid });
  lock.release();
  lock.release();
  (await lockDataDirectory(directory, random)).release();
  assert.deepEqual(readdirSync(directory), []);
});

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

test("a dead process's socket does not keep the directory locked", async () => {
  const directory = newDirectory();
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(`${directory}/lock-1.new`, resolve));
  renameSync(`${directory}/lock-1.new`, `${directory}/lock-00000000deadbeef.sock`);
  await new Promise((resolve) => server.close(resolve));
  assert.deepEqual(readdirSync(directory), ["lock-00000000deadbeef.sock"]);
  const lock = await lockDataDirectory(directory, random);
  assert.equal(readdirSync(directory).length, 1);
  lock.release();
});

test("the record of another host means that the directory is in use, except on a local file system", async () => {
  const directory = newDirectory();
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(`${directory}/lock-3.new`, resolve));
  renameSync(`${directory}/lock-3.new`, `${directory}/lock-00000000deadbeef.sock`);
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

test("the error names the process that holds the directory, and killing that process unlocks it", async () => {
  const directory = newDirectory();
  const script = `
    const { lockDataDirectory } = await import(${JSON.stringify(compiledUrl("src/storage/data-directory-lock.ts").href)});
    const { createNodeRandom } = await import(${JSON.stringify(compiledUrl("src/host/node-random.ts").href)});
    await lockDataDirectory(${JSON.stringify(directory)}, createNodeRandom());
    console.log("locked");
    setInterval(() => {}, 1000);`;
  const child = spawn(process.execPath, ["--input-type=module", "-e", script], { stdio: ["ignore", "pipe", "inherit"] });
  try {
    await new Promise<void>((resolve, reject) => {
      child.stdout.once("data", () => resolve());
      child.once("exit", () => reject(new Error("the child exited early")));
    });
    assert.equal((await expectInUse(directory)).details.pid, child.pid);
  } finally {
    const exited = new Promise((resolve) => child.once("exit", resolve));
    child.kill("SIGKILL");
    await exited;
  }
  (await lockDataDirectory(directory, random)).release();
});

test("an unresponsive holder still holds the directory", async () => {
  const directory = newDirectory();
  const sockets: { destroy(): void }[] = [];
  const server = createServer((socket) => sockets.push(socket));
  await new Promise<void>((resolve) => server.listen(`${directory}/lock-2.new`, resolve));
  renameSync(`${directory}/lock-2.new`, `${directory}/lock-00000000cafecafe.sock`);
  assert.equal((await expectInUse(directory)).details.pid, undefined);
  for (const socket of sockets) socket.destroy();
  server.close();
});

test(
  "a directory whose path is too long for a socket address can be locked",
  { skip: process.platform !== "linux" },
  async () => {
    const directory = newDirectory(`${"long".repeat(20)}/${"path".repeat(20)}`);
    const lock = await lockDataDirectory(directory, random);
    assert.equal((await expectInUse(directory)).details.pid, process.pid);
    lock.release();
    (await lockDataDirectory(directory, random)).release();
    assert.deepEqual(readdirSync(directory), []);
  },
);

test("a missing directory fails with DISK_FAILED", async () => {
  await assert.rejects(lockDataDirectory(`${root}/nowhere`, random), { code: "DISK_FAILED" });
});

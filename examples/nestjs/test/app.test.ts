/** Runs the application as two processes. Each test builds on the last. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { createInterface } from "node:readline";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { io } from "socket.io-client";

const MAIN = fileURLToPath(new URL("../src/main.js", import.meta.url));
const dataDir = mkdtempSync(path.join(tmpdir(), "reports-"));
// Redis may still have the reports and counters of an earlier run.
const newTopic = () => randomUUID();
const cleanups: (() => unknown)[] = [];

after(async () => {
  for (const cleanup of cleanups) await cleanup();
  rmSync(dataDir, { recursive: true });
});

async function start(env: Record<string, string> = {}) {
  // execArgv passes on --conditions=redis.
  const child = spawn(process.execPath, [...process.execArgv, MAIN], {
    env: { ...process.env, ...env, PORT: "0", D_ENGINE_DATA_DIR: dataDir },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const exited = once(child, "exit");
  const stop = (signal: NodeJS.Signals) => {
    child.kill(signal);
    return exited;
  };
  cleanups.push(() => stop("SIGKILL"));
  const url = await new Promise<string>((resolve, reject) => {
    createInterface(child.stdout).on("line", (line) => {
      if (line.startsWith("listening on ")) resolve(line.split(" ")[2]);
    });
    child.on("exit", () => reject(new Error("the application did not start")));
  });
  const request = (method: string, topic: string) =>
    fetch(`${url}/reports/${topic}`, { method });
  return { pid: child.pid, url, request, stop };
}

type App = Awaited<ReturnType<typeof start>>;

async function waitForReport(app: App, topic: string) {
  for (let attempt = 0; attempt < 400; attempt++) {
    const response = await app.request("GET", topic);
    if (response.status !== 404) return response.json();
    await sleep(50);
  }
  assert.fail(`nobody built the report on ${topic}`);
}

let web: App;
let worker: App;
const [sales, costs] = [newTopic(), newTopic()];

test("a job that one process adds waits for a worker in another", async () => {
  web = await start({ WORKER: "false" });
  assert.equal((await fetch(`${web.url}/readyz`)).status, 200);
  assert.equal((await web.request("POST", sales)).status, 202);
  assert.equal((await web.request("GET", sales)).status, 404);
  worker = await start();
  const report = await waitForReport(worker, sales);
  assert.deepEqual(report, { topic: sales, builtBy: worker.pid });
});

test("both processes share the cache", async () => {
  assert.equal((await web.request("GET", sales)).status, 200);
  assert.equal((await web.request("DELETE", sales)).status, 204);
  assert.equal((await worker.request("GET", sales)).status, 404);
});

test(
  "a broadcast reaches the other process's client",
  { timeout: 20_000 },
  async () => {
    const socket = io(web.url, { transports: ["websocket"] });
    cleanups.push(() => socket.close());
    await new Promise<void>((resolve) => socket.once("connect", resolve));
    const announced = new Promise((resolve) => socket.once("report", resolve));
    await web.request("POST", costs);
    assert.deepEqual(await announced, { topic: costs, builtBy: worker.pid });
  },
);

test("the worker continues after the other process is killed", async () => {
  const stock = newTopic();
  await web.stop("SIGKILL");
  assert.equal((await worker.request("GET", costs)).status, 200);
  assert.equal((await worker.request("POST", stock)).status, 202);
  web = await start({ WORKER: "false" });
  const report = await waitForReport(web, stock);
  assert.deepEqual(report, { topic: stock, builtBy: worker.pid });
});

test("both processes count toward one rate limit", async () => {
  const topic = newTopic();
  const statuses = [];
  for (const app of [web, worker, web, worker, web])
    statuses.push((await app.request("POST", topic)).status);
  assert.deepEqual(statuses, [202, 202, 202, 429, 429]);
});

test("both processes stop on SIGTERM", { timeout: 20_000 }, async () => {
  for (const app of [web, worker]) {
    const [status, signal] = await app.stop("SIGTERM");
    // NestJS raises the signal again once it has closed. With
    // handleSignals, d-engine then closes and exits.
    const isClean = signal === "SIGTERM" || status === 0 || status === 143;
    assert.ok(isClean, `status ${status}`);
  }
});

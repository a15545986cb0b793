/** Runs unchanged applications under the tools that start several processes or evaluate a module many times. */
import assert from "node:assert/strict";
import { appendFileSync, existsSync, readFileSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { VERSION } from "../../src/version.ts";
import { PROCESS_PROTOCOL } from "../../src/protocol/processes/process-messages.ts";
import { editBundles, NEXT_VERSION, type BundleEdit } from "../support/edited-package.ts";
import { install, write } from "../support/toolchain.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const TIMEOUT = { timeout: 600_000 };
const WAIT_MS = 200_000;

/** Polls until the response matches. Any status but 200 fails. */
async function waitForResponse(url: string, pattern: RegExp): Promise<void> {
  await until(async () => {
    await sleep(100);
    const response = await fetch(url).catch(() => undefined);
    const text = (await response?.text()) ?? "";
    assert.equal(response?.status ?? 200, 200, text);
    return pattern.test(text);
  }, WAIT_MS);
}

/** A module that opens the engine, and whose job reports the edit. */
const engineModule = (edit: number): string => `
import { appendFileSync } from "node:fs";
import { Engine } from "d-engine";
export const engine = await Engine.open(JSON.parse(process.env.OPTIONS));
engine.schedule("jobs/tick", { everyMs: 50 }, () => (appendFileSync(process.env.RUNS, "${edit}"), engine.put("job", "job of edit ${edit}")));
engine.queue("mail").work(() => ${edit});
`;
const route = (edit: number): string => `
import { engine } from "../../lib/engine.js";
export const dynamic = "force-dynamic";
export async function GET() {
  return new Response("route of edit ${edit}, " + (await engine.get("job"))?.text());
}
`;

/** @guarantee shared-directories */
test("Next.js builds without running jobs or joining a cluster, and reloads a job after an edit", TIMEOUT, async (t) => {
  const directory = install(["next@16.5.3", "react@19.3.1", "react-dom@19.3.1"]);
  if (directory === undefined) return t.skip("Next.js cannot be installed from npm here");
  write(directory, {
    "app/layout.js": "export default function Layout({ children }) { return <html><body>{children}</body></html>; }",
    // Prerendering this page takes long enough for a job to run.
    "app/page.js": `import { engine } from "../lib/engine.js";
      export default async function Page() {
        await new Promise((resolve) => setTimeout(resolve, 1000));
        return <p>{(await engine.get("job"))?.text()}</p>;
      }`,
    "app/a/route.js": route(1),
    "app/b/route.js": route(1),
    "app/mail/route.js": `import { engine } from "../../lib/engine.js";
      export const dynamic = "force-dynamic";
      export async function GET() {
        const mail = engine.queue("mail");
        const added = await mail.addBulk(Array.from({ length: 8 }, (_, data) => ({ data })));
        const edits = await Promise.all(added.map(({ id }) => mail.waitForResult(id)));
        return new Response(edits.join("") + " on " + (await mail.getCounts()).workers);
      }`,
    "lib/engine.js": engineModule(1),
    "instrumentation.js": `export async function register() {
      if (process.env.NEXT_RUNTIME === "nodejs") await import("./lib/engine.js");
    }`,
  });
  const state = temporaryDirectory();
  const [dataDir, runs] = [path.join(state, "data"), path.join(state, "runs")];
  const [port = 0, peerPort = 0] = await freePorts(2);
  const next = (options: object, ...args: string[]): CliProcess =>
    new CliProcess(t, ["node_modules/next/dist/bin/next", ...args], {
      command: [process.execPath],
      cwd: directory,
      isGroupLeader: true,
      environment: { NEXT_TELEMETRY_DISABLED: "1", OPTIONS: JSON.stringify(options), RUNS: runs, PORT: String(port) },
    });

  let joins = 0;
  const production = createServer((socket) => (joins++, socket.destroy())).listen(0, "127.0.0.1");
  t.after(() => void production.close());
  await until(() => production.listening);
  const join = [`127.0.0.1:${(production.address() as AddressInfo).port}`];
  const build = next({ dataDir, peer: { listen: `127.0.0.1:${peerPort}` }, join }, "build");
  assert.equal(await build.exited, 0, build.stdout + build.stderr);
  assert.deepEqual(
    { joins, hasData: existsSync(dataDir), hasRun: existsSync(runs) },
    { joins: 0, hasData: false, hasRun: false },
  );

  const started = next({ dataDir }, "start");
  // The job starts without a request.
  await until(() => existsSync(runs), WAIT_MS);
  for (const name of ["a", "b"]) await waitForResponse(`http://127.0.0.1:${port}/${name}`, /route of edit 1, job of edit 1/);
  started.signalGroup("SIGKILL");
  await started.exited;

  next({ dataDir }, "dev");
  for (const name of ["a", "b"]) await waitForResponse(`http://127.0.0.1:${port}/${name}`, /route of edit 1/);
  for (const edit of [2, 3]) {
    write(directory, { "lib/engine.js": engineModule(edit), "app/a/route.js": route(edit) });
    await waitForResponse(`http://127.0.0.1:${port}/a`, new RegExp(`route of edit ${edit}, job of edit ${edit}`));
    await until(() => readFileSync(runs, "utf8").endsWith(String(edit).repeat(10)), WAIT_MS);
  }
  assert.match(await (await fetch(`http://127.0.0.1:${port}/mail`)).text(), /^3{8} /);
  await waitForResponse(`http://127.0.0.1:${port}/mail`, /^3{8} on 1$/);
});

test("Vite's SSR reload replaces a job and keeps the data", TIMEOUT, async (t) => {
  const directory = install(["vite@8.4.6"]);
  if (directory === undefined) return t.skip("Vite cannot be installed from npm here");
  write(directory, {
    "engine.js": engineModule(1),
    "server.mjs": `import http from "node:http";
      import { createServer } from "vite";
      const vite = await createServer({ server: { middlewareMode: true, ws: false }, appType: "custom" });
      http.createServer(async (request, response) => {
        const { engine } = await vite.ssrLoadModule("/engine.js");
        response.end(String((await engine.get("job"))?.text()));
      }).listen(Number(process.env.PORT), "127.0.0.1");`,
  });
  const state = temporaryDirectory();
  const runs = path.join(state, "runs");
  const [port = 0] = await freePorts(1);
  const environment = { OPTIONS: JSON.stringify({ dataDir: path.join(state, "data") }), RUNS: runs, PORT: String(port) };
  new CliProcess(t, ["server.mjs"], { command: [process.execPath], cwd: directory, environment, isGroupLeader: true });
  for (const edit of [1, 2, 3]) {
    if (edit > 1) write(directory, { "engine.js": engineModule(edit) });
    await waitForResponse(`http://127.0.0.1:${port}/`, new RegExp(`job of edit ${edit}`));
  }
  await until(() => readFileSync(runs, "utf8").endsWith("3".repeat(10)), WAIT_MS);
  assert.match(readFileSync(runs, "utf8"), /^1+2+3+$/);
});

/** Shuts down as docs/production.md describes, and reports how many of its increments were acknowledged. */
const PM2_APPLICATION = `
import { appendFileSync } from "node:fs";
import { Engine } from "d-engine";
const report = (line) => appendFileSync(process.env.REPORT, line + "\\n");
const engine = await Engine.open({ dataDir: process.env.DATA, timeoutMs: 60_000, handleSignals: true });
const { version } = await engine.maintenance.status();
let [isStopping, count] = [false, 0];
const callers = Array.from({ length: 10 }, async () => {
  while (!isStopping) await engine.increment("count").then(() => count++, (error) => report("failed " + error));
});
engine.onShutdown(async () => {
  isStopping = true;
  await Promise.all(callers);
  report("acknowledged " + count + " by " + version);
});
await engine.put("started", "");
process.send("ready");
`;

/** A later release, which extends the protocol between processes in each way that process-messages.ts allows. */
const NEXT_RELEASE: readonly BundleEdit[] = [
  NEXT_VERSION,
  [`protocol: ${PROCESS_PROTOCOL},`, `protocol: ${PROCESS_PROTOCOL}, extensions: [1],`],
  ['kind: "welcome",', 'kind: "notice" }, { kind: "welcome",'],
  ["inSessions: readBatchSession(", "priority: 1, inSessions: readBatchSession("],
];

/** @guarantee shared-directories */
test("pm2 reload loses no call, also when it changes the version of the package", TIMEOUT, async (t) => {
  const directory = install(["pm2@7.1.5"]);
  if (directory === undefined) return t.skip("pm2 cannot be installed from npm here");
  const state = temporaryDirectory();
  const [dataDir, report] = [path.join(state, "data"), path.join(state, "report")];
  const app = { name: "app", script: "app.mjs", exec_mode: "cluster", instances: 2, wait_ready: true };
  const limits = { listen_timeout: WAIT_MS, kill_timeout: WAIT_MS };
  write(directory, { "app.mjs": PM2_APPLICATION, "pm2.json": JSON.stringify({ apps: [{ ...app, ...limits }] }) });
  appendFileSync(report, "");
  const environment = { PM2_HOME: path.join(state, "pm2"), DATA: dataDir, REPORT: report };
  const pm2 = async (...args: string[]): Promise<void> => {
    const command = new CliProcess(t, ["node_modules/pm2/bin/pm2", ...args], {
      command: [process.execPath],
      cwd: directory,
      environment,
    });
    assert.equal(await command.exited, 0, command.stdout + command.stderr);
  };
  try {
    await pm2("start", "pm2.json");
    await pm2("reload", "app");
    // As npm does, replace the files under the running processes. Those can then no longer start the node.
    editBundles(path.join(directory, "node_modules/d-engine/dist"), NEXT_RELEASE);
    await pm2("reload", "app");
    await pm2("reload", "app");
  } finally {
    await pm2("kill");
  }
  const lines = readFileSync(report, "utf8").trim().split("\n");
  assert.deepEqual(
    lines.map((line) => line.replace(/^acknowledged \d+ by /, "")),
    Array.from({ length: 8 }, (_, i) => (i < 4 ? VERSION : "99.0.0")),
  );
  const engine = await Engine.open({ dataDir });
  t.after(() => engine.close());
  const acknowledged = lines.reduce((sum, line) => sum + Number(line.split(" ")[1]), 0);
  assert.equal((await engine.get("count"))?.text(), String(acknowledged));
});

/** @guarantee discovery */
/** The guide to Next.js as it is written, under `next start`, on PostgreSQL. */
import assert from "node:assert/strict";
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { ROOT } from "../support/paths.ts";
import { findPeer, PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { assertStopsAndResumes, GUIDE_PRELUDE, readExamples, startOnEmptyDisk } from "./framework-guides.ts";

const NEXTJS = findPeer("NEXTJS", "nextjs");
const skip = WITHOUT_POSTGRES || (NEXTJS === undefined && "run scripts/install-peers.sh nextjs");
const NEXT = "node_modules/next/dist/bin/next";
const START_WORKER = 'if (process.env.RUNS_BULLMQ) (await import("./queues.js")).startWorker();';
const REPORTS_ROUTE = `
import { QueueEvents } from "bullmq";
import { reports } from "../../queues.js";

export async function POST(request) {
  const job = await reports.add("daily", await request.text());
  return new Response(await job.waitUntilFinished(new QueueEvents("reports", { connection: {} })));
}`;

type Manifest = { readonly dependencies?: Readonly<Record<string, string>> };

test("the guide to Next.js finishes a request and a job, and seals", { skip, timeout: 600_000 }, async (context) => {
  const server = await PostgresServer.start();
  context.after(() => server.close());
  // Turbopack does not follow links that leave the project.
  const cwd = temporaryDirectory();
  const install = (from: string, name: string): void => cpSync(from, path.join(cwd, "node_modules", name), { recursive: true });
  install(path.join(NEXTJS!, "node_modules"), "");
  for (const name of ["dist", "package.json"]) install(path.join(ROOT, name), `d-engine/${name}`);
  const installed = new Set<string>();
  const installDependencies = (directory: string): void => {
    const { dependencies = {} } = JSON.parse(readFileSync(path.join(directory, "package.json"), "utf8")) as Manifest;
    for (const name of Object.keys(dependencies)) installPackage(name);
  };
  const installPackage = (name: string): void => {
    const directory = path.join(ROOT, "node_modules", name);
    if (installed.has(name) || !existsSync(directory)) return;
    installed.add(name);
    install(directory, name);
    installDependencies(directory);
  };
  installDependencies(ROOT);
  installPackage("pg");
  installPackage("bullmq");
  installPackage("ioredis");
  const [route, instrumentation, queues] = readExamples("Next.js");
  mkdirSync(path.join(cwd, "app/invitations"), { recursive: true });
  writeFileSync(path.join(cwd, "package.json"), JSON.stringify({ type: "module" }));
  writeFileSync(path.join(cwd, "app/invitations/route.js"), route!);
  writeFileSync(
    path.join(cwd, "instrumentation.js"),
    GUIDE_PRELUDE + instrumentation!.replace("const engine", `${START_WORKER} $&`),
  );
  mkdirSync(path.join(cwd, "app/reports"));
  writeFileSync(path.join(cwd, "app/reports/route.js"), REPORTS_ROUTE);
  writeFileSync(path.join(cwd, "queues.js"), queues!);
  const environment = { NEXT_TELEMETRY_DISABLED: "1" };
  const build = new CliProcess(context, [NEXT, "build"], { command: [process.execPath], cwd, environment });
  assert.equal(await build.exited, 0, build.stdout + build.stderr);

  await assertStopsAndResumes(context, { cwd, args: [NEXT, "start"], url: server.url, status: 143, toBody: (to) => to });

  const { program, port } = await startOnEmptyDisk(
    context,
    { cwd, args: [NEXT, "start"], url: server.url },
    { RUNS_BULLMQ: "1" },
  );
  await program.waitForOutput(/Ready/);
  const response = await fetch(`http://localhost:${port}/reports`, { method: "POST", body: "from the route" });
  assert.equal(await response.text(), "from the route", program.stderr);
});

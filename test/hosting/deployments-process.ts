/**
 * Deploys the example repeatedly on one imitated platform, under load. Arguments: the platform, the count, a directory, and how
 * often a bad release crashes before its rollback. With "bugs" after those, a release then kills one replica after the other.
 */
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { inspect } from "node:util";
import { until } from "../../src/host/test/until.ts";
import { S3_ENVIRONMENT } from "../support/memory-s3.ts";
import { ROOT } from "../support/paths.ts";
import { Container, startRouter } from "./hosts.ts";
import { Load, send } from "./load.ts";
import { PLATFORMS } from "./platforms.ts";

export interface Outcome {
  readonly requests: number;
  readonly sessions: number;
  readonly jobs: number;
  readonly failures: readonly string[];
  readonly slowestMs: number;
  /** The exit status of each container, or null if it was killed. */
  readonly statuses: readonly (number | null)[];
  /** The warnings and errors, except about slow requests and single connection attempts, and any other unexpected output. */
  readonly complaints: readonly string[];
  readonly reports: number;
  readonly elapsedMs: number;
}

/** The first deployment waits as long as the platform does. The others wait this long at most. */
const OVERLAP_MS_MAX = 2_000;
const READY_MS_MAX = 120_000;
const RESUME_MS_MAX = 45_000;
/** A worker that joins a bad release before it crashes must then leave that cluster, and keeps its files. */
const AFTER_CRASH =
  /earlier migrations|not joined its cluster yet|waiting for a cluster|"warn".*(?:fenced a|of an abandoned) cluster|will rejoin/;
/** It opens the engine, records a migration, and dies without any cleanup. */
const BAD_RELEASE = `import { writeSync } from "node:fs";
import { engine } from "./engine.js";
const earlier = await engine.count({ prefix: "migrations/" });
await engine.put("migrations/" + earlier, "");
writeSync(1, "earlier migrations: " + earlier + "\\n");
process.kill(process.pid, "SIGKILL");
`;
/** The example with two bugs: a request that exhausts the heap, and a job that ends its process without any cleanup. */
const BUGGY_RELEASE = `import { subscribe } from "node:diagnostics_channel";
import { engine } from "./engine.js";
import "./server.js";
const imports = engine.queue("imports");
imports.work(() => process.kill(process.pid, "SIGKILL"));
subscribe("http.server.request.start", ({ request: { url } }) => {
  if (url === "/import") void imports.add("poison");
  for (const rows = []; url === "/export"; ) rows.push(new Array(1e6).fill(0));
});
`;

const [name = "", count = "", directory = "", crashes = "0", bugs] = process.argv.slice(2);
const platform = PLATFORMS[name]!;
const app = path.join(directory, "app");
const load = new Load();
const containers: Container[] = [];
const statuses: (number | null)[] = [];
/** Bad releases and their successors, which may warn. */
const afterCrash = new Set<Container>();
let migrations = 0;
const startedAt = performance.now();

/** Copies the example as a team would, and links its dependencies. */
function install(): void {
  cpSync(path.join(ROOT, "examples/two-replicas"), app, { recursive: true });
  writeFileSync(path.join(app, "bad-release.js"), BAD_RELEASE);
  writeFileSync(path.join(app, "buggy-release.js"), BUGGY_RELEASE);
  mkdirSync(path.join(app, "node_modules"));
  const { dependencies } = JSON.parse(readFileSync(path.join(app, "package.json"), "utf8")) as { dependencies: object };
  for (const each of Object.keys(dependencies))
    symlinkSync(each === "d-engine" ? ROOT : path.join(ROOT, "node_modules", each), path.join(app, "node_modules", each));
}

await startRouter();
install();
const [s3Url] = (await once(fork(new URL("bucket-process.ts", import.meta.url)), "message")) as [string];
const volume = path.join(directory, "bucket");
mkdirSync(volume);
const bucket = platform.bucket === "volume" ? pathToFileURL(volume).href : s3Url;
const secret = (): string => randomBytes(32).toString("hex");
const shared = {
  ...S3_ENVIRONMENT,
  PATH: process.env["PATH"]!,
  NODE_ENV: "production",
  SESSION_SECRET: secret(),
  D_ENGINE_PEER_JOIN_KEY: secret(),
  D_ENGINE_DISCOVERY: bucket,
  D_ENGINE_BACKUP_URL: bucket,
  D_ENGINE_BACKUP_ENCRYPTION_KEY: secret(),
  // Those clusters must not be saved by their first minute.
  ...(bugs === undefined ? {} : { D_ENGINE_BACKUP_SYNCHRONOUS_FOR: "1ms", NODE_OPTIONS: "--max-old-space-size=128" }),
};

async function launch(
  release: string,
  file: string,
  { number = containers.length + 1, isWorker = false } = {},
): Promise<Container> {
  const container = new Container(number);
  containers.push(container);
  const dataDir = path.join(directory, container.name);
  rmSync(dataDir, { recursive: true, force: true });
  const variables = platform.variables({ name: container.name, release, ipv6: container.ipv6 }, isWorker);
  const env = { ...shared, D_ENGINE_DATA_DIR: dataDir, ...variables };
  await container.start({
    network: isWorker ? "dial-only" : platform.network,
    file: path.join(app, file),
    env,
  });
  return container;
}

async function start(release: string, options: { number?: number; isWorker?: boolean } = {}): Promise<Container> {
  const { isWorker = false } = options;
  const server = release === "buggy" ? "buggy-release.js" : "server.js";
  const container = await launch(release, isWorker ? platform.worker! : server, options);
  const isReady = async (): Promise<boolean> =>
    isWorker
      ? container.lines.some((line) => line.includes("state ready"))
      : (await send(container, platform.readinessPath).catch(() => undefined))?.status === 200;
  for (const deadline = performance.now() + READY_MS_MAX; !(await isReady()); await sleep(50))
    assert.ok(container.isRunning && performance.now() < deadline, `${container.name} has not become ready`);
  return container;
}

function startAll(release: string): Promise<readonly Container[]> {
  return Promise.all(Array.from({ length: platform.replicas }, () => start(release)));
}

/** Deploys a release to a service without replicas. It crashes this many times, on a new disk each time, and is then replaced. */
async function startAllAfterCrashes(release: string, times: number): Promise<readonly Container[]> {
  for (let crash = 0; crash < times; crash++) {
    const container = await launch(`bad${migrations}`, "bad-release.js");
    afterCrash.add(container);
    for (const deadline = performance.now() + RESUME_MS_MAX; container.isRunning; await sleep(50))
      assert.ok(performance.now() < deadline, `${container.name} has not continued from the failed start`);
    await container.stop({ ...platform, vanishes: true });
    assert.match(container.lines.join("\n"), new RegExp(`earlier migrations: ${migrations++}$`, "m"));
  }
  const started = await startAll(release);
  if (times > 0) for (const container of started) afterCrash.add(container);
  return started;
}

/** A platform that allows draining takes a replica out of its load balancer a moment before the signal. Compose does not. */
async function stop(stopped: readonly Container[], { vanishes = false } = {}): Promise<void> {
  load.targets = load.targets.filter((target) => !stopped.includes(target));
  if (platform.graceMs > 0 && platform.order !== "recreate") await sleep(250);
  statuses.push(...(await Promise.all(stopped.map((container) => container.stop({ ...platform, vanishes })))));
}

async function deploy(round: number): Promise<void> {
  const [release, old] = [`r${round}`, load.targets];
  const overlapMs = round === 1 ? platform.overlapMs : Math.min(platform.overlapMs, OVERLAP_MS_MAX);
  if (platform.order === "recreate") {
    await stop(old);
    load.targets = await startAll(release);
  } else if (platform.order === "overlapping") {
    load.targets = await startAll(release);
    if (overlapMs > 0) await sleep(overlapMs);
    await stop(old, { vanishes: platform.graceMs === 0 && round % 2 === 0 });
  } else {
    for (const replaced of old) {
      if (platform.order === "in place") await stop([replaced]);
      const added = await start(release, platform.order === "in place" ? { number: replaced.number } : {});
      load.targets = [...load.targets, added];
      await sleep(overlapMs);
      if (platform.order === "rolling") await stop([replaced]);
    }
  }
}

/** The load balancer repeats the request on the next replica. The job gets there by itself, when its lease expires. */
async function sufferBug(route: "/export" | "/import"): Promise<void> {
  const victims = (load.targets = await startAll("buggy"));
  load.start();
  await until(() => victims.some(({ lines }) => lines.some((line) => line.includes("no longer wait for the backup"))));
  for (const victim of route === "/export" ? victims : victims.slice(0, 1)) {
    await sleep(2_000);
    await send(victim, route).catch(() => {});
    load.targets = victims.filter((other) => other !== victim);
  }
  await until(() => victims.every(({ isRunning }) => !isRunning), READY_MS_MAX);
  await load.stop();
  await stop(victims, { vanishes: true });
}

let worker: Container | undefined;

async function deployWorker(round: number): Promise<void> {
  if (platform.worker === undefined) return;
  const old = worker;
  worker = await start(`r${round}`, { isWorker: true });
  if (old !== undefined) await stop([old]);
}

try {
  [load.targets] = await Promise.all([startAllAfterCrashes("r0", Math.min(1, Number(crashes))), deployWorker(0)]);
  if (worker !== undefined && migrations > 0) afterCrash.add(worker);
  load.start();
  for (let round = 1; round <= Number(count); round++) {
    await load.checkBroadcast();
    await Promise.all([deploy(round), deployWorker(round)]);
  }
  await load.stop();
  // Where the last replica gets the time to seal, everything also outlasts a stop of the whole service.
  if (platform.graceMs > 0) {
    await stop([...load.targets, ...(worker === undefined ? [] : [worker])]);
    load.targets = await startAllAfterCrashes(`r${count}`, Number(crashes));
  }
  if (bugs !== undefined) {
    await stop(load.targets);
    await sufferBug("/export");
    await sufferBug("/import");
    const diedAt = performance.now();
    load.targets = await startAll("fixed");
    assert.ok(performance.now() < diedAt + RESUME_MS_MAX, "the service has returned too late");
  }
  await load.checkBroadcast();
  await load.checkOrders();
  await load.checkSessions();
  const lines = containers.flatMap((container) =>
    container.lines
      .filter((line) => !afterCrash.has(container) || !AFTER_CRASH.test(line))
      .map((line) => `${container.name} ${line}`),
  );
  const outcome: Outcome = {
    requests: load.latenciesMs.length + load.failures.length,
    sessions: load.users.length,
    jobs: load.orders.length,
    failures: load.failures,
    slowestMs: Math.round(Math.max(...load.latenciesMs)),
    statuses,
    complaints: lines.filter(
      (line) =>
        !/"level":"(?:info|debug)"|"slow request"|more slow requests|cannot connect to peer|listening on port|orders were shipped/.test(
          line,
        ),
    ),
    reports: lines.filter((line) => line.includes("orders were shipped")).length,
    elapsedMs: performance.now() - startedAt,
  };
  process.stdout.write(JSON.stringify(outcome), () => process.exit(0));
} catch (error) {
  const logs = containers.slice(-6).flatMap((container) =>
    container.lines
      .filter((line) => !line.includes("slow request"))
      .slice(-25)
      .map((line) => `${container.name} ${line}`),
  );
  process.stderr.write([...logs, ...load.failures.slice(0, 10), inspect(error)].join("\n"), () => process.exit(1));
}

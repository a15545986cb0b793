/** @guarantee pairs */
/** The sweep over slow parts, with real processes and PostgreSQL. docs/performance.md#one-slow-part has the method. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { startReplica, type ExitingProcess } from "../integration/exiting-process.ts";
import { scaled } from "../support/depth.ts";
import { repoUrl } from "../support/paths.ts";
import { PostgresProxy } from "../support/postgres-proxy.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import {
  assertServed,
  createOutcome,
  describeSlowCase,
  GRACE_MS,
  INTERMITTENT_MS,
  listSlowCases,
} from "../simulation/slow-cases.ts";
import type { SlowCase, SlowOutcome } from "../simulation/slow-cases.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { PeerProxy } from "./pair/peer-proxy.ts";

const TICK_MS = 250;
/** Reads and writes, and records each sample of its readiness and each call that began while it was ready. */
const PROBE = `void (globalThis.samples = [], globalThis.calls = [], setInterval(() => {
  const at = Date.now();
  samples.push({ at, isReady: engine.health().ready });
  const kind = ["put", "get", "cacheSet", "get"][samples.length % 4];
  const probes = {
    put: () => engine.put("probe", ""),
    get: () => Promise.all([engine.get("probe"), engine.cache("probe").get("read")]),
    cacheSet: () => engine.cache("probe").set("written", 1),
  };
  if (samples.at(-1).isReady)
    probes[kind]().then(
      () => calls.push({ at, kind, ms: Date.now() - at }),
      (error) => engine.health().ready && calls.push({ at, error: String(error) }),
    );
  if (Date.now() < globalThis.blocksUntil) setImmediate(block, globalThis.blockMs);
}, ${TICK_MS}))`;

interface Recording {
  readonly samples: readonly { readonly at: number; readonly isReady: boolean }[];
  readonly calls: readonly {
    readonly at: number;
    readonly kind?: "put" | "get" | "cacheSet";
    readonly ms?: number;
    readonly error?: string;
  }[];
}

interface SlowReplica {
  readonly process: ExitingProcess;
  setDelay(part: SlowCase["part"], delayMs: number): void;
}

async function deploy(context: TestContext, count: number): Promise<readonly SlowReplica[]> {
  const server = await PostgresServer.start();
  context.after(() => server.close());
  const free = [...(await freePorts(count + count * count))];
  const ports = free.splice(0, count);
  const links = ports.flatMap((from) => ports.map((to) => ({ from, to, via: free.pop()!, proxy: new PeerProxy(() => {}) })));
  for (const { proxy, via, to } of links) {
    proxy.moveTo(via, to);
    proxy.setUp(true);
    context.after(() => proxy.close());
  }
  const replicas: SlowReplica[] = [];
  for (const port of ports) {
    const store = await PostgresProxy.start(server);
    context.after(() => store.close());
    const dataDir = path.join(temporaryDirectory(), "data");
    const routes = Object.fromEntries(links.filter(({ from }) => from === port).map(({ to, via }) => [to, via]));
    const setup = encodeURIComponent(JSON.stringify({ dataDir, routes }));
    const process = await startReplica(context, store.url, {
      NODE_OPTIONS: `--import=${String(repoUrl("test/support/faulty/preload.ts"))}?setup=${setup}`,
      D_ENGINE_DATA_DIR: dataDir,
      D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${port}`,
      D_ENGINE_BACKUP_SYNCHRONOUS_FOR: "1ms",
    });
    const setDelay: SlowReplica["setDelay"] = (part, delayMs) => {
      if (part === "disk") writeFileSync(`${dataDir}.fault`, `slow ${delayMs}`);
      else if (part === "store") store.delayMs = delayMs;
      else if (part === "event loop")
        process.send(`Object.assign(globalThis, { blockMs: ${delayMs}, blocksUntil: ${Date.now() + INTERMITTENT_MS} }).blockMs`);
      else for (const { from, to, proxy } of links) if (from === port || to === port) proxy.delay(delayMs);
    };
    replicas.push({ process, setDelay });
  }
  const [{ process: first }] = replicas as [SlowReplica];
  await until(async () => !(await sleep(TICK_MS, await first.roles())).includes("learner"), 120_000);
  await first.program.waitForOutput(/no longer wait for the backup/);
  return replicas;
}

async function runSlowCase(
  context: TestContext,
  { replicas: count, part, role, delayMs, pattern }: SlowCase,
): Promise<SlowOutcome> {
  const replicas = await deploy(context, count);
  const leads = await Promise.all(replicas.map(({ process }) => process.run<boolean>(`(${PROBE}, engine.isLeader())`)));
  const slow = replicas[leads.indexOf(role === "leader")]!;
  const from = Date.now() + GRACE_MS;
  for (let step = 0; Date.now() < from + Math.max(1.5 * GRACE_MS, delayMs); step++) {
    slow.setDelay(part, pattern === "steady" || step % 2 === 0 ? delayMs : 0);
    await sleep(INTERMITTENT_MS);
  }
  const to = Date.now();
  const recordings = await Promise.all(replicas.map(({ process }) => process.run<Recording>("({ samples, calls })")));
  const outcome = createOutcome();
  for (const [index, { calls }] of recordings.entries()) {
    const isHealthy = replicas[index] !== slow || (count === 2 && part === "network");
    for (const { kind, ms = 0, error } of calls.filter(({ at }) => at >= from)) {
      if (error === undefined) outcome.successes++;
      if (replicas[index] !== slow && (kind === "put" || kind === "cacheSet")) outcome.latenciesMs[kind].push(ms);
      if (error !== undefined) outcome.failures.push(`on the ${isHealthy ? "healthy" : "slow"} one: ${error}`);
      else if (isHealthy) outcome.slowestMs = Math.max(outcome.slowestMs, ms);
    }
  }
  for (let time = from, unreadyMs = 0; time < to; time += TICK_MS) {
    unreadyMs = recordings.some(({ samples }) => samples.findLast(({ at }) => at <= time)?.isReady) ? 0 : unreadyMs + TICK_MS;
    outcome.unreadyMs = Math.max(outcome.unreadyMs, unreadyMs);
  }
  return outcome;
}

describe("with one slow part, a ready replica fails no call", { skip: WITHOUT_POSTGRES, concurrency: 4 }, () => {
  const cases = listSlowCases([3_000, 30_000, 300, 1_000, 10]);
  // The stride visits every case once, in an order that varies all dimensions from the start. Depth 20 covers them all.
  for (let count = 0; count < Math.min(cases.length, scaled(8)); count++) {
    const slowCase = cases[(10 + 51 * count) % cases.length]!;
    test(describeSlowCase(slowCase), async (context) => {
      const outcome = await runSlowCase(context, slowCase);
      context.diagnostic(`slowest call: ${outcome.slowestMs} ms; none ready for ${outcome.unreadyMs} ms`);
      assertServed(outcome, slowCase);
    });
  }
});

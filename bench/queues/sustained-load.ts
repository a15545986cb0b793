/**
 * Checks that a million jobs and a million rate-limit hits leave nothing behind, and that a backlog of a
 * million causes no election.
 */
import { mkdtempSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { Engine, type Queue } from "d-engine";
import { connect } from "d-engine/client";
import { Servers } from "../../src/server/test/servers.ts";
import type { BenchContext } from "../context.ts";
import { round, summarize } from "../report.ts";

const PAYLOAD = { text: "x".repeat(189) };
const BULK = Array.from({ length: 1_000 }, () => ({ data: PAYLOAD }));
const MIB = 2 ** 20;

export async function measureSustainedLoad(context: BenchContext): Promise<void> {
  const total = context.quick ? 200_000 : 1_000_000;
  const workloads = { jobs: (engine: Engine, count: number) => passJobs(engine.queue("jobs"), count), hits: passHits };
  for (const [name, pass] of Object.entries(workloads)) {
    // A tenth takes only seconds, so a single ratio would mostly measure the machine's noise.
    const ratios: number[] = [];
    while (ratios.length < 3) ratios.push(await measureTenths(context, name, total, pass));
    context.goals.push(summarize(`${name}, last tenth vs. second`, ratios, { unit: "x", required: 0.9, comparison: "atLeast" }));
  }
  await measureElections(context, total);
}

/** Returns the throughput of the last tenth relative to the second. */
async function measureTenths(
  { directoryPrefix, print }: BenchContext,
  name: string,
  total: number,
  pass: (engine: Engine, count: number) => Promise<unknown>,
): Promise<number> {
  const dataDir = mkdtempSync(directoryPrefix);
  const engine = await Engine.open({ dataDir });
  try {
    const tenths: { rate: number; memory: number; disk: number }[] = [];
    const { revision } = await engine.put("start", "");
    while (tenths.length < 10) {
      const startedAt = performance.now();
      await pass(engine, total / 10);
      const rate = (100 * total) / (performance.now() - startedAt);
      tenths.push({ rate, memory: process.memoryUsage.rss() / MIB, disk: sizeOf(dataDir) / MIB });
    }
    const revisions = (await engine.put("end", "")).revision - revision - 1;
    const row = (field: keyof (typeof tenths)[number]): string => tenths.map((tenth) => round(tenth[field])).join(" ");
    print(`\n${total.toLocaleString("en")} ${name}, by tenth; ${revisions} revisions`);
    print(`  per second: ${row("rate")}\n  memory, MiB: ${row("memory")}\n  disk, MiB: ${row("disk")}`);
    return tenths[9]!.rate / tenths[1]!.rate;
  } finally {
    await engine.close();
  }
}

/** Adds the jobs while a worker processes them, and keeps the backlog short. */
async function passJobs(queue: Queue, count: number): Promise<void> {
  let processed = 0;
  let onProcessed = (): void => {};
  const worker = queue.work({ concurrency: 100 }, () => void (++processed % BULK.length === 0 && onProcessed()));
  const hasPassed = (jobs: number): boolean => processed >= jobs;
  for (let added = 0; !hasPassed(count);) {
    if (added < count && hasPassed(added - 2 * BULK.length)) added += (await queue.addBulk(BULK)).length;
    else await new Promise<void>((resolve) => (onProcessed = resolve));
  }
  await worker.close();
}

let visitors = 0;

/** Every tenth hit comes from a new key, so windows keep opening and expiring. */
function passHits(engine: Engine, count: number): Promise<unknown> {
  const limiter = engine.rateLimiter("hits", { max: 100, windowMs: 1_000 });
  const caller = async (): Promise<void> => {
    for (let i = 0; i < count / 100; i++) await limiter.consume(`visitor-${Math.floor(visitors++ / 10)}`);
  };
  return Promise.all(Array.from({ length: 100 }, caller));
}

function sizeOf(directory: string): number {
  const paths = readdirSync(directory, { recursive: true, encoding: "utf8" });
  return paths.reduce((sum, path) => sum + (statSync(join(directory, path), { throwIfNoEntry: false })?.size ?? 0), 0);
}

async function measureElections({ directoryPrefix, print, goals }: BenchContext, backlog: number): Promise<void> {
  const cleanups: (() => unknown)[] = [];
  try {
    const servers = await Servers.start({ after: (cleanup) => cleanups.unshift(cleanup) }, "ours", 3, { directoryPrefix });
    const client = await connect({ endpoints: servers.addresses });
    cleanups.unshift(() => client.close());
    const queue = client.queue("backlog");
    await client.put("start", "");
    const { term } = await client.maintenance.status();
    for (let added = 0; added < backlog; added += BULK.length) await queue.addBulk(BULK);
    await new Promise<void>((resolve) => {
      let processed = 0;
      queue.work({ concurrency: 100 }, () => void (++processed === backlog && resolve()));
    });
    const elections = (await client.maintenance.status()).term - term;
    print(`\nThree nodes stored and processed a backlog of ${backlog.toLocaleString("en")} jobs, with ${elections} elections`);
    goals.push(summarize("elections during a large backlog", [elections], { unit: "", required: 0, comparison: "atMost" }));
  } finally {
    for (const cleanup of cleanups) await cleanup();
  }
}

/**
 * One measurement of fixed-costs.ts, in a fresh process: `node fixed-cost-process.ts NAME DIRECTORY`. Prints its result as JSON.
 */
import type { Engine, EngineOptions } from "d-engine";

const [name = "", dataDir = ""] = process.argv.slice(2);

/** The package is imported here, so that the empty process does not pay for it. */
async function open(options: Partial<EngineOptions> = {}): Promise<Engine> {
  const { Engine: engines } = await import("d-engine");
  return await engines.open({ dataDir, ...options });
}

function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

async function startup(): Promise<number[]> {
  const engine = await open();
  await engine.put("key", "value");
  if ((await engine.get("key"))?.text() !== "value") throw new Error("the value was not stored");
  await engine.close();
  return [cpuMs()];
}

/** The wall and CPU milliseconds since the process started. */
const elapsed = (): number[] => [performance.now(), cpuMs()];

async function firstPut(): Promise<number[]> {
  await (await open()).put("key", "value");
  return elapsed();
}

/** Returns the MiB of anonymous memory. Unlike the rest of the resident set, no other process shares it. Requires Linux. */
function privateMemory(): number[] {
  const summary = process.getBuiltinModule("node:fs").readFileSync("/proc/self/smaps_rollup", "utf8");
  return [Number(/^Anonymous: +(\d+)/m.exec(summary)![1]) / 1024];
}

async function idleMemory(): Promise<number[]> {
  await firstPut();
  await new Promise((resolve) => setTimeout(resolve, 2_000));
  return privateMemory();
}

/** Returns the resident megabytes that 10,000 different schedules add, once each holds its lock. */
async function schedules(): Promise<number[]> {
  const count = 10_000;
  const engine = await open();
  await engine.put("key", "value");
  const residentMb = (): number => process.memoryUsage.rss() / 1e6;
  const before = residentMb();
  for (let index = 0; index < count; index++) {
    const cron = `${index % 60} ${Math.floor(index / 60) % 24} ${1 + Math.floor(index / 1440)} 1 *`;
    engine.schedule(`job-${index}`, cron, { timeZone: "Europe/Berlin" }, () => {});
    if (index % 250 === 249) await engine.put("key", "value");
  }
  // Each schedule writes its lock and its record.
  for (const deadline = performance.now() + 120_000; (await engine.count({ all: true })) < 2 * count;) {
    if (performance.now() > deadline) throw new Error("the schedules did not start");
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
  return [residentMb() - before];
}

/**
 * Returns the CPU milliseconds from the first of 5,000 calls for a held lock until all are queued and
 * the process is idle. A build that is still busy after 30 s reports what it has used so far.
 */
async function waiters(): Promise<number[]> {
  const count = 5_000;
  const timeoutMs = 600_000;
  const engine = await open();
  await engine.lock("locks/a");
  const before = cpuMs();
  for (let index = 0; index < count; index++) void engine.withLock("locks/a", { timeoutMs }, () => {});
  const untilIdle = async (): Promise<number> => {
    for (;;) {
      const isQueued = (await engine.count({ prefix: "locks/a/" }, { timeoutMs })) > count;
      const spentMs = cpuMs();
      await new Promise((resolve) => setTimeout(resolve, 500));
      if (isQueued && cpuMs() - spentMs < 50) return spentMs;
    }
  };
  const untilDeadline = new Promise((resolve) => setTimeout(resolve, 30_000)).then(cpuMs);
  return [(await Promise.race([untilIdle(), untilDeadline])) - before];
}

/** Returns the directory's megabytes when empty, and after every 1,000 of 100,000 writes to 3,000 keys of 1,000 bytes. */
async function disk(): Promise<number[]> {
  const { readdirSync, statSync } = await import("node:fs");
  const sizeOf = (path: string): number => {
    const stats = statSync(path, { throwIfNoEntry: false });
    if (stats?.isDirectory() !== true) return stats?.size ?? 0;
    return readdirSync(path).reduce((sum, file) => sum + sizeOf(`${path}/${file}`), 0);
  };
  const settledMb = async (): Promise<number> => {
    await new Promise((resolve) => setTimeout(resolve, 1_000));
    return sizeOf(dataDir) / 1e6;
  };
  const engine = await open({ history: { maxRevisions: 1_000 } });
  await engine.waitReady();
  const sizes = [await settledMb()];
  const value = new Uint8Array(1_000).fill(120);
  let started = 0;
  const write = async (): Promise<void> => {
    while (started < 100_000) {
      if (++started % 1_000 === 0) sizes.push(sizeOf(dataDir) / 1e6);
      await engine.put(`key/${started % 3_000}`, value);
    }
  };
  await Promise.all(Array.from({ length: 100 }, write));
  return [...sizes, await settledMb()];
}

const measurements: Readonly<Record<string, () => number[] | Promise<number[]>>> = {
  empty: () => [cpuMs()],
  startup,
  elapsed,
  firstPut,
  privateMemory,
  idleMemory,
  schedules,
  waiters,
  disk,
};
const result = JSON.stringify(await measurements[name]!());
process.stdout.write(result, () => process.exit(0));

/**
 * One measurement of scaling.ts, in a fresh process: `node --expose-gc scaling-member.ts NAME DIRECTORY`. Prints its figures as
 * JSON. All times are CPU times, which a busy machine changes less than it changes wall time.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, type LockContext } from "d-engine";

const HELD = 10_000;
const VIEW_KEYS = 100_000;

const [name = "", dataDir = ""] = process.argv.slice(2);
const engine = await Engine.open({ dataDir, timeoutMs: 120_000 });
const figures: Record<string, number> = {};

const toMs = ({ user, system }: NodeJS.CpuUsage): number => (user + system) / 1_000;
const namesOf = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => prefix + String(index).padStart(6, "0"));

/** Returns the most CPU time that this thread has used in one iteration of its event loop while `work` ran. */
async function measureStall(work: () => Promise<unknown>): Promise<number> {
  let previousMs = toMs(process.threadCpuUsage());
  let longestMs = 0;
  const sample = (): void => {
    const nowMs = toMs(process.threadCpuUsage());
    longestMs = Math.max(longestMs, nowMs - previousMs);
    previousMs = nowMs;
  };
  const timer = setInterval(sample, 1);
  await work();
  clearInterval(timer);
  sample();
  return longestMs;
}

/** Returns the process's CPU time per call, after as many calls again to warm up. */
async function measureCallMs(count: number, call: (index: number) => Promise<unknown>): Promise<number> {
  for (let index = 0; index < count; index++) await call(index);
  const before = process.cpuUsage();
  for (let index = count; index < 2 * count; index++) await call(index);
  return toMs(process.cpuUsage(before)) / count;
}

function liveBytes(): number {
  globalThis.gc!();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

async function until(isDone: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await isDone())) await sleep(20);
}

let running = 0;

function work({ signal }: LockContext): Promise<void> {
  running++;
  return new Promise((resolve) => signal.addEventListener("abort", () => resolve()));
}

/** `start` declares one thing for each name, all in one iteration, and resolves once they run. */
async function measureHeld(start: (names: string[]) => Promise<readonly { close(): Promise<void> }[]>): Promise<void> {
  const warmUp = await start(namesOf("warm-", 100));
  await Promise.all(warmUp.map((each) => each.close()));
  running = 0;
  const names = namesOf("held-", HELD);
  const before = { live: liveBytes(), resident: process.memoryUsage.rss() };
  let started: Awaited<ReturnType<typeof start>> = [];
  figures["longest stall of the start, ms"] = await measureStall(async () => {
    started = await start(names);
    // A holder records its lock after two seconds.
    await sleep(3_000);
  });
  figures["resident memory, MiB"] = (process.memoryUsage.rss() - before.resident) / 2 ** 20;
  figures["heap of each, bytes"] = (liveBytes() - before.live) / HELD;
  figures["longest stall of the close, ms"] = await measureStall(() => Promise.all(started.map((each) => each.close())));
}

async function whenRunning<T>(started: T, count: number): Promise<T> {
  await until(() => running >= count);
  return started;
}

async function putAll(keys: readonly string[], value: string): Promise<void> {
  for (let from = 0; from < keys.length; from += 1_000)
    await Promise.all(keys.slice(from, from + 1_000).map((key) => engine.put(key, value)));
}

async function measureRangeMs(prefix: string, count: number): Promise<number> {
  const keys = namesOf(prefix, count);
  await putAll(keys, "x".repeat(100));
  const opening = Promise.withResolvers<Awaited<ReturnType<Engine["view"]>>>();
  figures["longest stall of opening, ms"] = await measureStall(() => engine.view({ prefix }).then(opening.resolve));
  await using view = await opening.promise;
  return await measureCallMs(200, async (index) => {
    await view.waitForRevision((await engine.put(keys[index]!, "changed")).revision);
    if ([...view.range({ prefix: `${prefix}00001` })].length !== 10) throw new Error("the range is incomplete");
  });
}

async function measureAddMs(count: number): Promise<number> {
  running = 0;
  await using items = engine.distribute(`items-${count}`, namesOf("", count), (_, context) => work(context));
  await whenRunning(items, count);
  return await measureCallMs(40, async (index) => {
    await items.add(`added-${index}`);
    while (running <= count + index) await sleep(1);
  });
}

const measurements: Readonly<Record<string, () => Promise<void>>> = {
  whileLeader: () =>
    measureHeld((names) =>
      whenRunning(
        names.map((each) => engine.whileLeader(each, work)),
        names.length,
      ),
    ),
  singleton: () =>
    measureHeld((names) =>
      whenRunning(
        names.map((each) => engine.singleton(each, work)),
        names.length,
      ),
    ),
  registration: () => measureHeld((names) => Promise.all(names.map((each) => engine.register(each, "10.0.0.1:3000")))),
  item: () => measureHeld((names) => whenRunning([engine.distribute(names[0]!, names, (_, run) => work(run))], names.length)),
  schedule: () =>
    measureHeld(async (names) => {
      const schedules = names.map((each) => engine.schedule(each, "0 0 1 1 *", work));
      // Each has a lock, a record and a run log.
      await until(async () => (await engine.count({ prefix: names[0]!.slice(0, 5) })) >= 3 * names.length);
      return schedules;
    }),
  view: async () => {
    const smallMs = await measureRangeMs("small/", 1_000);
    figures["a change and a range, relative to 1,000 keys"] = (await measureRangeMs("large/", VIEW_KEYS)) / smallMs;
  },
  typedView: async () => {
    await putAll(namesOf("accounts/", VIEW_KEYS), JSON.stringify({ owner: "someone", balance: 1, isOpen: true }));
    const schema = { "~standard": { version: 1, vendor: "bench", validate: (value: unknown) => ({ value }) } } as const;
    figures["longest stall of opening, ms"] = await measureStall(() => engine.collection("accounts", { schema }).view());
  },
  distribution: async () => {
    const smallMs = await measureAddMs(100);
    figures["adding an item, relative to 100 items"] = (await measureAddMs(9_900)) / smallMs;
  },
};

await engine.put("key", "value");
await measurements[name]!();
process.stdout.write(JSON.stringify(figures), () => process.exit(0));

/** The application of burst-memory.serial.integration.test.ts. It prints its measurements as JSON. */
import { setTimeout as sleep } from "node:timers/promises";
import { getHeapSpaceStatistics } from "node:v8";
import { Engine } from "d-engine";
import { createExpressSessionStore } from "d-engine/express-session";

export type Scenario = "pending" | "idle" | "busy" | "large";

const BURST_CALLS = 1_000;
const engine = await Engine.open({ dataDir: "memory:" });
const queue = engine.queue<object>("jobs");
const sessions = createExpressSessionStore(engine);
let count = 0;

const createData = (): { text: string } => ({ text: Buffer.alloc(1_000, String(count++)).toString() });
const addJob = (): Promise<unknown> => queue.add(createData());
const saveSession = (): Promise<unknown> =>
  sessions.set(`id-${count}`, { cookie: { originalMaxAge: null }, ...createData() } as never) as unknown as Promise<void>;
const burst = (call: () => Promise<unknown>): Promise<unknown> => Promise.all(Array.from({ length: BURST_CALLS }, call));
const youngBytes = (): number => getHeapSpaceStatistics().find((space) => space.space_name === "new_space")!.physical_space_size;

/** Nothing else loads this module, whereas V8 may collect garbage at any time. */
const hasTrimmed = (): boolean => (Reflect.get(process, "moduleLoadList") as string[]).includes("NativeModule inspector");

function liveBytes(): number {
  gc!();
  return process.memoryUsage().heapUsed;
}

/** The first bursts also compile code. */
async function measurePending(call: () => Promise<unknown>): Promise<number> {
  for (let round = 0; round < 3; round++) await burst(call);
  liveBytes();
  const before = liveBytes();
  const calls = burst(call);
  const bytes = liveBytes() - before;
  await calls;
  return Math.round(bytes / BURST_CALLS);
}

async function measureTrimming(scenario: Scenario): Promise<object> {
  const kept = scenario === "large" ? Array.from({ length: 80 }, () => Array.from({ length: 1 << 17 }, () => 0.5)) : [];
  while (youngBytes() < 24 << 20) await burst(saveSession);
  const grownBytes = youngBytes();
  // A trim takes two periods of 2 s, or more on an overloaded machine.
  for (let step = 0; step < (scenario === "idle" ? 300 : 30) && !hasTrimmed(); step++) {
    if (scenario === "busy") Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
    await sleep(200);
  }
  await sleep(200);
  return { grownBytes, youngBytes: youngBytes(), trims: Number(hasTrimmed()), kept: kept.length };
}

const scenario = process.argv[2] as Scenario;
const result =
  scenario === "pending"
    ? { job: await measurePending(addJob), session: await measurePending(saveSession) }
    : await measureTrimming(scenario);
process.stdout.write(JSON.stringify(result));
await engine.close();

/** The application of burst-memory.serial.integration.test.ts. It prints its measurements as JSON. */
import { setTimeout as sleep } from "node:timers/promises";
import { Engine } from "d-engine";
import { connect } from "d-engine/client";
import { createExpressSessionStore } from "d-engine/express-session";
import { serve } from "d-engine/server";

export type Scenario = "pending" | "worker" | "inline";

const BURST_CALLS = 1_000;
const scenario = process.argv[2] as Scenario;
const engine = await Engine.open({ dataDir: "memory:", thread: scenario === "inline" ? "inline" : "worker" });
const queue = engine.queue<object>("jobs");
const sessions = createExpressSessionStore(engine);
let count = 0;

const createData = (): { text: string } => ({ text: Buffer.alloc(1_000, String(count++)).toString() });
const addJob = (): Promise<unknown> => queue.add(createData());
const saveSession = (): Promise<unknown> =>
  sessions.set(`id-${count}`, { cookie: { originalMaxAge: null }, ...createData() } as never) as unknown as Promise<void>;
const burst = (call: () => Promise<unknown>): Promise<unknown> => Promise.all(Array.from({ length: BURST_CALLS }, call));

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

/** V8 may collect garbage at any time, so this looks for the two ways to prompt it without a flag. */
async function countPrompts(): Promise<object> {
  let hugeBuffers = 0;
  globalThis.ArrayBuffer = new Proxy(ArrayBuffer, {
    construct: (target, values: [number]) => {
      if (values[0] >= 64 << 20) hugeBuffers++;
      return new target(...values);
    },
  });
  await using server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  await using client = await connect(server.addresses[0]!);
  const kept: Buffer[] = [];
  for (let round = 0; round < 16; round++) {
    kept.push(Buffer.alloc(1 << 20));
    await client.put("key", kept[0]!);
    await burst(() => engine.put("small", "value"));
    await client.get("key");
  }
  // An idle period is the likeliest time for one.
  await sleep(3_000);
  const modules = Reflect.get(process, "moduleLoadList") as string[];
  return { hugeBuffers, inspectors: Number(modules.includes("NativeModule inspector")) };
}

const result =
  scenario === "pending"
    ? { job: await measurePending(addJob), session: await measurePending(saveSession) }
    : await countPrompts();
process.stdout.write(JSON.stringify(result));
await engine.close();

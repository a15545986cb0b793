/**
 * One of many identical replicas. It takes its options from its argument, writes and locks until SIGTERM, and prints
 * a line for everything that was acknowledged. It starts with the keys that it finds.
 */
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, EngineError, type EngineOptions } from "d-engine";

const print = (line: string): void => void process.stdout.write(`${line}\n`);
const stopping = new AbortController();
process.once("SIGTERM", () => stopping.abort());
const engine = await Engine.open({
  ...(JSON.parse(process.argv[2]!) as EngineOptions),
  signal: stopping.signal,
  log: ({ message, fields }) => process.stderr.write(`${new Date().toISOString()} ${message} ${JSON.stringify(fields)}\n`),
}).catch((error: unknown) => {
  if (EngineError.is(error, "ABORTED")) process.exit(0);
  throw error;
});
if (stopping.signal.aborted) void engine.close();
stopping.signal.addEventListener("abort", () => void engine.close());

/** The load goes on while the engine closes. */
async function repeat(work: (count: number) => Promise<unknown>): Promise<void> {
  for (let count = 0; engine.state.kind !== "closed"; count++) {
    await work(count).catch((error: unknown) => {
      if (!EngineError.is(error)) throw error;
    });
    await sleep(20);
  }
}

let hasListed = false;
let isRedundant = false;
await Promise.all([
  repeat(async () => {
    if (isRedundant) return;
    isRedundant = /^d_engine_failures_tolerated [1-9]/m.test(await engine.metrics());
    if (isRedundant) print("redundant");
  }),
  repeat(async (count) => {
    const key = `key/${hostname()}-${process.pid}/${count}`;
    print(`put ${key} ${(await engine.put(key, "")).revision}`);
  }),
  repeat(() => engine.withLock("lock", ({ token }) => print(`token ${token}`))),
  repeat(async () => {
    if (hasListed) return;
    const found: string[] = [];
    for await (const { key, modRevision } of engine.scan({ prefix: "key/" })) found.push(`found ${key} ${modRevision}`);
    print([...found, `ready ${engine.clusterId} ${engine.name}`].join("\n"));
    hasListed = true;
  }),
]);

/** A process that keeps reading a cache entry and a session, for chaos/caching-clients.chaos.test.ts. */
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { monotonicClock } from "./adjustable-clock.ts";
import { Engine, type Client, type EngineOptions } from "d-engine";
import { connect } from "d-engine/client";
import { createExpressSessionStore } from "d-engine/express-session";
import { serve } from "d-engine/server";
import { serveCommands, type CommonCommand } from "./process-cluster.ts";

export type CachingOptions =
  | { readonly engine: EngineOptions; readonly listen?: string | undefined }
  | { readonly endpoints: readonly string[]; readonly clockRate: number };

export type CachingCommand =
  /** Resolves with the time of the acknowledgment. */
  | { readonly kind: "write"; readonly version: number }
  /** Replies once it reads from its own memory. With a file, it then blocks until that exists, and reads at once. */
  | { readonly kind: "hold"; readonly untilFile?: string }
  /** Resolves with a map from each version that it has read to when the last such read began. */
  | { readonly kind: "history" }
  | { readonly kind: "isOwner" }
  /** Writes so many entries that a new member gets a snapshot. */
  | { readonly kind: "fillLog" };

const options = JSON.parse(process.argv[2]!) as CachingOptions;
const timeoutMs = 60_000;
/** All processes of a machine share this clock. */
const now = process.hrtime.bigint.bind(undefined);
const history = new Map<number, bigint>();

async function open(): Promise<Client> {
  if ("engine" in options) {
    const engine = await Engine.open({ ...options.engine, timeoutMs });
    if (options.listen !== undefined) await serve(engine, { listen: options.listen, serverThreads: 1 });
    return engine;
  }
  const { endpoints, clockRate } = options;
  const [origin, wallOrigin] = [now(), Date.now()];
  const elapsedNs = (): number => Math.floor(Number(now() - origin) * clockRate);
  const split = (ns: number): [number, number] => [Math.floor(ns / 1e9), ns % 1e9];
  monotonicClock.read = () => split(Number(origin) + elapsedNs());
  Date.now = () => wallOrigin + Math.floor(elapsedNs() / 1e6);
  return await connect({ endpoints, timeoutMs, waitForServerMs: timeoutMs });
}

const client = await serveCommands(open, execute);
const cache = client.cache<number>("c");
const sessions = createExpressSessionStore(client);

const readSession = (): Promise<number | undefined> =>
  new Promise((resolve, reject) => {
    sessions.get("s", (error: Error | null, session) =>
      error ? reject(error) : resolve((session as { version?: number } | null)?.version),
    );
  });

/** Resolves with whether the reads needed no I/O. */
async function read(): Promise<boolean> {
  const startedAt = now();
  let hasWaited = false;
  setImmediate(() => (hasWaited = true));
  for (const result of await Promise.allSettled([cache.get("k"), readSession()])) {
    if (result.status === "rejected") hasWaited = true;
    else if (startedAt > (history.get(result.value ?? 0) ?? 0n)) history.set(result.value ?? 0, startedAt);
  }
  return !hasWaited;
}

function blockUntil(file: string): void {
  while (!existsSync(file)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2);
  void read();
}

async function execute(command: CachingCommand | CommonCommand): Promise<unknown> {
  switch (command.kind) {
    case "write": {
      const { version } = command;
      await Promise.all([cache.set("k", version), Promise.resolve(sessions.set("s", { version } as never))]);
      return now();
    }
    case "hold":
      while (!(await read())) await sleep(5);
      return void (command.untilFile !== undefined && setImmediate(blockUntil, command.untilFile));
    case "history":
      return history;
    case "isOwner":
      return /^d_engine_runs_node\S* 1/m.test(await (client as Engine).metrics());
    case "fillLog":
      for (let entries = 0; entries < 600; entries++) await client.put("filler", "");
      return undefined;
    case "leader":
      return { isLeader: (client as Engine).isLeader() };
    case "close":
      return await client.close();
  }
}

for (;;) await read().then(() => sleep(5));

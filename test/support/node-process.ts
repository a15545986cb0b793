/**
 * Runs a node in its own process, so that tests can kill it, pause it and put it under load. On
 * request it calls its engine, or blocks its main thread or the thread pool like a misbehaving
 * application.
 *
 *   node node-process.ts OPTIONS
 *
 * OPTIONS are the options of Engine.open, as JSON.
 */
import { pbkdf2 } from "node:crypto";
import { Engine, EngineError, type EngineOptions, type Lease } from "d-engine";
import type { WriteLoad, LoadResult, NodeProcessCommand, LeaseCheck, WatchTotals } from "./node-commands.ts";
import { readChanges, perform } from "./operations.ts";
import { serveCommands, type Leadership } from "./process-cluster.ts";

const options = JSON.parse(process.argv[2] ?? "{}") as EngineOptions;
const engine = await serveCommands(() => Engine.open(options), execute);

/** Number of leader changes that this node has seen since it opened. */
let leaderChanges = 0;
void (async () => {
  for await (const _ of engine.watchLeader()) leaderChanges += 1;
})().catch(() => {});

/** Runs several clients in this process, each with one write in flight. */
async function load({ clients, ms, valueBytes, prefix, perSecond }: WriteLoad): Promise<LoadResult> {
  const value = new Uint8Array(valueBytes);
  const latencies: number[] = [];
  const errors: string[] = [];
  const startedAt = performance.now();
  const deadline = startedAt + ms;
  const client = async (name: number): Promise<void> => {
    for (let count = 0; performance.now() < deadline; count += 1) {
      const aheadMs = perSecond === undefined ? 0 : startedAt + (count * clients * 1000) / perSecond - performance.now();
      if (aheadMs > 1) await new Promise((resolve) => setTimeout(resolve, aheadMs));
      const started = performance.now();
      try {
        await engine.put(`${prefix}${name}/${count % 1000}`, value);
        latencies.push(performance.now() - started);
      } catch (error) {
        errors.push(EngineError.is(error) ? `${error.code}: ${error.message}` : String(error));
      }
    }
  };
  await Promise.all(Array.from({ length: clients }, (_, name) => client(name)));
  latencies.sort((a, b) => a - b);
  const percentile = (fraction: number): number =>
    latencies[Math.min(latencies.length - 1, Math.floor(latencies.length * fraction))] ?? 0;
  return {
    writes: latencies.length,
    errors: errors.slice(0, 10),
    failed: errors.length,
    p50Ms: percentile(0.5),
    p99Ms: percentile(0.99),
    maxMs: percentile(1),
  };
}

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

/** Keeps this many password hashes in flight in libuv's thread pool. */
async function hash(inFlight: number, ms: number): Promise<void> {
  const deadline = performance.now() + ms;
  const hasher = async (): Promise<void> => {
    while (performance.now() < deadline)
      await new Promise((resolve) => pbkdf2("password", "salt", 200_000, 64, "sha512", resolve));
  };
  await Promise.all(Array.from({ length: inFlight }, hasher));
}

let held: Lease | undefined;

function blockHolding(ms: number): LeaseCheck {
  block(ms);
  if (held === undefined) throw new RangeError("no lease is held");
  const remainingMs = held.remainingMs();
  try {
    held.throwIfLost();
    return { remainingMs, thrown: undefined };
  } catch (error) {
    return { remainingMs, thrown: EngineError.is(error) ? error.code : String(error) };
  }
}

const watched = { events: 0, lastRevision: 0, outOfOrder: 0, ended: "" };

/** Starts watches and counts their events. Resolves once the watches are registered. */
async function startWatches(prefix: string, count: number): Promise<void> {
  const started = Array.from({ length: count }, async () => {
    const watch = engine.watch({ prefix });
    const follow = async (): Promise<void> => {
      let lastRevision = 0;
      for await (const batch of watch) {
        if (batch.kind !== "events") continue;
        if (batch.revision <= lastRevision) watched.outOfOrder += 1;
        lastRevision = batch.revision;
        watched.lastRevision = Math.max(watched.lastRevision, lastRevision);
        watched.events += batch.events.length;
      }
    };
    follow().catch((error: unknown) => {
      watched.ended = String(error);
    });
    await watch.ready();
  });
  await Promise.all(started);
}

async function execute(command: NodeProcessCommand): Promise<unknown> {
  switch (command.kind) {
    case "perform":
      return perform(engine, command.body, { consistency: command.consistency });
    case "status": {
      const leader = engine.leader();
      return {
        isLeader: engine.isLeader(),
        leader: leader?.id,
        term: leader?.term,
        memberId: engine.memberId,
        state: engine.state.kind,
        leaderChanges,
      };
    }
    case "leader": {
      const { term } = await engine.waitReady({ timeoutMs: 30_000 });
      return { isLeader: engine.isLeader(), term } satisfies Leadership;
    }
    case "changes":
      return readChanges(engine, command.through);
    case "load":
      return load(command.load);
    case "block":
      block(command.ms);
      return undefined;
    case "hold":
      held = await engine.lease({ ttlMs: command.ttlMs, maxAppLagMs: command.maxAppLagMs });
      await engine.put(command.key, "held", { lease: held });
      return undefined;
    case "blockHolding":
      return blockHolding(command.ms);
    case "hash":
      return hash(command.inFlight, command.ms);
    case "blockPool":
      // These hashes outlast any test.
      for (let i = 0; i < command.threads; i += 1) pbkdf2("password", "salt", 2 ** 31 - 1, 64, "sha512", () => {});
      return undefined;
    case "watch":
      return startWatches(command.prefix, command.watches);
    case "watched":
      return { ...watched } satisfies WatchTotals;
    case "memory":
      return process.memoryUsage.rss();
    case "close":
      await engine.close();
      return undefined;
  }
}

/**
 * A member process. The leader's process also hosts the benchmark's callers.
 *
 *   node member.ts OPTIONS        the options of Engine.open, as JSON
 */
import { randomBytes } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { serveCommands } from "../../test/support/process-cluster.ts";
import { Engine, type EngineOptions } from "d-engine";
import { runLoadWithBackups } from "./backup-load.ts";
import { keyIndex, formatKey, createKeys, runLoad } from "./load.ts";
import { runPacedLoad } from "./paced-load.ts";
import { takeStalls, watchStalls } from "./stalls.ts";
import { runWatchedLoad } from "./watched-load.ts";
import { cpuUs, VALUE_BYTES, type Request } from "./protocol.ts";

const options = JSON.parse(process.argv[2] ?? "{}") as EngineOptions;
/** For a single-member cluster, the time from the start of open to the first read. */
let firstReadMs = Number.NaN;
const engine = await serveCommands(openEngine, handleRequest);

async function openEngine(): Promise<Engine> {
  watchStalls();
  const startedAtMs = performance.now();
  const opened = await Engine.open(options);
  if (options.peer === undefined) {
    await opened.get("any", { timeoutMs: 60_000 });
    firstReadMs = performance.now() - startedAtMs;
  }
  return opened;
}

const value = new Uint8Array(VALUE_BYTES).fill(3);
let keys = createKeys(1);
const FILL_STEP = 10_000;
const FILL_BYTES = 16 << 20;
const FILL_MS_MAX = 60_000;

let noise: Uint8Array | undefined;
let noiseOffset = 0;

/** Values repeat only after 16 MiB, which is beyond a compressor's window. */
function randomValue(): Uint8Array {
  noise ??= new Uint8Array(randomBytes(16 << 20));
  noiseOffset = (noiseOffset + VALUE_BYTES) % noise.length;
  return noise.subarray(noiseOffset, noiseOffset + VALUE_BYTES);
}

async function handleRequest(request: Request): Promise<unknown> {
  switch (request.kind) {
    case "cpu":
      return { cpuUs: cpuUs() };
    case "memory":
      return { rssBytes: process.memoryUsage.rss(), dataBytes: (await engine.maintenance.status()).dataBytes };
    case "stalls":
      return takeStalls();
    case "deleteAll": {
      const startedAt = performance.now();
      const { deleted } = await engine.delete({ all: true }, { timeoutMs: 120_000 });
      return { deleted, ms: performance.now() - startedAt };
    }
    case "firstRead":
      return { firstReadMs };
    case "leader":
      await engine.waitReady({ timeoutMs: 60_000 });
      return { isLeader: engine.isLeader(), term: (await engine.maintenance.status()).term };
    case "backedUp":
      for (;;) {
        const { backup, revision } = await engine.maintenance.status();
        if (backup?.restorableRevision === revision) return {};
        await sleep(50);
      }
    case "voters":
      return (await engine.listMembers()).members.filter(({ role }) => role === "voter").length;
    case "isVoter":
      return (await engine.listMembers()).members.some(({ id, role }) => id === engine.memberId && role === "voter");
    case "fill": {
      const fillValue = new Uint8Array(request.valueBytes ?? VALUE_BYTES).fill(3);
      // Write in chunks to limit the number of pending calls. Keys are not retained here, so that
      // resident memory reflects only the engine.
      const step = Math.min(FILL_STEP, Math.ceil(FILL_BYTES / fillValue.length));
      for (let offset = 0; offset < request.keys; offset += step) {
        const count = Math.min(step, request.keys - offset);
        await Promise.all(
          Array.from({ length: count }, (_, i) =>
            engine.put(formatKey(offset + i), request.isRandom === true ? randomValue() : fillValue, { timeoutMs: FILL_MS_MAX }),
          ),
        );
      }
      return {};
    }
    case "load": {
      if (keys.length < request.keys) keys = createKeys(request.keys);
      const key = (client: number, count: number): string => keys[keyIndex(client, count, request.keys)] ?? "";
      if (request.operation === "put") {
        const put = (client: number, count: number): Promise<unknown> =>
          engine.put(key(client, count), request.isRandom === true ? randomValue() : value);
        if (request.perSecond !== undefined) return runPacedLoad(request.perSecond, request.seconds, (count) => put(0, count));
        if (request.backups === true) return runLoadWithBackups(engine, request, put);
        return request.watchers === undefined ? runLoad(request, put) : runWatchedLoad(engine, request, request.watchers, put);
      }
      if (request.operation === "increment") return runLoad(request, () => engine.increment("counter0"));
      if (request.operation === "txn") {
        return runLoad(request, (client, count) => {
          const put = key(client, count);
          return engine.txn({ compare: [{ key: put, exists: true }], success: [{ put, value }] });
        });
      }
      const options = { consistency: request.operation };
      if (request.perSecond !== undefined)
        return runPacedLoad(request.perSecond, request.seconds, (count) => engine.get(key(0, count), options));
      return runLoad(request, (client, count) => engine.get(key(client, count), options));
    }
    case "firstWrite":
      for (;;) {
        try {
          await engine.put("first-write", String(process.pid), { timeoutMs: 30_000 });
          return { atMs: Number(process.hrtime.bigint() / 1000n) / 1000 };
        } catch {
          // The write was in flight when the leader died. The next one waits for the new leader.
        }
      }
    case "port":
      throw new RangeError("only a floor follower has a port");
    case "close":
      return engine.close();
  }
}

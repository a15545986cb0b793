/**
 * A member process that acquires locks.
 *
 *   node lock-member.ts OPTIONS        the options of Engine.open, as JSON
 */
import { setTimeout as sleep } from "node:timers/promises";
import { serveCommands, type CommonCommand } from "../../test/support/process-cluster.ts";
import { Engine, type EngineOptions } from "d-engine";
import { runLoad } from "../harness/load.ts";

export type LockRequest =
  | { readonly kind: "ownLocks"; readonly clients: number; readonly seconds: number }
  | { readonly kind: "takeTurns"; readonly turns: number }
  | CommonCommand;

/** One interval of holding the shared lock. Timestamps come from a machine-wide clock. */
export interface LockHold {
  readonly pid: number;
  readonly acquiredAtMs: number;
  readonly releasedAtMs: number;
  /** Latency of a put issued while holding the lock. */
  readonly writeMs: number;
}

/** Delay before the holder's put and before its release, so that both hit an idle cluster. */
const IDLE_MS = 5;

const nowMs = (): number => Number(process.hrtime.bigint() / 1000n) / 1000;
const engine = await serveCommands(() => Engine.open(JSON.parse(process.argv[2] ?? "{}") as EngineOptions), handleRequest);

async function handleRequest(request: LockRequest): Promise<unknown> {
  switch (request.kind) {
    case "leader":
      await engine.waitReady({ timeoutMs: 60_000 });
      return { isLeader: engine.isLeader(), term: (await engine.maintenance.status()).term };
    case "ownLocks":
      return runLoad(request, async (client) => (await engine.lock(`own-${client}`)).release());
    case "takeTurns": {
      const holds: LockHold[] = [];
      while (holds.length < request.turns) holds.push(await hold());
      return holds;
    }
    case "close":
      return engine.close();
  }
}

async function hold(): Promise<LockHold> {
  const lock = await engine.lock("shared");
  const acquiredAtMs = nowMs();
  await sleep(IDLE_MS);
  const writtenAtMs = nowMs();
  await engine.put("written", "value");
  const writeMs = nowMs() - writtenAtMs;
  await sleep(IDLE_MS);
  const releasedAtMs = nowMs();
  await lock.release();
  return { pid: process.pid, acquiredAtMs, releasedAtMs, writeMs };
}

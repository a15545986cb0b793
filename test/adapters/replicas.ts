/** Two replicas for the tests of adapters: one embeds the engine, and the other connects to it. */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Engine, type Client } from "d-engine";
import { serve } from "d-engine/server";
import { temporaryDirectory } from "../support/temporary-directory.ts";

/** Generous, for an overloaded machine. */
const WAIT_MS = 60_000;
export const TEST_TIMEOUT = { timeout: 180_000 };
export const HOUR_MS = 3_600_000;

export interface Replicas {
  readonly engine: Engine;
  readonly clients: readonly [Client, Client];
}

export async function openReplicas(context: TestContext): Promise<Replicas> {
  const engine = await Engine.open({ dataDir: temporaryDirectory(), timeoutMs: WAIT_MS });
  await engine.waitReady();
  const server = await serve(engine, { listen: "127.0.0.1:0" });
  const remote = await connect({ endpoints: server.addresses, timeoutMs: WAIT_MS });
  context.after(async () => {
    await remote.close();
    await server.close();
    await engine.close();
  });
  return { engine, clients: [engine, remote] };
}

export async function waitUntil(condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + WAIT_MS;
  while (!(await condition())) {
    assert.ok(performance.now() < deadline, `timed out waiting for ${String(condition)}`);
    await sleep(20);
  }
}

export async function request(url: string, init?: RequestInit): Promise<{ status: number; headers: Headers; text: string }> {
  const response = await fetch(url, init);
  return { status: response.status, headers: response.headers, text: await response.text() };
}

/** Sends requests one after another, alternating between the replicas. */
export async function statuses(urls: readonly string[], path: string, count: number): Promise<number[]> {
  const seen: number[] = [];
  for (let at = 0; at < count; at++) seen.push((await request(urls[at % urls.length] + path)).status);
  return seen;
}

/** Sends requests at once to all replicas, and returns how many succeed. The others must be denied. */
export async function countAllowed(urls: readonly string[], path: string, count: number): Promise<number> {
  const responses = await Promise.all(Array.from({ length: count }, (_, at) => request(urls[at % urls.length] + path)));
  for (const { status, text } of responses) assert.ok(status === 200 || status === 429, text);
  return responses.filter(({ status }) => status === 200).length;
}

/** Sends requests one after another, which must be denied without a log entry each. The leader logs its clock now and then. */
export async function assertDeniedByReads(engine: Engine, urls: readonly string[], path: string): Promise<void> {
  const { appliedIndex } = await engine.maintenance.status();
  assert.deepEqual(new Set(await statuses(urls, path, 16)), new Set([429]));
  assert.ok((await engine.maintenance.status()).appliedIndex - appliedIndex < 8);
}

export function assertRetryAfter(headers: Headers, windowMs: number): void {
  const retryAfterMs = 1_000 * Number(headers.get("retry-after"));
  assert.ok(retryAfterMs <= windowMs + 1_000 && retryAfterMs >= windowMs - TEST_TIMEOUT.timeout, String(retryAfterMs));
}

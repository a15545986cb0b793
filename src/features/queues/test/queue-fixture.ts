/** Helpers for queue tests in virtual time. */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import type { Client } from "../../../client/client.ts";
import type { Queue, QueueCounts } from "../api.ts";
import { createTestCluster, type TestCluster, type TestClusterOptions } from "../../../testing/test-cluster.ts";

const POLL_MS = 50;
const WAIT_MS_MAX = 300_000;

export async function openCluster(context: TestContext, options: TestClusterOptions = { nodes: 1 }): Promise<TestCluster> {
  const cluster = await createTestCluster({ seed: 1, ...options });
  context.after(() => cluster.close());
  await cluster.leader();
  return cluster;
}

export async function until(cluster: TestCluster, condition: () => boolean | Promise<boolean>): Promise<void> {
  for (let waitedMs = 0; !(await condition()); waitedMs += POLL_MS) {
    assert.ok(waitedMs < WAIT_MS_MAX, `timed out waiting for ${String(condition)}`);
    await cluster.clock.advance(POLL_MS);
  }
}

export function untilCount(
  cluster: TestCluster,
  queue: Pick<Queue, "getCounts">,
  name: keyof QueueCounts,
  count: number,
): Promise<void> {
  return until(cluster, async () => (await queue.getCounts())[name] === count);
}

export function numberedJobs(count: number): { readonly data: number }[] {
  return Array.from({ length: count }, (_, data) => ({ data }));
}

export function untilAborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => signal.addEventListener("abort", () => resolve()));
}

/** Returns the IDs of all leases, which in these tests belong to workers. */
export async function workerLeases(client: Pick<Client, "inspect">): Promise<string[]> {
  return (await client.inspect.listLeases()).leases.map(({ id }) => id);
}

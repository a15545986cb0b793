/** Measures how long a cluster of processes takes to serve writes again after a fault. */
import assert from "node:assert/strict";
import type { TestNode } from "./node-commands.ts";
import type { RecordedClients } from "./recorded-clients.ts";

const ELECTION_TIMEOUT_MS = 1000;

/** Writes through any of the nodes until a write succeeds. Returns the elapsed time. */
export async function measureFailover(clients: RecordedClients, nodes: readonly TestNode[], sinceMs: number): Promise<number> {
  // The other writers must stop too. Once their nodes are killed, they would retry without ever yielding to the event loop.
  let isAcked = false;
  const writeUntilAcked = async (node: TestNode): Promise<void> => {
    for (;;) {
      const { outcome } = await clients.call(
        "service",
        node,
        { kind: "put", key: "key/service", value: `s${performance.now()}.${node.pid}`, ttlMs: undefined },
        "linearizable",
      );
      isAcked ||= outcome === "ok";
      if (isAcked) return;
    }
  };
  await Promise.any(nodes.map(writeUntilAcked));
  return performance.now() - sinceMs;
}

export function checkFailoverTimes(label: string, times: readonly number[], report: (line: string) => void): void {
  const sorted = times.toSorted((a, b) => a - b);
  const median = sorted[sorted.length >> 1] ?? 0;
  report(
    `${label}: median ${median.toFixed(0)} ms, ` +
      `worst ${sorted.at(-1)?.toFixed(0)} ms of ${sorted.length} (${times.map((time) => time.toFixed(0)).join(" ")})`,
  );
  const slow = times.filter((time) => time > 3 * ELECTION_TIMEOUT_MS);
  assert.ok(
    slow.length <= Math.ceil(times.length / 20),
    `${slow.length} of ${times.length} took longer than three election timeouts`,
  );
  assert.ok((sorted.at(-1) ?? 0) <= 10 * ELECTION_TIMEOUT_MS, "writes must resume within ten election timeouts");
}

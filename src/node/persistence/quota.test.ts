import assert from "node:assert/strict";
import { test } from "node:test";
import { KEY_INDEX_BYTES, LEASE_INDEX_BYTES } from "../../core/kv/state/mvcc-store.ts";
import { FaultyCluster } from "../../testing/test/faulty-cluster.ts";

test("leases without keys do not use up the quota, and leases with keys do", async () => {
  const count = 200;
  // Enough for the keys, but not for as many leases.
  const maxDataBytes = count * (KEY_INDEX_BYTES + LEASE_INDEX_BYTES);
  const cluster = new FaultyCluster({ seed: 1, nodes: 1, node: { maxDataBytes, indexBytesFree: 0 } });
  const node = cluster.node("n1");
  cluster.start(node);
  await cluster.scheduler.advance(5_000);
  const engine = node.engine!;
  const forEach = async <T>(call: (at: number) => Promise<T>): Promise<T[]> => {
    const results = Promise.all(Array.from({ length: count }, (_, at) => call(at)));
    return (await Promise.all([results, cluster.scheduler.advance(1_000)]))[0];
  };
  await forEach((at) => engine.put(`k${at}`, ""));
  const leases = await forEach(() => engine.lease({ ttlMs: 60_000, keepAlive: false }));
  await forEach((at) => engine.put(`more${at % 2}`, ""));
  await assert.rejects(
    async () => {
      await forEach((at) => engine.put(`k${at}`, "", { lease: leases[at]!.id }));
      await forEach((at) => engine.put(`last${at % 2}`, ""));
    },
    { code: "NO_SPACE" },
  );
});

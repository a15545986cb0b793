/** Tests the guarantees for counters and for TTLs in transactions, neither of which etcd has. */
import assert from "node:assert/strict";
import type { ClientCase } from "./client-case.ts";
import { hasErrorCode } from "./error-code.ts";

export const counterSuite: readonly ClientCase[] = [
  {
    /** @guarantee contended-keys */
    name: "500 concurrent increments of one key each return a distinct number",
    run: async (client) => {
      const numbers = await Promise.all(Array.from({ length: 500 }, () => client.increment("count/busy")));
      assert.equal(new Set(numbers).size, 500);
      assert.equal(await client.increment("count/busy", -507), -7);
      assert.equal((await client.get("count/busy"))?.text(), "-7");
    },
  },
  {
    /** @guarantee contended-keys */
    name: "an increment keeps its key's lease, and the TTL counts from creation",
    run: async (client) => {
      const lease = await client.lease({ ttlMs: 60_000 });
      await client.increment("count/leased", 1, { lease });
      await client.increment("count/leased", 1, { ttlMs: 1 });
      await client.txn({ success: [{ increment: "count/leased" }] });
      assert.equal((await client.get("count/leased"))?.lease, lease.id);
      await lease.close();
      await assert.rejects(client.increment("count/leased", 1, { lease }), hasErrorCode("NOT_FOUND"));

      const hit = (): Promise<number> => client.increment("count/window", 1, { ttlMs: 100 });
      await hit();
      for (let hits = 0; (await hit()) > 1; hits++) assert.ok(hits < 20_000, "a busy counter still expires and restarts");
      // Its expiry would take a revision during a later case, which may share this cluster.
      await client.delete("count/window");
    },
  },
  {
    /** @guarantee contended-keys */
    name: "incrementing a non-counter changes nothing, even in a transaction",
    run: async (client) => {
      for (const value of ["", "-", "1.5", " 1", "1e3", "x", String(Number.MAX_SAFE_INTEGER)]) {
        await client.put("count/bad", value);
        await assert.rejects(client.increment("count/bad"), { code: "INVALID_VALUE", mayHaveApplied: false });
        const success = [{ put: "count/beside", value }, { increment: "count/bad" }];
        await assert.rejects(client.txn({ success }), hasErrorCode("INVALID_VALUE"));
        assert.equal((await client.get("count/bad"))?.text(), value);
      }
      assert.equal(await client.get("count/beside"), undefined);
      for (const by of [0.5, Number.NaN, 2 ** 53, "1", null] as number[]) {
        await assert.rejects(client.increment("count/by", by), hasErrorCode("INVALID_ARGUMENT"));
        await assert.rejects(client.txn({ success: [{ increment: "count/by", by }] }), hasErrorCode("INVALID_ARGUMENT"));
      }
      const twice = [{ increment: "count/by" }, { delete: "count/by" }];
      await assert.rejects(client.txn({ success: twice }), hasErrorCode("INVALID_ARGUMENT"));
    },
  },
  {
    /** @guarantee contended-keys */
    name: "a transaction increments several counters at one revision and reads its own increments",
    run: async (client) => {
      const result = await client.txn({
        success: [{ increment: "count/a", by: -3 }, { increment: "count/b" }, { get: "count/a" }],
      });
      assert.ok(result.succeeded);
      const [a, b, read] = result.results;
      assert.deepEqual([a + b, read?.text(), read?.modRevision], [-2, "-3", result.revision]);
    },
  },
  {
    /** @guarantee contended-keys */
    name: "each put in a transaction has its own TTL, in either branch and in nested transactions",
    run: async (client) => {
      const { revision } = await client.txn({
        compare: [{ key: "ttls/none", exists: true }],
        success: [{ put: "ttls/never", value: "", ttlMs: 1 }],
        failure: [
          { put: "ttls/long", value: "", ttlMs: 60_000 },
          { txn: { success: [{ put: "ttls/short", value: "", ttlMs: 20 }] } },
          { increment: "ttls/counter", ttlMs: 90_000 },
        ],
      });
      for await (const batch of client.watch("ttls/short", { fromRevision: revision + 1 })) if (batch.kind === "events") break;
      const { kvs } = await client.range({ prefix: "ttls/" });
      const ttls = await Promise.all(kvs.map(async ({ lease }) => (await client.leases.get(lease!))?.ttlMs));
      assert.deepEqual(ttls, [90_000, 60_000]);
    },
  },
];

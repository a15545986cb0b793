/** Tests the namespace guarantees. */
import assert from "node:assert/strict";
import type { ClientCase } from "./client-suite.ts";
import { code } from "./failing.ts";

export const namespaceSuite: readonly ClientCase[] = [
  {
    name: "a namespace reaches only keys under its prefix, even when asked for all keys",
    run: async (client) => {
      const outside = ["tenant.", "tenant/", "tenant0"];
      const lease = await client.lease({ ttlMs: 60_000 });
      for (const key of outside) await client.put(key, "outside", { lease });
      const tenant = client.namespace("ten").namespace("ant/");
      await tenant.put("a", "1", { lease });
      assert.equal((await client.get("tenant/a"))?.text(), "1");
      for (const range of [{ all: true }, { start: "" }, { start: "a", end: "\uffff" }] as const)
        assert.equal((await tenant.range(range)).kvs.map(({ key }) => key).join(), "a");
      await assert.rejects(tenant.delete(""), code("INVALID_ARGUMENT"));
      await assert.rejects(tenant.delete({ prefix: undefined as never }), code("INVALID_ARGUMENT"));
      assert.throws(() => client.namespace(""), code("INVALID_ARGUMENT"));
      assert.deepEqual((await tenant.leases.get(lease.id, { keys: true }))?.keys, [Uint8Array.of(0x61)]);
      await assert.rejects(tenant.leases.revoke(lease.id), code("PERMISSION_DENIED"));
      await assert.rejects(tenant.cluster.moveLeader(), code("PERMISSION_DENIED"));
      await assert.rejects(tenant.maintenance.compact(1), code("PERMISSION_DENIED"));
      await assert.rejects(tenant.maintenance.backup()[Symbol.asyncIterator]().next(), code("PERMISSION_DENIED"));
      await tenant.txn({ success: [{ txn: { success: [{ delete: { all: true } }] } }] });
      assert.equal((await client.range({ prefix: "tenant" })).kvs.map(({ key }) => key).join(), outside.join());
      await lease.close();
    },
  },
  {
    name: "a namespace has its own locks and jobs, and closing it closes only what it created",
    run: async (client) => {
      const [one, other] = [client.namespace("space/1/"), client.namespace("space/2/")];
      const [lock, otherLock, innerLock] = await Promise.all([one.lock("l"), other.lock("l"), one.namespace("in/").lock("l")]);
      assert.equal(await client.tryLock("space/1/l"), undefined);
      const job = await new Promise<AbortSignal>((resolve) => {
        one.singleton("job", async ({ signal }) => {
          resolve(signal);
          await new Promise((stop) => signal.addEventListener("abort", stop));
        });
      });
      await one.register("here", "");
      const view = await one.view({ all: true });
      assert.equal(view.size, 4);
      const watched = assert.rejects(one.watch("quiet", { progressMs: 0 })[Symbol.asyncIterator]().next(), code("CLOSED"));
      await one.close();
      await watched;
      assert.deepEqual([lock.signal.aborted, innerLock.signal.aborted, job.aborted], [true, true, true]);
      await assert.rejects(view.at(view.revision + 1_000), code("CLOSED"));
      await assert.rejects(one.get("a"), code("CLOSED"));
      assert.equal(await client.count({ prefix: "space/1/" }), 0);
      assert.equal((await otherLock.txn({ success: [{ put: "a", value: "" }] })).succeeded, true);
      await other.close();
    },
  },
];

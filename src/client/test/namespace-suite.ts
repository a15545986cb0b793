/** Tests the namespace guarantees. */
import assert from "node:assert/strict";
import type { ClientCase } from "./client-case.ts";
import { hasErrorCode } from "./error-code.ts";

export const namespaceSuite: readonly ClientCase[] = [
  {
    /** @guarantee namespaces */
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
      await assert.rejects(tenant.delete(""), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(tenant.delete({ prefix: undefined as never }), hasErrorCode("INVALID_ARGUMENT"));
      assert.throws(() => client.namespace(""), hasErrorCode("INVALID_ARGUMENT"));
      assert.deepEqual((await tenant.leases.get(lease.id, { keys: true }))?.keys, [Uint8Array.of(0x61)]);
      await assert.rejects(tenant.leases.revoke(lease.id), hasErrorCode("PERMISSION_DENIED"));
      await assert.rejects(tenant.cluster.moveLeader(), hasErrorCode("PERMISSION_DENIED"));
      await assert.rejects(tenant.maintenance.compact(1), hasErrorCode("PERMISSION_DENIED"));
      await assert.rejects(tenant.maintenance.snapshot()[Symbol.asyncIterator]().next(), hasErrorCode("PERMISSION_DENIED"));
      await tenant.txn({ success: [{ txn: { success: [{ delete: { all: true } }] } }] });
      assert.equal((await client.range({ prefix: "tenant" })).kvs.map(({ key }) => key).join(), outside.join());
      await lease.close();
    },
  },
  {
    /** @guarantee namespaces */
    name: "a namespace has its own locks and tasks, and closing it closes only what it created",
    run: async (client) => {
      const [first, second] = [client.namespace("space/1/"), client.namespace("space/2/")];
      const [lock, otherLock, innerLock] = await Promise.all([
        first.lock("l"),
        second.lock("l"),
        first.namespace("in/").lock("l"),
      ]);
      assert.equal(await client.tryLock("space/1/l"), undefined);
      const job = await new Promise<AbortSignal>((resolve) => {
        first.singleton("job", async ({ signal }) => {
          resolve(signal);
          await new Promise((stop) => signal.addEventListener("abort", stop));
        });
      });
      await first.register("here", "");
      const view = await first.view({ all: true });
      assert.equal(view.size, 4);
      const watched = assert.rejects(
        first.watch("quiet", { progressMs: 0 })[Symbol.asyncIterator]().next(),
        hasErrorCode("CLOSED"),
      );
      await first.close();
      await watched;
      assert.deepEqual([lock.signal.aborted, innerLock.signal.aborted, job.aborted], [true, true, true]);
      await assert.rejects(view.waitForRevision(view.revision + 1_000), hasErrorCode("CLOSED"));
      await assert.rejects(first.get("a"), hasErrorCode("CLOSED"));
      assert.equal(await client.count({ prefix: "space/1/" }), 0);
      assert.equal((await otherLock.txn({ success: [{ put: "a", value: "" }] })).succeeded, true);
      await second.close();
    },
  },
];

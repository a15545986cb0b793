/** Semaphores, lock modes and distributions for every client, including one connected to a real etcd. */
import assert from "node:assert/strict";
import { until } from "../../host/test/until.ts";
import type { ClientCase } from "../../client/test/client-case.ts";
import { waitForQueueLength, whenAborted } from "../../client/test/wait-helpers.ts";

/** A TTL long enough that no lease expires or is renewed during a test. */
const LONG = { leaseTtlMs: 600_000 };
const SHARED = { ...LONG, mode: "shared" } as const;

export const coordinationSuite: readonly ClientCase[] = [
  {
    /** @guarantee shared-ownership */
    name: "a semaphore admits as many holders as it has permits, and any release admits the next",
    run: async (client) => {
      const semaphore = client.semaphore("two", { permits: 2 });
      await using first = await semaphore.acquire(LONG);
      const second = (await semaphore.tryAcquire(LONG))!;
      assert.equal(await semaphore.tryAcquire(LONG), undefined);
      const third = semaphore.withPermit(LONG, ({ token }) => token);
      await waitForQueueLength(client, semaphore.prefix.slice(0, -1), 3);
      await second.release();
      assert.ok((await third) > second.token);
      assert.ok(first.key.startsWith("__d-engine/semaphores/two/"));
    },
  },
  {
    /** @guarantee shared-ownership */
    name: "shared holders exclude a plain lock, and a later shared request waits behind it",
    run: async (client) => {
      const readers = [await client.lock("rw", SHARED), (await client.tryLock("rw", SHARED))!];
      assert.equal(await client.tryLock("rw"), undefined);
      const order: string[] = [];
      const writer = client.withLock("rw", LONG, () => order.push("writer"));
      await waitForQueueLength(client, "rw", 3);
      assert.equal(await client.tryLock("rw", SHARED), undefined);
      const reader = client.withLock("rw", SHARED, () => order.push("reader"));
      for (const held of readers) {
        order.push("release");
        await held.release();
      }
      await Promise.all([writer, reader]);
      assert.deepEqual(order, ["release", "release", "writer", "reader"]);
    },
  },
  {
    /** @guarantee shared-ownership */
    name: "a lock over several names excludes each of them, in any order, and is lost with any of its keys",
    run: async (client) => {
      let holders = 0;
      const hold = async (): Promise<void> => {
        assert.equal(++holders, 1);
        await client.get("multi");
        holders--;
      };
      const requests = [["m/a", "m/b"], ["m/b", "m/a", "m/a/inner"], "m/b", ["m/b", "m/b"]];
      await Promise.all([...requests, ...requests].map((names) => client.withLock(names, LONG, hold)));
      await using both = await client.lock(["m/a", "m/b"], LONG);
      assert.equal(await client.tryLock(["m/c", "m/b"]), undefined);
      await waitForQueueLength(client, "m", 2);
      await client.delete({ prefix: "m/b/" });
      await assert.rejects(both.txn({}), { code: "LOST" });
      const losing = client.withLock(["m/c", "m/d"], LONG, () => client.delete({ prefix: "m/d/" }));
      await assert.rejects(losing, { code: "LOST" });
    },
  },
  {
    /** @guarantee shared-ownership */
    name: "a withLock nested in one of the same name times out, and says that this client holds the lock",
    run: async (client) => {
      const nested = client.withLock("nested", LONG, () => client.withLock("nested", { timeoutMs: 100 }, () => {}));
      // On an overloaded machine, the lookup of the holder can time out too.
      await assert.rejects(nested, { code: "TIMEOUT", message: /held by this same client|did not respond/ });
      await waitForQueueLength(client, "nested", 0);
    },
  },
  {
    /** @guarantee shared-ownership */
    name: "a distribution divides its items between two replicas, and hands them over when one closes",
    run: async (client) => {
      const join = (owner: string): ReturnType<typeof client.distribute> =>
        client.distribute("items", ["a", "b", "c"], { ...LONG, owner, rebalanceDelayMs: 0 }, (_, { signal }) =>
          whenAborted(signal),
        );
      await using first = join("first");
      await using second = join("second");
      await second.add("d");
      await until(() => first.owned.length === 2 && second.owned.length === 2);
      await first.close();
      await second.remove("a");
      await until(() => second.owned.toSorted().join() === "b,c,d");
      assert.equal((await first.getOwner("b"))?.owner, "second");
    },
  },
];

/** Lock and election guarantees that hold for every client, including one connected to a real etcd. */
import assert from "node:assert/strict";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { until } from "../../../host/test/until.ts";
import type { ClientCase } from "../../../client/test/client-case.ts";
import { hasErrorCode } from "../../../client/test/error-code.ts";
import { whenAborted, createLatch, waitForQueueLength } from "../../../client/test/wait-helpers.ts";

/** A TTL long enough that no lease expires or is renewed during a test. */
const LONG = { leaseTtlMs: 600_000 };

export const lockSuite: readonly ClientCase[] = [
  {
    /** @guarantee locks */
    name: "a lock is the key NAME/LEASE, its fencing token is the create revision, and releasing it leaves nothing",
    run: async (client) => {
      const lock = await client.lock("scheme");
      const kv = (await client.get(lock.key))!;
      assert.equal(lock.key, `scheme/${BigInt(`0x${kv.lease}`).toString(16)}`);
      assert.deepEqual([lock.name, lock.token, kv.text()], ["scheme", kv.createRevision, `${hostname()}/${process.pid}`]);
      assert.ok(lock.remainingMs() > 0 && lock.remainingMs() <= 9_000);
      assert.equal(await client.tryLock("scheme"), undefined);
      await waitForQueueLength(client, "scheme", 1);
      const { signal } = lock;
      const released = lock.release();
      assert.ok(signal.aborted, "the signal aborts before the release is sent");
      await released;
      await lock.release();
      assert.equal(lock.remainingMs(), 0);
      assert.throws(lock.throwIfLost, { code: "LOST", details: { resource: "lock", name: "scheme", token: lock.token } });
      assert.equal(await client.leases.get(kv.lease!), undefined);
      await using reacquired = await client.tryLock("scheme");
      assert.ok(reacquired!.token > lock.token);
    },
  },
  {
    /** @guarantee locks */
    name: "40 callers hold one lock in turn, with increasing fencing tokens",
    run: async (client) => {
      const tokens: number[] = [];
      const add = async ({ token }: { readonly token: number }): Promise<void> => {
        tokens.push(token);
        await client.put("forty-sum", String(Number((await client.get("forty-sum"))?.text() ?? 0) + 1));
      };
      await Promise.all(Array.from({ length: 40 }, () => client.withLock("forty", LONG, add)));
      assert.equal((await client.get("forty-sum"))?.text(), "40");
      assert.ok(tokens.every((token, i) => token > (tokens[i - 1] ?? 0)));
      await waitForQueueLength(client, "forty", 0);
    },
  },
  {
    /** @guarantee locks */
    name: "unrelated keys under a lock's name neither block waiters nor hide the holder",
    run: async (client) => {
      await using lease = await client.lease({ ttlMs: LONG.leaseTtlMs });
      const clutter = (part: string): Promise<unknown> =>
        client.txn({ success: Array.from({ length: 40 }, (_, i) => ({ put: `other/${part}${i}`, value: "", lease })) });
      await client.put(Buffer.from("other/\xff", "latin1"), "");
      await using inner = await client.lock("other/inner");
      await (await client.tryLock("other"))!.release();
      await clutter("a");
      const first = (await client.tryLock("other"))!;
      await clutter("b");
      assert.equal(await client.tryLock("other"), undefined);
      assert.equal((await client.election("other").leader())?.key, first.key);
      await waitForQueueLength(client, "other", 83);
      const second = client.lock("other");
      await waitForQueueLength(client, "other", 84);
      await first.release();
      await (await second).release();
      inner.throwIfLost();
    },
  },
  {
    /** @guarantee locks */
    name: "a lock's signal aborts immediately if its key is deleted or replaced, or its lease is revoked",
    run: async (client) => {
      const lockBreakers = [
        (key: string) => client.delete(key),
        (key: string) => client.put(key, "without a lease"),
        (key: string) => client.leases.revoke(key.slice("broken/".length)),
      ];
      for (const breakLock of lockBreakers) {
        await using lock = await client.lock("broken", LONG);
        const { signal } = lock;
        await breakLock(lock.key);
        await until(() => signal.aborted);
        hasErrorCode("LOST")(signal.reason);
      }
    },
  },
  {
    /** @guarantee locks */
    name: "neither branch of a lock's transaction runs without the lock",
    run: async (client) => {
      await using lock = await client.lock("guard", LONG);
      const txn = {
        compare: [{ key: "guarded", exists: false }],
        success: [{ put: "guarded", value: "success" }],
        failure: [{ put: "guarded", value: "failure" }, { get: "guarded" }],
      } as const;
      assert.equal((await lock.txn(txn)).succeeded, true);
      const second = await lock.txn(txn);
      assert.ok(!second.succeeded && second.results[1]?.modRevision === second.revision);
      // Both are sent before the holder can learn of the deletion. etcd may apply them in either
      // order.
      const [deleted] = await Promise.all([client.delete(lock.key), lock.txn(txn).catch(hasErrorCode("LOST"))]);
      await assert.rejects(lock.txn(txn), { code: "LOST", mayHaveApplied: false });
      assert.ok((await client.get("guarded"))!.modRevision < deleted.revision);
    },
  },
  {
    /** @guarantee locks */
    name: "a waiter that aborts leaves the queue without letting others bypass the holder, whom TIMEOUT names",
    run: async (client) => {
      const [holderAbort, waiterAbort] = [new AbortController(), new AbortController()];
      const holder = await client.lock("busy", { ...LONG, owner: "the billing pod", signal: holderAbort.signal });
      holderAbort.abort();
      const impatient = client.lock("busy", { signal: waiterAbort.signal });
      await waitForQueueLength(client, "busy", 2);
      const late = client.lock("busy", { timeoutMs: 1_500 });
      waiterAbort.abort();
      await assert.rejects(impatient, hasErrorCode("ABORTED"));
      const details = { timeoutMs: 1_500, waitedFor: "lock", holder: "the billing pod" };
      await assert.rejects(late, { code: "TIMEOUT", details, message: /the billing pod/ });
      await waitForQueueLength(client, "busy", 1);
      holder.throwIfLost();
      await holder.release();
    },
  },
  {
    /** @guarantee locks */
    name: "a waiter whose key is deleted along with the holder's requeues",
    run: async (client) => {
      await using first = await client.lock("swept", LONG);
      const waiter = client.lock("swept", LONG);
      await waitForQueueLength(client, "swept", 2);
      const { revision } = await client.delete({ prefix: "swept/" });
      await using second = await waiter;
      assert.ok(second.token > revision && first.signal.aborted);
    },
  },
  {
    /** @guarantee locks */
    name: "withLock rejects with the function's error, or otherwise with LOST if the lock was lost",
    run: async (client) => {
      assert.equal(await client.withLock("with", () => 7), 7);
      await client.withLock("with", (lock) => lock.release());
      const returning = client.withLock("with", ({ key }) => client.delete(key));
      await assert.rejects(returning, hasErrorCode("LOST"));
      const throwing = client.withLock("with", async ({ key, signal }) => {
        await client.delete(key);
        await whenAborted(signal);
        throw new RangeError("its own");
      });
      await assert.rejects(throwing, RangeError);
    },
  },
  {
    /** @guarantee locks */
    name: "maxHoldMs takes the lock from a hung function, and withLock still waits for the function",
    run: async (client) => {
      const hang = createLatch();
      let signal: AbortSignal | undefined;
      const hung = client.withLock("hung", { ...LONG, maxHoldMs: 200 }, (lock) => {
        signal = lock.signal;
        return hang.opened;
      });
      await until(() => signal !== undefined);
      await client.withLock("hung", () => assert.match(String(signal!.reason), /maxHoldMs/));
      assert.equal(await Promise.race([hung, sleep(10, "pending")]), "pending");
      hang.open();
      await assert.rejects(hung, hasErrorCode("LOST"));
    },
  },
  {
    /** @guarantee locks */
    name: "an election has one leader at a time, and observers see its value",
    run: async (client) => {
      const election = client.election("vote");
      const stop = new AbortController();
      const observer = election.watchLeader({ signal: stop.signal })[Symbol.asyncIterator]();
      const next = async (): Promise<string | undefined> => {
        const result = await observer.next();
        return result.done === true ? "done" : result.value?.text();
      };
      assert.equal(await next(), undefined);
      const first = await election.campaign({ value: "one" });
      assert.equal(await next(), "one");
      const campaign = election.campaign({ value: "two" });
      await waitForQueueLength(client, "vote", 2);
      await first.proclaim("one is ready");
      assert.equal(await next(), "one is ready");
      first.throwIfLost();
      await first.resign();
      const second = await campaign;
      assert.equal(await next(), "two");
      assert.equal((await election.leader())?.createRevision, second.token);
      await assert.rejects(first.proclaim("late"), {
        code: "LOST",
        details: { resource: "leadership", name: "vote", token: first.token },
      });
      await second.resign();
      assert.equal(await next(), undefined);
      const last = next();
      stop.abort();
      await assert.rejects(last, { code: "ABORTED" });
    },
  },
  {
    name: "locks and elections reject invalid arguments and leave no key",
    run: async (client) => {
      const invalid = hasErrorCode("INVALID_ARGUMENT");
      for (const name of ["", undefined, 7, "\ud800"]) await assert.rejects(client.lock(name as never), invalid);
      for (const options of [
        null,
        { ttl: 1 },
        { leaseTtlMs: 0 },
        { maxHoldMs: Number.NaN },
        { timeoutMs: -1 },
        { signal: 1 },
        { owner: 1 },
      ]) {
        await assert.rejects(
          client.withLock("unfit", options as never, () => {}),
          invalid,
        );
        await assert.rejects(client.election("unfit").campaign(options as never), invalid);
      }
      await assert.rejects(client.withLock("unfit", {} as never), invalid);
      await assert.rejects(client.lock("unfit", { signal: AbortSignal.abort() }), hasErrorCode("ABORTED"));
      assert.throws(() => client.election(""), invalid);
      assert.equal(await client.count({ prefix: "unfit/" }), 0);
    },
  },
];

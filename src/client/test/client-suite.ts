/**
 * The conformance suite for every client. It runs against each mode of the embedded engine, and
 * through connect() against this package's server and real etcd servers.
 */
import assert from "node:assert/strict";
import { until as eventually } from "../../host/test/until.ts";
import type { ClientCase } from "./client-case.ts";
import type { WatchBatch } from "../watch.ts";
import { channelSuite } from "../../features/channels/test/channel-suite.ts";
import { counterSuite } from "./counter-suite.ts";
import { dataSuite } from "./data-suite.ts";
import { hasErrorCode } from "./error-code.ts";
import { jobSuite } from "../../features/tasks/test/task-suite.ts";
import { coordinationSuite } from "../../features/test/coordination-suite.ts";
import { lockSuite } from "../../features/locks/test/lock-suite.ts";
import { maintenanceSuite } from "./maintenance-suite.ts";
import { transactionSuite } from "./transaction-suite.ts";

async function nextBatch(batches: AsyncIterator<WatchBatch>): Promise<WatchBatch> {
  for (;;) {
    const { done, value } = await batches.next();
    assert.ok(done !== true, "the watch closed unexpectedly");
    if (value.kind !== "progress") return value;
  }
}

const waitForAbort = (signal: AbortSignal): Promise<void> =>
  new Promise((resolve) => {
    if (signal.aborted) resolve();
    else signal.addEventListener("abort", () => resolve(), { once: true });
  });

const describeBatch = (batch: WatchBatch): string[] => {
  if (batch.kind === "progress") return [];
  if (batch.kind === "reset") return batch.kvs.map((kv) => `${kv.key}=${kv.text()}`);
  return batch.events.map((event) =>
    event.kind === "put" ? `put ${event.kv.key}=${event.kv.text()}` : `delete ${event.key} ${event.cause}`,
  );
};

/** Returns the expected descriptions of these keys' delete events. */
const deletions = (server: "etcd" | undefined, cause: string, ...keys: readonly string[]): string[] =>
  keys.map((key) => `delete ${key} ${server === "etcd" ? undefined : cause}`);

export const clientSuite: readonly ClientCase[] = [
  ...transactionSuite,
  ...counterSuite,
  ...channelSuite,
  ...dataSuite,
  ...maintenanceSuite,
  ...lockSuite,
  ...coordinationSuite,
  ...jobSuite,
  {
    /** @guarantee eventual-reads */
    name: "a written key is read back at every consistency level, with its MVCC metadata",
    run: async (client) => {
      const first = await client.put("basic/a", "one");
      const second = await client.put("basic/a", "two", { prevKv: true });
      assert.equal(second.revision, first.revision + 1);
      assert.equal(second.prevKv?.text(), "one");
      for (const consistency of ["linearizable", "lease", "eventual"] as const) {
        const kv = await client.get("basic/a", { consistency, minRevision: second.revision });
        assert.equal(kv?.text(), "two");
        assert.equal(kv?.key, "basic/a");
        assert.equal(kv?.createRevision, first.revision);
        assert.equal(kv?.modRevision, second.revision);
        assert.equal(kv?.version, 2);
        assert.equal(kv?.lease, undefined);
      }
      assert.equal(await client.get("basic/none"), undefined);
      assert.equal(await client.get("basic/none", { consistency: "eventual" }), undefined);
    },
  },
  {
    name: "values are returned unchanged, in a buffer owned by the caller",
    run: async (client) => {
      const key = new Uint8Array([0, 255, 128, 7]);
      const value = new Uint8Array(300).map((_, i) => i);
      await client.put(key, value);
      for (const consistency of ["linearizable", "eventual"] as const) {
        const kv = await client.get(key, { consistency });
        assert.deepEqual(new Uint8Array(kv!.value), value);
        assert.equal(kv!.value.buffer.byteLength, value.byteLength);
        assert.deepEqual(new Uint8Array(kv!.keyBytes), key);
        assert.throws(() => kv!.key, hasErrorCode("INVALID_ARGUMENT"));
        assert.throws(() => kv!.text(), hasErrorCode("INVALID_ARGUMENT"));
        assert.throws(() => kv!.json(), hasErrorCode("INVALID_ARGUMENT"));
        structuredClone(kv!.value, { transfer: [kv!.value.buffer] });
      }
      await client.put("json", JSON.stringify({ port: 8080 }));
      assert.deepEqual((await client.get("json"))?.json(), { port: 8080 });
    },
  },
  {
    name: "an empty value can be stored, and text keeps its byte order mark",
    run: async (client) => {
      await client.put("empty", "");
      assert.equal((await client.get("empty"))?.text(), "");
      await client.put("bom", "\uFEFFx");
      assert.equal((await client.get("bom"))?.text(), "\uFEFFx");
    },
  },
  {
    /** @guarantee linearizability */
    name: "multiple keys are read at one revision, in request order",
    run: async (client) => {
      await client.put("many/1", "a");
      await client.put("many/2", "b");
      const kvs = await client.getMany(["many/2", "many/none", "many/1"]);
      assert.deepEqual(
        kvs.map((kv) => kv?.text()),
        ["b", undefined, "a"],
      );
      assert.deepEqual(await client.getMany([]), []);
    },
  },
  {
    name: "a range supports limit, order, count, more and past revisions",
    run: async (client) => {
      for (const letter of "abcde") await client.put(`range/${letter}`, letter);
      const before = await client.range({ prefix: "range/" });
      assert.deepEqual(
        before.kvs.map((kv) => kv.text()),
        [..."abcde"],
      );
      assert.equal(before.count, 5);
      assert.equal(before.more, false);
      const page = await client.range({ prefix: "range/" }, { limit: 2, order: "descending" });
      assert.deepEqual(
        page.kvs.map((kv) => kv.text()),
        ["e", "d"],
      );
      assert.equal(page.more, true);
      assert.equal(page.count, 5);
      const part = await client.range({ start: "range/b", end: "range/d" }, { keysOnly: true });
      assert.deepEqual(
        part.kvs.map((kv) => kv.key),
        ["range/b", "range/c"],
      );
      assert.equal(await client.count({ prefix: "range/" }), 5);
      const { deleted, prevKvs } = await client.delete({ prefix: "range/" }, { prevKv: true });
      assert.equal(deleted, 5);
      assert.equal(prevKvs.length, 5);
      assert.equal(await client.count({ prefix: "range/" }), 0);
      const past = await client.range({ prefix: "range/" }, { revision: before.revision });
      assert.equal(past.kvs.length, 5);
      assert.equal((await client.get("range/a", { revision: before.revision }))?.text(), "a");
      await assert.rejects(
        client.range({ all: true }, { revision: before.revision + 1_000_000 }),
        hasErrorCode("FUTURE_REVISION"),
      );
    },
  },
  {
    /** @guarantee linearizability */
    name: "a scan returns all keys at one revision despite concurrent writes",
    run: async (client) => {
      await Promise.all(
        Array.from({ length: 3_000 }, (_, i) => client.put(`scan/${String(i).padStart(5, "0")}`, "x".repeat(300))),
      );
      const scan = client.scan({ prefix: "scan/" });
      const { revision } = await scan.ready();
      let seen = 0;
      let last = "";
      for await (const kv of scan) {
        assert.ok(kv.key > last);
        assert.ok(kv.modRevision <= revision);
        assert.equal(kv.text().length, 300);
        last = kv.key;
        if (seen++ % 500 === 0) await client.delete(`scan/${String(2_999 - seen).padStart(5, "0")}`);
      }
      assert.equal(seen, 3_000);
      const backwards: string[] = [];
      for await (const kv of client.scan({ prefix: "scan/" }, { order: "descending", limit: 3, keysOnly: true }))
        backwards.push(kv.key);
      assert.equal(backwards.length, 3);
      assert.ok(backwards[0]! > backwards[2]!);
      await client.delete({ prefix: "scan/" });
    },
  },
  {
    name: "a delete returns the number of deleted keys, and creates no revision if there were none",
    run: async (client) => {
      const { revision } = await client.put("delete/a", "x");
      const noop = await client.delete("delete/none");
      assert.equal(noop.deleted, 0);
      assert.equal(noop.revision, revision);
      const single = await client.delete("delete/a", { prevKv: true });
      assert.equal(single.deleted, 1);
      assert.equal(single.revision, revision + 1);
      assert.equal(single.prevKvs[0]?.text(), "x");
    },
  },
  {
    name: "compare-and-swap writes only if the key has the expected value, or is absent when none is expected",
    run: async (client) => {
      assert.equal(await client.compareAndSwap("cas", undefined, "1"), true);
      assert.equal(await client.compareAndSwap("cas", undefined, "2"), false);
      assert.equal(await client.compareAndSwap("cas", "1", "2"), true);
      assert.equal(await client.compareAndSwap("cas", "1", "3"), false);
      assert.equal((await client.get("cas"))?.text(), "2");
    },
  },
  {
    /** @guarantee linearizability */
    name: "exactly one of many compareAndSwap() calls with the same expected value succeeds",
    run: async (client) => {
      await client.put("counter", "0");
      const add = async (): Promise<void> => {
        for (;;) {
          const current = (await client.get("counter"))!.text();
          if (await client.compareAndSwap("counter", current, String(Number(current) + 1))) return;
        }
      };
      await Promise.all(Array.from({ length: 25 }, add));
      assert.equal((await client.get("counter"))?.text(), "25");
    },
  },
  {
    /** @guarantee expiry */
    name: "a key with a time to live expires unless rewritten, and watches see the cause",
    run: async (client) => {
      const watch = client.watch({ prefix: "ttl/" }, { prevKv: true });
      const batches = watch[Symbol.asyncIterator]();
      await client.put("ttl/kept", "a", { ttlMs: 60_000 });
      assert.notEqual((await client.get("ttl/kept"))?.lease, undefined);
      await client.put("ttl/kept", "b");
      assert.equal((await client.get("ttl/kept"))?.lease, undefined);
      await client.put("ttl/gone", "c", { ttlMs: 50 });
      assert.deepEqual(describeBatch(await nextBatch(batches)), ["put ttl/kept=a"]);
      assert.deepEqual(describeBatch(await nextBatch(batches)), ["put ttl/kept=b"]);
      const expiring = await nextBatch(batches);
      assert.deepEqual(describeBatch(expiring), ["put ttl/gone=c"]);
      assert.ok(expiring.kind === "events" && expiring.events[0]?.kind === "put" && expiring.events[0].kv.lease !== undefined);
      const expiry = await nextBatch(batches);
      assert.deepEqual(describeBatch(expiry), ["delete ttl/gone expiry"]);
      assert.equal(expiry.kind === "events" && expiry.events[0]?.prevKv?.text(), "c");
      assert.equal(await client.get("ttl/gone"), undefined);
      assert.equal((await client.get("ttl/kept"))?.text(), "b");
      await watch.close();
    },
  },
  {
    name: "a revoked lease deletes all its keys at one revision",
    run: async (client, server) => {
      const watch = client.watch({ prefix: "lease/" });
      const batches = watch[Symbol.asyncIterator]();
      const lease = await client.lease({ ttlMs: 60_000, id: "abc" });
      assert.equal(lease.id, "0000000000000abc");
      assert.equal(lease.ttlMs, 60_000);
      await assert.rejects(client.lease({ ttlMs: 60_000, id: "0abc" }), hasErrorCode("ALREADY_EXISTS"));
      await client.put("lease/b", "2", { lease });
      await client.put("lease/a", "1", { lease: "abc" });
      assert.equal(await client.compareAndSwap("lease/c", undefined, "3", { lease }), true);
      assert.equal((await client.get("lease/a"))?.lease, lease.id);
      const other = await client.lease({ ttlMs: 50_000 });
      assert.match(other.id, /^[0-7][0-9a-f]{15}$/);
      const info = await client.leases.get(lease.id, { keys: true });
      assert.ok(info !== undefined && info.remainingMs > 30_000 && info.remainingMs <= 60_000);
      assert.equal(info.ttlMs, 60_000);
      assert.deepEqual(
        info.keys.map((key) => new TextDecoder().decode(key)),
        ["lease/a", "lease/b", "lease/c"],
      );
      assert.deepEqual((await client.leases.get("abc"))?.keys, []);
      const ids = await client.leases.list();
      assert.ok(
        ids.indexOf(other.id) >= 0 && ids.indexOf(other.id) < ids.indexOf(lease.id),
        "leases are listed in order of expiry",
      );
      await lease.revoke();
      for (let i = 0; i < 3; i++) await nextBatch(batches);
      const revocation = await nextBatch(batches);
      assert.deepEqual(describeBatch(revocation), deletions(server, "revocation", "lease/a", "lease/b", "lease/c"));
      assert.equal(await client.leases.get(lease.id), undefined);
      await assert.rejects(client.leases.revoke(lease.id), hasErrorCode("NOT_FOUND"));
      await assert.rejects(client.leases.renew(lease.id), hasErrorCode("NOT_FOUND"));
      await assert.rejects(client.put("lease/d", "x", { lease }), hasErrorCode("NOT_FOUND"));
      await lease.close();
      await other[Symbol.asyncDispose]();
      await other.close();
      assert.equal(await client.leases.get(other.id), undefined);
      await watch.close();
    },
  },
  {
    name: "a lease counts as lost as soon as its holder revokes it",
    run: async (client) => {
      const lease = await client.lease({ ttlMs: 10_000 });
      assert.ok(lease.remainingMs() > 5_000 && lease.remainingMs() <= 9_000, "a tenth is reserved for clock drift");
      lease.throwIfLost();
      assert.equal(lease.signal.aborted, false);
      assert.deepEqual(await lease.renew(), { ttlMs: 10_000 });
      const revoking = lease.revoke();
      assert.equal(lease.signal.aborted, true);
      assert.equal(lease.remainingMs(), 0);
      hasErrorCode("LOST")(lease.signal.reason);
      assert.throws(() => lease.throwIfLost(), hasErrorCode("LOST"));
      await revoking;
      await assert.rejects(lease.renew(), hasErrorCode("LOST"));
      await lease.revoke();
    },
  },
  {
    /** @guarantee expiry */
    name: "a kept-alive lease outlives its TTL, and any other lease expires with its keys",
    run: async (client, server) => {
      const ttlMs = 3_000;
      const kept = await client.lease({ ttlMs });
      const requestedAt = performance.now();
      const unrenewed = await client.lease({ ttlMs, keepAlive: false });
      assert.ok(unrenewed.remainingMs() <= ttlMs * 0.9, "the holder's deadline precedes the expiry");
      const abandoned = await client.lease({ ttlMs });
      abandoned.abandon();
      await client.put("kept", "x", { lease: kept });
      const watch = client.watch("left");
      const batches = watch[Symbol.asyncIterator]();
      await client.put("left", "x", { lease: unrenewed });
      await Promise.all([waitForAbort(unrenewed.signal), waitForAbort(abandoned.signal)]);
      const kv = await client.get("left");
      // On a busy machine, this read can take longer than the holder's safety margin.
      if (performance.now() - requestedAt < ttlMs - 10) assert.equal(kv?.lease, unrenewed.id, "the key outlasts the signal");
      hasErrorCode("LOST")(unrenewed.signal.reason);
      assert.throws(() => unrenewed.throwIfLost(), hasErrorCode("LOST"));
      await nextBatch(batches);
      assert.deepEqual(describeBatch(await nextBatch(batches)), deletions(server, "expiry", "left"));
      await watch.close();
      kept.throwIfLost();
      assert.equal(kept.signal.aborted, false);
      assert.equal((await client.get("kept"))?.lease, kept.id);
      assert.equal(await client.leases.get(unrenewed.id), undefined);
      await client.leases.revoke(kept.id);
      await waitForAbort(kept.signal);
      assert.equal(await client.get("kept"), undefined);
      await kept.close();
      // Later cases may share the cluster, and compare its list of leases.
      await eventually(async () => (await client.leases.get(abandoned.id)) === undefined);
    },
  },
  {
    name: "a key with a time to live has a lease of its own, which ends when the key is overwritten",
    run: async (client) => {
      await client.put("own", "x", { ttlMs: 60_000 });
      const id = (await client.get("own"))?.lease ?? "";
      const info = await client.leases.get(id, { keys: true });
      assert.equal(info?.ttlMs, 60_000);
      assert.equal(info.keys.length, 1);
      assert.ok((await client.leases.list()).includes(id));
      assert.deepEqual(await client.leases.renew(id), { ttlMs: 60_000 });
      await client.put("own", "y");
      assert.equal(await client.leases.get(id), undefined);
    },
  },
  {
    name: "invalid options of a lease are rejected, and no lease is granted",
    run: async (client) => {
      const before = await client.leases.list();
      for (const ttlMs of [0, -5, 1.5, Number.NaN, Number.POSITIVE_INFINITY, 1e13, "5" as unknown as number])
        await assert.rejects(client.lease({ ttlMs, keepAlive: false }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.lease({ ttlMs: 1 }), hasErrorCode("INVALID_ARGUMENT"), "the TTL is too short to keep alive");
      await assert.rejects(client.lease({} as { ttlMs: number }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.lease({ ttlMs: 5_000, id: "xyz" }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.lease({ ttlMs: 5_000, maxAppLagMs: 1 }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(
        client.lease({ ttlMs: 5_000, keepalive: true } as { ttlMs: number }),
        hasErrorCode("INVALID_ARGUMENT"),
      );
      await assert.rejects(client.leases.get("0"), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.leases.revoke(7 as unknown as string), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("a", "x", { lease: "7", ttlMs: 5 }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("a", "x", { lease: {} as string }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.lease({ ttlMs: 5_000, signal: AbortSignal.abort() }), hasErrorCode("ABORTED"));
      assert.deepEqual(await client.leases.list(), before);
    },
  },
  {
    /** @guarantee watches */
    name: "a watch receives every revision after the watch() call, once and in order",
    run: async (client, server) => {
      const watch = client.watch({ prefix: "watch/" });
      await client.put("watch/a", "1");
      await client.put("other", "x");
      await client.put("watch/b", "2");
      await client.delete({ prefix: "watch/" });
      const batches = watch[Symbol.asyncIterator]();
      assert.deepEqual(describeBatch(await nextBatch(batches)), ["put watch/a=1"]);
      assert.deepEqual(describeBatch(await nextBatch(batches)), ["put watch/b=2"]);
      assert.deepEqual(describeBatch(await nextBatch(batches)), deletions(server, "request", "watch/a", "watch/b"));
      await watch.close();
      assert.deepEqual(await batches.next(), { done: true, value: undefined });
    },
  },
  {
    /** @guarantee watches */
    name: "a huge revision arrives in several batches, and a watch resumed between them misses nothing",
    run: async (client, server) => {
      const keys = 10_000;
      await Promise.all(Array.from({ length: keys }, (_, i) => client.put(`huge/${String(i).padStart(5, "0")}`, "")));
      const { revision } = await client.delete({ prefix: "huge/" }, { timeoutMs: 30_000 });
      for (const maxBatches of [1, Number.POSITIVE_INFINITY]) {
        const watch = client.watch({ prefix: "huge/" }, { fromRevision: revision });
        const batches = watch[Symbol.asyncIterator]();
        const received: string[] = [];
        let count = 0;
        let hasMore = true;
        for (; hasMore && count < maxBatches; count++) {
          const batch = await nextBatch(batches);
          assert.ok(batch.kind === "events" && batch.revision === revision);
          received.push(...describeBatch(batch));
          hasMore = batch.more === true;
        }
        assert.equal(
          received[0],
          deletions(server, "request", "huge/00000")[0],
          "the revision is delivered from its first event",
        );
        assert.equal(hasMore, maxBatches === 1, "only the last batch has more unset");
        if (maxBatches > 1) {
          assert.deepEqual([count, received.length, new Set(received).size], [2, keys, keys]);
          await client.put("huge/after", "");
          assert.deepEqual(describeBatch(await nextBatch(batches)), ["put huge/after="]);
        }
        await watch.close();
      }
      await client.delete({ prefix: "huge/" });
    },
  },
  {
    /** @guarantee watches */
    name: "a watch can start at a past revision or with all current key-values",
    run: async (client, server) => {
      const { revision } = await client.put("past/a", "1");
      await client.put("past/a", "2");
      await client.put("past/b", "3");
      const past = client.watch("past/a", { fromRevision: revision, prevKv: true });
      const batches = past[Symbol.asyncIterator]();
      assert.deepEqual(describeBatch(await nextBatch(batches)), ["put past/a=1"]);
      const second = await nextBatch(batches);
      assert.equal(second.kind === "events" && second.events[0]?.prevKv?.text(), "1");
      await past.close();
      const initial = client.watch({ prefix: "past/" }, { initial: true, only: "deletes" });
      const initialBatches = initial[Symbol.asyncIterator]();
      const reset = await nextBatch(initialBatches);
      assert.equal(reset.kind, "reset");
      assert.deepEqual(describeBatch(reset), ["past/a=2", "past/b=3"]);
      await client.put("past/c", "4");
      await client.delete("past/a");
      assert.deepEqual(describeBatch(await nextBatch(initialBatches)), deletions(server, "request", "past/a"));
      await initial.close();
    },
  },
  {
    /** @guarantee watches */
    name: "a watch reports its progress on request and when idle",
    run: async (client) => {
      const { revision } = await client.put("progress", "x");
      const watch = client.watch("nothing-here", { progressMs: 30 });
      const batches = watch[Symbol.asyncIterator]();
      await watch.requestProgress();
      for (let i = 0; i < 3; i++) {
        const { value } = await batches.next();
        assert.equal(value.kind, "progress");
        assert.ok(value.revision >= revision);
      }
      await watch.close();
    },
  },
  {
    name: "a watch that starts at a future revision never reports progress before that revision",
    run: async (client) => {
      const { revision } = await client.put("progress", "x");
      const watch = client.watch("nothing-here", { fromRevision: revision + 100, progressMs: 30 });
      for await (const batch of watch) {
        assert.deepEqual([batch.kind, batch.revision], ["progress", revision + 99]);
        break;
      }
    },
  },
  {
    /** @guarantee watches */
    name: "a watch left unread for a while still receives every event",
    run: async (client) => {
      const watch = client.watch({ prefix: "slow/" });
      await watch.ready();
      const count = 2_000;
      await Promise.all(Array.from({ length: count }, (_, i) => client.put(`slow/${i}`, "y".repeat(2_000))));
      const seen = new Set<string>();
      let last = 0;
      for await (const batch of watch) {
        if (batch.kind !== "events") continue;
        assert.ok(batch.revision > last);
        last = batch.revision;
        for (const event of batch.events) if (event.kind === "put") seen.add(event.kv.key);
        if (seen.size === count) break;
      }
      assert.equal(seen.size, count);
      await client.delete({ prefix: "slow/" });
    },
  },
  {
    name: "an aborted watch ends with AbortError",
    run: async (client) => {
      const controller = new AbortController();
      const watch = client.watch({ all: true }, { signal: controller.signal });
      await watch.ready();
      const next = watch[Symbol.asyncIterator]().next();
      controller.abort(new Error("enough"));
      await assert.rejects(next, { name: "AbortError", code: "ABORTED" });
      await assert.rejects(client.get("x", { signal: controller.signal }), { name: "AbortError" });
      await assert.rejects(client.put("x", "1", { signal: controller.signal }), { name: "AbortError", mayHaveApplied: false });
    },
  },
  {
    /** @guarantee hostile-input */
    name: "invalid arguments are rejected with INVALID_ARGUMENT, and nothing is written",
    run: async (client) => {
      const before = (await client.range({ all: true }, { limit: 1 })).revision;
      const prefix: string | undefined = undefined;
      await assert.rejects(client.put("", "x"), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("\ud800", "x"), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("a", "\udc00"), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("a", 7 as unknown as string), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("a", "x".repeat(2 << 20)), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("k".repeat(100_000), "x"), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("a", "x", { ttlMs: 0 }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.put("a", "x", { ttl: 5 } as object), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.delete({ prefix: prefix as unknown as string }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.delete({ prefix: "" }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.delete({} as { all: true }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.range({ all: true, prefix: "x" } as { all: true }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.range({ start: "a", end: undefined as unknown as string }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.get("a", { consistency: "strong" as "lease" }), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.range({ all: true }, { limit: -1 }), hasErrorCode("INVALID_ARGUMENT"));
      assert.throws(() => client.watch({ prefix: "" }), hasErrorCode("INVALID_ARGUMENT"));
      assert.equal((await client.range({ all: true }, { limit: 1 })).revision, before);
    },
  },
  {
    /** @guarantee at-most-once-writes */
    name: "a call that gets no response in time rejects with TIMEOUT",
    run: async (client) => {
      // Until the first election has ended, such a short call may be UNAVAILABLE instead.
      await client.get("a");
      await assert.rejects(client.get("a", { consistency: "eventual", minRevision: 1e12, timeoutMs: 30 }), {
        name: "TimeoutError",
        code: "TIMEOUT",
        mayHaveApplied: false,
      });
    },
  },
  {
    name: "listMembers() and watchMembers() return the current members",
    run: async (client) => {
      const { members, leader } = await client.listMembers();
      assert.ok(members.length >= 1);
      assert.ok(members.some(({ id }) => id === leader));
      for await (const current of client.watchMembers()) {
        assert.deepEqual(
          current.members.map(({ id }) => id),
          members.map(({ id }) => id),
        );
        break;
      }
    },
  },
];

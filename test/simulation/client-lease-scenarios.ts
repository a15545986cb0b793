/** Races of clients that keep copies of cache entries. */
import assert from "node:assert/strict";
import type { Client } from "../../src/client/client.ts";
import { Lister, parseListOptions } from "../../src/client/listings/lister.ts";
import { ANONYMOUS, createCaller, type Caller } from "../../src/core/kv/auth/caller.ts";
import type { Cache } from "../../src/features/cache/api.ts";
import { readCaches } from "../../src/features/cache/client/named-cache.ts";
import { REPORT_INTERVAL_MS } from "../../src/features/cache/limits.ts";
import { CLIENT_LEASE_MS, type HolderRequest, type LeasedResult } from "../../src/protocol/leased-lookup.ts";
import { scopeOf } from "../../src/client/scope/scope.ts";
import { SimClients } from "../../src/testing/simulated/sim-clients.ts";
import type { FaultyClusterOptions, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { FaultyMachine, FaultyProcess } from "../../src/testing/test/faulty-process.ts";
import type { Scenarios } from "./scenario-tests.ts";
import { openSessions, saveSession, ScriptedCluster } from "./scripted-cluster.ts";

/** Upper limits on a write that waits for no lease, and on one that waits for a client's. */
const PROMPT_MS = 20;
const DELAYED_MS = CLIENT_LEASE_MS / 0.9 + PROMPT_MS;

const cacheOf = ({ engine }: FaultyNode): Cache => engine!.cache("c");

/** A client of one member, whose clock is as slow as the guarantee allows. */
class Reader {
  readonly process: FaultyProcess;
  client!: Client;
  readonly #cluster: ScriptedCluster;

  constructor(cluster: ScriptedCluster) {
    this.#cluster = cluster;
    this.process = new FaultyProcess(new FaultyMachine({ name: "c1", scheduler: cluster.scheduler, rate: 0.91 }));
  }

  async connect(member: FaultyNode, caller: Caller = ANONYMOUS): Promise<this> {
    this.reachOnly(member);
    const clients = new SimClients(this.#cluster, { advertises: false });
    this.client = await this.#cluster.wait(clients.connect({}, caller, this.process));
    return this;
  }

  reachOnly(member?: FaultyNode): void {
    const { network, nodes } = this.#cluster;
    for (const node of nodes) {
      const link = { ...network.linkFaults("c1", node.name), cut: node !== member };
      network.setLinkFaults("c1", node.name, link);
      network.setLinkFaults(node.name, "c1", link);
    }
  }

  get(key = "a"): Promise<unknown> {
    return this.client.cache("c").get(key);
  }

  /** Reads a few times, and resolves with whether the last read was local. */
  async readOften(read: () => Promise<unknown> = () => this.get()): Promise<boolean> {
    for (let reads = 0; reads < 3; reads++) {
      await this.#cluster.wait(read());
      await this.#cluster.scheduler.advance(3);
    }
    return (await this.#cluster.resultsWithin(0.001, [read()])).length === 1;
  }

  async hold(read?: () => Promise<unknown>): Promise<void> {
    assert.ok(await this.readOften(read), "the client reads its own copy");
  }

  /** Bypasses the client's own copies, so that a scenario can break the protocol. */
  lookUp(fields: Partial<HolderRequest>, names: readonly string[] = ["a"]): Promise<LeasedResult> {
    const holder = { id: "x", epoch: 0, version: 0, wantsLease: true, released: [], ...fields };
    const query = { kind: "leased", table: "evictable", names, holder } as const;
    return scopeOf(this.client).internalCalls.lookUpLeased(Buffer.from("__d-engine/caches/c/"), query, { consistency: "lease" });
  }

  /** The read may wait or fail. */
  async assertFresh(): Promise<void> {
    assert.ok(!(await this.#cluster.resultsWithin(5, [this.get()])).includes("old"), "stale copy");
  }
}

/** The reader holds the entry "a", through the member at this position. The leader is the first. */
async function open(options: FaultyClusterOptions, position = 0): Promise<readonly [ScriptedCluster, Reader]> {
  const cluster = await ScriptedCluster.open(options);
  await cluster.wait(cacheOf(cluster.members[0]).set("a", "old"));
  const reader = await new Reader(cluster).connect(cluster.members[position]!);
  await reader.hold();
  return [cluster, reader];
}

/** The positions of the reader's member and of the writer. */
const PLACEMENTS = [
  [0, 0],
  [0, 1],
  [1, 0],
  [1, 1],
  [1, 2],
] as const;

export const SCENARIOS: Scenarios = {
  "every kind of write promptly invalidates a copy, or the copy of a miss": async (seed) => {
    for (const [position, origin] of PLACEMENTS) {
      const [cluster, reader] = await open({ seed, nodes: 3 }, position);
      const cache = cacheOf(cluster.members[origin]);
      for (const [write, expected] of [
        [() => cache.set("a", 1), 1],
        [() => cache.increment("a"), 2],
        [() => cache.clear(), undefined],
        [() => cache.getOrLoad("a", () => 3), 3],
        [() => reader.client.cache("c").set("a", 4), 4],
        [() => cache.getAndDelete("a"), undefined],
      ] as const) {
        assert.ok((await cluster.time(write())) < 2 * PROMPT_MS);
        assert.equal(await cluster.wait(reader.get()), expected, "stale copy");
        await reader.hold();
      }
    }
  },

  /** @guarantee caches */
  "a client that is cut off delays only writes to what it holds, and only once": async (seed) => {
    for (const [position, origin] of PLACEMENTS) {
      const [cluster, reader] = await open({ seed, nodes: 3 }, position);
      const cache = cacheOf(cluster.members[origin]);
      await reader.hold(() => reader.get("b"));
      reader.reachOnly();
      const write = cache.set("a", "new");
      await cluster.scheduler.advance(5);
      for (const member of cluster.nodes) assert.ok((await cluster.time(cacheOf(member).set("other", 1))) < PROMPT_MS);
      assert.ok((await cluster.time(write)) < DELAYED_MS);
      await reader.assertFresh();
      assert.ok((await cluster.time(cache.set("b", 1))) < PROMPT_MS);
    }
  },

  "a deletion that finds nothing waits for the client like the first": async (seed) => {
    for (const repeat of [(cache: Cache) => cache.delete("a"), (cache: Cache) => cache.clear()]) {
      const [cluster, reader] = await open({ seed, nodes: 3 }, 1);
      reader.reachOnly();
      await cluster.resultsWithin(10, [cacheOf(cluster.members[0]).delete("a")]);
      await cluster.wait<unknown>(repeat(cacheOf(cluster.members[2])));
      await reader.assertFresh();
    }
  },

  "a member that lacks a write does not confirm it for its clients, or renew their leases": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 3 }, 2);
    const [leader, , member] = cluster.members;
    cluster.withholds = ({ to, kind }) => to === member && kind === "AppendEntries";
    await cluster.wait(cacheOf(leader).set("a", "new"));
    await reader.assertFresh();
    await reader.assertFresh();
  },

  "a client's lease ends with that of its member": async (seed) => {
    for (const renewalMs of [300, 350, 400]) {
      const [cluster, reader] = await open({ seed, nodes: 3 }, 2);
      cluster.isolate(cluster.members[2]);
      const write = cacheOf(cluster.members[0]).set("a", "new");
      await cluster.scheduler.advance(renewalMs);
      await cluster.resultsWithin(5, [reader.get()]);
      await cluster.wait(write);
      await reader.assertFresh();
    }
  },

  "a suspension ends a client's lease": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    reader.reachOnly();
    reader.process.machine.suspend();
    await cluster.wait(cacheOf(cluster.members[0]).set("a", "new"));
    reader.process.machine.wake();
    await reader.assertFresh();
  },

  "a write outlasts the leases that the former owner of a directory has granted": async (seed) => {
    for (const nodes of [3, 1]) {
      const [cluster, reader] = await open({ seed, nodes }, nodes - 1);
      const member = cluster.members.at(-1)!;
      reader.reachOnly();
      cluster.kill(member);
      cluster.start(member);
      await cluster.until(() => member.engine?.state.kind === "ready");
      await cluster.wait(cacheOf(member).set("a", "new"));
      await reader.assertFresh();
    }
  },

  "a lease from another member covers no earlier copy": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 3 }, 2);
    const [leader, , member] = cluster.members;
    cluster.kill(member);
    await cluster.wait(cacheOf(leader).set("a", "new"));
    reader.reachOnly(leader);
    await reader.hold(() => reader.get("b"));
    await reader.assertFresh();
  },

  "a snapshot invalidates all copies": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 3, segmentBytes: 8 << 10, node: { minSnapshotLogBytes: 4 << 10 } }, 2);
    const [leader, , member] = cluster.members;
    const { machine } = cluster.inspect(member)!;
    member.process!.pause();
    cluster.isolate(member);
    await cluster.scheduler.advance(600);
    reader.process.pause();
    await cluster.wait(cacheOf(leader).set("a", "new"));
    for (let round = 0; round < 60; round++) await cluster.resultsWithin(100, [leader.engine!.put("k", "x".repeat(4_000))]);
    member.process!.resume();
    await cluster.scheduler.advance(10);
    cluster.withholds = () => false;
    await cluster.until(() => cluster.inspect(member)!.machine !== machine);
    reader.process.resume();
    await reader.readOften(() => reader.get("b"));
    await reader.assertFresh();
  },

  "a copy expires with its entry": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    await cluster.wait(cacheOf(cluster.members[0]).setTtl("a", 50));
    await reader.hold();
    reader.reachOnly();
    await cluster.scheduler.advance(50);
    await reader.assertFresh();
  },

  "a logout ends the copy of a session": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 3 }, 1);
    const [store, copies] = [openSessions(cluster.members[2].engine!), openSessions(reader.client)];
    for (const logOut of [() => store.destroy("s"), () => store.clear()]) {
      await cluster.wait(saveSession(store, "s"));
      await reader.hold(() => copies.get("s"));
      await cluster.wait<unknown>(logOut());
      assert.equal(await cluster.wait(copies.get("s")), undefined);
    }
  },

  /** @guarantee caches */
  "a revoked permission ends all copies": async (seed) => {
    for (const isCutOff of [true, false]) {
      const cluster = await ScriptedCluster.open({ seed, nodes: 3 });
      const [leader, member] = cluster.members;
      const { auth } = leader.engine!;
      await cluster.wait(cacheOf(leader).set("a", "old"));
      await cluster.wait(
        auth.addRole({ name: "app", permissions: [{ access: "read", target: { prefix: "__d-engine/caches/c/" } }] }),
      );
      const reader = await new Reader(cluster).connect(
        member,
        createCaller({ user: "ann", roles: ["app"], alwaysAuthorize: true }),
      );
      await reader.hold();
      if (isCutOff) reader.reachOnly();
      assert.ok((await cluster.time(auth.deleteRole("app"))) < DELAYED_MS);
      await reader.assertFresh();
      if (!isCutOff) await assert.rejects(cluster.wait(reader.get()), { code: "PERMISSION_DENIED" });
    }
  },

  "a worker that computes for seconds at a time delays one write": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    let delayed = 0;
    for (let job = 0; job < 40; job++) {
      await reader.readOften();
      reader.process.pause();
      if ((await cluster.time(cacheOf(cluster.members[0]).set("a", job))) > PROMPT_MS) delayed++;
      await cluster.scheduler.advance(2_000);
      reader.process.resume();
    }
    assert.equal(delayed, 1);
    await cluster.scheduler.advance(60_000);
    await reader.hold();
  },

  "a client that keeps renewing, and acknowledges nothing, delays writes by one lease": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    const renew = (): void => {
      void reader.lookUp({});
      cluster.scheduler.after(10, renew);
    };
    renew();
    await cluster.scheduler.advance(20);
    const write = (): Promise<number> => cluster.time(cacheOf(cluster.members[0]).set("a", 1));
    const delaysMs = [await write(), await write(), await write()] as const;
    assert.ok(delaysMs[0] > PROMPT_MS && Math.max(...delaysMs) < DELAYED_MS && delaysMs[2] < PROMPT_MS, delaysMs.join());
  },

  /** @guarantee caches */
  "a client that takes new IDs, or acknowledges late, delays writes for a small share of the time": async (seed) => {
    for (const takesNewIds of [true, false]) {
      const [cluster, reader] = await open({ seed, nodes: 1 });
      const { scheduler } = cluster;
      const endsAt = scheduler.now + 20_000;
      let waitedMs = 0;
      for (let round = 0; scheduler.now < endsAt; round++) {
        await cluster.wait(reader.lookUp({ id: takesNewIds ? String(round) : "x" }));
        if (!takesNewIds)
          scheduler.after(
            90,
            () => void reader.lookUp({}, []).then(({ epoch, version }) => reader.lookUp({ epoch, version }, [])),
          );
        const writeMs = await cluster.time(cacheOf(cluster.members[0]).set("a", round));
        if (writeMs > PROMPT_MS) waitedMs += writeMs;
        else await scheduler.advance(200);
      }
      assert.ok(waitedMs > 0 && waitedMs < (takesNewIds ? 4_000 : 1_000), `writes waited for ${waitedMs} ms`);
    }
  },

  "a client that overflows its holder delays no write to other entries": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    for (let round = 0, isReset = false; !isReset; round++) {
      const names = Array.from({ length: 120 }, (_, at) => `${round} ${at}`.padEnd(200));
      isReset = (await cluster.wait(reader.lookUp({}, names))).resetVersion > 0;
      assert.ok((await cluster.time(cacheOf(cluster.members[0]).set("other", 1))) < PROMPT_MS && round < 500);
    }
  },

  /** @guarantee caches */
  "a write does not wait for the copies of what it evicts, but a deletion of that does": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1, node: { maxDataBytes: 1 << 20 } });
    const cache = cacheOf(cluster.members[0]);
    reader.reachOnly();
    for (let at = 0; at < 36; at++) assert.ok((await cluster.time(cache.set(String(at), "x".repeat(50_000)))) < PROMPT_MS);
    assert.equal(await cluster.wait(cache.delete("a")), false);
    await reader.assertFresh();
  },

  /** @guarantee caches */
  "reads of a copy count toward the hit rate, and keep its entry from being evicted": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1, node: { maxDataBytes: 1 << 20 } });
    const [member] = cluster.members;
    const cache = cacheOf(member);
    const rounds = 24;
    for (let round = 0; round < rounds; round++) {
      await cluster.wait(cache.set(String(round), "x".repeat(50_000)));
      await reader.hold();
      await cluster.scheduler.advance(REPORT_INTERVAL_MS + 100);
    }
    const { caches } = await cluster.wait(readCaches(new Lister(scopeOf(member.engine!), ""), parseListOptions("caches")));
    // Each hold() reads four times, and open() calls it too.
    assert.deepEqual([caches[0]!.hits, caches[0]!.misses], [4 * (rounds + 1), 0]);
    assert.deepEqual(await cluster.wait(cache.getMany(["a", "0"])), ["old", undefined]);
  },

  "hundreds of writes that wait for a client delay neither another write nor the deletion of another prefix": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    const [member] = cluster.members;
    const cache = cacheOf(member);
    reader.reachOnly();
    // Writes with different timeouts get entries of their own.
    const writes = Array.from({ length: 300 }, (_, at) => cache.set("a", at, { timeoutMs: 5_000 + at }));
    assert.deepEqual(await cluster.resultsWithin(50, writes), []);
    assert.ok((await cluster.time(cache.set("other", 1))) < PROMPT_MS);
    assert.ok((await cluster.time(cache.deletePrefix("o"))) < PROMPT_MS);
    await cluster.wait(cache.deletePrefix("a"));
    await reader.assertFresh();
  },

  "a client that was paused once for a long time soon reads its copies again": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    reader.process.pause();
    await cluster.wait(cacheOf(cluster.members[0]).set("a", "new"));
    await cluster.scheduler.advance(20_000);
    reader.process.resume();
    await cluster.scheduler.advance(6_000);
    await reader.hold();
  },

  "a client's own writes take one round trip each, and its next lookup fetches their values": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    const cache = reader.client.cache("c");
    const { internalCalls } = scopeOf(reader.client);
    const nextId = (): number => internalCalls.context.calls.members(1_000).call;
    const firstId = nextId();
    await cluster.wait(cache.set("a", "new"));
    await cluster.wait(cache.getOrLoad("b", () => 1));
    assert.deepEqual(await cluster.resultsWithin(0.001, [reader.get()]), ["new"], "stale copy");
    assert.equal(nextId() - firstId - 1, ["set", "miss", "claim", "set"].length);
    assert.equal(await cluster.wait(reader.get("b")), 1, "stale copy");
  },

  "a result that a client's own write has overtaken does not become a copy": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 1 });
    const { internalCalls } = scopeOf(reader.client);
    const lookUp = internalCalls.lookUpLeased.bind(internalCalls);
    const cache = reader.client.cache("c");
    internalCalls.lookUpLeased = async (...args) => {
      internalCalls.lookUpLeased = lookUp;
      const result = await lookUp(...args);
      await cache.set("b", "new");
      return result;
    };
    assert.equal(await cluster.wait(reader.get("b")), undefined);
    assert.equal(await cluster.wait(reader.get("b")), "new", "stale copy");
  },

  "a leader's reads do not wait for the disk of a follower that keeps writing": async (seed) => {
    const [cluster, reader] = await open({ seed, nodes: 2 });
    const [leader, follower] = cluster.members;
    await cluster.wait(saveSession(openSessions(leader.engine!), "s"));
    follower.disk.speed = { ...follower.disk.speed, syncMs: 300 };
    for (let round = 0; round < 150; round++) {
      void Promise.allSettled([follower.engine!.put("k", "v"), cacheOf(follower).set("other", round)]);
      const reads = [cacheOf(leader).get("a"), openSessions(leader.engine!).get("s"), reader.get()];
      const results = await cluster.resultsWithin(PROMPT_MS, reads);
      // Only the first slow syncs can show that the follower is slow.
      assert.ok(results.length === reads.length || round * PROMPT_MS < 700, `slow read in round ${round}`);
    }
  },
};

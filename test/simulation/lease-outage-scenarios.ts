/** What an outage does to leases, for the shipped code and for mutants. */
import assert from "node:assert/strict";
import type { Engine } from "../../src/engine/engine.ts";
import { ObservedCluster } from "./observed-cluster.ts";

const TTL_MS = 20_000;

class Deployment extends ObservedCluster {
  static async open(nodes: number): Promise<Deployment> {
    const cluster = new Deployment({ seed: 1, nodes });
    for (const node of cluster.nodes) cluster.start(node);
    await cluster.scheduler.advance(5_000);
    return cluster;
  }

  /** Calls the first member, once it serves. */
  async call<T>(run: (engine: Engine) => Promise<T>): Promise<T> {
    const node = this.nodes[0]!;
    while (node.engine?.state.kind !== "ready") await this.scheduler.advance(5);
    let isSettled = false;
    const result = run(node.engine).finally(() => (isSettled = true));
    await this.scheduler.run(() => isSettled);
    return result;
  }

  /** Grants a lease that only its caller renews, as a client of etcd's API does, and attaches the key "leased" to it. */
  grant(): Promise<string> {
    return this.call(async (engine) => {
      const lease = await engine.lease({ ttlMs: TTL_MS, keepAlive: false });
      await engine.put("leased", "", { lease });
      return lease.id;
    });
  }

  async keys(): Promise<string[]> {
    return (await this.call((engine) => engine.range({ all: true }))).kvs.map(({ key }) => key);
  }

  async partition(forMs: number): Promise<void> {
    const names = this.nodes.map(({ name }) => name);
    this.network.partition(names, []);
    await this.scheduler.advance(forMs);
    this.network.partition(names, [names]);
  }

  async restart(names: readonly string[], downMs: number): Promise<void> {
    for (const name of names) this.kill(this.node(name));
    await this.scheduler.advance(downMs);
    for (const name of names) this.start(this.node(name));
  }
}

const OUTAGES: Readonly<Record<string, readonly [number, (cluster: Deployment) => Promise<void>]>> = {
  "a single member restarts": [1, (cluster) => cluster.restart(["n1"], 60_000)],
  "three members restart": [3, (cluster) => cluster.restart(["n1", "n2", "n3"], 60_000)],
  "the quorum is lost": [3, (cluster) => cluster.partition(60_000)],
  "a single member is paused": [
    1,
    async (cluster) => {
      cluster.pause(cluster.node("n1"));
      await cluster.scheduler.advance(60_000);
      cluster.resume(cluster.node("n1"));
      await cluster.scheduler.advance(100);
    },
  ],
};

async function survivesOutage(nodes: number, interrupt: (cluster: Deployment) => Promise<void>): Promise<void> {
  const cluster = await Deployment.open(nodes);
  const id = await cluster.grant();
  await cluster.call((engine) => engine.put("ttl", "", { ttlMs: TTL_MS }));
  await interrupt(cluster);
  assert.deepEqual(await cluster.keys(), ["leased"], "the outage counts only against the key's own TTL");
  const { remainingMs } = (await cluster.call((engine) => engine.leases.get(id)))!;
  assert.ok(remainingMs > 0.8 * TTL_MS && remainingMs < TTL_MS, `${remainingMs} ms remain`);
  await cluster.scheduler.advance(remainingMs + 100);
  assert.deepEqual(await cluster.keys(), []);
}

const SCENARIOS: Readonly<Record<string, () => Promise<void>>> = {
  ...Object.fromEntries(
    Object.entries(OUTAGES).map(([name, outage]) => [
      /** @guarantee expiry */
      `a lease outlasts an outage in which ${name}`,
      () => survivesOutage(...outage),
    ]),
  ),

  /** @guarantee expiry */
  "repeated restarts do not keep an abandoned lease alive": async () => {
    for (const upMs of [0, 1_000, 5_000]) {
      const cluster = await Deployment.open(1);
      await cluster.grant();
      for (let restarts = 0; (await cluster.keys()).length > 0; restarts++) {
        assert.ok(restarts < 10, "the abandoned lease expires");
        await cluster.scheduler.advance(upMs);
        await cluster.restart(["n1"], 3_000);
      }
    }
  },

  /** @guarantee expiry */
  "an abandoned lease ends after its TTL of serving time, however long the members ran between restarts": async () => {
    for (const [nodes, upMs] of [
      [1, 3_000],
      [1, 9_000],
      [1, 19_000],
      [3, 7_000],
    ] as const) {
      const cluster = await Deployment.open(nodes);
      await cluster.grant();
      for (let servedMs = 0; servedMs < TTL_MS;) {
        const forMs = Math.min(upMs, TTL_MS - servedMs);
        await cluster.scheduler.advance(forMs);
        servedMs += forMs;
        if (servedMs < TTL_MS)
          await cluster.restart(
            cluster.nodes.map(({ name }) => name),
            5_000,
          );
        const keys = await cluster.keys();
        if (servedMs < TTL_MS / 2) assert.deepEqual(keys, ["leased"]);
      }
      await cluster.scheduler.advance(100);
      assert.deepEqual(await cluster.keys(), [], "the lease has ended after its TTL");
    }
  },

  /** @guarantee expiry */
  "a failover does not extend the lease of an idle cluster": async () => {
    const cluster = await Deployment.open(3);
    await cluster.call((engine) => engine.cluster.moveLeader(cluster.node("n3").engine!.memberId));
    await cluster.grant();
    await cluster.scheduler.advance(TTL_MS - 2_000);
    await cluster.restart(["n3"], 2_100);
    assert.deepEqual(await cluster.keys(), [], "the lease expires on time");
  },

  "a lock whose holder has given up is free after the outage": async () => {
    const cluster = await Deployment.open(3);
    const lock = await cluster.call((engine) => engine.lock("lock"));
    await cluster.partition(60_000);
    assert.ok(lock.signal.aborted);
    assert.ok(await cluster.call((engine) => engine.tryLock("lock")), "the lock is free");
  },

  /** @guarantee expiry */
  "a registered key is never deleted by an outage": async () => {
    const cluster = await Deployment.open(3);
    const presence = await cluster.call((engine) => engine.register("service", "here"));
    const read = async (): Promise<unknown> => (await cluster.call((engine) => engine.get("service")))?.createRevision;
    const created = await read();
    await cluster.restart(["n2", "n3"], 60_000);
    await cluster.scheduler.advance(60_000);
    assert.deepEqual([await read(), presence.state], [created, "running"], "the key is still the one that was registered");
    assert.equal((await cluster.call((engine) => engine.leases.list())).length, 1);
  },
};

export const SCENARIO_NAMES: readonly string[] = Object.keys(SCENARIOS);

export function simulate(name: string): Promise<void> {
  return SCENARIOS[name]!();
}

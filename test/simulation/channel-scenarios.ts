/**
 * Channels under faults. Each fault is followed by a quiet period and a check of its own, because the gaps of other faults
 * would hide a silent loss. Each scenario rejects on a violation.
 */
import assert from "node:assert/strict";
import type { Client } from "../../src/client/client.ts";
import { CHANNEL_POLL_MS } from "../../src/features/channels/limits.ts";
import { SimClients } from "../../src/testing/simulated/sim-clients.ts";
import { HEALTHY_LINK, type LinkFaults } from "../../src/testing/simulated/sim-network.ts";
import { ChannelChecker } from "./checkers/channel-checker.ts";
import type { Scenarios } from "./scenario-tests.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

const QUIET_MS = 15_000;
/** 256 kbit/s. */
const SLOW_LINK: LinkFaults = { ...HEALTHY_LINK, delayMinMs: 10, delayMaxMs: 12, bytesPerMs: 32 };
const CUT: LinkFaults = { ...HEALTHY_LINK, cut: true };

class ChannelDeployment {
  readonly cluster: FaultyCluster;
  readonly checker: ChannelChecker;
  readonly #simClients: SimClients;
  readonly #remoteClients = new Map<string, Client>();

  private constructor(seed: number) {
    const cluster = (this.cluster = new FaultyCluster({ seed, nodes: 4, joiners: 1 }));
    this.checker = new ChannelChecker(() => cluster.scheduler.now);
    this.#simClients = new SimClients(cluster);
    cluster.onOpened = (node) => {
      this.#simClients.serve(node);
      for (const channel of ["a/", "a/1"]) this.subscribe(node, channel);
    };
  }

  /** Starts n1 to n3 and two remote clients. Each subscribes. */
  static async start(seed: number): Promise<ChannelDeployment> {
    const deployment = new ChannelDeployment(seed);
    for (const node of deployment.members) deployment.cluster.start(node);
    await deployment.advance(5_000);
    for (const name of ["c1", "c2"]) {
      const client = await deployment.settle(deployment.#simClients.connect({}));
      deployment.#remoteClients.set(name, client);
      deployment.checker.subscribe(client, name, "a/", () => true);
    }
    await deployment.advance(5_000);
    return deployment;
  }

  get members(): readonly FaultyNode[] {
    return this.cluster.nodes.slice(0, 3);
  }

  get leader(): FaultyNode {
    return this.members.find(({ engine }) => engine?.isLeader())!;
  }

  get follower(): FaultyNode {
    return this.members.find((node) => node !== this.leader)!;
  }

  /** By a name that differs for each start of a process. */
  get clients(): readonly (readonly [string, Client])[] {
    const running = this.cluster.nodes.filter(({ engine, process }) => engine !== undefined && process?.isRunning === true);
    return [...running.map(({ name, boot, engine }) => [`${name}.${boot}`, engine!] as const), ...this.#remoteClients];
  }

  subscribe(node: FaultyNode, channel: string, pause?: () => Promise<void>): void {
    const { process } = node;
    this.checker.subscribe(node.engine!, node.name, channel, () => node.process === process, pause);
  }

  advance(ms: number): Promise<void> {
    return this.cluster.scheduler.advance(ms);
  }

  async settle<T>(promise: Promise<T>): Promise<T> {
    const state = { isSettled: false };
    void Promise.allSettled([promise]).then(() => (state.isSettled = true));
    while (!state.isSettled) await this.advance(10);
    return promise;
  }

  /** Every client publishes every 50 ms. Some messages take several frames. */
  async publishFor(ms: number): Promise<void> {
    const { random } = this.cluster;
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 50) {
      for (const [name, client] of this.clients)
        void this.checker.publish(client, name, ["a/1", "a/2", "b"][random.below(3)]!, random.chance(0.05) ? 20_000 : 10);
      await this.advance(50);
    }
  }

  isolate({ name }: { readonly name: string }): void {
    for (const other of ["n1", "n2", "n3", "n4"]) this.setLink(name, other, CUT);
  }

  setLink(a: string, b: string, faults: LinkFaults): void {
    this.cluster.network.setLinkFaults(a, b, faults);
    this.cluster.network.setLinkFaults(b, a, faults);
  }

  /** Ends all faults without publishing anything that could reveal a loss. Returns the number of losses. */
  async recover(): Promise<number> {
    this.cluster.network.heal();
    for (const node of this.members) {
      if (node.process?.isPaused === true) this.cluster.resume(node);
      this.cluster.start(node);
    }
    await this.advance(QUIET_MS);
    return this.checker.check();
  }

  async assertLossless(): Promise<void> {
    const { gaps, deliveries } = this.checker;
    await this.publishFor(500);
    // Longer than a subscriber's poll.
    await this.advance(35_000);
    assert.equal(this.checker.check(), 0, "a loss without a fault");
    assert.equal(this.checker.gaps, gaps, "a gap without a fault");
    assert.ok(this.checker.deliveries > deliveries + 100);
  }
}

type Fault = (deployment: ChannelDeployment, node: FaultyNode, other: FaultyNode) => Promise<void> | void;

const FAULTS: Readonly<Record<string, readonly [ms: number, Fault]>> = {
  "a brief cut in one direction": [200, ({ cluster }, node, other) => cluster.network.setLinkFaults(node.name, other.name, CUT)],
  "a partition": [8_000, (deployment, node) => deployment.isolate(node)],
  "lost, duplicated and reordered frames": [
    2_000,
    ({ cluster }) =>
      cluster.network.setFaults({ ...HEALTHY_LINK, lossRate: 0.05, duplicateRate: 0.2, reorderRate: 0.1, reorderMs: 80 }),
  ],
  "duplicated frames": [1_000, ({ cluster }) => cluster.network.setFaults({ ...HEALTHY_LINK, duplicateRate: 0.5 })],
  "a reset connection": [300, ({ cluster }, node, other) => cluster.network.reset(node.name, other.name)],
  "a killed member": [2_000, ({ cluster }, node) => cluster.kill(node)],
  "a killed leader": [4_000, (deployment) => deployment.cluster.crash(deployment.leader)],
  "a paused member": [5_000, ({ cluster }, node) => cluster.pause(node)],
  "a restart": [
    1_000,
    ({ cluster }, node) => {
      cluster.kill(node);
      cluster.start(node);
    },
  ],
};

/** Publishes as fast as the client lets it, until `isDone`. */
async function flood(client: Client, bytes: number, sleep: () => Promise<void>, isDone: () => boolean): Promise<void> {
  const [channel, message] = [client.channel("flood"), "x".repeat(bytes)];
  while (!isDone()) {
    await Promise.allSettled(Array.from({ length: Math.ceil(100_000 / bytes) }, () => channel.publish(message)));
    await sleep();
  }
}

export const SCENARIOS: Scenarios = {
  /** @guarantee channels */
  "messages arrive at most once and in order, and every loss is followed by a gap": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    await deployment.assertLossless();
    let losses = 0;
    for (const [ms, inject] of Object.values(FAULTS)) {
      const at = deployment.cluster.random.below(3);
      await deployment.publishFor(200);
      await inject(deployment, deployment.members[at]!, deployment.members[(at + 1) % 3]!);
      await deployment.publishFor(ms);
      losses += await deployment.recover();
    }
    assert.ok(losses > 100);
    await deployment.assertLossless();
  },

  /** @guarantee channels */
  "the last messages of a member that never returns are reported as a gap": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    const { follower, cluster } = deployment;
    cluster.network.resetOnExitRate = 0;
    deployment.isolate(follower);
    await deployment.publishFor(300);
    cluster.crash(follower);
    await deployment.advance(4_000);
    assert.ok(deployment.checker.check() > 0);
  },

  /** @guarantee channels */
  "a subscription that starts during a partition gets a gap when it ends": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    deployment.isolate(deployment.follower);
    deployment.subscribe(deployment.follower, "b");
    await deployment.publishFor(6_000);
    assert.ok((await deployment.recover()) > 0);
  },

  /** @guarantee channels */
  "a member that joins or leaves loses no message silently": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    const joiner = deployment.cluster.node("n4");
    deployment.setLink("n4", deployment.follower.name, CUT);
    deployment.cluster.start(joiner);
    await deployment.publishFor(5_000);
    assert.ok((await deployment.recover()) > 0);
    await deployment.assertLossless();

    deployment.isolate(joiner);
    await deployment.publishFor(6_000);
    deployment.cluster.kill(joiner);
    await deployment.settle(deployment.leader.engine!.cluster.remove(joiner.memberId));
    assert.ok((await deployment.recover()) > 0);
  },

  /** @guarantee channels */
  "a client that moves to another member neither reorders nor repeats messages": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    const { leader, follower, cluster } = deployment;
    // The clients follow the leadership, while what they have published is still on its way.
    const third = deployment.members.find((node) => node !== leader && node !== follower)!;
    for (const { name } of [follower, third])
      cluster.network.setLinkFaults(leader.name, name, { ...HEALTHY_LINK, delayMinMs: 150, delayMaxMs: 150, bytesPerMs: 40 });
    await deployment.publishFor(4_000);
    leader.engine!.cluster.moveLeader(follower.memberId).catch(() => {});
    await deployment.publishFor(4_000);
    assert.notEqual(deployment.leader, leader);
    await deployment.recover();
  },

  /** @guarantee channels */
  "a client that is cut off gets a gap when it is back": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    deployment.isolate({ name: "c1" });
    // The gap for its failed poll must precede the messages, or it would cover their loss.
    await deployment.advance(2 * CHANNEL_POLL_MS);
    await deployment.publishFor(200);
    assert.ok((await deployment.recover()) > 0);
  },

  /** @guarantee channels */
  "a slow subscriber or member gets a gap, and harms nobody else": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    const { leader, follower, cluster, checker } = deployment;
    const third = deployment.members.find((node) => node !== leader && node !== follower)!;
    let received = 0;
    deployment.subscribe(follower, "big", () => Promise.resolve(void received++));
    const publishTooMuch = async (): Promise<void> => {
      await deployment.advance(100);
      received = 0;
      for (let sent = 0; sent < 40; sent++) {
        await deployment.settle(checker.publish(leader.engine!, "big", "big", 500_000));
        await deployment.advance(50);
      }
      assert.equal(received, 40, "a fast subscriber was harmed");
      assert.ok((await deployment.recover()) > 20, "a backlog is unbounded");
    };
    const slowUntil = cluster.scheduler.now + 4_000;
    deployment.subscribe(follower, "big", () => new Promise((resolve) => void cluster.scheduler.at(slowUntil, resolve)));
    await publishTooMuch();
    deployment.subscribe(third, "big");
    deployment.setLink(leader.name, third.name, SLOW_LINK);
    await publishTooMuch();
  },

  /** @guarantee channels */
  "a flood on slow links costs no election and no lease": async (seed) => {
    const deployment = await ChannelDeployment.start(seed);
    const { cluster, clients, leader } = deployment;
    const { term } = leader.engine!.leader()!;
    cluster.network.setFaults(SLOW_LINK);
    const leases = await deployment.settle(Promise.all(clients.map(([, client]) => client.lease({ ttlMs: 2_000 }))));
    const received = clients.map(() => 0);
    const endAt = cluster.scheduler.now + 30_000;
    const sleep = (): Promise<void> => new Promise((resolve) => void cluster.scheduler.after(200, resolve));
    for (const [at, [, client]] of clients.entries()) {
      const count = async (): Promise<void> => {
        for await (const { kind } of client.channel("f").subscribe({ asPrefix: true })) if (kind === "message") received[at]!++;
      };
      void count();
      void flood(client, 200, sleep, () => cluster.scheduler.now > endAt);
    }
    // On its own, each of these messages would occupy a link for half a minute.
    await deployment.advance(1_000);
    for (const { engine } of deployment.members) void engine!.channel("fat").publish("x".repeat(1_000_000));
    await deployment.advance(30_000);
    for (const { engine } of deployment.members) assert.equal(engine!.leader()?.term, term, "the flood cost an election");
    for (const [at, { signal }] of leases.entries()) assert.ok(!signal.aborted, `the flood cost a lease of ${clients[at]![0]}`);
    assert.ok(Math.min(...received) > 1_500, `the links were not used: ${received.join(", ")}`);
  },
};

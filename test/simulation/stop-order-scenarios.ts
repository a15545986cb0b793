/** Members with fixed addresses stop or leave gracefully, in random orders, and return with or without their disks. */
import assert from "node:assert/strict";
import type { Engine } from "../../src/engine/engine.ts";
import { EngineError } from "../../src/errors.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import type { FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { Scenarios } from "./scenario-tests.ts";

type Shape = readonly [voters: number, learners: number];
const SHAPES: readonly Shape[] = [
  [1, 0],
  [1, 1],
  [2, 0],
  [3, 0],
  [3, 1],
  [4, 0],
  [5, 0],
  [5, 1],
];
/** The longest time between two calls of close(): none, about a round trip, about a handover, and enough for each to finish. */
const GAPS_MS = [0, 3, 500, 8_000];
const WAIT_MS_MAX = 60_000;

class Run {
  readonly cluster: ObservedCluster;
  readonly random: SimRandom;
  readonly voters: readonly FaultyNode[];
  /** The members whose close({ leave: true }) has resolved. */
  readonly left = new Set<FaultyNode>();
  readonly #acknowledged: string[] = [];
  #writes = 0;

  constructor(seed: number, [voters, learners]: Shape, ifWiped: "fail" | "replace") {
    this.cluster = new ObservedCluster({ seed, nodes: voters + learners, joiners: learners, engine: { ifWiped } });
    this.random = new SimRandom(seed).split("orders");
    this.voters = this.cluster.initialMembers;
  }

  get running(): readonly FaultyNode[] {
    return this.cluster.nodes.filter(({ engine }) => engine !== undefined);
  }

  async until(failure: string, condition: () => boolean): Promise<void> {
    const { scheduler } = this.cluster;
    for (const deadline = scheduler.now + WAIT_MS_MAX; !condition(); await scheduler.advance(50))
      assert.ok(
        scheduler.now < deadline,
        `${failure}: ${this.running.map(({ name, engine }) => `${name} ${engine!.state.kind}`).join()}`,
      );
  }

  async wait<T>(call: Promise<T>): Promise<T> {
    let isSettled = false;
    void Promise.allSettled([call]).then(() => (isSettled = true));
    await this.until("a call never settles", () => isSettled);
    return call;
  }

  /** Resolves with whether the write was acknowledged. */
  write(engine: Engine): Promise<boolean> {
    const key = `k${this.#writes++}`;
    return engine.put(key, "", { timeoutMs: 3_000 }).then(
      () => this.#acknowledged.push(key) > 0,
      () => false,
    );
  }

  /** Starts the members, and checks that the cluster then works and has every acknowledged write. */
  async start(nodes: readonly FaultyNode[]): Promise<void> {
    for (const node of nodes) this.cluster.start(node);
    // A removal whose outcome was unknown may have committed.
    const members = (): readonly FaultyNode[] => this.running.filter(({ engine }) => engine!.state.kind !== "removed");
    const isUp = (): boolean => members().length > 0 && members().every(({ engine }) => engine!.health().ready);
    await this.until("the cluster does not resume", () => nodes.every(({ engine }) => engine !== undefined) && isUp());
    const engine = this.random.pick(members()).engine!;
    assert.ok(await this.wait(this.write(engine)), "the cluster does not resume writing");
    for (const key of this.#acknowledged) assert.ok(await this.wait(engine.get(key)), `acknowledged write ${key} is lost`);
    const listed = (await this.wait(engine.listMembers())).members.map(({ name }) => name);
    for (const { name } of this.left) assert.ok(!listed.includes(name), `${name} reported leaving, but is still a member`);
  }

  /** Closes the members in a random order, while writes are in flight. */
  async close(nodes: readonly FaultyNode[], maxGapMs: number, leaveRate = 0): Promise<void> {
    const closing: Promise<void>[] = [];
    for (const node of this.shuffle(nodes)) {
      void this.write(this.random.pick(this.running).engine!);
      closing.push(this.#closeOne(node, this.random.chance(leaveRate)));
      if (maxGapMs > 0) await this.cluster.scheduler.advance(this.random.between(0, maxGapMs));
    }
    await this.wait(Promise.all(closing));
    await this.until("a process does not exit", () => nodes.every(({ process }) => process === undefined));
  }

  async #closeOne(node: FaultyNode, leave: boolean): Promise<void> {
    try {
      await node.engine!.close({ leave });
      if (leave) this.left.add(node);
    } catch (error) {
      if (!leave || !EngineError.is(error, "UNAVAILABLE") || error.details.reason !== "notLeft") throw error;
    }
    this.cluster.scheduler.after(0, () => this.cluster.kill(node));
  }

  /** Returns random members other than one voter, which stays. Often that is all of them. */
  pickOthers(): readonly FaultyNode[] {
    const staying = this.random.pick(this.voters);
    return this.cluster.nodes.filter((node) => node !== staying && this.random.chance(0.85));
  }

  wipeSome(nodes: readonly FaultyNode[]): void {
    for (const node of nodes) if (this.random.chance(0.8)) this.cluster.wipe(node);
  }

  withoutLeft(nodes: readonly FaultyNode[]): readonly FaultyNode[] {
    return nodes.filter((node) => !this.left.has(node));
  }

  shuffle(nodes: readonly FaultyNode[]): readonly FaultyNode[] {
    const ranks = new Map(nodes.map((node) => [node, this.random.fraction()]));
    return nodes.toSorted((a, b) => ranks.get(a)! - ranks.get(b)!);
  }

  pickMajority(): readonly FaultyNode[] {
    return this.shuffle(this.voters).slice(0, (this.voters.length >> 1) + 1);
  }
}

/** Runs a scenario on every shape of cluster. Four consecutive seeds give each shape every gap. */
function onEveryShape(ifWiped: "fail" | "replace", scenario: (run: Run, maxGapMs: number) => Promise<void>): Scenarios[string] {
  return async (seed) => {
    for (const [at, shape] of SHAPES.entries()) {
      const run = new Run(seed * SHAPES.length + at, shape, ifWiped);
      const maxGapMs = GAPS_MS[(seed + at) % GAPS_MS.length]!;
      try {
        await run.start(run.cluster.nodes);
        await scenario(run, maxGapMs);
      } catch (error) {
        throw new Error(`${shape.join(" voters and ")} learners, gaps of ${maxGapMs} ms: ${String(error)}`, { cause: error });
      }
    }
  };
}

export const SCENARIOS: Scenarios = {
  "members that stop may return empty while one voter stays, and a minority acknowledges no write": onEveryShape(
    "replace",
    async (run, maxGapMs) => {
      const stopped = run.pickOthers();
      await run.close(stopped, maxGapMs);
      if (2 * run.running.length < run.voters.length)
        assert.ok(!(await run.wait(run.write(run.running[0]!.engine!))), "a minority has acknowledged a write");
      run.wipeSome(stopped);
      await run.start(stopped);
      const hasVote = (node: FaultyNode): boolean => run.cluster.inspect(node)?.raft?.isVoter() === true;
      await run.until("a voter does not get its vote back", () => run.voters.every(hasVote));
    },
  ),

  "members that stop or leave may return empty while one voter stays": onEveryShape("replace", async (run, maxGapMs) => {
    const closed = run.pickOthers();
    await run.close(closed, maxGapMs, 0.5);
    run.wipeSome(run.withoutLeft(closed));
    await run.start(run.withoutLeft(closed));
  }),

  "all members stop or leave, and those that have not left resume": onEveryShape("replace", async (run, maxGapMs) => {
    await run.close(run.cluster.nodes, maxGapMs, run.random.pick([0, 0.5, 1]));
    assert.ok(run.left.size < run.cluster.nodes.length, "the last member reported leaving");
    await run.start(run.withoutLeft(run.cluster.nodes));
  }),

  "any majority resumes after replaceable members have all stopped together": onEveryShape("replace", async (run, maxGapMs) => {
    // All of them stop within three heartbeats.
    await run.close(run.cluster.nodes, Math.min(maxGapMs, 280 / (run.cluster.nodes.length - 1)));
    await run.start(run.pickMajority());
  }),

  "any majority resumes after members that need their disks have all stopped": onEveryShape("fail", async (run, maxGapMs) => {
    await run.close(run.cluster.nodes, maxGapMs);
    await run.start(run.pickMajority());
  }),
};

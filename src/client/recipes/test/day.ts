/**
 * Simulates a day with five replicas in virtual time. Up to three overlapping faults are followed
 * by a quiet period, by the end of which everything must work again. The seed determines the whole
 * run.
 */
import { SimCluster, type SimNode } from "../../../testing/simulated/sim-cluster.ts";
import { WALL_EPOCH_MS } from "../../../testing/simulated/sim-process.ts";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import type { KeyValue } from "../../kv.ts";
import { DayLedger, type DayPromise } from "./day-ledger.ts";
import { DAY_TICK_MS, DAY_VIEWED, DayReplica } from "./day-replica.ts";

export const DAY_FAULTS = ["kill", "power cut", "partition", "pause", "suspension", "clock step"] as const;
const FAULT_MS_MAX = 25_000;
const STEP_MS_MAX = 25_000;
const CALM_MS = 35_000;
const SAMPLE_MS = 1_000;
/** With the default timing, heartbeats would dominate the run time. */
const TIMING = { heartbeatMs: 500, electionTimeoutMs: 1_500 };
/** Avoids replaying hours of log at each restart. History still covers the last quiet period. */
const SHORT_MEMORY = { snapshotLogBytesMin: 64 << 10, historyMs: 300_000, historyRevisionsMin: 100 };
const WORKS = ["writes under lock", "writes under election", "writes under singleton", "occurrences started"];

export type DayResult = Pick<DayLedger, "broken" | "counts">;

interface DayOptions {
  readonly seed: number;
  readonly hours: number;
  /** Only a violation of this guarantee stops the run, because a mutant often violates others first. */
  readonly sought?: DayPromise;
}

/** Runs until the time is up or a guarantee is violated. */
export async function simulate({ seed, hours, sought }: DayOptions): Promise<DayResult> {
  return new Day(seed).run(hours * 3_600_000, sought);
}

const textOf = (kvs: Iterable<KeyValue>): string => Array.from(kvs, (kv) => `${kv.key}=${kv.text()}@${kv.modRevision}`).join(" ");

class Day {
  readonly #cluster: SimCluster;
  readonly #random: SimRandom;
  readonly #ledger = new DayLedger();
  readonly #replicas = new Map<SimNode, DayReplica>();
  /** What the views showed at each revision since the last quiet period. */
  readonly #shown = new Map<number, Set<string>>();
  /** Faults come in shuffled rounds so that even a short run includes every kind. */
  #faults: (typeof DAY_FAULTS)[number][] = [];
  #uncheckedTickMs = DAY_TICK_MS;

  constructor(seed: number) {
    this.#cluster = new SimCluster({ seed, nodes: 5, clockDrift: 0.02, engine: TIMING, node: SHORT_MEMORY });
    this.#random = this.#cluster.random.split("day");
    this.#cluster.onOpened = (node, engine) => {
      const owner = `${node.name}/${node.boot}`;
      const parts = { engine, owner, process: node.process!, random: this.#random.split(owner), ledger: this.#ledger };
      this.#replicas.set(node, new DayReplica(parts));
    };
  }

  async run(durationMs: number, sought: DayPromise | undefined): Promise<DayResult> {
    const { nodes, scheduler } = this.#cluster;
    for (const node of nodes) this.#cluster.start(node);
    await this.#calm();
    while (scheduler.now < durationMs && !this.#ledger.broken.some(({ promise }) => promise === (sought ?? promise))) {
      const mends: (() => void)[] = [];
      for (const node of this.#random.shuffle(nodes).slice(0, 1 + this.#random.below(3))) {
        mends.push(this.#break(node));
        await this.#pass(this.#random.below(FAULT_MS_MAX));
        // Half of the faults strike in the few milliseconds in which an occurrence is claimed.
        if (this.#random.chance(0.5)) await this.#pass(DAY_TICK_MS - (scheduler.now % DAY_TICK_MS) + this.#random.between(0, 10));
      }
      for (const mend of mends) mend();
      await this.#calm();
    }
    for (const node of nodes) this.#cluster.kill(node);
    return this.#ledger;
  }

  /** Injects the next fault and returns a function that heals it. */
  #break(node: SimNode): () => void {
    const cluster = this.#cluster;
    if (this.#faults.length === 0) this.#faults = this.#random.shuffle(DAY_FAULTS);
    const fault = this.#faults.pop()!;
    this.#ledger.count(fault);
    switch (fault) {
      case "kill":
      case "power cut":
        cluster[fault === "kill" ? "kill" : "crash"](node);
        return () => cluster.start(node);
      case "partition": {
        const names = this.#random.shuffle(cluster.nodes.map(({ name }) => name));
        cluster.network.partition(names, [names.slice(0, 2), names.slice(2)]);
        return () => cluster.network.heal();
      }
      case "pause":
      case "suspension":
        cluster[fault === "pause" ? "pause" : "suspend"](node);
        return () => {
          this.#replicas.get(node)!.wokeAt = cluster.scheduler.now;
          cluster[fault === "pause" ? "resume" : "wake"](node, this.#random);
        };
      case "clock step":
        for (const { machine } of cluster.nodes) machine.wallOffsetMs = this.#random.between(-STEP_MS_MAX, STEP_MS_MAX);
        return () => {
          for (const { machine } of cluster.nodes) machine.wallOffsetMs = 0;
        };
    }
  }

  async #pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= SAMPLE_MS) {
      for (const { view } of this.#replicas.values())
        if (view !== undefined)
          this.#shown.set(view.revision, (this.#shown.get(view.revision) ?? new Set<string>()).add(textOf(view)));
      await this.#cluster.scheduler.advance(Math.min(left, SAMPLE_MS));
    }
  }

  async #calm(): Promise<void> {
    const ledger = this.#ledger;
    const before = { ...ledger.counts };
    await this.#pass(CALM_MS);
    const when = `at ${Math.round(this.#cluster.scheduler.now)} ms`;
    for (const work of WORKS) ledger.check(ledger.counts[work] !== before[work], "progress", `no ${work} ${when}`);
    for (; this.#uncheckedTickMs < this.#cluster.scheduler.now - DAY_TICK_MS; this.#uncheckedTickMs += DAY_TICK_MS)
      ledger.checkTold(WALL_EPOCH_MS + this.#uncheckedTickMs);
    let isDone = false;
    const checked = Promise.all([this.#checkPresence(when), this.#checkViews()]).finally(() => (isDone = true));
    await Promise.all([checked, this.#cluster.scheduler.run(() => isDone)]);
  }

  async #checkPresence(when: string): Promise<void> {
    for (const [{ name, engine }, { owner, view }] of this.#replicas) {
      const kv = await engine!.get(`seen/replicas/${name}`);
      this.#ledger.check(kv?.text() === owner, "presence", `${owner} is absent ${when}`);
      const { kvs } = await engine!.range(DAY_VIEWED);
      const caughtUp = view!.at(Math.max(...kvs.map(({ modRevision }) => modRevision)));
      await caughtUp.catch(() => this.#ledger.check(false, "view", `the view of ${owner} did not catch up ${when}`));
    }
  }

  async #checkViews(): Promise<void> {
    for (const [revision, texts] of this.#shown) {
      const stored = textOf((await this.#cluster.nodes[0]!.engine!.range(DAY_VIEWED, { revision })).kvs);
      for (const text of texts) this.#ledger.check(text === stored, "view", `revision ${revision} is ${stored}, not ${text}`);
      this.#ledger.count("view revisions compared");
    }
    this.#shown.clear();
  }
}

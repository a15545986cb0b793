/**
 * Simulates a day with five replicas in virtual time. Up to three overlapping faults are followed
 * by a quiet period, by the end of which everything must work again. The seed determines the whole
 * run.
 */
import { HEALTHY_LINK } from "../../testing/simulated/sim-network.ts";
import { WALL_EPOCH_MS } from "../../testing/simulated/sim-process.ts";
import type { SimRandom } from "../../testing/simulated/sim-random.ts";
import type { KeyValue } from "../../client/kv.ts";
import { SoakBursts } from "../queues/test/soak-bursts.ts";
import { BURST_GUARANTEES, COORDINATION_GUARANTEES, SoakChecker, TENANT_GUARANTEES, type SoakGuarantee } from "./soak-checker.ts";
import { SoakCoordination } from "./soak-coordination.ts";
import { SoakQueue } from "../queues/test/soak-queue.ts";
import { SoakRateLimiter } from "../rate-limits/test/soak-rate-limiter.ts";
import { SOAK_SCHEDULE_INTERVAL_MS, SOAK_VIEW_RANGE, SoakReplica } from "./soak-replica.ts";
import { SoakTenants } from "../queues/test/soak-tenants.ts";
import { FaultyCluster, type FaultyNode } from "../../testing/test/faulty-cluster.ts";

export const SOAK_FAULTS = ["kill", "power cut", "partition", "pause", "suspension", "clock step"] as const;
const FAULT_MS_MAX = 25_000;
/** Longer than a call's timeout. */
const DROP_RESPONSES_MS = 7_000;
const DROP_RESPONSES_ROUNDS = 3;
const STEP_MS_MAX = 25_000;
const QUIET_MS = 35_000;
const SAMPLE_MS = 1_000;
/** With the default timing, heartbeats would dominate the run time. */
const TIMING = { heartbeatMs: 500, electionTimeoutMs: 1_500 };
/** Avoids replaying hours of log at each restart. History still covers the last quiet period. */
const SHORT_RETENTION = { minSnapshotLogBytes: 64 << 10, historyMs: 300_000, minHistoryRevisions: 100 };
const PROGRESS_COUNTERS = ["writes under lock", "writes under election", "writes under singleton", "occurrences started"];

export type SoakResult = Pick<SoakChecker, "violations" | "counts">;

interface SoakOptions {
  readonly seed: number;
  readonly hours: number;
  /** Only a violation of this guarantee stops the run, because a mutant often violates others first. */
  readonly stopOn?: SoakGuarantee;
}

/** Runs until the time is up or a guarantee is violated. */
export async function simulate({ seed, hours, stopOn }: SoakOptions): Promise<SoakResult> {
  return new SoakSimulation(seed, workloadsFor(stopOn)).run(hours * 3_600_000, stopOn);
}

interface Workloads {
  /** Plain locks, elections, jobs, presence, views and a queue with limits. */
  readonly basic: boolean;
  readonly bursts: boolean;
  readonly tenants: boolean;
  readonly coordination: boolean;
}

/** A run that looks for one violation omits the workloads that cannot cause it, which halves its cost. */
function workloadsFor(stopOn: SoakGuarantee | undefined): Workloads {
  const isCoordination = COORDINATION_GUARANTEES.some((guarantee) => guarantee === stopOn);
  const isBurst = BURST_GUARANTEES.some((guarantee) => guarantee === stopOn);
  const isTenant = TENANT_GUARANTEES.some((guarantee) => guarantee === stopOn);
  return {
    basic: !isCoordination && !isBurst && !isTenant,
    tenants: isTenant || stopOn === undefined,
    bursts: isBurst || stopOn === undefined,
    coordination: isCoordination || stopOn === undefined,
  };
}

const textOf = (kvs: Iterable<KeyValue>): string => Array.from(kvs, (kv) => `${kv.key}=${kv.text()}@${kv.modRevision}`).join(" ");

class SoakSimulation {
  readonly #cluster: FaultyCluster;
  readonly #random: SimRandom;
  readonly #workloads: Workloads;
  readonly #checker = new SoakChecker();
  readonly #queue = new SoakQueue(this.#checker);
  readonly #bursts = new SoakBursts(this.#checker);
  readonly #tenants = new SoakTenants(this.#checker);
  readonly #limiter = new SoakRateLimiter(this.#checker);
  readonly #coordination = new SoakCoordination(this.#checker);
  readonly #replicas = new Map<FaultyNode, SoakReplica>();
  /** What the views showed at each revision since the last quiet period. */
  readonly #viewContents = new Map<number, Set<string>>();
  /** Faults come in shuffled rounds so that even a short run includes every kind. */
  #faults: (typeof SOAK_FAULTS)[number][] = [];
  #uncheckedOccurrenceMs = SOAK_SCHEDULE_INTERVAL_MS;

  constructor(seed: number, workloads: Workloads) {
    this.#workloads = workloads;
    this.#cluster = new FaultyCluster({ seed, nodes: 5, clockDrift: 0.02, engine: TIMING, node: SHORT_RETENTION });
    this.#random = this.#cluster.random.split("day");
    this.#cluster.onOpened = (node, engine) => {
      const owner = `${node.name}/${node.boot}`;
      const dependencies = { engine, owner, process: node.process!, random: this.#random.split(owner), checker: this.#checker };
      if (workloads.coordination)
        this.#coordination.start({ ...dependencies, random: this.#random.split(`coordination/${owner}`) });
      if (workloads.bursts) this.#bursts.start({ ...dependencies, random: this.#random.split(`bursts/${owner}`) });
      if (workloads.tenants) this.#tenants.start({ ...dependencies, random: this.#random.split(`tenants/${owner}`) });
      if (!workloads.basic) return;
      this.#limiter.start({ ...dependencies, random: this.#random.split(`limiter/${owner}`) });
      const replica = new SoakReplica(dependencies);
      this.#replicas.set(node, replica);
      this.#queue.start({ ...dependencies, random: this.#random.split(`queue/${owner}`) }, () => replica.isAwake());
    };
  }

  async run(durationMs: number, stopOn: SoakGuarantee | undefined): Promise<SoakResult> {
    const { nodes, scheduler } = this.#cluster;
    for (const node of nodes) this.#cluster.start(node);
    await this.#runQuietPeriod();
    let round = 0;
    while (scheduler.now < durationMs && !this.#checker.violations.some(({ guarantee }) => guarantee === (stopOn ?? guarantee))) {
      if (this.#workloads.bursts && round++ % DROP_RESPONSES_ROUNDS === 0) await this.#dropResponses();
      const repairs: (() => void)[] = [];
      for (const node of this.#random.shuffle(nodes).slice(0, 1 + this.#random.below(3))) {
        repairs.push(this.#injectFault(node));
        await this.#advance(this.#random.below(FAULT_MS_MAX));
        // Half of the faults strike in the few milliseconds in which an occurrence is claimed.
        if (this.#random.chance(0.5))
          await this.#advance(
            SOAK_SCHEDULE_INTERVAL_MS - (scheduler.now % SOAK_SCHEDULE_INTERVAL_MS) + this.#random.between(0, 10),
          );
      }
      for (const repair of repairs) repair();
      await this.#runQuietPeriod();
    }
    for (const node of nodes) this.#cluster.kill(node);
    return this.#checker;
  }

  /** Cuts the links to a busy worker in one direction, so that its ackAndClaim commands are applied, but time out. */
  async #dropResponses(): Promise<void> {
    const { nodes, network, scheduler } = this.#cluster;
    const bursts = this.#bursts;
    const deadline = scheduler.now + FAULT_MS_MAX;
    bursts.lastWorker = undefined;
    bursts.isFlooding = true;
    await scheduler.run(() => bursts.lastWorker !== undefined || scheduler.now > deadline);
    bursts.isFlooding = false;
    const victim = nodes.find(({ process }) => process === bursts.lastWorker);
    if (victim === undefined) return;
    this.#checker.count("responses dropped");
    for (const { name } of nodes)
      if (name !== victim.name) network.setLinkFaults(name, victim.name, { ...HEALTHY_LINK, cut: true });
    await this.#advance(DROP_RESPONSES_MS);
    network.heal();
    // The other faults could hide a job that is stuck, by ending its worker.
    await this.#runQuietPeriod();
  }

  /** Injects the next fault and returns a function that heals it. */
  #injectFault(node: FaultyNode): () => void {
    const cluster = this.#cluster;
    if (this.#faults.length === 0) this.#faults = this.#random.shuffle(SOAK_FAULTS);
    const fault = this.#faults.pop()!;
    this.#checker.count(fault);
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
          const replica = this.#replicas.get(node);
          if (replica !== undefined) replica.wokeAt = cluster.scheduler.now;
          cluster[fault === "pause" ? "resume" : "wake"](node, this.#random);
        };
      case "clock step":
        for (const { machine } of cluster.nodes) machine.wallOffsetMs = this.#random.between(-STEP_MS_MAX, STEP_MS_MAX);
        return () => {
          for (const { machine } of cluster.nodes) machine.wallOffsetMs = 0;
        };
    }
  }

  async #advance(ms: number): Promise<void> {
    for (let remainingMs = ms; remainingMs > 0; remainingMs -= SAMPLE_MS) {
      for (const { view } of this.#replicas.values())
        if (view !== undefined)
          this.#viewContents.set(view.revision, (this.#viewContents.get(view.revision) ?? new Set<string>()).add(textOf(view)));
      await this.#cluster.scheduler.advance(Math.min(remainingMs, SAMPLE_MS));
    }
  }

  async #runQuietPeriod(): Promise<void> {
    const checker = this.#checker;
    const before = { ...checker.counts };
    await this.#advance(QUIET_MS);
    const when = `at ${Math.round(this.#cluster.scheduler.now)} ms`;
    if (this.#workloads.coordination) this.#coordination.check(when);
    const engine = this.#cluster.nodes[0]!.engine!;
    if (this.#workloads.bursts) await this.#runUntil(this.#bursts.check(engine, this.#cluster.scheduler.now));
    if (this.#workloads.tenants) await this.#runUntil(this.#tenants.check(engine, when));
    if (!this.#workloads.basic) return;
    for (const counter of PROGRESS_COUNTERS)
      checker.check(checker.counts[counter] !== before[counter], "progress", `no ${counter} ${when}`);
    for (
      ;
      this.#uncheckedOccurrenceMs < this.#cluster.scheduler.now - SOAK_SCHEDULE_INTERVAL_MS;
      this.#uncheckedOccurrenceMs += SOAK_SCHEDULE_INTERVAL_MS
    )
      checker.checkReported(WALL_EPOCH_MS + this.#uncheckedOccurrenceMs);
    this.#limiter.check(when);
    const queueChecked = this.#queue.check(engine, when);
    await this.#runUntil(Promise.all([this.#checkPresence(when), this.#checkViews(), queueChecked]));
  }

  async #runUntil(checks: Promise<unknown>): Promise<void> {
    let isDone = false;
    const checked = checks.finally(() => (isDone = true));
    await Promise.all([checked, this.#cluster.scheduler.run(() => isDone)]);
  }

  async #checkPresence(when: string): Promise<void> {
    for (const [{ name, engine }, { owner, view }] of this.#replicas) {
      const kv = await engine!.get(`seen/replicas/${name}`);
      this.#checker.check(kv?.text() === owner, "presence", `${owner} is absent ${when}`);
      const { kvs } = await engine!.range(SOAK_VIEW_RANGE);
      const caughtUp = view!.waitForRevision(Math.max(...kvs.map(({ modRevision }) => modRevision)));
      await caughtUp.catch(() => this.#checker.check(false, "view", `the view of ${owner} did not catch up ${when}`));
    }
  }

  async #checkViews(): Promise<void> {
    for (const [revision, texts] of this.#viewContents) {
      const stored = textOf((await this.#cluster.nodes[0]!.engine!.range(SOAK_VIEW_RANGE, { revision })).kvs);
      for (const text of texts) this.#checker.check(text === stored, "view", `revision ${revision} is ${stored}, not ${text}`);
      this.#checker.count("view revisions compared");
    }
    this.#viewContents.clear();
  }
}

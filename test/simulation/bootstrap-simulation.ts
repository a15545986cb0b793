/**
 * Runs one seed of a cluster bootstrap under heavy faults, which start before the first member
 * opens and can continue after all have joined. Members lose power, lose their disks and return
 * with new ones, or are stopped, partitioned or slow. Any number of disks may be lost before they
 * hold a bootstrap record, but only a minority of those that hold the same one.
 *
 * Once the faults end, all members must serve, except those that lost a disk with the bootstrap
 * record, which must have been rejected. Invariants are checked throughout
 * (invariants/single-bootstrap.ts).
 */
import type { Identity } from "../../src/node/context/node-context.ts";
import type { LoadedSnapshotFile } from "../../src/snapshot-file/snapshot-reader.ts";
import { EngineError } from "../../src/errors.ts";
import { type DataModel, CheckFailure } from "./checkers/history.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { HEALTHY_DISK } from "../../src/testing/simulated/sim-disk.ts";
import { HEALTHY_LINK } from "../../src/testing/simulated/sim-network.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { LivenessFailure } from "./simulation.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

/** A backup and the model of the cluster that it was taken from. */
export interface BackupWithModel {
  readonly backup: LoadedSnapshotFile;
  readonly model: DataModel;
}

export interface BootstrapSimulationOptions {
  readonly seed: number;
  /** Number of nodes. Default: 3 or 5, depending on the seed. */
  readonly nodes?: number;
  /** A backup for the members to start from. */
  readonly restored?: BackupWithModel;
  /**
   * Injects only two faults: the coordinator loses power after starting its log but before its disk
   * records the log as final, and at the same moment another member loses its disk.
   */
  readonly crashesCoordinator?: boolean;
  readonly trace?: (text: string) => void;
}

export interface BootstrapSimulationResult {
  readonly traceHash: number;
  /** Number of disks lost. */
  readonly wipes: number;
  /** Number of lost disks that already held a bootstrap record. */
  readonly bootstrapsLost: number;
  /** Number of members that end up rejected. */
  readonly rejected: number;
  /** Number of distinct bootstraps that reached a disk. One of them is in effect. */
  readonly rounds: number;
}

export type SimulateBootstrap = (options: BootstrapSimulationOptions) => Promise<BootstrapSimulationResult>;

const ELECTION_TIMEOUT_MS = 300;
const FAULTS_MS_MIN = 300;
const FAULTS_MS_MAX = 3_000;
const STEP_MS = 20;
const HEAL_MS = 60_000;
/** How often failed members are restarted. */
const FAILURE_POLL_MS = 300;

/** Runs one seed. Rejects with CheckFailure, LivenessFailure, or whatever the code under test throws. */
export const simulate: SimulateBootstrap = (options) => new BootstrapSimulation(options).run();

class BootstrapSimulation {
  readonly cluster: ObservedCluster;
  readonly #random: SimRandom;
  readonly #faultEveryMs: number;
  readonly #faultsMs: number;
  /** Probability of a fault at each step of a member's bootstrap. */
  readonly #stepFaultRate: number;
  #crashesCoordinator: boolean;
  /** For each bootstrap, the members that lost a disk holding it. */
  readonly #lost = new Map<string, Set<string>>();
  #wipes = 0;
  #bootstrapsLost = 0;
  #isHealed = false;
  readonly #restored: BackupWithModel | undefined;

  constructor({ seed, nodes, restored, crashesCoordinator = false, trace }: BootstrapSimulationOptions) {
    const random = new FaultyCluster({ seed, nodes: 0 }).random.split("founding");
    this.cluster = new ObservedCluster({
      seed,
      nodes: nodes ?? random.pick([3, 3, 5]),
      clockDrift: 0.01,
      segmentBytes: 8 << 10,
      engine: { electionTimeoutMs: ELECTION_TIMEOUT_MS, heartbeatMs: ELECTION_TIMEOUT_MS / 10 },
      ...(restored === undefined ? {} : { restored: restored.backup }),
    });
    const { scheduler, observer } = this.cluster;
    observer.onFirstWrite = (name, step) => this.#injectAtStep(name, step);
    scheduler.onTrace = trace;
    for (let revision = 2; restored !== undefined && revision <= restored.backup.description.revision; revision++)
      observer.model.apply(restored.model.change(revision)!);
    this.#random = random;
    this.#crashesCoordinator = crashesCoordinator;
    this.#restored = restored;
    if (restored !== undefined) this.cluster.onOpened = (node) => this.#checkLoadedSnapshotFile(node, restored);
    this.#faultEveryMs = random.pick([20, 60, 200]);
    this.#faultsMs = random.between(FAULTS_MS_MIN, FAULTS_MS_MAX);
    this.#stepFaultRate = crashesCoordinator ? 0 : random.pick([0, 0.1, 0.3]);
    const checkInvariants = scheduler.afterEvent;
    scheduler.afterEvent = () => {
      checkInvariants?.();
      this.#throwUnexpected();
    };
  }

  async run(): Promise<BootstrapSimulationResult> {
    const { scheduler, nodes, network } = this.cluster;
    for (const node of nodes) scheduler.after(this.#random.below(200), () => this.cluster.start(node));
    if (!this.#crashesCoordinator) this.#scheduleNextFault();
    this.#restartFailedNodes();
    await scheduler.advance(this.#faultsMs);
    this.#isHealed = true;
    network.heal();
    for (const node of nodes) {
      node.disk.speed = HEALTHY_DISK;
      node.disk.release();
      if (node.process?.isPaused === true) this.cluster.resume(node);
      this.cluster.start(node);
    }
    await this.#waitUntil("all eligible members are ready", () => this.#isBootstrapped());
    for (const node of nodes) {
      if (!this.#isRejected(node)) await this.#put(node);
    }
    for (const node of nodes) {
      if (this.#restored !== undefined && !this.#isRejected(node)) await this.#checkRestored(node, this.#restored);
    }
    return {
      traceHash: scheduler.traceHash,
      wipes: this.#wipes,
      bootstrapsLost: this.#bootstrapsLost,
      rejected: nodes.filter((node) => this.#isRejected(node)).length,
      rounds: this.cluster.observer.clusters.size,
    };
  }

  #scheduleNextFault(): void {
    this.cluster.scheduler.after(-Math.log(1 - this.#random.fraction()) * this.#faultEveryMs, () => {
      if (this.#isHealed) return;
      this.#injectRandomFault();
      this.#scheduleNextFault();
    });
  }

  #scheduleRecovery(maxMs: number, run: () => void): void {
    this.cluster.scheduler.after(this.#random.fraction() * maxMs, () => {
      if (!this.#isHealed) run();
    });
  }

  /**
   * Injects a fault into a member, and sometimes a second one, soon after its disk completes a
   * bootstrap step.
   */
  #injectAtStep(name: string, step: "identity" | "log"): void {
    const { cluster } = this;
    const random = this.#random;
    if (this.#crashesCoordinator && step === "log") {
      this.#crashesCoordinator = false;
      // Use a separate event, because the current one belongs to the member.
      cluster.scheduler.after(0, () => {
        const other = random.pick(cluster.nodes.filter((node) => node.name !== name));
        this.#inject(cluster.node(name), "crash");
        this.#inject(other, "wipe");
      });
      return;
    }
    // The window between the log and the record that makes it final is very short, so double the
    // probability.
    if (this.#isHealed || !random.chance(step === "log" ? 2 * this.#stepFaultRate : this.#stepFaultRate)) return;
    const node = cluster.node(name);
    cluster.scheduler.after(random.fraction() * random.pick([0.3, 3]), () => {
      if (this.#isHealed) return;
      this.#inject(node, random.pick(["crash", "crash", "kill", "wipe", "pause", "hang"]));
      if (random.chance(0.5)) this.#inject(random.pick(cluster.nodes), random.pick(["wipe", "wipe", "crash", "pause"]));
    });
  }

  #injectRandomFault(): void {
    this.#inject(
      this.#random.pick(this.cluster.nodes),
      this.#random.pick(["crash", "wipe", "wipe", "kill", "pause", "slow", "hang", "cut", "cut", "reset", "lossy"]),
    );
  }

  #inject(node: FaultyNode, kind: "crash" | "wipe" | "kill" | "pause" | "slow" | "hang" | "cut" | "reset" | "lossy"): void {
    const { cluster } = this;
    const random = this.#random;
    const other = random.pick(cluster.nodes);
    cluster.scheduler.note(`fault ${kind} ${node.name}`);
    switch (kind) {
      case "crash":
        cluster.crash(node);
        return this.#scheduleRecovery(200, () => cluster.start(node));
      case "kill":
        cluster.kill(node);
        return this.#scheduleRecovery(100, () => cluster.start(node));
      case "wipe":
        cluster.crash(node);
        if (this.#mayLose(node)) this.#wipe(node);
        return this.#scheduleRecovery(200, () => cluster.start(node));
      case "pause":
        cluster.pause(node);
        return this.#scheduleRecovery(200, () => cluster.resume(node, random));
      case "slow":
        node.disk.speed = { minMs: 1, maxMs: random.pick([10, 100]) };
        return this.#scheduleRecovery(500, () => (node.disk.speed = HEALTHY_DISK));
      case "hang":
        node.disk.hang();
        return this.#scheduleRecovery(300, () => node.disk.release());
      case "cut":
        if (node === other) return;
        cluster.network.setLinkFaults(node.name, other.name, { ...HEALTHY_LINK, cut: true });
        if (random.chance(0.5)) cluster.network.setLinkFaults(other.name, node.name, { ...HEALTHY_LINK, cut: true });
        return this.#scheduleRecovery(300, () => {
          cluster.network.setLinkFaults(node.name, other.name, undefined);
          cluster.network.setLinkFaults(other.name, node.name, undefined);
        });
      case "reset":
        return cluster.network.reset(node.name, other.name);
      case "lossy":
        cluster.network.setFaults({
          ...HEALTHY_LINK,
          lossRate: 0.1,
          duplicateRate: 0.2,
          reorderRate: 0.3,
          reorderMs: 60,
          delayMaxMs: 5,
        });
        return this.#scheduleRecovery(500, () => cluster.network.setFaults(HEALTHY_LINK));
    }
  }

  /**
   * Restarts failed members, as an operator would. A member that could not open, for example
   * because its restore was interrupted, first gets a new disk.
   */
  #restartFailedNodes(): void {
    for (const node of this.cluster.nodes) {
      if (node.process === undefined || (node.openError === undefined && node.engine?.state.kind !== "failed")) continue;
      if (this.#isRejected(node) && this.#isHealed) continue;
      this.cluster.crash(node);
      if (node.openError !== undefined) this.#wipe(node);
      this.cluster.start(node);
    }
    this.cluster.scheduler.after(FAILURE_POLL_MS, () => this.#restartFailedNodes());
  }

  #wipe(node: FaultyNode): void {
    this.#wipes++;
    this.cluster.wipe(node);
  }

  /**
   * Returns whether the node's disk may be lost, and if so counts it as lost. Only a minority of
   * the disks with the same bootstrap record may be lost. The node must be down.
   */
  #mayLose(node: FaultyNode): boolean {
    const { initialBase } = this.cluster.identity(node) ?? {};
    if (initialBase === undefined) return true;
    const { members } = initialBase.configuration;
    const name = members.map(({ incarnation }) => incarnation).join(" ");
    const lost = new Set([...(this.#lost.get(name) ?? []), node.name]);
    if (lost.size > Math.floor((members.length - 1) / 2)) return false;
    this.#lost.set(name, lost);
    this.#bootstrapsLost++;
    return true;
  }

  #identities(): readonly Identity[] {
    return this.cluster.nodes.flatMap((node) => this.cluster.identity(node) ?? []);
  }

  /** Returns whether the active members know this member by a different disk than its current one. */
  #isRejected(node: FaultyNode): boolean {
    const identity = this.cluster.identity(node);
    return this.#identities().some(
      ({ phase, initialBase }) =>
        phase === "active" &&
        initialBase!.configuration.members.some(
          ({ name, incarnation }) => name === node.name && incarnation !== identity?.incarnation,
        ),
    );
  }

  #isBootstrapped(): boolean {
    return (
      this.#identities().some(({ phase }) => phase === "active") &&
      this.cluster.nodes.every((node) => {
        const state = node.engine?.state;
        if (!this.#isRejected(node)) return state?.kind === "ready";
        return state?.kind === "failed" && state.error.code === "INCOMPATIBLE";
      })
    );
  }

  #throwUnexpected(): void {
    for (const node of this.cluster.nodes) {
      const state = node.engine?.state;
      if (state?.kind === "failed" && state.error.code !== "INCOMPATIBLE") throw state.error;
      if (state?.kind === "failed" && this.#isHealed && !this.#isRejected(node))
        throw new CheckFailure("founding", `${node.name}: ${state.error.message}`);
      if (state?.kind === "ready" && this.#isRejected(node))
        throw new CheckFailure("founding", `${node.name} is serving although it lost its disk`);
      const error = node.openError;
      const isUnfinished = EngineError.is(error, "CORRUPT") && error.message.includes("a restore that is unfinished");
      if (error !== undefined && !isUnfinished) throw error;
    }
  }

  async #put(node: FaultyNode): Promise<void> {
    await this.#settle(`${node.name} accepts a write`, node.engine!.put(`from/${node.name}`, node.name));
  }

  /**
   * Checks a member that is open but not bootstrapped yet. It must have the backup's state, with
   * every lease reset to its full TTL.
   */
  #checkLoadedSnapshotFile(node: FaultyNode, { backup }: BackupWithModel): void {
    const { raft, machine } = this.cluster.inspect(node) ?? {};
    if (machine === undefined || raft !== undefined) return;
    const { index, clockMs, revision } = backup.description;
    const { count, ttlMs, dueMs } = machine.leaseColumns();
    const renewedAt = Array.from({ length: count }, (_, i) => (dueMs[i] ?? 0) - (ttlMs[i] ?? 0));
    if (machine.appliedIndex !== index || machine.revision !== revision || machine.clockMs !== clockMs)
      throw new CheckFailure("restored", `${node.name} starts at index ${machine.appliedIndex} and revision ${machine.revision}`);
    if (count !== backup.kv.leaseColumns().count || renewedAt.some((since) => since !== clockMs))
      throw new CheckFailure(
        "restored",
        `${node.name} starts with ${count} leases renewed at ${renewedAt.join(", ")}, expected ${clockMs}`,
      );
  }

  /** Compares the member's data at the backup's revision with the model of the source cluster. */
  async #checkRestored(node: FaultyNode, { backup, model }: BackupWithModel): Promise<void> {
    const { revision } = backup.description;
    const { kvs } = await this.#settle(`${node.name} serves a read`, node.engine!.range({ all: true }, { revision }));
    const actual = kvs.map((kv) =>
      [Buffer.from(kv.key).toString(), kv.text(), kv.createRevision, kv.modRevision, kv.version].join(" "),
    );
    const expected = model
      .range("", revision)
      .map(({ key, value, createRevision, modRevision, version }) =>
        [key, value, createRevision, modRevision, version].join(" "),
      );
    if (actual.join("\n") !== expected.join("\n"))
      throw new CheckFailure(
        "restored",
        `${node.name} has\n${actual.join("\n")}\nat revision ${revision}, but the backup has\n${expected.join("\n")}`,
      );
  }

  async #settle<T>(description: string, promise: Promise<T>): Promise<T> {
    let value: { readonly result: T } | undefined;
    let failure: Error | undefined;
    promise.then(
      (result) => (value = { result }),
      (error: Error) => (failure = error),
    );
    await this.#waitUntil(description, () => {
      if (failure !== undefined) throw failure;
      return value !== undefined;
    });
    return value!.result;
  }

  async #waitUntil(description: string, condition: () => boolean): Promise<void> {
    const { scheduler, nodes } = this.cluster;
    const deadline = scheduler.now + HEAL_MS;
    while (!condition()) {
      if (scheduler.now > deadline) {
        const states = nodes.map((node) => {
          const { phase, clusterId, initialBase, incarnation } = this.cluster.identity(node) ?? {};
          const disks = initialBase?.configuration.members.map((member) => `${member.name}:${member.incarnation}`).join(" ");
          return (
            `${node.name}: ${JSON.stringify(node.engine?.state)}, ` +
            `${phase} as ${incarnation}, cluster ${clusterId} of ${disks}`
          );
        });
        throw new LivenessFailure(`timed out after ${HEAL_MS} ms waiting until ${description}\n  ${states.join("\n  ")}`);
      }
      await scheduler.advance(STEP_MS);
    }
  }
}

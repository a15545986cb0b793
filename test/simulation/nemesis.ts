/**
 * The nemesis: injects faults into a cluster according to its plan. Faults start at random times
 * and end after a while. Permanent ones, such as a wiped disk or a corrupted file, hit only a
 * minority of members, because no consensus protocol survives more.
 */
import type { Engine } from "../../src/engine/engine.ts";
import { EngineError } from "../../src/errors.ts";
import { loadShutdownRecord } from "../../src/storage/log/shutdown-record.ts";
import { corruptFile } from "./corruption.ts";
import type { ObservedCluster } from "./observed-cluster.ts";
import { DISK_DIRECTORY, HEALTHY_DISK } from "../../src/testing/simulated/sim-disk.ts";
import { HEALTHY_LINK, type LinkFaults } from "../../src/testing/simulated/sim-network.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import type { FaultKind, SwarmPlan } from "./fault-plan.ts";
import type { SimNodeClient, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import type { FaultyDiskSpeed } from "../../src/testing/test/faulty-disk.ts";

/** Interval between checks for failed nodes. */
const FAILURE_POLL_MS = 100;
/** Maximum free bytes left on a "full" disk. */
const FREE_BYTES_MAX = 100_000;

export class Nemesis<E extends SimNodeClient = Engine> {
  /** How many times each kind of fault was injected. */
  readonly counts: Partial<Record<FaultKind | "membership", number>> = {};
  /** Members whose disk was wiped or corrupted. Their final state is checked separately. */
  readonly wiped: Set<string> = new Set<string>();
  /**
   * Members that were wiped after the others had formed a cluster with them. They must never be
   * readmitted.
   */
  readonly mustBeRejected: Set<string> = new Set<string>();
  readonly corrupted: Set<string> = new Set<string>();
  /** Members that were part of a majority with simultaneously full disks. */
  readonly filled: Set<string> = new Set<string>();
  /** Called for each fault of the kind "killLeader". */
  onLeaderKilled: (() => void) | undefined;
  readonly #cluster: ObservedCluster<E>;
  readonly #plan: SwarmPlan;
  readonly #random: SimRandom;
  readonly #failuresSeenAt: number[] = [];
  #recoveredAt = 0;
  #isStopped = false;
  #hasImpostor = false;
  /** A member is shutting down, and its files will be corrupted next. */
  #isCorrupting = false;
  readonly #closingEngines = new WeakSet<E>();

  constructor(cluster: ObservedCluster<E>, plan: SwarmPlan) {
    this.#cluster = cluster;
    this.#plan = plan;
    this.#random = cluster.random.split("nemesis");
  }

  /** Starts injecting faults. */
  start(): void {
    const { distancesMs, ...faults } = this.#plan.network;
    const link = { ...HEALTHY_LINK, ...faults, reorderMs: 20 };
    const { network, nodes } = this.#cluster;
    const distanceMs = (name: string): number => distancesMs?.[nodes.findIndex((node) => node.name === name)] ?? 0;
    const distantLink = (from: string, to: string): LinkFaults => {
      const addedMs = distanceMs(from) + distanceMs(to);
      return { ...link, delayMinMs: link.delayMinMs + addedMs, delayMaxMs: link.delayMaxMs + addedMs };
    };
    network.setFaults(distancesMs === undefined ? link : distantLink);
    for (const node of this.#cluster.nodes) node.disk.speed = this.#diskSpeed;
    if (Object.keys(this.#plan.faults).length > 0) this.#repeat(this.#plan.faultEveryMs, () => this.#injectRandomFault());
    if (this.#plan.membershipEveryMs !== undefined) this.#repeat(this.#plan.membershipEveryMs, () => this.#changeMembers());
    this.#restartFailedNodes();
  }

  /** Stops injecting faults, and restarts everything that can run. */
  stop(): void {
    this.#isStopped = true;
    const { network, nodes } = this.#cluster;
    network.heal();
    for (const node of nodes) {
      node.disk.speed = HEALTHY_DISK;
      node.disk.fileSystem.clearFaults();
      node.disk.release();
      if (node.machine.isSuspended) this.#cluster.wake(node);
      if (node.process?.isPaused === true) this.#cluster.resume(node);
      this.#cluster.start(node);
    }
  }

  /**
   * Returns whether a member failed on its own during that interval, for example because its disk
   * was full.
   */
  hasSeenFailure(from: number, through: number): boolean {
    return this.#failuresSeenAt.some((at) => at >= from && at <= through + FAILURE_POLL_MS);
  }

  /** Such an engine stays ready, and accepts calls until its workers have drained. */
  isClosing(engine: E): boolean {
    return this.#closingEngines.has(engine);
  }

  get #diskSpeed(): FaultyDiskSpeed {
    return { minMs: HEALTHY_DISK.minMs, maxMs: this.#plan.diskMaxMs };
  }

  #repeat(everyMs: number, run: () => void): void {
    const next = (): void => {
      this.#cluster.scheduler.after(-Math.log(1 - this.#random.fraction()) * everyMs, () => {
        if (this.#isStopped) return;
        run();
        next();
      });
    };
    next();
  }

  /** Ends a fault after a random time. */
  #scheduleRecovery(run: () => void): void {
    this.#cluster.scheduler.after(this.#random.fraction() * this.#plan.maxFaultMs, () => {
      if (!this.#isStopped) run();
    });
  }

  /** Restarts the process of a node whose disk has failed, as an operator would. */
  #restartFailedNodes(): void {
    for (const node of this.#cluster.nodes) {
      const state = node.engine?.state;
      if (node.process === undefined) continue;
      const code = state?.kind === "failed" ? state.error.code : undefined;
      // A member that finds a corrupt file while it runs replaces itself at its next start.
      const mayRecover = code === "DISK_FAILED" || code === "NO_SPACE" || (code === "CORRUPT" && this.#plan.replacesLostDisks);
      if (!mayRecover && node.openError === undefined) continue;
      this.#failuresSeenAt.push(this.#cluster.scheduler.now);
      if (EngineError.is(node.openError, "CORRUPT")) continue;
      if (!this.#isStopped && this.#random.chance(0.8)) continue;
      // By then the operator has freed up a full disk. A failed sync may have left data in the page
      // cache that never reached the disk.
      node.disk.fileSystem.clearFaults();
      if (this.#random.chance(0.5)) this.#cluster.crash(node);
      else this.#cluster.kill(node);
      this.#cluster.start(node);
    }
    this.#cluster.scheduler.after(FAILURE_POLL_MS, () => this.#restartFailedNodes());
  }

  #injectRandomFault(): void {
    const kinds = Object.entries(this.#plan.faults) as [FaultKind, number][];
    let draw = this.#random.fraction() * kinds.reduce((sum, [, weight]) => sum + weight, 0);
    for (const [kind, weight] of kinds) {
      draw -= weight;
      if (draw > 0) continue;
      if (this.#inject(kind)) {
        this.counts[kind] = (this.counts[kind] ?? 0) + 1;
        this.#cluster.scheduler.note(`fault ${kind}`);
      }
      return;
    }
  }

  #running(): readonly FaultyNode<E>[] {
    return this.#cluster.nodes.filter((node) => node.process?.isRunning === true);
  }

  #leader(): FaultyNode<E> | undefined {
    return this.#running().find((node) => node.engine?.isLeader() === true);
  }

  /** Injects a fault. Returns false if that is not possible now. */
  #inject(kind: FaultKind): boolean {
    const cluster = this.#cluster;
    const random = this.#random;
    const running = this.#running();
    if (running.length === 0) return false;
    const node = kind.endsWith("Leader") ? this.#leader() : random.pick(running);
    if (node === undefined) return false;
    switch (kind) {
      case "partition":
      case "oneWay":
      case "isolateLeader":
        this.#partition(kind, node);
        return true;
      case "reset":
        cluster.network.reset(node.name, random.pick(cluster.nodes).name);
        return true;
      case "killLeader":
      case "severLeader":
      case "resetLeader":
        return this.#resetLeader(kind, node);
      case "crash":
      case "crashLeader":
        cluster.crash(node);
        this.#scheduleRecovery(() => cluster.start(node));
        return true;
      case "crashAll":
        for (const victim of running) {
          if (random.chance(0.7)) cluster.crash(victim);
          else cluster.kill(victim);
          this.#scheduleRecovery(() => cluster.start(victim));
        }
        return true;
      case "kill":
        cluster.kill(node);
        this.#scheduleRecovery(() => cluster.start(node));
        return true;
      case "impostor":
        return this.#impersonate(node);
      case "close":
        if (node.engine === undefined) return false;
        this.#close(node, node.engine);
        return true;
      case "pause":
      case "pauseLeader":
        cluster.pause(node);
        this.#scheduleRecovery(() => cluster.resume(node, random));
        return true;
      case "suspend":
      case "suspendLeader":
        cluster.suspend(node);
        this.#scheduleRecovery(() => cluster.wake(node, random));
        return true;
      case "strandLeader":
      case "stallLeader":
        this.#strand(node, kind === "strandLeader");
        return true;
      case "forgetfulVoter":
        return this.#restartVoterDuringLease();
      case "lateTransfer":
        return this.#transferLate();
      case "wallJump":
        node.machine.wallOffsetMs += random.between(-1, 1) * random.pick([100, 10_000, 3_600_000]);
        return true;
      case "slowDisk":
        node.disk.speed = { minMs: 1, maxMs: random.pick([20, 100, 1_000]) };
        this.#scheduleRecovery(() => (node.disk.speed = this.#diskSpeed));
        return true;
      case "hungDisk":
        node.disk.hang();
        this.#scheduleRecovery(() => node.disk.release());
        return true;
      case "failedSync":
        node.disk.fileSystem.fail({ operation: "dataSync", errno: "EIO", after: random.below(5) });
        return true;
      case "fullDisk":
        // Either the disk fits its current files and a little more, or it accepts nothing at all.
        if (random.chance(0.7)) node.disk.fileSystem.limit(random.below(FREE_BYTES_MAX));
        else
          node.disk.fileSystem.fail({
            operation: random.pick(["write", "create"]),
            errno: "ENOSPC",
            times: Number.POSITIVE_INFINITY,
          });
        this.#scheduleRecovery(() => node.disk.fileSystem.limit(undefined));
        return true;
      case "fullMajority":
        return this.#fillMajority();
      case "corruption":
        return this.#corrupt(node);
      case "wipe":
        if (this.#plan.replacesLostDisks) return this.#loseDisk(node);
        if (!this.#mayDamage(node, true)) return false;
        this.wiped.add(node.name);
        if (cluster.nodes.some((other) => other !== node && cluster.isActive(other))) this.mustBeRejected.add(node.name);
        cluster.crash(node);
        cluster.wipe(node);
        this.#scheduleRecovery(() => cluster.start(node));
        return true;
    }
  }

  /** Resets the leader's connections, provided that the cluster has had time to recover from the last such fault. */
  #resetLeader(kind: "killLeader" | "severLeader" | "resetLeader", leader: FaultyNode<E>): boolean {
    const cluster = this.#cluster;
    if (cluster.scheduler.now < this.#recoveredAt || !this.#isAllReady) return false;
    this.#recoveredAt = cluster.scheduler.now + this.#plan.maxFaultMs + 2 * this.#plan.electionTimeoutMs;
    if (kind === "severLeader") this.#partition("isolateLeader", leader);
    for (const { name } of cluster.nodes) {
      cluster.network.reset(name, leader.name);
      cluster.network.reset(leader.name, name);
    }
    if (kind !== "killLeader") return true;
    cluster.kill(leader);
    this.onLeaderKilled?.();
    cluster.scheduler.after(this.#plan.maxFaultMs, () => cluster.start(leader));
    return true;
  }

  /** Fills the disks of a majority, but not the leader's. */
  #fillMajority(): boolean {
    const { nodes } = this.#cluster;
    const leader = this.#leader();
    const others = this.#random.shuffle(nodes.filter((node) => node !== leader));
    if (leader === undefined) return false;
    const full = others.slice(0, Math.floor(nodes.length / 2) + 1);
    const disks = full.map(({ disk }) => disk.fileSystem);
    for (const { name } of full) this.filled.add(name);
    for (const disk of disks) disk.limit(this.#random.below(FREE_BYTES_MAX));
    this.#scheduleRecovery(() => {
      for (const disk of disks) disk.limit(undefined);
    });
    return true;
  }

  /**
   * An old copy of a member's disk responds in its place, and knows the other members by the disks
   * that they had back then. Only one such copy exists at a time.
   */
  #impersonate(node: FaultyNode<E>): boolean {
    if (this.#hasImpostor) return false;
    this.#hasImpostor = true;
    this.#cluster.kill(node);
    this.#cluster.setImpostor(node, "the cluster knows you with another data directory");
    this.#scheduleRecovery(() => {
      this.#hasImpostor = false;
      this.#cluster.setImpostor(node, undefined);
      this.#cluster.start(node);
    });
    return true;
  }

  /** Simulates a rolling restart of containers without volumes, which proceeds once all members are ready. */
  #loseDisk(node: FaultyNode<E>): boolean {
    const cluster = this.#cluster;
    if (!this.#isAllReady) return false;
    cluster.crash(node);
    cluster.wipe(node);
    this.#scheduleRecovery(() => cluster.start(node));
    return true;
  }

  get #isAllReady(): boolean {
    const isReady = ({ process, engine }: FaultyNode<E>): boolean =>
      process?.isRunning === true && engine?.state.kind === "ready";
    return !this.#isCorrupting && this.#cluster.nodes.every(isReady);
  }

  #mayDamage(node: FaultyNode<E>, isWiped: boolean): boolean {
    const damaged = new Set([...this.wiped, ...this.corrupted, node.name]);
    // Bootstrap needs every member once. A member whose disk is replaced before then takes part
    // with the new disk.
    const isBootstrapped = this.#cluster.observer.isBootstrapped(this.#cluster.initialMembers.length);
    if (!isBootstrapped && !isWiped) return false;
    // Membership changes alter the voters, and with them what counts as a minority.
    return (
      this.#plan.membershipEveryMs === undefined &&
      this.#plan.joiners === 0 &&
      damaged.size <= Math.floor((this.#cluster.nodes.length - 1) / 2) &&
      !this.wiped.has(node.name)
    );
  }

  #partition(kind: "partition" | "oneWay" | "isolateLeader", node: FaultyNode<E>): void {
    const { network, nodes } = this.#cluster;
    const random = this.#random;
    const names = nodes.map(({ name }) => name);
    const restore = (): void => {
      for (const from of names) for (const to of names) if (from !== to) network.setLinkFaults(from, to, undefined);
    };
    if (kind === "oneWay") {
      for (const from of names) {
        for (const to of names) if (from !== to && random.chance(0.3)) network.setLinkFaults(from, to, this.#cutLink(from, to));
      }
    } else {
      const side = kind === "isolateLeader" ? [node.name] : names.filter(() => random.chance(0.5));
      network.partition(names, [side, names.filter((name) => !side.includes(name))]);
    }
    if (random.chance(0.3))
      for (const from of names) for (const to of names) if (network.linkFaults(from, to).cut) network.reset(from, to);
    this.#scheduleRecovery(restore);
  }

  /**
   * Isolates the leader and suspends or pauses it between gathering its input and running its
   * iteration. For a while, nothing informs it of what it missed.
   */
  #strand(node: FaultyNode<E>, sleeps: boolean): void {
    const cluster = this.#cluster;
    const { electionTimeoutMs } = this.#plan;
    this.#partition("isolateLeader", node);
    if (sleeps) cluster.suspend(node);
    else node.process?.pauseAtDefer();
    cluster.scheduler.after(this.#random.between(1.5, 4) * electionTimeoutMs, () => {
      if (sleeps) cluster.wake(node, this.#random);
      else cluster.resume(node, this.#random);
    });
  }

  /**
   * Cuts a member off from the leader so that it campaigns. Another member, which still hears the
   * leader, then restarts and is cut off too. The leader's lease still depends on what that member
   * has forgotten.
   */
  #restartVoterDuringLease(): boolean {
    const cluster = this.#cluster;
    const { electionTimeoutMs } = this.#plan;
    const leader = this.#leader();
    const [candidate, voter] = this.#random.shuffle(this.#running().filter((node) => node !== leader));
    if (leader === undefined || candidate === undefined || voter === undefined || cluster.nodes.length !== 3) return false;
    const cut = (a: FaultyNode<E>, b: FaultyNode<E>, faults: (from: string, to: string) => LinkFaults | undefined): void => {
      cluster.network.setLinkFaults(a.name, b.name, faults(a.name, b.name));
      cluster.network.setLinkFaults(b.name, a.name, faults(b.name, a.name));
    };
    cut(leader, candidate, (from, to) => this.#cutLink(from, to));
    cluster.scheduler.after(this.#random.between(1, 3) * electionTimeoutMs, () => {
      if (this.#isStopped) return;
      cut(leader, voter, (from, to) => this.#cutLink(from, to));
      cluster.kill(voter);
      cluster.start(voter);
    });
    cluster.scheduler.after(4 * electionTimeoutMs, () => {
      cut(leader, candidate, () => undefined);
      cut(leader, voter, () => undefined);
    });
    return true;
  }

  /**
   * Transfers leadership, with a delayed message, to a member that the leader cannot hear. The old
   * leader keeps leading, and then the other one does.
   */
  #transferLate(): boolean {
    const { network, scheduler } = this.#cluster;
    const { electionTimeoutMs } = this.#plan;
    const leader = this.#leader();
    const target = this.#running().find((node) => node !== leader);
    if (leader === undefined || target === undefined) return false;
    const delayMs = 0.3 * electionTimeoutMs;
    const slow = { ...network.linkFaults(leader.name, target.name), delayMinMs: delayMs, delayMaxMs: delayMs };
    leader.process?.deliver(() => this.#cluster.inspect(leader)?.raft?.transferLeadership(target.memberId));
    network.setLinkFaults(leader.name, target.name, slow);
    scheduler.after(delayMs / 2, () => {
      if (!this.#isStopped) network.setLinkFaults(target.name, leader.name, this.#cutLink(target.name, leader.name));
    });
    scheduler.after(2 * electionTimeoutMs, () => {
      network.setLinkFaults(target.name, leader.name, undefined);
      network.setLinkFaults(leader.name, target.name, undefined);
    });
    return true;
  }

  #cutLink(from: string, to: string): LinkFaults {
    return { ...this.#cluster.network.linkFaults(from, to), cut: true };
  }

  #close(node: FaultyNode<E>, engine: E, onClosed?: () => void): void {
    const { process } = node;
    const done = (): void => {
      if (node.process !== process) return;
      this.#cluster.kill(node);
      onClosed?.();
      if (this.#isStopped) this.#cluster.start(node);
      else this.#scheduleRecovery(() => this.#cluster.start(node));
    };
    this.#closingEngines.add(engine);
    engine.close().then(
      () => this.#cluster.scheduler.after(0, done),
      () => this.#cluster.scheduler.after(0, done),
    );
  }

  /** Stops a member, cleanly or not, and corrupts one of its files. */
  #corrupt(node: FaultyNode<E>): boolean {
    const cluster = this.#cluster;
    const random = this.#random;
    const isAllowed = this.#plan.replacesLostDisks
      ? this.#isAllReady
      : this.#mayDamage(node, false) && !this.corrupted.has(node.name);
    if (!isAllowed || node.engine === undefined) return false;
    this.corrupted.add(node.name);
    const damage = (wasClean: boolean): void =>
      cluster.scheduler.note(`${node.name}: ${corruptFile(node.disk.fileSystem, random, wasClean) ?? "nothing to damage"}`);
    if (random.chance(0.5)) {
      if (random.chance(0.5)) cluster.crash(node);
      else cluster.kill(node);
      damage(false);
      this.#scheduleRecovery(() => cluster.start(node));
      return true;
    }
    const { fileSystem } = node.disk;
    const shutdownRecord = (): number => loadShutdownRecord(fileSystem, DISK_DIRECTORY);
    const before = shutdownRecord();
    this.#isCorrupting = true;
    node.process!.onKill(() => (this.#isCorrupting = false));
    // A full, slow or broken disk may prevent the shutdown from being recorded.
    this.#close(node, node.engine, () => damage(shutdownRecord() > before));
    return true;
  }

  /** Demotes some voters and promotes some learners. */
  #changeMembers(): void {
    const leader = this.#leader();
    if (leader === undefined) return;
    const members = this.#cluster.inspect(leader)?.raft?.configuration.members ?? [];
    const ids = this.#random.shuffle(
      this.#cluster.nodes.flatMap(({ memberId }) => (members.some(({ id }) => id === memberId) ? [memberId] : [])),
    );
    const voters = ids.slice(0, 1 + this.#random.below(ids.length)).sort();
    const learners = ids.filter((id) => !voters.includes(id)).sort();
    leader.process?.deliver(() => {
      const raft = this.#cluster.inspect(leader)?.raft;
      if (raft === undefined) return;
      if (raft.proposeConfiguration({ voters, learners, members: raft.configuration.members }) !== undefined) return;
      this.counts.membership = (this.counts.membership ?? 0) + 1;
      this.#cluster.scheduler.note(`voters ${voters.length}`);
    });
  }
}

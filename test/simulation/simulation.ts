/**
 * Runs one seed, from an empty cluster to a verdict. In the safety phase, clients run while faults
 * come and go, and invariants are checked after every event. Then everything heals and the liveness
 * phase begins: all members must serve again and agree on the data, and every watch must have
 * received all of its events. Finally, the client histories are checked.
 */
import { checkBankAccounts, checkWatchedBankAccounts, TXN_PREFIX } from "./workloads/bank.ts";
import { BackupChecker } from "./checkers/backup-checker.ts";
import { CheckFailure, type Operation } from "./checkers/history.ts";
import { LEASE_PREFIX, LeaseHistory } from "./checkers/lease-history.ts";
import { LeaseWorkload } from "./workloads/lease-workload.ts";
import { checkKeys } from "./checkers/key-linearizability.ts";
import { checkLinearizability } from "./checkers/linearizability.ts";
import { PERMISSION_KEY_PREFIX } from "./checkers/permission-checker.ts";
import { ProgressChecker } from "./checkers/progress-checker.ts";
import { PermissionWorkload } from "./workloads/permission-workload.ts";
import { QueueWorkload } from "./workloads/queue-workload.ts";
import { WebSessionWorkload } from "./workloads/web-session-workload.ts";
import { Nemesis } from "./nemesis.ts";
import { Operator } from "./operator.ts";
import { Removals } from "./removals.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { decodeRaftMessage } from "../../src/transport/message-codec.ts";
import type { Message } from "../../src/core/raft/message.ts";
import { TxnWorkload } from "./workloads/txn-workload.ts";
import { generatePlan, type SwarmPlan, type SwarmProfile } from "./fault-plan.ts";
import { checkWatch } from "./checkers/watch-checker.ts";
import { TTL_PREFIX, Workload, type WorkloadCounts } from "./workloads/workload.ts";
import { FaultyCluster, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

/** The cluster did not recover after everything had healed. */
export class LivenessFailure extends Error {
  constructor(finding: string) {
    super(`liveness: ${finding}`);
    this.name = "LivenessFailure";
  }
}

export interface SimulationResult {
  readonly seed: number;
  readonly simulatedMs: number;
  readonly events: number;
  readonly traceHash: number;
  readonly operations: WorkloadCounts;
  readonly revisions: number;
  readonly faults: Readonly<Record<string, number>>;
  /** False if the second check was abandoned for a key whose history is too long. */
  readonly isCrossChecked: boolean;
}

export interface SimulationOptions {
  readonly seed: number;
  readonly profile?: SwarmProfile;
  /** Called for each trace note, such as faults, starts and exits. */
  readonly trace?: (text: string) => void;
  /** Also traces every message between members. */
  readonly isMessageTraced?: boolean;
}

/** Deadline for all members to serve again after healing, in election timeouts. */
const HEAL_ELECTION_TIMEOUTS = 30;
const HEAL_MS_MIN = 20_000;
const STEP_MS = 50;
const CROSS_CHECK_STEPS = 20_000;
/** Keys that expire, and keys written by transactions and users. */
const SKIPPED_PREFIXES: readonly string[] = [TTL_PREFIX, LEASE_PREFIX, TXN_PREFIX, PERMISSION_KEY_PREFIX];

/**
 * Runs one seed. Rejects with CheckFailure, LivenessFailure, or anything else that the code under
 * test throws.
 */
export async function simulate(options: SimulationOptions): Promise<SimulationResult> {
  const simulation = new Simulation(options);
  // An unhandled rejection is a bug in the code under test. Report the seed before the process
  // exits.
  const onRejection = (reason: unknown): void => simulation.onRejection(reason);
  process.on("unhandledRejection", onRejection);
  try {
    return await simulation.run();
  } finally {
    process.off("unhandledRejection", onRejection);
  }
}

class Simulation {
  readonly #options: SimulationOptions;
  readonly #plan: SwarmPlan;
  readonly #cluster: ObservedCluster;
  readonly #workload: Workload;
  readonly #leases: LeaseWorkload;
  readonly #leaseHistory: LeaseHistory;
  readonly #transactions: TxnWorkload;
  readonly #permissions: PermissionWorkload | undefined;
  readonly #backup: BackupChecker | undefined;
  readonly #queues: QueueWorkload | undefined;
  readonly #webSessions: WebSessionWorkload | undefined;
  readonly #nemesis: Nemesis;
  readonly #operator: Operator;
  readonly #removals: Removals;
  #rejection: Error | undefined;

  constructor(options: SimulationOptions) {
    this.#options = options;
    const planRandom = new FaultyCluster({ seed: options.seed, nodes: 0 }).random.split("plan");
    const plan = generatePlan(planRandom, options.profile);
    this.#plan = plan;
    const { electionTimeoutMs, heartbeatMs } = plan;
    this.#cluster = new ObservedCluster({
      seed: options.seed,
      nodes: plan.nodes,
      joiners: plan.joiners,
      clockDrift: plan.clockDrift,
      electionTimeoutsMs: plan.electionTimeoutsMs,
      segmentBytes: plan.segmentBytes,
      engine: { electionTimeoutMs, heartbeatMs, ifWiped: plan.replacesLostDisks ? "replace" : "fail" },
      node: {
        minSnapshotLogBytes: plan.minSnapshotLogBytes,
        // Leaders often wait for their record store.
        maxStoreLagBytes: plan.minSnapshotLogBytes / 2,
        maxHistoryRevisions: plan.maxHistoryRevisions,
        minHistoryRevisions: Math.min(plan.minHistoryRevisions, plan.maxHistoryRevisions),
        historyMs: plan.historyMs,
        maxIterationRecords: plan.maxIterationRecords,
        watchFragmentEvents: plan.watchPartEvents,
        maxDataBytes: plan.maxDataBytes,
        store: plan.store,
        ...(plan.replaceAfterMs === undefined ? {} : { replaceAfterMs: plan.replaceAfterMs }),
        ...(plan.corruptionCheckMs === undefined ? {} : { corruptionCheckMs: plan.corruptionCheckMs }),
      },
      settings: { watchCreditBytes: plan.watchCreditBytes, scanPageBytes: plan.scanPageBytes },
    });
    const { scheduler, random, observer } = this.#cluster;
    scheduler.onTrace = options.trace;
    if (options.isMessageTraced === true) this.#traceMessages();
    this.#workload = new Workload({
      scheduler,
      random: random.split("workload"),
      workload: plan.workload,
      revision: () => observer.model.revision,
    });
    const { model } = observer;
    this.#leaseHistory = new LeaseHistory({ model, clockDrift: plan.clockDrift, guarantees: plan.leaseGuarantees });
    model.onChange = (change) => this.#leaseHistory.onChange(change, scheduler.now);
    this.#leases = new LeaseWorkload({
      workload: this.#workload,
      history: this.#leaseHistory,
      plan: plan.leases,
      random: random.split("leases"),
    });
    this.#transactions = new TxnWorkload({
      workload: this.#workload,
      plan: plan.transactions,
      random: random.split("transactions"),
      clockDrift: plan.clockDrift,
      revision: () => model.revision,
    });
    this.#permissions =
      plan.permissions &&
      new PermissionWorkload({
        cluster: this.#cluster,
        workload: this.#workload,
        plan: plan.permissions,
        clockDrift: plan.clockDrift,
      });
    model.now = () => scheduler.now;
    observer.history.rules = {
      ms: plan.historyMs,
      minRevisions: Math.min(plan.minHistoryRevisions, plan.maxHistoryRevisions),
      maxRevisions: plan.maxHistoryRevisions,
      // The limit is half the quota, which is out of reach unless the quota is small.
      hasByteLimit: plan.maxDataBytes < 1 << 30,
      isRequested: (revision) => this.#transactions.compactions.some((compaction) => compaction.revision === revision),
      wasDiskFull: () => (this.#nemesis.counts.fullDisk ?? 0) + (this.#nemesis.counts.fullMajority ?? 0) > 0,
    };
    this.#backup = plan.backup && new BackupChecker(this.#cluster, plan.backup);
    this.#queues = plan.hasOnlyQueues === true ? new QueueWorkload(random.split("queues"), () => scheduler.now) : undefined;
    this.#webSessions =
      plan.hasWebSessions === true
        ? new WebSessionWorkload(this.#cluster, this.#workload, plan.sessionsIn ?? "sessions")
        : undefined;
    this.#nemesis = new Nemesis(this.#cluster, plan);
    this.#operator = new Operator(this.#cluster, observer.elections.leaders, (error) => this.onRejection(error));
    this.#removals = new Removals(this.#cluster, (error) => this.onRejection(error));
    const checkInvariants = scheduler.afterEvent;
    scheduler.afterEvent = () => {
      checkInvariants?.();
      this.#throwUnexpected();
    };
    this.#cluster.onOpened = (node, engine) => {
      if (plan.nodes === 1) this.#leaseHistory.onStart(scheduler.now);
      if (node.process === undefined) return;
      const workloadNode = { name: node.name, boot: node.boot, process: node.process, client: engine };
      if (this.#queues !== undefined) this.#queues.attach(node.process, engine);
      else for (const workload of [this.#workload, this.#leases, this.#transactions]) workload.attach(workloadNode);
      this.#permissions?.attach(node, engine);
      this.#webSessions?.attach(node, engine);
      this.#backup?.attach(node);
    };
  }

  #traceMessages(): void {
    const { network, nodes, scheduler } = this.#cluster;
    const { observe } = network;
    const nameOf = (id: string): string => nodes.find((node) => node.memberId === id)?.name ?? id;
    network.observe = (from, to, lane, frame) => {
      const message = decodeRaftMessage(frame, { from: from.memberId, to });
      const text = message === undefined ? `frame ${frame[0]} of ${frame.byteLength} bytes` : describe(message);
      scheduler.note(`${from.name} > ${nameOf(to)} ${lane} ${text}`);
      observe?.(from, to, lane, frame);
    };
  }

  onRejection(reason: unknown): void {
    this.#rejection ??= reason instanceof Error ? reason : new Error(String(reason));
  }

  async run(): Promise<SimulationResult> {
    const { scheduler, nodes, initialMembers } = this.#cluster;
    scheduler.note(`plan ${JSON.stringify(this.#plan)}`);
    for (const node of initialMembers) scheduler.after(this.#cluster.random.below(200), () => this.#cluster.start(node));
    if (!this.#plan.hasEarlyFaults)
      await this.#waitUntil("the cluster is bootstrapped", () =>
        initialMembers.every((node) => node.engine?.state.kind === "ready"),
      );
    for (const node of nodes.slice(initialMembers.length))
      scheduler.after(this.#cluster.random.below(this.#plan.faultsMs), () => this.#cluster.start(node));
    const progress = this.#plan.progress && new ProgressChecker(this.#cluster, this.#plan.progress);
    this.#nemesis.onLeaderKilled = () => progress?.onLeaderKilled();
    this.#nemesis.start();
    this.#permissions?.start();
    this.#webSessions?.start();
    this.#backup?.injectFaults(this.#plan.faultsMs);
    if (this.#plan.operatorEveryMs !== undefined) this.#operator.start(this.#plan.operatorEveryMs);
    if (this.#plan.removesMembers) this.#removals.start();
    await scheduler.advance(this.#plan.faultsMs);
    progress?.finish(this.#workload.operations);
    this.#removals.stop();
    this.#nemesis.stop();
    await this.#recover();
    await this.#settle();
    this.#check();
    if (this.#queues !== undefined) await this.#checkQueues(this.#queues);
    if (this.#backup !== undefined) {
      const { reported } = this.#backup;
      await this.#waitUntil("the last revision is restorable", () => reported.has(this.#cluster.observer.model.revision));
      await this.#backup.check();
    }
    const { counts } = this.#cluster.network;
    return {
      seed: this.#options.seed,
      simulatedMs: scheduler.now,
      events: scheduler.events,
      traceHash: scheduler.traceHash,
      operations: {
        ...this.#workload.counts,
        succeeded: this.#workload.counts.succeeded + (this.#queues?.acknowledged.size ?? 0),
      },
      revisions: this.#cluster.observer.model.revision,
      faults: {
        ...this.#nemesis.counts,
        ...this.#operator.counts,
        ...this.#removals.counts,
        ...this.#permissions?.counts,
        ...this.#webSessions?.counts,
        lost: counts.lost,
        duplicated: counts.duplicated,
        reordered: counts.reordered,
        linkReset: counts.resets,
      },
      isCrossChecked: this.#isCrossChecked,
    };
  }

  #isCrossChecked = true;

  async #checkQueues(queues: QueueWorkload): Promise<void> {
    const machines = this.#healthy().map((node) => this.#cluster.inspect(node)!.machine!);
    await this.#waitUntil("no entry is being applied", () => machines.every(({ applying }) => !applying));
    for (const machine of machines) queues.check(machine);
    const backup = this.#backup;
    if (backup === undefined) return;
    const { sequence } = machines[0]!.unversioned;
    await this.#waitUntil("the last job is restorable", () => backup.reportedSequence >= sequence);
    queues.check(await backup.restoreNewest());
  }

  async #waitUntil(description: string, condition: () => boolean): Promise<void> {
    const { scheduler } = this.#cluster;
    const allowedMs = Math.max(HEAL_MS_MIN, HEAL_ELECTION_TIMEOUTS * this.#plan.electionTimeoutMs);
    const deadline = scheduler.now + allowedMs;
    while (!condition()) {
      if (scheduler.now > deadline)
        throw new LivenessFailure(`timed out after ${allowedMs} ms waiting until ${description}\n  ${this.#describeNodes()}`);
      await scheduler.advance(STEP_MS);
    }
  }

  /** Returns the members that must serve once everything has healed. */
  #healthy(): readonly FaultyNode[] {
    return this.#cluster.nodes.filter((node) => {
      const staysDown = this.#nemesis.corrupted.has(node.name) && !this.#plan.replacesLostDisks;
      // Damage to superseded records is found only when their segment is rewritten.
      const state = node.engine?.state;
      const hasFoundDamage = node.openError !== undefined || (state?.kind === "failed" && state.error.code === "CORRUPT");
      if (staysDown && hasFoundDamage) return false;
      return !(this.#nemesis.wiped.has(node.name) && node.engine?.state.kind !== "ready");
    });
  }

  async #recover(): Promise<void> {
    if (this.#plan.removesMembers) await this.#waitUntil("all removed members have rejoined", () => this.#removals.isStable);
    const isReady = ({ engine }: FaultyNode): boolean => engine?.state.kind === "ready" && !this.#nemesis.isClosing(engine);
    await this.#waitUntil("all members are ready", () => this.#healthy().every(isReady));
    if ((this.#plan.joiners > 0 || this.#plan.replacesLostDisks) && this.#plan.membershipEveryMs === undefined)
      await this.#waitUntil("all members are voters", () =>
        this.#healthy().every((node) => this.#cluster.inspect(node)?.raft?.isVoter() === true),
      );
    // A put would change the revision. Jobs show progress too, because they all have to run.
    const waiting = new Set(this.#queues === undefined ? this.#healthy() : []);
    for (const node of waiting) this.#finalWrite(node, () => waiting.delete(node));
    await this.#waitUntil("every member accepts a write", () => waiting.size === 0);
    // A member that found damage meanwhile may be restarting.
    await this.#waitUntil("all members are ready again", () => this.#healthy().every(isReady));
    await this.#waitUntil("every member knows the others' client addresses", this.#operator.stop(this.#healthy()));
  }

  /** Writes through the node, retrying until the write is acknowledged. */
  #finalWrite(node: FaultyNode, done: () => void): void {
    const value = this.#workload.uniqueValue(`final@${node.name}`);
    const operation: Operation = {
      client: `final@${node.name}`,
      node: `${node.name}#${node.boot}`,
      call: this.#cluster.scheduler.now,
      body: { kind: "put", key: "key/final", value, ttlMs: undefined },
      consistency: "linearizable",
      outcome: "unknown",
      end: Number.POSITIVE_INFINITY,
      revision: undefined,
    };
    const { engine } = node;
    const recorded = this.#workload.record(operation, async () => (await engine?.put("key/final", value))?.revision);
    recorded.then(
      () => {
        if (operation.outcome === "ok") done();
        // Let time pass after an immediate rejection, or the run would never end.
        else if (this.#cluster.scheduler.now > operation.call) this.#finalWrite(node, done);
        else this.#cluster.scheduler.after(STEP_MS, () => this.#finalWrite(node, done));
      },
      (error: unknown) => this.onRejection(error),
    );
  }

  /**
   * Stops the workload. All members must reach the same applied index, and the watches must receive
   * the last change.
   */
  async #settle(): Promise<void> {
    this.#workload.stop();
    this.#leases.stop();
    const { scheduler } = this.#cluster;
    const queues = this.#queues;
    if (queues !== undefined) {
      await scheduler.advance(2_000);
      queues.isIdle = true;
    }
    await scheduler.advance(this.#plan.workload.timeoutMs + 3_000);
    await this.#waitUntil("every acknowledged job has run", () => (queues?.pending.length ?? 0) === 0);
    const applied = (): readonly number[] => this.#healthy().map((node) => this.#cluster.inspect(node)?.appliedIndex ?? 0);
    // Keys keep expiring for a while, each at its own index.
    await this.#waitUntil("all members have the same applied index", () => new Set(applied()).size === 1);
    await scheduler.advance(2_000);
    await this.#waitUntil("all members have the same applied index", () => new Set(applied()).size === 1);
    const compared = this.#cluster.observer.compareStates(applied()[0] ?? 0);
    if (compared < this.#healthy().length) throw new LivenessFailure(`only ${compared} members could be compared`);
  }

  #check(): void {
    this.#throwUnexpected();
    const { model } = this.#cluster.observer;
    if (model === undefined) return;
    for (const node of this.#cluster.nodes) this.#checkDamaged(node);
    this.#permissions?.check();
    checkLinearizability(this.#workload.operations, model);
    if (this.#plan.requiresResponses) this.#checkResponseDeadlines();
    this.#checkCompacted();
    const { total } = this.#transactions;
    checkBankAccounts(model, total);
    this.#leaseHistory.finish(this.#cluster.scheduler.now);
    // A failed node delivers nothing more to its watches, which end with it.
    const serving = new Set(this.#healthy().map(({ name, boot }) => `${name}#${boot}`));
    for (const watch of this.#workload.watches) {
      if (!serving.has(watch.node)) watch.isLive = false;
      checkWatch(watch, model);
      checkWatchedBankAccounts(watch, total);
      const firstReadable = this.#cluster.observer.history.readableFrom(Number.POSITIVE_INFINITY);
      if ((watch.compactRevision ?? 0) > firstReadable)
        throw new CheckFailure(
          "history retention",
          `${watch.watcher} got COMPACTED with revision ${watch.compactRevision}, but history begins at ${firstReadable}`,
        );
    }
    this.#isCrossChecked = checkKeys(this.#workload.operations, {
      skip: (key) => SKIPPED_PREFIXES.some((prefix) => key.startsWith(prefix)),
      maxSteps: CROSS_CHECK_STEPS,
    });
  }

  /**
   * All members must respond in time, with two exceptions. A member with a full disk may lag,
   * delaying its clients. A member whose log has also exhausted its spare space fails; while it is
   * down and another disk is full, quorum is lost and earlier proposals stall.
   */
  #checkResponseDeadlines(): void {
    const { timeoutMs } = this.#plan.workload;
    const isLate = ({ error, node, call }: Operation): boolean =>
      (error === "TIMEOUT" || error === "UNAVAILABLE") &&
      !this.#nemesis.filled.has(node.split("#", 1)[0]!) &&
      !this.#nemesis.hasSeenFailure(call, call + timeoutMs);
    const late = this.#workload.operations.find(isLate);
    if (late !== undefined)
      throw new CheckFailure("answered", `a call got no response in time:\n  ${JSON.stringify(late).slice(0, 500)}`);
  }

  /** A COMPACTED error must not report a later start of history than any member has. */
  #checkCompacted(): void {
    const { history } = this.#cluster.observer;
    for (const operation of this.#workload.operations) {
      const { reported, end } = operation;
      if (reported?.code === "COMPACTED" && reported.revision > history.readableFrom(end))
        throw new CheckFailure(
          "history retention",
          `history begins at ${history.readableFrom(end)}:\n  ${JSON.stringify(operation)}`,
        );
    }
  }

  /**
   * A member that lost its disk after bootstrap must have been rejected. One with corrupted files
   * must report the corruption, or have found none.
   */
  #checkDamaged(node: FaultyNode): void {
    const error = node.openError;
    if (error !== undefined && !this.#nemesis.corrupted.has(node.name)) throw error;
    if (error !== undefined && !("code" in error && error.code === "CORRUPT")) throw error;
  }

  /**
   * Runs after each event. Throws if a node or a client has reported something that must never
   * happen.
   */
  #throwUnexpected(): void {
    const [unexpected] = this.#workload.unexpected;
    const failure = this.#rejection ?? unexpected;
    if (failure !== undefined) throw failure;
    this.#queues?.throwIfViolated();
    for (const node of this.#cluster.nodes) {
      const state = node.engine?.state;
      if (state?.kind === "ready" && this.#nemesis.mustBeRejected.has(node.name))
        throw new CheckFailure("incarnation", `${node.name} is serving again after its disk was wiped`);
      if (state?.kind === "corrupt") throw new CheckFailure("replicas equal", `${node.name} reports that its data has diverged`);
      if (state?.kind !== "failed") continue;
      const { code } = state.error;
      if (code === "INTERNAL") throw state.error;
      if (code === "CORRUPT" && !this.#nemesis.corrupted.has(node.name))
        throw new CheckFailure("disk", `${node.name}: ${state.error.message}`);
      if (code === "INCOMPATIBLE" && !this.#nemesis.wiped.has(node.name))
        throw new CheckFailure("incarnation", `${node.name} was not wiped: ${state.error.message}`);
    }
  }

  #describeNodes(): string {
    return this.#cluster.nodes.map((node) => this.#describeNode(node)).join("\n  ");
  }

  #describeNode(node: FaultyNode): string {
    const { engine, openError, process: running } = node;
    if (engine === undefined) return `${node.name}: ${openError?.message ?? (running === undefined ? "down" : "opening")}`;
    const { raft, machine } = this.#cluster.inspect(node) ?? {};
    if (raft === undefined) return `${node.name}: ${JSON.stringify(engine.state)}`;
    const { incoming, outgoing } = raft.configuration;
    const voters = this.#cluster.nodes.filter(({ memberId }) => incoming.includes(memberId)).map(({ name }) => name);
    const progress = raft.role === "leader" ? ` ${JSON.stringify(raft.progress())}` : "";
    return (
      `${node.name}: ${engine.state.kind}, ${raft.role} in term ${raft.term}, ` +
      `log ${raft.firstIndex} to ${raft.lastIndex}, committed ${raft.commitIndex}, ` +
      `applied ${machine?.appliedIndex}, voters ${voters.join(" ")}${outgoing.length > 0 ? " (joint)" : ""}${progress}`
    );
  }
}

function describe(message: Message): string {
  const { kind, from: _, to: __, ...fields } = message;
  const summary =
    "entries" in fields
      ? { ...fields, entries: fields.entries.length }
      : "snapshot" in fields
        ? { ...fields, snapshot: fields.snapshot.lastIncludedIndex }
        : fields;
  return `${kind} ${JSON.stringify(summary)}`;
}

/**
 * A cluster for application tests. The production engine runs on simulated machines in this thread,
 * and time passes as fast as possible. Many clusters may run concurrently.
 */
import { randomInt } from "node:crypto";
import { checkCallback, checkChoice, checkNumber, checkOptions, describeValue } from "../client/validation.ts";
import type { Client } from "../client/client.ts";
import type { Engine } from "../engine/engine.ts";
import type { EngineOptions } from "../options/engine-options.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import type { ConnectOptions, RemoteClient } from "../remote/options.ts";
import { SimClients } from "./simulated/sim-clients.ts";
import { createDrivenEngine, type DrivenEngine } from "./test-cluster-engine.ts";
import { SimCluster, type SimNode } from "./simulated/sim-cluster.ts";
import { HEALTHY_DISK } from "./simulated/sim-disk.ts";
import { HEALTHY_LINK } from "./simulated/sim-network.ts";
import { WALL_EPOCH_MS } from "./simulated/sim-process.ts";
import { decodeRaftMessage } from "../transport/message-codec.ts";
import { TimeDriver } from "./simulated/time-driver.ts";
import { preloadInspection } from "../engine/feature-metrics.ts";

const TEST_CLUSTER_LOG_TERMS_MAX = 64;
/** The most nodes that a cluster starts with. */
const TEST_CLUSTER_NODES_MAX = 9;
/** leader() and settle() time out after this long, or after this many election timeouts if that is longer. */
const TEST_CLUSTER_WAIT_MS_MIN = 120_000;
const TEST_CLUSTER_WAIT_ELECTIONS = 30;

export interface TestClusterOptions {
  /** 1 to 9 nodes, named n1, n2 and so on. Default: 3. */
  readonly nodes?: number | undefined;
  /** Determines every delay, loss and election. Default: random. Print `cluster.seed` when a test fails. */
  readonly seed?: number | undefined;
  /**
   * With "virtual", the default, time stands still while anything is runnable or nothing is waiting
   * on the cluster, and otherwise jumps to the next timer, so ten seconds pass in milliseconds. The
   * code under test may wait only on the cluster or on cluster.clock.
   *
   * With "real", time follows the wall clock. Use it for code that waits on anything else.
   *
   * With "manual", time passes only during `clock.advance()` and `close()`, so start a call, advance,
   * and then await it. The size of the steps does not affect the run.
   */
  readonly time?: "virtual" | "real" | "manual" | undefined;
  /** Called when a node sends a message to a peer, even if the network then drops it. Must not throw or call the cluster. */
  readonly onMessage?: ((message: TestMessage) => void) | undefined;
  readonly engine?:
    | Partial<Omit<EngineOptions, "dataDir" | "name" | "bootstrap" | "peer" | "thread" | "workerUrl" | "backup">>
    | undefined;
}

export interface LinkFault {
  /** Fraction of frames that are dropped, from 0 to 1. */
  readonly lossRate?: number | undefined;
  readonly delayMs?: number | undefined;
  readonly duplicateRate?: number | undefined;
}

/** A message between two nodes of a test cluster. */
export interface TestMessage {
  /** The sender's name. */
  readonly from: string;
  /** The recipient's name. */
  readonly to: string;
  /** The Raft message, such as "AppendEntries" or "RequestVoteReply". "Other" for the rest, such as a forwarded write. */
  readonly kind: string;
  /** The term of a Raft message. */
  readonly term: number | undefined;
}

/** The Raft state of a node in a test cluster. */
export interface TestNodeState {
  /** The node's own view: a partitioned leader remains "leader" until it steps down. "candidate" includes the pre-vote phase. */
  readonly role: "leader" | "candidate" | "follower" | "learner";
  /** The node's current term. */
  readonly term: number;
  /** The highest index that the node knows to be committed. */
  readonly commitIndex: number;
  /** The index of the last entry in the node's log. */
  readonly lastIndex: number;
  /** The terms of up to 64 entries, ending at `lastIndex`. */
  readonly logTerms: readonly number[];
}

export interface TestCluster extends AsyncDisposable {
  readonly seed: number;
  /** A 32-bit hash of the simulated events so far and their times. Identical runs have the same hash. */
  readonly traceHash: number;
  /** Returns a node's Raft state without affecting the run, or undefined while it is down or has no log. */
  inspect(name: string): TestNodeState | undefined;
  /** The running engines, in the order n1, n2 and so on. */
  readonly engines: readonly Engine[];
  /** Returns the engine with this name. Throws if it is down. */
  engine(name: string): Engine;
  /**
   * Creates a remote client, like connect(). It reaches the members over the simulated network and
   * closes with the cluster. For link() and partition(), clients are named c1, c2 and so on. `tls`,
   * `auth` and `thread` have no effect.
   */
  connect(options?: Omit<ConnectOptions, "endpoints">): Promise<RemoteClient>;
  /** Waits for a leader that a majority follows. Rejects with TIMEOUT if there is none within two minutes. */
  leader(): Promise<Engine>;
  readonly clock: {
    now(): Date;
    sleep(ms: number, options?: { readonly signal?: AbortSignal | undefined }): Promise<void>;
    /** Runs everything that is due within this time. */
    advance(ms: number): Promise<void>;
  };
  /**
   * Partitions the network so that members can reach only their own group. An omitted member is
   * isolated, while an omitted client keeps its connections unchanged.
   */
  partition(...groups: readonly (readonly string[])[]): void;
  /** Injects faults into the traffic in one direction. */
  link(from: string, to: string, fault: LinkFault | "cut"): void;
  /** Clears all network faults. */
  heal(): void;
  /** Cuts the power. Unsynced data is lost, and calls to this engine reject. */
  crash(name: string): Promise<void>;
  /** Crashes the machine and empties its disk. It can rejoin after `restart()` if `engine.ifWiped` is "replace". */
  wipe(name: string): Promise<void>;
  /** Opens a new engine on the machine's disk. Resolves when it is open, without waiting for a quorum. */
  restart(name: string): Promise<Engine>;
  /**
   * Starts a member on a new machine, under the next unused name, and resolves once it serves. It joins as a learner, and is
   * promoted if that makes three or five voters, unless its `role` is "learner". Rejects with TIMEOUT after two minutes, for
   * example without a majority.
   */
  addMember(options?: Pick<EngineOptions, "role">): Promise<Engine>;
  /**
   * Removes a member, running or down, and then cuts its power. Rejects like `Cluster.remove`, and then leaves it running.
   * To test a graceful departure, call `close({ leave: true })` on its engine instead.
   */
  removeMember(name: string): Promise<void>;
  /** Pauses the member, as SIGSTOP, a debugger or a long GC pause would. Its messages are queued. */
  pause(name: string): void;
  resume(name: string): void;
  /**
   * "full" leaves space for the current files and no more, and "ok" restores it. "failing" makes
   * syncs fail, and with them the node.
   */
  disk(name: string, fault: "slow" | "full" | "failing" | "ok"): void;
  /**
   * Clears all network faults. Waits until all running engines agree on a leader and have the same
   * applied index. Engines that are paused, failed, closed or removed, or whose disk is full, are
   * not waited for. Rejects with TIMEOUT after two minutes, for example without a majority.
   */
  settle(): Promise<void>;
  close(): Promise<void>;
}

/** In these states an engine never catches up. */
const TERMINAL_STATES: ReadonlySet<string> = new Set(["failed", "closed", "removed"]);
const SLOW_DISK = { minMs: 50, maxMs: 200 };

const OPTION_NAMES: ReadonlySet<string> = new Set(["nodes", "seed", "time", "engine", "onMessage"]);
const MEMBER_OPTION_NAMES: ReadonlySet<string> = new Set(["role"]);
const LINK_FAULT_NAMES: ReadonlySet<string> = new Set(["lossRate", "delayMs", "duplicateRate"]);
/** Engine options that the cluster sets itself. */
const RESERVED_ENGINE_OPTIONS = ["dataDir", "name", "bootstrap", "peer", "thread", "workerUrl"];

/**
 * Resolves when all nodes are open and serving. Rejects with INVALID_ARGUMENT.
 *
 * @experimental
 */
export async function createTestCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  checkOptions(options, OPTION_NAMES, "options");
  const { nodes = 3, seed = randomInt(2 ** 31), time = "virtual", onMessage } = options;
  if (!Number.isSafeInteger(nodes) || nodes < 1 || nodes > TEST_CLUSTER_NODES_MAX)
    throw invalidArgument("nodes", `must be an integer from 1 to ${TEST_CLUSTER_NODES_MAX}, got ${String(nodes)}`);
  if (!Number.isSafeInteger(seed)) throw invalidArgument("seed", `must be an integer, got ${String(seed)}`);
  checkChoice(time, "time", ["virtual", "real", "manual"]);
  if (onMessage !== undefined) checkCallback(onMessage, "onMessage");
  for (const name of RESERVED_ENGINE_OPTIONS)
    if (Object.hasOwn(options.engine ?? {}, name))
      throw invalidArgument(`engine.${name}`, "must not be set, because the test cluster sets it for each engine");
  const machines = new SimCluster({ seed, nodes, engine: options.engine ?? {} });
  if (onMessage !== undefined) observeMessages(machines, onMessage);
  const maxWaitMs = Math.max(TEST_CLUSTER_WAIT_MS_MIN, TEST_CLUSTER_WAIT_ELECTIONS * (options.engine?.electionTimeoutMs ?? 0));
  const cluster = new VirtualCluster(machines, seed, time === "real" ? "real" : "virtual", maxWaitMs);
  await cluster.open(time === "manual");
  return cluster;
}

class VirtualCluster implements TestCluster {
  readonly seed: number;
  readonly clock: TestCluster["clock"];
  readonly #cluster: SimCluster;
  readonly #driver: TimeDriver;
  readonly #engines = new Map<string, DrivenEngine>();
  readonly #simClients: SimClients;
  readonly #clients: Client[] = [];
  readonly #fullDisks = new Set<string>();
  readonly #maxWaitMs: number;
  #closing: Promise<void> | undefined;

  constructor(cluster: SimCluster, seed: number, time: "virtual" | "real", maxWaitMs: number) {
    this.seed = seed;
    this.#maxWaitMs = maxWaitMs;
    this.#cluster = cluster;
    const driver = new TimeDriver(cluster.scheduler, time);
    this.#driver = driver;
    this.#simClients = new SimClients(cluster);
    cluster.onOpened = (node, engine) => {
      this.#engines.set(node.name, createDrivenEngine(engine, driver));
      this.#simClients.serve(node);
    };
    const toDuration = (ms: number): number => {
      if (typeof ms !== "number" || Number.isNaN(ms)) throw invalidArgument("ms", `must be a number, got ${describeValue(ms)}`);
      return Math.max(0, ms);
    };
    this.clock = {
      now: () => new Date(WALL_EPOCH_MS + cluster.scheduler.now),
      sleep: async (ms, options) => await driver.sleep(toDuration(ms), options?.signal),
      advance: async (ms) => await driver.advance(toDuration(ms)),
    };
  }

  async open(isManual: boolean): Promise<void> {
    await preloadInspection();
    const { nodes } = this.#cluster;
    for (const node of nodes) this.#cluster.start(node);
    await this.#driver.waitUntil(() =>
      nodes.every((node) => node.engine?.state.kind === "ready" || node.openError !== undefined),
    );
    for (const { openError } of nodes) if (openError !== undefined) throw openError;
    if (isManual) await this.#driver.enterManualMode();
  }

  get traceHash(): number {
    return this.#cluster.scheduler.traceHash;
  }

  inspect(name: string): TestNodeState | undefined {
    return inspectNode(this.#cluster.node(name));
  }

  get engines(): readonly Engine[] {
    return this.#cluster.nodes.flatMap(({ name }) => this.#engines.get(name)?.engine ?? []);
  }

  engine(name: string): Engine {
    const driven = this.#engines.get(this.#cluster.node(name).name);
    if (driven === undefined) throw invalidArgument("name", `${name} is down`);
    return driven.engine;
  }

  async connect(options: Omit<ConnectOptions, "endpoints"> = {}): Promise<RemoteClient> {
    this.#checkOpen();
    const { engine: client } = createDrivenEngine(await this.#driver.wait(this.#simClients.connect(options)), this.#driver);
    this.#clients.push(client);
    return client;
  }

  async leader(): Promise<Engine> {
    const deadline = this.#cluster.scheduler.now + this.#maxWaitMs;
    for (;;) {
      const claimants = (): readonly SimNode[] => this.#running().filter(({ engine }) => engine!.isLeader());
      await this.#waitUntil(() => claimants().length > 0, deadline, "has no leader");
      // A partitioned leader may still consider itself the leader. A linearizable read shows
      // whether a majority follows it.
      for (const engine of claimants().map(({ name }) => this.engine(name)))
        if ((await engine.listMembers({ timeoutMs: 5_000 }).catch(() => undefined)) !== undefined && engine.isLeader())
          return engine;
      await this.#driver.sleep(1);
    }
  }

  #running(): readonly SimNode[] {
    return this.#cluster.nodes.filter(
      ({ engine, process }) => engine !== undefined && process?.isRunning === true && !TERMINAL_STATES.has(engine.state.kind),
    );
  }

  async #waitUntil(condition: () => boolean, deadline: number, problem: string): Promise<void> {
    const { scheduler } = this.#cluster;
    const startedAt = scheduler.now;
    while (scheduler.now <= deadline) {
      if (condition()) return;
      // A long wait polls less often, so that a hopeless one fails quickly.
      await this.#driver.sleep(1 + Math.floor((scheduler.now - startedAt) / 1_000));
    }
    const states = this.#cluster.nodes.map(
      ({ name, engine, process }) => `${name} is ${process?.isPaused === true ? "paused" : (engine?.state.kind ?? "down")}`,
    );
    const details = { timeoutMs: this.#maxWaitMs, waitedFor: "leader" } as const;
    throw new EngineError("TIMEOUT", `the cluster ${problem} after ${this.#maxWaitMs} ms: ${states.join(", ")}`, details);
  }

  partition(...groups: readonly (readonly string[])[]): void {
    const machines = groups.flat().map((name) => this.#machine(name));
    this.#cluster.network.partition([...new Set([...this.#cluster.nodes.map(({ name }) => name), ...machines])], groups);
  }

  link(from: string, to: string, fault: LinkFault | "cut"): void {
    if (fault !== "cut") checkOptions(fault, LINK_FAULT_NAMES, "fault");
    const { lossRate = 0, duplicateRate = 0, delayMs } = fault === "cut" ? {} : fault;
    for (const [name, rate] of Object.entries({ lossRate, duplicateRate }))
      checkNumber(rate, name, { min: 0, max: 1, integer: false });
    checkNumber(delayMs, "delayMs", { min: 0, integer: false });
    this.#cluster.network.setLinkFaults(this.#machine(from), this.#machine(to), {
      ...HEALTHY_LINK,
      ...(delayMs === undefined ? {} : { delayMinMs: delayMs, delayMaxMs: delayMs }),
      lossRate,
      duplicateRate,
      cut: fault === "cut",
    });
  }

  heal(): void {
    this.#cluster.network.heal();
  }

  async crash(name: string): Promise<void> {
    const node = this.#cluster.node(name);
    const driven = this.#engines.get(name);
    this.#engines.delete(name);
    this.#cluster.crash(node);
    driven?.crash();
    // Let the code that awaited the engine run before anything else happens.
    await Promise.resolve();
  }

  async wipe(name: string): Promise<void> {
    const node = this.#cluster.node(name);
    const crashed = this.crash(name);
    this.#cluster.wipe(node);
    await crashed;
  }

  async restart(name: string): Promise<Engine> {
    const node = this.#cluster.node(name);
    if (node.process !== undefined) await this.crash(name);
    this.#cluster.start(node);
    await this.#driver.waitUntil(() => node.engine !== undefined || node.openError !== undefined);
    if (node.openError !== undefined) throw node.openError;
    return this.engine(name);
  }

  async addMember(options: Pick<EngineOptions, "role"> = {}): Promise<Engine> {
    checkOptions(options, MEMBER_OPTION_NAMES, "options");
    const { role = "voter" } = options;
    checkChoice(role, "role", ["voter", "learner"]);
    this.#checkOpen();
    const engine = await this.restart(this.#cluster.add({ role }).name);
    await engine.waitReady({ timeoutMs: this.#maxWaitMs });
    return engine;
  }

  async removeMember(name: string): Promise<void> {
    this.#cluster.node(name);
    this.#checkOpen();
    const leader = await this.leader();
    const { members } = await leader.listMembers();
    // A wiped member shares its name with its replacement for a while.
    for (const { id } of members.filter((member) => member.name === name))
      await leader.cluster.remove(id).catch((error: unknown) => {
        // A leader that removes itself may learn of that before the call returns.
        if (id !== leader.memberId || leader.state.kind !== "removed") throw error;
      });
    await this.crash(name);
  }

  pause(name: string): void {
    this.#cluster.pause(this.#cluster.node(name));
  }

  resume(name: string): void {
    this.#cluster.resume(this.#cluster.node(name));
  }

  disk(name: string, fault: "slow" | "full" | "failing" | "ok"): void {
    const { disk } = this.#cluster.node(name);
    checkChoice(fault, "fault", ["slow", "full", "failing", "ok"]);
    this.#fullDisks[fault === "full" ? "add" : "delete"](name);
    disk.fileSystem.clearFaults();
    disk.speed = fault === "slow" ? SLOW_DISK : HEALTHY_DISK;
    if (fault === "full") disk.fileSystem.limit(0);
    disk.fileSystem.failsSyncs = fault === "failing";
  }

  async settle(): Promise<void> {
    this.heal();
    const isSettled = (): boolean => {
      const running = this.#running();
      // The others still follow a leader that has just crashed or paused.
      const leader = running.find(({ engine }) => engine!.isLeader());
      if (leader === undefined) return false;
      const follows = (node: SimNode): boolean =>
        (node.engine!.state.kind === "ready" || (node.engine!.state.kind === "full" && this.#fullDisks.size > 0)) &&
        node.engine!.leader()?.id === leader.engine!.memberId &&
        this.#cluster.inspect(node)?.appliedIndex === this.#cluster.inspect(leader)?.appliedIndex;
      return running.every((node) => follows(node) || (this.#fullDisks.has(node.name) && node.engine!.state.kind === "full"));
    };
    await this.#waitUntil(isSettled, this.#cluster.scheduler.now + this.#maxWaitMs, "has not settled");
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    this.#driver.leaveManualMode();
    for (const node of this.#cluster.nodes) if (node.process?.isPaused === true) this.#cluster.resume(node);
    await Promise.all(this.#clients.map((client) => client.close()));
    await Promise.all(this.engines.map((engine) => engine.close()));
    for (const node of this.#cluster.nodes) this.#cluster.kill(node);
    this.#driver.close();
  }

  #checkOpen(): void {
    if (this.#closing !== undefined) throw new EngineError("CLOSED", "the cluster is closed", {});
  }

  /** Returns the name of a client or a node. Throws if it is neither. */
  #machine(name: string): string {
    return this.#simClients.names.includes(name) ? name : this.#cluster.node(name).name;
  }
}

function observeMessages({ network, nodes }: SimCluster, onMessage: (message: TestMessage) => void): void {
  // Remembers former members too, because peers keep sending to a machine that has vanished.
  const names = new Map<string, string>();
  network.observe = (sender, recipientId, _, frame) => {
    names.set(sender.memberId, sender.name);
    const to = names.get(recipientId) ?? nodes.find((node) => node.inspect?.().raft?.id === recipientId)?.name;
    if (to === undefined) return;
    const message = decodeRaftMessage(frame, { from: sender.memberId, to: recipientId });
    onMessage({ from: sender.name, to, kind: message?.kind ?? "Other", term: message?.term });
  };
}

function inspectNode(node: SimNode): TestNodeState | undefined {
  const raft = node.inspect?.().raft;
  if (raft === undefined) return undefined;
  const { term, commitIndex, lastIndex } = raft;
  const length = Math.min(TEST_CLUSTER_LOG_TERMS_MAX, lastIndex - raft.firstIndex + 1);
  const role = raft.role === "preCandidate" ? "candidate" : raft.role;
  return {
    role: role === "follower" && !raft.isVoter() ? "learner" : role,
    term,
    commitIndex,
    lastIndex,
    logTerms: Array.from({ length }, (_, offset) => raft.termAt(lastIndex - length + 1 + offset)!),
  };
}

/**
 * Runs one seed of a cluster with user state machines. Clients propose unique strings and read
 * their count while faults come and go, and then everything heals.
 *
 * The state machine keeps the strings in order, so its final list is the total order of commands.
 * Each acknowledged command must appear exactly once, at the position that its response gave, and
 * all other responses must be consistent with the list.
 */
import { openEmbeddedRaftNode, resolveRaftOptions } from "../../src/engine/raft-node/open-raft-node.ts";
import type { RaftNode } from "../../src/engine/raft-node/raft-node.ts";
import { EngineError } from "../../src/errors.ts";
import { RecordingMachine, type RecordingResult } from "../../src/node/user-machine/test/recording-machine.ts";
import { CheckFailure } from "./checkers/history.ts";
import { Nemesis } from "./nemesis.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import { LivenessFailure } from "./simulation.ts";
import { generatePlan, type SwarmPlan, type SwarmProfile } from "./fault-plan.ts";
import { FaultyCluster, type SimNodeKind, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

export interface RaftSimulationOptions {
  readonly seed: number;
  readonly profile?: SwarmProfile;
  readonly trace?: (text: string) => void;
}

export interface RaftSimulationResult {
  readonly traceHash: number;
  /** Number of commands in the final list. */
  readonly commands: number;
  readonly acknowledged: number;
  readonly reads: number;
  /** Number of times that a state machine was restored from a snapshot. */
  readonly restored: number;
}

export type SimulateRaft = (options: RaftSimulationOptions) => Promise<RaftSimulationResult>;

interface Proposal {
  readonly text: string;
  readonly calledAt: number;
  outcome: "pending" | "acknowledged" | "unknown" | "rejected";
  endedAt: number;
  count: number;
}

interface ReadRecord {
  readonly calledAt: number;
  readonly endedAt: number;
  readonly count: number;
}

const STEP_MS = 50;
const HEAL_MS_MIN = 20_000;
const HEAL_ELECTION_TIMEOUTS = 30;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Runs one seed. Rejects with CheckFailure, LivenessFailure, or whatever the code under test throws. */
export const simulate: SimulateRaft = async (options) => {
  const simulation = new RaftSimulation(options);
  return simulation.run();
};

class RaftSimulation {
  readonly #cluster: ObservedCluster<RaftNode>;
  readonly #nemesis: Nemesis<RaftNode>;
  readonly #plan: SwarmPlan;
  readonly #proposals: Proposal[] = [];
  /** Results of linearizable and lease reads. */
  readonly #reads: ReadRecord[] = [];
  readonly #machines: RecordingMachine[] = [];
  #stopped = false;
  #failure: Error | undefined;

  constructor({ seed, profile, trace }: RaftSimulationOptions) {
    const planRandom = new FaultyCluster({ seed, nodes: 0 }).random.split("plan");
    const plan = generatePlan(planRandom, profile);
    this.#plan = plan;
    const { electionTimeoutMs, heartbeatMs, minSnapshotLogBytes, segmentBytes, clockDrift, nodes } = plan;
    this.#cluster = new ObservedCluster<RaftNode>({
      seed,
      nodes,
      clockDrift,
      segmentBytes,
      engine: { electionTimeoutMs, heartbeatMs },
      node: { minSnapshotLogBytes },
      kind: this.#kind(seed),
    });
    this.#cluster.scheduler.onTrace = trace;
    this.#nemesis = new Nemesis<RaftNode>(this.#cluster, plan);
    this.#cluster.onOpened = (node, raftNode) => this.#attach(node, raftNode);
  }

  #kind(seed: number): SimNodeKind<RaftNode> {
    return {
      resolve: (options) => resolveRaftOptions({ ...options, thread: "inline", stateMachine: () => new RecordingMachine() }),
      openStateMachine: () => {
        const machine = new RecordingMachine({ isAsync: (seed + this.#machines.length) % 2 === 0 });
        this.#machines.push(machine);
        return Promise.resolve(machine);
      },
      open: (port, clock, settings) => openEmbeddedRaftNode(port, clock, settings),
    };
  }

  async run(): Promise<RaftSimulationResult> {
    const { scheduler, nodes } = this.#cluster;
    const checkInvariants = scheduler.afterEvent;
    scheduler.afterEvent = () => {
      checkInvariants?.();
      this.#throwUnexpected();
    };
    for (const node of nodes) scheduler.after(this.#cluster.random.below(200), () => this.#cluster.start(node));
    await this.#waitUntil("the cluster is bootstrapped", () => nodes.every((node) => node.engine?.state.kind === "ready"));
    this.#nemesis.start();
    await scheduler.advance(this.#plan.faultsMs);
    this.#nemesis.stop();
    const healthy = (): readonly FaultyNode<RaftNode>[] => nodes.filter((node) => !this.#isLost(node));
    await this.#waitUntil("all members are ready", () => healthy().every((node) => node.engine?.state.kind === "ready"));
    const waiting = new Set(healthy());
    for (const node of waiting) this.#finalWrite(node, () => waiting.delete(node));
    await this.#waitUntil("every member accepts a command", () => waiting.size === 0);
    this.#stopped = true;
    await scheduler.advance(this.#plan.workload.timeoutMs + 3_000);
    await this.#waitUntil(
      "all members have the same applied index",
      () => new Set(healthy().map((node) => this.#cluster.inspect(node)?.appliedIndex)).size === 1,
    );
    const lists = await this.#lists(healthy());
    this.#check(lists);
    return {
      traceHash: scheduler.traceHash,
      commands: lists[0]?.length ?? 0,
      acknowledged: this.#proposals.filter(({ outcome }) => outcome === "acknowledged").length,
      reads: this.#reads.length,
      restored: this.#machines.reduce((sum, { restoreCount }) => sum + restoreCount, 0),
    };
  }

  #isLost(node: FaultyNode<RaftNode>): boolean {
    if (this.#nemesis.corrupted.has(node.name) && node.openError !== undefined) return true;
    return this.#nemesis.wiped.has(node.name) && node.engine?.state.kind !== "ready";
  }

  /** Starts clients on a node. They run for the lifetime of its process. */
  #attach(node: FaultyNode<RaftNode>, raftNode: RaftNode): void {
    const { process } = node;
    if (process === undefined) return;
    const { workload } = this.#plan;
    for (let client = 0; client < workload.clientsPerNode; client++) {
      const name = `${client}@${node.name}#${node.boot}`;
      const random = this.#cluster.random.split(`client ${name}`);
      let calls = 0;
      const next = (): void => {
        process.applicationClock.setTimer(random.fraction() * 2 * workload.thinkMs, () => {
          if (this.#stopped) return;
          const isWrite = random.chance(workload.writeShare);
          const pending = isWrite
            ? this.#propose(
                raftNode,
                `${name} ${calls++}${random.chance(workload.bigShare) ? "x".repeat(workload.bigBytes) : ""}`,
              )
            : this.#read(raftNode, random.chance(workload.leaseReadShare) ? "lease" : "linearizable");
          pending.then(next, (error: unknown) => this.#onFailure(error));
        });
      };
      next();
    }
  }

  async #propose(raftNode: RaftNode, text: string): Promise<Proposal> {
    const { scheduler } = this.#cluster;
    const proposal: Proposal = { text, calledAt: scheduler.now, outcome: "pending", endedAt: Number.POSITIVE_INFINITY, count: 0 };
    this.#proposals.push(proposal);
    try {
      const { result } = await raftNode.propose(encoder.encode(text), { timeoutMs: this.#plan.workload.timeoutMs });
      proposal.count = (JSON.parse(decoder.decode(result)) as RecordingResult).count;
      proposal.outcome = "acknowledged";
    } catch (error) {
      if (!EngineError.is(error) || error.code === "INTERNAL" || error.code === "INVALID_ARGUMENT") throw error;
      proposal.outcome = error.mayHaveApplied ? "unknown" : "rejected";
    }
    proposal.endedAt = scheduler.now;
    return proposal;
  }

  async #read(raftNode: RaftNode, consistency: "linearizable" | "lease"): Promise<void> {
    const { scheduler } = this.#cluster;
    const calledAt = scheduler.now;
    try {
      const result = await raftNode.read(encoder.encode("count"), { consistency, timeoutMs: this.#plan.workload.timeoutMs });
      this.#reads.push({ calledAt, endedAt: scheduler.now, count: Number(decoder.decode(result)) });
    } catch (error) {
      if (!EngineError.is(error) || error.code === "INTERNAL" || error.code === "INVALID_ARGUMENT") throw error;
    }
  }

  #finalWrite(node: FaultyNode<RaftNode>, done: () => void, attempt = 0): void {
    if (node.engine === undefined) return;
    this.#propose(node.engine, `final ${attempt}@${node.name}`).then(
      ({ outcome }) => (outcome === "acknowledged" ? done() : this.#finalWrite(node, done, attempt + 1)),
      (error: unknown) => this.#onFailure(error),
    );
  }

  async #lists(nodes: readonly FaultyNode<RaftNode>[]): Promise<readonly (readonly string[])[]> {
    const lists: (readonly string[])[] = [];
    for (const { engine } of nodes) {
      engine?.read(encoder.encode("all"), { consistency: "eventual" }).then(
        (result) => lists.push(JSON.parse(decoder.decode(result)) as string[]),
        (error: unknown) => this.#onFailure(error),
      );
    }
    await this.#waitUntil("every member returns its list", () => lists.length === nodes.length);
    return lists;
  }

  #check(lists: readonly (readonly string[])[]): void {
    const [list = []] = lists;
    for (const other of lists) {
      if (JSON.stringify(other) !== JSON.stringify(list))
        throw new CheckFailure("replicas equal", "two members hold different lists");
    }
    const positions = new Map(list.map((text, i) => [text, i + 1]));
    if (positions.size !== list.length) throw new CheckFailure("exactly once", "a command was applied twice");
    const proposals = new Map(this.#proposals.map((proposal) => [proposal.text, proposal]));
    for (const text of list) if (!proposals.has(text)) throw new CheckFailure("exactly once", `${text} was never proposed`);
    for (const { text, outcome, count } of this.#proposals) {
      const position = positions.get(text);
      if (outcome === "rejected" && position !== undefined)
        throw new CheckFailure("exactly once", `${text} was rejected but applied`);
      if (outcome === "acknowledged" && position !== count)
        throw new CheckFailure("exactly once", `${text} was acknowledged at position ${count} but is at ${position}`);
    }
    this.#checkOrder(list.map((text) => proposals.get(text) as Proposal));
  }

  /**
   * Checks linearizability. The list only grows, so a call that completed before another started
   * must not have a later position.
   */
  #checkOrder(order: readonly Proposal[]): void {
    const events = [
      ...order.map(({ calledAt, outcome, endedAt }, i) => ({
        called: calledAt,
        endedAt: outcome === "acknowledged" ? endedAt : Infinity,
        low: i + 1,
        high: i + 1,
      })),
      // A read that counts N commands is positioned between commands N and N + 1.
      ...this.#reads.map(({ calledAt, endedAt, count }) => ({ called: calledAt, endedAt, low: count + 0.5, high: count })),
    ].sort((a, b) => a.called - b.called);
    const byEnd = events.toSorted((a, b) => a.endedAt - b.endedAt);
    let next = 0;
    let position = 0;
    for (const event of events) {
      for (; next < byEnd.length && (byEnd[next]?.endedAt ?? Infinity) < event.called; next++)
        position = Math.max(position, byEnd[next]?.high ?? 0);
      if (event.low < position)
        throw new CheckFailure(
          "linearizability",
          `a call has position ${event.low}, but position ${position} was returned before it started`,
        );
    }
    for (const { endedAt, count } of this.#reads) {
      const last = order[count - 1];
      if (count > 0 && (last === undefined || last.calledAt > endedAt))
        throw new CheckFailure("linearizability", `a read saw ${count} commands before the last was proposed`);
    }
  }

  #onFailure(error: unknown): void {
    this.#failure ??= error instanceof Error ? error : new Error(String(error));
  }

  #throwUnexpected(): void {
    if (this.#failure !== undefined) throw this.#failure;
    for (const { name, engine } of this.#cluster.nodes) {
      const state = engine?.state;
      if (state?.kind !== "failed") continue;
      if (state.error.code === "INTERNAL") throw state.error;
      if (state.error.code === "CORRUPT" && !this.#nemesis.corrupted.has(name)) throw state.error;
    }
  }

  async #waitUntil(description: string, condition: () => boolean): Promise<void> {
    const { scheduler } = this.#cluster;
    const allowedMs = Math.max(HEAL_MS_MIN, HEAL_ELECTION_TIMEOUTS * this.#plan.electionTimeoutMs);
    const deadline = scheduler.now + allowedMs;
    while (!condition()) {
      if (scheduler.now > deadline) {
        const states = this.#cluster.nodes.map(
          (node) => `${node.name}: ${JSON.stringify(node.engine?.state ?? node.openError?.message)}`,
        );
        throw new LivenessFailure(`timed out after ${allowedMs} ms waiting until ${description}\n  ${states.join("\n  ")}`);
      }
      await scheduler.advance(STEP_MS);
    }
  }
}

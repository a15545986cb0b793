/**
 * Runs one seed of a cluster with remote clients, each of which has its own session and sends calls
 * to any node. Some replies are lost, in which case the client retries with the same sequence
 * numbers, possibly on another node, until it gets a response. Some calls are duplicated from the
 * start.
 *
 * All clients increment one counter with transactions. Its final value must equal the number of
 * acknowledged increments, and two responses to the same call must be identical.
 */
import { openEmbeddedEngine } from "../../src/engine/embedded-engine.ts";
import { resolveOptions } from "../../src/options/resolve-options.ts";
import type { Engine } from "../../src/engine/engine.ts";
import { CommandBatch } from "../../src/core/kv/commands/command.ts";
import { ResultReader } from "../../src/core/kv/results/result.ts";
import { writeBatchSession } from "../../src/core/batch.ts";
import { packTxn } from "../../src/core/kv/commands/txn-codec.ts";
import type { FromNode, NodePort } from "../../src/protocol/messages.ts";
import { CheckFailure } from "./checkers/history.ts";
import { Nemesis } from "./nemesis.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { LivenessFailure } from "./simulation.ts";
import { generatePlan, type SwarmPlan, type SwarmProfile } from "./fault-plan.ts";
import { FaultyCluster, type SimNodeClient, type FaultyNode } from "../../src/testing/test/faulty-cluster.ts";

export interface SessionSimulationOptions {
  readonly seed: number;
  readonly profile?: SwarmProfile;
}

export interface SessionSimulationResult {
  readonly traceHash: number;
  readonly increments: number;
  /** Number of retries. */
  readonly retries: number;
  /** Number of duplicate responses. */
  readonly repeated: number;
}

export type SimulateSessions = (options: SessionSimulationOptions) => Promise<SessionSimulationResult>;

interface SessionCounts {
  increments: number;
  retries: number;
  repeated: number;
}

const CLIENTS = 3;
const LANES = 2;
const WINDOW = 4;
const SESSION_TTL_MS = 120_000;
const STEP_MS = 50;
const HEAL_MS = 30_000;
const RETRY_MS = 150;
const COUNTER = new TextEncoder().encode("counter");
/** First ID of the calls that bypass the engine. The engine's own calls have lower IDs. */
const FIRST_CALL = 2 ** 40;

/** Runs one seed. Rejects with CheckFailure, LivenessFailure, or whatever the code under test throws. */
export const simulate: SimulateSessions = (options) => new SessionSimulation(options).run();

/** An engine, plus a way to bypass it and send writes with caller-chosen session sequence numbers. */
class SessionEngine implements SimNodeClient {
  readonly engine: Engine;
  readonly #port: NodePort;
  readonly #pending: Map<number, (results: Uint8Array) => void>;
  #next = FIRST_CALL;

  private constructor(engine: Engine, port: NodePort, pending: Map<number, (results: Uint8Array) => void>) {
    this.engine = engine;
    this.#port = port;
    this.#pending = pending;
  }

  static async open(port: NodePort, open: (port: NodePort) => Promise<Engine>): Promise<SessionEngine> {
    const pending = new Map<number, (results: Uint8Array) => void>();
    const isOwn = (message: FromNode): boolean => "call" in message && message.call >= FIRST_CALL;
    const engine = await open({
      post: (messages) => port.post(messages),
      onMessages: (receive) =>
        port.onMessages((messages) => {
          for (const message of messages)
            if (isOwn(message) && message.kind === "written") pending.get(message.call)?.(message.results);
          receive(messages.filter((message) => !isOwn(message)));
        }),
      onExit: (listener) => port.onExit(listener),
      ref: () => port.ref(),
      unref: () => port.unref(),
      terminate: () => port.terminate(),
    });
    return new SessionEngine(engine, port, pending);
  }

  get state(): Engine["state"] {
    return this.engine.state;
  }

  isLeader(): boolean {
    return this.engine.isLeader();
  }

  close(): Promise<void> {
    return this.engine.close();
  }

  write(record: Uint8Array, onResponse: (results: Uint8Array) => void): void {
    const call = this.#next++;
    this.#pending.set(call, onResponse);
    this.#port.post([{ kind: "write", call, record, commands: 1, timeoutMs: 5_000, inSessions: true }]);
  }
}

/** A client on a machine that never fails. */
class RemoteClient {
  readonly #cluster: ObservedCluster<SessionEngine>;
  readonly #random: SimRandom;
  readonly #counts: SessionCounts;
  readonly #fail: (error: Error) => void;
  #session: { readonly high: number; readonly low: number } | undefined;
  #next = 1;
  readonly #inFlight = new Set<number>();
  isStopped = false;

  constructor(options: {
    cluster: ObservedCluster<SessionEngine>;
    random: SimRandom;
    counts: SessionCounts;
    fail: (error: Error) => void;
  }) {
    this.#cluster = options.cluster;
    this.#random = options.random;
    this.#counts = options.counts;
    this.#fail = options.fail;
    this.#openSession();
  }

  /** Whether the client has stopped and has no call in flight. */
  get isIdle(): boolean {
    return this.isStopped && this.#inFlight.size === 0;
  }

  /** Opens a session, retrying until there is a response. A session whose response was lost goes unused. */
  #openSession(): void {
    if (this.#session !== undefined || this.isStopped) return;
    const batch = new CommandBatch(64);
    batch.openSession({ window: WINDOW, lifeMs: SESSION_TTL_MS });
    this.#send(batch.finish(), (results) => {
      const reader = new ResultReader(results);
      if (this.#session !== undefined || !reader.next() || reader.session === undefined) return;
      this.#session = reader.session;
      for (let lane = 0; lane < LANES; lane++) this.#increment(0);
    });
    this.#cluster.scheduler.after(RETRY_MS, () => this.#openSession());
  }

  /** Sets the counter to `value` + 1 if it is still `value`. */
  #increment(value: number): void {
    if (this.isStopped) return;
    // Stay within the window, because a sequence number too far beyond the oldest open one would be
    // rejected.
    if (this.#next >= Math.min(...this.#inFlight) + WINDOW) {
      this.#cluster.scheduler.after(20, () => this.#increment(value));
      return;
    }
    const text = (number: number): Uint8Array => new TextEncoder().encode(String(number));
    const batch = new CommandBatch(256, 4_096);
    batch.txn(
      packTxn({
        compare: [
          value === 0
            ? { where: COUNTER, target: "version", result: "equal", number: 0, value: new Uint8Array(0), lease: undefined }
            : { where: COUNTER, target: "value", result: "equal", number: 0, value: text(value), lease: undefined },
        ],
        success: [
          {
            kind: "put",
            key: COUNTER,
            value: text(value + 1),
            lease: undefined,
            ttlMs: undefined,
            ignoreValue: false,
            ignoreLease: false,
            prevKv: false,
          },
        ],
        failure: [{ kind: "get", key: COUNTER }],
      }),
    );
    const sequence = this.#next++;
    this.#inFlight.add(sequence);
    let firstResponse: Buffer | undefined;
    this.#request(
      { batch: batch.finish(), sequence, acked: Math.min(...this.#inFlight) - 1 },
      () => firstResponse !== undefined,
      (results) => {
        const response = Buffer.from(results);
        if (firstResponse !== undefined) {
          // A late response must match the first, unless it is a rejection because the client
          // already acknowledged the first.
          this.#counts.repeated++;
          if (response[4] === 0 && !response.equals(firstResponse))
            this.#fail(new CheckFailure("exactly once", `two different responses to sequence number ${sequence}`));
          return;
        }
        const reader = new ResultReader(results);
        if (!reader.next() || reader.rejection !== undefined) {
          this.#fail(new CheckFailure("exactly once", `sequence number ${sequence} was rejected with ${reader.rejection?.code}`));
          return;
        }
        firstResponse = response;
        this.#inFlight.delete(sequence);
        if (reader.succeeded) this.#counts.increments++;
        const opResults = reader.succeeded ? undefined : reader.opResults();
        opResults?.next();
        const current =
          opResults === undefined ? value + 1 : Number(Buffer.from(opResults.kv()?.value ?? Buffer.from("0")).toString());
        this.#cluster.scheduler.after(this.#random.below(30), () => this.#increment(current));
      },
    );
  }

  /** Resends the call with the same sequence numbers until there is a response. */
  #request(
    { batch, sequence, acked }: { readonly batch: Uint8Array; readonly sequence: number; readonly acked: number },
    hasResponse: () => boolean,
    onResponse: (results: Uint8Array) => void,
  ): void {
    const record = batch.slice();
    writeBatchSession(record, { ...this.#session!, sequence, acked });
    let attempts = 0;
    const attempt = (): void => {
      if (hasResponse()) return;
      if (attempts++ > 0) this.#counts.retries++;
      for (let times = this.#random.chance(0.2) ? 2 : 1; times > 0; times--) {
        this.#send(record.slice(), (results) => {
          // Some replies are lost.
          if (!this.#random.chance(0.2)) onResponse(results);
        });
      }
      this.#cluster.scheduler.after(RETRY_MS + this.#random.below(RETRY_MS), attempt);
    };
    attempt();
  }

  #send(record: Uint8Array, onResponse: (results: Uint8Array) => void): void {
    const engine = this.#random.pick(this.#cluster.nodes).engine;
    if (engine === undefined) return;
    const { scheduler } = this.#cluster;
    scheduler.after(this.#random.below(5), () => {
      engine.write(record, (results) => scheduler.after(this.#random.below(5), () => onResponse(results)));
    });
  }
}

class SessionSimulation {
  readonly #cluster: ObservedCluster<SessionEngine>;
  readonly #nemesis: Nemesis<SessionEngine>;
  readonly #plan: SwarmPlan;
  readonly #counts: SessionCounts = { increments: 0, retries: 0, repeated: 0 };
  #failure: Error | undefined;

  constructor({ seed, profile }: SessionSimulationOptions) {
    const plan = generatePlan(new FaultyCluster({ seed, nodes: 0 }).random.split("plan"), profile);
    this.#plan = plan;
    const { electionTimeoutMs, heartbeatMs, minSnapshotLogBytes, segmentBytes, clockDrift, nodes, store } = plan;
    this.#cluster = new ObservedCluster<SessionEngine>({
      seed,
      nodes,
      clockDrift,
      segmentBytes,
      engine: { electionTimeoutMs, heartbeatMs },
      node: { minSnapshotLogBytes, store },
      kind: {
        resolve: resolveOptions,
        open: (port, clock, settings, ids) =>
          SessionEngine.open(port, (wrappedPort) => openEmbeddedEngine(wrappedPort, clock, settings, ids)),
      },
    });
    this.#nemesis = new Nemesis<SessionEngine>(this.#cluster, plan);
  }

  async run(): Promise<SessionSimulationResult> {
    const { scheduler, nodes, random } = this.#cluster;
    const checkInvariants = scheduler.afterEvent;
    scheduler.afterEvent = () => {
      checkInvariants?.();
      if (this.#failure !== undefined) throw this.#failure;
    };
    for (const node of nodes) scheduler.after(random.below(200), () => this.#cluster.start(node));
    await this.#waitUntil("the cluster is bootstrapped", () => nodes.every((node) => node.engine?.state.kind === "ready"));
    const fail = (error: Error): void => void (this.#failure ??= error);
    const clients = Array.from(
      { length: CLIENTS },
      (_, i) => new RemoteClient({ cluster: this.#cluster, random: random.split(`client ${i}`), counts: this.#counts, fail }),
    );
    this.#nemesis.start();
    await scheduler.advance(this.#plan.faultsMs);
    this.#nemesis.stop();
    await this.#waitUntil("all members are ready", () =>
      nodes.every((node) => this.#isLost(node) || node.engine?.state.kind === "ready"),
    );
    await scheduler.advance(1_000);
    for (const client of clients) client.isStopped = true;
    await this.#waitUntil("every call has a response", () => clients.every((client) => client.isIdle));
    const value = await this.#counter();
    if (value !== this.#counts.increments)
      throw new CheckFailure(
        "exactly once",
        `${this.#counts.increments} increments were acknowledged, but the counter is ${value}`,
      );
    return { traceHash: scheduler.traceHash, ...this.#counts };
  }

  #isLost(node: FaultyNode<SessionEngine>): boolean {
    return this.#nemesis.wiped.has(node.name) || this.#nemesis.corrupted.has(node.name);
  }

  async #counter(): Promise<number> {
    let value: number | undefined;
    const client = this.#cluster.nodes.find((node) => node.engine?.state.kind === "ready")?.engine;
    client?.engine.get("counter").then(
      (kv) => (value = Number(kv?.text() ?? "0")),
      (error: Error) => (this.#failure ??= error),
    );
    await this.#waitUntil("the counter is read", () => value !== undefined);
    return value!;
  }

  async #waitUntil(description: string, condition: () => boolean): Promise<void> {
    const { scheduler } = this.#cluster;
    const deadline = scheduler.now + HEAL_MS;
    while (!condition()) {
      if (scheduler.now > deadline) throw new LivenessFailure(`timed out after ${HEAL_MS} ms waiting until ${description}`);
      await scheduler.advance(STEP_MS);
    }
  }
}

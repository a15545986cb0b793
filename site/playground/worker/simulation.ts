/**
 * Runs a program and its faults on a test cluster, in the sandbox or in Node.js. A step leaves no
 * mark on the cluster, and a fault applies after every event that is due at its time, so the result
 * does not depend on how the run is divided into steps.
 */
import { format } from "node:util";
import type { Engine } from "d-engine";
import { createTestCluster, type TestCluster, type TestMessage } from "d-engine/testing";
import {
  ELECTION_TIMEOUT_MS,
  ENTRIES_MAX,
  HEARTBEAT_MS,
  LATENCY_MS,
  LINES_MAX,
  LINE_CHARS_MAX,
  MESSAGES_MAX,
} from "../limits.ts";
import { FAULT_ARITY, FAULT_KINDS, NODE_NAMES, isValidFault, linkOf } from "../protocol.ts";
import type { FaultKind, Frame, Line, Message, NodeView, Run, StepRequest } from "../protocol.ts";
import { createGlobals, runProgram } from "./program.ts";

/** One boot of a node, and of the application that embeds it. */
interface Replica {
  engine?: Engine;
  /** Set while paused: the wakeups that have come due. */
  backlog?: (() => void)[] | undefined;
}

type Application = (context: { engine: Engine; log(...values: unknown[]): void; sleep(ms: number): Promise<void> }) => unknown;

const MESSAGE_KINDS: Record<string, Message["kind"]> = { Heartbeat: "heartbeat", AppendEntries: "entries", RequestVote: "vote" };

export class Simulation {
  readonly #cluster: TestCluster;
  readonly #names: readonly string[];
  readonly #startedAtMs: number;
  /** Omits the nodes that are down. */
  readonly #replicas: Map<string, Replica>;
  readonly #applications: Application[] = [];
  readonly #cutLinks = new Set<string>();
  readonly #messages: Message[] = [];
  readonly #lines: Line[] = [];
  #leader = { name: "", term: 0 };
  #appliedFaults = 0;

  static async open(run: Run): Promise<Simulation> {
    let simulation: Simulation | undefined = undefined;
    const cluster = await createTestCluster({
      seed: run.seed,
      nodes: run.size,
      time: "manual",
      engine: { heartbeatMs: HEARTBEAT_MS, electionTimeoutMs: ELECTION_TIMEOUT_MS, ifWiped: "replace" },
      onMessage: (message) => simulation && simulation.#onMessage(message),
    });
    // Start on a full minute, so that cron expressions line up with the displayed time.
    await cluster.clock.advance(60_000 - (cluster.clock.now().getTime() % 60_000));
    simulation = new Simulation(cluster, run);
    return simulation;
  }

  private constructor(cluster: TestCluster, { seed, size, program }: Run) {
    this.#cluster = cluster;
    this.#names = NODE_NAMES.slice(0, size);
    this.#startedAtMs = cluster.clock.now().getTime();
    this.#replicas = new Map(cluster.engines.map((engine) => [engine.name, { engine }]));
    this.#setLinks(this.#names, this.#names, false);
    const { name } = cluster.engines.find((engine) => engine.isLeader())!;
    this.#onLeader(name, cluster.inspect(name)!.term);

    runProgram(program, {
      ...createGlobals(seed, cluster.clock, (...values) => this.print("main", format(...values))),
      cluster: {
        ...Object.fromEntries(FAULT_KINDS.map((kind) => [kind, (...names: string[]) => this.#inject(kind, names)])),
        engine: (node: string) => cluster.engine(node),
        leader: () => this.#leader.name,
        onStart: (application: Application) => {
          this.#applications.push(application);
          for (const replica of this.#replicas.values()) void this.#launch(application, replica);
        },
      },
    }).catch((error: unknown) => this.print("error", String(error)));
  }

  /** Faults may be added between steps, but not in the past. */
  async step({ run, untilMs }: StepRequest): Promise<Frame> {
    const { clock } = this.#cluster;
    for (const { atMs, kind, names } of run.faults.slice(this.#appliedFaults)) {
      if (atMs > untilMs) break;
      await clock.advance(atMs - this.#nowMs);
      this.#inject(kind, names);
      this.#appliedFaults++;
    }
    await clock.advance(untilMs - this.#nowMs);
    return {
      timeMs: this.#nowMs,
      traceHash: this.#cluster.traceHash.toString(16).padStart(8, "0"),
      nodes: this.#names.map((name) => this.#view(name)),
      cutLinks: [...this.#cutLinks],
      messages: this.#messages.filter(({ sentAtMs }) => sentAtMs + LATENCY_MS > untilMs),
      lines: this.#lines.splice(0),
    };
  }

  print(source: string, text: string): void {
    if (this.#lines.push({ atMs: this.#nowMs, source, text: text.slice(0, LINE_CHARS_MAX) }) > LINES_MAX) this.#lines.shift();
  }

  get #nowMs(): number {
    return this.#cluster.clock.now().getTime() - this.#startedAtMs;
  }

  #view(name: string): NodeView {
    const replica = this.#replicas.get(name);
    const { role, term = 0, commitIndex = 0, lastIndex = 0, logTerms = [] } = this.#cluster.inspect(name) ?? {};
    const status = replica === undefined ? "down" : replica.backlog === undefined ? (role ?? "joining") : "paused";
    return { name, status, term, commitIndex, lastIndex, logTerms: logTerms.slice(-ENTRIES_MAX) };
  }

  #onMessage({ from, to, kind, term = 0 }: TestMessage): void {
    if (kind === "AppendEntries" && term > this.#leader.term) this.#onLeader(from, term);
    const request = kind.replace(/Reply$/, "");
    this.#messages.push({ from, to, sentAtMs: this.#nowMs, kind: MESSAGE_KINDS[request] ?? "other", isReply: request !== kind });
    if (this.#messages.length > MESSAGES_MAX) this.#messages.shift();
  }

  #onLeader(name: string, term: number): void {
    this.#leader = { name, term };
    this.print("raft", `${name} is the leader in term ${term}`);
  }

  /** The application shares its node's fate: its sleeps are delayed by a pause, and never end after a crash. */
  async #launch(application: Application, replica: Replica): Promise<void> {
    const { engine } = replica;
    if (engine === undefined) return;
    const isAlive = (): boolean => this.#replicas.get(engine.name) === replica;
    try {
      await application({
        engine,
        log: (...values) => {
          if (isAlive()) this.print(engine.name, format(...values));
        },
        sleep: async (ms) => {
          await this.#cluster.clock.sleep(ms);
          await new Promise<void>((resolve) => {
            if (replica.backlog !== undefined) replica.backlog.push(resolve);
            else if (isAlive()) resolve();
          });
        },
      });
    } catch (error) {
      if (isAlive()) this.print("error", `${engine.name}: ${String(error)}`);
    }
  }

  #inject(kind: FaultKind, names: readonly string[]): void {
    if (!isValidFault(kind, names, this.#names.length))
      throw new TypeError(`cluster.${kind}() takes ${FAULT_ARITY[kind]} of ${this.#names.join(", ")}, got ${format(names)}`);
    this.print("fault", [kind, ...names].join(" "));
    const [name = "", ...others] = names;
    const replica = this.#replicas.get(name);
    switch (kind) {
      case "crash":
        this.#replicas.delete(name);
        return void this.#cluster.crash(name);
      case "restart":
        void this.#cluster.crash(name);
        return void this.#boot(name);
      case "wipe":
        void this.#cluster.wipe(name);
        return void this.#boot(name);
      case "pause":
        if (replica !== undefined) replica.backlog ??= [];
        return this.#cluster.pause(name);
      case "resume":
        if (replica?.backlog === undefined) return;
        for (const wake of replica.backlog) wake();
        replica.backlog = undefined;
        return this.#cluster.resume(name);
      case "isolate":
        return this.#setLinks(names, this.#names, true);
      case "cut":
      case "reconnect":
        return this.#setLinks([name], others, kind === "cut");
      case "heal":
        return this.#setLinks(this.#names, this.#names, false);
    }
  }

  async #boot(name: string): Promise<void> {
    const replica: Replica = {};
    this.#replicas.set(name, replica);
    try {
      replica.engine = await this.#cluster.restart(name);
    } catch (error) {
      this.print("error", `${name}: ${String(error)}`);
    }
    if (this.#replicas.get(name) === replica)
      for (const application of this.#applications) void this.#launch(application, replica);
  }

  #setLinks(names: readonly string[], peers: readonly string[], isCut: boolean): void {
    const fault = isCut ? "cut" : { delayMs: LATENCY_MS };
    for (const name of names) {
      for (const peer of peers.filter((each) => each !== name)) {
        this.#cluster.link(name, peer, fault);
        this.#cluster.link(peer, name, fault);
        this.#cutLinks[isCut ? "add" : "delete"](linkOf(name, peer));
      }
    }
  }
}

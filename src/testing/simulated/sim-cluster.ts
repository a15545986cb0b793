/**
 * A cluster of simulated machines. Each has a clock, a disk and a process that runs the production
 * code of the node, log, data and client. This class provides the faults; its user decides when and
 * how often to inject them.
 */
import type { Engine } from "../../engine/engine.ts";
import type { EngineState } from "../../client/cluster.ts";
import { openEmbeddedEngine } from "../../engine/embedded-engine.ts";
import type { EngineOptions } from "../../engine/options/engine-options.ts";
import { resolveOptions, type EngineSettings, type ResolvedOptions } from "../../engine/options/resolve-options.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { NodePort, FromNode, ToNode } from "../../protocol/messages.ts";
import type { Environment, NodeInternals } from "../../node/context/environment.ts";
import { decodeIdentity } from "../../node/membership/identity.ts";
import type { Identity } from "../../node/context/node-context.ts";
import { openInlineNode } from "../../node/threads/inline-port.ts";
import type { StateMachine } from "../../node/context/state-machine.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";
import { loadIdentity } from "../../storage/identity-file.ts";
import { openStorage } from "../../storage/thread/disk-client.ts";
import { DISK_DIRECTORY, SimDisk } from "./sim-disk.ts";
import { SimNetwork } from "./sim-network.ts";
import { SimMachine, SimProcess } from "./sim-process.ts";
import { SimRandom } from "./sim-random.ts";
import { SimScheduler } from "./sim-scheduler.ts";

/** The interface required of any client in front of a node. */
export interface SimNodeClient {
  readonly state: EngineState;
  isLeader(): boolean;
  close(): Promise<void>;
}

/** The kind of node in a cluster. The default is key-value. */
export interface SimNodeKind<E extends SimNodeClient> {
  resolve(options: EngineOptions): ResolvedOptions;
  openStateMachine?(): Promise<StateMachine>;
  open(port: NodePort, clock: Clock, settings: EngineSettings, ids: SimRandom): Promise<E>;
}

const ENGINE: SimNodeKind<Engine> = { resolve: resolveOptions, open: openEmbeddedEngine };

export interface SimClusterOptions<E extends SimNodeClient = Engine> {
  readonly seed: number;
  readonly nodes: number;
  /** How many of the nodes, counted from the end, join the cluster formed by the others. Default: none. */
  readonly joiners?: number;
  readonly engine?: Partial<EngineOptions>;
  /** Options that applications cannot set. They exercise many code paths with little data. */
  readonly node?: Partial<NodeOptions>;
  readonly settings?: Partial<EngineSettings>;
  /** Node priorities, in node order. Default: 0. */
  readonly priorities?: readonly number[];
  /** Election timeouts, in node order, which are read at each start. Default: that of `engine`. */
  readonly electionTimeoutsMs?: readonly number[] | undefined;
  /** Maximum drift of the machines' clocks. For example, 0.02 means up to 2% fast or slow. */
  readonly clockDrift?: number;
  readonly segmentBytes?: number;
  readonly kind?: SimNodeKind<E>;
}

/** One machine, and what runs on it. */
export interface SimNode<E extends SimNodeClient = Engine> {
  readonly name: string;
  /** Empty until the node's disk has an identity. Changes when the disk is replaced. */
  memberId: string;
  readonly machine: SimMachine;
  readonly disk: SimDisk;
  /** How many times the node has been opened. */
  boot: number;
  powerLosses: number;
  /** Undefined while the machine is down. */
  process: SimProcess | undefined;
  /** Undefined until the node is open. */
  engine: E | undefined;
  openError: Error | undefined;
  inspect: (() => NodeInternals) | undefined;
}

const PORT = 7000;

export class SimCluster<E extends SimNodeClient = Engine> {
  readonly scheduler: SimScheduler = new SimScheduler();
  readonly random: SimRandom;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode<E>[];
  /** Called within the process when a node is open. */
  onOpened: ((node: SimNode<E>, engine: E) => void) | undefined;
  readonly #options: SimClusterOptions<E>;
  readonly #kind: SimNodeKind<E>;
  protected readonly bootstrap: Readonly<Record<string, string>>;

  constructor(options: SimClusterOptions<E>) {
    this.#options = options;
    // Without a kind, E is the default type.
    this.#kind = options.kind ?? (ENGINE as unknown as SimNodeKind<E>);
    this.random = new SimRandom(options.seed);
    const { scheduler } = this;
    const { clockDrift: drift = 0, segmentBytes = 64 << 10 } = options;
    this.network = new SimNetwork({ scheduler, random: this.random.split("network") });
    const names = Array.from({ length: options.nodes }, (_, i) => `n${i + 1}`);
    const initialMemberCount = options.nodes - (options.joiners ?? 0);
    this.bootstrap = Object.fromEntries(names.slice(0, initialMemberCount).map((name) => [name, addressOf(name)]));
    const clocks = this.random.split("clocks");
    this.nodes = names.map((name) => ({
      name,
      memberId: "",
      machine: new SimMachine({ name, scheduler, rate: 1 + clocks.between(-drift, drift), originMs: clocks.below(1_000_000) }),
      disk: new SimDisk({ scheduler, random: this.random.split(`disk ${name}`), segmentBytes }),
      boot: 0,
      powerLosses: 0,
      process: undefined,
      engine: undefined,
      openError: undefined,
      inspect: undefined,
    }));
  }

  node(name: string): SimNode<E> {
    const node = this.nodes.find((item) => item.name === name);
    if (node !== undefined) return node;
    throw invalidArgument("name", `unknown node ${name}: the nodes are ${this.nodes.map((item) => item.name).join(", ")}`);
  }

  /** Returns the Raft and the state machine of the running node, or undefined. */
  inspect(node: SimNode<E>): NodeInternals | undefined {
    return node.inspect?.();
  }

  /** Starts a process on the node's machine and begins opening its engine. */
  start(node: SimNode<E>): void {
    if (node.process !== undefined) return;
    const process = new SimProcess(node.machine);
    node.process = process;
    node.engine = undefined;
    node.openError = undefined;
    node.boot++;
    this.scheduler.note(`${node.name} starts`);
    process.deliverAfter(0, () => {
      this.openNode(node, process).then(
        (engine) => {
          if (node.process !== process) return;
          node.engine = engine;
          if (node.memberId === "") node.memberId = this.identity(node)?.memberId ?? "";
          this.onOpened?.(node, engine);
        },
        (error: Error) => {
          if (node.process !== process) return;
          node.openError = error;
          this.scheduler.note(`${node.name} failed to open: ${EngineError.is(error) ? error.code : error.message}`);
        },
      );
    });
  }

  /** Cuts the power. Unsynced data survives at random. */
  crash(node: SimNode<E>): void {
    if (node.process === undefined) return;
    this.scheduler.note(`${node.name} loses power`);
    node.powerLosses++;
    this.endProcess(node);
    node.disk.crash();
  }

  /** Kills the process, like `kill -9`. The machine and its page cache survive. */
  kill(node: SimNode<E>): void {
    if (node.process === undefined) return;
    this.scheduler.note(`${node.name} is killed`);
    this.endProcess(node);
    node.disk.endProcess();
  }

  /** Puts a new, empty disk into a machine that is down. */
  wipe(node: SimNode<E>): void {
    if (node.process !== undefined) throw new Error("cannot wipe the disk of a running machine");
    this.scheduler.note(`${node.name} gets an empty disk`);
    node.disk.wipe();
    node.memberId = "";
  }

  /** Returns the identity that the member would have after a power loss now, or undefined. */
  identity(node: SimNode<E>): Identity | undefined {
    const bytes = loadIdentity(node.disk.fileSystem.durableCopy(), DISK_DIRECTORY);
    return bytes === undefined ? undefined : decodeIdentity(bytes);
  }

  pause(node: SimNode<E>): void {
    this.scheduler.note(`${node.name} is paused`);
    node.process?.pause();
  }

  resume(node: SimNode<E>, random?: SimRandom): void {
    this.scheduler.note(`${node.name} resumes`);
    node.process?.resume(random);
  }

  suspend(node: SimNode<E>): void {
    this.scheduler.note(`${node.name} is suspended`);
    node.machine.suspend();
  }

  wake(node: SimNode<E>, random?: SimRandom): void {
    this.scheduler.note(`${node.name} wakes`);
    node.machine.wake();
    node.process?.wake(random);
  }

  protected endProcess(node: SimNode<E>): void {
    node.process?.kill();
    node.process = undefined;
    node.engine = undefined;
    node.inspect = undefined;
  }

  protected createEnvironment(node: SimNode<E>, process: SimProcess): Environment {
    return {
      clock: process.clock,
      // The clock restarts after a power loss, which makes earlier readings meaningless.
      clockOrigin: `${node.name} ${node.powerLosses}`,
      random: this.random.split(`node ${node.name} ${node.boot}`),
      openStorage: ({ isCorrupt }) =>
        openStorage({ port: node.disk.open(process), inlineHost: node.disk.tailHost(process), isCorrupt }),
      createTransport: (hello, events) =>
        Promise.resolve(this.network.open({ process, address: addressOf(node.name), hello, events })),
      ...(this.#kind.openStateMachine === undefined ? {} : { openStateMachine: this.#kind.openStateMachine }),
      observe: (inspect) => {
        if (node.process === process) node.inspect = inspect;
      },
    };
  }

  protected async openNode(node: SimNode<E>, process: SimProcess): Promise<E> {
    const listen = addressOf(node.name);
    const isInitialMember = Object.hasOwn(this.bootstrap, node.name);
    const { node: nodeOptions, settings } = this.#kind.resolve({
      ...this.#options.engine,
      electionTimeoutMs: this.#options.electionTimeoutsMs?.[this.nodes.indexOf(node)] ?? this.#options.engine?.electionTimeoutMs,
      dataDir: `/simulated/${node.name}`,
      name: node.name,
      thread: "inline",
      peer: { listen, insecure: true },
      ...(isInitialMember ? { bootstrap: this.bootstrap } : { join: Object.values(this.bootstrap) }),
      // A node that bootstraps alone has no peer to ask for its old membership.
      ...(isInitialMember && Object.keys(this.bootstrap).length === 1 ? { ifWiped: "fail" } : {}),
    });
    const priority = this.#options.priorities?.[this.nodes.indexOf(node)] ?? 0;
    const port = await openInlineNode(this.createEnvironment(node, process), { ...nodeOptions, ...this.#options.node, priority });
    const delays = this.random.split(`boundary ${node.name} ${node.boot}`);
    const ids = this.random.split(`application ${node.name} ${node.boot}`);
    const clientSettings = { ...settings, ...this.#options.settings };
    return this.#kind.open(delayPort(port, process, delays), process.applicationClock, clientSettings, ids);
  }
}

export function addressOf(name: string): string {
  return `${name}:${PORT}`;
}

/** Short, but long enough for messages to arrive together and for the process to be paused in between. */
const SIM_THREAD_DELAY_MS_MAX = 0.1;

/**
 * Simulates the boundary between the application thread and the node thread, in virtual time.
 * Messages are briefly delayed, arrive in order, and can arrive together. The process may be paused
 * in the meantime.
 */
export function delayPort(port: NodePort, process: SimProcess, random: SimRandom): NodePort {
  const delayed = <T>(deliver: (messages: readonly T[]) => void): ((messages: readonly T[]) => void) => {
    let pending: T[] = [];
    return (messages) => {
      const isFirst = pending.length === 0;
      pending.push(...messages);
      if (!isFirst) return;
      process.deliverAfter(random.fraction() * SIM_THREAD_DELAY_MS_MAX, () => {
        const arrived = pending;
        pending = [];
        deliver(arrived);
      });
    };
  };
  const toNode = delayed<ToNode>((messages) => port.post(messages));
  return {
    post: toNode,
    onMessages: (receive) => port.onMessages(delayed<FromNode>(receive)),
    onExit: (listener) => port.onExit((reason) => process.deliverAfter(SIM_THREAD_DELAY_MS_MAX, () => listener(reason))),
    ref: () => port.ref(),
    unref: () => port.unref(),
    terminate: () => port.terminate(),
  };
}

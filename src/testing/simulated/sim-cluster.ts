/**
 * A cluster of simulated machines. Each has a clock, a disk and a process that runs the production
 * code of the node, log, data and client. This class provides the faults; its user decides when and
 * how often to inject them.
 */
import type { Engine } from "../../engine/engine.ts";
import { openEmbeddedEngine } from "../../engine/embedded-engine.ts";
import type { EngineOptions } from "../../options/engine-options.ts";
import { resolveOptions, type EngineSettings, type ResolvedOptions } from "../../options/resolve-options.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { NodePort, FromNode, ToNode } from "../../protocol/messages.ts";
import type { Environment, NodeInternals } from "../../node/context/environment.ts";
import { openInlineNode } from "../../node/threads/inline-port.ts";
import { openStorage } from "../../storage/thread/disk-client.ts";
import { SimDisk } from "./sim-disk.ts";
import { SimNetwork } from "./sim-network.ts";
import { SimMachine, SimProcess } from "./sim-process.ts";
import { SimRandom } from "./sim-random.ts";
import { SimScheduler } from "./sim-scheduler.ts";

export interface SimClusterOptions {
  readonly seed: number;
  readonly nodes: number;
  readonly engine?: Partial<EngineOptions>;
}

/** One machine, and what runs on it. */
export interface SimNode<E = Engine> {
  readonly name: string;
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
export const SIM_SEGMENT_BYTES: number = 64 << 10;

export class SimCluster<E = Engine> {
  readonly scheduler: SimScheduler = new SimScheduler();
  readonly random: SimRandom;
  readonly network: SimNetwork;
  readonly nodes: readonly SimNode<E>[];
  /** Called within the process when a node is open. */
  onOpened: ((node: this["nodes"][number], engine: E) => void) | undefined;
  readonly #options: SimClusterOptions;
  readonly #nodes: SimNode<E>[] = [];
  readonly #clocks: SimRandom;
  /** The nodes that join instead of bootstrapping, with their own options. */
  readonly #joiners = new Map<SimNode<E>, Partial<EngineOptions>>();
  protected bootstrap: Readonly<Record<string, string>>;

  constructor(options: SimClusterOptions, Network: typeof SimNetwork = SimNetwork) {
    this.#options = options;
    this.random = new SimRandom(options.seed);
    this.network = new Network({ scheduler: this.scheduler, random: this.random.split("network") });
    const names = Array.from({ length: options.nodes }, (_, i) => `n${i + 1}`);
    this.bootstrap = Object.fromEntries(names.map((name) => [name, addressOf(name)]));
    this.#clocks = this.random.split("clocks");
    this.nodes = this.#nodes;
    for (const name of names) this.#createNode(name);
  }

  /** Adds a machine, whose node joins the others when it is started. */
  add(options: Partial<EngineOptions>): SimNode<E> {
    const node = this.#createNode(`n${this.nodes.length + 1}`);
    this.#joiners.set(node, options);
    return node;
  }

  #createNode(name: string): SimNode<E> {
    const node: SimNode<E> = {
      name,
      ...this.createHardware(name, this.#clocks, this.#options),
      boot: 0,
      powerLosses: 0,
      process: undefined,
      engine: undefined,
      openError: undefined,
      inspect: undefined,
    };
    this.#nodes.push(node);
    return node;
  }

  node(name: string): this["nodes"][number] {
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
    const process = this.createProcess(node);
    node.process = process;
    node.engine = undefined;
    node.openError = undefined;
    node.boot++;
    this.scheduler.note(`${node.name} starts`);
    process.deliverAfter(0, () => {
      this.openNode(node, process).then(
        (engine) => {
          if (node.process === process) this.opened(node, engine);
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
    // The other members of its bootstrap list may all be gone.
    if (this.#joiners.size > 0) this.#joiners.getOrInsert(node, {});
  }

  pause(node: SimNode<E>): void {
    this.scheduler.note(`${node.name} is paused`);
    node.process?.pause();
  }

  resume(node: SimNode<E>): void {
    this.scheduler.note(`${node.name} resumes`);
    node.process?.resume();
  }

  /** Called by the constructor. */
  protected createHardware(name: string, clocks: SimRandom, _options: SimClusterOptions): Pick<SimNode, "machine" | "disk"> {
    const { scheduler } = this;
    // Skip the draw that a drifting clock takes, so that a seed gives the same origins with and without drift.
    clocks.uint32();
    return {
      machine: new SimMachine({ name, scheduler, originMs: clocks.below(1_000_000) }),
      disk: new SimDisk({ scheduler, random: this.random.split(`disk ${name}`), segmentBytes: SIM_SEGMENT_BYTES }),
    };
  }

  protected createProcess(node: SimNode<E>): SimProcess {
    return new SimProcess(node.machine);
  }

  protected opened(node: SimNode<E>, engine: E): void {
    node.engine = engine;
    this.onOpened?.(node, engine);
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
      observe: (inspect) => {
        if (node.process === process) node.inspect = inspect;
      },
    };
  }

  protected engineOptions(node: SimNode<E>): EngineOptions {
    const { name } = node;
    const options: EngineOptions = {
      ...this.#options.engine,
      dataDir: `/simulated/${name}`,
      name,
      thread: "inline",
      peer: { listen: addressOf(name), insecure: true },
    };
    const ownOptions = this.#joiners.get(node);
    if (ownOptions !== undefined)
      return { ...options, ...ownOptions, join: this.nodes.flatMap((other) => (other === node ? [] : [addressOf(other.name)])) };
    return {
      ...options,
      bootstrap: this.bootstrap,
      // A node that bootstraps alone has no peer to ask for its old membership.
      ...(Object.keys(this.bootstrap).length === 1 ? { ifWiped: "fail" } : {}),
    };
  }

  protected async openNode(node: SimNode<E>, process: SimProcess): Promise<E> {
    const { node: nodeOptions, settings } = this.resolve(node);
    const port = await openInlineNode(this.createEnvironment(node, process), nodeOptions);
    const delays = this.random.split(`boundary ${node.name} ${node.boot}`);
    const ids = this.random.split(`application ${node.name} ${node.boot}`);
    return this.openClient(delayPort(port, process, delays), process.applicationClock, settings, ids);
  }

  protected resolve(node: SimNode<E>): ResolvedOptions {
    return resolveOptions(this.engineOptions(node));
  }

  /** A subclass whose E is not the default type must override this. */
  protected openClient(port: NodePort, clock: Clock, settings: EngineSettings, ids: SimRandom): Promise<E> {
    return openEmbeddedEngine(port, clock, settings, ids) as Promise<E>;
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

/** A simulated cluster with the faults and options that only this project's own tests need. */
import type { Clock } from "../../host/time/clock.ts";
import type { EngineState } from "../../client/cluster.ts";
import type { Engine } from "../../engine/engine.ts";
import { openEmbeddedEngine } from "../../engine/embedded-engine.ts";
import type { EngineOptions } from "../../options/engine-options.ts";
import { resolveOptions, type ResolvedOptions, type EngineSettings } from "../../options/resolve-options.ts";
import type { Identity } from "../../node/context/node-context.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";
import { decodeIdentity } from "../../node/membership/identity/identity.ts";
import type { NodePort } from "../../protocol/messages.ts";
import { loadIdentity } from "../../storage/identity-file.ts";
import { SimCluster, SIM_SEGMENT_BYTES, type SimClusterOptions, type SimNode } from "../simulated/sim-cluster.ts";
import { DISK_DIRECTORY } from "../simulated/sim-disk.ts";
import type { SimRandom } from "../simulated/sim-random.ts";
import { FaultyDisk } from "./faulty-disk.ts";
import { FaultyNetwork } from "./faulty-network.ts";
import { FaultyMachine, FaultyProcess } from "./faulty-process.ts";

/** The interface required of any client in front of a node. */
export interface SimNodeClient {
  readonly state: EngineState;
  isLeader(): boolean;
  close(): Promise<void>;
}

/** How a cluster opens its nodes and their clients. The default is that of Engine.open. */
export interface SimNodeKind<E extends SimNodeClient> {
  resolve(options: EngineOptions): ResolvedOptions;
  open(port: NodePort, clock: Clock, settings: EngineSettings, ids: SimRandom): Promise<E>;
}

const ENGINE: SimNodeKind<Engine> = { resolve: resolveOptions, open: openEmbeddedEngine };

export interface FaultyClusterOptions<E extends SimNodeClient = Engine> extends SimClusterOptions {
  /** How many of the nodes, counted from the end, join the cluster formed by the others. Default: none. */
  readonly joiners?: number;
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

export interface FaultyNode<E extends SimNodeClient = Engine> extends SimNode<E> {
  /** Empty until the node's disk has an identity. Changes when the disk is replaced. */
  memberId: string;
  readonly machine: FaultyMachine;
  readonly disk: FaultyDisk;
  process: FaultyProcess | undefined;
}

export class FaultyCluster<E extends SimNodeClient = Engine> extends SimCluster<E> {
  declare readonly network: FaultyNetwork;
  declare readonly nodes: readonly FaultyNode<E>[];
  readonly #options: FaultyClusterOptions<E>;
  readonly #kind: SimNodeKind<E>;

  constructor(options: FaultyClusterOptions<E>) {
    super(options, FaultyNetwork);
    this.#options = options;
    // Without a kind, E is the default type.
    this.#kind = options.kind ?? (ENGINE as unknown as SimNodeKind<E>);
    this.bootstrap = Object.fromEntries(Object.entries(this.bootstrap).slice(0, options.nodes - (options.joiners ?? 0)));
    for (const node of this.nodes) node.memberId = "";
  }

  override wipe(node: FaultyNode<E>): void {
    super.wipe(node);
    node.memberId = "";
  }

  /** Returns the identity that the member would have after a power loss now, or undefined. */
  identity(node: FaultyNode<E>): Identity | undefined {
    const bytes = loadIdentity(node.disk.fileSystem.durableCopy(), DISK_DIRECTORY);
    return bytes === undefined ? undefined : decodeIdentity(bytes);
  }

  override resume(node: FaultyNode<E>, random?: SimRandom): void {
    this.scheduler.note(`${node.name} resumes`);
    node.process?.resume(random);
  }

  suspend(node: FaultyNode<E>): void {
    this.scheduler.note(`${node.name} is suspended`);
    node.machine.suspend();
  }

  wake(node: FaultyNode<E>, random?: SimRandom): void {
    this.scheduler.note(`${node.name} wakes`);
    node.machine.wake();
    node.process?.wake(random);
  }

  protected override createHardware(
    name: string,
    clocks: SimRandom,
    options: FaultyClusterOptions<E>,
  ): Pick<FaultyNode, "machine" | "disk"> {
    const { scheduler } = this;
    const { clockDrift: drift = 0, segmentBytes = SIM_SEGMENT_BYTES } = options;
    return {
      machine: new FaultyMachine({ name, scheduler, rate: 1 + clocks.between(-drift, drift), originMs: clocks.below(1_000_000) }),
      disk: new FaultyDisk({ scheduler, random: this.random.split(`disk ${name}`), segmentBytes }),
    };
  }

  protected override createProcess(node: FaultyNode<E>): FaultyProcess {
    return new FaultyProcess(node.machine);
  }

  protected override opened(node: FaultyNode<E>, engine: E): void {
    if (node.memberId === "") node.memberId = this.identity(node)?.memberId ?? "";
    super.opened(node, engine);
  }

  protected override engineOptions(node: FaultyNode<E>): EngineOptions {
    const { engine, electionTimeoutsMs } = this.#options;
    const options = {
      ...super.engineOptions(node),
      electionTimeoutMs: electionTimeoutsMs?.[this.nodes.indexOf(node)] ?? engine?.electionTimeoutMs,
    };
    if (Object.hasOwn(this.bootstrap, node.name)) return options;
    return { ...options, bootstrap: undefined, join: Object.values(this.bootstrap), ifWiped: engine?.ifWiped };
  }

  protected override resolve(node: FaultyNode<E>): ResolvedOptions {
    const resolved = this.#kind.resolve(this.engineOptions(node));
    const priority = this.#options.priorities?.[this.nodes.indexOf(node)] ?? 0;
    return {
      ...resolved,
      // A quota among the overrides counts as explicit.
      node: {
        ...resolved.node,
        ...(this.#options.node?.maxDataBytes !== undefined && { quotaCapacity: undefined }),
        ...this.#options.node,
        priority,
      },
      settings: { ...resolved.settings, ...this.#options.settings },
    };
  }

  protected override openClient(port: NodePort, clock: Clock, settings: EngineSettings, ids: SimRandom): Promise<E> {
    return this.#kind.open(port, clock, settings, ids);
  }
}

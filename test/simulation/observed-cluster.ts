/** A simulated cluster whose invariants are checked after every event. */
import type { Engine } from "../../src/engine/engine.ts";
import type { Environment } from "../../src/node/context/environment.ts";
import { ClusterObserver } from "./checkers/cluster-observer.ts";
import { ObservedStorage } from "./checkers/observed-storage.ts";
import { addressOf } from "../../src/testing/simulated/sim-cluster.ts";
import { EngineError } from "../../src/errors.ts";
import { encodeBootstrapResponse } from "../../src/node/frames/bootstrap-frames.ts";
import { writeRestoredMember, type InitialState } from "../../src/node/membership/identity/restored-member.ts";
import { openStorage } from "../../src/storage/thread/disk-client.ts";
import {
  FaultyCluster,
  type FaultyClusterOptions,
  type SimNodeClient,
  type FaultyNode,
} from "../../src/testing/test/faulty-cluster.ts";
import type { Impostor } from "../../src/testing/test/faulty-network.ts";
import type { FaultyProcess } from "../../src/testing/test/faulty-process.ts";

interface ObservedClusterOptions<E extends SimNodeClient> extends FaultyClusterOptions<E> {
  /** A member whose disk is empty restores this backup before it opens. */
  readonly restored?: InitialState;
}

export class ObservedCluster<E extends SimNodeClient = Engine> extends FaultyCluster<E> {
  readonly observer: ClusterObserver = new ClusterObserver();
  readonly #restored: InitialState | undefined;

  constructor(options: ObservedClusterOptions<E>) {
    super(options);
    this.#restored = options.restored;
    const { observer } = this;
    observer.onMember = (name, id) => (this.node(name).memberId = id);
    this.network.observe = (from, to, _, frame) => observer.onFrame(from.name, to, frame);
    this.scheduler.afterEvent = () => observer.checkInvariants();
  }

  /** The initial members, which bootstrap the cluster. */
  get initialMembers(): readonly FaultyNode<E>[] {
    return this.nodes.filter(({ name }) => name in this.bootstrap);
  }

  /**
   * While the node is down, an impostor at its address rejects every caller, claiming that its
   * cluster knows the caller with a different data directory. Passing undefined removes the
   * impostor.
   */
  setImpostor(node: FaultyNode<E>, rejection: string | undefined): void {
    this.scheduler.note(`an impostor ${rejection === undefined ? "leaves" : "responds at"} the address of ${node.name}`);
    const createImpostor = (reason: string): Impostor => ({
      rejection: `incarnation: ${reason}`,
      response: encodeBootstrapResponse({ kind: "lost", hasLeader: false, reason }),
    });
    this.network.setImpostor(addressOf(node.name), rejection === undefined ? undefined : createImpostor(rejection));
  }

  /** Returns whether the member is active in a cluster, and would still be after a power loss. */
  isActive(node: FaultyNode<E>): boolean {
    try {
      return this.identity(node)?.phase === "active";
    } catch (error) {
      // A bit flip can also hit the identity, in which case the member does not open.
      if (EngineError.is(error, "CORRUPT")) return false;
      throw error;
    }
  }

  override wipe(node: FaultyNode<E>): void {
    super.wipe(node);
    this.observer.wiped(node.name);
  }

  protected override openNode(node: FaultyNode<E>, process: FaultyProcess): Promise<E> {
    if (this.#restored === undefined) return super.openNode(node, process);
    return this.#restore(node, process, this.#restored).then(() => super.openNode(node, process));
  }

  /** Restores into a new directory, as an operator would. */
  async #restore(node: FaultyNode<E>, process: FaultyProcess, backup: InitialState): Promise<void> {
    const storage = await openStorage({ port: node.disk.open(process) });
    if (storage.recovered.identity === undefined) {
      await writeRestoredMember({
        storage,
        backup,
        name: node.name,
        bootstrap: this.bootstrap,
        bumpRevision: 0,
        random: this.random.split(`restore ${node.name} ${node.boot}`),
        pause: () => new Promise((resolve) => process.clock.defer(resolve)),
      });
    }
    await storage.close();
  }

  protected override endProcess(node: FaultyNode<E>): void {
    super.endProcess(node);
    this.observer.closed(node.name);
  }

  protected override createEnvironment(node: FaultyNode<E>, process: FaultyProcess): Environment {
    const listener = this.observer.open(node.machine, node.memberId);
    const environment = super.createEnvironment(node, process);
    return {
      ...environment,
      openStorage: async (options) => {
        const storage = await environment.openStorage(options);
        if (options.isCorrupt) this.observer.wiped(node.name);
        listener.onRecovered(options.isCorrupt ? { identity: undefined, log: undefined } : storage.recovered);
        return new ObservedStorage(storage, listener);
      },
      observe: (look) => {
        environment.observe?.(look);
        listener.observe(look);
      },
    };
  }
}

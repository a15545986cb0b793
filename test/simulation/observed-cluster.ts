/** A simulated cluster whose invariants are checked after every event. */
import type { Engine } from "../../src/engine/engine.ts";
import type { Environment } from "../../src/node/context/environment.ts";
import { ClusterObserver } from "./checkers/cluster-observer.ts";
import { ObservedStorage } from "./checkers/observed-storage.ts";
import { SimCluster, type SimClusterOptions, type SimNodeClient, type SimNode } from "../../src/testing/simulated/sim-cluster.ts";
import type { SimProcess } from "../../src/testing/simulated/sim-process.ts";

export class ObservedCluster<E extends SimNodeClient = Engine> extends SimCluster<E> {
  readonly observer: ClusterObserver = new ClusterObserver();

  constructor(options: SimClusterOptions<E>) {
    super(options);
    const { observer } = this;
    observer.onMember = (name, id) => (this.node(name).memberId = id);
    this.network.observe = (from, to, _, frame) => observer.onFrame(from.name, to, frame);
    this.scheduler.afterEvent = () => observer.checkInvariants();
  }

  override wipe(node: SimNode<E>): void {
    super.wipe(node);
    this.observer.wiped(node.name);
  }

  protected override endProcess(node: SimNode<E>): void {
    super.endProcess(node);
    this.observer.closed(node.name);
  }

  protected override createEnvironment(node: SimNode<E>, process: SimProcess): Environment {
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

/**
 * Removes members of the simulated cluster, one at a time, while the faults go on. A removed member
 * runs on for a while with its disk. Then its node begins with an empty disk, and joins again.
 */
import { EngineError, type ErrorCode } from "../errors.ts";
import type { SimCluster, SimNode } from "./simulated/sim-cluster.ts";
import type { SimProcess } from "./simulated/sim-process.ts";
import type { SimRandom } from "./simulated/sim-random.ts";

const LOOK_MS = 100;
const REMOVE_TIMEOUT_MS = 1_000;
/** The errors with which a removal may end while there are faults. */
const EXPECTED: ReadonlySet<ErrorCode> = new Set<ErrorCode>(["REFUSED", "TIMEOUT", "CLOSED", "UNAVAILABLE", "OVERLOADED"]);

export class Removals {
  /** How many members have learnt that they are removed. */
  readonly counts: { removed: number } = { removed: 0 };
  readonly #cluster: SimCluster;
  readonly #random: SimRandom;
  readonly #onFinding: (error: unknown) => void;
  /** The process that waits for the answer to a removal. */
  #asker: SimProcess | undefined;
  #isOver = false;

  constructor(cluster: SimCluster, onFinding: (error: unknown) => void) {
    this.#cluster = cluster;
    this.#random = cluster.random.split("removals");
    this.#onFinding = onFinding;
  }

  /** Tells whether no removal is under way, and every node knows all nodes as voters. */
  get isWhole(): boolean {
    const { nodes } = this.#cluster;
    if (this.#asker !== undefined && nodes.some(({ process }) => process === this.#asker)) return false;
    return nodes.every((node) => {
      const configuration = this.#cluster.inside(node)?.raft?.configuration;
      return configuration?.outgoing.length === 0 && nodes.every(({ memberId }) => configuration.incoming.includes(memberId));
    });
  }

  begin(): void {
    for (const node of this.#cluster.nodes)
      if (node.engine?.state.kind === "removed" && this.#random.chance(0.3)) this.#renew(node);
    if (!this.#isOver && this.isWhole) this.#remove();
    this.#cluster.scheduler.after(LOOK_MS, () => this.begin());
  }

  /** Removes nobody from now on. Those that were removed still join again. */
  end(): void {
    this.#isOver = true;
  }

  #remove(): void {
    const { nodes } = this.#cluster;
    const leader = this.#random.chance(0.5) ? nodes.find(({ engine }) => engine?.isLeader() === true) : undefined;
    const victim = leader ?? this.#random.pick(nodes);
    // The victim itself may ask, as a member does that leaves.
    const { engine, process } = this.#random.pick(nodes);
    if (engine === undefined || process === undefined) return;
    this.#asker = process;
    process.deliver(() => {
      void engine.cluster
        .remove(victim.memberId, { timeoutMs: REMOVE_TIMEOUT_MS })
        .catch((error: unknown) => {
          if (!EngineError.is(error) || !EXPECTED.has(error.code)) this.#onFinding(error);
        })
        .finally(() => (this.#asker = undefined));
    });
  }

  #renew(node: SimNode): void {
    this.counts.removed++;
    this.#cluster.crash(node);
    this.#cluster.wipe(node);
    this.#cluster.start(node);
  }
}

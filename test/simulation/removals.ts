/**
 * Removes members from the simulated cluster, one at a time, during the fault phase. A removed
 * member keeps running on its disk for a while, then restarts with an empty disk and rejoins.
 */
import { EngineError, type ErrorCode } from "../../src/errors.ts";
import type { SimCluster, SimNode } from "../../src/testing/simulated/sim-cluster.ts";
import type { SimProcess } from "../../src/testing/simulated/sim-process.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";

const LOOK_MS = 100;
const REMOVE_TIMEOUT_MS = 1_000;
/** Errors that a removal may return during faults. */
const EXPECTED: ReadonlySet<ErrorCode> = new Set<ErrorCode>(["REFUSED", "TIMEOUT", "CLOSED", "UNAVAILABLE", "OVERLOADED"]);

export class Removals {
  /** How many members have learned of their removal. */
  readonly counts: { removed: number } = { removed: 0 };
  readonly #cluster: SimCluster;
  readonly #random: SimRandom;
  readonly #onFinding: (error: unknown) => void;
  /** The process that is waiting for a removal to complete. */
  #asker: SimProcess | undefined;
  #isOver = false;

  constructor(cluster: SimCluster, onFinding: (error: unknown) => void) {
    this.#cluster = cluster;
    this.#random = cluster.random.split("removals");
    this.#onFinding = onFinding;
  }

  /** Whether no removal is in flight and every node sees all nodes as voters. */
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

  /** Stops removing members. Those already removed still rejoin. */
  end(): void {
    this.#isOver = true;
  }

  #remove(): void {
    const { nodes } = this.#cluster;
    const leader = this.#random.chance(0.5) ? nodes.find(({ engine }) => engine?.isLeader() === true) : undefined;
    const victim = leader ?? this.#random.pick(nodes);
    // The victim may make the request itself, like a member that leaves.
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

/**
 * Removes members from the simulated cluster, one at a time, during the fault phase. A removed
 * member keeps running on its disk for a while, then restarts with an empty disk and rejoins.
 */
import { EngineError, type ErrorCode } from "../../src/errors.ts";
import type { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import type { FaultyCluster, FaultyNode } from "../../src/testing/test/faulty-cluster.ts";
import type { FaultyProcess } from "../../src/testing/test/faulty-process.ts";

const REMOVAL_POLL_MS = 100;
const REMOVE_TIMEOUT_MS = 1_000;
/** Errors that a removal may return during faults. */
const EXPECTED_ERROR_CODES: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "REJECTED",
  "TIMEOUT",
  "CLOSED",
  "UNAVAILABLE",
  "OVERLOADED",
]);

export class Removals {
  /** How many members have learned of their removal. */
  readonly counts: { removed: number } = { removed: 0 };
  readonly #cluster: FaultyCluster;
  readonly #random: SimRandom;
  readonly #onFailure: (error: unknown) => void;
  /** The process that is waiting for a removal to complete. */
  #requester: FaultyProcess | undefined;
  #isStopped = false;

  constructor(cluster: FaultyCluster, onFailure: (error: unknown) => void) {
    this.#cluster = cluster;
    this.#random = cluster.random.split("removals");
    this.#onFailure = onFailure;
  }

  /** Whether no removal is in flight and every node sees all nodes as voters. */
  get isStable(): boolean {
    const { nodes } = this.#cluster;
    if (this.#requester !== undefined && nodes.some(({ process }) => process === this.#requester)) return false;
    return nodes.every((node) => {
      const configuration = this.#cluster.inspect(node)?.raft?.configuration;
      return configuration?.outgoing.length === 0 && nodes.every(({ memberId }) => configuration.incoming.includes(memberId));
    });
  }

  start(): void {
    for (const node of this.#cluster.nodes)
      if (node.engine?.state.kind === "removed" && this.#random.chance(0.3)) this.#rejoin(node);
    if (!this.#isStopped && this.isStable) this.#remove();
    this.#cluster.scheduler.after(REMOVAL_POLL_MS, () => this.start());
  }

  /** Stops removing members. Those already removed still rejoin. */
  stop(): void {
    this.#isStopped = true;
  }

  #remove(): void {
    const { nodes } = this.#cluster;
    const leader = this.#random.chance(0.5) ? nodes.find(({ engine }) => engine?.isLeader() === true) : undefined;
    const victim = leader ?? this.#random.pick(nodes);
    // The victim may make the request itself, like a member that leaves.
    const { engine, process } = this.#random.pick(nodes);
    if (engine === undefined || process === undefined) return;
    this.#requester = process;
    process.deliver(() => {
      void engine.cluster
        .remove(victim.memberId, { timeoutMs: REMOVE_TIMEOUT_MS })
        .catch((error: unknown) => {
          if (!EngineError.is(error) || !EXPECTED_ERROR_CODES.has(error.code)) this.#onFailure(error);
        })
        .finally(() => (this.#requester = undefined));
    });
  }

  #rejoin(node: FaultyNode): void {
    this.counts.removed++;
    this.#cluster.crash(node);
    this.#cluster.wipe(node);
    this.#cluster.start(node);
  }
}

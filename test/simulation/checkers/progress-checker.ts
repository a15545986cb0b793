/**
 * Liveness during the fault phase, for profiles whose only faults are slow links, resets and the
 * death of a leader: how often the cluster elects, how soon, and how long calls take.
 */
import { CheckFailure, type Operation } from "./history.ts";
import type { FaultyCluster } from "../../../src/testing/test/faulty-cluster.ts";

/** With any of these, the only elections must be one for each leader that is killed. */
export interface ProgressGuarantees {
  /** A new leader has committed an entry this long after the old one was killed. */
  readonly maxFailoverMs?: number;
  /**
   * A call takes at most this much longer than the round trips that it needs.
   * For three voters, or five of which four are equally distant.
   */
  readonly latencySlackMs?: number;
}

/** With the default timing, a leader holds its lease without gaps if a quorum responds within this time. */
const LEASED_ROUND_TRIP_MS_MAX = 50;

export class ProgressChecker {
  readonly #cluster: FaultyCluster;
  readonly #guarantees: ProgressGuarantees;
  readonly #startedAt: number;
  readonly #firstTerm: number;
  #kills = 0;

  /** Call it at the start of the fault phase. */
  constructor(cluster: FaultyCluster, guarantees: ProgressGuarantees) {
    this.#cluster = cluster;
    this.#guarantees = guarantees;
    this.#startedAt = cluster.scheduler.now;
    this.#firstTerm = this.#term();
  }

  onLeaderKilled(): void {
    this.#kills++;
    const { maxFailoverMs } = this.#guarantees;
    if (maxFailoverMs === undefined) return;
    this.#cluster.scheduler.after(maxFailoverMs, () => {
      if (this.#leader() === undefined)
        throw new CheckFailure("progress", `no leader ${maxFailoverMs} ms after the last was killed`);
    });
  }

  /** Call it at the end of the fault phase, before the network heals. */
  finish(operations: readonly Operation[]): void {
    const elections = this.#term() - this.#firstTerm;
    if (elections > this.#kills) throw new CheckFailure("progress", `${elections} elections for ${this.#kills} killed leaders`);
    const { latencySlackMs } = this.#guarantees;
    if (latencySlackMs === undefined) return;
    for (const operation of operations) {
      // The first calls also wait for the lease to adapt and for sessions to open.
      if (operation.outcome !== "ok" || operation.call < this.#startedAt + 1_000) continue;
      const allowedMs = this.#networkMs(operation) + latencySlackMs;
      if (operation.end - operation.call > allowedMs)
        throw new CheckFailure(
          "progress",
          `a call took longer than ${allowedMs} ms:\n  ${JSON.stringify(operation).slice(0, 500)}`,
        );
    }
  }

  /** Returns one round trip to the leader and, unless its lease suffices, one from there to a quorum. */
  #networkMs({ node, consistency }: Operation): number {
    const { network, nodes } = this.#cluster;
    const leader = this.#leader()!;
    const roundTripMs = (name: string): number => (name === leader ? 0 : 2 * network.linkFaults(leader, name).delayMaxMs);
    const quorumMs = Math.min(...nodes.filter(({ name }) => name !== leader).map(({ name }) => roundTripMs(name)));
    // With three voters, a lease read may wait for the commit of a write that the leader has announced.
    const isLeased = consistency === "lease" && nodes.length > 3 && quorumMs <= LEASED_ROUND_TRIP_MS_MAX;
    return roundTripMs(node.split("#", 1)[0]!) + (isLeased ? 0 : quorumMs);
  }

  #leader(): string | undefined {
    return this.#cluster.nodes.find((node) => this.#cluster.inspect(node)?.raft?.ready === true)?.name;
  }

  #term(): number {
    return Math.max(...this.#cluster.nodes.map((node) => this.#cluster.inspect(node)?.raft?.term ?? 0));
  }
}

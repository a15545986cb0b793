/**
 * Proposals that a leader makes on its own: an entry carrying the lease clock reading when a lease
 * is due to expire, a queue has work or leases are idle, the compactions that enforce history retention, and the steps of stored
 * schedules. No caller waits for them.
 */
import { assert } from "../../core/assert.ts";
import { writeBatchHeader } from "../../core/batch.ts";
import { ENTRY_HEADER_BYTES } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import { IDLE_ENTRY_INTERVAL_MS_MIN } from "../limits.ts";

export class LeaderProposals implements PolledComponent {
  readonly #context: NodeContext;
  readonly #isDiskFull: () => boolean;
  #expiryEntryIndex = 0;
  #batchEntry = { index: 0, term: 0 };

  constructor(context: NodeContext, isDiskFull: () => boolean) {
    this.#isDiskFull = isDiskFull;
    this.#context = context;
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader";
  }

  poll(raft: Raft): void {
    assert(raft.role === "leader", "only a leader expires leases and compacts history");
    if (!raft.ready || this.#context.phase !== "open" || raft.proposalRejection() !== undefined) return;
    this.#proposeExpiry(raft);
    this.#proposeBatch(raft);
  }

  /**
   * Proposes an empty entry when something is due on the lease clock, unless an in-flight entry
   * already carries the reading.
   */
  #proposeExpiry(raft: Raft): void {
    const { state } = this.#context;
    if (raft.lastIndex > state.appliedIndex || this.#expiryEntryIndex === raft.lastIndex + 1) return;
    if (this.#nextDueAt() > raft.leaseClock()) return;
    if (raft.propose(new Uint8Array(ENTRY_HEADER_BYTES), "empty") !== undefined) this.#expiryEntryIndex = raft.lastIndex;
  }

  /**
   * Compacts history according to the age and limits in this node's options, or advances schedules. At most one such entry
   * is in flight.
   */
  #proposeBatch(raft: Raft): void {
    const { state, identity, bootId } = this.#context;
    if (this.#batchEntry.term === raft.term && state.appliedIndex < this.#batchEntry.index) return;
    // During a replay, the quota and the data that it must hold are not known yet.
    if (state.kv.appliedTerm !== raft.term) return;
    const batch = state.leaderBatch(raft.leaseClock(), this.#isDiskFull());
    if (batch === undefined) return;
    // Sequence 0 means that no call is waiting for this batch.
    writeBatchHeader(batch.record, { origin: identity.memberId, bootId, sequence: 0, commands: batch.commands });
    const entry = raft.propose(batch.record, "command");
    if (entry !== undefined) this.#batchEntry = entry;
  }

  #nextDueAt(): number {
    const { kv } = this.#context.state;
    // Only an entry proves to a restarted cluster that it has served, and that an abandoned lease could have been renewed.
    const idleAt = kv.clockMs + Math.max(IDLE_ENTRY_INTERVAL_MS_MIN, kv.data.leases.maxIdleMs);
    return Math.min(kv.nextDue() ?? Number.POSITIVE_INFINITY, kv.nextMaintenanceAt(), idleAt);
  }

  deadline(raft: Raft, now: number): number {
    const { state, phase } = this.#context;
    const rejection = raft.proposalRejection();
    if (rejection === "sealed" || rejection === "lacksVoters") return Number.POSITIVE_INFINITY;
    // Applying the in-flight entries will trigger another check.
    if (phase !== "open" || raft.lastIndex > state.appliedIndex) return Number.POSITIVE_INFINITY;
    const dueAt = Math.min(this.#nextDueAt(), state.leaderBatchAt(this.#isDiskFull()));
    return dueAt < Number.POSITIVE_INFINITY ? now + Math.max(1, dueAt - raft.leaseClock()) : dueAt;
  }
}

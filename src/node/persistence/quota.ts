/**
 * Decides whether there is space for more data, under both the quota on logical bytes and keys,
 * including history (docs/formats.md), and this node's disk. A leader checks everything that it
 * proposes against its own limits, counting in-flight entries. Other nodes check their own callers'
 * writes. A write that does not fit is rejected with a typed error and has no effect. Writes that
 * do not grow the data always pass. Keys stop short of the space that is reserved for unversioned
 * records (space-budget.ts), whose writes continue up to the whole quota.
 *
 * Rejection starts with the first write that does not fit, and ends once that write would fit and
 * usage is below QUOTA_RESUME_FRACTION of the limit. This hysteresis prevents flapping. Before rejecting anything,
 * a leader compacts history early unless it is kept "forever". The hard limits that no member may
 * exceed are part of the state and are enforced at apply time.
 */
import { assert } from "../../core/assert.ts";
import { EngineError, noSpaceError } from "../../errors.ts";
import type { GrowthCost } from "../../core/kv/commands/growth-cost.ts";
import { classifyGrowth, rejectGrowth, type GrowthScope, type SpaceRejection } from "../../core/kv/commands/no-space.ts";
import { writeBatchHeader } from "../../core/batch.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { PolledComponent } from "../context/node-component.ts";
import type { SpaceAlarms } from "../membership/integrity/space-alarms.ts";
import { isManualOnly } from "../context/retention-policy.ts";

const QUOTA_RESUME_FRACTION = 0.95;
/** Fraction of the quota above which a leader compacts history early, before rejecting any write. */
const QUOTA_COMPACT_ABOVE_FRACTION = 0.9;
/** Fraction of the quota that early compaction aims for. */
const QUOTA_COMPACT_TARGET_FRACTION = 0.8;
/** Early compaction is skipped if it would free less than this fraction of the quota. */
const QUOTA_COMPACT_FRACTION_MIN = 1 / 64;

/** The growth that an in-flight entry in this leader's log will cause. A compaction has negative bytes. */
interface ProposedGrowth {
  readonly index: number;
  readonly bytes: number;
  readonly keys: number;
}

export class Quota implements PolledComponent {
  readonly #context: NodeContext;
  readonly #disks: SpaceAlarms;
  readonly #keepsHistory: boolean;
  /**
   * The quota that last rejected a write, while it is still exceeded. `neededFree` is the bytes or keys
   * that must be free to clear it.
   */
  #exceeded: { readonly of: "quota" | "keys"; readonly neededFree: number } | undefined;
  /**
   * Unapplied entries that this leader proposed in its term. Bounded by the leader's limit on
   * uncommitted bytes.
   */
  #proposed: ProposedGrowth[] = [];
  #proposedBytes = 0;
  #proposedKeys = 0;
  #term = 0;
  /** The last batch checked, whose cost is needed again when it is proposed. */
  #lastChecked: { readonly record: Uint8Array; readonly cost: GrowthCost } | undefined;
  /** Log index of the last early compaction. */
  #compactionIndex = 0;
  /** What the last batch that did not fit lacked space for. */
  #rejectedScope: GrowthScope = "durable";

  constructor(context: NodeContext, disks: SpaceAlarms) {
    this.#context = context;
    this.#disks = disks;
    this.#keepsHistory = isManualOnly(context.options);
  }

  /** Why growth is currently rejected, or undefined. */
  get rejection(): SpaceRejection | undefined {
    const { storage } = this.#context;
    const used = storage.full ? storage.diskBytes : this.#disks.usedBytes;
    if (used !== undefined) return { of: "disk", used, max: used };
    return this.#exceeded === undefined ? undefined : this.#describeExcess(this.#exceeded.of);
  }

  error(): EngineError {
    const { of, used, max } = this.rejection ?? this.#describeExcess("quota");
    return noSpaceError(of, used, max);
  }

  /**
   * Returns which of a batch's commands do not fit. Very cheap while space is plentiful. May first
   * compact history to make space for the batch.
   */
  checkSpace(record: Uint8Array, commands: number): "none" | "some" | "all" {
    const { state, options, storage, raft } = this.#context;
    const isDiskFull = storage.full || this.#disks.usedBytes !== undefined;
    this.#lastChecked = { record, cost: state.growthCost(record, commands) };
    const { bytes: cost, keys: added } = this.#lastChecked.cost;
    const keys = state.keys + this.#proposedKeys + added;
    const maxBytes = this.#maxBytes;
    if (keys <= options.maxKeys && this.#exceeded === undefined && !isDiskFull) {
      if (this.#projectedBytes + cost <= maxBytes) return "none";
      // A leader frees history for the write. Other members leave that to the leader.
      if (raft?.role === "leader") this.#compact(raft, cost);
      else if (!this.#keepsHistory && state.usedBytes - state.historyBytes + cost <= maxBytes) return "none";
    }
    const exceedsBytes = this.#projectedBytes + cost > maxBytes;
    if (!exceedsBytes && keys <= options.maxKeys && this.#exceeded === undefined && !isDiskFull) return "none";
    const fitsReserve = maxBytes < this.totalBytes && this.#projectedBytes + cost <= this.totalBytes;
    const rejectsKeysOnly = fitsReserve && keys <= options.maxKeys && this.#exceeded?.of !== "keys";
    this.#rejectedScope = isDiskFull ? "all" : rejectsKeysOnly ? "keys" : "durable";
    const growth = classifyGrowth(record, commands, this.#rejectedScope);
    if (growth !== "none" && (exceedsBytes || keys > options.maxKeys))
      this.#exceeded ??= exceedsBytes
        ? { of: "quota", neededFree: resumeThreshold(cost, maxBytes) }
        : { of: "keys", neededFree: resumeThreshold(added, options.maxKeys) };
    return growth;
  }

  /** Returns the batch that was just checked, with rejections in place of the commands that do not fit. */
  withoutGrowth(record: Uint8Array, commands: number): Uint8Array {
    const rejection = this.rejection ?? this.#describeExcess("quota");
    return rejectGrowth(record, commands, rejection, this.#rejectedScope);
  }

  /** Records a batch that this leader has proposed. */
  onProposed(index: number, record: Uint8Array, commands: number): void {
    const checked = this.#lastChecked;
    this.#lastChecked = undefined;
    const { bytes, keys } = checked?.record === record ? checked.cost : this.#context.state.growthCost(record, commands);
    this.#addProposed({ index, bytes, keys });
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" && this.#exceeded === undefined && this.#proposed.length === 0;
  }

  /** Runs after applying, so that applied entries no longer count as in flight. */
  poll(raft: Raft): void {
    const { state, options } = this.#context;
    if (raft.role !== "leader") this.#clearProposed();
    else if (raft.term !== this.#term) this.#startTerm(raft);
    this.#removeApplied(state.appliedIndex);
    const exceeded = this.#exceeded;
    if (exceeded !== undefined) {
      // A follower does not count history, because the leader frees it as soon as a write needs the space.
      const bytes = raft.role === "leader" || this.#keepsHistory ? this.#projectedBytes : state.usedBytes - state.historyBytes;
      const [used, max] = exceeded.of === "quota" ? [bytes, this.#maxBytes] : [state.keys + this.#proposedKeys, options.maxKeys];
      if (used + exceeded.neededFree < max) this.#exceeded = undefined;
    }
    this.#disks.isOverQuota = this.#exceeded !== undefined;
    const neededBytes = exceeded?.of === "quota" ? exceeded.neededFree : 0;
    if (raft.role === "leader" && this.#projectedBytes + neededBytes > this.#maxBytes * QUOTA_COMPACT_ABOVE_FRACTION)
      this.#compact(raft, neededBytes);
  }

  get totalBytes(): number {
    return this.#context.state.quota.enforcedBytes;
  }

  /** The quota, less what is reserved for records. */
  get #maxBytes(): number {
    return this.totalBytes - this.#context.state.reservedBytes(this.totalBytes);
  }

  /** Logical bytes, including in-flight entries. */
  get #projectedBytes(): number {
    return this.#context.state.usedBytes + this.#proposedBytes;
  }

  /** Proposes a compaction. At most one is in flight. */
  #compact(raft: Raft, extraBytes: number): void {
    assert(raft.role === "leader", "only a leader compacts to free space");
    const { state, identity, bootId } = this.#context;
    const maxDataBytes = this.#maxBytes;
    if (!raft.ready) return;
    if (state.appliedIndex < this.#compactionIndex || state.historyBytes < maxDataBytes * QUOTA_COMPACT_FRACTION_MIN) return;
    const neededBytes = this.#projectedBytes + extraBytes - maxDataBytes * QUOTA_COMPACT_TARGET_FRACTION;
    const batch = state.compaction(neededBytes);
    if (batch === undefined) return;
    // Sequence 0 means that no call is waiting for this batch.
    writeBatchHeader(batch.record, { origin: identity.memberId, bootId, sequence: 0, commands: batch.commands });
    const entry = raft.propose(batch.record, "command");
    if (entry === undefined) return;
    this.#compactionIndex = entry.index;
    this.#addProposed({ index: entry.index, bytes: -batch.bytes, keys: 0 });
  }

  #describeExcess(of: "quota" | "keys"): SpaceRejection {
    const { state, options } = this.#context;
    return of === "keys" ? { of, used: state.keys, max: options.maxKeys } : { of, used: state.usedBytes, max: this.#maxBytes };
  }

  /** Counts the entries left by earlier terms as in-flight growth, because they may still be applied. */
  #startTerm(raft: Raft): void {
    this.#clearProposed();
    this.#term = raft.term;
    this.#addProposed({ index: raft.lastIndex, bytes: raft.unsettledBytes, keys: 0 });
  }

  #addProposed(proposed: ProposedGrowth): void {
    this.#proposed.push(proposed);
    this.#proposedBytes += proposed.bytes;
    this.#proposedKeys += proposed.keys;
  }

  #removeApplied(appliedIndex: number): void {
    let appliedCount = 0;
    while (appliedCount < this.#proposed.length && this.#proposed[appliedCount]!.index <= appliedIndex) {
      const { bytes, keys } = this.#proposed[appliedCount++]!;
      this.#proposedBytes -= bytes;
      this.#proposedKeys -= keys;
    }
    if (appliedCount > 0) this.#proposed.splice(0, appliedCount);
    assert(this.#proposed.length > 0 || this.#proposedKeys === 0, "only entries in flight count as proposed");
  }

  #clearProposed(): void {
    if (this.#proposed.length === 0) return;
    this.#proposed = [];
    this.#proposedBytes = 0;
    this.#proposedKeys = 0;
  }
}

/**
 * Returns how much must be free before growth is allowed again: enough for the rejected write, but
 * at most half the limit, since a single write may need more than that.
 */
function resumeThreshold(rejectedAmount: number, max: number): number {
  return Math.max(max * (1 - QUOTA_RESUME_FRACTION), Math.min(rejectedAmount, max / 2));
}

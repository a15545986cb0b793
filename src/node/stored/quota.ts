/**
 * Judges whether there is space for more data. Two things count: the quota on logical bytes and
 * keys, history included (docs/formats.md), and this node's disk. A leader judges everything that
 * it proposes, by its own limits, and counts what is still on its way. Every other node judges what
 * its own callers write. A write that finds no space is refused with a typed error, and nothing is
 * changed. Writes that do not make the data grow always pass.
 *
 * Refusing begins with the first write that finds no space. It ends when that write would find
 * space and the data are below RESUME of the limit. So it does not flicker. Before anything is
 * refused, a leader compacts history early, unless history is kept "forever". The bounds that no
 * member may ever exceed are part of the state, and are checked when entries are applied.
 */
import { EngineError, noSpace } from "../../errors.ts";
import type { GrowthCost } from "../../core/kv/commands/growth-cost.ts";
import type { SpaceRefusal } from "../../core/kv/commands/no-space.ts";
import { writeBatchHeader } from "../../core/batch.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";

/** Growth is allowed again below this part of a limit. */
const RESUME = 0.95;
/**
 * History is compacted early when the data are above COMPACT_ABOVE of the quota. The aim is
 * COMPACT_TO. It is not done if less than COMPACT_LEAST would be freed.
 */
const COMPACT_ABOVE = 0.9;
const COMPACT_TO = 0.8;
const COMPACT_LEAST = 1 / 64;

/**
 * The growth that an entry on its way through this leader's log will cause. A compaction has
 * negative bytes.
 */
interface ProposedGrowth {
  readonly index: number;
  readonly bytes: number;
  readonly keys: number;
}

/**
 * Describes the space on the members' disks. `usedBytes` is set while no majority has space,
 * whatever this node's own disk has.
 */
export interface MemberDisks {
  readonly usedBytes: number | undefined;
  /** The other members that have no space. */
  readonly others: readonly string[];
  /** While this is true, the node reports it to the other members. */
  isOverQuota: boolean;
}

export class Quota implements TurnPart {
  readonly #context: NodeContext;
  readonly #disks: MemberDisks;
  /**
   * Says which quota has refused a write last, while that still holds. `room` is how many bytes or
   * keys must be free before it ends.
   */
  #over: { readonly of: "quota" | "keys"; readonly room: number } | undefined;
  /**
   * Entries that this leader has proposed in its term and that are not applied yet. The bytes that
   * a leader may have uncommitted bound this list.
   */
  #proposed: ProposedGrowth[] = [];
  #proposedBytes = 0;
  #proposedKeys = 0;
  #term = 0;
  /** The batch that was judged last. Its cost is needed again when it is proposed. */
  #judged: { readonly record: Uint8Array; readonly cost: GrowthCost } | undefined;
  /** The place of the last early compaction in the log. */
  #compactionIndex = 0;

  constructor(context: NodeContext, disks: MemberDisks) {
    this.#context = context;
    this.#disks = disks;
  }

  /** The reason why growth is refused now, or undefined. */
  get refusal(): SpaceRefusal | undefined {
    const { storage } = this.#context;
    const used = storage.full ? storage.diskBytes : this.#disks.usedBytes;
    if (used !== undefined) return { of: "disk", used, max: used };
    return this.#over === undefined ? undefined : this.#overBy(this.#over.of);
  }

  /** The other members that have no space. */
  get fullMembers(): readonly string[] {
    return this.#disks.others;
  }

  /** Makes the error for a caller whose write finds no space. */
  error(): EngineError {
    const { of, used, max } = this.refusal ?? this.#overBy("quota");
    return noSpace(of, used, max);
  }

  /**
   * Tells which commands of a batch find no space. This costs next to nothing while there is
   * plenty. It may compact history first, to make space for the batch.
   */
  shortOf(record: Uint8Array, commands: number): "none" | "some" | "all" {
    const { state, options, storage, raft } = this.#context;
    const isDiskFull = storage.full || this.#disks.usedBytes !== undefined;
    this.#judged = { record, cost: state.growthCost(record, commands) };
    const { bytes: cost, keys: added } = this.#judged.cost;
    const keys = state.keys + this.#proposedKeys + added;
    if (keys <= options.keysMax && this.#over === undefined && !isDiskFull) {
      if (this.#bytes + cost <= options.dataBytesMax) return "none";
      // A leader frees history for the write. Another member leaves that to its leader.
      if (raft?.role === "leader") this.#compact(raft, cost);
      else if (!this.#keepsHistory && state.usedBytes - state.historyBytes + cost <= options.dataBytesMax) return "none";
    }
    const isOver = this.#bytes + cost > options.dataBytesMax;
    if (!isOver && keys <= options.keysMax && this.#over === undefined && !isDiskFull) return "none";
    const short = state.growth(record, commands);
    if (short !== "none" && (isOver || keys > options.keysMax))
      this.#over ??= isOver
        ? { of: "quota", room: roomFor(cost, options.dataBytesMax) }
        : { of: "keys", room: roomFor(added, options.keysMax) };
    return short;
  }

  /**
   * Returns the batch with refusals in place of the commands that find no space. Undefined if the
   * state knows no refusals.
   */
  withoutGrowth(record: Uint8Array, commands: number): Uint8Array | undefined {
    return this.#context.state.withoutGrowth(record, commands, this.refusal ?? this.#overBy("quota"));
  }

  /** This leader has proposed a batch. */
  onProposed(index: number, record: Uint8Array, commands: number): void {
    const judged = this.#judged;
    this.#judged = undefined;
    const { bytes, keys } = judged?.record === record ? judged.cost : this.#context.state.growthCost(record, commands);
    this.#add({ index, bytes, keys });
  }

  isIdle(raft: Raft): boolean {
    return raft.role !== "leader" && this.#over === undefined && this.#proposed.length === 0;
  }

  deadline(): number {
    return Number.POSITIVE_INFINITY;
  }

  /** Runs after applying. Entries that were applied are not on their way any more. */
  poll(raft: Raft): void {
    const { state, options } = this.#context;
    if (raft.role !== "leader") this.#forget();
    else if (raft.term !== this.#term) this.#lead(raft);
    this.#settle(state.appliedIndex);
    const over = this.#over;
    if (over !== undefined) {
      // A leader frees history when a write needs its space. So other members need not wait for it.
      const bytes = raft.role === "leader" || this.#keepsHistory ? this.#bytes : state.usedBytes - state.historyBytes;
      const [used, max] =
        over.of === "quota" ? [bytes, options.dataBytesMax] : [state.keys + this.#proposedKeys, options.keysMax];
      if (used + over.room < max) this.#over = undefined;
    }
    this.#disks.isOverQuota = this.#over !== undefined;
    const wanted = over?.of === "quota" ? over.room : 0;
    if (raft.role === "leader" && this.#bytes + wanted > options.dataBytesMax * COMPACT_ABOVE) this.#compact(raft, wanted);
  }

  /** Tells whether history has no bounds, so that only its owner compacts it. */
  get #keepsHistory(): boolean {
    const { historyMs, historyRevisionsMax, historyBytesMax } = this.#context.options;
    const all = Number.MAX_SAFE_INTEGER;
    return historyMs === Number.POSITIVE_INFINITY && historyRevisionsMax === all && historyBytesMax === all;
  }

  /** Logical bytes, together with those that are on their way. */
  get #bytes(): number {
    return this.#context.state.usedBytes + this.#proposedBytes;
  }

  /** Proposes a compaction. There is one under way at a time. */
  #compact(raft: Raft, extra: number): void {
    const { state, options, identity, bootId } = this.#context;
    const { dataBytesMax } = options;
    if (!raft.ready) return;
    if (state.appliedIndex < this.#compactionIndex || state.historyBytes < dataBytesMax * COMPACT_LEAST) return;
    const wanted = this.#bytes + extra - dataBytesMax * COMPACT_TO;
    const batch = state.compaction(wanted);
    if (batch === undefined) return;
    // Sequence 0 says that no call waits for this batch.
    writeBatchHeader(batch.record, { origin: identity.memberId, bootId, sequence: 0, commands: batch.commands });
    const entry = raft.propose(batch.record, "command");
    if (entry === undefined) return;
    this.#compactionIndex = entry.index;
    this.#add({ index: entry.index, bytes: -batch.bytes, keys: 0 });
  }

  #overBy(of: "quota" | "keys"): SpaceRefusal {
    const { state, options } = this.#context;
    return of === "keys"
      ? { of, used: state.keys, max: options.keysMax }
      : { of, used: state.usedBytes, max: options.dataBytesMax };
  }

  /** Entries that earlier terms left in this log may still be applied. */
  #lead(raft: Raft): void {
    this.#forget();
    this.#term = raft.term;
    this.#add({ index: raft.lastIndex, bytes: raft.unsettledBytes, keys: 0 });
  }

  #add(proposed: ProposedGrowth): void {
    this.#proposed.push(proposed);
    this.#proposedBytes += proposed.bytes;
    this.#proposedKeys += proposed.keys;
  }

  #settle(appliedIndex: number): void {
    let applied = 0;
    while (applied < this.#proposed.length && this.#proposed[applied]!.index <= appliedIndex) {
      const { bytes, keys } = this.#proposed[applied++]!;
      this.#proposedBytes -= bytes;
      this.#proposedKeys -= keys;
    }
    if (applied > 0) this.#proposed.splice(0, applied);
  }

  #forget(): void {
    if (this.#proposed.length === 0) return;
    this.#proposed = [];
    this.#proposedBytes = 0;
    this.#proposedKeys = 0;
  }
}

/**
 * Returns how much must be free before growth is allowed again. That is enough for the refused
 * write, but no more than half of the limit, because a single write may need more than that.
 */
function roomFor(refused: number, max: number): number {
  return Math.max(max * (1 - RESUME), Math.min(refused, max / 2));
}

/**
 * Detects and repairs members whose data has diverged. All members apply the same log, so
 * divergence can only come from memory or disk corruption, or from a bug.
 *
 *   1. Every ten minutes the leader announces the index of its last log entry to all members.
 *   2. Each member pins its keys and unversioned records when it has applied that entry, hashes them using a tenth
 *      of its thread's time, and broadcasts the hash. The announcement is sent before any later entry, so a member
 *      is rarely past it. If it is, it skips the round.
 *   3. Each member compares its hash with the one shared by a majority of voters.
 *
 * A diverged member serves nothing from its data, but keeps voting and replicating the log, which
 * are unaffected. A diverged leader transfers leadership. On request, the member fetches the
 * leader's full state, like a member that has fallen too far behind the log.
 */
import { assert } from "../../../core/assert.ts";
import { StateHasher } from "../../../core/kv/machine/state-hasher.ts";
import type { MemberId } from "../../../core/raft/configuration.ts";
import { tallyVotes } from "../../../core/raft/quorum.ts";
import type { Raft } from "../../../core/raft/raft.ts";
import type { NodeContext } from "../../context/node-context.ts";
import type { PolledComponent } from "../../context/node-component.ts";
import { decodeDataHash, encodeDataHash, snapshotRequestFrame, type DataHashFrame } from "../../frames/member-frames.ts";
import { PINNED_HISTORY_BYTES_MIN, CORRUPTION_CHECK_INTERVAL_MS } from "../../limits.ts";

/** Delay before a new leader's first corruption check, as a fraction of the check interval. */
const CORRUPTION_CHECK_FIRST_FRACTION = 0.1;
/** Records hashed per slice, a few tenths of a millisecond of work. */
const CORRUPTION_CHECK_SLICE_RECORDS = 1_000;
/**
 * Each slice is followed by a pause this many times as long, which limits the check to a tenth of
 * the thread's time.
 */
const CORRUPTION_CHECK_PAUSE_FACTOR = 9;
/** Maximum pause between two slices. */
const CORRUPTION_CHECK_PAUSE_MS_MAX = 5;
/**
 * Election timeouts for which a diverged member keeps requesting the leader's state. Bounded
 * because it applies nothing meanwhile, while its log grows.
 */
const REPAIR_REQUEST_TIMEOUTS = 30;

export interface CorruptionCheckOptions {
  /** Called with the outcome of each comparison. */
  onChecked(isConsistent: boolean): void;
  /** Returns whether a snapshot is arriving from the leader. */
  isReceiving(): boolean;
}

export class CorruptionCheck implements PolledComponent {
  readonly #context: NodeContext;
  readonly #options: CorruptionCheckOptions;
  #round: Omit<DataHashFrame, "hash"> = { term: 0, round: 0, index: 0 };
  /** This round's hashes, by member. */
  readonly #hashes = new Map<MemberId, number>();
  /** Peers whose data diverges from the majority's. Replaced with a new array on every change. */
  divergedMembers: readonly MemberId[] = [];
  #hasher: StateHasher | undefined;
  /** The revision of the state that was hashed last. */
  #revision = 0;
  #nextSliceAt = 0;
  /** The term in which this member is leader, and when it starts its next round. */
  #leaderTerm = 0;
  #nextCheckAt = 0;
  /** When a diverged member next requests the leader's state or transfers leadership. */
  #repairRetryAt = 0;
  /** When a diverged member stops requesting the leader's state, unless a caller asks for the repair again. */
  #repairDeadline = 0;

  constructor(context: NodeContext, options: CorruptionCheckOptions) {
    this.#context = context;
    this.#options = options;
  }

  isIdle(raft: Raft): boolean {
    return this.#hasher === undefined && isSingleMember(raft);
  }

  poll(raft: Raft, now: number): void {
    // All other members have been removed. The hash would otherwise pin history forever.
    if (isSingleMember(raft)) return this.#abandonRound();
    if (raft.role === "leader") this.#maybeStartRound(raft, now);
    if (this.#hasher !== undefined && now >= this.#nextSliceAt) this.#hashSlice(raft, this.#hasher);
    if (this.#context.identity.isDiverged === true && now >= this.#repairRetryAt) this.#pollRepair(raft, now);
  }

  deadline(raft: Raft): number {
    const needsRepair = this.#context.identity.isDiverged === true && (raft.role === "leader" || raft.needsSnapshot);
    return Math.min(
      raft.role === "leader" ? this.#nextCheckAt : Number.POSITIVE_INFINITY,
      this.#hasher !== undefined ? this.#nextSliceAt : Number.POSITIVE_INFINITY,
      needsRepair ? this.#repairRetryAt : Number.POSITIVE_INFINITY,
    );
  }

  #maybeStartRound(raft: Raft, now: number): void {
    const intervalMs = this.#context.options.corruptionCheckMs ?? CORRUPTION_CHECK_INTERVAL_MS;
    if (raft.term !== this.#leaderTerm) {
      this.#leaderTerm = raft.term;
      this.#nextCheckAt = now + intervalMs * CORRUPTION_CHECK_FIRST_FRACTION;
    }
    if (now < this.#nextCheckAt) return;
    this.#nextCheckAt = now + intervalMs;
    this.#startRound({ term: raft.term, round: this.#round.round + 1, index: raft.lastIndex });
    this.#broadcast(raft, undefined);
  }

  #startRound({ term, round, index }: Omit<DataHashFrame, "hash">): void {
    this.#abandonRound();
    this.#round = { term, round, index };
    this.#hashes.clear();
    const { kv } = this.#context.state;
    kv.onApplied = () => {
      if (kv.appliedIndex < index) return;
      kv.onApplied = undefined;
      if (kv.appliedIndex === index && !kv.applying) this.#hasher = new StateHasher(kv);
    };
    kv.onApplied();
  }

  #broadcast(raft: Raft, hash: number | undefined): void {
    const frame = encodeDataHash({ ...this.#round, hash });
    for (const { id } of raft.configuration.members) if (id !== raft.id) this.#context.send(id, "urgent", frame);
  }

  onDataHash(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const report = decodeDataHash(frame);
    if (report === undefined || this.isIdle(raft)) return;
    const { term, round } = this.#round;
    if (report.term > term || (report.term === term && report.round > round)) this.#startRound(report);
    // A member whose state was replaced retracts its hash. It may have restarted since and not know
    // the round.
    if (report.hash === undefined) this.#hashes.delete(from);
    else if (report.term === this.#round.term && report.round === this.#round.round) this.#hashes.set(from, report.hash);
    this.#compareHashes(raft);
  }

  #hashSlice(raft: Raft, hasher: StateHasher): void {
    const { kv } = this.#context.state;
    const { clock } = this.#context.environment;
    const startedAt = clock.now();
    const isDone = hasher.step(CORRUPTION_CHECK_SLICE_RECORDS);
    const endedAt = clock.now();
    this.#nextSliceAt = endedAt + Math.min(CORRUPTION_CHECK_PAUSE_MS_MAX, (endedAt - startedAt) * CORRUPTION_CHECK_PAUSE_FACTOR);
    if (isDone) {
      this.#hasher = undefined;
      this.#revision = hasher.revision;
      this.#hashes.set(raft.id, hasher.hash);
      this.#broadcast(raft, hasher.hash);
      this.#compareHashes(raft);
    } else if (kv.retainedBytes > Math.max(this.#context.options.minPinnedHistoryBytes ?? PINNED_HISTORY_BYTES_MIN, kv.usedBytes))
      this.#abandonRound();
  }

  /** Withdraws this member from the current round. */
  #abandonRound(): void {
    this.#hasher?.cancel();
    this.#hasher = undefined;
    this.#context.state.kv.onApplied = undefined;
  }

  /** Called when a snapshot has replaced the state, which invalidates the hash that this member reported. */
  onStateReplaced(raft: Raft): void {
    this.#abandonRound();
    this.#hashes.delete(raft.id);
    if (!this.isIdle(raft)) this.#broadcast(raft, undefined);
  }

  #compareHashes(raft: Raft): void {
    const { log, identity } = this.#context;
    const hasMajority = (hash: number): boolean =>
      tallyVotes(raft.configuration, (id) => (this.#hashes.has(id) ? this.#hashes.get(id) === hash : undefined)) === "won";
    const majorityHash = [...new Set(this.#hashes.values())].find(hasMajority);
    if (majorityHash !== undefined)
      this.#setDiverged([...this.#hashes].flatMap(([id, hash]) => (id === raft.id || hash === majorityHash ? [] : [id])));
    const localHash = this.#hashes.get(raft.id);
    if (localHash === undefined) return;
    const fields = { name: identity.name, revision: this.#revision, index: this.#round.index, hash: localHash };
    if (majorityHash !== undefined) {
      if (localHash !== majorityHash && identity.isDiverged !== true)
        log("error", "this member's data has diverged from the majority's", fields);
      // A snapshot that is still in flight would be older than the data, which is now correct.
      if (localHash === majorityHash && !this.#options.isReceiving()) raft.needsSnapshot = false;
      this.#options.onChecked(localHash === majorityHash);
    } else if (raft.role === "leader" && raft.configuration.members.every(({ id }) => this.#hashes.has(id)))
      log("error", "members' data has diverged, and no majority agrees", fields);
  }

  #setDiverged(members: readonly MemberId[]): void {
    if (members.toSorted().join(" ") === this.divergedMembers.join(" ")) return;
    this.divergedMembers = members.toSorted();
    this.#context.wake();
  }

  #pollRepair(raft: Raft, now: number): void {
    assert(this.#context.identity.isDiverged === true, "only a diverged member requests a repair");
    const { options, phase, send } = this.#context;
    this.#repairRetryAt = now + options.electionTimeoutMs;
    if (raft.role === "leader") {
      if (phase === "open") raft.transferLeadership(undefined);
    } else if (raft.needsSnapshot && !this.#options.isReceiving()) {
      if (now >= this.#repairDeadline) raft.needsSnapshot = false;
      else if (raft.leader !== undefined)
        send(raft.leader, "urgent", snapshotRequestFrame.encode({ index: this.#context.state.appliedIndex }));
    }
  }

  /** Starts fetching the leader's state if this member has diverged. Returns true if its data is correct. */
  repair(raft: Raft): boolean {
    const { identity, environment, options, wake } = this.#context;
    if (identity.isDiverged !== true) return true;
    this.#repairDeadline = environment.clock.now() + REPAIR_REQUEST_TIMEOUTS * options.electionTimeoutMs;
    // A leader must transfer leadership first. The request will be repeated.
    if (raft.role !== "leader" && !raft.needsSnapshot) {
      raft.needsSnapshot = true;
      this.#repairRetryAt = 0;
      wake();
    }
    return false;
  }
}

function isSingleMember({ configuration }: Raft): boolean {
  return configuration.members.length === 1;
}

/**
 * Detects and repairs members whose data has diverged. All members apply the same log, so
 * divergence can only come from memory or disk corruption, or from a bug.
 *
 *   1. Every ten minutes the leader announces its current revision to all members.
 *   2. Each member hashes its data at that revision, using a tenth of its thread's time, and
 *      broadcasts the hash.
 *   3. Each member compares its hash with the one shared by a majority of voters.
 *
 * A diverged member serves nothing from its data, but keeps voting and replicating the log, which
 * are unaffected. A diverged leader transfers leadership. On request, the member fetches the
 * leader's full state, like a member that has fallen too far behind the log.
 */
import { assert } from "../../core/assert.ts";
import type { HashReading } from "../../core/kv/reads/hash.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import { decodeDataHash, encodeDataHash, encodeStateWanted, type DataHashFrame } from "../frames/member-frames.ts";

const CHECK_MS = 600_000;
/** Fraction of the interval after which a new leader starts its first round. */
const FIRST_AFTER = 0.1;
/** One slice takes a few tenths of a millisecond and is followed by a pause nine times as long. */
const HASH_RECORDS = 1_000;
const PAUSE_FACTOR = 9;
const PAUSE_MS_MAX = 5;
/** A check is aborted if the history that it retains exceeds both this and the total data size. */
const HELD_BYTES_MAX = 256 << 20;
/** How long a member keeps requesting the leader's state after the last repair request. */
const ASK_ELECTION_TIMEOUTS = 30;

export interface DataCheckOptions {
  /** Called with the outcome of each comparison. */
  onJudged(isRight: boolean): void;
  /** Returns whether a snapshot is arriving from the leader. */
  isReceiving(): boolean;
}

export class DataCheck implements TurnPart {
  readonly #context: NodeContext;
  readonly #options: DataCheckOptions;
  #round: Omit<DataHashFrame, "hash"> = { term: 0, round: 0, revision: 0 };
  /** This round's hashes, by member. */
  readonly #told = new Map<MemberId, number>();
  /** Peers whose data diverges from the majority's. Replaced with a new array on every change. */
  wrongMembers: readonly MemberId[] = [];
  /** Whether this member has yet to compute its hash for this round. */
  #isDue = false;
  #reading: HashReading | undefined;
  #readAt = 0;
  /** The term in which this member is leader, and when it starts its next round. */
  #ledTerm = 0;
  #checkAt = 0;
  /** When a diverged member next requests the leader's state or transfers leadership. */
  #askAt = 0;
  /** When it stops requesting, unless a caller asks for the repair again. */
  #askUntil = 0;

  constructor(context: NodeContext, options: DataCheckOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** A custom state machine has no hash. */
  isIdle(raft: Raft): boolean {
    if (this.#context.state.kv === undefined) return true;
    return this.#reading === undefined && isAlone(raft);
  }

  poll(raft: Raft, now: number): void {
    // All other members have been removed. The hash would otherwise pin history forever.
    if (isAlone(raft)) return this.#stop();
    if (raft.role === "leader") this.#lead(raft, now);
    if (this.#isDue && now >= this.#readAt) this.#read(raft);
    if (this.#context.identity.hasWrongData === true && now >= this.#askAt) this.#recover(raft, now);
  }

  deadline(raft: Raft): number {
    const isWrong = this.#context.identity.hasWrongData === true && (raft.role === "leader" || raft.wantsState);
    return Math.min(
      raft.role === "leader" ? this.#checkAt : Number.POSITIVE_INFINITY,
      this.#isDue && this.#canRead() ? this.#readAt : Number.POSITIVE_INFINITY,
      isWrong ? this.#askAt : Number.POSITIVE_INFINITY,
    );
  }

  #lead(raft: Raft, now: number): void {
    const everyMs = this.#context.options.dataCheckMs ?? CHECK_MS;
    if (raft.term !== this.#ledTerm) {
      this.#ledTerm = raft.term;
      this.#checkAt = now + everyMs * FIRST_AFTER;
    }
    if (now < this.#checkAt) return;
    this.#checkAt = now + everyMs;
    this.#begin({ term: raft.term, round: this.#round.round + 1, revision: this.#context.state.revision });
    this.#tell(raft, undefined);
  }

  #begin({ term, round, revision }: Omit<DataHashFrame, "hash">): void {
    this.#reading?.cancel();
    this.#reading = undefined;
    this.#round = { term, round, revision };
    this.#told.clear();
    this.#isDue = true;
  }

  #tell(raft: Raft, hash: number | undefined): void {
    const frame = encodeDataHash({ ...this.#round, hash });
    for (const { id } of raft.configuration.members) if (id !== raft.id) this.#context.send(id, "urgent", frame);
  }

  onDataHash(from: MemberId, frame: Uint8Array, raft: Raft): void {
    const told = decodeDataHash(frame);
    if (told === undefined || this.isIdle(raft)) return;
    const { term, round } = this.#round;
    if (told.term > term || (told.term === term && told.round > round)) this.#begin(told);
    // A member whose state was replaced retracts its hash. It may have restarted since and not know
    // the round.
    if (told.hash === undefined) this.#told.delete(from);
    else if (told.term === this.#round.term && told.round === this.#round.round) this.#told.set(from, told.hash);
    this.#judge(raft);
  }

  /** Returns whether this member has applied the round's revision. */
  #canRead(): boolean {
    return this.#context.state.revision >= this.#round.revision;
  }

  #read(raft: Raft): void {
    const { kv } = this.#context.state;
    if (kv === undefined || !this.#canRead()) return;
    if (this.#reading === undefined) {
      const begun = kv.hash(this.#round.revision);
      if ("refused" in begun) return this.#stop();
      this.#reading = begun;
    }
    const reading = this.#reading;
    const { clock } = this.#context.environment;
    const began = clock.now();
    const isDone = reading.step(HASH_RECORDS);
    const ended = clock.now();
    this.#readAt = ended + Math.min(PAUSE_MS_MAX, (ended - began) * PAUSE_FACTOR);
    if (isDone) {
      this.#reading = undefined;
      this.#isDue = false;
      this.#told.set(raft.id, reading.hash);
      this.#tell(raft, reading.hash);
      this.#judge(raft);
    } else if (kv.heldBytes > Math.max(HELD_BYTES_MAX, kv.usedBytes)) this.#stop();
  }

  /** Withdraws this member from the current round. */
  #stop(): void {
    this.#reading?.cancel();
    this.#reading = undefined;
    this.#isDue = false;
  }

  /** Called when a snapshot has replaced the state, which invalidates the hash that this member reported. */
  onStateReplaced(raft: Raft): void {
    this.#stop();
    this.#told.delete(raft.id);
    if (!this.isIdle(raft)) this.#tell(raft, undefined);
  }

  #judge(raft: Raft): void {
    const { post, identity } = this.#context;
    const hasMajority = (hash: number): boolean =>
      tally(raft.configuration, (id) => (this.#told.has(id) ? this.#told.get(id) === hash : undefined)) === "won";
    const right = [...new Set(this.#told.values())].find(hasMajority);
    if (right !== undefined)
      this.#noteWrong([...this.#told].flatMap(([id, hash]) => (id === raft.id || hash === right ? [] : [id])));
    const own = this.#told.get(raft.id);
    if (own === undefined) return;
    const fields = { name: identity.name, revision: this.#round.revision, hash: own };
    if (right !== undefined) {
      if (own !== right && identity.hasWrongData !== true)
        post({ kind: "log", level: "error", message: "this member's data has diverged from the majority's", fields });
      // A snapshot that is still on its way would be older than the data, which is now correct.
      if (own === right && !this.#options.isReceiving()) raft.wantsState = false;
      this.#options.onJudged(own === right);
    } else if (raft.role === "leader" && raft.configuration.members.every(({ id }) => this.#told.has(id)))
      post({ kind: "log", level: "error", message: "members' data has diverged, and no majority agrees", fields });
  }

  #noteWrong(members: readonly MemberId[]): void {
    if (members.toSorted().join(" ") === this.wrongMembers.join(" ")) return;
    this.wrongMembers = members.toSorted();
    this.#context.wake();
  }

  #recover(raft: Raft, now: number): void {
    assert(this.#context.identity.hasWrongData === true, "only a diverged member requests a repair");
    const { options, phase, send } = this.#context;
    this.#askAt = now + options.electionTimeoutMs;
    if (raft.role === "leader") {
      if (phase === "open") raft.transferLeadership(undefined);
    } else if (raft.wantsState && !this.#options.isReceiving()) {
      // The wait is bounded because the member applies nothing during it, while its log grows.
      if (now >= this.#askUntil) raft.wantsState = false;
      else if (raft.leader !== undefined) send(raft.leader, "urgent", encodeStateWanted(this.#context.state.appliedIndex));
    }
  }

  /** Starts fetching the leader's state if this member has diverged. Returns true if its data is correct. */
  repair(raft: Raft): boolean {
    const { identity, environment, options, wake } = this.#context;
    if (identity.hasWrongData !== true) return true;
    this.#askUntil = environment.clock.now() + ASK_ELECTION_TIMEOUTS * options.electionTimeoutMs;
    // A leader must transfer leadership first. The request will be repeated.
    if (raft.role !== "leader" && !raft.wantsState) {
      raft.wantsState = true;
      this.#askAt = 0;
      wake();
    }
    return false;
  }
}

function isAlone({ configuration }: Raft): boolean {
  return configuration.members.length === 1;
}

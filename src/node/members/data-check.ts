/**
 * Finds members whose data differ from those of the others, and repairs them. All members apply the
 * same log. So their data differ only if a memory or a disk has changed them, or by a bug.
 *
 *   1. Every ten minutes the leader names its present revision to all members.
 *   2. Each member computes a hash of its data as of that revision, in a tenth of its thread's time.
 *      It tells the hash to all others.
 *   3. Each member compares its hash with the one that a majority of the voters has.
 *
 * A member that differs serves nothing from its data. It goes on voting and keeping the log, which
 * are right. A leader that differs gives leadership away. On request the member asks the leader for
 * its whole state, as a member does that lacks too much of the log.
 */
import { MEMBERS_LEVEL } from "../../core/levels.ts";
import type { HashReading } from "../../core/kv/reads/hash.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";
import { decodeDataHash, encodeDataHash, encodeStateWanted, type DataHashFrame } from "../frames/member-frames.ts";

const CHECK_MS = 600_000;
/** A new leader begins its first round after this part of the interval. */
const FIRST_AFTER = 0.1;
/** One piece takes some tenths of a millisecond. Then nothing is read for nine times as long. */
const HASH_RECORDS = 1_000;
const PAUSE_FACTOR = 9;
const PAUSE_MS_MAX = 5;
/** A check that keeps more history than this from being freed, and more than all data, is given up. */
const HELD_BYTES_MAX = 256 << 20;
/** For how long a member asks for the leader's state after the last request to repair it. */
const ASK_ELECTION_TIMEOUTS = 30;

export interface DataCheckOptions {
  /** Called with the outcome of each comparison. */
  onJudged(isRight: boolean): void;
  /** Tells whether a state arrives from the leader. */
  isReceiving(): boolean;
}

export class DataCheck implements TurnPart {
  readonly #context: NodeContext;
  readonly #options: DataCheckOptions;
  #round: Omit<DataHashFrame, "hash"> = { term: 0, round: 0, revision: 0 };
  /** The hashes of this round, by member. */
  readonly #told = new Map<MemberId, number>();
  /** The other members whose data differ from those of the majority. It is a new list when it changes. */
  wrongMembers: readonly MemberId[] = [];
  /** This member has not computed its hash of this round yet. */
  #isDue = false;
  #reading: HashReading | undefined;
  #readAt = 0;
  /** The term in which this member leads, and when it begins its next round. */
  #ledTerm = 0;
  #checkAt = 0;
  /** When a member with wrong data asks for the leader's state, or gives leadership away. */
  #askAt = 0;
  /** When it stops asking, unless a caller has asked again for the repair. */
  #askUntil = 0;

  constructor(context: NodeContext, options: DataCheckOptions) {
    this.#context = context;
    this.#options = options;
  }

  /** A state machine of a user has no hash. */
  isIdle(raft: Raft): boolean {
    if (this.#context.state.kv === undefined) return true;
    return this.#reading === undefined && (isAlone(raft) || raft.configuration.featureLevel < MEMBERS_LEVEL);
  }

  poll(raft: Raft, now: number): void {
    // The others were removed meanwhile. The reading would keep history from being freed for ever.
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
    // A member whose state was replaced takes its hash back. It may have restarted since, and not
    // know the round.
    if (told.hash === undefined) this.#told.delete(from);
    else if (told.term === this.#round.term && told.round === this.#round.round) this.#told.set(from, told.hash);
    this.#judge(raft);
  }

  /** This member has applied the revision of the round. */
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

  /** This member takes no part in the present round any more. */
  #stop(): void {
    this.#reading?.cancel();
    this.#reading = undefined;
    this.#isDue = false;
  }

  /** A snapshot has replaced the state. What this member has told is not true any more. */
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
        post({ kind: "log", level: "error", message: "the data of this member differ from those of the majority", fields });
      // A state that is under way is older than the data that are right now.
      if (own === right && !this.#options.isReceiving()) raft.wantsState = false;
      this.#options.onJudged(own === right);
    } else if (raft.role === "leader" && raft.configuration.members.every(({ id }) => this.#told.has(id)))
      post({ kind: "log", level: "error", message: "the members have different data, and no majority has the same", fields });
  }

  #noteWrong(members: readonly MemberId[]): void {
    if (members.toSorted().join(" ") === this.wrongMembers.join(" ")) return;
    this.wrongMembers = members.toSorted();
    this.#context.wake();
  }

  #recover(raft: Raft, now: number): void {
    const { options, phase, send } = this.#context;
    this.#askAt = now + options.electionTimeoutMs;
    if (raft.role === "leader") {
      if (phase === "open") raft.transferLeadership(undefined);
    } else if (raft.wantsState && !this.#options.isReceiving()) {
      // While a member waits for a state, it applies nothing, and its log grows. So there is an end.
      if (now >= this.#askUntil) raft.wantsState = false;
      else if (raft.leader !== undefined) send(raft.leader, "urgent", encodeStateWanted(this.#context.state.appliedIndex));
    }
  }

  /**
   * Begins to fetch the leader's state if the data of this member are wrong. Returns true if they are
   * right.
   */
  repair(raft: Raft): boolean {
    const { identity, environment, options, wake } = this.#context;
    if (identity.hasWrongData !== true) return true;
    this.#askUntil = environment.clock.now() + ASK_ELECTION_TIMEOUTS * options.electionTimeoutMs;
    // A leader first gives leadership away. The request comes again.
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

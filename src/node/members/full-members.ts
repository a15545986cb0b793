/**
 * Knows which members have full disks, and whether a majority still has space for writes that make
 * the data grow. Without this, a leader with space on its own disk would stop all writes:
 *
 *   1. The disks of B and C are full. They keep what is left of their logs for deletions, and
 *      accept no put.
 *   2. A leads, has space, and proposes a put. It is never committed.
 *   3. A deletion lies behind that put in the log of A. It is never committed either, so nobody can
 *      make space.
 *
 * While its disk is full, a member tells all others again and again. It tells them once more when
 * it has space. Its word counts for TOLD_MS, because the last message may be lost. It does the same
 * while its quota refuses writes, so that each member can name all that have no space.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { decodeFullDisk, encodeFullDisk, type FullDiskFrame } from "../frames/cluster-frames.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";

const TELL_MS = 500;
const TOLD_MS = 2_000;

/** Holds what a member has said of its own space. */
interface ToldFull extends FullDiskFrame {
  readonly until: number;
}

/** Each node has one. */
export class FullMembers implements TurnPart {
  readonly #context: NodeContext;
  readonly #told = new Map<MemberId, ToldFull>();
  #tellAt = 0;
  #hasTold = false;
  /** It is true while this member's quota refuses writes. Its owner sets it. */
  isOverQuota = false;
  /**
   * Set while no majority has space. It is the number of bytes that the files of a member with a
   * full disk take.
   */
  usedBytes: number | undefined;
  /**
   * The other members that have no space, on their disk or in their quota. The list is a new one
   * when it changes.
   */
  others: readonly MemberId[] = [];

  constructor(context: NodeContext) {
    this.#context = context;
  }

  onFullDisk(from: MemberId, frame: Uint8Array, now: number): void {
    const told = decodeFullDisk(frame);
    if (told === undefined) return;
    if (told.lacks === "nothing") this.#told.delete(from);
    else this.#told.set(from, { ...told, until: now + TOLD_MS });
    this.#note();
  }

  /** Tells whether another member has said that its disk is full. */
  hasFullDisk(id: MemberId): boolean {
    return this.#told.get(id)?.lacks === "disk";
  }

  #note(): void {
    const { others } = this;
    if (others.length !== this.#told.size || others.some((id) => !this.#told.has(id))) this.others = [...this.#told.keys()];
  }

  get #isFull(): boolean {
    return this.#context.storage.full || this.isOverQuota;
  }

  /** Tells whether all members have space, as far as this member knows. */
  isIdle(): boolean {
    return !this.#isFull && !this.#hasTold && this.#told.size === 0 && this.usedBytes === undefined;
  }

  poll(raft: Raft, now: number): void {
    if (this.#isFull ? now >= this.#tellAt : this.#hasTold) this.#tell(raft, now);
    if (this.#told.size > 0) this.#count(raft, now);
    else this.usedBytes = undefined;
  }

  #tell(raft: Raft, now: number): void {
    const { storage, send } = this.#context;
    this.#hasTold = this.#isFull;
    this.#tellAt = this.#isFull ? now + TELL_MS : 0;
    const lacks = storage.full ? "disk" : this.isOverQuota ? "quota" : "nothing";
    const frame = encodeFullDisk({ lacks, usedBytes: storage.diskBytes });
    for (const { id } of raft.configuration.members) if (id !== raft.id) send(id, "urgent", frame);
  }

  #count(raft: Raft, now: number): void {
    for (const [id, { until }] of this.#told) if (until <= now) this.#told.delete(id);
    this.#note();
    const full = new Map([...this.#told].filter(([, { lacks }]) => lacks === "disk"));
    // A leader cannot count on members that are silent, or that wait for a snapshot: their disks
    // may have no space for it. The other members do not know who that is.
    const away = new Set(
      raft.progress().flatMap(({ id, active, nextIndex }) => (active && nextIndex >= raft.firstIndex ? [] : [id])),
    );
    const hasRoom = (id: MemberId): boolean => (id === raft.id ? !this.#context.storage.full : !full.has(id) && !away.has(id));
    const [first] = full.values();
    this.usedBytes = tally(raft.configuration, hasRoom) === "won" ? undefined : first?.usedBytes;
  }

  deadline(): number {
    return this.#isFull ? this.#tellAt : Number.POSITIVE_INFINITY;
  }
}

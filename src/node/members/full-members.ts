/**
 * Tracks which members have full disks, and whether a quorum still has space for writes that grow
 * the data. Without this, a leader with free space of its own would block all writes:
 *
 *   1. The disks of B and C are full. They reserve their remaining log space for deletions and
 *      accept no puts.
 *   2. Leader A has space and proposes a put, which never commits.
 *   3. A deletion follows that put in A's log and never commits either, so no space can be freed.
 *
 * A member notifies all others periodically while its disk is full, and once more when it has space
 * again. Reports expire after TOLD_MS because that last message may be lost. It does the same while
 * its quota rejects writes, so that every member can list all those that are out of space.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { decodeFullDisk, encodeFullDisk, type FullDiskFrame } from "../frames/cluster-frames.ts";
import type { NodeContext } from "../context/node-context.ts";
import type { TurnPart } from "../context/node-part.ts";

const TELL_MS = 500;
const TOLD_MS = 2_000;

/** A member's report about its own space. */
interface ToldFull extends FullDiskFrame {
  readonly until: number;
}

/** One per node. */
export class FullMembers implements TurnPart {
  readonly #context: NodeContext;
  readonly #told = new Map<MemberId, ToldFull>();
  #tellAt = 0;
  #hasTold = false;
  /** Whether this member's quota is rejecting writes. Set by the owner. */
  isOverQuota = false;
  /** While no quorum has space, the total file size of one member with a full disk. */
  usedBytes: number | undefined;
  /** Peers that are out of disk space or quota. Replaced with a new array on every change. */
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

  /** Returns whether a peer has reported a full disk. */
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

  /** Returns whether all members have space, as far as this one knows. */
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
    // A leader cannot count on members that are unresponsive or waiting for a snapshot, which their
    // disks may have no space for. Only the leader knows which these are.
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

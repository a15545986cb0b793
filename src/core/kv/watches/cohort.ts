/**
 * A cohort: a group of watchers that read history together from a shared position.
 *
 * An interval index finds the watchers that match an event, so an event's cost depends on the
 * number of matches rather than on the total number of watchers. The cohort only records which
 * events each watcher matches, and encodes them at delivery. A watcher that has no credit at that
 * point leaves the cohort, so it never delays the others.
 *
 * All events of one revision are delivered in one output, in operation order, up to a limit. A
 * larger revision is split into parts, each sent as soon as it is full, so a revision with a
 * million events needs no more memory than one with ten thousand. A watcher that leaves between
 * parts records how many of the revision's events it has passed, and resumes after them.
 *
 * The hub (watches/hub.ts) assigns watchers to cohorts and decides when each cohort advances.
 */
import { assert } from "../../assert.ts";
import { ByteWriter } from "../../bytes.ts";
import { IntervalIndex } from "../table/interval-index.ts";
import type { KvMachine } from "../machine/machine.ts";
import type { RecordRef } from "../table/table.ts";
import { watchEventBytes, writeWatchEvent } from "./event.ts";
import type { Watcher, WatchOutput, RevisionPart } from "./watcher.ts";

/** A revision with more events than this is sent in parts. */
export const REVISION_PART_EVENTS = 8_192;

/** Size limits for a part. A part ends with the event that fills it. */
export interface PartBounds {
  events: number;
  bytes: number;
  /**
   * Limit on the total size of the parts that a cohort's watchers hold at once. Above it, a part is
   * full at `bytesMin`.
   */
  copiesBytes: number;
  bytesMin: number;
}

export const PART_BOUNDS: PartBounds = { events: REVISION_PART_EVENTS, bytes: 2 << 20, copiesBytes: 32 << 20, bytesMin: 4_096 };

/** The hub's callbacks for its cohorts. */
export interface CohortOutlet {
  /** Returns whether output may be sent to this watcher now. */
  hasCredit(watcher: Watcher): boolean;
  tell(watcher: Watcher, output: WatchOutput): void;
  /** Called when a watcher leaves for lack of credit in the middle of a revision. */
  onLate(watcher: Watcher): void;
}

/** A cohort may be empty, in which case it does not advance. */
export class WatchCohort {
  readonly members: Set<Watcher> = new Set();
  /** All events below this revision have been sent to all members, except those of a revision in progress. */
  #nextRevision: number;
  /** The position of the next event to examine, and the revision in progress (or 0). */
  #position: number;
  #underWay = 0;
  /** The position of the first event of the revision in progress. */
  #underWayFrom = 0;
  readonly #machine: KvMachine;
  readonly #outlet: CohortOutlet;
  readonly #bounds: PartBounds;
  readonly #index: IntervalIndex<Set<Watcher>> = new IntervalIndex();
  readonly #hits: Set<Watcher>[] = [];
  /** The empty parts, for members with and without previous key-value pairs. */
  #nothingWithPrevious = partOf(undefined, -1, 0);
  #nothing = partOf(undefined, -1, 0);
  /** The members that have a part. Some may have left since. */
  readonly #wanting: Watcher[] = [];
  /** Total size of the distinct parts that members hold. */
  #partsBytes = 0;
  readonly #packed: RevisionPart[] = [];

  /** Starts at a revision, after its first `skip` events. */
  constructor(options: {
    readonly machine: KvMachine;
    readonly outlet: CohortOutlet;
    readonly bounds: PartBounds;
    readonly revision: number;
    readonly skip: number;
  }) {
    const { machine, revision, skip } = options;
    this.#machine = machine;
    this.#outlet = options.outlet;
    this.#bounds = options.bounds;
    this.#nextRevision = revision;
    this.#position = machine.table.seekEvent(revision);
    if (skip === 0) return;
    this.#underWay = revision;
    this.#underWayFrom = this.#position;
    this.#position += skip;
  }

  /**
   * Every event below this revision has been sent to all members, and no event above it has been
   * sent to any.
   */
  get frontier(): number {
    return this.#underWay > 0 ? this.#underWay : this.#nextRevision;
  }

  /**
   * The first revision from which nothing has been sent to any member. A watcher that needs nothing
   * earlier may join.
   */
  get boundary(): number {
    return this.#underWay > 0 ? this.#underWay + 1 : this.#nextRevision;
  }

  /**
   * Returns the number of events between the cohort and the first event that this watcher needs, or
   * Infinity if the cohort has already passed it.
   */
  distanceTo(watcher: Watcher): number {
    const { next, skip } = watcher;
    if (next < this.frontier || (next < this.boundary && skip === 0)) return Number.POSITIVE_INFINITY;
    const distance = this.#machine.table.seekEvent(next) + skip - this.#position;
    return distance < 0 ? Number.POSITIVE_INFINITY : distance;
  }

  /** Whether part of the revision in progress may have been sent to members. */
  get isAmid(): boolean {
    return this.#underWay > 0 && this.members.size > 0;
  }

  /** Returns the first revision from which this member may still need events. */
  nextOf(member: Watcher): number {
    return Math.max(member.next, this.frontier);
  }

  /** Moves the cohort to another revision. No member may still need events from the revision in progress. */
  moveTo(revision: number): void {
    this.#underWay = 0;
    this.#nextRevision = revision;
    this.#position = this.#machine.table.seekEvent(revision);
  }

  /** Adds a watcher. It must not need any event that the cohort has passed. */
  join(watcher: Watcher): void {
    const { next, skip } = watcher;
    const { interval } = watcher.request;
    watcher.from = skip === 0 ? 0 : this.#machine.table.seekEvent(next) + skip;
    const isInTime = next >= this.boundary || (next === this.#underWay && watcher.from >= this.#position);
    assert(watcher.cohort === undefined && isInTime, "a joining watcher must not need events that the cohort has passed");
    const equals = this.#index.get(interval);
    if (equals === undefined) this.#index.add(interval, new Set([watcher]));
    else equals.add(watcher);
    watcher.cohort = this;
    this.members.add(watcher);
  }

  /** Removes a member, saving its progress in the watcher. */
  leave(member: Watcher): void {
    if (this.#underWay > 0 && member.next <= this.#underWay) {
      member.next = this.#underWay;
      member.skip = Math.max(0, member.from - this.#underWayFrom);
    } else if (member.next < this.#nextRevision) {
      member.next = this.#nextRevision;
      member.skip = 0;
    }
    this.#setPart(member, undefined);
    this.members.delete(member);
    member.cohort = undefined;
    const { interval } = member.request;
    const equals = this.#index.get(interval)!;
    equals.delete(member);
    if (equals.size === 0) this.#index.remove(interval);
  }

  /**
   * Sends the events below revision `limit`, examining about `budget` of them. Returns the
   * remaining budget, or 0 if `limit` was not reached.
   */
  advance(limit: number, budget: number): number {
    const left = this.#read(limit, budget);
    // The caller may transfer the encoded events to another thread.
    for (const part of this.#packed) part.packed = undefined;
    this.#packed.length = 0;
    return left;
  }

  #read(limit: number, budget: number): number {
    const { table } = this.#machine;
    let left = budget;
    for (;;) {
      if (this.members.size === 0) return 0; // Every member left for lack of credit.
      const ref = this.#position < table.endEvent ? table.event(this.#position) : 0;
      const revision = ref === 0 ? Number.POSITIVE_INFINITY : table.revision(ref);
      if (this.#underWay > 0 && revision !== this.#underWay) {
        while (this.#wanting.length > 0) {
          if (left <= 0) return 0;
          const member = this.#wanting.pop()!;
          if (member.cohort === this && member.part !== undefined) left -= this.#tell(member, member.part, false);
        }
        this.#nothingWithPrevious.longer = undefined;
        this.#nothing.longer = undefined;
        this.#nextRevision = this.#underWay + 1;
        this.#underWay = 0;
      }
      if (revision >= limit) {
        this.#nextRevision = Math.max(this.#nextRevision, limit);
        return Math.max(1, left);
      }
      if (left <= 0) return 0;
      if (this.#underWay === 0) {
        this.#underWay = revision;
        this.#underWayFrom = this.#position;
      }
      left -= 1 + this.#match(ref);
      this.#position++;
    }
  }

  /**
   * Adds the current event to the parts of the members that match it. Returns the cost of sending
   * any full parts.
   */
  #match(ref: RecordRef): number {
    const { table } = this.#machine;
    const hits = this.#hits;
    hits.length = 0;
    this.#index.collect(table.key(ref), hits);
    if (hits.length === 0) return 0;
    const isDeletion = table.version(ref) === 0;
    let cost = 0;
    for (const equals of hits) {
      for (const member of equals) {
        const { only } = member.request;
        if (member.next > this.#underWay || this.#position < member.from) continue;
        if (only !== undefined && (only === "deletes") !== isDeletion) continue;
        // The member matches the current event too, so the revision definitely has another part.
        if (member.part !== undefined && this.#isFull(member.part)) cost += this.#tell(member, member.part, true);
        if (member.cohort === this) this.#include(member, ref);
      }
    }
    return cost;
  }

  #isFull({ count, packedBytes }: RevisionPart): boolean {
    const { bytes, events, copiesBytes, bytesMin } = this.#bounds;
    return count >= events || packedBytes >= (this.#partsBytes > copiesBytes ? bytesMin : bytes);
  }

  /** Adds the current event to the member's part. */
  #include(member: Watcher, ref: RecordRef): void {
    const { prevKv } = member.request;
    if (member.part === undefined) this.#wanting.push(member);
    const before = member.part ?? this.#noPart(prevKv);
    if (before.longer?.position !== this.#position) {
      const packedBytes = before.packedBytes + watchEventBytes(this.#machine.table, ref, prevKv);
      before.longer = partOf(before, this.#position, packedBytes);
    }
    this.#setPart(member, before.longer);
  }

  #noPart(withPrevious: boolean): RevisionPart {
    return withPrevious ? this.#nothingWithPrevious : this.#nothing;
  }

  #setPart(member: Watcher, part: RevisionPart | undefined): void {
    const { part: last } = member;
    if (last !== undefined && --last.members === 0) this.#partsBytes -= last.packedBytes;
    if (part !== undefined && part.members++ === 0) this.#partsBytes += part.packedBytes;
    member.part = part;
  }

  /**
   * Sends a member its part and returns the cost. A member without credit leaves instead, and
   * resumes from history later.
   */
  #tell(member: Watcher, part: RevisionPart, more: boolean): number {
    if (!this.#outlet.hasCredit(member)) {
      this.leave(member);
      if (more) this.#outlet.onLate(member);
      return 1;
    }
    const { id, prevKv } = member.request;
    const { count } = part;
    const cost = part.packed === undefined ? count : 1;
    const revision = this.#underWay;
    const bytes = this.#pack(part, prevKv);
    this.#outlet.tell(member, {
      id,
      kind: "events",
      revision,
      bytes,
      count,
      reason: undefined,
      compactRevision: undefined,
      more,
    });
    this.#setPart(member, more ? this.#noPart(prevKv) : undefined);
    if (more) {
      member.from = this.#position;
    } else {
      member.next = revision + 1;
      member.skip = 0;
    }
    return cost;
  }

  #pack(part: RevisionPart, withPrevious: boolean): Uint8Array<ArrayBuffer> {
    if (part.packed !== undefined) return part.packed;
    const { table } = this.#machine;
    const positions: number[] = [];
    for (let at = part; at.before !== undefined; at = at.before) positions.push(at.position);
    const writer = new ByteWriter(part.packedBytes);
    while (positions.length > 0) writeWatchEvent(writer, table, table.event(positions.pop()!), withPrevious);
    this.#packed.push(part);
    return (part.packed = writer.take());
  }
}

function partOf(before: RevisionPart | undefined, position: number, packedBytes: number): RevisionPart {
  const count = before === undefined ? 0 : before.count + 1;
  return { before, position, count, packedBytes, longer: undefined, members: 0, packed: undefined };
}

/**
 * A group of watchers that read history together, at one position.
 *
 * An index of intervals finds the watchers that want an event, so the cost of an event depends on
 * them and not on the number of all watchers. The cohort only notes which events each of them
 * wants, and packs them when it sends them. A watcher that has no credit then leaves the cohort, so
 * it delays nobody.
 *
 * All events of one revision are in one output, in the order of the operations, up to a bound. A
 * larger revision is sent in parts, each as soon as it is full. So a revision of a million events
 * needs no more memory than one of ten thousand. A watcher that leaves between two parts remembers
 * how many events of the revision it has passed, and continues behind them.
 *
 * The hub (watches/hub.ts) decides which watcher is in which cohort, and when a cohort advances.
 */
import { assert } from "../../assert.ts";
import { ByteWriter } from "../../bytes.ts";
import { IntervalIndex } from "../table/interval-index.ts";
import type { KvMachine } from "../machine/machine.ts";
import type { RecordRef } from "../table/table.ts";
import { watchEventBytes, writeWatchEvent } from "./event.ts";
import type { Watcher, WatchOutput } from "./watcher.ts";

/** A revision with more events than this is sent in parts. */
export const REVISION_PART_EVENTS = 8_192;

/** The bounds of a part. A part ends with the event that fills it. */
export interface PartBounds {
  events: number;
  bytes: number;
  /**
   * The bound on all parts that the watchers of a cohort have at the same time. Above it, a part is
   * full at `bytesMin`.
   */
  copiesBytes: number;
  bytesMin: number;
}

export const PART_BOUNDS: PartBounds = { events: REVISION_PART_EVENTS, bytes: 2 << 20, copiesBytes: 32 << 20, bytesMin: 4_096 };

/**
 * Some events of the revision under way: the one at `position`, and those of `before`. All members
 * that want just these events have the same part, so it is packed once.
 */
export interface RevisionPart {
  readonly before: RevisionPart | undefined;
  readonly position: number;
  readonly count: number;
  readonly packedBytes: number;
  /** This part with one more event, if a member wanted it. */
  longer: RevisionPart | undefined;
  members: number;
  packed: Uint8Array<ArrayBuffer> | undefined;
}

/** The functions of the hub that its cohorts use. */
export interface CohortOutlet {
  /** Tells whether something may be sent to this watcher now. */
  hasCredit(watcher: Watcher): boolean;
  tell(watcher: Watcher, output: WatchOutput): void;
  /** The watcher has left, because nothing may be sent to it. It waits in the middle of a revision. */
  onLate(watcher: Watcher): void;
}

/** A cohort may be empty. It then stays at its position. */
export class WatchCohort {
  readonly members: Set<Watcher> = new Set();
  /**
   * All events below this revision were sent to all members, except those of a revision that is
   * under way.
   */
  #nextRevision: number;
  /** The position of the next event to look at, and the revision that is under way, or 0. */
  #position: number;
  #underWay = 0;
  /** The position of the first event of the revision under way. */
  #underWayFrom = 0;
  readonly #machine: KvMachine;
  readonly #outlet: CohortOutlet;
  readonly #bounds: PartBounds;
  readonly #index: IntervalIndex<Set<Watcher>> = new IntervalIndex();
  readonly #hits: Set<Watcher>[] = [];
  /** The parts without events, for members that want previous key-values and for the others. */
  #nothingWithPrevious = partOf(undefined, -1, 0);
  #nothing = partOf(undefined, -1, 0);
  /** The members that have a part. Some of them may have left. */
  readonly #wanting: Watcher[] = [];
  /** The length of the different parts that members have. */
  #partsBytes = 0;
  readonly #packed: RevisionPart[] = [];

  /** Begins at a revision, behind its first `skip` events. */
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
   * Every event below this revision was sent to all members. No event at a later revision was sent
   * to any of them.
   */
  get frontier(): number {
    return this.#underWay > 0 ? this.#underWay : this.#nextRevision;
  }

  /**
   * The first revision of which nothing was sent to any member. A watcher that wants nothing below
   * it may join.
   */
  get boundary(): number {
    return this.#underWay > 0 ? this.#underWay + 1 : this.#nextRevision;
  }

  /**
   * Returns how many events the cohort has to pass before it reaches the first one that this
   * watcher needs. Returns Infinity if the cohort has already passed one that it needs.
   */
  distanceTo(watcher: Watcher): number {
    const { next, skip } = watcher;
    if (next < this.frontier || (next < this.boundary && skip === 0)) return Number.POSITIVE_INFINITY;
    const distance = this.#machine.table.seekEvent(next) + skip - this.#position;
    return distance < 0 ? Number.POSITIVE_INFINITY : distance;
  }

  /** Tells whether a part of the revision under way may have been sent to members. */
  get isAmid(): boolean {
    return this.#underWay > 0 && this.members.size > 0;
  }

  /** Returns the first revision of which this member may still need events. */
  nextOf(member: Watcher): number {
    return Math.max(member.next, this.frontier);
  }

  /**
   * Moves the cohort to another revision. No member may still need events of the revision under
   * way.
   */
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
    assert(watcher.cohort === undefined && isInTime, "a watcher that joins a cohort needs no event that the cohort has passed");
    const equals = this.#index.get(interval);
    if (equals === undefined) this.#index.add(interval, new Set([watcher]));
    else equals.add(watcher);
    watcher.cohort = this;
    this.members.add(watcher);
  }

  /** Removes a member. The watcher then records how far it has got. */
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
   * Sends the events below the revision `limit`, and looks at about `budget` of them. Returns what
   * is left of the budget, or 0 if it has not reached `limit`.
   */
  advance(limit: number, budget: number): number {
    const left = this.#read(limit, budget);
    // The caller may give the packed events to another thread.
    for (const part of this.#packed) part.packed = undefined;
    this.#packed.length = 0;
    return left;
  }

  #read(limit: number, budget: number): number {
    const { table } = this.#machine;
    let left = budget;
    for (;;) {
      if (this.members.size === 0) return 0; // No member is left, because none had credit.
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
   * Notes the event at the present position for those who want it. Returns the cost of full parts.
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
        // The member wants the present event, too. So it is certain that the revision continues.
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

  /** Adds the event at the present position to the member's part. */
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
   * Sends its part to a member. If the member has no credit, it leaves, and reads on from history
   * later. Returns the cost.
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

/**
 * A cohort: a set of watchers that read history together from a shared position.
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
import { CompactSet } from "../../compact-set.ts";
import { IntervalIndex } from "../table/interval-index.ts";
import type { KvMachine } from "../machine/machine.ts";
import type { RecordRef } from "../table/table.ts";
import { watchEventBytes, writeWatchEvent } from "./event.ts";
import type { Watcher, WatchOutput, RevisionPart } from "./watcher.ts";
import type { PartLimits } from "../../limits.ts";

/** The hub's callbacks for its cohorts. */
export interface CohortSink {
  /** Returns whether output may be sent to this watcher now. */
  hasCredit(watcher: Watcher): boolean;
  send(watcher: Watcher, output: WatchOutput): void;
  /** Called when a watcher leaves for lack of credit in the middle of a revision. */
  onStalled(watcher: Watcher): void;
}

/** A cohort may be empty, in which case it does not advance. */
export class WatchCohort {
  readonly members: Set<Watcher> = new Set();
  /** All events below this revision have been sent to all members, except those of a revision in progress. */
  #nextRevision: number;
  /** The position of the next event to examine, and the revision in progress (or 0). */
  #position: number;
  #activeRevision = 0;
  /** The position of the first event of the revision in progress. */
  #activeRevisionStart = 0;
  readonly #machine: KvMachine;
  readonly #sink: CohortSink;
  readonly #limits: PartLimits;
  readonly #index: IntervalIndex<CompactSet<Watcher>> = new IntervalIndex();
  readonly #matches: CompactSet<Watcher>[] = [];
  /** The empty parts, for members with and without previous key-value pairs. */
  #emptyPartWithPrevious = createPart(undefined, -1, 0);
  #emptyPart = createPart(undefined, -1, 0);
  /** The members that have a part. Some may have left since. */
  readonly #pendingMembers: Watcher[] = [];
  /** Total size of the distinct parts that members hold. */
  #partsBytes = 0;
  readonly #packedParts: RevisionPart[] = [];

  /** Starts at a revision, after its first `skip` events. */
  constructor(machine: KvMachine, sink: CohortSink, limits: PartLimits, revision: number, skip: number) {
    this.#machine = machine;
    this.#sink = sink;
    this.#limits = limits;
    this.#nextRevision = revision;
    this.#position = machine.table.seekEvent(revision);
    if (skip === 0) return;
    this.#activeRevision = revision;
    this.#activeRevisionStart = this.#position;
    this.#position += skip;
  }

  /**
   * Every event below this revision has been sent to all members, and no event above it has been
   * sent to any.
   */
  get frontier(): number {
    return this.#activeRevision > 0 ? this.#activeRevision : this.#nextRevision;
  }

  /**
   * The first revision from which nothing has been sent to any member. A watcher that needs nothing
   * earlier may join.
   */
  get boundary(): number {
    return this.#activeRevision > 0 ? this.#activeRevision + 1 : this.#nextRevision;
  }

  /**
   * Returns the number of events between the cohort and the first event that this watcher needs, or
   * Infinity if the cohort has already passed it.
   */
  distanceTo(watcher: Watcher): number {
    const { nextRevision, eventOffset } = watcher;
    if (nextRevision < this.frontier || (nextRevision < this.boundary && eventOffset === 0)) return Number.POSITIVE_INFINITY;
    const distance = this.#machine.table.seekEvent(nextRevision) + eventOffset - this.#position;
    return distance < 0 ? Number.POSITIVE_INFINITY : distance;
  }

  /** Whether part of the revision in progress may have been sent to members. */
  get isMidRevision(): boolean {
    return this.#activeRevision > 0 && this.members.size > 0;
  }

  /** Returns the first revision from which this member may still need events. */
  nextOf(member: Watcher): number {
    return Math.max(member.nextRevision, this.frontier);
  }

  /** Moves the cohort to another revision. No member may still need events from the revision in progress. */
  moveTo(revision: number): void {
    this.#activeRevision = 0;
    this.#nextRevision = revision;
    this.#position = this.#machine.table.seekEvent(revision);
  }

  /** Adds a watcher. It must not need any event that the cohort has passed. */
  join(watcher: Watcher): void {
    const { nextRevision, eventOffset } = watcher;
    const { interval } = watcher.request;
    watcher.startPosition = eventOffset === 0 ? 0 : this.#machine.table.seekEvent(nextRevision) + eventOffset;
    const canJoin =
      nextRevision >= this.boundary || (nextRevision === this.#activeRevision && watcher.startPosition >= this.#position);
    assert(watcher.cohort === undefined && canJoin, "a joining watcher must not need events that the cohort has passed");
    const sameInterval = this.#index.get(interval) ?? new CompactSet();
    if (sameInterval.size === 0) this.#index.add(interval, sameInterval);
    sameInterval.add(watcher);
    watcher.cohort = this;
    this.members.add(watcher);
  }

  /** Removes a member, saving its progress in the watcher. */
  leave(member: Watcher): void {
    if (this.#activeRevision > 0 && member.nextRevision <= this.#activeRevision) {
      member.nextRevision = this.#activeRevision;
      member.eventOffset = Math.max(0, member.startPosition - this.#activeRevisionStart);
    } else if (member.nextRevision < this.#nextRevision) {
      member.nextRevision = this.#nextRevision;
      member.eventOffset = 0;
    }
    this.#setPart(member, undefined);
    this.members.delete(member);
    member.cohort = undefined;
    const { interval } = member.request;
    const sameInterval = this.#index.get(interval)!;
    sameInterval.delete(member);
    if (sameInterval.size === 0) this.#index.remove(interval);
  }

  /**
   * Sends the events below revision `limit`, examining about `budget` of them. Returns the
   * remaining budget, or 0 if `limit` was not reached.
   */
  advance(limit: number, budget: number): number {
    const remaining = this.#read(limit, budget);
    // The caller may transfer the encoded events to another thread.
    for (const part of this.#packedParts) part.packed = undefined;
    this.#packedParts.length = 0;
    return remaining;
  }

  #read(limit: number, budget: number): number {
    const { table } = this.#machine;
    let remaining = budget;
    for (;;) {
      if (this.members.size === 0) return 0; // Every member left for lack of credit.
      const ref = this.#position < table.endEvent ? table.event(this.#position) : 0;
      const revision = ref === 0 ? Number.POSITIVE_INFINITY : table.revision(ref);
      if (this.#activeRevision > 0 && revision !== this.#activeRevision) {
        while (this.#pendingMembers.length > 0) {
          if (remaining <= 0) return 0;
          const member = this.#pendingMembers.pop()!;
          if (member.cohort === this && member.part !== undefined) remaining -= this.#send(member, member.part, false);
        }
        this.#emptyPartWithPrevious.extended = undefined;
        this.#emptyPart.extended = undefined;
        this.#nextRevision = this.#activeRevision + 1;
        this.#activeRevision = 0;
      }
      if (revision >= limit) {
        this.#nextRevision = Math.max(this.#nextRevision, limit);
        return Math.max(1, remaining);
      }
      if (remaining <= 0) return 0;
      if (this.#activeRevision === 0) {
        this.#activeRevision = revision;
        this.#activeRevisionStart = this.#position;
      }
      remaining -= 1 + this.#match(ref);
      this.#position++;
    }
  }

  /**
   * Adds the current event to the parts of the members that match it. Returns the cost of sending
   * any full parts.
   */
  #match(ref: RecordRef): number {
    const { table } = this.#machine;
    const matches = this.#matches;
    matches.length = 0;
    this.#index.collect(table.key(ref), matches);
    if (matches.length === 0) return 0;
    const isDeletion = table.version(ref) === 0;
    let cost = 0;
    for (const sameInterval of matches) {
      for (const member of sameInterval.values()) {
        const { only } = member.request;
        if (member.nextRevision > this.#activeRevision || this.#position < member.startPosition) continue;
        if (only !== undefined && (only === "deletes") !== isDeletion) continue;
        // The member matches the current event too, so the revision definitely has another part.
        if (member.part !== undefined && this.#isFull(member.part)) cost += this.#send(member, member.part, true);
        if (member.cohort === this) this.#include(member, ref);
      }
    }
    return cost;
  }

  #isFull({ count, packedBytes }: RevisionPart): boolean {
    const { bytes, events, totalBytes, minBytes } = this.#limits;
    return count >= events || packedBytes >= (this.#partsBytes > totalBytes ? minBytes : bytes);
  }

  /** Adds the current event to the member's part. */
  #include(member: Watcher, ref: RecordRef): void {
    const { prevKv } = member.request;
    if (member.part === undefined) this.#pendingMembers.push(member);
    const parent = member.part ?? this.#getEmptyPart(prevKv);
    if (parent.extended?.position !== this.#position) {
      const packedBytes = parent.packedBytes + watchEventBytes(this.#machine.table, ref, prevKv);
      parent.extended = createPart(parent, this.#position, packedBytes);
    }
    this.#setPart(member, parent.extended);
  }

  #getEmptyPart(withPrevious: boolean): RevisionPart {
    return withPrevious ? this.#emptyPartWithPrevious : this.#emptyPart;
  }

  #setPart(member: Watcher, part: RevisionPart | undefined): void {
    const { part: oldPart } = member;
    if (oldPart !== undefined && --oldPart.members === 0) this.#partsBytes -= oldPart.packedBytes;
    if (part !== undefined && part.members++ === 0) this.#partsBytes += part.packedBytes;
    member.part = part;
  }

  /**
   * Sends a member its part and returns the cost. A member without credit leaves instead, and
   * resumes from history later.
   */
  #send(member: Watcher, part: RevisionPart, more: boolean): number {
    if (!this.#sink.hasCredit(member)) {
      this.leave(member);
      if (more) this.#sink.onStalled(member);
      return 1;
    }
    const { id, prevKv } = member.request;
    const { count } = part;
    const cost = part.packed === undefined ? count : 1;
    const revision = this.#activeRevision;
    const bytes = this.#pack(part, prevKv);
    this.#sink.send(member, { id, kind: "events", revision, bytes, count, reason: undefined, compactRevision: undefined, more });
    this.#setPart(member, more ? this.#getEmptyPart(prevKv) : undefined);
    if (more) {
      member.startPosition = this.#position;
    } else {
      member.nextRevision = revision + 1;
      member.eventOffset = 0;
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
    this.#packedParts.push(part);
    part.packed = writer.take();
    return part.packed;
  }
}

function createPart(parent: RevisionPart | undefined, position: number, packedBytes: number): RevisionPart {
  const count = parent === undefined ? 0 : parent.count + 1;
  return { before: parent, position, count, packedBytes, extended: undefined, members: 0, packed: undefined };
}

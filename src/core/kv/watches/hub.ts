/**
 * The watches of one node.
 *
 * Watchers that have received every event are **synced**. They form one cohort (watches/cohort.ts)
 * at the end of history, the synced cohort. The others must catch up, because they requested past
 * revisions or had no credit when output was ready. They read history in slices, in a few
 * additional cohorts, and join the synced cohort when they reach it.
 *
 * Watchers have no event queues. Backpressure is credit-based: a watcher without credit falls
 * behind and reads from history when it resumes. No watcher can delay another, and each one's cost
 * is bounded whatever its consumer does.
 *
 * A watcher runs until it is removed. If history that it still needs has been discarded, it either
 * fails with COMPACTED or restarts from all current key-value pairs (a "reset", watches/resets.ts).
 */
import { assert } from "../../assert.ts";
import { boundBytes } from "../../bytes.ts";
import type { KvMachine } from "../machine/machine.ts";
import {
  RETAINED_HISTORY_LIMITS,
  RESET_BYTES_MAX,
  WATCH_MESSAGE_OVERHEAD_BYTES,
  REVISION_PART_EVENTS,
  type PartLimits,
} from "../../limits.ts";
import { WatchCohort, type CohortSink } from "./cohort.ts";
import { watchForcedFreeRevision, WatchResets } from "./resets.ts";
import { Watcher, type WatchOutput, type WatchRequest } from "./watcher.ts";

/**
 * The number of records read for one reset before moving on to the next watcher, so that resets
 * share the budget fairly.
 */
const WATCH_RESET_SLICE_RECORDS = 256;
/**
 * Maximum number of cohorts catching up at once. It is small because each reads every event from
 * its position to the end of history.
 */
export const COHORTS_MAX = 4;
/**
 * A watcher joins a cohort that is within this many events of its position. Otherwise it gets a new
 * cohort, if COHORTS_MAX allows.
 */
const COHORT_JOIN_EVENTS_MAX = 1_024;
/**
 * Limit on the bytes sent to all watchers and not yet returned as credit. Above it, each watcher
 * may still receive WATCH_OUTSTANDING_BYTES_MIN.
 */
export const WATCHES_OUTSTANDING_BYTES_MAX: number = 16 << 20;
/**
 * The bytes that a watcher may have outstanding even above WATCHES_OUTSTANDING_BYTES_MAX, so that
 * slow consumers cannot block the others.
 */
const WATCH_OUTSTANDING_BYTES_MIN = 1_024;
/**
 * A revision that is sent in parts stays in memory, even if it is very large, as long as its
 * consumer takes each part within this time.
 */
const REVISION_PART_WAIT_MS_MAX = 30_000;
/**
 * How long a revision that was sent in parts is retained after its last consumer, so that a client
 * that disconnects in the middle of it can start it again.
 */
export const REVISION_PART_RESUME_MS = 10_000;
/** The part size of a watch reset while WATCHES_OUTSTANDING_BYTES_MAX is reached. */
const RESET_BYTES_MIN = 4_096;
/** Keeps each part of a large revision, and all buffered parts together, to a bounded amount of memory. */
const PART_LIMITS: PartLimits = { events: REVISION_PART_EVENTS, bytes: 2 << 20, totalBytes: 32 << 20, minBytes: 4_096 };

const EMPTY = { bytes: new Uint8Array(0), count: 0, reason: undefined, compactRevision: undefined, more: false } as const;

/** One per node. The hub survives when a snapshot replaces the state machine. */
export class WatchHub {
  /** Total size of all watchers' interval bounds. */
  keyBytes = 0;
  /**
   * The limits above which a revision is sent in parts. Tests and simulations override them before
   * adding any watch.
   */
  readonly partLimits: PartLimits = { ...PART_LIMITS };
  #machine: KvMachine;
  readonly #watchers: Map<number, Watcher> = new Map();
  #synced: WatchCohort;
  /** The cohorts that are catching up. None is empty. */
  #cohorts: WatchCohort[] = [];
  /**
   * Watchers without a cohort that are queued for service: those that are being reset and have
   * credit, and those that must be notified of a gap in history.
   */
  readonly #waiting: Set<Watcher> = new Set();
  /** Watchers that have credit and need a new cohort, but are blocked by COHORTS_MAX. */
  readonly #awaitingCohort: Set<Watcher> = new Set();
  readonly #resets: WatchResets;
  /**
   * Watchers in the middle of a multipart revision. Those without a cohort had no credit for their
   * next part, which may be the first.
   */
  readonly #midRevision: Set<Watcher> = new Set();
  /** Revisions that were recently sent in parts, and when. */
  readonly #multipartRevisions: Map<number, number> = new Map();
  /** Revisions that some watcher is in the middle of, plus those in #multipartRevisions. */
  #retainedRevisions: ReadonlySet<number> = new Set();
  /** Synced watchers that have requested a progress notification. */
  readonly #progress: Set<Watcher> = new Set();
  #outputs: WatchOutput[] = [];
  readonly #sink: CohortSink;
  /** Total bytes sent to all watchers and not yet returned as credit. */
  #outstandingBytes = 0;
  #isBudgetExhausted = false;
  #now = 0;

  constructor(machine: KvMachine) {
    this.#machine = machine;
    machine.retainHistoryFor(() => this.oldestNeededRevision());
    this.#resets = new WatchResets(machine);
    this.#sink = {
      hasCredit: (watcher) => this.#canSend(watcher),
      send: (watcher, output) => {
        if (output.more) this.#midRevision.add(watcher);
        else if (this.#midRevision.size > 0) this.#midRevision.delete(watcher);
        if (output.more || (this.#multipartRevisions.size > 0 && this.#multipartRevisions.has(output.revision)))
          this.#multipartRevisions.set(output.revision, this.#now);
        this.#send(watcher, output);
      },
      onStalled: (watcher) => this.#holdMidRevision(watcher),
    };
    this.#synced = this.#cohortAt(machine.revision + 1, 0);
  }

  get count(): number {
    return this.#watchers.size;
  }

  /** Whether another call to pump() would find work. */
  get hasPendingWork(): boolean {
    return this.#isBudgetExhausted || this.#waiting.size > 0 || this.#awaitingCohort.size > 0 || this.#cohorts.length > 0;
  }

  /**
   * Adds a watcher, initially without credit. It will receive either every event after the returned
   * revision or a gap.
   */
  add(request: WatchRequest): { readonly revision: number } {
    assert(!this.#watchers.has(request.id), "watch IDs must be unique");
    const { revision, compactRevision } = this.#machine;
    const next = request.initial ? revision + 1 : (request.fromRevision ?? revision + 1);
    const watcher = new Watcher(request, next);
    this.#watchers.set(request.id, watcher);
    this.keyBytes += boundBytes(request.interval);
    if (request.initial) this.#resets.begin(watcher, "initial");
    else if (this.#retainedRevisions.has(next)) this.#holdMidRevision(watcher);
    else if (next <= compactRevision) watcher.hasGap = true;
    this.#assign(watcher);
    return { revision: next - 1 };
  }

  remove(id: number): void {
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    this.#watchers.delete(id);
    this.keyBytes -= boundBytes(watcher.request.interval);
    this.#outstandingBytes -= watcher.outstandingBytes;
    this.#detach(watcher);
    this.#midRevision.delete(watcher);
    this.#resets.end(watcher);
    this.#progress.delete(watcher);
  }

  /**
   * Grants a watcher credit for more bytes of output. Each output costs its content plus
   * WATCH_MESSAGE_OVERHEAD_BYTES.
   *
   * Outputs are never split, so the last one may overdraw the credit, and the next then waits until
   * the balance is positive. While more than WATCHES_OUTSTANDING_BYTES_MAX is outstanding across all
   * watchers, each is limited to WATCH_OUTSTANDING_BYTES_MIN.
   */
  credit(id: number, bytes: number): void {
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    watcher.creditBytes += bytes;
    const returned = Math.min(bytes, watcher.outstandingBytes);
    watcher.outstandingBytes -= returned;
    this.#outstandingBytes -= returned;
    if (watcher.cohort === undefined) this.#assign(watcher);
  }

  hasCredit(id: number): boolean {
    const watcher = this.#watchers.get(id);
    return watcher !== undefined && this.#canSend(watcher);
  }

  /** Returns when output was last sent to the watcher, in terms of the `now` passed to pump(). */
  lastSentAt(id: number): number {
    return this.#watchers.get(id)?.lastSentAt ?? Number.NEGATIVE_INFINITY;
  }

  /**
   * Requests one "progress" output once all current events have been sent. It is sent even without
   * credit, but is still charged.
   */
  requestProgress(id: number): void {
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    watcher.progressRevision = this.#machine.revision;
    if (watcher.cohort === this.#synced) this.#progress.add(watcher);
  }

  /**
   * Returns the lowest revision whose history this hub still needs, subject to a limit. Memory from
   * that revision onward is not freed.
   *
   * A single revision can exceed the history limit, and is then compacted by the next entry.
   * Watchers that are reading it, or are about to, still receive all of it: see
   * HistoryTracker.forcedFreeRevision(). In the middle of a revision they may retain up to
   * RETAINED_HISTORY_LIMITS, however low the history limits are.
   */
  oldestNeededRevision(): number {
    let oldest = Number.POSITIVE_INFINITY;
    const retain = (revision: number, freed: number): void => {
      if (revision > freed) oldest = Math.min(oldest, revision - 1);
    };
    const freed = watchForcedFreeRevision(this.#machine);
    if (this.#synced.members.size > 0) retain(this.#synced.frontier, freed);
    for (const { frontier } of this.#cohorts) retain(frontier, freed);
    if (this.#retainedRevisions.size === 0) return oldest;
    const freedMidRevision = this.#machine.forcedFreeRevision(RETAINED_HISTORY_LIMITS);
    for (const revision of this.#retainedRevisions) retain(revision, freedMidRevision);
    return oldest;
  }

  /**
   * Retains a revision for a watcher that has no credit for its next part. Also used for a new
   * watcher that starts at a revision that others are still reading, even if it has since been
   * compacted, so that a client that was partway through the revision can start it again.
   */
  #holdMidRevision(watcher: Watcher): void {
    watcher.lastSentAt = this.#now;
    this.#midRevision.add(watcher);
  }

  #updateRetainedRevisions(): void {
    const previous = this.#retainedRevisions;
    const revisions = new Set<number>();
    for (const { members, frontier, isMidRevision } of [this.#synced, ...this.#cohorts]) {
      if (isMidRevision || (members.size > 0 && previous.has(frontier))) revisions.add(frontier);
    }
    for (const { cohort, nextRevision, lastSentAt } of this.#midRevision) {
      if (cohort === undefined && this.#now - lastSentAt <= REVISION_PART_WAIT_MS_MAX) revisions.add(nextRevision);
    }
    for (const [revision, lastSentAt] of this.#multipartRevisions) {
      if (this.#now - lastSentAt > REVISION_PART_RESUME_MS || revision <= this.#machine.freedRevision)
        this.#multipartRevisions.delete(revision);
      else revisions.add(revision);
    }
    this.#retainedRevisions = revisions;
  }

  /**
   * Collects the outputs that can be sent, examining about `maxRecords` events. `now` is recorded
   * as their send time.
   */
  pump(maxRecords: number, now = 0): readonly WatchOutput[] {
    const budget = Math.max(1, maxRecords);
    this.#now = now;
    this.#resets.releaseStalePins();
    for (const cohort of [this.#synced, ...this.#cohorts]) this.#handleFreedHistory(cohort);
    // Reserve a quarter of the budget for watchers that are catching up, so that steady writes
    // cannot starve them.
    const isAllSynced = this.#waiting.size === 0 && this.#awaitingCohort.size === 0 && this.#cohorts.length === 0;
    const syncedBudget = isAllSynced ? budget : Math.ceil((budget * 3) / 4);
    const remaining = this.#advanceSynced(syncedBudget);
    if (!isAllSynced) this.#catchUp(remaining + budget - syncedBudget);
    this.#sendProgress();
    this.#updateRetainedRevisions();
    const outputs = this.#outputs;
    this.#outputs = [];
    return outputs;
  }

  /**
   * Switches to a new state machine after a snapshot has replaced the state. The machine now
   * belongs to this hub.
   */
  rebase(machine: KvMachine): void {
    // A watcher in the middle of a revision knows how many of its events it has passed, and gets
    // the rest from the new state.
    for (const watcher of this.#watchers.values()) this.#detach(watcher);
    this.#machine = machine;
    machine.retainHistoryFor(() => this.oldestNeededRevision());
    this.#resets.rebase(machine);
    this.#cohorts = [];
    this.#synced = this.#cohortAt(machine.revision + 1, 0);
    this.#retainedRevisions = new Set();
    this.#multipartRevisions.clear();
    this.#progress.clear();
    for (const watcher of this.#watchers.values()) {
      if (watcher.reset !== undefined) this.#resets.begin(watcher, watcher.reset);
      else if (watcher.nextRevision <= machine.compactRevision) watcher.hasGap = true;
      this.#assign(watcher);
    }
  }

  /** Removes a watcher from its cohort or queue. */
  #detach(watcher: Watcher): void {
    this.#waiting.delete(watcher);
    this.#awaitingCohort.delete(watcher);
    const { cohort } = watcher;
    if (cohort === undefined) return;
    cohort.leave(watcher);
    if (cohort.members.size === 0) this.#cohorts = this.#cohorts.filter((other) => other !== cohort);
  }

  /**
   * Assigns a watcher that has no cohort to the synced cohort, a catch-up cohort, or the waiting
   * queue. A watcher that cannot make progress is left unassigned.
   */
  #assign(watcher: Watcher): void {
    this.#awaitingCohort.delete(watcher);
    if (watcher.reset === undefined && watcher.nextRevision <= this.#machine.freedRevision) watcher.hasGap = true;
    if (watcher.hasGap) this.#midRevision.delete(watcher);
    if (watcher.hasGap || watcher.reset !== undefined) {
      // Ending a watch needs no credit.
      if (this.#canSend(watcher) || (watcher.hasGap && watcher.request.ifCompacted === "throw")) this.#waiting.add(watcher);
    } else if (watcher.nextRevision >= this.#synced.boundary) {
      this.#joinSynced(watcher);
    } else if (this.#canSend(watcher)) {
      this.#joinCatchUpCohort(watcher);
    }
  }

  /** Adds a watcher to a catch-up cohort, sharing one with nearby watchers if possible. */
  #joinCatchUpCohort(watcher: Watcher): void {
    let nearest: WatchCohort | undefined;
    let distance = Number.POSITIVE_INFINITY;
    for (const cohort of this.#cohorts) {
      const events = cohort.distanceTo(watcher);
      if (events >= distance) continue;
      nearest = cohort;
      distance = events;
    }
    if (distance > COHORT_JOIN_EVENTS_MAX && this.#cohorts.length < COHORTS_MAX)
      nearest = this.#startCohort(watcher.nextRevision, watcher.eventOffset);
    if (nearest === undefined) this.#awaitingCohort.add(watcher);
    else this.#join(nearest, watcher);
  }

  /**
   * Returns whether output may be sent to this watcher. If not, it has bytes outstanding, so its
   * consumer will return credit and the watcher will be reconsidered then.
   */
  #canSend({ creditBytes, outstandingBytes }: Watcher): boolean {
    return (
      creditBytes > 0 &&
      (this.#outstandingBytes < WATCHES_OUTSTANDING_BYTES_MAX || outstandingBytes < WATCH_OUTSTANDING_BYTES_MIN)
    );
  }

  #send(watcher: Watcher, output: WatchOutput): void {
    const cost = output.bytes.length + WATCH_MESSAGE_OVERHEAD_BYTES;
    watcher.creditBytes -= cost;
    watcher.outstandingBytes += cost;
    watcher.lastSentAt = this.#now;
    this.#outstandingBytes += cost;
    this.#outputs.push(output);
  }

  #joinSynced(watcher: Watcher): void {
    const synced = this.#synced;
    const machine = this.#machine;
    // An empty synced cohort has sent nothing recently, so it can skip the events that this watcher
    // does not need.
    if (synced.members.size === 0) synced.moveTo(Math.max(synced.boundary, Math.min(watcher.nextRevision, machine.revision + 1)));
    this.#join(synced, watcher);
    if (watcher.progressRevision >= 0) this.#progress.add(watcher);
  }

  /**
   * Handles a cohort whose next events have been freed. Members that needed them have a gap, and
   * the others continue.
   */
  #handleFreedHistory(cohort: WatchCohort): void {
    const { freedRevision } = this.#machine;
    if (cohort.members.size === 0 || cohort.frontier > freedRevision) return;
    for (const watcher of cohort.members) {
      if (watcher.nextRevision > freedRevision) continue;
      cohort.leave(watcher);
      this.#assign(watcher);
    }
    cohort.moveTo(freedRevision + 1);
  }

  /** Sends new events to the synced watchers. Returns the remaining budget. */
  #advanceSynced(budget: number): number {
    const synced = this.#synced;
    const machine = this.#machine;
    this.#isBudgetExhausted = false;
    // Records above the machine's revision belong to an unfinished command and must not be visible
    // to watchers yet.
    const limit = machine.revision + 1;
    if (synced.members.size === 0) {
      synced.moveTo(limit);
      return budget;
    }
    const remaining = synced.advance(limit, budget);
    this.#isBudgetExhausted = remaining === 0;
    return remaining;
  }

  #catchUp(budget: number): void {
    const cohortBudget = this.#cohorts.length === 0 ? 0 : Math.ceil(budget / 2);
    this.#advanceCohorts(cohortBudget);
    this.#serveWaiting(Math.max(1, budget - cohortBudget));
  }

  /**
   * Advances the catch-up cohorts. The one nearest to the synced cohort gets half of the budget,
   * so that they reach it one after another. The other half is shared by all of them.
   */
  #advanceCohorts(budget: number): void {
    if (this.#cohorts.length === 0) return;
    let nearest = this.#cohorts[0]!;
    for (const cohort of this.#cohorts) if (cohort.frontier > nearest.frontier) nearest = cohort;
    this.#advanceCohort(nearest, Math.ceil(budget / 2));
    for (const cohort of this.#cohorts) this.#advanceCohort(cohort, Math.ceil(budget / 2 / this.#cohorts.length));
    this.#cohorts = this.#cohorts.filter(({ members }) => members.size > 0);
  }

  #advanceCohort(cohort: WatchCohort, budget: number): void {
    if (cohort.members.size === 0) return;
    let remaining = cohort.advance(this.#synced.boundary, budget);
    for (const watcher of cohort.members) {
      if (remaining-- <= 0) return;
      // Members without credit have already left the cohort.
      cohort.leave(watcher);
      this.#assign(watcher);
    }
  }

  /** Serves each waiting watcher once. */
  #serveWaiting(initialBudget: number): void {
    let budget = initialBudget;
    let count = this.#waiting.size;
    for (const watcher of this.#waiting) {
      if (budget <= 0 || count-- === 0) break;
      this.#waiting.delete(watcher);
      if (watcher.hasGap) {
        this.#ifCompacted(watcher);
        budget--;
      } else {
        budget -= this.#serveReset(watcher, Math.min(budget, WATCH_RESET_SLICE_RECORDS));
      }
    }
    if (this.#awaitingCohort.size === 0 || this.#cohorts.length >= COHORTS_MAX) return;
    // A new cohort is allowed now. Start it at the watcher that is furthest behind, so that it
    // serves all the others too.
    const watchers = [...this.#awaitingCohort].sort((a, b) => a.nextRevision - b.nextRevision || a.eventOffset - b.eventOffset);
    for (const watcher of watchers) this.#assign(watcher);
  }

  #join(cohort: WatchCohort, watcher: Watcher): void {
    if (watcher.eventOffset === 0) this.#midRevision.delete(watcher);
    cohort.join(watcher);
  }

  #startCohort(revision: number, skip = 0): WatchCohort {
    const cohort = this.#cohortAt(revision, skip);
    this.#cohorts.push(cohort);
    return cohort;
  }

  #cohortAt(revision: number, skip: number): WatchCohort {
    return new WatchCohort(this.#machine, this.#sink, this.partLimits, revision, skip);
  }

  #serveReset(watcher: Watcher, budget: number): number {
    const { reset } = watcher;
    if (!this.#resets.canRead(watcher)) {
      this.#waiting.add(watcher);
      return 1;
    }
    const hasCapacity = this.#outstandingBytes < WATCHES_OUTSTANDING_BYTES_MAX;
    const part = this.#resets.step(watcher, { records: budget, maxBytes: hasCapacity ? RESET_BYTES_MAX : RESET_BYTES_MIN });
    if (part === undefined) {
      this.#waiting.add(watcher);
      return budget;
    }
    const { revision, kvs, returned: count, more } = part;
    this.#send(watcher, { ...EMPTY, id: watcher.request.id, kind: "reset", revision, bytes: kvs, count, reason: reset, more });
    // Reassign the watcher. If its reset has more parts, the next one waits for credit like any other output.
    this.#assign(watcher);
    return budget;
  }

  #ifCompacted(watcher: Watcher): void {
    watcher.hasGap = false;
    if (watcher.request.ifCompacted === "reset") {
      this.#resets.begin(watcher, "compacted");
      this.#assign(watcher);
      return;
    }
    const { id } = watcher.request;
    const { compactRevision } = this.#machine;
    this.#send(watcher, { ...EMPTY, id, kind: "ended", revision: watcher.nextRevision - 1, compactRevision });
    this.remove(id);
  }

  /** Sends "progress" to the synced watchers that requested it and are fully caught up. */
  #sendProgress(): void {
    if (this.#progress.size === 0) return;
    const synced = this.#synced;
    const machine = this.#machine;
    for (const watcher of this.#progress) {
      if (watcher.cohort !== synced) {
        this.#progress.delete(watcher); // Re-added once it has caught up.
        continue;
      }
      const next = synced.nextOf(watcher);
      // Never send progress between the parts of a revision.
      if (next <= watcher.progressRevision || this.#midRevision.has(watcher)) continue;
      this.#progress.delete(watcher);
      watcher.progressRevision = -1;
      this.#send(watcher, { ...EMPTY, id: watcher.request.id, kind: "progress", revision: Math.min(next - 1, machine.revision) });
    }
  }
}

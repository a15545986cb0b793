/**
 * The watches of one node.
 *
 * Watchers that have received all events are **synced**. They form one cohort (watches/cohort.ts)
 * at the end of history, called the front. Other watchers have to catch up: they asked for past
 * revisions, or had no credit when something was to be sent. They read history in slices, in a few
 * further cohorts, and join the front when they reach it.
 *
 * There is no queue of events for a watcher. A watcher without credit falls behind, and reads
 * history when it continues. So no watcher delays another, and the cost of each is bounded,
 * whatever its reader does.
 *
 * A watcher ends when it is removed. If history that it still needs is gone, it either ends with
 * COMPACTED or begins again with all present key-values ("reset", watches/resets.ts).
 */
import { assert } from "../../assert.ts";
import { boundBytes } from "../../bytes.ts";
import type { KvMachine } from "../machine/machine.ts";
import { PART_BOUNDS, WatchCohort, type CohortOutlet, type PartBounds } from "./cohort.ts";
import { freedAnyway, HELD_LIMITS, RESET_BYTES_MAX, RESET_BYTES_MIN, WatchResets } from "./resets.ts";
import { Watcher, type WatchOutput, type WatchRequest } from "./watcher.ts";

export { REVISION_PART_EVENTS } from "./cohort.ts";
export { RESET_BYTES_MAX } from "./resets.ts";
export type { WatchOutput, WatchRequest } from "./watcher.ts";

/**
 * How many bytes of credit an output costs in addition to its content. A reader that gives credit
 * back counts them too.
 */
export const WATCH_OUTPUT_BYTES = 64;
/** The number of records that are read for one reset before the next watcher has its turn. */
const TURN_RECORDS = 256;
/**
 * The largest number of cohorts that catch up at the same time. Each of them reads all events from
 * its own position to the front.
 */
export const COHORTS_MAX = 4;
/**
 * If a cohort is at most this many events away from a watcher's position, the watcher joins it.
 * Otherwise it gets a new cohort, if there is room for one.
 */
const NEAR_EVENTS = 1_024;
/**
 * The bound on what all watchers together have received and not given back as credit. Above it,
 * each watcher may still receive WATCH_OWED_BYTES_MIN.
 */
export const WATCHES_OWED_BYTES_MAX: number = 16 << 20;
export const WATCH_OWED_BYTES_MIN = 1_024;
/**
 * A revision that is sent in parts stays in memory, even if it is very large, as long as its
 * reader takes each part within this time.
 */
export const AMID_MS_MAX = 30_000;
/**
 * After its last reader, such a revision stays for this long. A client that has lost its connection
 * in the middle of the revision can begin it again.
 */
export const RESUME_MS = 10_000;

const EMPTY = { bytes: new Uint8Array(0), count: 0, reason: undefined, compactRevision: undefined, more: false } as const;

/** There is one hub for each node. It stays when a snapshot brings a new machine. */
export class WatchHub {
  /**
   * The bounds above which a revision is sent in parts. Tests and simulations change them before
   * anything is watched.
   */
  readonly partBounds: PartBounds = { ...PART_BOUNDS };
  #machine: KvMachine;
  readonly #watchers: Map<number, Watcher> = new Map();
  /** The cohort of the synced watchers. */
  #front: WatchCohort;
  /** The cohorts that catch up. None of them is empty. */
  #cohorts: WatchCohort[] = [];
  /**
   * The watchers without a cohort that wait for a turn: those that are reset and have credit, and
   * those that must hear that history is gone.
   */
  readonly #waiting: Set<Watcher> = new Set();
  /** The watchers with credit that need a new cohort while there are COHORTS_MAX. */
  readonly #early: Set<Watcher> = new Set();
  readonly #resets: WatchResets;
  /**
   * The watchers in the middle of a revision that is sent in parts. Those without a cohort had no
   * credit for the next part, which may be the first.
   */
  readonly #amid: Set<Watcher> = new Set();
  /** The revisions that were sent in parts lately, and when. */
  readonly #large: Map<number, number> = new Map();
  /** The revisions in whose middle some watcher is, and those of #large. */
  #amidRevisions: ReadonlySet<number> = new Set();
  /** The watchers at the front that have asked for progress. */
  readonly #progress: Set<Watcher> = new Set();
  #outputs: WatchOutput[] = [];
  readonly #outlet: CohortOutlet;
  /** Counts the bytes that all watchers together have received and not given back as credit. */
  #owedBytes = 0;
  #keyBytes = 0;
  #exhausted = false;
  #now = 0;

  constructor(machine: KvMachine) {
    this.#machine = machine;
    machine.keepHistoryFor(() => this.holds());
    this.#resets = new WatchResets(machine);
    this.#outlet = {
      hasCredit: (watcher) => this.#canBeTold(watcher),
      tell: (watcher, output) => {
        if (output.more) this.#amid.add(watcher);
        else if (this.#amid.size > 0) this.#amid.delete(watcher);
        if (output.more || (this.#large.size > 0 && this.#large.has(output.revision)))
          this.#large.set(output.revision, this.#now);
        this.#tell(watcher, output);
      },
      onLate: (watcher) => this.#holdAmid(watcher),
    };
    this.#front = this.#cohortAt(machine.revision + 1, 0);
  }

  get count(): number {
    return this.#watchers.size;
  }

  /** The bytes of the intervals of all watchers. */
  get keyBytes(): number {
    return this.#keyBytes;
  }

  /** Tells whether another call of pump() would find work. */
  get behind(): boolean {
    return this.#exhausted || this.#waiting.size > 0 || this.#early.size > 0 || this.#cohorts.length > 0;
  }

  /**
   * Adds a watcher. It will receive every event after the revision that is returned, or a gap. It
   * has no credit yet.
   */
  add(request: WatchRequest): { readonly revision: number } {
    assert(!this.#watchers.has(request.id), "a watch is added once");
    const { revision, compactRevision } = this.#machine;
    const next = request.initial ? revision + 1 : (request.fromRevision ?? revision + 1);
    const watcher = new Watcher(request, next);
    this.#watchers.set(request.id, watcher);
    this.#keyBytes += boundBytes(request.interval);
    if (request.initial) this.#resets.begin(watcher, "initial");
    else if (this.#amidRevisions.has(next)) this.#holdAmid(watcher);
    else if (next <= compactRevision) watcher.gap = true;
    this.#place(watcher);
    return { revision: next - 1 };
  }

  remove(id: number): void {
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    this.#watchers.delete(id);
    this.#keyBytes -= boundBytes(watcher.request.interval);
    this.#owedBytes -= watcher.owedBytes;
    this.#detach(watcher);
    this.#amid.delete(watcher);
    this.#resets.end(watcher);
    this.#progress.delete(watcher);
  }

  /**
   * Gives a watcher credit for further bytes of output. Each output costs its content and
   * WATCH_OUTPUT_BYTES.
   *
   * An output is never divided. The last one may exceed the credit, and the next one then waits
   * until the debt is paid. While all watchers together owe more than WATCHES_OWED_BYTES_MAX, each
   * has credit only for WATCH_OWED_BYTES_MIN.
   */
  credit(id: number, bytes: number): void {
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    watcher.creditBytes += bytes;
    const paid = Math.min(bytes, watcher.owedBytes);
    watcher.owedBytes -= paid;
    this.#owedBytes -= paid;
    if (watcher.cohort === undefined) this.#place(watcher);
  }

  hasCredit(id: number): boolean {
    const watcher = this.#watchers.get(id);
    return watcher !== undefined && this.#canBeTold(watcher);
  }

  /** Returns when something was last sent to the watcher, as the `now` of pump(). */
  toldAt(id: number): number {
    return this.#watchers.get(id)?.toldAt ?? Number.NEGATIVE_INFINITY;
  }

  /**
   * Asks for one "progress" output as soon as all present events were sent. It is sent even
   * without credit, but it is charged.
   */
  requestProgress(id: number): void {
    const watcher = this.#watchers.get(id);
    if (watcher === undefined) return;
    watcher.progressAt = this.#machine.revision;
    if (watcher.cohort === this.#front) this.#progress.add(watcher);
  }

  /**
   * Returns the lowest revision whose history this hub still needs, within a bound. Memory from
   * there on is not freed.
   *
   * A revision may be larger than all history may be. It is compacted with the next entry then. The
   * watchers that read it, or are about to, still get all of it: see HistoryLedger.freedAnyway().
   * In the middle of a revision they may hold back HELD_LIMITS, however little history is kept.
   */
  holds(): number {
    let wanted = Number.POSITIVE_INFINITY;
    const want = (revision: number, freed: number): void => {
      if (revision > freed) wanted = Math.min(wanted, revision - 1);
    };
    const freed = freedAnyway(this.#machine);
    if (this.#front.members.size > 0) want(this.#front.frontier, freed);
    for (const { frontier } of this.#cohorts) want(frontier, freed);
    if (this.#amidRevisions.size === 0) return wanted;
    const freedAmid = this.#machine.freedAnyway(HELD_LIMITS);
    for (const revision of this.#amidRevisions) want(revision, freedAmid);
    return wanted;
  }

  /**
   * Keeps a revision for a watcher that has no credit for its next part. It may also be one that
   * begins with a revision which others are reading, even if that was compacted meanwhile. So a
   * client that has begun to read that revision can begin it again.
   */
  #holdAmid(watcher: Watcher): void {
    watcher.toldAt = this.#now;
    this.#amid.add(watcher);
  }

  #noteAmid(): void {
    const before = this.#amidRevisions;
    const revisions = new Set<number>();
    for (const { members, frontier, isAmid } of [this.#front, ...this.#cohorts]) {
      if (isAmid || (members.size > 0 && before.has(frontier))) revisions.add(frontier);
    }
    for (const { cohort, next, toldAt } of this.#amid) {
      if (cohort === undefined && this.#now - toldAt <= AMID_MS_MAX) revisions.add(next);
    }
    for (const [revision, toldAt] of this.#large) {
      if (this.#now - toldAt > RESUME_MS || revision <= this.#machine.freedRevision) this.#large.delete(revision);
      else revisions.add(revision);
    }
    this.#amidRevisions = revisions;
  }

  /**
   * Finds what can be sent, and looks at about `recordsMax` events. `now` is stored as the time at
   * which it was sent.
   */
  pump(recordsMax: number, now = 0): readonly WatchOutput[] {
    const budget = Math.max(1, recordsMax);
    this.#now = now;
    this.#resets.dropLate();
    for (const cohort of [this.#front, ...this.#cohorts]) this.#loseTrack(cohort);
    // A quarter of the budget is for the watchers that catch up, so that steady writes cannot stop
    // them.
    const isAlone = this.#waiting.size === 0 && this.#early.size === 0 && this.#cohorts.length === 0;
    const share = isAlone ? budget : Math.ceil((budget * 3) / 4);
    const left = this.#follow(share);
    if (!isAlone) this.#catchUp(left + budget - share);
    this.#tellProgress();
    this.#noteAmid();
    const outputs = this.#outputs;
    this.#outputs = [];
    return outputs;
  }

  /**
   * Continues with a new machine, after a snapshot has replaced the state. The machine now belongs
   * to this hub.
   */
  rebase(machine: KvMachine): void {
    // If a watcher was in the middle of a revision, the new state provides the rest. Each watcher
    // knows how many events of the revision it has passed.
    for (const watcher of this.#watchers.values()) this.#detach(watcher);
    this.#machine = machine;
    machine.keepHistoryFor(() => this.holds());
    this.#resets.rebase(machine);
    this.#cohorts = [];
    this.#front = this.#cohortAt(machine.revision + 1, 0);
    this.#amidRevisions = new Set();
    this.#large.clear();
    this.#progress.clear();
    for (const watcher of this.#watchers.values()) {
      if (watcher.reset !== undefined) this.#resets.begin(watcher, watcher.reset);
      else if (watcher.next <= machine.compactRevision) watcher.gap = true;
      this.#place(watcher);
    }
  }

  /** Takes its place from a watcher. */
  #detach(watcher: Watcher): void {
    this.#waiting.delete(watcher);
    this.#early.delete(watcher);
    const { cohort } = watcher;
    if (cohort === undefined) return;
    cohort.leave(watcher);
    if (cohort.members.size === 0) this.#cohorts = this.#cohorts.filter((other) => other !== cohort);
  }

  /**
   * Finds the right place for a watcher that has no cohort: at the front, in a cohort that catches
   * up, or among those that wait. A watcher that cannot continue gets no place.
   */
  #place(watcher: Watcher): void {
    this.#early.delete(watcher);
    if (watcher.reset === undefined && watcher.next <= this.#machine.freedRevision) watcher.gap = true;
    if (watcher.gap) this.#amid.delete(watcher);
    if (watcher.gap || watcher.reset !== undefined) {
      // The end of a watch can be told without credit.
      if (this.#canBeTold(watcher) || (watcher.gap && watcher.request.onGap === "throw")) this.#waiting.add(watcher);
    } else if (watcher.next >= this.#front.boundary) {
      this.#joinFront(watcher);
    } else if (this.#canBeTold(watcher)) {
      this.#joinOthers(watcher);
    }
  }

  /** Lets a watcher catch up, together with others that are near. */
  #joinOthers(watcher: Watcher): void {
    let nearest: WatchCohort | undefined;
    let distance = Number.POSITIVE_INFINITY;
    for (const cohort of this.#cohorts) {
      const events = cohort.distanceTo(watcher);
      if (events >= distance) continue;
      nearest = cohort;
      distance = events;
    }
    if (distance > NEAR_EVENTS && this.#cohorts.length < COHORTS_MAX) nearest = this.#begin(watcher.next, watcher.skip);
    if (nearest === undefined) this.#early.add(watcher);
    else this.#join(nearest, watcher);
  }

  /**
   * Tells whether something may be sent to this watcher. If not, it owes something, so its reader
   * will give credit and the watcher is looked at again.
   */
  #canBeTold({ creditBytes, owedBytes }: Watcher): boolean {
    return creditBytes > 0 && (this.#owedBytes < WATCHES_OWED_BYTES_MAX || owedBytes < WATCH_OWED_BYTES_MIN);
  }

  #tell(watcher: Watcher, output: WatchOutput): void {
    const cost = output.bytes.length + WATCH_OUTPUT_BYTES;
    watcher.creditBytes -= cost;
    watcher.owedBytes += cost;
    watcher.toldAt = this.#now;
    this.#owedBytes += cost;
    this.#outputs.push(output);
  }

  #joinFront(watcher: Watcher): void {
    const front = this.#front;
    const machine = this.#machine;
    // The front had no members, so nothing was sent lately. It skips the events that this watcher
    // does not need.
    if (front.members.size === 0) front.moveTo(Math.max(front.boundary, Math.min(watcher.next, machine.revision + 1)));
    this.#join(front, watcher);
    if (watcher.progressAt >= 0) this.#progress.add(watcher);
  }

  /**
   * Handles a cohort whose next events were freed. Members that needed them have a gap. The others
   * continue.
   */
  #loseTrack(cohort: WatchCohort): void {
    const { freedRevision } = this.#machine;
    if (cohort.members.size === 0 || cohort.frontier > freedRevision) return;
    for (const watcher of cohort.members) {
      if (watcher.next > freedRevision) continue;
      cohort.leave(watcher);
      this.#place(watcher);
    }
    cohort.moveTo(freedRevision + 1);
  }

  /** Sends new events to the synced watchers. Returns what is left of the budget. */
  #follow(budget: number): number {
    const front = this.#front;
    const machine = this.#machine;
    this.#exhausted = false;
    // Records above the machine's revision belong to a command that is not finished. Watchers must
    // not see them yet.
    const limit = machine.revision + 1;
    if (front.members.size === 0) {
      front.moveTo(limit);
      return budget;
    }
    const left = front.advance(limit, budget);
    this.#exhausted = left === 0;
    return left;
  }

  #catchUp(budget: number): void {
    const half = this.#cohorts.length === 0 ? 0 : Math.ceil(budget / 2);
    this.#advanceCohorts(half);
    this.#serve(Math.max(1, budget - half));
  }

  /**
   * Advances the cohorts that catch up. The one nearest to the front gets half of the budget, so
   * that one after another reaches it. All of them share the other half.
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
    let left = cohort.advance(this.#front.boundary, budget);
    for (const watcher of cohort.members) {
      if (left-- <= 0) return;
      // Members that had no credit have already left.
      cohort.leave(watcher);
      this.#place(watcher);
    }
  }

  /** Gives each waiting watcher its turn once. */
  #serve(budgetBefore: number): void {
    let budget = budgetBefore;
    let count = this.#waiting.size;
    for (const watcher of this.#waiting) {
      if (budget <= 0 || count-- === 0) break;
      this.#waiting.delete(watcher);
      if (watcher.gap) {
        this.#onGap(watcher);
        budget--;
      } else {
        budget -= this.#serveReset(watcher, Math.min(budget, TURN_RECORDS));
      }
    }
    if (this.#early.size === 0 || this.#cohorts.length >= COHORTS_MAX) return;
    // There is room for a new cohort. It begins with the watcher that is furthest back, so that it
    // serves all the others too.
    const early = [...this.#early].sort((one, other) => one.next - other.next || one.skip - other.skip);
    for (const watcher of early) this.#place(watcher);
  }

  #join(cohort: WatchCohort, watcher: Watcher): void {
    if (watcher.skip === 0) this.#amid.delete(watcher);
    cohort.join(watcher);
  }

  #begin(revision: number, skip = 0): WatchCohort {
    const cohort = this.#cohortAt(revision, skip);
    this.#cohorts.push(cohort);
    return cohort;
  }

  #cohortAt(revision: number, skip: number): WatchCohort {
    return new WatchCohort({ machine: this.#machine, outlet: this.#outlet, bounds: this.partBounds, revision, skip });
  }

  #serveReset(watcher: Watcher, budget: number): number {
    const { reset } = watcher;
    if (!this.#resets.canRead(watcher)) {
      this.#waiting.add(watcher);
      return 1;
    }
    const hasRoom = this.#owedBytes < WATCHES_OWED_BYTES_MAX;
    const part = this.#resets.step(watcher, { records: budget, bytesMax: hasRoom ? RESET_BYTES_MAX : RESET_BYTES_MIN });
    if (part === undefined) {
      this.#waiting.add(watcher);
      return budget;
    }
    const { revision, kvs, count, more } = part;
    this.#tell(watcher, { ...EMPTY, id: watcher.request.id, kind: "reset", revision, bytes: kvs, count, reason: reset, more });
    // Without credit, a watcher in a reset has to wait too.
    this.#place(watcher);
    return budget;
  }

  #onGap(watcher: Watcher): void {
    watcher.gap = false;
    if (watcher.request.onGap === "reset") {
      this.#resets.begin(watcher, "compacted");
      this.#place(watcher);
      return;
    }
    const { id } = watcher.request;
    this.#tell(watcher, {
      ...EMPTY,
      id,
      kind: "ended",
      revision: watcher.next - 1,
      compactRevision: this.#machine.compactRevision,
    });
    this.remove(id);
  }

  /**
   * Sends "progress" to the watchers at the front that have asked for it and have received
   * everything.
   */
  #tellProgress(): void {
    if (this.#progress.size === 0) return;
    const front = this.#front;
    const machine = this.#machine;
    for (const watcher of this.#progress) {
      if (watcher.cohort !== front) {
        this.#progress.delete(watcher); // The watcher is added again when it returns to the front.
        continue;
      }
      const next = front.nextOf(watcher);
      // No progress is sent between two parts of a revision.
      if (next <= watcher.progressAt || this.#amid.has(watcher)) continue;
      this.#progress.delete(watcher);
      watcher.progressAt = -1;
      this.#tell(watcher, { ...EMPTY, id: watcher.request.id, kind: "progress", revision: Math.min(next - 1, machine.revision) });
    }
  }
}

/**
 * The groups of a queue. A group's jobs wait in the order in which they became due. The group itself waits in READY_GROUPS
 * whenever its limits allow its first job to start, and goes to the back after each claim. Groups therefore take turns,
 * and a claim never looks at a group that cannot run. Those with fewer running jobs go first (rankOf).
 *
 *   g NAME   f64 ID | u32 running | f64 pausedUntil | its own limits | f64 the window of its log | the log of its claims
 *
 * A group exists only while it has a waiting or running job, limits of its own, a pause, or claims in its log. Its times
 * are on the window clock.
 */
import type { ByteReader } from "../../../../core/byte-reader.ts";
import { isCount } from "../../../../core/count.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import {
  HEADER_BYTES,
  openRecord,
  recordKey,
  WINDOW_TIMERS,
  type RecordHeader,
} from "../../../../core/kv/unversioned/record-format.ts";
import { adaptBuckets, appendClaims, countClaims } from "../runs/claim-rate-limit.ts";
import * as records from "../records/queue-records.ts";
import { readGroupLimits, writeGroupLimits, type GroupLimits } from "../../commands/queue-settings.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import { assert } from "../../../../core/assert.ts";
import type { GroupCommand } from "../../commands/queue-command.ts";
import { FLAG_HOLDS_SLOT } from "../records/job-record.ts";

/** The size of a group's value with one bucket. */
export const GROUP_BYTES: number = HEADER_BYTES + 4 + 8 * 8;

/** A group's rank is an integer priority, plus this much per running job, so that less busy groups go first. Replicated. */
const RANK_PER_RUN = 2 ** -29;
/** Sample size for estimating how many running jobs have no group. Replicated. */
const RUN_SAMPLE_JOBS = 256;
const NEVER = Number.POSITIVE_INFINITY;

interface GroupRecord extends Pick<RecordHeader, "list" | "rank" | "tiebreak"> {
  /** The rank of its waiting jobs. */
  readonly id: number;
  /** The number of jobs that hold one of its slots. */
  running: number;
  pausedUntil: number;
  ownLimits: Partial<GroupLimits>;
  loggedWindowMs: number;
  buckets: records.ClaimBucket[];
}

/** Valid until it is saved. */
export interface Group extends GroupRecord {
  /** 0 if it is not stored yet. */
  readonly ref: RecordRef;
  readonly name: Uint8Array;
}

export function decodeJobGroup(reader: ByteReader): GroupRecord | undefined {
  const group = readGroup(reader, 0, new Uint8Array(0));
  return reader.close() && isCount(group.id) && group.pausedUntil >= 0 && isCount(group.loggedWindowMs) ? group : undefined;
}

function readGroup(reader: ByteReader, ref: RecordRef, name: Uint8Array): Group {
  const { list, rank, tiebreak } = openRecord(reader);
  return {
    ref,
    name,
    list,
    rank,
    tiebreak,
    id: reader.f64(),
    running: reader.u32(),
    pausedUntil: reader.f64(),
    ownLimits: readGroupLimits(reader),
    loggedWindowMs: reader.f64(),
    buckets: records.readBuckets(reader),
  };
}

export function limitsOf({ settings }: StoredQueue, { ownLimits }: GroupRecord): GroupLimits {
  return {
    concurrency: ownLimits.concurrency ?? settings.groupConcurrency,
    rateMax: ownLimits.rateMax ?? settings.groupRateMax,
    rateWindowMs: ownLimits.rateWindowMs ?? settings.groupRateWindowMs,
  };
}

export class JobGroups {
  readonly #store: QueueStore;

  constructor(store: QueueStore) {
    this.#store = store;
  }

  exists(prefix: Uint8Array, name: Uint8Array): boolean {
    return this.#store.records.find(recordKey(prefix, records.TAG_GROUP, name)) !== 0;
  }

  /** Returns the group, or a new one. A new group's ID is the next sequence number, so write a record before opening another. */
  open(queue: StoredQueue, name: Uint8Array): Group {
    const { records: all } = this.#store;
    assert(name.length > 0, "a group has a name");
    const ref = all.find(recordKey(queue.prefix, records.TAG_GROUP, name));
    if (ref !== 0) return readGroup(all.read(ref), ref, name);
    return {
      ref,
      name,
      list: 0,
      rank: 0,
      tiebreak: 0,
      id: all.sequence + 1,
      running: 0,
      pausedUntil: 0,
      ownLimits: {},
      loggedWindowMs: 0,
      buckets: [],
    };
  }

  at(queue: StoredQueue, ref: RecordRef): Group {
    return readGroup(this.#store.records.read(ref), ref, this.#store.nameOf(queue, ref));
  }

  configure(queue: StoredQueue, command: GroupCommand): void {
    const group = this.open(queue, command.name);
    if (command.kind === "configureGroup") group.ownLimits = command.limits;
    else group.pausedUntil = command.forMs === 0 ? 0 : Math.max(group.pausedUntil, this.#store.windowMs + command.forMs);
    this.save(queue, group, "fields");
  }

  /** Returns the group's first waiting job, or 0. */
  firstJobOf({ id }: StoredQueue, group: Group): RecordRef {
    const { records: all } = this.#store;
    const ref = all.seek(id + records.GROUPED, group.id);
    return ref !== 0 && all.header(ref).rank === group.id ? ref : 0;
  }

  /** Returns whether the group's limits allow another job to start. */
  mayStart(queue: StoredQueue, group: Group): boolean {
    const limits = this.#adaptLog(queue, group);
    return group.running < limits.concurrency && this.#blockedUntil(group, limits) === 0;
  }

  /** Returns the rank of a group whose first job has this priority. */
  rankOf(priority: number, running: number): number {
    return priority + running * RANK_PER_RUN;
  }

  /**
   * Estimates how many jobs without a group are running, from a sample. A stored count would cost every job a write. Returns 0
   * unless both they and a group have a job waiting in `list`.
   */
  countUngroupedRuns(queue: StoredQueue, list: number): number {
    const store = this.#store;
    if (store.count(queue, records.READY_GROUPS + list) === 0 || store.count(queue, list) === 0) return 0;
    let sampled = 0;
    let ungrouped = 0;
    for (const runs of [queue.id + records.ACTIVE, queue.id + records.CANCELING]) {
      for (let ref = store.records.seek(runs); ref !== 0 && sampled < RUN_SAMPLE_JOBS; sampled++) {
        const { flags, rank, tiebreak } = store.records.header(ref);
        if ((flags & FLAG_HOLDS_SLOT) === 0) ungrouped++;
        ref = store.records.seek(runs, rank, tiebreak + 1);
      }
    }
    return ungrouped && Math.round((ungrouped * store.count(queue, records.ACTIVE, records.CANCELING)) / sampled);
  }

  /**
   * Counts a job that mayStart() has allowed. That changes the group's rank, so it goes behind the others of its new rank.
   * Call it after the job is written.
   */
  onClaimed(queue: StoredQueue, group: Group): void {
    const { concurrency, rateMax, rateWindowMs } = limitsOf(queue, group);
    assert(group.ref !== 0, "a group is stored for as long as one of its jobs waits");
    assert(group.running < concurrency, "a claim never exceeds its group's concurrency");
    assert(group.pausedUntil <= this.#store.windowMs, "no job of a paused group is claimed");
    if (rateMax !== NEVER) appendClaims(group.buckets, 1, rateWindowMs, this.#store.windowMs);
    group.running++;
    this.save(queue, group, "fields");
  }

  /**
   * Moves the group to the list that its state calls for, or deletes it. It must follow every change to the group or to
   * its waiting jobs. `change` is "jobs" if the record's own fields are as they were read.
   */
  save(queue: StoredQueue, group: Group, change: "jobs" | "fields"): void {
    const { records: all, windowMs } = this.#store;
    const limits = this.#adaptLog(queue, group);
    const first = this.firstJobOf(queue, group);
    const blockedUntil = this.#blockedUntil(group, limits);
    let list = queue.id + records.IDLE_GROUPS;
    let rank = NEVER;
    if (first !== 0 && group.running < limits.concurrency) {
      // It has a job and a slot for it, so it is ready, or idle until its pause or its rate window ends.
      const job = blockedUntil === 0 ? this.#store.job(first) : undefined;
      if (job !== undefined) list = queue.id + (records.isPoison(job) ? records.POISON_GROUPS : records.READY_GROUPS);
      rank = job === undefined ? blockedUntil : this.rankOf(job.priority, group.running);
    } else if (first === 0 && group.running === 0 && (group.ownLimits.concurrency ?? group.ownLimits.rateMax) === undefined) {
      // It has no jobs and no limits of its own, so it is kept only for its pause and its recent claims.
      rank = Math.max(group.pausedUntil, group.buckets.at(-1)?.expiresAt ?? 0);
      if (rank <= windowMs) return group.ref === 0 ? undefined : all.delete(group.ref);
    }
    const staysInPlace = list === group.list && rank === group.rank;
    if (staysInPlace && change === "jobs") return;
    const writer = records.beginPlain(records.TYPE_QUEUE_METADATA, list, rank, staysInPlace ? group.tiebreak : all.sequence + 1);
    writer.f64(group.id);
    writer.u32(group.running);
    writer.f64(group.pausedUntil);
    writeGroupLimits(writer, group.ownLimits);
    writer.f64(group.loggedWindowMs);
    records.writeBuckets(writer, group.buckets);
    if (group.ref !== 0) all.replace(group.ref, writer.written());
    else all.put(recordKey(queue.prefix, records.TAG_GROUP, group.name), writer.written());
  }

  /** Brings the groups' timer forward if necessary. It runs on the window clock, so that clock steps cannot prolong a pause. */
  schedule(queue: StoredQueue): void {
    const { records: all } = this.#store;
    const dueAt = this.#dueAt(queue);
    if (dueAt === undefined) return;
    const ref = all.find(recordKey(queue.prefix, records.TAG_GROUP_TIMER));
    if (ref === 0 || dueAt < all.header(ref).rank) this.#store.setRanking(queue, records.TAG_GROUP_TIMER, WINDOW_TIMERS, dueAt);
  }

  /** Moves a bounded number of groups whose pause or rate window has ended, or whose default limits have changed. */
  onTimer(queue: StoredQueue): void {
    const { records: all, windowMs } = this.#store;
    const isRefreshing = queue.refreshFrom !== undefined;
    const idle = queue.id + records.IDLE_GROUPS;
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS && all.firstRank(idle) <= windowMs; i++)
      this.save(queue, this.at(queue, all.seek(idle)), "jobs");
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS && queue.refreshFrom !== undefined; i++) {
      const ref = this.#store.firstNamed(queue, records.TAG_GROUP, queue.refreshFrom);
      const group = ref === 0 ? undefined : this.at(queue, ref);
      queue.refreshFrom = group && Uint8Array.of(...group.name, 0);
      if (group !== undefined) this.save(queue, group, "fields");
    }
    if (isRefreshing) this.#store.saveQueue(queue);
    this.#store.setRanking(queue, records.TAG_GROUP_TIMER, WINDOW_TIMERS, this.#dueAt(queue));
  }

  /** Returns when onTimer() has work, if ever. A queue with more work goes behind the others that are due. */
  #dueAt(queue: StoredQueue): number | undefined {
    const dueAt = queue.refreshFrom === undefined ? this.#store.records.firstRank(queue.id + records.IDLE_GROUPS) : 0;
    return dueAt === NEVER ? undefined : Math.max(dueAt, this.#store.windowMs);
  }

  #adaptLog(queue: StoredQueue, group: Group): GroupLimits {
    const limits = limitsOf(queue, group);
    if (group.buckets.length > 0) group.buckets = adaptBuckets(group.buckets, limits, group.loggedWindowMs, this.#store.windowMs);
    group.loggedWindowMs = limits.rateWindowMs;
    return limits;
  }

  /** Returns when the group's pause and rate limit may next allow a claim, or 0 if they do now. */
  #blockedUntil({ pausedUntil, buckets }: Group, { rateMax }: GroupLimits): number {
    const until = Math.max(pausedUntil, countClaims(buckets) < rateMax ? 0 : (buckets[0]?.expiresAt ?? NEVER));
    return until > this.#store.windowMs ? until : 0;
  }
}

/**
 * Uploads during one term of this member's leadership. Five loops run independently, so that a large base
 * does not delay the increments and a full bucket does not prevent pruning:
 *
 *   increments  upload the committed entries after the cursor
 *   bases       upload a snapshot when one is due or the chain does not reach the cursor
 *   merging     replaces runs of small increments with one
 *   checks      list the timeline, and then check that the chain's objects still exist
 *   pruning     deletes what the retention period no longer needs
 *
 * A deposed leader may keep uploading for a while. That is harmless: it uploads only committed entries,
 * under names that no other member uses, and a restore tolerates overlaps. The loser of a split brain uploads another history
 * instead. It then rejoins or is replaced, so the timeline is checked for that after each change of the membership.
 */
import { assert } from "../../core/assert.ts";
import type { LogRecord } from "../../client/settings.ts";
import { equalBytes, wordsToHex } from "../../core/bytes.ts";
import { EngineError, messageOf } from "../../errors.ts";
import { nextBackoff, withJitter } from "../../host/time/backoff.ts";
import { dateOf, type Clock } from "../../host/time/clock.ts";
import type { Random } from "../../host/random.ts";
import type { BackupCursor, BackupPosition, BackupReport } from "../../protocol/backup-messages.ts";
import { VERSION } from "../../version.ts";
import type { Bucket } from "../buckets/bucket.ts";
import {
  BACKUP_HEDGE_MS,
  BACKUP_PART_BYTES,
  BACKUP_RETRY_MS_MIN,
  BACKUP_RETRY_MS_MAX,
  BACKUP_CHECK_INTERVAL_MS,
  BACKUP_LOG_INTERVAL_MS,
  BACKUP_MERGED_DELETE_DELAY_MS,
} from "../limits.ts";
import { NO_KEY_ID, type ObjectCodec, type ObjectMetadata } from "../object-codec.ts";
import type { BackupPolicy } from "../options.ts";
import {
  addObject,
  fingerprintOf,
  hasSameData,
  Timeline,
  type Chain,
  type Upload,
  type UploadHeader,
  isComplete,
  replaces,
} from "../timeline.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import { chooseMerge, DamagedSource, IncrementMerge } from "./increment-merge.ts";
import { ChainChecker, type ChainObject } from "./chain-checker.ts";
import { changesAuthOrLeases, LogGap, type NodeSource } from "./node-source.ts";
import { createHedgedBucket } from "../hedge.ts";

/**
 * Entries that a restore does not need, such as lease renewals, are uploaded on their own only beyond this
 * size. It is far below CHECKPOINT_LOG_BYTES_MAX, so that the log still has them.
 */
const BACKUP_DEFERRED_BYTES_MAX = 4 << 20;
/** In a synchronous backup, each of those entries may be an object of the tail, which a successor has to download. */
const BACKUP_DEFERRED_TAIL_ENTRIES_MAX = 32;
/**
 * A base is taken early once its increments exceed both this size and this multiple of its own, which limits the time to restore.
 */
const BACKUP_CHAIN_BYTES_MIN = 64 << 20;
const BACKUP_CHAIN_FACTOR = 4;
/**
 * The uploader remembers this many of a timeline's oldest increments, for pruning, and as many of its newest, at
 * about 250 bytes each. It lists the bucket again after pruning the oldest. A chain is kept shorter than this.
 */
const BACKUP_INCREMENTS_KEPT = 60_000;
/**
 * Number of objects checked after each increment. It must exceed one, or the checks would never reach the end of a growing chain.
 */
const BACKUP_CHECKS_PER_INCREMENT = 2;
/** If a flush has not verified the chain within this time, enough to list some 20,000 objects, it also starts a new base. */
const BACKUP_FLUSH_LISTING_MS = 2_000;
/** The documented bound on the lag is the interval plus this time for the upload. */
const BACKUP_UPLOAD_MS_MAX = 3_000;
/** Uploads that are compared with the log to detect another history. Each takes a read of one entry. */
const BACKUP_FORK_CHECKS_MAX = 32;

/** A cluster that has started empty first lists the backup well before this revision. */
const NEW_CLUSTER_REVISIONS_MAX = 1_000_000;
const STARTED_BESIDE_BACKUP =
  "the backup holds the data of an earlier data directory, which a new one does not restore by itself; " +
  "if data is missing, stop the application and run `d-engine snapshot restore` (docs/backups.md)";

export interface UploadContext {
  readonly source: NodeSource;
  readonly bucket: Bucket;
  readonly codec: ObjectCodec;
  readonly policy: BackupPolicy;
  readonly clock: Clock;
  readonly random: Random;
  /** Default: BACKUP_PART_BYTES. */
  readonly partBytes?: number | undefined;
  /** Replaces BACKUP_INCREMENTS_KEPT. Simulations need it because they have little data. */
  readonly incrementsKept?: number | undefined;
  log(record: LogRecord): void;
}

export interface FlushOptions {
  /** Requires a base from this term, because a listing cannot reveal that the objects of earlier terms are corrupt. */
  readonly needsBase?: boolean;
  /** Whether stalled and failed requests are repeated early meanwhile. Default: true. */
  readonly isUrgent?: boolean;
}

/** One of the five loops. */
interface Loop {
  readonly wakeup: Wakeup;
  /** Why its last attempt failed. */
  error: string | undefined;
}

/** Unwinds a loop when the term ends. */
class TermEnded extends Error {}

export class UploadTerm {
  readonly term: number;
  /** Set if it has stopped because the timeline has another history too. Its successor must choose the timeline anew. */
  isForked = false;
  /** As in BackupReport. */
  restorableIndex: number | undefined;
  readonly #context: UploadContext;
  /** Hedges its requests during an urgent flush. */
  readonly #bucket: Bucket;
  readonly #increments: Loop;
  readonly #bases: Loop;
  readonly #merging: Loop;
  readonly #checks: Loop;
  readonly #pruning: Loop;
  /** Woken whenever the chain changes or the term ends. */
  readonly #flushWaiters: (() => void)[] = [];
  #isStopped = false;
  #position: BackupPosition;
  #timeline: Timeline;
  #isListed = false;
  #isForkCheckDue = false;
  /** The last entry that the increments have covered or skipped. Undefined until it is known where to continue. */
  #cursor: BackupCursor | undefined;
  /** The cursor of a predecessor that was keeping up. */
  readonly #inheritedCursor: BackupCursor | undefined;
  /** The entries after the cursor that a restore does not need. */
  #deferred = { through: 0, bytes: 0 };
  /** Entries through this index are uploaded even if they could be deferred. */
  #flushIndex = 0;
  #urgentFlushes = 0;
  /** The newest base with its increments, and their total size. Undefined from when it is found damaged until the next base. */
  #chain: Chain | undefined;
  #incrementBytes = 0;
  #checker: ChainChecker | undefined;
  #checksDue = 0;
  #checkAt = 0;
  /** False from the start of a flush or an epoch until a listing has shown the whole chain, or a new base has replaced it. */
  #isVerified = true;
  #epoch: string | undefined;
  /** How often the backup's or discovery's store has failed over in this term. */
  #failovers = 0;
  /** As `ledgerId` in BackupReport. */
  #verifiedLedgerId: string | undefined;
  #isBaseRequested = false;
  #hasUploadedBase = false;
  #prunedBy: Upload | undefined;
  /** The increments that were found to be merged at the last look, and when they may be deleted. */
  #replaced = new Map<Upload, readonly Upload[]>();
  #deleteReplacedAt = 0;
  /** Uploads that this member gave up before their last part. */
  readonly #abandoned: Upload[] = [];
  #progress: Pick<BackupReport["status"], "restorableRevision" | "restorableAtMs" | "lastSuccessAtMs">;
  #restorableSequence: number | undefined;
  /** Positions whose writes the backup lacks, oldest first, and when each was seen. */
  #unsaved: readonly { readonly index: number; readonly seenAt: number }[] = [];
  #lagError: string | undefined;
  #lagLoggedAt = Number.NEGATIVE_INFINITY;
  #loggedAt = Number.NEGATIVE_INFINITY;

  /** `previous` is the last report of this member or an earlier leader. */
  constructor(context: UploadContext, position: BackupPosition, previous: BackupReport | undefined) {
    this.term = position.term;
    this.#context = context;
    this.#bucket = createHedgedBucket(context.bucket, context.clock, () => this.#urgentFlushes > 0);
    this.#position = position;
    // Continuing from the report keeps increments flowing while a large bucket is being listed.
    const isContinued = previous?.keyId === context.codec.keyId && previous.status.url === context.bucket.url;
    const report = isContinued ? previous : undefined;
    this.#cursor = report?.cursor;
    this.#inheritedCursor = report?.status.error === undefined ? report?.cursor : undefined;
    this.#timeline = this.#createTimeline(report?.branch ?? 1);
    const { restorableRevision, restorableAtMs, lastSuccessAtMs } = report?.status ?? {};
    this.#progress = { restorableRevision, restorableAtMs, lastSuccessAtMs };
    this.#restorableSequence = report?.restorableSequence;
    this.restorableIndex = report?.restorableIndex;
    this.#verifiedLedgerId = report?.ledgerId;
    const createLoop = (): Loop => ({ wakeup: new Wakeup(context.clock), error: undefined });
    this.#increments = createLoop();
    this.#bases = createLoop();
    this.#merging = createLoop();
    this.#checks = createLoop();
    this.#pruning = createLoop();
    void this.#run(this.#increments, () => this.#stepIncrements());
    void this.#run(this.#bases, () => this.#stepBases());
    void this.#run(this.#merging, () => this.#stepMerging());
    void this.#run(this.#checks, () => this.#stepChecks());
    void this.#run(this.#pruning, () => this.#stepPruning());
  }

  /** Called periodically with the node's current position. */
  onPosition(position: BackupPosition): void {
    if (!hasSameData(position, this.#position) && this.#pruning.error === undefined) this.#pruning.wakeup.notify();
    if (position.configurationIndex !== this.#position.configurationIndex) {
      this.#isForkCheckDue = true;
      if (this.#checks.error === undefined) this.#checks.wakeup.notify();
    }
    // Upload the entries that a follower has skipped by receiving a snapshot. It could not upload them if it became the leader.
    if (position.snapshotIndex > this.#flushIndex) {
      this.#flushIndex = position.snapshotIndex;
      if (this.#increments.error === undefined) this.#increments.wakeup.notify();
    }
    if (position.ledgerId !== this.#position.ledgerId) {
      if (this.#position.ledgerId !== undefined) this.#failovers++;
      for (const { wakeup } of [this.#increments, this.#bases, this.#checks]) wakeup.notify();
    }
    this.#position = position;
    if (this.#isRestorable(position))
      this.#progress = { ...this.#progress, restorableAtMs: Math.floor(this.#context.clock.wallNow()) };
    this.#checkLag();
    this.#report();
  }

  /** A store that is merely slow fails no request, so nothing else would report that the bound on the lag does not hold. */
  #checkLag(): void {
    const { clock, policy } = this.#context;
    const now = clock.now();
    const limitMs = policy.intervalMs + BACKUP_UPLOAD_MS_MAX;
    const { restorableIndex = Number.POSITIVE_INFINITY } = this;
    const seen = this.#isRestorable(this.#position) ? [] : [...this.#unsaved, { index: this.#position.index, seenAt: now }];
    const unsaved = seen.filter(({ index }) => index > restorableIndex);
    const lastOverdue = unsaved.findLastIndex(({ seenAt }) => now >= seenAt + limitMs);
    this.#unsaved = unsaved.slice(Math.max(0, lastOverdue));
    this.#lagError = lastOverdue < 0 ? undefined : `it lacks writes that are more than ${limitMs} ms old`;
    if (this.#lagError === undefined || now < this.#lagLoggedAt + BACKUP_LOG_INTERVAL_MS) return;
    this.#lagLoggedAt = now;
    this.#log("error", "the backup is lagging; check the store and the connection to it", { reason: this.#lagError });
  }

  /** See Uploader.flush(). */
  async flush({ needsBase = false, isUrgent = true }: FlushOptions): Promise<boolean> {
    const { index } = this.#position;
    this.#flushIndex = index;
    this.#isVerified = false;
    const lacksBase = (): boolean => needsBase && !this.#hasUploadedBase;
    this.#isBaseRequested ||= lacksBase();
    // Listing a long timeline can take longer than uploading a base, which needs no check.
    const timer = this.#context.clock.setTimer(BACKUP_FLUSH_LISTING_MS, () => {
      this.#isBaseRequested ||= !this.#isVerified;
      this.#bases.wakeup.notify();
    });
    timer.unref?.();
    if (isUrgent) this.#urgentFlushes++;
    for (const { wakeup } of [this.#increments, this.#bases, this.#checks]) wakeup.notify();
    while (!this.#isStopped && (!this.#isVerified || lacksBase() || (this.#chain?.at(-1)?.last ?? -1) < index))
      await new Promise<void>((resolve) => this.#flushWaiters.push(resolve));
    if (isUrgent) this.#urgentFlushes--;
    timer.cancel();
    if (!this.#isStopped) this.#log("info", "backup is complete");
    return !this.#isStopped;
  }

  stop(): void {
    this.#isStopped = true;
    for (const { wakeup } of [this.#increments, this.#bases, this.#merging, this.#checks, this.#pruning]) wakeup.notify();
    for (const wake of this.#flushWaiters.splice(0)) wake();
  }

  /** Repeats a step, which returns the delay before the next, until the term ends. */
  async #run(loop: Loop, step: () => Promise<number>): Promise<void> {
    try {
      for (;;) await loop.wakeup.wait(await this.#retry(loop, step));
    } catch {
      // Only TermEnded escapes #retry(). Even a failed assertion is reported in the status, and retried.
    }
  }

  async #retry<T>(loop: Loop, attempt: () => Promise<T>): Promise<T> {
    for (let delayMs = 0; ;) {
      if (this.#isStopped) throw new TermEnded();
      try {
        const result = await attempt();
        this.#setError(loop, undefined);
        return result;
      } catch (error) {
        if (error instanceof TermEnded) throw error;
        // A replica that leaves during a deployment is removed before its uploader is stopped.
        if (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "removed") throw new TermEnded();
        this.#setError(loop, messageOf(error));
      }
      delayMs = nextBackoff(delayMs, BACKUP_RETRY_MS_MIN, this.#urgentFlushes > 0 ? BACKUP_HEDGE_MS : BACKUP_RETRY_MS_MAX);
      await loop.wakeup.wait(withJitter(delayMs, this.#context.random));
    }
  }

  async #currentPosition(): Promise<BackupPosition> {
    const { position } = await this.#context.source.poll();
    if (position?.term !== this.term) throw new TermEnded();
    return position;
  }

  async #stepIncrements(): Promise<number> {
    const { source, clock, policy } = this.#context;
    const cursor = this.#cursor;
    if (cursor === undefined) return Number.POSITIVE_INFINITY;
    const dueAt = clock.now() + policy.intervalMs;
    const position = await this.#currentPosition();
    if (position.index <= cursor.index) return policy.intervalMs;
    const { timeMs, featureLevel } = position;
    const next = cursorAt(position);
    const { index: last, fingerprint, revision, sequence } = next;
    try {
      if (await this.#canDefer(cursor, position)) return policy.intervalMs;
      const header = { kind: "log", first: cursor.index + 1, last, fingerprint, revision, sequence, timeMs } as const;
      const metadata = (): ObjectMetadata => ({ featureLevel, writtenBy: VERSION, follows: cursor.fingerprint });
      this.#onIncrement(await this.#upload(this.#increments, header, source.entriesToUpload(header.first, last), metadata));
    } catch (error) {
      if (!(error instanceof LogGap)) throw error;
      // A replica that joined with a snapshot just before its leader failed never had those entries.
      this.#log(
        cursor === this.#inheritedCursor ? "info" : "warn",
        "backup has fallen behind the log; a new base will follow the gap",
        { reason: error.message },
      );
    }
    this.#moveCursor(next);
    return Math.max(0, dueAt - clock.now());
  }

  /**
   * Returns whether the entries after the cursor change nothing that a restore keeps, as in an idle cluster that renews leases.
   */
  async #canDefer(cursor: BackupCursor, position: BackupPosition): Promise<boolean> {
    if (!hasSameData(position, cursor) || this.#flushIndex > cursor.index) return false;
    if (position.isSynchronous && position.index > cursor.index + BACKUP_DEFERRED_TAIL_ENTRIES_MAX) return false;
    let { bytes } = this.#deferred;
    for await (const records of this.#context.source.entries(
      Math.max(cursor.index, this.#deferred.through) + 1,
      position.index,
    )) {
      bytes += records.byteLength;
      if (bytes > BACKUP_DEFERRED_BYTES_MAX || changesAuthOrLeases(records)) return false;
    }
    this.#deferred = { through: position.index, bytes };
    return true;
  }

  #moveCursor(cursor: BackupCursor): void {
    assert(cursor.index > (this.#cursor?.index ?? -1), "the cursor only advances");
    this.#cursor = cursor;
    this.#deferred = { through: 0, bytes: 0 };
    if (this.#bases.error === undefined) this.#bases.wakeup.notify();
    this.#report();
  }

  #onIncrement(increment: Upload): void {
    const tip = this.#chain?.at(-1);
    if (tip === undefined || increment.first > tip.last + 1 || increment.last <= tip.last) return;
    this.#chain!.push(increment);
    this.#incrementBytes += increment.bytes;
    this.#checksDue = BACKUP_CHECKS_PER_INCREMENT;
    for (const loop of [this.#checks, this.#merging]) if (loop.error === undefined) loop.wakeup.notify();
    this.#onChainChanged(this.#context.clock.wallNow());
    if (this.#context.clock.now() >= this.#loggedAt + BACKUP_LOG_INTERVAL_MS) this.#log("info", "uploaded a backup increment");
  }

  async #stepBases(): Promise<number> {
    // An idle cluster's base ages too, and nothing else would wake this loop.
    if (!this.#isBaseDue()) return Math.min(BACKUP_CHECK_INTERVAL_MS, this.#context.policy.baseIntervalMs);
    await this.#uploadBase();
    return 0;
  }

  async #stepMerging(): Promise<number> {
    const chain = this.#chain;
    if (!this.#isListed || chain === undefined) return Number.POSITIVE_INFINITY;
    const sources = chooseMerge(chain);
    if (sources === undefined) return Number.POSITIVE_INFINITY;
    const { bucket, codec } = this.#context;
    const merge = new IncrementMerge(sources);
    try {
      const merged = await this.#upload(
        this.#merging,
        merge.header,
        merge.read(bucket, codec, this.#timeline),
        () => merge.metadata,
      );
      // A new base may have started another chain, which shares some of the sources.
      const replaced = this.#chain?.filter((upload) => replaces(merged, upload)) ?? [];
      if (replaced.length > 0) this.#chain!.splice(this.#chain!.indexOf(replaced[0]!), replaced.length, merged);
    } catch (error) {
      if (!(error instanceof DamagedSource)) throw error;
      if (chain === this.#chain) this.#onDamaged(error.object);
    }
    return 0;
  }

  async #stepChecks(): Promise<number> {
    if (this.#context.bucket.readEpoch !== undefined) await this.#checkEpoch();
    if (!this.#isListed) await this.#list();
    if (this.#isForkCheckDue) await this.#checkForFork();
    const { clock } = this.#context;
    const checker = this.#checker;
    if (checker === undefined) return BACKUP_CHECK_INTERVAL_MS;
    const { ledgerId } = this.#position;
    const isFull = !this.#isVerified || ledgerId !== this.#verifiedLedgerId;
    const isPeriodic = clock.now() >= this.#checkAt;
    if (!isFull && !isPeriodic && this.#checksDue === 0) return this.#checkAt - clock.now();
    const damaged = await (isFull ? checker.checkAll() : isPeriodic ? checker.checkSome() : checker.checkNext());
    if (checker !== this.#checker) return 0;
    this.#checksDue = Math.max(0, this.#checksDue - 1);
    if (isPeriodic) this.#checkAt = clock.now() + BACKUP_CHECK_INTERVAL_MS;
    if (damaged !== undefined) this.#onDamaged(damaged);
    else if (isFull) this.#onVerified(ledgerId);
    return 0;
  }

  /**
   * Verifies the whole chain after a failover of the store. That loses the newest objects, which the rotating checks reach last.
   */
  async #checkEpoch(): Promise<void> {
    const epoch = await this.#context.bucket.readEpoch!();
    if (epoch === this.#epoch) return;
    if (this.#epoch !== undefined) {
      this.#failovers++;
      this.#verifiedLedgerId = undefined;
    }
    this.#epoch = epoch;
    this.#isVerified = false;
  }

  #onVerified(ledgerId: string | undefined): void {
    this.#isVerified = true;
    this.#verifiedLedgerId = ledgerId;
    this.#report();
    for (const wake of this.#flushWaiters.splice(0)) wake();
  }

  /**
   * Nothing counts as restorable until the next base, because whatever deleted this object has probably deleted older ones too.
   */
  #onDamaged({ upload, part }: ChainObject): void {
    const object = this.#timeline.objectName(upload, part, part === upload.partCount - 1);
    upload.parts = upload.parts.filter((stored) => stored !== part);
    this.#startChain(undefined);
    this.#onChainChanged(this.#progress.lastSuccessAtMs);
    this.#log("error", "a backup object has disappeared or changed; uploading a new base", { object });
    this.#bases.wakeup.notify();
  }

  /**
   * Reads the timeline from the bucket, and decides where to continue unless the previous leader's report has determined that.
   */
  async #list(): Promise<void> {
    if (this.#cursor === undefined) await this.#resume(await this.#readNewestBranch());
    else await Promise.all([this.#readTimeline(), this.#checkForFork()]);
    this.#isListed = true;
    this.#rebuildChain();
    this.#onChainChanged(this.#progress.lastSuccessAtMs ?? this.#chain?.at(-1)?.timeMs);
    // The timeline also has what was listed or uploaded before a failover.
    if (this.#failovers === 0) this.#onVerified(this.#position.ledgerId);
    this.#log("info", "this member now uploads the backup");
    for (const { wakeup } of [this.#increments, this.#bases, this.#merging, this.#pruning]) wakeup.notify();
  }

  get #incrementsKept(): number {
    return this.#context.incrementsKept ?? BACKUP_INCREMENTS_KEPT;
  }

  #createTimeline(branch: number): Timeline {
    return new Timeline(this.#position.clusterId, branch, this.#incrementsKept);
  }

  async #readNewestBranch(): Promise<Timeline> {
    let newest = this.#createTimeline(this.#timeline.branch);
    const { clusterId, revision, sequence, ledgerId } = this.#position;
    // Without discovery, an application that has lost its volume starts empty. A restored one has a far higher revision.
    const mayBeEmpty = ledgerId === undefined && revision < NEW_CLUSTER_REVISIONS_MAX;
    let isOtherAhead = false;
    await this.#bucket.list(mayBeEmpty ? "" : `${clusterId}/`, (object) =>
      addObject(object, (owner, branch, header) => {
        isOtherAhead ||= owner !== clusterId && (header.revision > revision || header.sequence > sequence);
        if (owner !== clusterId) return undefined;
        if (branch > newest.branch) newest = this.#createTimeline(branch);
        return branch === newest.branch ? newest : undefined;
      }),
    );
    if (isOtherAhead && newest.uploads.length === 0) this.#log("error", STARTED_BESIDE_BACKUP);
    return newest;
  }

  /** Adds the stored objects to the timeline, including those that it had forgotten. */
  async #readTimeline(): Promise<void> {
    const timeline = this.#timeline;
    const { forgottenFrom } = timeline;
    timeline.forgottenFrom = Number.POSITIVE_INFINITY;
    try {
      await this.#bucket.list(timeline.prefix, (object) => addObject(object, () => timeline));
    } catch (error) {
      timeline.forgottenFrom = Math.min(timeline.forgottenFrom, forgottenFrom);
      throw error;
    }
  }

  /** Ends the term if the bucket has a newer branch, or if the timeline has uploads that do not match this log. */
  async #checkForFork(): Promise<void> {
    const { configurationIndex } = this.#position;
    const newest = await this.#readNewestBranch();
    if (newest.branch === this.#timeline.branch && !(await this.#compare(newest)).isForked) {
      this.#isForkCheckDue = configurationIndex !== this.#position.configurationIndex;
      return;
    }
    this.isForked = true;
    this.stop();
    throw new TermEnded();
  }

  /** Compares the log with the timeline's last upload, and with its latest ones that cover the same entry as another. */
  async #compare(timeline: Timeline): Promise<{ readonly position: BackupPosition; readonly isForked: boolean }> {
    const { source } = this.#context;
    // Without this, a deposed leader would mistake its successor's uploads for another history.
    await source.catchUp();
    const position = await this.#currentPosition();
    // A merged increment overlaps those that it replaces by design, so each of the two sets is compared only within itself.
    const replaced = new Set([...timeline.replacedIncrements().values()].flat());
    const original = timeline.uploads.filter(({ kind }) => kind !== "merged");
    const current = timeline.uploads.filter((upload) => !replaced.has(upload));
    const overlapping = [...new Set([original, current].flatMap(findOverlapping))].sort((a, b) => b.last - a.last);
    for (const { last, fingerprint } of overlapping.slice(0, BACKUP_FORK_CHECKS_MAX)) {
      if (last > position.index) return { position, isForked: true };
      const clockMs = last === position.index ? position.clockMs : await source.clockAt(last);
      if (clockMs === undefined) break;
      if (fingerprintOf(clockMs) !== fingerprint) return { position, isForked: true };
    }
    return { position, isForked: false };
  }

  /** Continues a timeline if it is a prefix of this cluster's log, and otherwise starts the next one. */
  async #resume(timeline: Timeline): Promise<void> {
    assert(this.#cursor === undefined, "the timeline is chosen before the first increment");
    const { position, isForked } = await this.#compare(timeline);
    this.#timeline = isForked ? this.#createTimeline(timeline.branch + 1) : timeline;
    if (isForked)
      this.#log(
        "warn",
        "the backup has entries that this cluster's log lacks, " +
          "as after a disk rollback or a split brain; starting a new timeline",
      );
    this.#rebuildChain();
    const tip = this.#chain?.at(-1);
    this.#moveCursor(
      tip === undefined
        ? cursorAt(position)
        : { index: tip.last, fingerprint: tip.fingerprint, revision: tip.revision, sequence: tip.sequence },
    );
  }

  #isBaseDue(): boolean {
    // The timeline is not chosen yet.
    if (this.#cursor === undefined) return false;
    if (this.#isBaseRequested) return true;
    if (this.#chain === undefined) return this.#isListed;
    const [base] = this.#chain;
    const tip = this.#chain.at(-1)!;
    if (tip.last < this.#cursor.index) return true;
    // The next base must be stored before the timeline forgets the start of this chain.
    if (this.#chain.length > 0.75 * this.#incrementsKept) return true;
    const isLong = this.#incrementBytes > Math.max(BACKUP_CHAIN_BYTES_MIN, BACKUP_CHAIN_FACTOR * base.bytes);
    const { clock, policy } = this.#context;
    return isLong || Math.max(tip.timeMs, clock.wallNow()) - base.timeMs >= policy.baseIntervalMs;
  }

  async #uploadBase(): Promise<void> {
    const { source, clock } = this.#context;
    const snapshot = await source.openSnapshot();
    try {
      const { index: last, clockMs, revision, sequence, featureLevel } = snapshot.description;
      // No write in the base may be later than its time, which a restore to a time relies on.
      const timeMs = Math.max((await this.#currentPosition()).timeMs, Math.floor(clock.wallNow()));
      const header = { kind: "base", first: 0, last, fingerprint: fingerprintOf(clockMs), revision, sequence, timeMs } as const;
      const metadata = (): ObjectMetadata => ({ featureLevel, writtenBy: VERSION, stateHash: snapshot.stateHash });
      const base = await this.#upload(this.#bases, header, snapshot.chunks, metadata);
      this.#isBaseRequested = false;
      this.#hasUploadedBase = true;
      this.#startChain(base);
      this.#onChainChanged(clock.wallNow());
      this.#onVerified(this.#position.ledgerId);
      this.#log("info", "uploaded a backup base", { bytes: base.bytes });
      this.#pruning.wakeup.notify();
    } finally {
      snapshot.close();
    }
  }

  async #stepPruning(): Promise<number> {
    if (!this.#isListed) return Number.POSITIVE_INFINITY;
    const { codec, policy, clock } = this.#context;
    for (; this.#abandoned.length > 0; this.#abandoned.shift()) await this.#delete(this.#abandoned[0]!);
    for (const renewed of this.#timeline.renewedBases(codec.keyId, clock.wallNow() - policy.retentionMs))
      await this.#delete(renewed);
    // The period ends at the last write, so that an idle cluster keeps its history.
    const horizonMs = Math.min(this.#position.timeMs, clock.wallNow()) - policy.retentionMs;
    const base = this.#timeline.oldestNeededBase(codec.keyId, horizonMs);
    if (base !== undefined && base !== this.#prunedBy) {
      assert(
        isComplete(base) && base.timeMs <= horizonMs,
        "only a complete base from before the retention period supersedes uploads",
      );
      for (const upload of this.#timeline.supersededBy(base)) {
        assert(upload !== base && upload.last <= base.last, "pruning keeps the base and everything after it");
        await this.#delete(upload);
      }
      if (this.#timeline.forgottenFrom <= base.last) {
        await this.#readTimeline();
        return 0;
      }
      this.#prunedBy = base;
    }
    try {
      return await this.#deleteReplaced();
    } catch (error) {
      if (!EngineError.is(error, "PERMISSION_DENIED") && !EngineError.is(error, "REJECTED")) throw error;
      // The store protects young objects. They are pruned with the others, once the retention period has passed.
      return (this.#deleteReplacedAt = Number.POSITIVE_INFINITY);
    }
  }

  /** Deletes the increments that were merged long enough ago. Returns the time until more of them are due. */
  async #deleteReplaced(): Promise<number> {
    const { bucket, clock } = this.#context;
    if (clock.now() < this.#deleteReplacedAt) return this.#deleteReplacedAt - clock.now();
    for (const [merged, increments] of this.#replaced) {
      const names = this.#timeline.objectNames(merged);
      // The checks visit only the newest chain, and a failover of the store may have lost this object since.
      const isStored = isComplete(merged) && (await Promise.all(names.map((name) => bucket.has(name)))).every(Boolean);
      if (!isStored) this.#timeline.remove(merged);
      // The chain still has an increment that a deposed leader has merged.
      else for (const increment of increments) if (this.#chain?.includes(increment) !== true) await this.#delete(increment);
      this.#replaced.delete(merged);
    }
    this.#replaced = new Map(this.#timeline.replacedIncrements());
    this.#deleteReplacedAt = clock.now() + BACKUP_MERGED_DELETE_DELAY_MS;
    return BACKUP_MERGED_DELETE_DELAY_MS;
  }

  /** Deletes the last part first, so that an interrupted deletion looks like an unfinished upload and not like damage. */
  async #delete(upload: Upload): Promise<void> {
    for (const name of this.#timeline.objectNames(upload).toReversed()) {
      if (this.#isStopped) throw new TermEnded();
      await this.#context.bucket.delete(name);
    }
    this.#timeline.remove(upload);
  }

  /**
   * Stores the chunks as parts, holding one in memory. It retries each part until the term ends. It fails if `chunks` does,
   * and after a failover of the store, because the check of the chain that follows one does not cover unfinished uploads.
   */
  async #upload(
    loop: Loop,
    fields: Omit<UploadHeader, "keyId" | "id">,
    chunks: AsyncIterable<Uint8Array>,
    metadata: () => ObjectMetadata,
  ): Promise<Upload> {
    const { codec, random, partBytes = BACKUP_PART_BYTES } = this.#context;
    const header = { ...fields, keyId: codec.keyId, id: wordsToHex(random.uint32(), random.uint32()).slice(4) };
    const failovers = this.#failovers;
    let payload: Uint8Array[] = [];
    let payloadBytes = 0;
    let part = 0;
    let upload: Upload | undefined;
    const store = async (isLast: boolean): Promise<Upload> => {
      const name = this.#timeline.objectName(header, part, isLast);
      const object = codec.encode(name, { ...metadata(), clockId: this.#context.bucket.clockId?.() }, payload);
      payload = [];
      payloadBytes = 0;
      await this.#retry(loop, () => this.#create(name, object));
      if (failovers !== this.#failovers) throw new Error("the store has failed over during an upload");
      return this.#timeline.add(header, part++, isLast, object.byteLength);
    };
    try {
      for await (const chunk of chunks) {
        if (payloadBytes >= partBytes) upload = await store(false);
        payload.push(chunk);
        payloadBytes += chunk.byteLength;
      }
    } catch (error) {
      if (upload !== undefined) this.#abandoned.push(upload);
      this.#pruning.wakeup.notify();
      throw error;
    }
    return store(true);
  }

  /**
   * If the name is taken, an earlier attempt of this upload took it. On a server without atomic writes, that
   * object may be partial.
   */
  async #create(name: string, object: Uint8Array): Promise<void> {
    const bucket = this.#bucket;
    if (await bucket.create(name, object)) return;
    const stored = await bucket.get(name);
    if (stored !== undefined && equalBytes(stored, object)) return;
    await bucket.delete(name);
    throw new Error(`an earlier attempt to upload ${name} left an incomplete object`);
  }

  #rebuildChain(): void {
    this.#startChain(this.#timeline.bases(this.#context.codec.keyId).at(-1));
  }

  #startChain(base: Upload | undefined): void {
    this.#chain = base && this.#timeline.chainFrom(base);
    this.#incrementBytes = this.#chain?.slice(1).reduce((sum, { bytes }) => sum + bytes, 0) ?? 0;
    this.#checker = this.#chain && new ChainChecker(this.#bucket, this.#timeline, this.#chain);
    this.#checkAt = this.#context.clock.now() + BACKUP_CHECK_INTERVAL_MS;
  }

  #onChainChanged(lastSuccessAtMs: number | undefined): void {
    const tip = this.#chain?.at(-1);
    const restorableAtMs = tip && Math.max(tip.timeMs, this.#isRestorable(tip) ? (this.#progress.restorableAtMs ?? 0) : 0);
    this.#progress = { restorableRevision: tip?.revision, restorableAtMs, lastSuccessAtMs };
    this.#restorableSequence = tip?.sequence;
    this.restorableIndex = tip?.last;
    if (this.#lagError !== undefined) this.#checkLag();
    for (const wake of this.#flushWaiters.splice(0)) wake();
    this.#report();
  }

  /** Returns whether this is the data that was last reported as restorable. */
  #isRestorable({ revision, sequence }: BackupPosition | Upload): boolean {
    return revision === this.#progress.restorableRevision && sequence === this.#restorableSequence;
  }

  #setError(loop: Loop, error: string | undefined): void {
    if (error === undefined && loop.error === undefined) return;
    const wasFailing = this.#error !== undefined;
    loop.error = error;
    const isLogDue = !wasFailing || this.#context.clock.now() >= this.#loggedAt + BACKUP_LOG_INTERVAL_MS;
    if (error !== undefined && isLogDue) this.#log("warn", "backup failed; retrying", { reason: error });
    if (this.#error === undefined) this.#log("info", "backup has recovered");
    this.#report();
  }

  get #error(): string | undefined {
    return this.#increments.error ?? this.#bases.error ?? this.#checks.error ?? this.#pruning.error ?? this.#merging.error;
  }

  #report(): void {
    if (this.#isStopped) return;
    const { source, bucket, codec } = this.#context;
    const { id: timeline, branch } = this.#timeline;
    const error = this.#error ?? this.#lagError;
    const status = { url: bucket.url, isEncrypted: codec.keyId !== NO_KEY_ID, timeline, ...this.#progress, error };
    source.report({
      term: this.term,
      keyId: codec.keyId,
      branch,
      cursor: this.#cursor,
      restorableSequence: this.#restorableSequence,
      restorableIndex: this.restorableIndex,
      ledgerId: this.#verifiedLedgerId,
      isBehind: (this.#increments.error ?? this.#lagError) !== undefined,
      status,
    });
  }

  #log(level: LogRecord["level"], message: string, fields: LogRecord["fields"] = {}): void {
    if (this.#isStopped) return;
    const { restorableRevision = "none", lastSuccessAtMs } = this.#progress;
    const lastSuccess = lastSuccessAtMs === undefined ? "never" : dateOf(lastSuccessAtMs).toISOString();
    this.#loggedAt = this.#context.clock.now();
    this.#context.log({ level, message, fields: { ...fields, timeline: this.#timeline.id, restorableRevision, lastSuccess } });
  }
}

/** Returns the last upload, and those that cover the same entry as another. */
function findOverlapping(uploads: readonly Upload[]): readonly Upload[] {
  return uploads
    .toSorted((a, b) => b.last - a.last)
    .filter(({ first, last }, at, sorted) => last >= (sorted[at - 1]?.first ?? 0) || first <= (sorted[at + 1]?.last ?? -1));
}

function cursorAt({ index, clockMs, revision, sequence }: BackupPosition): BackupCursor {
  return { index, fingerprint: fingerprintOf(clockMs), revision, sequence };
}

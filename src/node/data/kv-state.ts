/**
 * The key-value store as a node's replicated state. It owns the state machine and its memory,
 * serves local callers' watches, ranges and point reads, and publishes what their threads read from
 * shared memory. Of Raft it sees only the progress.
 */
import type { NodeOptions } from "../context/node-options.ts";
import { assert } from "../../core/assert.ts";
import { SUSPENSION_MS, RESULT_BYTES_MAX } from "../../core/limits.ts";
import { zlibCrc32 } from "../../host/node-builtins.ts";
import { readSnapshot } from "../../core/kv/snapshots/snapshot-serializer.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { growthCost, type GrowthCost } from "../../core/kv/commands/growth-cost.ts";
import { boundBytes } from "../../core/bytes.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError, toWire, overLimitError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { Random } from "../../host/random.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/limits.ts";
import {
  SHARED_SINGLE_MEMBER,
  SHARED_APPLIED_INDEX,
  SHARED_COMMIT_INDEX,
  SHARED_LEASE_UNTIL,
  SHARED_OPEN,
  SHARED_WALL_OFFSET,
  SHARED_CLUSTER_TIME_OFFSET,
  SHARED_SETTLED_SEQUENCE,
  SHARED_READ_LEASE_INDEX,
  SHARED_READ_LEASE_UNTIL,
  SHARED_READ_LEASE_WALL_UNTIL,
  type CallId,
  type ReadCall,
  type SharedMemory,
  type TimedCall,
} from "../../protocol/messages.ts";
import type { FeatureFinding } from "../../protocol/diagnostics-messages.ts";
import type { Call } from "../../protocol/call-table.ts";
import { PinnedHistoryLimiter } from "./pinned-history.ts";
import { isManualOnly } from "../context/retention-policy.ts";
import { AutoCompactor } from "./auto-compaction.ts";
import { revokeAtExit } from "../../protocol/leases/exit-revocation.ts";
import { KeepAliveManager } from "../../protocol/leases/lease-keep-alive.ts";
import { LeaseQueries, type LeaseCall } from "./lease-queries.ts";
import { Lookups } from "./lookups.ts";
import { MaintenanceCalls } from "./maintenance-calls.ts";
import type { NodeMachine } from "../persistence/node-machine.ts";
import { RangeReads } from "./range-reads.ts";
import { lookUpRevisions, findRevisionAt } from "./revision-queries.ts";
import type {
  ReplicatedState,
  ResultDelivery,
  StateBatch,
  StateHandlers,
  StateHost,
  SnapshotSource,
  ReadLease,
} from "../context/replicated-state.ts";
import { LimitWarning } from "../../host/telemetry/limit-warning.ts";
import { NodeWatches } from "./watches.ts";
import { AuthSubscribers } from "./auth-subscribers.ts";
import { NODE_FEATURES } from "../../features/node.ts";
import type { MachineEntry } from "../../core/kv/machine/entry-applier.ts";
import type { ReadContext } from "./read-context.ts";
import { UnreadResponses } from "./unread-responses.ts";
import { SettledSequence } from "./settled-sequence.ts";
import { QuotaPolicy } from "./quota-policy.ts";

const LEADER_TASKS = NODE_FEATURES.flatMap(({ leaderTask }) => leaderTask ?? []);

/** How long a hash or an export, whose own timeout is long, waits for a restarted node to catch up. */
const MAINTENANCE_CATCH_UP_MS_MAX = 5_000;
/**
 * Write results are sent complete until a thread has this many unread bytes. Beyond that, the
 * caller fetches their long values itself.
 */
const PUSHED_VALUE_BYTES_MAX = 3 << 20;
/**
 * Budget for watch interval keys per allowed watch. Ordinary keys never reach it, but
 * maximum-length keys would otherwise use many times a watch's expected memory.
 */
const WATCH_KEY_BYTES_PER_WATCH = 1_024;
/** Minimum total budget for watch interval keys, however few watches are allowed. */
const WATCH_KEY_BYTES_MIN = 1 << 20;

export interface KvStateOptions {
  readonly machine: NodeMachine;
  readonly host: StateHost;
  readonly clock: Clock;
  readonly random: Random;
  readonly options: NodeOptions;
  readonly onQuotaNeeded?: ((bytes: number) => void) | undefined;
}

export class KvState implements ReplicatedState {
  readonly handlers: StateHandlers;
  readonly leaseClients: Lookups["clients"];
  readonly unread: UnreadResponses;
  readonly #host: StateHost;
  readonly #clock: Clock;
  readonly #watchLimit: LimitWarning;
  readonly #context: ReadContext;
  #machine: NodeMachine;
  readonly #watches: NodeWatches;
  readonly #ranges: RangeReads;
  readonly #leases: LeaseQueries;
  readonly #lookups: Lookups;
  readonly #keepAlives: KeepAliveManager;
  readonly #authSubscribers: AuthSubscribers;
  readonly #maintenance: MaintenanceCalls;
  readonly #readers: readonly (RangeReads | LeaseQueries | Lookups | MaintenanceCalls)[];
  readonly #pinnedHistory: PinnedHistoryLimiter;
  readonly #onQuotaNeeded: KvStateOptions["onQuotaNeeded"];
  readonly quota: QuotaPolicy;
  readonly #compactor: AutoCompactor;
  /** Whether onCaughtUp() has been called. */
  #caughtUp = false;
  #deferredWatches: Call<"watch">[] = [];
  /** Total size of the deferred watches' intervals. */
  #deferredBytes = 0;
  /** How many bytes of omitted values are added to the results of the current entry. */
  #maxValueBytes = 0;
  #wallOffset = Number.NaN;
  #settled = new SettledSequence();
  /** Creates the error for reads of diverged data. Undefined while the data is trusted. */
  #createDivergedError: ((mayHaveApplied: boolean) => EngineError) | undefined;
  /** The tables whose growth is reported to callers' threads. */
  readonly #sharedTables: Record<keyof SharedMemory, NodeMachine["table"] | undefined> = {
    keys: undefined,
    records: undefined,
    evictable: undefined,
  };

  constructor({ machine, host, clock, random, options, onQuotaNeeded }: KvStateOptions) {
    const { maxWatches, maxResponseBytes = RESULT_BYTES_MAX, maxIterationRecords, watchFragmentEvents } = options;
    const { post } = host;
    this.#machine = machine;
    this.#onQuotaNeeded = onQuotaNeeded;
    this.quota = new QuotaPolicy(options, machine.kv);
    this.#compactor = new AutoCompactor(options, machine.kv, this.quota);
    this.#host = host;
    this.#clock = clock;
    this.#watchLimit = new LimitWarning(maxWatches);
    this.#watches = new NodeWatches(machine.kv, post, watchFragmentEvents);
    this.unread = new UnreadResponses(maxResponseBytes);
    this.#context = {
      machine: machine.kv,
      unread: this.unread,
      maxResponseBytes,
      now: () => clock.now(),
      clockMs: () => host.leaseClock(),
      featureLevel: () => host.featureLevel(),
      post,
      fail: (call, error) => post({ kind: "failed", call, error: toWire(error) }),
    };
    this.#ranges = new RangeReads(this.#context, maxIterationRecords);
    this.#leases = new LeaseQueries(this.#context);
    this.#lookups = new Lookups(this.#context, { clock, random, settledSequence: () => this.#settled.at(clock.now()) });
    this.leaseClients = this.#lookups.clients;
    this.#maintenance = new MaintenanceCalls(this.#context);
    this.#readers = [this.#ranges, this.#leases, this.#lookups, this.#maintenance];
    this.#keepAlives = new KeepAliveManager({
      clock,
      write: (write) => host.write(write),
      post,
      confirmLeadership: (term, _timeoutMs, done) => done(host.leadershipConfirmedAt(term)),
    });
    this.#authSubscribers = new AuthSubscribers(host, machine);
    this.#pinnedHistory = new PinnedHistoryLimiter(this.#maintenance, this.#ranges, options.minPinnedHistoryBytes);
    this.handlers = this.#createHandlers();
  }

  diagnose(now: number): readonly FeatureFinding[] {
    return this.#lookups.diagnose(now);
  }

  #createHandlers(): StateHandlers {
    const rejectIfDiverged = (call: CallId): boolean => {
      if (this.#createDivergedError !== undefined) this.#context.fail(call, this.#createDivergedError(false));
      return this.#createDivergedError !== undefined;
    };
    const read = (call: ReadCall, now: number, serve: () => void): void => {
      if (!rejectIfDiverged(call.call)) this.#host.read(call, now, serve);
    };
    const addRead = (call: Call<"read" | "range" | "readTxn" | "listing">, now: number): void =>
      read(call, now, () => this.#ranges.add(call, now));
    const addLeaseQuery = (call: LeaseCall, now: number): void => read(call, now, () => this.#leases.add(call, now));
    const readLinearizably = ({ call, timeoutMs }: TimedCall, now: number, serve: () => void): void =>
      read({ call, timeoutMs, consistency: "linearizable", minRevision: 0 }, now, serve);
    // A diverged member cannot catch up, and operators need its hash.
    const whenCaughtUp = ({ call, timeoutMs }: TimedCall, now: number, serve: () => void): void => {
      if (this.#caughtUp || this.#createDivergedError !== undefined) serve();
      else readLinearizably({ call, timeoutMs: Math.min(timeoutMs, MAINTENANCE_CATCH_UP_MS_MAX) }, now, serve);
    };
    return {
      read: addRead,
      range: addRead,
      readTxn: addRead,
      listing: addRead,
      lookup: (call, now) => read(call, now, () => this.#lookups.add(call, now)),
      consumed: ({ reader, bytes }) => this.unread.onConsumed(reader, bytes),
      lease: addLeaseQuery,
      leases: addLeaseQuery,
      subscribeAuth: ({ call }) => this.#authSubscribers.subscribe(call),
      authInfo: (call, now) => readLinearizably(call, now, () => this.#authSubscribers.list(call)),
      revisions: (call, now) => readLinearizably(call, now, () => this.#host.post(lookUpRevisions(this.kv, call))),
      revisionAt: (call, now) => readLinearizably(call, now, () => this.#host.post(findRevisionAt(this.kv, call))),
      hash: (call, now) => whenCaughtUp(call, now, () => this.#maintenance.onHash(call, now)),
      snapshot: (call, now) => {
        if (!rejectIfDiverged(call.call)) whenCaughtUp(call, now, () => this.#maintenance.onSnapshot(call, now));
      },
      keepAlive: (call) => {
        if (this.#createDivergedError === undefined) this.#keepAlives.add(call);
        else this.#host.post({ kind: "lost", call: call.call });
      },
      revokeAtExit: (call) => revokeAtExit(call, (write) => this.#host.write(write)),
      watch: (call, now) => this.#watch(call, now),
      watchCredit: ({ watches, bytes }) => this.#watches.credit(watches, bytes),
      watchProgress: ({ watch }) => this.#watches.hub.requestProgress(watch),
    };
  }

  get kv(): KvMachine {
    return this.#machine.kv;
  }

  get appliedIndex(): number {
    return this.#machine.kv.appliedIndex;
  }

  get revision(): number {
    return this.#machine.kv.revision;
  }

  get clockMs(): number {
    return this.#machine.kv.clockMs;
  }

  begin(entry: MachineEntry, call: CallId | undefined, delivery?: ResultDelivery): void {
    const { kv } = this.#machine;
    const { unread, maxResponseBytes } = this.#context;
    // A tighter result limit is safe unless the command is wide, and wide commands are already
    // subject to backpressure.
    const isCallerFarBehind = call !== undefined && delivery?.isWide !== true && unread.isFarBehind(call);
    const isPulled = call === undefined || delivery?.isRelayed === true;
    this.#maxValueBytes = isPulled ? 0 : PUSHED_VALUE_BYTES_MAX - (maxResponseBytes - unread.freeBytes(call));
    kv.setMaxResultBytes(isCallerFarBehind ? 0 : maxResponseBytes);
    this.leaseClients.onEntryBegin(entry.index);
    kv.begin(entry, call !== undefined);
  }

  step(maxRecords: number): boolean {
    const { kv } = this.#machine;
    const isFinished = kv.step(maxRecords);
    if (!isFinished) return false;
    this.leaseClients.onEntryEnd();
    // The queries of state machines read the ends of their logs, which needs no read lease.
    if (kv.data.machineManifests.size > 0 && !kv.unversioned.hasStaleClocks) this.#shareRecords("records", kv.unversioned);
    this.#sharedTables.records?.publish(kv.unversioned.sequence);
    this.#sharedTables.evictable?.publish(kv.data.evictable.sequence);
    return true;
  }

  results(): Uint8Array<ArrayBuffer> {
    return this.#machine.kv.results(this.#maxValueBytes);
  }

  onResultsSent(call: CallId, bytes: number): void {
    this.unread.onSent(call, bytes);
    const pin = this.#machine.kv.pinOmittedValues();
    if (pin !== undefined) this.#ranges.pinValues(call, pin, this.#clock.now());
  }

  get usedBytes(): number {
    const { kv } = this.#machine;
    return kv.usedBytes + Math.max(0, kv.data.indexBytes - this.quota.indexBytesFree);
  }

  reservedBytes(maxDataBytes: number): number {
    const { budget, unversioned } = this.#machine.kv.data;
    // The replicated quota is the leader's, which may be larger.
    return Math.floor(budget.reservedBytes * Math.min(1, maxDataBytes / unversioned.quotaBytes));
  }

  get historyBytes(): number {
    return this.#machine.kv.historyBytes;
  }

  get watches(): number {
    return this.#watches.hub.count;
  }

  get keys(): number {
    return this.#machine.table.keys;
  }

  growthCost(record: Uint8Array, commands: number): GrowthCost {
    return growthCost(record, commands, this.#machine.kv);
  }

  leaderBatch(clockMs: number, isDiskFull: boolean): StateBatch | undefined {
    const { kv } = this.#machine;
    if (this.quota.isLowering(kv)) {
      const message = "lowering the storage quota to what this process has the memory for";
      const fields = { fromBytes: kv.unversioned.quotaBytes, toBytes: this.quota.targetBytes };
      this.#host.post({ kind: "log", level: "warn", message, fields, isUrgent: true });
    }
    let batch = this.#compactor.nextBatch(kv, clockMs);
    if (!isDiskFull) for (const task of LEADER_TASKS) batch ??= task.plan(kv, clockMs, this.#clock);
    return batch;
  }

  get oldestRevisionAgeMs(): number {
    return this.#compactor.oldestRevisionAgeMs(this.#machine.kv);
  }

  leaderBatchAt(isDiskFull: boolean): number {
    const { kv } = this.#machine;
    let dueAt = this.#compactor.dueAt(kv);
    if (!isDiskFull) for (const task of LEADER_TASKS) dueAt = Math.min(dueAt, task.dueAt(kv));
    return dueAt;
  }

  compaction(bytes: number): StateBatch | undefined {
    const { kv } = this.#machine;
    // With manual compaction only, keep the history unless it has already been compacted up to the current revision.
    if (isManualOnly(this.#compactor.policy) && kv.readableFrom < kv.revision) return undefined;
    const revision = kv.data.history.revisionToFree(bytes);
    if (revision === 0) return undefined;
    const freedBytes = kv.data.history.bytesThrough(revision);
    const batch = new CommandBatch(64);
    batch.freeHistory(revision);
    return { record: batch.finish(), commands: 1, bytes: freedBytes };
  }

  snapshot(): SnapshotSource {
    const serializer = readSnapshot(this.#machine.kv, { isHashed: false, crc32: zlibCrc32 });
    // Without the margin, a second slice would follow each full one, with the end of its last record.
    return { read: (maxBytes) => serializer.readView(maxBytes, maxBytes - maxBytes / 8), cancel: () => serializer.cancel() };
  }

  replace(machine: NodeMachine): void {
    this.#createDivergedError = undefined;
    this.#machine.table.setShared(SHARED_OPEN, 0);
    this.#machine = machine;
    this.#context.machine = machine.kv;
    for (const reader of this.#readers) reader.onStateReplaced();
    this.#watches.hub.rebase(machine.kv);
    this.quota.observe(machine.kv);
    this.#compactor.reset(machine.kv);
    this.#settled = new SettledSequence();
    this.#authSubscribers.replace(machine);
    this.#sharedTables.records = undefined;
    this.#sharedTables.evictable = undefined;
    this.#host.post({ kind: "shared", shared: this.shared() });
  }

  setTrusted(isTrusted: boolean, createError: (mayHaveApplied: boolean) => EngineError): void {
    this.#createDivergedError = isTrusted ? undefined : createError;
    if (isTrusted) return;
    for (const reader of this.#readers) reader.failAll(createError);
    this.#keepAlives.markAllLost();
  }

  shared(): SharedMemory {
    const { table } = this.#machine;
    const { records, evictable } = this.#sharedTables;
    const memory = { keys: table.share(), records: records?.share(), evictable: evictable?.share() };
    this.#shareGrowth("keys", table);
    return memory;
  }

  #shareGrowth(name: keyof SharedMemory, table: NodeMachine["table"]): void {
    if (this.#sharedTables[name] === table) return;
    this.#sharedTables[name] = table;
    table.onSharedGrowth((growth) => {
      if (this.#sharedTables[name] === table) this.#host.post({ kind: "sharedGrowth", table: name, growth });
    });
  }

  publishReadLease(lease: ReadLease): void {
    const { index, until, wallUntil } = lease;
    const { table, kv } = this.#machine;
    this.leaseClients.lease = lease;
    if (until > 0 && !kv.applying && !kv.unversioned.hasStaleClocks) {
      this.#shareRecords("records", kv.unversioned);
      this.#shareRecords("evictable", kv.data.evictable);
    }
    this.#publishClusterTime();
    table.setShared(SHARED_SETTLED_SEQUENCE, this.#settled.at(this.#clock.now()));
    table.setShared(SHARED_READ_LEASE_INDEX, index);
    table.setShared(SHARED_READ_LEASE_UNTIL, until);
    table.setShared(SHARED_READ_LEASE_WALL_UNTIL, wallUntil);
  }

  #shareRecords(name: "records" | "evictable", { table, sequence }: KvMachine["unversioned"]): void {
    if (table === undefined || this.#sharedTables[name] !== undefined) return;
    table.publish(sequence);
    this.#shareGrowth(name, table);
    this.#host.post({ kind: "shared", shared: this.shared() });
  }

  onPublished(sequence: number): void {
    this.#settled.settle(sequence);
    this.#machine.table.setShared(SHARED_SETTLED_SEQUENCE, this.#settled.at(this.#clock.now()));
  }

  #publishClusterTime(): void {
    const { table, kv } = this.#machine;
    const clusterMs = kv.data.wallMsAt(Math.max(kv.clockMs, this.#host.leaseClock()));
    table.setShared(SHARED_CLUSTER_TIME_OFFSET, clusterMs - this.#clock.now());
  }

  onRaftAdvanced(raft: Raft): void {
    const { table } = this.#machine;
    // Must precede any send. A response on another member may depend on the new commit index, and a
    // local lease read must not lag behind it.
    table.setShared(SHARED_COMMIT_INDEX, raft.readIndex);
    if (raft.leaseUntil() === 0) table.setShared(SHARED_LEASE_UNTIL, 0);
    if (!raft.isSoleMember) table.setShared(SHARED_SINGLE_MEMBER, 0);
  }

  onApplied(): void {
    // A read lease may cover a time mark that has only now been applied.
    if ((this.#sharedTables.records ?? this.#sharedTables.evictable) !== undefined) this.#publishClusterTime();
    this.#machine.table.setShared(SHARED_APPLIED_INDEX, this.#machine.kv.appliedIndex);
    this.quota.observe(this.#machine.kv);
    if (this.#caughtUp) this.#onQuotaNeeded?.(this.quota.neededBytes);
    this.#compactor.observe(this.#machine.kv);
    this.#settled.observe(this.#machine.kv.unversioned.sequence, this.#clock.now());
  }

  publish(raft: Raft | undefined): void {
    const { table, kv } = this.#machine;
    if (raft === undefined || this.#createDivergedError !== undefined) {
      table.setShared(SHARED_LEASE_UNTIL, 0);
      table.setShared(SHARED_OPEN, 0);
      return;
    }
    table.setShared(SHARED_COMMIT_INDEX, raft.readIndex);
    table.setShared(SHARED_APPLIED_INDEX, kv.appliedIndex);
    // Readers load the clock offset before the lease, so store the lease first. A reader that sees
    // the offset from after a suspend then also sees that the earlier lease is gone.
    table.setShared(SHARED_LEASE_UNTIL, raft.leaseUntil());
    const offset = this.#clock.wallNow() - this.#clock.now();
    // Keep the old value while the clocks agree, as Raft's own check does. Otherwise a series of
    // short suspends would go unnoticed.
    if (!(Math.abs(offset - this.#wallOffset) <= SUSPENSION_MS)) this.#wallOffset = offset;
    table.setShared(SHARED_WALL_OFFSET, this.#wallOffset);
    table.setShared(SHARED_SINGLE_MEMBER, raft.isSoleMember ? 1 : 0);
    table.setShared(SHARED_OPEN, this.#caughtUp ? 1 : 0);
  }

  /**
   * A new watch must not report the entries that a reopened node has yet to apply, so it waits
   * until the node first catches up. Later writes and reads from local callers queue behind it.
   */
  get holdsCalls(): boolean {
    return this.#deferredWatches.length > 0;
  }

  onCaughtUp(now: number): boolean {
    assert(!this.#caughtUp, "a node catches up for the first time only once");
    this.#caughtUp = true;
    this.#onQuotaNeeded?.(this.quota.neededBytes);
    this.#authSubscribers.onCaughtUp();
    const deferred = this.#deferredWatches;
    this.#deferredWatches = [];
    this.#deferredBytes = 0;
    for (const watch of deferred) this.#watches.add(watch, now);
    return deferred.length > 0;
  }

  #watch(call: Call<"watch">, now: number): void {
    const { max } = this.#watchLimit;
    const count = this.#watches.hub.count + this.#deferredWatches.length;
    if (this.#watchLimit.shouldWarn(count + 1)) this.#host.log("warn", "approaching the watch limit", { count: count + 1, max });
    if (count >= max) return this.#rejectWatch(call.call, `too many watches on this node (limit ${max})`, "maxWatches", max);
    const bytes = boundBytes(call.interval);
    const maxBytes = Math.max(WATCH_KEY_BYTES_MIN, max * WATCH_KEY_BYTES_PER_WATCH);
    if (this.#watches.hub.keyBytes + this.#deferredBytes + bytes > maxBytes) {
      const message = `the keys of this node's watches would exceed ${maxBytes} bytes`;
      return this.#rejectWatch(call.call, message, "watchedBytes", maxBytes);
    }
    if (this.#caughtUp) return this.#watches.add(call, now);
    this.#deferredWatches.push(call);
    this.#deferredBytes += bytes;
  }

  #rejectWatch(call: CallId, message: string, limit: string, max: number): void {
    this.#context.fail(call, overLimitError(message, limit, max, RETRY_AFTER_RESOURCE_MS));
  }

  cancel(call: CallId): void {
    if (this.#deferredWatches.length > 0) {
      this.#deferredWatches = this.#deferredWatches.filter((watch) => watch.call !== call);
      this.#deferredBytes = this.#deferredWatches.reduce((bytes, { interval }) => bytes + boundBytes(interval), 0);
    }
    this.#watches.remove(call);
    this.#keepAlives.release(call);
    this.#authSubscribers.cancel(call);
    for (const reader of this.#readers) reader.cancel(call);
  }

  pump(now: number): boolean {
    // Watches wait until the data is repaired. Operators can still request a hash.
    if (this.#createDivergedError !== undefined) return this.#maintenance.step(now);
    const hasMoreEvents = this.#watches.pump(now);
    const hasMoreReads = this.#ranges.step(() => this.#clock.now());
    const hasMoreLookups = this.#lookups.step(now);
    const hasRenewals = this.#keepAlives.pump(now);
    const hasMoreMaintenance = this.#maintenance.step(now);
    if (this.#maintenance.snapshots > 0 || this.#ranges.pinned > 0) this.#pinnedHistory.poll(this.#machine.kv, now);
    return this.#leases.step() || hasMoreMaintenance || hasRenewals || hasMoreReads || hasMoreLookups || hasMoreEvents;
  }

  expire(now: number): number {
    return Math.min(this.#ranges.expire(now), this.#maintenance.expire(now));
  }

  deadline(): number {
    if (this.#createDivergedError !== undefined) return this.#maintenance.deadline;
    return Math.min(this.#watches.deadline, this.#keepAlives.nextAt, this.#maintenance.deadline, this.#lookups.deadline);
  }

  get expireAt(): number {
    return Math.min(this.#ranges.pinned > 0 ? this.#ranges.expireAt : Number.POSITIVE_INFINITY, this.#maintenance.expireAt);
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const reader of this.#readers) reader.failAll(createError);
    this.#keepAlives.stop();
  }
}

/**
 * The key-value store as a node's replicated state. It owns the state machine and its memory,
 * serves local callers' watches, ranges and point reads, and publishes what their threads read from
 * shared memory. Of Raft it sees only the progress.
 */
import { assert } from "../../core/assert.ts";
import { SUSPENSION_MS } from "../../core/raft/options.ts";
import { readSnapshot } from "../../core/kv/snapshots/writing.ts";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { growth, withoutGrowth, type SpaceRefusal } from "../../core/kv/commands/no-space.ts";
import { growthCost, type GrowthCost } from "../../core/kv/commands/growth-cost.ts";
import { boundBytes } from "../../core/bytes.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { SharedTableGrowth, SharedTableHandle } from "../../core/kv/table/shared-reader.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { EngineError, toWire } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { Random } from "../../host/random.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../host/backoff.ts";
import {
  SHARED_ALONE,
  SHARED_APPLIED_INDEX,
  SHARED_COMMIT_INDEX,
  SHARED_LEASE_UNTIL,
  SHARED_OPEN,
  SHARED_WALL_OFFSET,
  type CallId,
  type FromNode,
  type ToNode,
} from "../context/boundary.ts";
import type { Call } from "../context/call-table.ts";
import { HeldHistory } from "./held-history.ts";
import { HistoryKeeper, type HistoryRules } from "./history-keeper.ts";
import { Keeper } from "./lease-keeper.ts";
import { LeaseReads } from "./lease-queries.ts";
import { MaintenanceCalls } from "./backups-and-hashes.ts";
import { MachineRestoring, type NodeMachine } from "../stored/node-machine.ts";
import { Ranges } from "./ranges.ts";
import type {
  ReplicatedState,
  ResultDelivery,
  StateBatch,
  StateHandlers,
  StateEntry,
  StateHost,
  SnapshotSource,
  StateRestoring,
} from "../context/replicated-state.ts";
import { BoundWarning } from "../../host/bound-warning.ts";
import { NodeWatches } from "./watches.ts";
import { AccountFollowers } from "./account-followers.ts";

/** How long a hash or a backup, whose own timeout is long, waits for a restarted node to catch up. */
const CATCH_UP_MS_MAX = 5_000;

const MAINTAIN_RECORDS = 1_000;
/** Results are sent complete until this many bytes are unread. Beyond that, the caller reads their long values itself. */
const PUSHED_VALUE_BYTES_MAX: number = 3 << 20;
/**
 * Budget for watch interval keys per allowed watch, with a total of at least WATCHED_BYTES_MIN.
 * Ordinary keys never reach it, but maximum-length keys would otherwise use many times a watch's
 * expected memory.
 */
const WATCHED_BYTES = 1_024;
const WATCHED_BYTES_MIN: number = 1 << 20;

export interface KvStateOptions {
  readonly machine: NodeMachine;
  readonly host: StateHost;
  readonly clock: Clock;
  readonly random: Random;
  readonly watchersMax: number;
  /** Maximum size of one entry's results. */
  readonly answerBytesMax: number;
  readonly history: HistoryRules;
  /** See NodeOptions for both. */
  readonly turnRecordsMax?: number | undefined;
  readonly watchPartEvents?: number | undefined;
}

export class KvState implements ReplicatedState {
  readonly handlers: StateHandlers;
  readonly #host: StateHost;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #watchers: BoundWarning;
  readonly #answerBytesMax: number;
  #machine: NodeMachine;
  readonly #watching: NodeWatches;
  readonly #ranges: Ranges;
  readonly #leases: LeaseReads;
  readonly #keeper: Keeper;
  readonly #accounts: AccountFollowers;
  readonly #maintenance: MaintenanceCalls;
  readonly #held: HeldHistory;
  readonly #history: HistoryKeeper;
  /** Whether onCaughtUp() has been called. */
  #caughtUp = false;
  #earlyWatches: (ToNode & { readonly kind: "watch" })[] = [];
  /** Total size of their intervals. */
  #earlyBytes = 0;
  /** How many bytes of omitted values are added to the results of the current entry. */
  #valueBytesMax = 0;
  #wallOffset = Number.NaN;
  /** Creates the error for reads of diverged data. Undefined while the data is trusted. */
  #refusal: ((mayHaveApplied: boolean) => EngineError) | undefined;
  /** The table whose growth is reported to callers' threads. */
  #growing: NodeMachine["table"] | undefined;

  constructor(options: KvStateOptions) {
    const { machine, host, clock, random, watchersMax, answerBytesMax, history, turnRecordsMax, watchPartEvents } = options;
    this.#machine = machine;
    this.#answerBytesMax = answerBytesMax;
    this.#history = new HistoryKeeper(history, machine.kv);
    this.#host = host;
    this.#clock = clock;
    this.#random = random;
    this.#watchers = new BoundWarning(watchersMax);
    this.#watching = new NodeWatches(machine.kv, (message) => host.post(message), watchPartEvents);
    this.#ranges = new Ranges(machine.kv, (message) => host.post(message), { answerBytesMax, turnRecordsMax });
    const post = (message: FromNode): void => host.post(message);
    this.#leases = new LeaseReads({
      machine: machine.kv,
      now: () => clock.now(),
      clockMs: () => host.leaseClock(),
      post,
      answerBytesMax,
      unread: this.#ranges.unread,
    });
    this.#keeper = new Keeper({ clock, write: (write) => host.write(write), post });
    this.#accounts = new AccountFollowers(host, machine);
    this.#maintenance = new MaintenanceCalls({
      machine: machine.kv,
      now: () => clock.now(),
      post,
      featureLevel: () => host.featureLevel(),
    });
    this.#held = new HeldHistory([this.#maintenance, this.#ranges]);
    this.handlers = this.#createHandlers();
  }

  #createHandlers(): StateHandlers {
    const isRefused = ({ call }: { readonly call: CallId }): boolean => {
      if (this.#refusal !== undefined) this.#host.post({ kind: "failed", call, error: toWire(this.#refusal(false)) });
      return this.#refusal !== undefined;
    };
    const addRead = (call: Call<"read"> | Call<"range"> | Call<"readTxn">, now: number): void => {
      if (!isRefused(call)) this.#host.read(call, now, () => this.#ranges.add(call, now));
    };
    const addLeaseQuery = (call: Call<"lease"> | Call<"leases">, now: number): void => {
      if (!isRefused(call)) this.#host.read(call, now, () => this.#leases.add(call, now));
    };
    // A diverged member cannot catch up, and operators need its hash.
    const whenCaughtUp = ({ call, timeoutMs }: Call<"hash"> | Call<"backup">, now: number, serve: () => void): void => {
      if (this.#caughtUp || this.#refusal !== undefined) return serve();
      this.#host.read(
        { call, timeoutMs: Math.min(timeoutMs, CATCH_UP_MS_MAX), consistency: "linearizable", minRevision: 0 },
        now,
        serve,
      );
    };
    return {
      read: addRead,
      range: addRead,
      readTxn: addRead,
      taken: ({ reader, bytes }) => this.#ranges.unread.taken(reader, bytes),
      lease: addLeaseQuery,
      leases: addLeaseQuery,
      followAccounts: ({ call }) => this.#accounts.follow(call),
      accounts: (call, now) => {
        const read = { ...call, consistency: "linearizable", minRevision: 0 } as const;
        if (!isRefused(call)) this.#host.read(read, now, () => this.#accounts.list(call));
      },
      authors: ({ call, revisions }) =>
        this.#host.post({ kind: "authors", call, authors: revisions.map((revision) => this.kv.authorOf(revision)) }),
      hash: (call, now) => whenCaughtUp(call, now, () => this.#maintenance.onHash(call, now)),
      backup: (call, now) => {
        if (!isRefused(call)) whenCaughtUp(call, now, () => this.#maintenance.onBackup(call, now));
      },
      keep: (call) => {
        if (this.#refusal === undefined) this.#keeper.keep(call);
        else this.#host.post({ kind: "lost", call: call.call });
      },
      watch: (call, now) => this.#watch(call, now),
      watchCredit: ({ watches, bytes }) => this.#watching.credit(watches, bytes),
      watchProgress: ({ watch }) => this.#watching.requestProgress(watch),
    };
  }

  /** The current state machine. */
  get kv(): KvMachine {
    return this.#machine.kv;
  }
  /** Always true, because a new state is restored alongside the current one. */
  get isReady(): boolean {
    return true;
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

  begin(entry: StateEntry, call: CallId | undefined, delivery?: ResultDelivery): void {
    const { kv } = this.#machine;
    const { unread } = this.#ranges;
    // Every command that is not wide still has space for its result. A wide one has waited for its turn.
    const isShort = call !== undefined && delivery?.isWide !== true && unread.isFarBehind(call);
    const isPulled = call === undefined || delivery?.isRelayed === true;
    this.#valueBytesMax = isPulled ? 0 : PUSHED_VALUE_BYTES_MAX - (this.#answerBytesMax - unread.roomFor(call));
    kv.boundResults(isShort ? 0 : this.#answerBytesMax);
    kv.begin(entry, call !== undefined);
  }

  step(recordsMax: number): boolean {
    return this.#machine.kv.step(recordsMax);
  }

  results(): Uint8Array<ArrayBuffer> {
    return this.#machine.kv.results(this.#valueBytesMax);
  }

  onAnswered(call: CallId, bytes: number): void {
    this.#ranges.unread.sent(call, bytes);
    const pin = this.#machine.kv.pinOmittedValues();
    if (pin !== undefined) this.#ranges.keepValues(call, pin, this.#clock.now());
  }

  isBehind(call: CallId): boolean {
    return this.#ranges.unread.isFarBehind(call);
  }

  nextDue(): number | undefined {
    return this.#machine.kv.nextDue();
  }

  maintain(): boolean {
    return this.#machine.kv.maintain(MAINTAIN_RECORDS);
  }
  get usedBytes(): number {
    return this.#machine.kv.usedBytes;
  }

  get historyBytes(): number {
    return this.#machine.kv.historyBytes;
  }

  get watches(): number {
    return this.#watching.count;
  }

  get keys(): number {
    return this.#machine.table.keys;
  }

  growth(record: Uint8Array, commands: number): "none" | "some" | "all" {
    return growth(record, commands);
  }

  growthCost(record: Uint8Array, commands: number): GrowthCost {
    return growthCost(record, commands, this.#machine.kv);
  }

  withoutGrowth(record: Uint8Array, commands: number, refusal: SpaceRefusal): Uint8Array {
    return withoutGrowth(record, commands, refusal);
  }

  upkeep(clockMs: number): StateBatch | undefined {
    return this.#history.upkeep(this.#machine.kv, clockMs);
  }

  get upkeepAt(): number {
    return this.#history.dueAt(this.#machine.kv);
  }

  compaction(bytes: number): StateBatch | undefined {
    const { kv } = this.#machine;
    // A manual compaction up to the current revision leaves no history to preserve.
    if (this.#history.keepsAll && kv.readableFrom < kv.revision) return undefined;
    const revision = kv.revisionFreeing(bytes);
    if (revision === 0) return undefined;
    const freed = kv.bytesFreedBy(revision);
    const batch = new CommandBatch(64);
    batch.freeHistory(revision);
    return { record: batch.finish(), commands: 1, bytes: freed };
  }
  snapshot(): SnapshotSource {
    return readSnapshot(this.#machine.kv);
  }

  beginRestoring(): StateRestoring {
    return new MachineRestoring(this.#random);
  }

  /** Replaces the entire state. */
  replace(restored: StateRestoring): void {
    assert(restored instanceof MachineRestoring, "key-value data is replaced by key-value data");
    const { machine } = restored;
    this.#refusal = undefined;
    this.#machine.table.setShared(SHARED_OPEN, 0);
    this.#machine = machine;
    this.#ranges.replace(machine.kv);
    this.#leases.replace(machine.kv);
    this.#maintenance.replace(machine.kv);
    this.#watching.replace(machine.kv);
    this.#history.reset(machine.kv);
    this.#accounts.replace(machine);
    this.#host.post({ kind: "shared", shared: machine.table.share() });
    this.#shareGrowth();
  }

  trust(isRight: boolean, make: (mayHaveApplied: boolean) => EngineError): void {
    this.#refusal = isRight ? undefined : make;
    if (isRight) return;
    this.#ranges.failAll(make);
    this.#leases.failAll(make);
    this.#maintenance.failAll(make);
    this.#keeper.loseAll();
  }

  shared(): SharedTableHandle {
    const handle = this.#machine.table.share();
    this.#shareGrowth();
    return handle;
  }

  #shareGrowth(): void {
    const { table } = this.#machine;
    if (this.#growing === table) return;
    this.#growing = table;
    table.onSharedGrowth((growth: SharedTableGrowth) => {
      if (this.#machine.table === table) this.#host.post({ kind: "sharedGrowth", growth });
    });
  }

  onRaftMoved(raft: Raft): void {
    const { table } = this.#machine;
    // Must precede any send. A response on another member may depend on the new commit index, and a
    // local lease read must not lag behind it.
    table.setShared(SHARED_COMMIT_INDEX, raft.commitIndex);
    if (raft.leaseUntil() === 0) table.setShared(SHARED_LEASE_UNTIL, 0);
    if (!raft.isAlone) table.setShared(SHARED_ALONE, 0);
  }

  onApplied(): void {
    this.#machine.table.setShared(SHARED_APPLIED_INDEX, this.#machine.kv.appliedIndex);
    this.#history.note(this.#machine.kv);
  }

  publish(raft: Raft | undefined): void {
    const { table, kv } = this.#machine;
    if (raft === undefined || this.#refusal !== undefined) {
      table.setShared(SHARED_LEASE_UNTIL, 0);
      table.setShared(SHARED_OPEN, 0);
      return;
    }
    table.setShared(SHARED_COMMIT_INDEX, raft.commitIndex);
    table.setShared(SHARED_APPLIED_INDEX, kv.appliedIndex);
    // Readers load the clock offset before the lease, so store the lease first. A reader that sees
    // the offset from after a suspend then also sees that the earlier lease is gone.
    table.setShared(SHARED_LEASE_UNTIL, raft.leaseUntil());
    const offset = this.#clock.wallNow() - this.#clock.now();
    // Keep the old value while the clocks agree, as Raft's own check does. Otherwise a series of
    // short suspends would go unnoticed.
    if (!(Math.abs(offset - this.#wallOffset) <= SUSPENSION_MS)) this.#wallOffset = offset;
    table.setShared(SHARED_WALL_OFFSET, this.#wallOffset);
    table.setShared(SHARED_ALONE, raft.isAlone ? 1 : 0);
    table.setShared(SHARED_OPEN, this.#caughtUp ? 1 : 0);
  }
  /**
   * A new watch must not report the entries that a reopened node has yet to apply, so it waits
   * until the node first catches up. Later writes and reads from local callers queue behind it.
   */
  get holdsCalls(): boolean {
    return this.#earlyWatches.length > 0;
  }

  onCaughtUp(now: number): boolean {
    assert(!this.#caughtUp, "a node catches up for the first time only once");
    this.#caughtUp = true;
    this.#accounts.onCaughtUp();
    const early = this.#earlyWatches;
    this.#earlyWatches = [];
    this.#earlyBytes = 0;
    for (const watch of early) this.#watching.add(watch, now);
    return early.length > 0;
  }

  #watch(call: ToNode & { readonly kind: "watch" }, now: number): void {
    const { max } = this.#watchers;
    const count = this.#watching.count + this.#earlyWatches.length;
    if (this.#watchers.isDue(count + 1)) this.#host.log("warn", "approaching the watch limit", { count: count + 1, max });
    if (count >= max)
      return this.#refuseWatch(call.call, `too many watches on this node (limit ${max})`, { limit: "watchersMax", max });
    const bytes = boundBytes(call.interval);
    const bytesMax = Math.max(WATCHED_BYTES_MIN, max * WATCHED_BYTES);
    if (this.#watching.keyBytes + this.#earlyBytes + bytes > bytesMax) {
      const message = `the keys of this node's watches would exceed ${bytesMax} bytes`;
      return this.#refuseWatch(call.call, message, { limit: "watchedBytes", max: bytesMax });
    }
    if (this.#caughtUp) return this.#watching.add(call, now);
    this.#earlyWatches.push(call);
    this.#earlyBytes += bytes;
  }

  #refuseWatch(call: CallId, message: string, bound: { readonly limit: string; readonly max: number }): void {
    const error = new EngineError("OVERLOADED", message, { ...bound, retryAfterMs: RETRY_AFTER_RESOURCE_MS });
    this.#host.post({ kind: "failed", call, error: toWire(error) });
  }

  cancel(call: CallId): void {
    if (this.#earlyWatches.length > 0) {
      this.#earlyWatches = this.#earlyWatches.filter((watch) => watch.call !== call);
      this.#earlyBytes = this.#earlyWatches.reduce((bytes, { interval }) => bytes + boundBytes(interval), 0);
    }
    this.#watching.remove(call);
    this.#keeper.release(call);
    this.#accounts.cancel(call);
    this.#ranges.cancel(call);
    this.#leases.cancel(call);
    this.#maintenance.cancel(call);
  }

  pump(now: number): boolean {
    // Watches wait until the data is repaired. Operators can still request a hash.
    if (this.#refusal !== undefined) return this.#maintenance.step(now);
    const behind = this.#watching.pump(now);
    const isRead = this.#ranges.step(() => this.#clock.now());
    const isKept = this.#keeper.pump(now);
    const isMaintained = this.#maintenance.step(now);
    if (this.#maintenance.backups > 0 || this.#ranges.pinned > 0) this.#held.poll(this.#machine.kv, now);
    return this.#leases.step() || isMaintained || isKept || isRead || behind;
  }

  expire(now: number): number {
    return Math.min(this.#ranges.expire(now), this.#maintenance.expire(now));
  }

  deadline(): number {
    if (this.#refusal !== undefined) return this.#maintenance.deadline;
    return Math.min(this.#watching.deadline, this.#keeper.nextAt, this.#maintenance.deadline);
  }

  get expireAt(): number {
    return Math.min(this.#ranges.pinned > 0 ? this.#ranges.expireAt : Number.POSITIVE_INFINITY, this.#maintenance.expireAt);
  }

  failAll(make: (mayHaveApplied: boolean) => EngineError): void {
    this.#ranges.failAll(make);
    this.#leases.failAll(make);
    this.#maintenance.failAll(make);
    this.#keeper.stop();
  }

  close(): Promise<void> {
    return Promise.resolve();
  }
}

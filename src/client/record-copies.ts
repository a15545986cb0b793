/**
 * The copies of leased records that a client keeps if it cannot read its node's memory. It serves them only under a lease from
 * its member (node/data/client-leases.ts), and asks for one only when it reads a copy.
 */
import { readHeader } from "../core/kv/unversioned/record-format.ts";
import { randomId, type Random } from "../host/random.ts";
import { withUnrefTimers, type Clock } from "../host/time/clock.ts";
import * as leased from "../protocol/leased-lookup.ts";
import type { Calls } from "./calls/calls.ts";
import type { LeasedRecord } from "./data/reads.ts";
import type { SenderContext } from "./calls/client-context.ts";
import type { CallOptions } from "./kv.ts";

/** The limit on all copies of one client, and on the caches and session stores of which it keeps any. */
export const COPIES_BYTES_MAX: number = 8 << 20;
const PREFIXES_MAX = 64;
/** A copy counts this many times what its member spends on it. That covers its objects, and stays below the member's limit. */
const NAME_COST_FACTOR = 1 + COPIES_BYTES_MAX / leased.HOLDER_BYTES_MAX;
/** A read renews the lease once this share of it has passed. */
const RENEWAL_SHARE = 0.8;
const POLL_WAIT_MS = 10_000;
/** The timeout of lookups for which no caller waits. */
const BACKGROUND_TIMEOUT_MS = 2_000;
/** The part of a lookup's size that is left for released names, and again for overwritten ones. The longest name fits. */
export const EXTRA_NAMES_BYTES_MAX = 6_400;
/** The limit on the overwritten copies that a lookup fetches again, so that they hardly delay the read that it is for. */
const REFETCH_BYTES_MAX = 64 << 10;
/** While its member is crowded, a client checks this many copies per lease for whether they are still read. */
const COLD_SCAN_COPIES = 256;
/**
 * A client whose event loop was blocked asks for no lease for `minMs`. If that has happened before within `memoryMs`, it asks for
 * none for `factor` times as long as it was blocked, up to `maxMs`.
 */
const PROBATION = { minMs: 5_000, factor: 20, maxMs: 60_000, memoryMs: 600_000 };
/** A loop of reads that never wait would keep invalidations from being received. So every so many wait for one tick. */
const READS_PER_TICK = 256;

interface HolderLookupOptions extends CallOptions {
  readonly consistency: "linearizable" | "lease" | "eventual";
  readonly waitMs?: number;
}

/** What the copies use of the InternalCalls that own them. */
interface HolderCalls {
  readonly context: SenderContext;
  endOfTick(): Promise<void>;
  lookUpLeased(prefix: Uint8Array, query: leased.LeasedLookup, options: HolderLookupOptions): Promise<leased.LeasedResult>;
}

interface Copy {
  readonly name: string;
  readonly holder: CopyHolder;
  readonly value: Uint8Array | undefined;
  readonly sequence: number;
  /** On the cluster's clock. */
  readonly deadline: number;
  readonly bytes: number;
  isUsed: boolean;
}

/** One per client. */
export class RecordCopies {
  readonly calls: HolderCalls;
  readonly clock: Clock;
  readonly closed: AbortSignal;
  bytes = 0;
  readonly #sender: Calls;
  readonly #random: Random;
  readonly #holders = new Map<string, CopyHolder>();
  /** Oldest first. */
  readonly #copies = new Set<Copy>();
  readonly #releasing = new Set<CopyHolder>();
  #reads = 0;
  #tick: Promise<void> | undefined;
  #scannedAt = Number.NEGATIVE_INFINITY;
  #isProbing = false;
  #blockedAt = Number.NEGATIVE_INFINITY;
  #probationUntil = Number.NEGATIVE_INFINITY;

  constructor(calls: HolderCalls, sender: Calls, random: Random) {
    const closing = new AbortController();
    this.calls = calls;
    this.clock = withUnrefTimers(calls.context.clock);
    this.closed = closing.signal;
    this.#sender = sender;
    this.#random = random;
    calls.context.onClosing = () => closing.abort();
    sender.collectBatches = () => {
      for (const holder of this.#releasing) {
        this.#releasing.delete(holder);
        holder.sendReleases();
      }
    };
  }

  find(id: string): CopyHolder | undefined {
    return this.#holders.get(id);
  }

  /** Returns undefined if there are too many. */
  open(id: string, prefix: Uint8Array, table: leased.RecordTableName): CopyHolder | undefined {
    if (!this.#holders.has(id) && this.#holders.size < PREFIXES_MAX) {
      const holder = new CopyHolder(this, randomId(this.#random), prefix, table);
      this.#holders.set(id, holder);
      this.#closeWhenIdle(id, holder);
    }
    return this.#holders.get(id);
  }

  #closeWhenIdle(id: string, holder: CopyHolder): void {
    const delayMs = holder.usedAt + leased.HOLDER_IDLE_MS - this.clock.now();
    if (delayMs > 0) return void this.clock.setTimer(Math.ceil(delayMs), () => this.#closeWhenIdle(id, holder));
    this.#holders.delete(id);
    holder.reset();
  }

  /** Evicts by the CLOCK algorithm, in which a read costs only a flag. */
  add(copy: Copy): void {
    this.#copies.add(copy);
    this.bytes += copy.bytes;
    if (this.bytes <= COPIES_BYTES_MAX) return;
    for (const oldest of this.#copies) {
      // With some slack, releases share a lookup.
      if (this.bytes <= COPIES_BYTES_MAX - COPIES_BYTES_MAX / 64) return;
      this.#releaseUnlessUsed(oldest);
    }
  }

  releaseCold(now: number): void {
    if (now < this.#scannedAt + leased.CLIENT_LEASE_MS) return;
    this.#scannedAt = now;
    let left = Math.min(COLD_SCAN_COPIES, this.#copies.size);
    for (const oldest of this.#copies) {
      if (left-- === 0) return;
      this.#releaseUnlessUsed(oldest);
    }
  }

  #releaseUnlessUsed(copy: Copy): void {
    if (!copy.isUsed) copy.holder.release(copy.name);
    else if (this.#copies.delete(copy)) this.#copies.add(copy);
    copy.isUsed = false;
  }

  delete(copy: Copy): void {
    if (this.#copies.delete(copy)) this.bytes -= copy.bytes;
  }

  /** The releases leave together with the writes of this tick. */
  releaseSoon(holder: CopyHolder): void {
    this.#releasing.add(holder);
    this.#sender.flushSoon();
  }

  /** Returns a promise if the next read must let the event loop run first. */
  pace(calls: HolderCalls): Promise<void> | undefined {
    if (++this.#reads < READS_PER_TICK) return undefined;
    return (this.#tick ??= calls.endOfTick().then(() => {
      this.#reads = 0;
      this.#tick = undefined;
    }));
  }

  /**
   * Returns false for a while after the event loop has been blocked soon after a lookup. A worker that reads and then computes
   * thus keeps going without a lease, instead of delaying a write each time that its member trusts it again.
   */
  checkResponsive(now: number): boolean {
    if (!this.#isProbing)
      this.clock.setTimer(leased.CLIENT_LEASE_MS, () => {
        const firedAt = this.clock.now();
        const lateMs = firedAt - now - leased.CLIENT_LEASE_MS;
        this.#isProbing = false;
        if (lateMs > leased.CLIENT_LEASE_MS) this.#onBlocked(lateMs, firedAt);
      });
    this.#isProbing = true;
    return now >= this.#probationUntil;
  }

  #onBlocked(blockedMs: number, now: number): void {
    const { minMs, factor, maxMs, memoryMs } = PROBATION;
    const probationMs = now - blockedMs < this.#blockedAt + memoryMs ? Math.min(maxMs, factor * blockedMs) : minMs;
    this.#blockedAt = now;
    this.#probationUntil = Math.max(this.#probationUntil, now + probationMs);
  }
}

/** The copies under one prefix, and their lease. */
export class CopyHolder {
  usedAt: number;
  readonly #all: RecordCopies;
  readonly #id: string;
  readonly #prefix: Uint8Array;
  readonly #table: leased.RecordTableName;
  readonly #copies = new Map<string, Copy>();
  /** The names that the member has yet to be notified of. None has a copy. */
  readonly #released = new Set<string>();
  /** The names whose copies this client has overwritten. They join its next read or renewal. */
  readonly #overwritten = new Set<string>();
  #overwrittenBytes = 0;
  /** For each name that is being read, the one lookup whose result may become its copy. */
  readonly #fetches = new Map<string, leased.LeasedLookup>();
  #epoch = 0;
  #version = 0;
  /** Counts the resets, so that a late result cannot bring an earlier epoch back. */
  #generation = 0;
  #until = Number.NEGATIVE_INFINITY;
  #wallUntil = Number.NEGATIVE_INFINITY;
  #renewAt = Number.POSITIVE_INFINITY;
  /** The member may count on a lease until then, even on one that arrived too late to be used. */
  #pollsUntil = Number.NEGATIVE_INFINITY;
  #isPolling = false;
  #wantsLease = false;
  #settledSequence = 0;
  /** The limits on the cluster's clock minus this client's. */
  #minOffsetMs = 0;
  #maxOffsetMs = 0;

  constructor(all: RecordCopies, id: string, prefix: Uint8Array, table: leased.RecordTableName) {
    this.#all = all;
    this.#id = id;
    this.#prefix = prefix;
    this.#table = table;
    this.usedAt = all.clock.now();
  }

  get epoch(): number {
    return this.#epoch;
  }

  /** Returns undefined if the read must go to the member. */
  read(name: string): LeasedRecord | undefined {
    const copy = this.#copies.get(name);
    const { clock, isClosed } = this.#all.calls.context;
    if (copy === undefined || isClosed) return undefined;
    this.#wantsLease = true;
    copy.isUsed = true;
    const now = clock.now();
    // The monotonic clock stops while the machine is suspended.
    if (now >= this.#until || clock.wallNow() >= this.#wallUntil) return undefined;
    if (now + this.#maxOffsetMs >= copy.deadline) return undefined;
    if (now >= this.#renewAt) {
      this.#renewAt = Number.POSITIVE_INFINITY;
      this.#lookUpInBackground("lease");
    }
    return { value: copy.value, clusterMs: now + this.#minOffsetMs, isSettled: copy.sequence <= this.#settledSequence };
  }

  /** Drops a copy that this client is overwriting or evicting, so that no write has to wait for it. */
  release(name: string): void {
    if (this.#drop(name) === undefined) return;
    this.#released.add(name);
    // Without a lease, no write waits, so the release can join a later lookup.
    if (this.#all.clock.now() < this.#pollsUntil || this.#released.size >= leased.LEASED_NAMES_MAX) this.#all.releaseSoon(this);
  }

  /** Takes the place of the invalidation for a write of this client. A lookup in flight may have read the old value. */
  onOverwritten(name: string): void {
    this.#fetches.delete(name);
    const copy = this.#drop(name);
    if (copy === undefined || this.#overwrittenBytes + copy.bytes > REFETCH_BYTES_MAX) return;
    this.#overwritten.add(name);
    this.#overwrittenBytes += copy.bytes;
  }

  sendReleases(): void {
    while (this.#released.size > 0) this.#lookUpInBackground("eventual");
  }

  #lookUpInBackground(consistency: "lease" | "eventual"): void {
    const options = { consistency, timeoutMs: BACKGROUND_TIMEOUT_MS };
    this.lookUp([], options).catch(() => {}); // Nothing depends on it. The lease ends, and the next read reports the error.
  }

  /** A read passes its own `calls`, because a test cluster advances its time only while such a call is awaited. */
  async lookUp(
    names: readonly string[],
    options: HolderLookupOptions,
    calls: HolderCalls = this.#all.calls,
  ): Promise<leased.LeasedResult> {
    const { clock } = this.#all;
    const generation = this.#generation;
    const sentAt = clock.now();
    const sentWallAt = clock.wallNow();
    const wantsLease = options.consistency === "lease" && this.#all.checkResponsive(sentAt) && this.#wantsLease;
    if (wantsLease) this.#wantsLease = false;
    this.usedAt = sentAt;
    const released = takeNames(this.#released, leased.LEASED_NAMES_MAX);
    const query: leased.LeasedLookup = {
      kind: "leased",
      table: this.#table,
      names: options.consistency === "lease" ? this.#withOverwritten(names) : names,
      holder: { id: this.#id, epoch: this.#epoch, version: this.#version, wantsLease, released },
    };
    for (const name of query.names) if (!this.#fetches.has(name)) this.#fetches.set(name, query);
    try {
      const result = await calls.lookUpLeased(this.#prefix, query, options);
      if (result.epoch !== this.#epoch && generation === this.#generation) {
        this.reset();
        this.#epoch = result.epoch;
      }
      if (result.epoch === this.#epoch && result.version > this.#version) this.#accept(query, result, sentAt, sentWallAt);
      if (result.leaseMs > 0) {
        this.#pollsUntil = clock.now() + 2 * leased.CLIENT_LEASE_MS;
        if (!this.#isPolling) void this.#poll();
      }
      return result;
    } finally {
      for (const name of query.names) if (this.#fetches.get(name) === query) this.#fetches.delete(name);
    }
  }

  #withOverwritten(names: readonly string[]): readonly string[] {
    if (this.#overwritten.size === 0) return names;
    for (const name of names) this.#overwritten.delete(name);
    const extra = takeNames(this.#overwritten, leased.LEASED_NAMES_MAX - names.length);
    this.#overwritten.clear();
    this.#overwrittenBytes = 0;
    return [...names, ...extra];
  }

  #accept(query: leased.LeasedLookup, result: leased.LeasedResult, sentAt: number, sentWallAt: number): void {
    const { leaseMs, clusterMs } = result;
    if (result.resetVersion > this.#version) this.#dropAll();
    for (const { name, version } of result.invalidations) if (version > this.#version) this.#drop(name);
    this.#version = result.version;
    this.#settledSequence = result.settledSequence;
    if (result.isCrowded) this.#all.releaseCold(sentAt);
    for (const record of result.records) if (record.isTracked && this.#fetches.get(record.name) === query) this.#keep(record);
    if (leaseMs === 0) return;
    this.#until = sentAt + leaseMs;
    this.#wallUntil = sentWallAt + leaseMs;
    this.#renewAt = sentAt + RENEWAL_SHARE * leaseMs;
    this.#minOffsetMs = clusterMs - this.#all.clock.now();
    // The cluster's clock is rounded down.
    this.#maxOffsetMs = clusterMs + 1 - sentAt;
  }

  #keep({ name, sequence, value: view }: leased.FoundRecord): void {
    // A view would keep the whole result in memory.
    const value = view && new Uint8Array(view);
    const deadline = value === undefined ? Number.POSITIVE_INFINITY : readHeader(new DataView(value.buffer), 0).rank;
    const bytes = NAME_COST_FACTOR * (leased.TRACKED_NAME_BYTES + name.length) + (value?.length ?? 0);
    const copy = { name, holder: this, value, sequence, deadline, bytes, isUsed: this.#drop(name) !== undefined };
    this.#released.delete(name);
    this.#copies.set(name, copy);
    this.#all.add(copy);
  }

  /** Each poll acknowledges the result of the last. */
  async #poll(): Promise<void> {
    const { clock, closed: signal } = this.#all;
    this.#isPolling = true;
    try {
      for (let isOwed = false; isOwed || clock.now() < this.#pollsUntil;) {
        const acknowledged = this.#version;
        const result = await this.lookUp([], {
          consistency: "eventual",
          waitMs: POLL_WAIT_MS,
          timeoutMs: BACKGROUND_TIMEOUT_MS,
          signal,
        });
        if (result.epoch === 0) break;
        isOwed = result.invalidations.length > 0 || result.resetVersion > acknowledged;
      }
    } catch {
      // The permission may have been revoked. The next read reports the error.
      this.#until = Number.NEGATIVE_INFINITY;
    }
    this.#isPolling = false;
  }

  reset(): void {
    this.#dropAll();
    this.#released.clear();
    this.#generation++;
    this.#epoch = 0;
    this.#version = 0;
    this.#until = Number.NEGATIVE_INFINITY;
  }

  #dropAll(): void {
    for (const name of this.#copies.keys()) this.#drop(name);
  }

  #drop(name: string): Copy | undefined {
    const copy = this.#copies.get(name);
    if (this.#copies.delete(name)) this.#all.delete(copy!);
    return copy;
  }
}

/** Removes and returns as many names as fit a lookup. */
function takeNames(names: Set<string>, maxCount: number): string[] {
  const taken = [];
  let bytes = 0;
  for (const name of names) {
    // In JSON, a byte takes at most six.
    bytes += 6 * name.length + 3;
    if (bytes > EXTRA_NAMES_BYTES_MAX || taken.length === maxCount) break;
    taken.push(name);
    names.delete(name);
  }
  return taken;
}

/**
 * Keeps the last hour of a member's activity. It has no timer: an interval is closed by the first event after its end, and
 * the intervals in which the node slept are filled in then.
 */
import type { Clock } from "../../host/time/clock.ts";
import type { EncodedMemberReport, EncodedMemberSample, ThreadDelay } from "../../protocol/diagnostics-messages.ts";
import type { ReplicatedState } from "../context/replicated-state.ts";
import { SAMPLE_INTERVAL_MS } from "../limits.ts";

/** One hour of samples. */
export const SAMPLES_MAX = 720;
/** Samples over which a thread's longest delay is reported: one minute, so that no scrape interval misses a blockage. */
const THREAD_DELAY_SAMPLES = 12;
/** Number of minutes for which WAL sync latencies are reported. */
const RECENT_SYNC_MINUTES = 5;
export const DISK_THREAD = "disk";

export class Sampler {
  reads = 0;
  readonly writes: Percentiles = new Percentiles();
  readonly syncs: Percentiles = new Percentiles();
  readonly #clock: Clock;
  readonly #state: Pick<ReplicatedState, "keys" | "usedBytes">;
  #samples: EncodedMemberSample[] = [];
  /** The longest delay per thread, in the current interval and in the ones before it, newest first. */
  readonly #delays: Map<string, number>[] = [new Map()];
  /** Keyed by minute since the Unix epoch. */
  readonly #syncsByMinute = new Map<number, Percentiles>();
  /** The end of the current interval, on the wall clock and on the monotonic clock. */
  #endsAtMs: number;
  #endsAt = 0;

  constructor(clock: Clock, state: Pick<ReplicatedState, "keys" | "usedBytes">) {
    this.#clock = clock;
    this.#state = state;
    this.#endsAtMs = nextBoundary(clock.wallNow());
  }

  /** Closes the intervals that have ended. Call it before recording anything. */
  advance(now: number): void {
    if (now < this.#endsAt) return;
    const wallNow = this.#clock.wallNow();
    const endsAtMs = nextBoundary(wallNow);
    // The wall clock was set back.
    if (endsAtMs < this.#endsAtMs) this.#samples = this.#samples.filter(({ recordedAtMs }) => recordedAtMs < endsAtMs);
    for (
      let recordedAtMs = Math.max(this.#endsAtMs, endsAtMs - SAMPLES_MAX * SAMPLE_INTERVAL_MS);
      recordedAtMs < endsAtMs;
      recordedAtMs += SAMPLE_INTERVAL_MS
    )
      this.#close(recordedAtMs);
    if (this.#samples.length > SAMPLES_MAX) this.#samples.splice(0, this.#samples.length - SAMPLES_MAX);
    this.#endsAtMs = endsAtMs;
    this.#endsAt = now + endsAtMs - wallNow;
  }

  onDelay(thread: string, delayMs: number): void {
    const delays = this.#delays[0]!;
    if (delayMs > (delays.get(thread) ?? -1)) delays.set(thread, delayMs);
  }

  since(sinceMs: number): readonly EncodedMemberSample[] {
    return this.#samples.filter(({ recordedAtMs }) => recordedAtMs > sinceMs);
  }

  threads(): readonly ThreadDelay[] {
    return [...new Set(this.#delays.flatMap((delays) => [...delays.keys()]))].toSorted().map((thread) => ({
      thread,
      delayMs: roundMs(Math.max(...this.#delays.map((delays) => delays.get(thread) ?? 0))),
    }));
  }

  recentSyncs(): EncodedMemberReport["recentSyncs"] {
    const all = new Percentiles();
    for (const syncs of [this.syncs, ...this.#syncsByMinute.values()]) all.merge(syncs);
    return { count: all.count, p99Ms: all.quantile(0.99) };
  }

  #close(recordedAtMs: number): void {
    const { writes, syncs } = this;
    const delays = [...this.#delays[0]!].flatMap(([thread, delayMs]) => (thread === DISK_THREAD ? [] : delayMs));
    this.#samples.push({
      recordedAtMs,
      intervalMs: SAMPLE_INTERVAL_MS,
      writes: writes.count,
      reads: this.reads,
      p50Ms: writes.quantile(0.5),
      p99Ms: writes.quantile(0.99),
      syncP99Ms: syncs.quantile(0.99),
      eventLoopDelayMs: roundMs(Math.max(0, ...delays)),
      dataBytes: this.#state.usedBytes,
      keys: this.#state.keys,
    });
    const minute = Math.floor(recordedAtMs / 60_000);
    for (const other of this.#syncsByMinute.keys())
      if (other <= minute - RECENT_SYNC_MINUTES || other > minute) this.#syncsByMinute.delete(other);
    if (syncs.count > 0) {
      if (!this.#syncsByMinute.has(minute)) this.#syncsByMinute.set(minute, new Percentiles());
      this.#syncsByMinute.get(minute)!.merge(syncs);
    }
    this.reads = 0;
    writes.clear();
    syncs.clear();
    if (this.#delays.unshift(new Map()) > THREAD_DELAY_SAMPLES + 1) this.#delays.pop();
  }
}

function nextBoundary(wallMs: number): number {
  return (Math.floor(wallMs / SAMPLE_INTERVAL_MS) + 1) * SAMPLE_INTERVAL_MS;
}

/** Rounds to a tenth of a millisecond. */
export function roundMs(ms: number): number {
  return Math.round(ms * 10) / 10;
}

/** A histogram with eight buckets per doubling, from 8 µs to over two minutes. The metrics' buckets are too coarse for charts. */
const BUCKETS_PER_DOUBLING = 8;
const LOWEST_POWER = -7;
const BUCKETS = 24 * BUCKETS_PER_DOUBLING;

class Percentiles {
  count = 0;
  readonly #buckets = new Float64Array(BUCKETS);

  add(ms: number, count: number): void {
    const bucket = ms > 0 ? Math.floor((Math.log2(ms) - LOWEST_POWER) * BUCKETS_PER_DOUBLING) : 0;
    this.#buckets[Math.max(0, Math.min(BUCKETS - 1, bucket))]! += count;
    this.count += count;
  }

  merge(other: Percentiles): void {
    other.#buckets.forEach((count, bucket) => (this.#buckets[bucket]! += count));
    this.count += other.count;
  }

  /** Returns the middle of the bucket that holds the quantile, or undefined if the histogram is empty. */
  quantile(fraction: number): number | undefined {
    if (this.count === 0) return undefined;
    let remaining = this.count * fraction;
    const bucket = this.#buckets.findIndex((count) => {
      remaining -= count;
      return remaining <= 0;
    });
    return Number((2 ** (LOWEST_POWER + (bucket + 0.5) / BUCKETS_PER_DOUBLING)).toPrecision(3));
  }

  clear(): void {
    if (this.count > 0) this.#buckets.fill(0);
    this.count = 0;
  }
}

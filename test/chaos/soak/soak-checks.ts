/** The soak's checkers. Each returns a description of every violation. */
import { BullmqHistory, checkCacheReads } from "./library-checks.ts";
import {
  CALL_KINDS,
  CONTENDED_LIMIT,
  isCounted,
  type CacheAccess,
  type CallKind,
  type Hold,
  type SoakEvent,
} from "./replica-load.ts";
import { checkTallies, type Tally } from "./tally-machine.ts";

/** One interval of the soak. The figures of replicas are their peaks, in MiB. */
export interface Sample {
  readonly minute: number;
  readonly memory: readonly number[];
  readonly disk: readonly number[];
  /** The runs of earlier releases lack some kinds. */
  readonly p99Ms: Readonly<Partial<Record<CallKind, number>>>;
  readonly kills: number;
}

/**
 * How much the last quarter may exceed the one before. The history grows for up to an hour, so the first half is not compared.
 * Disk use is a sawtooth, and latency depends on what else the machine does.
 */
const GROWTH_MAX = { memory: 1.05, disk: 1.15, latency: 1.5 } as const;

export const callKindsOf = (samples: readonly Sample[]): readonly CallKind[] =>
  CALL_KINDS.filter((call) => samples.every(({ p99Ms }) => call in p99Ms));

export const quantile = (values: readonly number[], fraction: number): number =>
  values.toSorted((a, b) => a - b)[Math.floor(fraction * (values.length - 1))] ?? 0;

/**
 * Returns the ratio of the last quarter to the one before, for each series.
 * Replica 1 is never killed, so only it can show a slow leak.
 */
export function measureGrowth(samples: readonly Sample[]): readonly { name: string; ratio: number; max: number }[] {
  const quarter = samples.length >> 2;
  const growth = (name: string, max: number, fraction: number, read: (sample: Sample) => number) => {
    const values = samples.map(read);
    return {
      name,
      max,
      ratio: quantile(values.slice(-quarter), fraction) / quantile(values.slice(-2 * quarter, -quarter), fraction),
    };
  };
  return [
    growth("median memory of replica 1", GROWTH_MAX.memory, 0.5, ({ memory }) => memory[0]!),
    growth("peak memory", GROWTH_MAX.disk, 1, ({ memory }) => Math.max(...memory)),
    growth("peak disk use", GROWTH_MAX.disk, 1, ({ disk }) => Math.max(...disk)),
    ...callKindsOf(samples).map((call) =>
      growth(`median p99 of a ${call}`, GROWTH_MAX.latency, 0.5, ({ p99Ms }) => p99Ms[call]!),
    ),
  ];
}

export const checkLevels = (samples: readonly Sample[]): readonly string[] =>
  measureGrowth(samples).flatMap(({ name, ratio, max }) =>
    ratio <= max ? [] : [`the ${name} did not level off: it grew ${ratio.toFixed(2)} times in the last quarter`],
  );

type ValuesByCopy = Readonly<Record<string, number>>;

/** Accumulates what the replicas report. */
export class SoakHistory {
  readonly counts: Record<string, number> = {};
  readonly #added = new Set<string>();
  readonly #ran = new Set<string>();
  readonly #holds: Hold[] = [];
  /** For each subscriber, the last serial of each publisher, and whether a gap has been reported since. */
  readonly #positions = new Map<string, Map<string, { serial: number; hadGap: boolean }>>();
  readonly #bullmq = new BullmqHistory();
  readonly #cacheWrites: CacheAccess[] = [];
  readonly #cacheHits: CacheAccess[] = [];
  readonly #tallies: Tally[] = [];
  readonly #violations: string[] = [];

  count(name: string): void {
    this.counts[name] = (this.counts[name] ?? 0) + 1;
  }

  /** Call before a replica starts, because its subscription is new. */
  onStart(replica: string): void {
    this.#positions.set(replica, new Map());
    this.#bullmq.onKilled(replica);
  }

  record(replica: string, event: SoakEvent): void {
    const positions = this.#positions.get(replica)!;
    switch (event.kind) {
      case "added":
        this.#added.add(event.id);
        return this.count("jobs");
      case "ran":
        if (this.#ran.has(event.id)) this.count("jobs that ran again");
        return void this.#ran.add(event.id);
      case "held":
        this.#holds.push(event);
        return this.count("locks");
      case "allowed":
        return this.count("hits allowed on the contended key");
      case "latency":
        return event.call === "limit" ? this.count("rate-limit hits") : undefined;
      case "gap":
        for (const position of positions.values()) position.hadGap = true;
        return this.count("gaps reported");
      case "message": {
        const { publisher, serial } = event;
        const last = positions.get(publisher);
        if (last !== undefined && (last.hadGap ? serial <= last.serial : serial !== last.serial + 1))
          this.#violations.push(`${replica} received message ${serial} of ${publisher} after ${last.serial}`);
        positions.set(publisher, { serial, hadGap: false });
        return this.count("messages delivered");
      }
      case "bullmqAdded":
        this.#bullmq.onAdded(event.id);
        return this.count("BullMQ jobs");
      case "bullmqRan":
        return this.#bullmq.onRan(replica, event.id, event.atMs);
      case "bullmqCompleted":
        return this.#bullmq.onCompleted(event.id, event.atMs);
      case "cacheWritten":
        this.#cacheWrites.push(event);
        return this.count("cache writes");
      case "cacheHit":
        this.#cacheHits.push(event);
        return this.count("cache hits");
      case "cacheMiss":
        return this.count("cache misses");
      case "tallied":
        this.#tallies.push(event);
        return this.count("commands of the state machine");
      case "violation":
        return void this.#violations.push(`${replica}: ${event.text}`);
      case "error":
      case "disturbance":
        return;
    }
  }

  /** Call after the drain. `completions` has the jobs' counter in each copy of the data, and `totals` the machine's. */
  check(elapsedMs: number, completions: ValuesByCopy, totals: ValuesByCopy): readonly string[] {
    const counted = [...this.#ran].filter(isCounted).length;
    const allowed = this.counts["hits allowed on the contended key"] ?? 0;
    const windows = elapsedMs / CONTENDED_LIMIT.windowMs;
    const isLimited = allowed <= CONTENDED_LIMIT.max * (windows + 1) && allowed >= (CONTENDED_LIMIT.max * windows) / 2;
    return [
      ...[...this.#added].flatMap((id) => (this.#ran.has(id) ? [] : [`job ${id} was acknowledged, but never ran`])),
      ...Object.entries(completions).flatMap(([copy, value]) =>
        value === counted ? [] : [`${counted} jobs staged an increment, but ${copy} counts ${value}`],
      ),
      ...checkHolds(this.#holds),
      ...(isLimited ? [] : [`the limiter allowed ${allowed} hits in ${windows.toFixed(1)} windows`]),
      ...this.#bullmq.check(),
      ...checkCacheReads(this.#cacheWrites, this.#cacheHits),
      ...checkTallies(this.#tallies, totals),
      ...this.#violations,
    ];
  }
}

export function* checkHolds(holds: readonly Hold[]): Generator<string> {
  const lastHolds = new Map<string, Hold>();
  for (const hold of holds.toSorted((a, b) => a.fromMs - b.fromMs)) {
    const last = lastHolds.get(hold.name);
    if (last !== undefined && last.toMs > hold.fromMs)
      yield `${hold.name} had two holders, with tokens ${last.token} and ${hold.token}`;
    if (last !== undefined && last.token >= hold.token) yield `${hold.name} had token ${hold.token} after ${last.token}`;
    lastHolds.set(hold.name, hold);
  }
}

/**
 * Decides when a leader compacts history by age, and sets the other bounds of history.
 *
 * Each member takes samples of the lease clock and the revision from the entries that it applies.
 * The samples tell which revision was the present one an hour ago, for example. All members read
 * the same values. So a new leader goes on where the old one was, and nothing of this must be part
 * of the state. A member that is opened begins with one sample of what it finds. Until that sample
 * is old enough, older history is kept longer, never shorter.
 *
 * The bounds on revisions and bytes are part of the state. Whoever leads sets them through the log,
 * and they hold at every entry.
 */
import { CommandBatch } from "../../core/kv/commands/command.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { NodeOptions } from "../context/node-options.ts";
import type { StateBatch } from "../context/replicated-state.ts";

/** How much history is kept. */
export interface HistoryRules {
  /**
   * Younger history is kept, as far as the other bounds allow. Infinity means that age does not
   * count.
   */
  readonly ms: number;
  /** This many of the last revisions are kept, however old they are. */
  readonly revisionsMin: number;
  readonly revisionsMax: number;
  /** Logical bytes (docs/formats.md). */
  readonly bytesMax: number;
}

/** Returns the rules that a node's options set. */
export function historyRules(options: NodeOptions): HistoryRules {
  const { historyMs, historyRevisionsMin, historyRevisionsMax, historyBytesMax } = options;
  return { ms: historyMs, revisionsMin: historyRevisionsMin, revisionsMax: historyRevisionsMax, bytesMax: historyBytesMax };
}

interface Sample {
  readonly clockMs: number;
  readonly revision: number;
}

/**
 * The number of samples within the time that is kept. So history is kept longer than asked for by
 * at most one such part.
 */
const PARTS = 60;
const SAMPLES_MAX: number = PARTS + 4;
const STEP_MS_MIN = 10;

/** Each node has one. */
export class HistoryKeeper {
  readonly #rules: HistoryRules;
  readonly #stepMs: number;
  /** Both values rise from sample to sample. The revision was the present one at that reading. */
  #samples: Sample[] = [];

  constructor(rules: HistoryRules, machine: KvMachine) {
    this.#rules = rules;
    this.#stepMs = Math.max(STEP_MS_MIN, rules.ms / PARTS);
    this.reset(machine);
  }

  /** Tells whether history is only ever taken away by a compaction by hand. */
  get keepsAll(): boolean {
    const { ms, revisionsMax, bytesMax } = this.#rules;
    return ms === Number.POSITIVE_INFINITY && revisionsMax === Number.MAX_SAFE_INTEGER && bytesMax === Number.MAX_SAFE_INTEGER;
  }

  /** Another state has replaced the present one. */
  reset(machine: KvMachine): void {
    this.#samples = [{ clockMs: machine.clockMs, revision: machine.revision }];
  }

  /** Entries were applied. This costs next to nothing. */
  note({ clockMs, revision }: KvMachine): void {
    if (clockMs >= this.#samples.at(-1)!.clockMs + this.#stepMs) this.#take(clockMs, revision);
  }

  /**
   * The reading of the lease clock at which upkeep() will have something to do if nothing else
   * happens. Infinity means never.
   */
  dueAt(machine: KvMachine): number {
    const { ms, revisionsMin } = this.#rules;
    if (this.#bounds(machine)) return 0;
    const { readableFrom, revision } = machine;
    if (ms === Number.POSITIVE_INFINITY || revision - revisionsMin <= readableFrom) return Number.POSITIVE_INFINITY;
    const last = this.#samples.at(-1)!;
    // The revisions since the last sample need a sample soon, even if nothing more is written.
    const sampledAt = last.revision < revision ? last.clockMs + this.#stepMs : Number.POSITIVE_INFINITY;
    for (const sample of this.#samples) {
      if (sample.revision > readableFrom) return Math.min(sample.clockMs + ms, sampledAt);
    }
    return sampledAt;
  }

  /** Returns what a leader is to propose at this reading of the lease clock, or undefined. */
  upkeep(machine: KvMachine, clockMs: number): StateBatch | undefined {
    if (clockMs < this.dueAt(machine)) return undefined;
    const { ms, revisionsMin, revisionsMax, bytesMax } = this.#rules;
    const batch = new CommandBatch(128);
    if (this.#bounds(machine)) batch.limitHistory({ revisionsMax, bytesMax });
    if (clockMs >= this.#samples.at(-1)!.clockMs + this.#stepMs) this.#take(clockMs, machine.revision);
    let old = 0;
    for (const sample of this.#samples) {
      if (sample.clockMs <= clockMs - ms) old = sample.revision;
    }
    const revision = Math.min(old, machine.revision - revisionsMin);
    if (revision > machine.readableFrom) batch.compact(revision);
    const commands = batch.count;
    return commands === 0 ? undefined : { record: batch.finish(), commands, bytes: 0 };
  }

  /** Tells whether the state has other bounds than these rules. */
  #bounds({ history }: KvMachine): boolean {
    return history.revisionsMax !== this.#rules.revisionsMax || history.bytesMax !== this.#rules.bytesMax;
  }

  #take(clockMs: number, revision: number): void {
    this.#samples.push({ clockMs, revision });
    // Of all samples that are old enough, only the newest is needed.
    while (this.#samples.length > 2 && this.#samples[1]!.clockMs <= clockMs - this.#rules.ms) this.#samples.shift();
    if (this.#samples.length > SAMPLES_MAX) this.#samples.shift();
  }
}

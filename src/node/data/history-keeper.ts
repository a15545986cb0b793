/**
 * Decides when a leader compacts history by age, and sets the other history limits.
 *
 * Each member samples the lease clock and revision from the entries that it applies, which tells it
 * which revision was current, say, an hour ago. All members see the same values, so a new leader
 * resumes where the old one left off and none of this needs to be replicated. A newly opened member
 * starts with one sample of the state that it finds. Until that sample is old enough, history is
 * retained longer than configured, never shorter.
 *
 * The revision and byte limits are part of the state. The leader sets them through the log, and
 * they are enforced at every entry.
 */
import { CommandBatch } from "../../core/kv/commands/command.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import type { NodeOptions } from "../context/node-options.ts";
import type { StateBatch } from "../context/replicated-state.ts";

/** History retention policy. */
export interface HistoryRules {
  /**
   * History younger than this is retained, subject to the other limits. Infinity disables
   * compaction by age.
   */
  readonly ms: number;
  /** Number of recent revisions retained regardless of age. */
  readonly revisionsMin: number;
  readonly revisionsMax: number;
  /** Logical bytes (docs/formats.md). */
  readonly bytesMax: number;
}

/** Returns the retention policy from a node's options. */
export function historyRules(options: NodeOptions): HistoryRules {
  const { historyMs, historyRevisionsMin, historyRevisionsMax, historyBytesMax } = options;
  return { ms: historyMs, revisionsMin: historyRevisionsMin, revisionsMax: historyRevisionsMax, bytesMax: historyBytesMax };
}

interface Sample {
  readonly clockMs: number;
  readonly revision: number;
}

/** Number of samples per retention period. History outlives the period by at most one sampling interval. */
const PARTS = 60;
const SAMPLES_MAX: number = PARTS + 4;
const STEP_MS_MIN = 10;

/** One per node. */
export class HistoryKeeper {
  readonly #rules: HistoryRules;
  readonly #stepMs: number;
  /** The revision that was current at each clock reading. Both values increase from sample to sample. */
  #samples: Sample[] = [];

  constructor(rules: HistoryRules, machine: KvMachine) {
    this.#rules = rules;
    this.#stepMs = Math.max(STEP_MS_MIN, rules.ms / PARTS);
    this.reset(machine);
  }

  /** Whether history is removed only by manual compaction. */
  get keepsAll(): boolean {
    const { ms, revisionsMax, bytesMax } = this.#rules;
    return ms === Number.POSITIVE_INFINITY && revisionsMax === Number.MAX_SAFE_INTEGER && bytesMax === Number.MAX_SAFE_INTEGER;
  }

  /** Called when the state has been replaced. */
  reset(machine: KvMachine): void {
    this.#samples = [{ clockMs: machine.clockMs, revision: machine.revision }];
  }

  /** Called after entries are applied. Very cheap. */
  note({ clockMs, revision }: KvMachine): void {
    if (clockMs >= this.#samples.at(-1)!.clockMs + this.#stepMs) this.#take(clockMs, revision);
  }

  /**
   * Returns the lease clock reading at which upkeep() will next have work, absent other changes, or
   * Infinity for never.
   */
  dueAt(machine: KvMachine): number {
    const { ms, revisionsMin } = this.#rules;
    if (this.#bounds(machine)) return 0;
    const { readableFrom, revision } = machine;
    if (ms === Number.POSITIVE_INFINITY || revision - revisionsMin <= readableFrom) return Number.POSITIVE_INFINITY;
    const last = this.#samples.at(-1)!;
    // Revisions since the last sample must be sampled soon, even if no more writes arrive.
    const sampledAt = last.revision < revision ? last.clockMs + this.#stepMs : Number.POSITIVE_INFINITY;
    for (const sample of this.#samples) {
      if (sample.revision > readableFrom) return Math.min(sample.clockMs + ms, sampledAt);
    }
    return sampledAt;
  }

  /** Returns what a leader should propose at this lease clock reading, if anything. */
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

  /** Returns whether the state's limits differ from this policy. */
  #bounds({ history }: KvMachine): boolean {
    return history.revisionsMax !== this.#rules.revisionsMax || history.bytesMax !== this.#rules.bytesMax;
  }

  #take(clockMs: number, revision: number): void {
    this.#samples.push({ clockMs, revision });
    // Only the newest of the sufficiently old samples is needed.
    while (this.#samples.length > 2 && this.#samples[1]!.clockMs <= clockMs - this.#rules.ms) this.#samples.shift();
    if (this.#samples.length > SAMPLES_MAX) this.#samples.shift();
  }
}

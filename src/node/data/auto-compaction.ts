/**
 * Decides when a leader compacts history by age, and sets the other history limits.
 *
 * Each member samples the lease clock and revision from the entries that it applies, so it knows
 * which revision was current, say, an hour ago. All members see the same values, so a new leader
 * resumes where the old one left off and none of this needs to be replicated. A newly opened member
 * starts with one sample of the state that it finds. Until that sample is old enough, history is
 * retained longer than configured, never shorter.
 *
 * The revision and byte limits are part of the state, like the storage quota. The leader sets them through the log, and
 * they are enforced at every entry.
 */
import { CommandBatch } from "../../core/kv/commands/command.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { HOUR_MS } from "../../host/time/time-units.ts";
import type { RetentionPolicy } from "../context/retention-policy.ts";
import type { StateBatch } from "../context/replicated-state.ts";
import type { QuotaPolicy } from "./quota-policy.ts";
import { HISTORY_SAMPLE_INTERVAL_MS_MIN } from "../limits.ts";

/** Number of revision samples per retention period. History outlives the period by at most one sampling interval. */
const HISTORY_SAMPLES_PER_PERIOD = 60;
/** Maximum number of revision samples kept: one retention period and a small margin. */
const HISTORY_SAMPLES_MAX = HISTORY_SAMPLES_PER_PERIOD + 4;

interface Sample {
  readonly clockMs: number;
  readonly revision: number;
}

export class AutoCompactor {
  readonly policy: RetentionPolicy;
  /** The storage quota, which determines how many jobs and rate-limit counters are retained. */
  readonly #quota: QuotaPolicy | undefined;
  readonly #sampleIntervalMs: number;
  /** The revision that was current at each clock reading. Both values increase from sample to sample. */
  #samples: Sample[] = [];

  constructor(policy: RetentionPolicy, machine: KvMachine, quota?: QuotaPolicy) {
    this.policy = policy;
    this.#quota = quota;
    // Without compaction by age, the samples serve only oldestRevisionAgeMs().
    const periodMs = Number.isFinite(policy.historyMs) ? policy.historyMs : HOUR_MS;
    this.#sampleIntervalMs = Math.max(HISTORY_SAMPLE_INTERVAL_MS_MIN, periodMs / HISTORY_SAMPLES_PER_PERIOD);
    this.reset(machine);
  }

  /** Called when the state has been replaced. */
  reset(machine: KvMachine): void {
    this.#samples = [{ clockMs: machine.clockMs, revision: machine.revision }];
  }

  /** Called after entries are applied. Very cheap. */
  observe({ clockMs, revision }: KvMachine): void {
    if (clockMs >= this.#samples.at(-1)!.clockMs + this.#sampleIntervalMs) this.#addSample(clockMs, revision);
  }

  /**
   * Returns the lease clock reading at which nextBatch() will next have work, absent other changes, or
   * Infinity for never.
   */
  dueAt(machine: KvMachine): number {
    const { historyMs, minHistoryRevisions } = this.policy;
    if (this.#limitsDiffer(machine) || this.#quotaDiffers(machine)) return 0;
    const { readableFrom, revision } = machine;
    if (historyMs === Number.POSITIVE_INFINITY || revision - minHistoryRevisions <= readableFrom) return Number.POSITIVE_INFINITY;
    const lastSample = this.#samples.at(-1)!;
    // Revisions since the last sample must be sampled soon, even if no more writes arrive.
    const nextSampleAt = lastSample.revision < revision ? lastSample.clockMs + this.#sampleIntervalMs : Number.POSITIVE_INFINITY;
    for (const sample of this.#samples) {
      if (sample.revision > readableFrom) return Math.min(sample.clockMs + historyMs, nextSampleAt);
    }
    return nextSampleAt;
  }

  /**
   * Estimates how long before the last entry the oldest readable revision was written, by
   * interpolating between samples. For a revision that precedes all samples, it is a lower bound.
   */
  oldestRevisionAgeMs({ readableFrom, clockMs, revision }: KvMachine): number {
    const samples = [...this.#samples, { clockMs, revision }];
    const at = samples.findIndex((sample) => sample.revision >= readableFrom);
    const before = samples[at - 1];
    const after = samples[at]!;
    if (before === undefined) return Math.round(clockMs - after.clockMs);
    const fraction = (after.revision - readableFrom) / (after.revision - before.revision);
    return Math.round(clockMs - after.clockMs + fraction * (after.clockMs - before.clockMs));
  }

  /** Returns what a leader should propose at this lease clock reading, if anything. */
  nextBatch(machine: KvMachine, clockMs: number): StateBatch | undefined {
    if (clockMs < this.dueAt(machine)) return undefined;
    const { historyMs, minHistoryRevisions, maxHistoryRevisions } = this.policy;
    const batch = new CommandBatch(128);
    if (this.#limitsDiffer(machine)) batch.limitHistory({ maxRevisions: maxHistoryRevisions, maxBytes: this.#maxHistoryBytes });
    if (this.#quotaDiffers(machine)) batch.setStorageQuota(this.#quota!.targetBytes);
    if (clockMs >= this.#samples.at(-1)!.clockMs + this.#sampleIntervalMs) this.#addSample(clockMs, machine.revision);
    let expiredRevision = 0;
    for (const sample of this.#samples) {
      if (sample.clockMs <= clockMs - historyMs) expiredRevision = sample.revision;
    }
    const revision = Math.min(expiredRevision, machine.revision - minHistoryRevisions);
    if (revision > machine.readableFrom) batch.compact(revision);
    const commands = batch.count;
    return commands === 0 ? undefined : { record: batch.finish(), commands, bytes: 0 };
  }

  get #maxHistoryBytes(): number {
    const quota = this.policy.historyFollowsQuota === true ? this.#quota : undefined;
    return quota === undefined ? this.policy.maxHistoryBytes : Math.floor(quota.targetBytes / 2);
  }

  /** Returns whether the state's limits differ from this policy. */
  #limitsDiffer({ history }: KvMachine): boolean {
    return history.maxRevisions !== this.policy.maxHistoryRevisions || history.maxBytes !== this.#maxHistoryBytes;
  }

  #quotaDiffers({ unversioned }: KvMachine): boolean {
    return this.#quota !== undefined && unversioned.quotaBytes !== this.#quota.targetBytes;
  }

  #addSample(clockMs: number, revision: number): void {
    this.#samples.push({ clockMs, revision });
    // Only the newest of the sufficiently old samples is needed.
    while (this.#samples.length > 2 && this.#samples[1]!.clockMs <= clockMs - this.policy.historyMs) this.#samples.shift();
    if (this.#samples.length > HISTORY_SAMPLES_MAX) this.#samples.shift();
  }
}

/**
 * The recent runs and backlog of each queue, for charts. Every member applies all entries, so each counts for itself.
 * The counts are not replicated, and start again with the entries that a member replays.
 */
import type { RunCounts } from "../state/records/queue-store.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { countJobs, type SampledBacklog, type LoggedActivity } from "../state/reads/queue-lookups.ts";
import type { LookupContext } from "../../../node/feature-hooks.ts";
import { UnattendedQueues } from "./unattended-queues.ts";
import { ACTIVITY_INTERVAL_MS } from "../limits.ts";

/** A member counts the runs of the most recently active queues, for the last hour of their activity. That takes up to 15 MB. */
const ACTIVITY_INTERVALS_MAX = 360;
const ACTIVITY_QUEUES_MAX = 200;
/** Maximum number of queues that one iteration samples. Each may take hundreds of seeks. */
const SAMPLES_PER_STEP_MAX = 4;

export class ActivityLog {
  readonly unattended: UnattendedQueues;
  /** By prefixText, in the order of their last intervals. */
  readonly #queues = new Map<string, LoggedActivity["intervals"][number][]>();
  readonly #backlogs = new Map<string, SampledBacklog[]>();
  /** Only a queue that has changed is sampled, at the end of the interval, so an idle member has no timer. */
  readonly #changed = new Set<string>();
  #sampleAt = Number.POSITIVE_INFINITY;
  /** The queues that remain to be sampled for the interval that has ended. */
  #due: string[] = [];
  readonly #context: LookupContext;

  constructor(context: LookupContext) {
    this.#context = context;
    this.unattended = new UnattendedQueues(context, (prefixText) => this.#msSinceWorker(prefixText));
  }

  record(prefixText: string, wallMs: number, { started, waitedMs, completed, failed }: RunCounts): void {
    if (started + completed + failed === 0) return;
    const last = this.#queues.get(prefixText)?.at(-1);
    if (last !== undefined && Math.abs(wallMs - last.startedAt) < ACTIVITY_INTERVAL_MS) {
      last.started += started;
      last.waitedMs += waitedMs;
      last.completed += completed;
      last.failed += failed;
      return;
    }
    const startedAt = wallMs - (wallMs % ACTIVITY_INTERVAL_MS);
    append(this.#queues, prefixText, { startedAt, started, waitedMs, completed, failed });
  }

  onChanged(prefixText: string): void {
    if (this.#changed.size < ACTIVITY_QUEUES_MAX || this.#backlogs.has(prefixText)) this.#changed.add(prefixText);
  }

  /** A snapshot may have changed any queue. */
  onStateReplaced(): void {
    for (const prefixText of this.#backlogs.keys()) this.#changed.add(prefixText);
  }

  /** Takes the samples that are due. Returns when the next ones are. */
  step(now: number): number {
    this.unattended.step(now);
    if (this.#changed.size > 0 && this.#sampleAt === Number.POSITIVE_INFINITY)
      this.#sampleAt = now + ACTIVITY_INTERVAL_MS - (this.#wallMs() % ACTIVITY_INTERVAL_MS);
    if (now >= this.#sampleAt && this.#due.length === 0) {
      this.#due = [...this.#changed];
      this.#sampleAt = Number.POSITIVE_INFINITY;
      this.#changed.clear();
    }
    if (this.#due.length === 0) return this.#sampleAt;
    const sampledAt = ACTIVITY_INTERVAL_MS * Math.round(this.#wallMs() / ACTIVITY_INTERVAL_MS);
    for (const prefixText of this.#due.splice(0, SAMPLES_PER_STEP_MAX)) {
      append(this.#backlogs, prefixText, this.#sample(prefixText, sampledAt));
      this.unattended.check(prefixText, now);
    }
    return this.#due.length > 0 ? now : this.#sampleAt;
  }

  /** Returns the intervals in which something happened, and the samples with a current one, oldest first. */
  read(prefixText: string): LoggedActivity {
    const [samples = [], current] = [this.#backlogs.get(prefixText), this.#sample(prefixText, this.#wallMs())];
    // A backlog that has not changed since this member started has no sample yet.
    if (samples.length === 0 && current.waiting + current.delayed > 0) this.onChanged(prefixText);
    return { intervalMs: ACTIVITY_INTERVAL_MS, intervals: this.#queues.get(prefixText) ?? [], backlog: [...samples, current] };
  }

  /** Returns how long ago the queue last had a run or a worker, rounded down to an interval, or Infinity if none was seen. */
  #msSinceWorker(prefixText: string): number {
    const wallMs = this.#wallMs();
    const ranUntil = (this.#queues.get(prefixText)?.at(-1)?.startedAt ?? Number.NEGATIVE_INFINITY) + ACTIVITY_INTERVAL_MS;
    const samples = this.#backlogs.get(prefixText) ?? [];
    const last = samples.findLastIndex(({ workers }) => workers > 0);
    // A sample holds until the next one.
    const registeredUntil = last < 0 ? Number.NEGATIVE_INFINITY : (samples[last + 1]?.sampledAt ?? wallMs);
    return wallMs - Math.max(ranUntil, registeredUntil);
  }

  #sample(prefixText: string, sampledAt: number): SampledBacklog {
    const { features } = this.#context.machine;
    const { store } = features.queues;
    return { ...countJobs(store, store.findQueue(mapKeyToBytes(prefixText))), sampledAt };
  }

  #wallMs(): number {
    const { data } = this.#context.machine;
    return data.wallMsAt(this.#context.clockMs());
  }
}

/** Drops the queue's oldest item, and the least recently active queue, if there are too many. */
function append<Item>(queues: Map<string, Item[]>, prefixText: string, item: Item): void {
  const items = queues.get(prefixText) ?? [];
  if (items.push(item) > ACTIVITY_INTERVALS_MAX) items.shift();
  queues.delete(prefixText);
  queues.set(prefixText, items);
  if (queues.size > ACTIVITY_QUEUES_MAX) queues.delete(queues.keys().next().value!);
}

/**
 * Finds the queues whose jobs nobody runs, for the doctor and for each member's log. The number of workers is not enough: it is
 * zero during a deployment, and between the claims of workers that poll over HTTP. So a recent run counts as a worker.
 */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { LogRateLimiter } from "../../../host/telemetry/log-rate-limiter.ts";
import { decodeText } from "../../../host/text.ts";
import { examinedPrefixes } from "../../../node/listings/space-findings.ts";
import type { LookupContext } from "../../../node/feature-hooks.ts";
import type { FeatureFinding } from "../../../protocol/diagnostics-messages.ts";
import { spareQueueBytes, checkQueueSpace } from "../state/policies/queue-budget.ts";
import { countJobs } from "../state/reads/queue-lookups.ts";
import { DELAYED, POISON, READY } from "../state/records/queue-records.ts";
import type { StoredQueue } from "../state/records/queue-store.ts";
import { UNATTENDED_RECHECK_MS } from "../limits.ts";

/** A queue is reported once its jobs have waited this long without a worker. */
const UNATTENDED_MS = 600_000;
/** One that is filling up is reported sooner, but not within a gap that a deployment may leave. */
const WORKER_GAP_MS = 60_000;
const FILLING_FRACTION = 0.5;
const CRITICAL_FRACTION = 0.95;
/** Maximum number of queues that are watched for the log. */
const WATCHED_QUEUES_MAX = 200;
/** The doctor reports at most on this many of the fullest queues. */
const DOCTOR_QUEUES_MAX = 20;
const ADVICE =
  "Start a worker, or pause the queue if its jobs are meant to wait. " +
  "If nothing consumes it, stop adding jobs and run `d-engine queue destroy`.";

/** A queue that has no worker right now, and jobs that one could claim. */
interface Suspect {
  readonly queue: StoredQueue;
  /** How much it holds of what it may, in jobs or in bytes. */
  readonly fraction: number;
  /** Whether it rejects another job of its average size. */
  readonly isFull: boolean;
}

export class UnattendedQueues {
  readonly #context: LookupContext;
  readonly #msSinceWorker: (prefixText: string) => number;
  readonly #warnings = new LogRateLimiter();
  /** The suspects that have not been logged since they last changed, least recently checked first. */
  readonly #watched = new Set<string>();
  #recheckAt = 0;
  #startedAt: number | undefined;

  constructor(context: LookupContext, msSinceWorker: (prefixText: string) => number) {
    this.#context = context;
    this.#msSinceWorker = msSinceWorker;
  }

  /** A full queue no longer changes, so suspects are checked again. That sets no timer: it uses the iterations that occur. */
  step(now: number): void {
    this.#startedAt ??= now;
    if (this.#watched.size === 0 || now < this.#recheckAt) return;
    this.#recheckAt = now + UNATTENDED_RECHECK_MS;
    this.check(this.#watched.values().next().value!, now);
  }

  /** Logs the queue if it is unattended. */
  check(prefixText: string, now: number): void {
    this.#watched.delete(prefixText);
    const suspect = this.#findSuspect(prefixText);
    if (suspect === undefined) return;
    const finding = this.#toFinding(suspect, now);
    if (finding === undefined) {
      if (this.#watched.size < WATCHED_QUEUES_MAX) this.#watched.add(prefixText);
    } else if (this.#warnings.record(finding.severity + prefixText, now) > 0) {
      const { message, advice } = finding;
      this.#context.log({ level: "warn", message, fields: { advice }, isRoutine: true, isUrgent: true });
    }
  }

  diagnose(now: number): FeatureFinding[] {
    return [...new Set([...this.#watched, ...examinedPrefixes(this.#context.machine)])]
      .flatMap((prefixText) => this.#findSuspect(prefixText) ?? [])
      .toSorted((a, b) => b.fraction - a.fraction)
      .slice(0, DOCTOR_QUEUES_MAX)
      .flatMap((suspect) => this.#toFinding(suspect, now) ?? []);
  }

  #findSuspect(prefixText: string): Suspect | undefined {
    const { queues } = this.#context.machine.features;
    const { store } = queues;
    const queue = store.findQueue(mapKeyToBytes(prefixText));
    // No worker could claim jobs that a pause or a rate limit holds back.
    if (queue === undefined || queues.claims.countClaimable(queue, READY) + queues.claims.countClaimable(queue, POISON) === 0)
      return undefined;
    if (store.countWorkers(queue) > 0) return undefined;
    const { maxBacklog } = queue.settings;
    const backlog = store.count(queue, READY, DELAYED);
    const usedBytes = store.usedBytes(queue);
    const spareBytes = Math.max(0, spareQueueBytes(store.data.budget, usedBytes));
    return {
      queue,
      fraction: Math.max(backlog / maxBacklog, usedBytes / (usedBytes + spareBytes)),
      isFull:
        backlog >= maxBacklog || checkQueueSpace(store.data.budget, usedBytes, Math.ceil(usedBytes / backlog)) !== undefined,
    };
  }

  #toFinding({ queue, fraction, isFull }: Suspect, now: number): FeatureFinding | undefined {
    const { data, features } = this.#context.machine;
    const wallMs = data.wallMsAt(this.#context.clockMs());
    const { waiting, waitingSince = wallMs } = countJobs(features.queues.store, queue);
    const waitedMs = Math.max(0, wallMs - waitingSince);
    const uptimeMs = now - (this.#startedAt ?? now);
    // Jobs that are older than this member may have had workers until it started.
    const absentMs = Math.min(this.#msSinceWorker(queue.prefixText), waitedMs > uptimeMs ? uptimeMs : Number.POSITIVE_INFINITY);
    const isFilling = isFull || fraction >= FILLING_FRACTION;
    if (isFilling ? absentMs < WORKER_GAP_MS : Math.min(absentMs, waitedMs) < UNATTENDED_MS) return undefined;
    const name = decodeText(queue.prefix)?.replace(`${RESERVED_SEGMENT}queues/`, "").slice(0, -1);
    const age = waitedMs < 120_000 ? `${Math.round(waitedMs / 1_000)} s` : `${Math.round(waitedMs / 60_000)} minutes`;
    const backlog = waiting === 1 ? `1 job has waited for ${age}` : `${waiting} jobs have waited for up to ${age}`;
    const usage = isFull ? "it is full, so adds are rejected" : `it is ${Math.floor(100 * fraction)}% full`;
    return {
      check: "queue",
      severity: isFull || fraction >= CRITICAL_FRACTION ? "critical" : "warning",
      message: `queue ${JSON.stringify(name)} has no worker: ${backlog}, and ${usage}`,
      advice: ADVICE,
    };
  }
}

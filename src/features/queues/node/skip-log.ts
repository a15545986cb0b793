/** Warns of the occurrences that schedules skip, and of evicted jobs. Every member does, as it applies their entries. */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import type { LookupContext } from "../../../node/feature-hooks.ts";
import { RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { LogRateLimiter } from "../../../host/telemetry/log-rate-limiter.ts";
import { decodeText } from "../../../host/text.ts";
import { examinedPrefixes } from "../../../node/listings/space-findings.ts";
import type { FeatureFinding } from "../../../protocol/diagnostics-messages.ts";
import type { SkipReason } from "../state/policies/stored-schedules.ts";

/** An older entry is being replayed, and has been reported before. */
const SKIP_AGE_MS_MAX = 60_000;
const SKIP_ADVICE = {
  overlap: "its last job has not finished; check the workers, cancel that job, or set attemptTimeoutMs",
  full: "the queue is full; add workers or raise its limits",
  missed: "the cluster was unavailable at that time, or its leader cannot evaluate the cron expression or time zone",
};
const EVICTION_ADVICE =
  "raise limits.maxDataBytes (D_ENGINE_LIMITS_MAX_DATA_BYTES), " +
  "or keep fewer jobs with removeOnComplete and removeOnFail, or keepCompleted and keepFailed";
/** The doctor reports the evictions of this many queues, for as long as it takes to return from a weekend. */
const DOCTOR_QUEUES_MAX = 20;
const EVICTION_REPORTED_MS = 3 * 86_400_000;

export class SkipLog {
  readonly #context: LookupContext;
  readonly #warnings = new LogRateLimiter();

  constructor(context: LookupContext) {
    this.#context = context;
  }

  onSkipped(prefixText: string, name: Uint8Array, reason: NonNullable<SkipReason>): void {
    const context = this.#context;
    const now = context.clockMs();
    if (now - context.machine.clockMs > SKIP_AGE_MS_MAX) return;
    const message = `schedule ${JSON.stringify(decodeText(name))} of queue ${quotedName(prefixText)} skipped an occurrence`;
    const count = this.#warnings.record(message + reason, now);
    const record = { level: "warn", message, fields: { reason: SKIP_ADVICE[reason], count }, isRoutine: true } as const;
    // Every restart of a single node misses some, which is no reason for a process warning.
    if (count > 0) context.log(reason === "missed" ? record : { ...record, isUrgent: true });
  }

  onEvicted(prefixText: string, state: "completed" | "failed"): void {
    const context = this.#context;
    const now = context.clockMs();
    const count = now - context.machine.clockMs > SKIP_AGE_MS_MAX ? 0 : this.#warnings.record(state + prefixText, now);
    if (count === 0) return;
    const message = `queue ${quotedName(prefixText)} deletes its oldest ${state} jobs, which fill their share of the quota`;
    context.log({ level: "warn", message, fields: { reason: EVICTION_ADVICE, count }, isRoutine: true, isUrgent: true });
  }
}

export function diagnoseEvictions(context: LookupContext): FeatureFinding[] {
  const { machine } = context;
  const since = machine.data.wallMsAt(context.clockMs()) - EVICTION_REPORTED_MS;
  const queues = [...examinedPrefixes(machine)].flatMap((prefixText) => {
    const evictions = machine.features.queues.store.findQueue(mapKeyToBytes(prefixText))?.evictions;
    return evictions !== undefined && evictions.lastAt > since ? [{ name: quotedName(prefixText), ...evictions }] : [];
  });
  return queues
    .toSorted((a, b) => b.failed - a.failed)
    .slice(0, DOCTOR_QUEUES_MAX)
    .map(({ name, completed, failed }) => ({
      check: "queue",
      severity: "warning",
      message: `queue ${name} has deleted ${failed} failed and ${completed} completed jobs for lack of space`,
      advice: `To prevent that, ${EVICTION_ADVICE}. This finding ends three days after the last deletion.`,
    }));
}

function quotedName(prefixText: string): string {
  return JSON.stringify(decodeText(mapKeyToBytes(prefixText))?.replace(`${RESERVED_SEGMENT}queues/`, "").slice(0, -1));
}

/** Warns of the occurrences that schedules skip, and of evicted jobs. Every member does, as it applies their entries. */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import type { LookupContext } from "../../../node/feature-hooks.ts";
import { RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { LogRateLimiter } from "../../../host/telemetry/log-rate-limiter.ts";
import { decodeText } from "../../../host/text.ts";
import type { SkipReason } from "../state/policies/stored-schedules.ts";

/** An older entry is being replayed, and has been reported before. */
const SKIP_AGE_MS_MAX = 60_000;
const SKIP_ADVICE = {
  overlap: "its last job has not finished; check the workers, cancel that job, or set attemptTimeoutMs",
  full: "the queue is full; add workers or raise its limits",
  missed: "the cluster was unavailable at that time, or its leader cannot evaluate the cron expression or time zone",
};
const EVICTION_ADVICE = "set removeOnComplete and removeOnFail on the jobs, or keepCompleted and keepFailed on the queue";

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

  /** An application that has set no limit expects to find every finished job. */
  onEvicted(prefixText: string): void {
    const context = this.#context;
    const now = context.clockMs();
    const count = now - context.machine.clockMs > SKIP_AGE_MS_MAX ? 0 : this.#warnings.record(prefixText, now);
    if (count === 0) return;
    const message = `queue ${quotedName(prefixText)} drops its oldest finished jobs, because they fill their share of the quota`;
    context.log({ level: "warn", message, fields: { reason: EVICTION_ADVICE, count }, isRoutine: true });
  }
}

function quotedName(prefixText: string): string {
  return JSON.stringify(decodeText(mapKeyToBytes(prefixText))?.replace(`${RESERVED_SEGMENT}queues/`, "").slice(0, -1));
}

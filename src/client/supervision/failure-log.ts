/** Logs the errors of one feature that has no onError. */
import type { ErrorContext } from "../background-work.ts";
import { warnApplication, type LogRecord } from "../settings.ts";
import { describeStoredError } from "../stored-error.ts";
import type { Clock } from "../../host/time/clock.ts";
import { LogRateLimiter } from "../../host/telemetry/log-rate-limiter.ts";
import { emitProcessWarning } from "../../host/process/node-process.ts";
import { stackOf, toStoredError } from "./error-serializer.ts";
import { EngineError } from "../../errors.ts";

type Subject = Omit<ErrorContext, "kind"> & { readonly kind: ErrorContext["kind"] | "cache" };

/** Each feature has its own rate limit, so that a noisy one cannot hide the failures of another. */
export class FailureLog {
  readonly #limiter = new LogRateLimiter();
  readonly #clock: Clock;
  readonly #log: ((record: LogRecord) => void) | undefined;

  /** Without `log`, errors become process warnings. */
  constructor(clock: Clock, log: ((record: LogRecord) => void) | undefined) {
    this.#clock = clock;
    this.#log = log;
  }

  write(error: unknown, context: ErrorContext): void {
    const reason = describeStoredError(toStoredError(error));
    const count = this.#limiter.record(reason, this.#clock.now());
    if (count === 0) return;
    const message = `${describeSubject(context)} failed${count > 1 ? ` (${count} times since the last report)` : ""}: ${reason}`;
    // Omit the stack if a worker has lost a job. That is routine after a crash, and the stack would show only the worker's code.
    const stack = EngineError.is(error, "LOST") && error.details.resource === "job" ? undefined : stackOf(error);
    if (this.#log !== undefined) this.#log({ level: "error", message, fields: { ...context, count, ...(stack && { stack }) } });
    else emitProcessWarning(Object.assign(new Error(message, { cause: error }), { detail: stack }));
  }

  /** `event` is appended to the name of the work that `context` describes, so it must start with a verb. */
  warn(event: string, context: Subject): void {
    const count = this.#limiter.record(event, this.#clock.now());
    if (count === 0) return;
    const message = `${describeSubject(context)} ${event}${count > 1 ? ` (${count} times since the last report)` : ""}`;
    warnApplication(this.#log, message, { ...context, count });
  }
}

export function describeSubject({ kind, name, jobId, item }: Subject): string {
  /**
   * @message job ... of queue ... failed
   * Your handler threw, or the worker lost the job. The job is retried if it has attempts left. Tasks and other background
   * work report their failures in the same form. Fix the error that follows, or pass `onError`
   * (docs/lifecycle.md#background-work) to report it yourself.
   */
  if (kind === "queue") return `${jobId === undefined ? "worker" : `job ${jobId}`} of queue ${name}`;
  if (kind === "scheduleSet") return `declaration of the schedules of queue ${name}`;
  // The work of whileLeader() has this kind too.
  if (kind === "singleton") return `task ${name}`;
  return `${item === undefined ? "" : `item ${item} of `}${kind} ${name}`;
}

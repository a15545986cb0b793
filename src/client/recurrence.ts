/** When a schedule runs, for both tasks and queues. */

/**
 * When a schedule runs:
 *
 *   - A cron expression with five fields, or six with leading seconds. The syntax is that of the croner package, and a
 *     field can be a start with a step, such as `5/15`. If both the day of the month and the weekday are given, either
 *     may match, unless the weekday starts with `+`. An expression that other libraries read differently causes a warning.
 *   - `{ everyMs }`: at every multiple of this interval since the Unix epoch. At least 10.
 *
 * Two expressions that cause the warning are `0 9 1-7 * 1`, of whose days node-cron requires both, and `1/2` as a
 * weekday, in which BullMQ includes Sunday. `@weekdays`, `@minutely`, `22-2`, `monday`, `L-2` and a step beyond a
 * field's range are rejected. A task that runs at least hourly keeps its interval across a change of DST.
 */
export type Recurrence = string | { readonly everyMs: number };

export interface RecurrenceOptions {
  /** The time zone of a cron expression, such as "Europe/Berlin". Defaults to "UTC", regardless of the system time zone. */
  readonly timeZone?: string | undefined;
  /**
   * Misfire policy after an outage: run only the "latest" occurrence (the default), or "all" of
   * them in order. "skip" is "latest" with a `misfireGraceMs` of one second.
   */
  readonly ifMissed?: "latest" | "skip" | "all" | undefined;
  /**
   * An occurrence that cannot start within this time is skipped as "missed". Defaults to no limit,
   * or to 1,000 with `ifMissed: "skip"`.
   */
  readonly misfireGraceMs?: number | undefined;
  /**
   * Policy for an occurrence that falls due during a run. Defaults to "skip"; "allow" permits up to
   * 100 concurrent runs. For a queue's schedule, a run lasts from when its job is added until it finishes, and
   * "allow" has no limit.
   */
  readonly ifOverlapping?: "skip" | "allow" | undefined;
}

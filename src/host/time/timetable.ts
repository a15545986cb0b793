/**
 * Computes a schedule's occurrences, in milliseconds since the Unix epoch.
 *
 * The croner library finds the local times that match an expression. This file converts them to
 * instants, with these rules for daylight saving time (DST):
 *
 *   - A skipped local time runs at the transition.
 *   - A repeated local time runs once, unless the minute field has a wildcard or step, or the hours
 *     before and after it also match. Such a task is periodic and keeps its cadence.
 */
import type { CronDate, CronPattern } from "croner";
import { invalidArgument, messageOf } from "../../errors.ts";
import { dateOf } from "./clock.ts";
import loadCroner from "./load-croner.cts";
import { HOUR_MS, DAY_MS } from "./time-units.ts";
import { bestEffort } from "../best-effort.ts";
import { SCHEDULE_INTERVAL_MS_MIN, SCHEDULE_INTERVAL_MS_MAX } from "../limits.ts";

/** Default misfire grace period with ifMissed: "skip". It leaves time to claim an occurrence that is on time. */
const SCHEDULE_SKIP_GRACE_MS = 1_000;
/**
 * Number of parsed cron expressions that a process caches. In a larger cache, entries would be promoted to V8's old generation
 * before they are evicted.
 */
const CRON_CACHE_ENTRIES_MAX = 64;
/** Number of time zone formatters that a process caches. It exceeds the number of IANA zones. */
const TIME_ZONE_CACHE_ENTRIES_MAX = 1_024;
/** No time zone sets its clocks back by more than this. */
const DST_SHIFT_MS_MAX = 3 * HOUR_MS;

/** Returns the first occurrence after an instant, or Infinity if there is none. */
export type NextOccurrence = (after: number) => number;

/** Returns a zone's UTC offset at an instant, in milliseconds (positive if ahead of UTC). */
type OffsetAt = (instant: number) => number;

/** A recurrence and its time zone, as they are stored. */
export interface Timetable {
  readonly cron?: string | undefined;
  readonly everyMs?: number | undefined;
  readonly timeZone?: string | undefined;
}

export interface StoredTimetable extends Timetable {
  readonly ifMissed?: "latest" | "skip" | "all" | undefined;
  readonly misfireGraceMs?: number | undefined;
}

export interface MisfirePolicy {
  /** Whether to run every occurrence within the grace period, rather than only the latest. */
  readonly runsAllMissed: boolean;
  readonly misfireGraceMs: number;
}

export function toMisfirePolicy({ ifMissed, misfireGraceMs }: StoredTimetable): MisfirePolicy {
  const byDefault = ifMissed === "skip" ? SCHEDULE_SKIP_GRACE_MS : Number.POSITIVE_INFINITY;
  return { runsAllMissed: ifMissed === "all", misfireGraceMs: typeof misfireGraceMs === "number" ? misfireGraceMs : byDefault };
}

/** Returns which occurrence in (after, now] to run next, if it is within the grace period. Those before it are skipped. */
export function occurrenceToRun(nextOccurrence: NextOccurrence, after: number, now: number, policy: MisfirePolicy): number {
  const until = policy.runsAllMissed ? Math.max(nextOccurrence(after), Math.min(now, now - policy.misfireGraceMs)) : now;
  return lastOccurrenceIn(nextOccurrence, after, until);
}

/** Throws INVALID_ARGUMENT. */
export function parseTimetable({ cron, everyMs, timeZone }: Timetable): NextOccurrence {
  if (cron !== undefined && everyMs === undefined) return cronOccurrences(cron, timeZone);
  if (cron !== undefined || everyMs === undefined)
    throw invalidArgument("timetable", "must have exactly one of cron and everyMs");
  if (timeZone !== undefined) throw invalidArgument("timeZone", "applies only to a cron expression, not to everyMs");
  const min = SCHEDULE_INTERVAL_MS_MIN;
  const max = SCHEDULE_INTERVAL_MS_MAX;
  if (!Number.isInteger(everyMs) || everyMs < min || everyMs > max)
    throw invalidArgument("everyMs", `must be an integer from ${min} to ${max}, got ${String(everyMs)}`);
  return (after) => (Math.floor(after / everyMs) + 1) * everyMs;
}

/** Returns the last occurrence in (after, until], which must contain one, by binary search. */
export function lastOccurrenceIn(nextOccurrence: NextOccurrence, after: number, until: number): number {
  let last = nextOccurrence(after);
  // Invariant: there is no occurrence in (end, until].
  for (let end = Math.floor(until); nextOccurrence(last) <= end;) {
    const middle = Math.floor((last + end) / 2);
    const occurrence = nextOccurrence(middle);
    if (occurrence <= end) last = occurrence;
    else end = middle;
  }
  return last;
}

/** Memoizes the most recently used results, so that schedules share them. */
function memoize<T>(create: (key: string) => T, maxEntries: number): (key: string) => T {
  const cache = new Map<string, T>();
  return (key) => {
    const value = cache.get(key) ?? create(key);
    cache.delete(key);
    cache.set(key, value);
    if (cache.size > maxEntries) cache.delete(cache.keys().next().value!);
    return value;
  };
}

const localTimesOf = memoize(parseCron, CRON_CACHE_ENTRIES_MAX);
const offsetLookupOf = memoize(createOffsetLookup, TIME_ZONE_CACHE_ENTRIES_MAX);

function cronOccurrences(expression: string, timeZone: string | undefined): NextOccurrence {
  // Validates the expression. A schedule retains only its text, which is parsed again if the cache has evicted it.
  localTimesOf(expression);
  const nextLocal: NextOccurrence = (after) => localTimesOf(expression).nextLocal(after);
  if (timeZone === undefined) return nextLocal;
  const offsetAt = offsetLookupOf(timeZone);
  const nextFirstPass = (after: number): number => {
    for (let local = nextLocal(after + offsetAt(after)); Number.isFinite(local); local = nextLocal(local)) {
      const instant = firstInstantOf(local, offsetAt);
      if (instant > after) return instant;
    }
    return Number.POSITIVE_INFINITY;
  };
  return (after) => {
    const earlier = offsetAt(after - DST_SHIFT_MS_MAX);
    const later = offsetAt(after + DST_SHIFT_MS_MAX);
    if (earlier <= later) return nextFirstPass(after);
    // The clocks are set back nearby, repeating the local times from `transition + later` to
    // `repeatEnd`.
    const transition = findTransition(after - DST_SHIFT_MS_MAX, after + DST_SHIFT_MS_MAX, offsetAt);
    const repeatEnd = transition + earlier;
    const local = nextLocal(Math.max(after, transition - 1) + later);
    const repeats = local < repeatEnd && localTimesOf(expression).isPeriodicAt(local);
    const secondPass = repeats ? local - later : Number.POSITIVE_INFINITY;
    if (after < transition) return Math.min(secondPass, nextFirstPass(after));
    return Math.min(secondPass, nextFirstPass(Math.max(after, repeatEnd - later - 1)));
  };
}

/** A local time is represented as the instant at which a UTC clock shows the same time. */
interface LocalTimes {
  readonly nextLocal: NextOccurrence;
  /** Returns whether the task runs at least hourly around this time. */
  readonly isPeriodicAt: (local: number) => boolean;
}

/** As in cron, a day matches if either its day of the month or its day of the week does. */
const CRON_OPTIONS = { domAndDow: false, legacyMode: true } as const;
/** croner gives each pattern a table of 10,000 years, which takes 80 KB. Our syntax has no year field, so all share one. */
let everyYear: number[] | undefined;
/**
 * A table of the years 1970 to 1997, in which every calendar occurs. croner would search 400 years for an expression that never
 * matches, and any user with a queue can make the leader evaluate one.
 */
const CALENDAR_CYCLE = Array.from({ length: 1_999 }, (_, year) => Number(year >= 1_970 && year < 1_998));

function parseCron(expression: string): LocalTimes {
  if (typeof expression !== "string" || expression === "") throw invalidArgument("when", "must be a non-empty string");
  const croner = (
    loadCroner as unknown as () => { readonly CronDate: typeof CronDate; readonly CronPattern: typeof CronPattern }
  )();
  try {
    // sloppyRanges allows a start with a step, such as 5/15, as in Quartz and Kubernetes.
    const syntax = { mode: "5-or-6-parts", sloppyRanges: true } as const;
    if (expression.includes(":")) throw new Error("dates are not supported");
    const pattern = new croner.CronPattern(expression, undefined, syntax);
    everyYear ??= pattern.year;
    pattern.year = everyYear;
    const search = (within: CronPattern, after: number): number =>
      new croner.CronDate(dateOf(after), 0).increment(within, CRON_OPTIONS, false)?.getTime() ?? Number.POSITIVE_INFINITY;
    const nextLocal: NextOccurrence = (after) => search(pattern, after);
    const oneCycle = Object.assign(Object.create(pattern) as CronPattern, { starYear: false, year: CALENDAR_CYCLE });
    if (!Number.isFinite(search(oneCycle, 0))) throw new Error("it never matches");
    const { hour } = pattern;
    const hasPeriodicMinutes = /[*/]/.test(expression.trim().split(/\s+/).at(-5) ?? "");
    return {
      nextLocal,
      isPeriodicAt: (local) =>
        hasPeriodicMinutes || [-HOUR_MS, HOUR_MS].every((step) => hour[dateOf(local + step).getUTCHours()] === 1),
    };
  } catch (error) {
    throw invalidArgument(
      "when",
      `${JSON.stringify(expression)} is not a valid cron expression such as "0 3 * * *": ${messageOf(error)}`,
    );
  }
}

/** Temporal would reject names that Intl accepts and stored schedules may have, such as "PST" and "SystemV/EST5EDT". */
function createOffsetLookup(timeZone: string): OffsetAt {
  const format = bestEffort(() => new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" }));
  if (format === undefined)
    throw invalidArgument("timeZone", `must be an IANA time zone such as "Europe/Berlin", got ${JSON.stringify(timeZone)}`);
  return (instant) => {
    const [, sign = "+", hours = 0, minutes = 0] = /GMT(.)(\d\d):(\d\d)/.exec(format.format(instant)) ?? [];
    return (sign === "+" ? 60_000 : -60_000) * (Number(hours) * 60 + Number(minutes));
  };
}

/** Returns the first instant at which the zone's clocks show this local time or a later one. */
function firstInstantOf(local: number, offsetAt: OffsetAt): number {
  const before = offsetAt(local - DAY_MS);
  if (offsetAt(local - before) === before) return local - before;
  const after = offsetAt(local + DAY_MS);
  if (offsetAt(local - after) === after) return local - after;
  // The clocks skip this local time somewhere between these two instants.
  return findTransition(local - after, local - before, offsetAt);
}

/** Returns the first instant in (from, to] whose offset differs from that at `from`. */
function findTransition(from: number, to: number, offsetAt: OffsetAt): number {
  const before = offsetAt(from);
  let low = Math.floor(from);
  let high = Math.ceil(to);
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2);
    if (offsetAt(middle) === before) low = middle;
    else high = middle;
  }
  return high;
}

/** For a stored timetable, which this version may be unable to parse. Each result is a later valid time, or Infinity. */
export function parseTimetableOrEmpty(timetable: Timetable): NextOccurrence {
  const nextOccurrence = bestEffort(() => parseTimetable(timetable));
  return (after) => {
    const next = bestEffort(() => nextOccurrence?.(after)) ?? Number.NaN;
    return next > after && !Number.isNaN(dateOf(next).getTime()) ? next : Number.POSITIVE_INFINITY;
  };
}

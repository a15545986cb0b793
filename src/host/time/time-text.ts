/**
 * Parses durations and points in time. The grammar is strict on purpose: the result decides which data
 * a restore or revert brings back, so anything ambiguous is an error instead of a guess.
 */
import { WALL_MS_MAX } from "../../core/limits.ts";
import { invalidArgument } from "../../errors.ts";
import { dateOf } from "./clock.ts";
import { DAY_MS, HOUR_MS } from "./time-units.ts";

/** How far ahead of this machine's clock a time in the past may appear, because it came from the cluster's clock. */
const PAST_TIME_SKEW_MS_MAX = 60_000;
const UNIT_MS: Readonly<Record<string, number>> = {
  ns: 1e-6,
  us: 1e-3,
  // Go accepts both the micro sign and the Greek letter.
  "\u00B5s": 1e-3,
  "\u03BCs": 1e-3,
  ms: 1,
  s: 1000,
  m: 60_000,
  h: HOUR_MS,
  d: DAY_MS,
  w: 7 * DAY_MS,
  sec: 1000,
  second: 1000,
  min: 60_000,
  minute: 60_000,
  hour: HOUR_MS,
  day: DAY_MS,
  week: 7 * DAY_MS,
};
const DURATION_PART = /(\d+(?:\.\d*)?|\.\d+) ?(?:(second|sec|minute|min|hour|day|week)s?|([nu\u00B5\u03BCm]s|[smhdw])) ?/gy;
const ISO_8601 = /^(\d{4}-\d\d-\d\d)(?:[t ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(z|[+-]\d\d:?\d\d)?)?$/;
/** Longer than any valid time, and short enough for the patterns to fail quickly. */
const TIME_LENGTH_MAX = 100;

/**
 * Parses a duration as Go writes it ("300ms", "1h30m") or as people do ("1h 30m", "7d", "2 weeks"). A day has 24 hours.
 * Returns milliseconds, or undefined if it is invalid or negative.
 */
export function parseDuration(text: string): number | undefined {
  if (/^[+-]?0$/.test(text)) return 0;
  // "1M" may mean a month.
  if (text.length > TIME_LENGTH_MAX || /M(?![A-Za-z])/.test(text)) return undefined;
  const ms = sumParts(text.replace(/^[+-]/, "").toLowerCase());
  return text.startsWith("-") && ms !== 0 ? undefined : ms;
}

/**
 * Returns milliseconds since the Unix epoch. Accepts a Date, "now", a duration followed by "ago"
 * ("10 minutes ago", "1h30m ago"), and ISO 8601, which is in local time unless it has an offset.
 * Throws INVALID_ARGUMENT for `name` otherwise.
 */
export function parseTime(time: unknown, name: string, nowMs: number): number {
  // oxlint-disable-next-line no-restricted-globals -- this reads no clock
  const timeMs = typeof time === "string" ? parseText(time, nowMs) : time instanceof Date ? time.getTime() : Number.NaN;
  if (timeMs >= 0 && timeMs <= WALL_MS_MAX) return Math.floor(timeMs);
  const got = typeof time === "string" ? JSON.stringify(time.slice(0, TIME_LENGTH_MAX)) : String(time);
  throw invalidArgument(name, `must be a time such as "10 minutes ago" or "2026-03-01T14:02:00Z", got ${got}`);
}

/**
 * Like parseTime(), but also rejects a time in the future. A mistyped year or time zone would otherwise
 * restore the newest revision, including the damage.
 */
export function parsePastTime(time: unknown, name: string, nowMs: number): number {
  const timeMs = parseTime(time, name, nowMs);
  if (timeMs <= nowMs + PAST_TIME_SKEW_MS_MAX) return timeMs;
  throw invalidArgument(name, `${formatTime(timeMs)} is in the future; check the date and the time zone, or specify a revision`);
}

/** Formats a wall-clock time as ISO 8601 in UTC. */
export function formatTime(wallMs: number): string {
  return dateOf(wallMs).toISOString();
}

function parseText(original: string, nowMs: number): number {
  if (original.length > TIME_LENGTH_MAX) return Number.NaN;
  const text = original.trim().toLowerCase();
  if (text === "now") return nowMs;
  if (text.endsWith(" ago")) {
    const duration = text.slice(0, -" ago".length).replace(/^an? /, "1 ");
    return nowMs - (sumParts(duration) ?? Number.NaN);
  }
  const [, date, time = "00:00", offset = ""] = ISO_8601.exec(text) ?? [];
  /* oxlint-disable no-restricted-globals -- this reads no clock */
  // Date.parse() moves a day such as February 30 into the next month.
  if (new Date(`${date}T00:00Z`).toJSON()?.slice(0, 10) !== date) return Number.NaN;
  return Date.parse(`${date}T${time}${offset.toUpperCase()}`);
  /* oxlint-enable no-restricted-globals */
}

/** Returns undefined unless the text consists of counts with their units. */
function sumParts(text: string): number | undefined {
  let ms = 0;
  let matched = "";
  for (const [part, count, unit, shortUnit] of text.matchAll(DURATION_PART)) {
    ms += Number(count) * UNIT_MS[unit ?? shortUnit!]!;
    matched += part;
  }
  return matched === text && text !== "" && Number.isSafeInteger(Math.ceil(ms)) ? ms : undefined;
}

/** Validates the arguments that schedule() and the stored schedules of queues share. */
import { invalidArgument } from "../../errors.ts";
import { parseTimetable, type NextOccurrence, type StoredTimetable, type Timetable } from "../../host/time/timetable.ts";
import { checkChoice, checkNumber } from "../validation.ts";
import type { FeatureHost } from "../scope/scope.ts";
import { FailureLog } from "./failure-log.ts";
import type { Recurrence, RecurrenceOptions } from "../recurrence.ts";

export const RECURRENCE_OPTIONS: readonly string[] = ["timeZone", "ifMissed", "misfireGraceMs", "ifOverlapping"];
/** Intl also accepts abbreviations that are not IANA's, and reads "BST" as Bangladesh. Stored schedules may still have them. */
const ABBREVIATED_ZONE = /^(?!UTC|UCT|GMT|CET|EET|MET|WET|EST|MST|HST|PRC|ROC|ROK)[a-z]{3}$/i;

export interface ParsedRecurrence {
  /** In its normal form. */
  readonly timetable: Timetable;
  readonly misfires: Omit<StoredTimetable, keyof Timetable>;
  readonly nextOccurrence: NextOccurrence;
  readonly allowsOverlap: boolean;
}

/** Throws INVALID_ARGUMENT. */
export function parseRecurrence(when: Recurrence, options: RecurrenceOptions): ParsedRecurrence {
  const { ifMissed = "latest", misfireGraceMs, ifOverlapping, timeZone } = options;
  checkChoice(ifMissed, "ifMissed", ["latest", "skip", "all"]);
  checkNumber(misfireGraceMs, "misfireGraceMs", { min: 1, max: Number.POSITIVE_INFINITY, integer: false });
  checkChoice(ifOverlapping, "ifOverlapping", ["skip", "allow"]);
  if (typeof when !== "string" && (when?.everyMs === undefined || Object.keys(when).length !== 1))
    throw invalidArgument(
      "when",
      'must be a cron expression such as "0 3 * * *", or { everyMs }; options are an argument of their own',
    );
  if (typeof timeZone === "string" && ABBREVIATED_ZONE.test(timeZone))
    throw invalidArgument("timeZone", `must be an IANA time zone such as "Europe/London", got the abbreviation "${timeZone}"`);
  const nextOccurrence = parseTimetable({ ...(typeof when === "string" ? { cron: when } : when), timeZone });
  return {
    timetable:
      typeof when === "string"
        ? { cron: when.trim().replaceAll(/\s+/g, " "), timeZone: timeZone ?? "UTC" }
        : { everyMs: when.everyMs },
    // JSON has no Infinity.
    misfires: { ifMissed, misfireGraceMs: misfireGraceMs && Math.min(misfireGraceMs, Number.MAX_SAFE_INTEGER) },
    nextOccurrence,
    allowsOverlap: ifOverlapping === "allow",
  };
}

const WEEKDAYS: readonly string[] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/**
 * Returns how other libraries read a valid cron expression differently, and what to write instead.
 * test/interop/migration-guides.interop.test.ts compares this with node-cron, cron and cron-parser.
 */
export function describeAmbiguity(cron: string): string | undefined {
  const [day = "*", , weekday = "*"] = cron.includes(" ") ? cron.toUpperCase().split(" ").slice(-3) : [];
  if (![day, weekday].some((field) => field === "*" || field === "?") && !weekday.startsWith("+"))
    return (
      "runs when either the day of the month or the weekday matches, whereas node-cron requires both; " +
      'put "+" before the weekday to require both, or use one schedule for each'
    );
  for (const [, start = "", step] of weekday.matchAll(/(?<=^\+?|,)(\w+)\/(\d+)/g)) {
    const first = WEEKDAYS.includes(start) ? WEEKDAYS.indexOf(start) : Number(start);
    // Other libraries continue a step up to 7, which also means Sunday.
    if (first > 0 && first < 7 && (7 - first) % Number(step) === 0)
      return "excludes Sunday, whereas BullMQ and the cron package include it; list the weekdays instead";
  }
  return undefined;
}

/** One per client, because an application may upsert the same expression for every customer. */
const ambiguityLogs = new WeakMap<FeatureHost, FailureLog>();

/** Warns about an expression that would silently change its meaning when it is copied from another library. */
export function warnIfAmbiguous(host: FeatureHost, name: string, { cron }: Timetable): void {
  const ambiguity = cron === undefined ? undefined : describeAmbiguity(cron);
  if (ambiguity === undefined) return;
  if (!ambiguityLogs.has(host)) ambiguityLogs.set(host, new FailureLog(host.clock, host.log));
  /**
   * @message has the cron expression
   * Other cron libraries read this expression differently, so it may run on days that you do not expect. Rewrite it as the
   * message suggests.
   */
  ambiguityLogs.get(host)!.warn(`has the cron expression "${cron}", which ${ambiguity}`, { kind: "schedule", name });
}

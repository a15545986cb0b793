/** Validates the arguments that schedule() and the stored schedules of queues share. */
import { invalidArgument } from "../../errors.ts";
import { parseTimetable, type NextOccurrence, type StoredTimetable, type Timetable } from "../../host/timetable.ts";
import type { Recurrence, RecurrenceOptions } from "../../client/task.ts";
import { checkChoice, checkNumber } from "../../client/validation.ts";

export const RECURRENCE_OPTIONS: readonly string[] = ["timeZone", "ifMissed", "misfireGraceMs", "ifOverlapping"];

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

/**
 * The instants at which a schedule ticks, in milliseconds since the Unix epoch.
 *
 * The library croner finds the local times that an expression matches. This file turns them into
 * instants, because croner's rules for summer time depend on the form of the expression: it drops
 * a skipped 02:30 for "30 2,14 * * *", and runs a doubled one twice. Here one rule holds for all.
 */
import type { Cron } from "croner";
import { invalidArgument, messageOf } from "../../../errors.ts";
import { dateOf } from "../../../host/clock.ts";
import { checkNumber, describeValue } from "../../checks.ts";
import type { ScheduleOptions } from "../../job.ts";
import { checkWords } from "../locks/lock-request.ts";
import loadCroner from "./load-croner.cts";

const EVERY_MS_MIN = 10;
const DAY_MS = 86_400_000;
const EVERY_MS_MAX = 3_660 * DAY_MS;

/** Returns the first tick after an instant, or Infinity if there is none. */
export type NextTick = (after: number) => number;

/** Returns how many milliseconds a zone's clocks are ahead of UTC at an instant. */
type OffsetAt = (instant: number) => number;

/** Throws INVALID_ARGUMENT. */
export function ticksOf({ cron, everyMs, timeZone }: Pick<ScheduleOptions, "cron" | "everyMs" | "timeZone">): NextTick {
  if (cron !== undefined && everyMs === undefined) return cronTicks(cron, timeZone);
  if (cron !== undefined || everyMs === undefined) throw invalidArgument("options", "a schedule has either cron or everyMs");
  if (timeZone !== undefined) throw invalidArgument("timeZone", "it applies to cron, not to everyMs");
  checkNumber(everyMs, "everyMs", { min: EVERY_MS_MIN, max: EVERY_MS_MAX });
  return (after) => (Math.floor(after / everyMs) + 1) * everyMs;
}

function cronTicks(expression: string, timeZone: string | undefined): NextTick {
  const nextLocal = localTimesOf(expression);
  if (timeZone === undefined) return nextLocal;
  const offsetAt = offsetsOf(timeZone);
  return (after) => {
    // The loop passes over the rest of a doubled hour, whose local times have all had their tick.
    for (let local = nextLocal(after + offsetAt(after)); Number.isFinite(local); local = nextLocal(local)) {
      const instant = firstInstantOf(local, offsetAt);
      if (instant > after) return instant;
    }
    return Number.POSITIVE_INFINITY;
  };
}

/** A local time is written as the instant at which a clock in UTC shows it. */
function localTimesOf(expression: string): NextTick {
  checkWords(expression, "cron");
  const croner = (loadCroner as unknown as () => { readonly Cron: typeof Cron })();
  try {
    const cron = new croner.Cron(expression, { utcOffset: 0, mode: "5-or-6-parts" });
    if (cron.getOnce() !== null) throw new Error("it is a date");
    if (cron.nextRun(dateOf(0)) === null) throw new Error("no day matches it");
    return (after) => cron.nextRun(dateOf(after))?.getTime() ?? Number.POSITIVE_INFINITY;
  } catch (error) {
    throw invalidArgument("cron", `${describeValue(expression)} is no expression like "0 3 * * *": ${messageOf(error)}`);
  }
}

function offsetsOf(timeZone: string): OffsetAt {
  let format: Intl.DateTimeFormat;
  try {
    format = new Intl.DateTimeFormat("en-US", { timeZone, timeZoneName: "longOffset" });
  } catch {
    throw invalidArgument("timeZone", `it must be a name like "Europe/Berlin", not ${describeValue(timeZone)}`);
  }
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
  // The clocks jump over the local time, somewhere between these two instants.
  let [early, late] = [local - after, local - before];
  while (late - early > 1) {
    const middle = Math.floor((early + late) / 2);
    if (offsetAt(middle) === before) early = middle;
    else late = middle;
  }
  return late;
}

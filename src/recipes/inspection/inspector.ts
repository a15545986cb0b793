/** Assembles the implementation of `client.inspect` and `client.admin`, which is loaded on first use. */
import type { Admin, Inspection } from "../../client/inspection.ts";
import type { Scope } from "../scope.ts";
import { readChildren, search } from "./keys.ts";
import { forceRelease, readLeases, readLocks } from "./locks.ts";
import { readQueues } from "./queues.ts";
import { readRateLimiters } from "./rate-limiters.ts";
import { readSchedules, runSchedule, setPaused } from "./schedules.ts";
import { parseListOptions, Lister } from "./lister.ts";

export function createInspector(scope: Scope, namespace: string): Inspection & Admin {
  const lister = new Lister(scope, namespace);
  return {
    children: (prefix, options) => readChildren(lister, prefix, options),
    search: (range, text, options) => search(lister, range, text, options),
    locks: (options) => readLocks(lister, parseListOptions("locks", options)),
    leases: (options) => readLeases(lister, options),
    schedules: (options) => readSchedules(lister, parseListOptions("schedules", options)),
    queues: (options) => readQueues(lister, parseListOptions("queues", options)),
    rateLimiters: (options) => readRateLimiters(lister, parseListOptions("limiters", options)),
    forceRelease: (name, options) => forceRelease(lister, name, options),
    runSchedule: (name, options) => runSchedule(lister, name, options),
    pauseSchedule: (name, options) => setPaused(lister, name, true, options),
    resumeSchedule: (name, options) => setPaused(lister, name, false, options),
  };
}

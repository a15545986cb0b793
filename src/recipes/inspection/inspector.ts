/** Assembles the implementation of `client.inspect`, which is loaded on first use. */
import type { Inspection } from "../../client/inspection.ts";
import type { Scope } from "../scope.ts";
import { readChildren, search } from "./keys.ts";
import { forceRelease, readLeases, readLocks } from "./locks.ts";
import { readQueues } from "./queues.ts";
import { readSchedules, runSchedule, setPaused } from "./schedules.ts";
import { parseListing, Surveyor } from "./surveyor.ts";

export function createInspector(scope: Scope, namespace: string): Inspection {
  const surveyor = new Surveyor(scope, namespace);
  return {
    children: (prefix, options) => readChildren(surveyor, prefix, options),
    search: (range, text, options) => search(surveyor, range, text, options),
    locks: (options) => readLocks(surveyor, parseListing(options)),
    leases: (options) => readLeases(surveyor, options),
    schedules: (options) => readSchedules(surveyor, parseListing(options)),
    queues: (options) => readQueues(surveyor, parseListing(options)),
    forceRelease: (name, options) => forceRelease(surveyor, name, options),
    runSchedule: (name, options) => runSchedule(surveyor, name, options),
    pauseSchedule: (name, options) => setPaused(surveyor, name, true, options),
    resumeSchedule: (name, options) => setPaused(surveyor, name, false, options),
  };
}

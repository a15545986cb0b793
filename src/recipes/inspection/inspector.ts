/** Assembles the implementation of `client.inspect`, which is loaded on first use. */
import type { Inspection } from "../../client/inspection.ts";
import type { Scope } from "../scope.ts";
import { readChildren, search } from "./keys.ts";
import { forceRelease, readLeases, readLocks } from "./locks.ts";
import { readQueues } from "./queues.ts";
import { readSchedules, runSchedule, setPaused } from "./schedules.ts";
import { parseListOptions, Lister } from "./lister.ts";

export function createInspector(scope: Scope, namespace: string): Inspection {
  const lister = new Lister(scope, namespace);
  return {
    children: (prefix, options) => readChildren(lister, prefix, options),
    search: (range, text, options) => search(lister, range, text, options),
    locks: (options) => readLocks(lister, parseListOptions(options)),
    leases: (options) => readLeases(lister, options),
    schedules: (options) => readSchedules(lister, parseListOptions(options)),
    queues: (options) => readQueues(lister, parseListOptions(options)),
    forceRelease: (name, options) => forceRelease(lister, name, options),
    runSchedule: (name, options) => runSchedule(lister, name, options),
    pauseSchedule: (name, options) => setPaused(lister, name, true, options),
    resumeSchedule: (name, options) => setPaused(lister, name, false, options),
  };
}

/** Assembles the implementation of `client.inspect` and `client.admin`, which is loaded on first use. */
import type { Scope } from "../client/scope/scope.ts";
import { readChildren, search, readLeases } from "../client/listings/key-inspection.ts";
import { forceRelease, readLocks } from "./locks/client/lock-inspection.ts";
import { readSchedules, runSchedule, setPaused, readTaskSummaries } from "./tasks/client/schedule-inspection.ts";
import { parseListOptions, Lister } from "../client/listings/lister.ts";
import type { Admin, Inspection } from "./api.ts";
import { deleteMachine, readMachines, upgradeMachine } from "./machines/client/machine-inspection.ts";
import { readQueues } from "./queues/client/queue-pages.ts";
import { readRateLimiters } from "./rate-limits/client/limiter-inspection.ts";

export function createInspector(scope: Scope): Inspection & Admin {
  const lister = new Lister(scope, scope.namespace);
  return {
    listChildren: (prefix, options) => readChildren(lister, prefix, options),
    search: (range, text, options) => search(lister, range, text, options),
    async listLocks(options) {
      const request = parseListOptions("locks", options);
      return await readLocks(lister, request, await readTaskSummaries(lister, request));
    },
    listLeases: (options) => readLeases(lister, options),
    listSchedules: (options) => readSchedules(lister, parseListOptions("schedules", options)),
    listMachines: (options) => readMachines(lister, parseListOptions("machines", options)),
    listQueues: (options) => readQueues(lister, parseListOptions("queues", options)),
    listRateLimiters: (options) => readRateLimiters(lister, parseListOptions("limiters", options)),
    forceRelease: (name, options) => forceRelease(lister, name, options),
    deleteMachine: (name, options) => deleteMachine(lister, name, options),
    upgradeMachine: (name, options) => upgradeMachine(lister, name, options),
    runSchedule: (name, options) => runSchedule(lister, name, options),
    pauseSchedule: (name, options) => setPaused(lister, name, true, options),
    resumeSchedule: (name, options) => setPaused(lister, name, false, options),
  };
}

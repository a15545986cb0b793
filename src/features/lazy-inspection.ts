/** `client.inspect` and `client.admin`. Most applications never use them, so they load their implementation on demand. */
import type { Admin, Inspection } from "../client/inspection.ts";
import type { Scope } from "../client/scope/scope.ts";
import type { createInspector } from "./inspection.ts";

let loading: Promise<{ readonly createInspector: typeof createInspector }> | undefined;

/** Only the first call takes real time, during which virtual time would pass, so test clusters make it in advance. */
export function loadInspector(): NonNullable<typeof loading> {
  return (loading ??= import("./inspection.ts"));
}

export function createLazyInspection(scope: Scope, namespace: string): { readonly inspect: Inspection; readonly admin: Admin } {
  const load = async (): Promise<Inspection & Admin> => (await loadInspector()).createInspector(scope, namespace);
  const inspect: Inspection = {
    children: async (...args) => (await load()).children(...args),
    search: async (...args) => (await load()).search(...args),
    locks: async (...args) => (await load()).locks(...args),
    leases: async (...args) => (await load()).leases(...args),
    schedules: async (...args) => (await load()).schedules(...args),
    queues: async (...args) => (await load()).queues(...args),
    rateLimiters: async (...args) => (await load()).rateLimiters(...args),
  };
  const admin: Admin = {
    forceRelease: async (...args) => (await load()).forceRelease(...args),
    runSchedule: async (...args) => (await load()).runSchedule(...args),
    pauseSchedule: async (...args) => (await load()).pauseSchedule(...args),
    resumeSchedule: async (...args) => (await load()).resumeSchedule(...args),
  };
  return { inspect, admin };
}

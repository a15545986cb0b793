/** `client.inspect`. Most applications never use it, so it loads its implementation on demand. */
import type { Inspection } from "../../client/inspection.ts";
import { EngineError } from "../../errors.ts";
import type { Scope } from "../scope.ts";
import type { createInspector } from "./inspector.ts";

let loading: Promise<{ readonly createInspector: typeof createInspector }> | undefined;

export function createLazyInspection(scope: Scope, namespace: string): Inspection {
  const load = async (): Promise<Inspection> => {
    if (scope.host.isEtcd === true)
      throw new EngineError("UNSUPPORTED", "etcd does not support inspect: use range() or scan()", {
        feature: "inspect",
        server: "etcd",
      });
    return (await (loading ??= import("./inspector.ts"))).createInspector(scope, namespace);
  };
  return {
    children: async (...args) => (await load()).children(...args),
    search: async (...args) => (await load()).search(...args),
    locks: async (...args) => (await load()).locks(...args),
    leases: async (...args) => (await load()).leases(...args),
    schedules: async (...args) => (await load()).schedules(...args),
    queues: async (...args) => (await load()).queues(...args),
    forceRelease: async (...args) => (await load()).forceRelease(...args),
    runSchedule: async (...args) => (await load()).runSchedule(...args),
    pauseSchedule: async (...args) => (await load()).pauseSchedule(...args),
    resumeSchedule: async (...args) => (await load()).resumeSchedule(...args),
  };
}

/** How long one client's callers wait for locks and hold them. Names are not recorded, because there may be any number. */
import { metricsOf, type FeatureHost } from "../../../client/scope/scope.ts";
import { LatencyHistogram } from "../../../core/latency-histogram.ts";
import type { LockKind } from "../api.ts";

type Times = Readonly<Record<"wait" | "hold", LatencyHistogram>>;

export const createLockTimes = (): Map<LockKind, Times> => new Map();

/** Returns undefined if the client has no metrics. */
export function lockTimesOf(host: FeatureHost, kind: LockKind): Times | undefined {
  const byKind = metricsOf(host, createLockTimes);
  if (byKind?.has(kind) === false) byKind.set(kind, { wait: new LatencyHistogram(), hold: new LatencyHistogram() });
  return byKind?.get(kind);
}

/** Polls the cluster's diagnostics, and transfers only what is new. */
import { POLL_MS } from "../limits.ts";
import { call, type Result } from "../state/api.ts";
import { useQuery } from "../state/query.ts";
import { mergeReports, timeOf, type MemberReport } from "./series.ts";

export interface ClusterState extends Result<"diagnostics"> {
  /** Each member's accumulated reports by ID, which are kept while it is unreachable. */
  readonly history: ReadonlyMap<string, MemberReport>;
}

async function loadCluster(signal: AbortSignal, previous: ClusterState | undefined): Promise<ClusterState> {
  const reporting = previous?.members.filter(({ report }) => report !== undefined).map(({ id }) => id) ?? [];
  const newest = reporting.map((id) => timeOf(previous!.history.get(id)!.samples.at(-1), 0));
  const sinceMs = newest.length === 0 ? 0 : Math.min(...newest);
  let next = await call("diagnostics", { sinceMs }, signal);
  // A member that was unreachable has older events to report.
  if (sinceMs > 0 && next.members.some(({ id, report }) => report !== undefined && !reporting.includes(id)))
    next = await call("diagnostics", { sinceMs: 0 }, signal);
  const history = next.members.flatMap(({ id, report }) => {
    const merged = report === undefined ? previous?.history.get(id) : mergeReports(previous?.history.get(id), report);
    return merged === undefined ? [] : [[id, merged] as const];
  });
  return { ...next, history: new Map(history) };
}

export const useCluster = () => useQuery("cluster", loadCluster, POLL_MS);

/** Returns the entries of all members, newest first. */
export function listEntries<T extends { recordedAt: string }>(
  { members, history }: ClusterState,
  select: (report: MemberReport) => readonly T[],
) {
  return members
    .flatMap(({ id, name }) =>
      (history.has(id) ? select(history.get(id)!) : []).map((entry) => ({ ...entry, member: name })).toReversed(),
    )
    .toSorted((a, b) => timeOf(b) - timeOf(a));
}

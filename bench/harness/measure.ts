/** Runs workloads on the engine or a floor and measures their cost. */
import { leaderOf } from "../../test/support/process-cluster.ts";
import type { LoadResult } from "./load.ts";
import type { Member, Operation, Watchers } from "./protocol.ts";

export interface Measurement extends LoadResult {
  readonly perSecond: number;
  /** CPU time per operation, summed over all members and including the callers. */
  readonly cpuPerOperationUs: number;
}

/**
 * Runs one workload with the callers in the leader's process, and measures the total cost across
 * all processes.
 */
export async function measure(
  members: readonly Member[],
  load: {
    readonly operation: Operation;
    readonly clients: number;
    readonly seconds: number;
    readonly keys: number;
    readonly watchers?: Watchers;
    readonly backups?: boolean;
    readonly perSecond?: number;
  },
): Promise<Measurement> {
  const leader = await leaderOf(members);
  const others = members.filter((member) => member !== leader);
  const totalCpuUs = async (): Promise<number> => {
    const responses = await Promise.all(others.map((member) => member.request<{ readonly cpuUs: number }>({ kind: "cpu" })));
    return responses.reduce((sum, { cpuUs }) => sum + cpuUs, 0);
  };
  const before = await totalCpuUs();
  const result = await leader.request<LoadResult>({ kind: "load", ...load });
  const cpu = (await totalCpuUs()) - before + result.cpuUs;
  return { ...result, perSecond: result.operations / result.seconds, cpuPerOperationUs: cpu / result.operations };
}

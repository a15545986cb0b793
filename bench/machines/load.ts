/**
 * How a member of comparison.ts is driven. It prints a line once it is ready, and then responds to each line of JSON with
 * another. Only the leader runs the callers, unless the load says otherwise.
 */
import { createInterface } from "node:readline";

export interface MachineLoad {
  readonly operation: "write" | "linearizable" | "eventual" | "inspect";
  readonly callers: number;
  readonly durationMs: number;
  /** Ends the load early. */
  readonly maxCalls?: number;
  /** Makes a follower run the callers too. */
  readonly isForAnyRole?: boolean;
  /** Times each call of a single caller. */
  readonly isTimed?: boolean;
}

export interface MachineReport {
  readonly perSecond: number;
  /** The response to a timed load. */
  readonly latencyMs?: Readonly<Record<"p50" | "p99" | "max", number>>;
  /** The response to "inspect". */
  readonly footprint?: Readonly<Record<"rssBytes" | "heapBytes" | "storeBytes" | "openMs", number>>;
}

type Call = (account: string) => Promise<unknown>;

interface LoadTarget {
  isLeader(): boolean;
  createCall(operation: MachineLoad["operation"]): Call;
  inspect?(): Promise<NonNullable<MachineReport["footprint"]>>;
}

const ACCOUNTS = 10_000;

async function measure(call: Call, load: MachineLoad): Promise<MachineReport> {
  const { callers, durationMs, maxCalls = Number.POSITIVE_INFINITY, isTimed = false } = load;
  const latenciesMs: number[] = [];
  const startedAt = performance.now();
  let calls = 0;
  const runCaller = async (): Promise<void> => {
    for (let now; calls < maxCalls && (now = performance.now()) < startedAt + durationMs;) {
      calls++;
      await call(`account-${Math.floor(Math.random() * ACCOUNTS)}`);
      if (isTimed) latenciesMs.push(performance.now() - now);
    }
  };
  await Promise.all(Array.from({ length: callers }, runCaller));
  const perSecond = (1_000 * calls) / (performance.now() - startedAt);
  if (!isTimed) return { perSecond };
  latenciesMs.sort((a, b) => a - b);
  const at = (fraction: number): number => latenciesMs[Math.floor(fraction * (calls - 1))]!;
  return { perSecond, latencyMs: { p50: at(0.5), p99: at(0.99), max: at(1) } };
}

/** Resolves when the input ends. */
export async function serveLoads(target: LoadTarget): Promise<void> {
  const respond = (report: MachineReport): boolean => process.stdout.write(`${JSON.stringify(report)}\n`);
  respond({ perSecond: 0 });
  for await (const line of createInterface({ input: process.stdin })) {
    const load = JSON.parse(line) as MachineLoad;
    if (!target.isLeader() && load.isForAnyRole !== true) respond({ perSecond: 0 });
    else if (load.operation === "inspect") respond({ perSecond: 0, footprint: await target.inspect!() });
    else respond(await measure(target.createCall(load.operation), load));
  }
}

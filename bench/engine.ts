/** Starts one or three members of the engine as processes, so that they can be measured. */
import { ProcessCluster, type ClusterOptions } from "#process-cluster";
import type { Members, Request } from "./work.ts";

export type Mode = "durable" | "relaxed" | "slow" | "memory" | "timed";

/**
 * The options of the engine for each mode. In all modes but `relaxed`, an acknowledged write is
 * synced on a majority. `home` is the folder of the benchmark's programs.
 */
const modes = (home: string): Readonly<Record<Mode, ClusterOptions["engine"] & {}>> => ({
  durable: {},
  /** Members do not sync anything. */
  relaxed: { unsafeNoFsync: true },
  /** Each sync takes 2 ms more. */
  slow: { workerUrl: new URL("slow/worker.js", home) },
  /** Members have their record store in memory. */
  memory: { store: "memory" },
  /** The node's thread measures how long it was held up. */
  timed: { workerUrl: new URL("timed/worker.js", home) },
});

/** Makes a cluster whose members are not started yet. */
export function createMembers(options: Omit<ClusterOptions, "program">, home: string = import.meta.url): Promise<Members> {
  return ProcessCluster.create<Request>({ ...options, program: new URL("member.js", home) });
}

/** Starts the members, and writes each of `keys` keys once. */
export async function startEngine(options: {
  readonly directoryPrefix: string;
  readonly nodes: 1 | 3;
  readonly mode: Mode;
  readonly keys: number;
  /** The URL of a copy of this folder that uses another build of the engine (against.ts). */
  readonly home?: string;
}): Promise<Members> {
  const { mode, keys, home = import.meta.url, ...rest } = options;
  const cluster = await createMembers({ ...rest, engine: modes(home)[mode] }, home);
  await cluster.start();
  if (keys > 0) await (await cluster.leader()).ask({ kind: "fill", keys });
  return cluster;
}

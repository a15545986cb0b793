/** Starts a one- or three-member cluster of child processes for benchmarking. */
import { ProcessCluster, type ClusterOptions } from "../../test/support/process-cluster.ts";
import type { Members, Request } from "./protocol.ts";

/** The URL of the compiled bench/, in which "d-engine" is this build. */
export const HOME: string = new URL("..", import.meta.url).href;

export type Mode = "durable" | "relaxed" | "slow" | "memory" | "timed";

/**
 * Engine options for each mode. In every mode except `relaxed`, an acknowledged write has been
 * synced on a quorum. `home` is the directory of the benchmark programs.
 */
const modes = (home: string): Readonly<Record<Mode, ClusterOptions["engine"] & {}>> => ({
  durable: {},
  /** No fsync at all. */
  relaxed: { unsafeNoFsync: true },
  /** Adds 2 ms to every sync. */
  slow: { workerUrl: new URL("harness/slow/worker.ts", home) },
  /** In-memory record store. */
  memory: { recordStore: "memory" },
  /** Records event-loop stalls on the node thread. */
  timed: { workerUrl: new URL("harness/timed/worker.ts", home) },
});

/** Creates a cluster without starting its members. */
export function createMembers(options: Omit<ClusterOptions, "program">, home: string = HOME): Promise<Members> {
  return ProcessCluster.create<Request>({ isPlaintext: true, ...options, program: new URL("harness/member.ts", home) });
}

/** Starts the members, and writes each of `keys` keys once. */
export async function startEngine(options: {
  readonly directoryPrefix: string;
  readonly nodes: 1 | 3;
  readonly mode: Mode;
  readonly keys: number;
  /** URL of a copy of bench/ that resolves to another build of the engine (compare-builds.ts). */
  readonly home?: string;
}): Promise<Members> {
  const { mode, keys, home = HOME, ...rest } = options;
  const cluster = await createMembers({ ...rest, engine: modes(home)[mode] }, home);
  await cluster.start();
  if (keys > 0) await (await cluster.leader()).request({ kind: "fill", keys });
  return cluster;
}

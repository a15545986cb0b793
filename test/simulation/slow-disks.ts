/** Runs a cluster whose disks all become slow, and counts its elections. */
import { HEALTHY_DISK } from "../../src/testing/simulated/sim-disk.ts";
import { ObservedCluster } from "./observed-cluster.ts";
import type { FaultyDiskSpeed } from "../../src/testing/test/faulty-disk.ts";

export const SLOW_SYNCS: FaultyDiskSpeed = { ...HEALTHY_DISK, syncMs: 400 };
const DURATION_MS = 30_000;

export interface SlowDisksOptions {
  readonly seed: number;
  readonly voters: number;
  readonly electionTimeoutMs: number;
  /** The mean time between two writes. */
  readonly writeIntervalMs: number;
  /** Whether the leader restarts once the disks are slow. */
  readonly restartsLeader: boolean;
}

export interface SlowDisksResult {
  /** By how much the term has risen. */
  readonly terms: number;
  readonly hasLeader: boolean;
  readonly failedWrites: number;
}

export async function simulate(options: SlowDisksOptions): Promise<SlowDisksResult> {
  const { seed, voters, electionTimeoutMs, writeIntervalMs, restartsLeader } = options;
  const engine = { electionTimeoutMs, heartbeatMs: electionTimeoutMs / 10, timeoutMs: 20_000 };
  const cluster = new ObservedCluster({ seed, nodes: voters, engine, segmentBytes: 32 << 10 });
  const { nodes, scheduler } = cluster;
  const random = cluster.random.split("writes");
  const term = (): number => Math.max(...nodes.map((node) => cluster.inspect(node)?.raft?.term ?? 0));
  const leader = () => nodes.find((node) => node.engine?.isLeader() === true);
  for (const node of nodes) cluster.start(node);
  await scheduler.advance(5 * electionTimeoutMs);
  const firstTerm = term();
  for (const { disk } of nodes) disk.speed = SLOW_SYNCS;
  if (restartsLeader) {
    const node = leader()!;
    cluster.kill(node);
    await scheduler.advance(10);
    cluster.start(node);
  }
  let failedWrites = 0;
  for (const endAt = scheduler.now + DURATION_MS; scheduler.now < endAt;) {
    const { engine: writer, process } = nodes[random.below(voters)]!;
    if (writer !== undefined && Number.isFinite(writeIntervalMs))
      process!.deliver(() => void writer.put(`k/${random.below(50)}`, "x".repeat(1_000)).catch(() => failedWrites++));
    await scheduler.advance(Math.min(DURATION_MS, (0.1 + 1.8 * random.fraction()) * writeIntervalMs));
  }
  return { terms: term() - firstTerm, hasLeader: leader() !== undefined, failedWrites };
}

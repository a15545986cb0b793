/**
 * The commands that a test sends to a node in another process (node-process.ts) and their replies,
 * all plain data. Also starts clusters of such nodes.
 */
import type { Consistency } from "d-engine";
import type { OperationBody, ReadValue, ReferenceTxnResult } from "../simulation/checkers/history.ts";
import { ProcessCluster, type ClusterOptions, type CommonCommand, type NodeProcess } from "./process-cluster.ts";

export interface WriteLoad {
  readonly clients: number;
  readonly ms: number;
  readonly valueBytes: number;
  readonly prefix: string;
  /** Maximum writes per second across all clients. Unlimited if absent. */
  readonly perSecond?: number;
}

export interface LoadResult {
  readonly writes: number;
  readonly failed: number;
  /** Only the first few errors are kept. */
  readonly errors: readonly string[];
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

export interface NodeSummary {
  readonly isLeader: boolean;
  readonly leader: string | undefined;
  readonly term: number | undefined;
  readonly memberId: string;
  readonly state: string;
  /** Number of leader changes seen since the node opened, including loss of the leader. */
  readonly leaderChanges: number;
}

/** The result of an operation in a recorded history. */
export interface PerformResult {
  readonly revision?: number;
  readonly deleted?: number;
  readonly swapped?: boolean;
  readonly counter?: number;
  readonly count?: number;
  readonly values?: readonly ReadValue[];
  readonly result?: ReferenceTxnResult;
}

/** Running totals across all watches. */
export interface WatchTotals {
  readonly events: number;
  readonly lastRevision: number;
  /** Number of batches whose revision did not exceed that of the previous batch. */
  readonly outOfOrder: number;
  /** Why a watch ended. Empty if none has. */
  readonly ended: string;
}

/**
 * What a holder learns about its lease right after blocking its thread, before anything else runs
 * on that thread.
 */
export interface LeaseCheck {
  readonly remainingMs: number;
  /** Code of the error thrown by throwIfLost(). */
  readonly thrown: string | undefined;
}

export type NodeProcessCommand =
  | { readonly kind: "perform"; readonly body: OperationBody; readonly consistency: Consistency }
  | { readonly kind: "status" }
  /** Requests all data changes from the first revision through this one. */
  | { readonly kind: "changes"; readonly through: number }
  | { readonly kind: "load"; readonly load: WriteLoad }
  /** Blocks the main thread. */
  | { readonly kind: "block"; readonly ms: number }
  /** Grants a kept-alive lease and attaches a key to it. */
  | { readonly kind: "hold"; readonly ttlMs: number; readonly maxAppLagMs: number; readonly key: string }
  /** Blocks the main thread, then immediately checks whether the lease is still held. */
  | { readonly kind: "blockHolding"; readonly ms: number }
  /** Keeps this many password hashes in flight in the thread pool. */
  | { readonly kind: "hash"; readonly inFlight: number; readonly ms: number }
  /** Occupies this many pool threads permanently. */
  | { readonly kind: "blockPool"; readonly threads: number }
  /** Starts this many watches on one prefix. */
  | { readonly kind: "watch"; readonly prefix: string; readonly watches: number }
  | { readonly kind: "watched" }
  | { readonly kind: "memory" }
  | CommonCommand;

export type TestNode = NodeProcess<NodeProcessCommand>;

/**
 * Runs `body` against a cluster once all nodes know the leader, then removes the cluster even on
 * error. `program` is a file in this directory.
 */
export async function withCluster(
  { program = "node-process.ts", ...options }: Omit<ClusterOptions, "program"> & { readonly program?: string },
  body: (cluster: ProcessCluster<NodeProcessCommand>) => Promise<void>,
): Promise<void> {
  const cluster = await ProcessCluster.create<NodeProcessCommand>({ ...options, program: new URL(program, import.meta.url) });
  try {
    await cluster.start();
    await body(cluster);
  } finally {
    await cluster.close();
  }
}

/** Returns each node's view of the leader and term. */
export function leadershipSeenBy(nodes: readonly TestNode[]): Promise<readonly unknown[]> {
  return Promise.all(
    nodes.map(async (node) => {
      const { term, leader } = await node.request<NodeSummary>({ kind: "status" });
      return { term, leader };
    }),
  );
}

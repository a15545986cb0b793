/**
 * These are the orders that a test sends to a node in another process (node-process.ts), and the
 * answers. All of them are plain data. The file also starts clusters of such nodes.
 */
import type { Consistency } from "d-engine";
import type { OperationBody, ReadValue } from "../testing/checkers/history.ts";
import type { TxnAnswer } from "../testing/checkers/txn-model.ts";
import { ProcessCluster, type ClusterOptions, type CommonOrder, type NodeProcess } from "./process-cluster.ts";

export interface WriteLoad {
  readonly clients: number;
  readonly ms: number;
  readonly valueBytes: number;
  readonly prefix: string;
  /**
   * The most writes that all clients together make in a second. If it is absent, they write as
   * fast as they can.
   */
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
  /**
   * How many changes of the leader this node has noticed since it opened. Losing the leader
   * counts, too.
   */
  readonly leaderChanges: number;
}

/** The answer to an operation of a recorded history. */
export interface Performed {
  readonly revision?: number;
  readonly deleted?: number;
  readonly swapped?: boolean;
  readonly count?: number;
  readonly values?: readonly ReadValue[];
  readonly answer?: TxnAnswer;
}

/** Counts what all watches together have seen so far. */
export interface WatchedSoFar {
  readonly events: number;
  readonly lastRevision: number;
  /** The number of batches whose revision was not above that of the batch before. */
  readonly outOfOrder: number;
  /** Why a watch ended. Empty if none has. */
  readonly ended: string;
}

/**
 * A holder learns this about its lease directly after it has blocked its own thread, before
 * anything else runs in that thread.
 */
export interface StillHeld {
  readonly remainingMs: number;
  /** The code of the error that throwIfLost() has thrown. */
  readonly thrown: string | undefined;
}

export type Order =
  | { readonly kind: "perform"; readonly body: OperationBody; readonly consistency: Consistency }
  | { readonly kind: "status" }
  /** Asks for all changes of the data from the first revision to this one. */
  | { readonly kind: "changes"; readonly through: number }
  | { readonly kind: "load"; readonly load: WriteLoad }
  /** Blocks the main thread. */
  | { readonly kind: "block"; readonly ms: number }
  /** Takes a lease that is kept alive, and puts a key on it. */
  | { readonly kind: "hold"; readonly ttlMs: number; readonly appLagMsMax: number; readonly key: string }
  /** Blocks the main thread, and asks directly afterwards whether the lease is still held. */
  | { readonly kind: "blockHolding"; readonly ms: number }
  /** Keeps this number of password hashes running in the thread pool. */
  | { readonly kind: "hash"; readonly inFlight: number; readonly ms: number }
  /** Takes this number of threads from the pool, and never gives them back. */
  | { readonly kind: "blockPool"; readonly threads: number }
  /** Starts this number of watches of one prefix. */
  | { readonly kind: "watch"; readonly prefix: string; readonly watches: number }
  | { readonly kind: "watched" }
  | { readonly kind: "memory" }
  /** Only raft-process.ts knows these two: a command of its bank, and a query. Both are JSON. */
  | { readonly kind: "propose"; readonly command: unknown }
  | { readonly kind: "query"; readonly query: unknown }
  | CommonOrder;

export type TestNode = NodeProcess<Order>;

/**
 * Runs `body` with a cluster, once all nodes know their leader. Afterwards the cluster is removed,
 * even after an error. `program` is a file beside this one.
 */
export async function withCluster(
  { program = "node-process.js", ...options }: Omit<ClusterOptions, "program"> & { readonly program?: string },
  body: (cluster: ProcessCluster<Order>) => Promise<void>,
): Promise<void> {
  const cluster = await ProcessCluster.create<Order>({ ...options, program: new URL(program, import.meta.url) });
  try {
    await cluster.start();
    await body(cluster);
  } finally {
    await cluster.close();
  }
}

/** Returns for each node who leads, and in which term, as far as this node knows. */
export function leadershipSeenBy(nodes: readonly TestNode[]): Promise<readonly unknown[]> {
  return Promise.all(
    nodes.map(async (node) => {
      const { term, leader } = await node.ask<NodeSummary>({ kind: "status" });
      return { term, leader };
    }),
  );
}

/** Requests from the benchmark's main process to a member of the engine or a floor. */
import type { CommonCommand, NodeProcess, ProcessCluster } from "../../test/support/process-cluster.ts";

/** The operation that each call performs. `txn` compares one key and writes it. */
export type Operation = "put" | "increment" | "txn" | "linearizable" | "lease" | "eventual";

/**
 * Single-key watches in the callers' process, either on the key that the load writes or on keys
 * that are never written.
 */
export interface Watchers {
  readonly count: number;
  readonly target: "the key" | "other keys";
}

export type Request =
  | {
      readonly kind: "load";
      readonly operation: Operation;
      readonly clients: number;
      readonly seconds: number;
      readonly keys: number;
      readonly watchers?: Watchers;
      /** Streams back-to-back backups during the load and discards their bytes. */
      readonly backups?: boolean;
      /** Calls issued per second. If omitted, the load is a closed loop. */
      readonly perSecond?: number;
      /** Writes incompressible values. */
      readonly isRandom?: boolean;
    }
  /** Writes every key once. The value size defaults to VALUE_BYTES. */
  | { readonly kind: "fill"; readonly keys: number; readonly valueBytes?: number; readonly isRandom?: boolean }
  /** Waits until the continuous backup has every revision. */
  | { readonly kind: "backedUp" }
  /** Returns the process's cumulative user and system CPU time, in microseconds. */
  | { readonly kind: "cpu" }
  | { readonly kind: "memory" }
  /** Returns the node thread's stalls since the previous such request. Requires the `timed` mode. */
  | { readonly kind: "stalls" }
  /** Deletes all keys with one command. */
  | { readonly kind: "deleteAll" }
  /** Returns a single member's time from the start of open to its first linearizable read. */
  | { readonly kind: "firstRead" }
  /** Retries a write until it succeeds and returns the time of success, on a machine-wide clock. */
  | { readonly kind: "firstWrite" }
  /** Returns the number of voters. */
  | { readonly kind: "voters" }
  /** Returns whether this member votes. */
  | { readonly kind: "isVoter" }
  /** Returns the port of a floor follower. */
  | { readonly kind: "port" }
  | CommonCommand;

export type Member = NodeProcess<Request>;
export type Members = ProcessCluster<Request>;

/** Environment data key for the shared stall statistics. */
export const STALLS = "stalls";

/** How long the node thread's event loop was blocked. */
export interface Stalls {
  /**
   * The longest stall. Excludes time spent waiting for a CPU, but includes time spent waiting for
   * other threads, such as GC helpers.
   */
  readonly longestMs: number;
  /** The most CPU time used without yielding to the event loop. */
  readonly longestCpuMs: number;
  /** Total time spent waiting for a CPU. */
  readonly waitsMs: number;
}

export interface DeleteOutcome {
  readonly deleted: number;
  readonly ms: number;
}

/** Resident memory of the process and logical size of the data. */
export interface Memory {
  readonly rssBytes: number;
  readonly dataBytes: number;
}

export function cpuUs(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

export const VALUE_BYTES = 256;

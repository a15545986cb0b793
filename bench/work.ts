/** The requests of the benchmark's main process to a member of the engine or of a floor. */
import type { CommonOrder, NodeProcess, ProcessCluster } from "#process-cluster";

/** The operation of each call. `txn` is a transaction that compares one key, and writes it. */
export type Operation = "put" | "increment" | "txn" | "linearizable" | "lease" | "eventual";

/**
 * Watches in the process of the callers. Each watches one key. This is either the key that the load
 * writes, or a key that is never written.
 */
export interface Watchers {
  readonly count: number;
  readonly of: "the key" | "other keys";
}

export type Request =
  | {
      readonly kind: "load";
      readonly operation: Operation;
      readonly clients: number;
      readonly seconds: number;
      readonly keys: number;
      readonly watchers?: Watchers;
      /**
       * If true, one backup after another is read while the load lasts. Their bytes are thrown
       * away.
       */
      readonly backups?: boolean;
      /**
       * The number of calls that are begun each second. Without it, each client begins a call when
       * the one before has ended.
       */
      readonly perSecond?: number;
    }
  /** Writes every key once. The default length of a value is VALUE_BYTES. */
  | { readonly kind: "fill"; readonly keys: number; readonly valueBytes?: number }
  /** Asks for the user and system time that the process has used so far, in microseconds. */
  | { readonly kind: "cpu" }
  | { readonly kind: "memory" }
  /**
   * Asks how long the node's thread was held up since the last such request. The member's mode must
   * be `timed`.
   */
  | { readonly kind: "stalls" }
  /** Deletes all keys with one command. */
  | { readonly kind: "deleteAll" }
  /**
   * Asks how long a single member took from the start of its opening to its first linearizable
   * read.
   */
  | { readonly kind: "firstRead" }
  /**
   * Writes until one write succeeds, and returns the time of that. All processes on a machine use
   * the same clock for it.
   */
  | { readonly kind: "firstWrite" }
  /** Asks how many members vote. */
  | { readonly kind: "voters" }
  /** Asks a follower of the floor for its port. */
  | { readonly kind: "port" }
  | CommonOrder;

export type Member = NodeProcess<Request>;
export type Members = ProcessCluster<Request>;

/** The name under which threads find the memory for the stalls. */
export const STALLS = "stalls";

/** Says how long the node's thread did not return to its event loop. */
export interface Stalls {
  /**
   * The longest time. Time in which the thread waited for a processor is not counted. Time in which
   * it waited for other threads is, for example for those that help with a garbage collection.
   */
  readonly longestMs: number;
  /** The most processor time that the thread used without returning to its event loop. */
  readonly longestOfProcessorMs: number;
  /** How long the thread waited for a processor in total. */
  readonly waitsMs: number;
}

export interface Deleted {
  readonly deleted: number;
  readonly ms: number;
}

/** The resident memory of the process, and the logical length of the data. */
export interface Memory {
  readonly rssBytes: number;
  readonly dataBytes: number;
}

export function cpuUs(): number {
  const { user, system } = process.cpuUsage();
  return user + system;
}

export const VALUE_BYTES = 256;

/**
 * Default limits for a node and its server, derived from the available memory. Explicit options
 * override them.
 */
import type { QuotaCapacity } from "../node/context/node-options.ts";
import { DEFAULT_DATA_BYTES_CEILING } from "./limits.ts";
import { usableDataMemory, usableMemory } from "../host/memory/node-memory.ts";
import { PINNED_HISTORY_BYTES_MIN, PROPOSAL_PENDING_BYTES_DEFAULT } from "../node/limits.ts";

/** Memory per idle watch, including its client's stream. */
const IDLE_WATCH_BYTES = 8_192;

/** Each limit is a fraction of the memory, clamped to a range. */
export interface MemoryLimits {
  /** Data: 1/4, at most 2 GiB. */
  readonly maxDataBytes: number;
  /** Indexes of keys and leases, beyond which they count toward the default quota: 1/16. */
  readonly indexBytesFree: number;
  /** Compacted history that long readers may pin even if there is less data: 1/8, at most 256 MiB. */
  readonly minPinnedHistoryBytes: number;
  /** In-memory log entries: 1/16, 4 to 64 MiB. */
  readonly maxLogMemoryBytes: number;
  /**
   * Log growth allowed while the record store is being written: 1/64, at least 1 MiB. Until the
   * write completes, the node keeps whatever the store lacks in memory.
   */
  readonly maxStoreLagBytes: number;
  /** In-flight writes: 1/8, 24 to 256 MiB. The minimum fits the largest write. */
  readonly maxPendingBytes: number;
  /**
   * Client requests that are incomplete or waiting for a handler: 1/32, 8 to 256 MiB. HTTP/1.1 has
   * a separate budget of the same size.
   */
  readonly maxClientRequestsBytes: number;
  /** Responses that clients have not read: 1/16, 16 to 512 MiB. */
  readonly maxClientResponsesBytes: number;
  /** Watch events that a server buffers for clients: 1/32, 8 to 64 MiB. The node may buffer as much again. */
  readonly maxClientWatchesBytes: number;
  /** A single response that cannot be chunked, such as a transaction's: 1/32, 8 to 64 MiB. */
  readonly maxResponseBytes: number;
  /** Server threads, cores permitting: one per 256 MiB. */
  readonly maxServerThreads: number;
  /** Watches: 1/8 at 8 KiB each, 1,000 to 1,000,000. */
  readonly maxWatches: number;
}

/** Returns the largest quotas that this much memory supports: a quarter of it, or three eighths without the usual reserve. */
export function computeQuotaCapacity(dataMemoryBytes: number): QuotaCapacity {
  return { safeBytes: Math.floor(dataMemoryBytes / 4), maxBytes: Math.floor((dataMemoryBytes * 3) / 8) };
}

/** Returns the limits for this process. */
export function readMemoryLimits(): MemoryLimits {
  return computeMemoryLimits(usableMemory(), usableDataMemory());
}

/** `dataMemoryBytes` includes the memory outside the heap. */
export function computeMemoryLimits(memoryBytes: number, dataMemoryBytes: number = memoryBytes): MemoryLimits {
  const fraction = (divisor: number, min: number, max: number, bytes = memoryBytes): number =>
    Math.min(max, Math.max(min, Math.floor(bytes / divisor)));
  return {
    maxDataBytes: fraction(4, 1 << 20, DEFAULT_DATA_BYTES_CEILING, dataMemoryBytes),
    indexBytesFree: Math.floor(dataMemoryBytes / 16),
    minPinnedHistoryBytes: fraction(8, 0, PINNED_HISTORY_BYTES_MIN, dataMemoryBytes),
    maxLogMemoryBytes: fraction(16, 4 << 20, 64 << 20),
    maxStoreLagBytes: fraction(64, 1 << 20, Number.POSITIVE_INFINITY),
    maxPendingBytes: fraction(8, 24 << 20, PROPOSAL_PENDING_BYTES_DEFAULT),
    maxClientRequestsBytes: fraction(32, 8 << 20, 256 << 20),
    maxClientResponsesBytes: fraction(16, 16 << 20, 512 << 20),
    maxClientWatchesBytes: fraction(32, 8 << 20, 64 << 20),
    maxResponseBytes: fraction(32, 8 << 20, 64 << 20),
    maxServerThreads: Math.max(1, Math.floor(memoryBytes / (256 << 20))),
    maxWatches: fraction(8 * IDLE_WATCH_BYTES, 1_000, 1_000_000),
  };
}

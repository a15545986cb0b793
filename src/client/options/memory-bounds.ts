/**
 * Default limits for a node and its server, derived from the available memory. Explicit options
 * override them.
 */

const QUOTA_MAX: number = 2 * 1024 ** 3;

/** Each limit is a fraction of the memory, clamped to a range. */
export interface MemoryBounds {
  /** Data: 1/4, at most 2 GiB. */
  readonly dataBytesMax: number;
  /** In-memory log entries: 1/16, 4 to 64 MiB. */
  readonly logMemoryBytesMax: number;
  /**
   * Log growth allowed while the record store is being written: 1/64, at least 1 MiB. Until the
   * write completes, the node keeps whatever the store lacks in memory.
   */
  readonly storeLagBytesMax: number;
  /** In-flight writes: 1/8, 24 to 256 MiB. The minimum fits the largest write. */
  readonly pendingBytesMax: number;
  /**
   * Client requests that are incomplete or waiting for a handler: 1/32, 8 to 256 MiB. HTTP/1.1 has
   * a separate budget of the same size.
   */
  readonly clientRequestsBytesMax: number;
  /** Responses that clients have not read: 1/16, 16 to 512 MiB. */
  readonly clientAnswersBytesMax: number;
  /** Watch events that a server buffers for clients: 1/32, 8 to 64 MiB. The node may buffer as much again. */
  readonly clientWatchesBytesMax: number;
  /** A single response that cannot be chunked, such as a transaction's: 1/32, 8 to 64 MiB. */
  readonly answerBytesMax: number;
  /** Server threads, cores permitting: one per 256 MiB. */
  readonly frontEndsMax: number;
  /** Watches: 1/8 at 8 KiB each, 1,000 to 1,000,000. */
  readonly watchersMax: number;
}

/** Upper limit for `limits.watchersMax`. */
export const WATCHERS_CEILING = 10_000_000;
/** Memory used by an idle watch, including the client's stream. */
const WATCHER_BYTES = 8_192;

export function memoryBounds(memoryBytes: number): MemoryBounds {
  const share = (parts: number, min: number, max: number): number =>
    Math.min(max, Math.max(min, Math.floor(memoryBytes / parts)));
  return {
    dataBytesMax: share(4, 1 << 20, QUOTA_MAX),
    logMemoryBytesMax: share(16, 4 << 20, 64 << 20),
    storeLagBytesMax: share(64, 1 << 20, Number.POSITIVE_INFINITY),
    pendingBytesMax: share(8, 24 << 20, 256 << 20),
    clientRequestsBytesMax: share(32, 8 << 20, 256 << 20),
    clientAnswersBytesMax: share(16, 16 << 20, 512 << 20),
    clientWatchesBytesMax: share(32, 8 << 20, 64 << 20),
    answerBytesMax: share(32, 8 << 20, 64 << 20),
    frontEndsMax: Math.max(1, Math.floor(memoryBytes / (256 << 20))),
    watchersMax: share(8 * WATCHER_BYTES, 1_000, 1_000_000),
  };
}

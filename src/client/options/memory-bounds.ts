/**
 * The limits of a node and of its server that follow from the memory that is left for them. They
 * apply where the options say nothing else.
 */

const QUOTA_MAX: number = 2 * 1024 ** 3;

/** Each limit is a share of the memory, with a smallest and a largest value. */
export interface MemoryBounds {
  /** The data: a quarter, at most 2 GiB. */
  readonly dataBytesMax: number;
  /** The entries of the log in memory: a sixteenth, 4 to 64 MiB. */
  readonly logMemoryBytesMax: number;
  /**
   * The log that may follow while the record store is written: a 64th, at least 1 MiB. Until the
   * store is written, the node keeps in memory what it lacks.
   */
  readonly storeLagBytesMax: number;
  /**
   * The writes under way: an eighth, 24 to 256 MiB. The smallest value has room for the largest
   * write.
   */
  readonly pendingBytesMax: number;
  /**
   * The requests of a server's clients that are incomplete or wait for their handlers: a 32nd, 8
   * to 256 MiB. HTTP/1.1 has the same limit once more.
   */
  readonly clientRequestsBytesMax: number;
  /** The answers that a server's clients do not read: a sixteenth, 16 to 512 MiB. */
  readonly clientAnswersBytesMax: number;
  /**
   * The events that a server holds for watching clients: a 32nd, 8 to 64 MiB. The node may hold
   * the same amount once more.
   */
  readonly clientWatchesBytesMax: number;
  /** One answer that cannot be sent in pieces, such as a transaction's: a 32nd, 8 to 64 MiB. */
  readonly answerBytesMax: number;
  /** The threads that serve clients, if there are enough cores: one for each 256 MiB. */
  readonly frontEndsMax: number;
  /** The watches: an eighth, with 8 KiB for each. 1,000 to 1,000,000. */
  readonly watchersMax: number;
}

/** The largest value of `limits.watchersMax`. */
export const WATCHERS_CEILING = 10_000_000;
/** The memory for a watch without events, with the client's stream in front of it. */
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

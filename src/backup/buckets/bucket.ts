/** An object store: S3, a directory, or the simulator's. Names are relative to the prefix of its URL. */
import { overLimitError } from "../../errors.ts";

/** Maximum number of objects that a restore lists, each of which takes a few hundred bytes of memory. It covers 90 days of increments. */
const BACKUP_OBJECTS_MAX = 4_000_000;

export interface ListedObject {
  readonly name: string;
  readonly bytes: number;
  /** When it was stored, by the server's or the file system's clock, perhaps in whole seconds. Undefined if unknown. */
  readonly storedAtMs?: number | undefined;
}

/**
 * No method retries a request that may have taken effect. Each rejects with UNAVAILABLE if the failure may be temporary, and otherwise with
 * PERMISSION_DENIED, NOT_FOUND (the bucket), NO_SPACE, DISK_FAILED or REJECTED. A write that rejects may
 * still take effect.
 */
export interface Bucket {
  /** For messages. It contains no secret. */
  readonly url: string;
  /** The server's HTTP URL for the bucket, which `url` does not show. Absent if there is none. */
  readonly endpoint?: string;
  /**
   * Stores an object atomically and durably, unless one has this name. Returns whether it was stored. Some
   * servers ignore the condition and return true, so a caller that depends on it must first probe the server.
   * For that, a bucket that sends the object in a request calls `hold` when only the last byte is left, and waits for it.
   */
  create(name: string, bytes: Uint8Array, hold?: () => Promise<void>): Promise<boolean>;
  /** Returns undefined if there is no such object. */
  get(name: string): Promise<Uint8Array | undefined>;
  has(name: string): Promise<boolean>;
  /** Visits all objects under a prefix, in no particular order. The prefix is empty or ends with a slash. */
  list(prefix: string, visit: (object: ListedObject) => void): Promise<void>;
  /** Succeeds if there is no such object. */
  delete(name: string): Promise<void>;
  /**
   * Identifies the clock that timestamps what this process stores. Timestamps are comparable only if it is the same.
   * Absent if the server has a clock of its own.
   */
  clockId?(): string;
  /** Aborts the requests in flight and releases the connections. */
  close(): void;
}

/** Throws OVERLOADED if a listing has grown too long to keep in memory. */
export function checkListingSize(url: string, count: number): void {
  if (count <= BACKUP_OBJECTS_MAX) return;
  const message = `${url} has more than ${BACKUP_OBJECTS_MAX} objects; delete old timelines`;
  throw overLimitError(message, "backupObjects", BACKUP_OBJECTS_MAX, 0);
}

/**
 * An object store: S3, a directory, PostgreSQL, the application's or the simulator's.
 * Names are relative to the prefix of its URL.
 */
import type { ListedObject, ObjectStore } from "../../client/backup-access.ts";
import { overLimitError } from "../../errors.ts";

/**
 * Maximum number of objects that a restore lists, each of which takes a few hundred bytes of memory.
 * It covers 90 days of increments.
 */
const BACKUP_OBJECTS_MAX = 4_000_000;

export type { ListedObject };

/** What an operator should know about a database, although its requests may succeed. */
export interface DatabaseState {
  /** Why no new connection can be opened. */
  readonly connectProblem: string | undefined;
  /** How to move a table that is not in its own schema. */
  readonly tableAdvice: string | undefined;
  /** What this server cannot do, and how that is made up for. */
  readonly limitation: string | undefined;
}

/**
 * Its methods reject with UNAVAILABLE if the failure may be temporary, and otherwise with PERMISSION_DENIED, NOT_FOUND (the
 * bucket), NO_SPACE, DISK_FAILED or REJECTED. Creating one of discovery's objects may also reject with UNSUPPORTED.
 */
export interface Bucket extends ObjectStore {
  /** The server's HTTP URL for the bucket, which `url` does not show. Absent if there is none. */
  readonly endpoint?: string;
  /**
   * Identifies the clock that timestamps what this process stores. Timestamps are comparable only if it is the same.
   * Absent if the server has a clock of its own.
   */
  clockId?(): string;
  /** Calls the listener once, when an object is next created without its condition because the server rejects conditions. */
  onUnconditionalWrite?(listener: () => void): void;
  /**
   * Only for PostgreSQL. Its primary key makes conditional writes atomic, so it needs no probe. Its requests share two
   * connections and time out by themselves, so a repeated one would only add to their queue.
   */
  readonly inspectDatabase?: (() => DatabaseState) | undefined;
  /** From now on, requests do not keep the process alive. Those to a slow store may follow each other without a gap. */
  unref?(): void;
  /** Aborts the requests in flight and releases the connections. */
  close(): void;
}

/** Throws OVERLOADED if a listing has grown too long to keep in memory. */
export function checkListingSize(url: string, count: number): void {
  if (count <= BACKUP_OBJECTS_MAX) return;
  const message = `${url} has more than ${BACKUP_OBJECTS_MAX} objects; delete old timelines`;
  throw overLimitError(message, "backupObjects", BACKUP_OBJECTS_MAX, 0);
}

/** The cause of a denial that a new token or a corrected clock ends. */
export class ExpiredRequestError extends Error {}

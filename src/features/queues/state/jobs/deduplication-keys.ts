/**
 * The keys that make jobs unique, throttled or debounced. A key's name starts with its mode, so the modes do not interact.
 *
 *   k MODE KEY   bytes job | bytes successor. The rank is the end of a throttle's window on the wall clock, or Infinity.
 *
 *   unique     The key exists while its job is unfinished.
 *   throttle   It exists until its window ends, or its job is removed or canceled before it finishes.
 *   debounce   It names the job that runs next or is running, and the one that is blocked behind that. It also outlives a
 *              failure, so that the job can be retried only as long as no newer one has been added.
 *   custom     It is like a throttle if it expires, and like a unique key if not. Each add brings its own KEY_RULES.
 */
import type { ByteReader } from "../../../../core/byte-reader.ts";
import { equalBytes, EMPTY_BYTES } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { HEADER_BYTES, openRecord, recordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { TYPE_QUEUE_METADATA, beginPlain, DEDUPLICATION_KEYS, TAG_KEY } from "../records/queue-records.ts";
import type { QueueStore, StoredQueue } from "../records/queue-store.ts";
import { JOB_ID_BYTES_MAX, QUEUE_MAINTENANCE_STEP_JOBS } from "../../limits.ts";
import { assert } from "../../../../core/assert.ts";
import { type KeyMode, modeOf } from "../../commands/job-commands.ts";

/** The size of a key's value without its IDs. */
export const DEDUPLICATION_KEY_BYTES: number = HEADER_BYTES + 2 * 4;

export interface DeduplicationKey {
  readonly expiresAt: number;
  readonly job: Uint8Array;
  /** Empty if there is none. */
  readonly successor: Uint8Array;
}

/** How a job has left the unfinished ones. */
export interface JobEnd {
  /** It was canceled or removed, and neither completed nor failed. */
  readonly wasDropped: boolean;
  /** It is retained as a failed or canceled job. */
  readonly mayBeRetried: boolean;
}

function outlivesJob(mode: KeyMode | undefined, { wasDropped, mayBeRetried }: JobEnd): boolean {
  if (mode === "unique") return false;
  return mode === "throttle" ? !wasDropped : mayBeRetried;
}

export function decodeKey(reader: ByteReader): DeduplicationKey | undefined {
  const key = {
    expiresAt: openRecord(reader).rank,
    job: reader.bytes(JOB_ID_BYTES_MAX),
    successor: reader.bytes(JOB_ID_BYTES_MAX),
  };
  return reader.close() && key.job.length > 0 ? key : undefined;
}

export class DeduplicationKeys {
  readonly #store: QueueStore;

  constructor(store: QueueStore) {
    this.#store = store;
  }

  /** A key whose window has ended counts as absent, even if its timer has not removed it yet. */
  find(prefix: Uint8Array, name: Uint8Array): DeduplicationKey | undefined {
    const ref = this.#refOf(prefix, name);
    const key = ref === 0 ? undefined : decodeKey(this.#store.records.read(ref))!;
    return key !== undefined && key.expiresAt > this.#store.wallMs ? key : undefined;
  }

  put(
    { id, prefix }: StoredQueue,
    name: Uint8Array,
    job: Uint8Array,
    successor: Uint8Array = EMPTY_BYTES,
    expiresAt: number = Infinity,
  ): void {
    const { records } = this.#store;
    assert(job.length > 0, "a deduplication key names a job");
    const mode = modeOf(name);
    assert(successor.length === 0 || mode === "debounce" || mode === "custom", "only a debounced job has a successor");
    assert(expiresAt === Infinity || mode === "throttle" || mode === "custom", "only a throttle expires");
    const writer = beginPlain(TYPE_QUEUE_METADATA, id + DEDUPLICATION_KEYS, expiresAt, records.sequence + 1);
    writer.bytes(job);
    writer.bytes(successor);
    records.put(recordKey(prefix, TAG_KEY, name), writer.written());
  }

  /** Updates a job's key when the job finishes or is deleted. Returns the ID of the successor that this unblocks, if any. */
  release(queue: StoredQueue, name: Uint8Array, id: Uint8Array, end: JobEnd): Uint8Array | undefined {
    const key = this.find(queue.prefix, name);
    if (key === undefined) return undefined;
    if (equalBytes(key.successor, id)) {
      this.put(queue, name, key.job);
      return undefined;
    }
    // A newer job may have taken the key.
    if (!equalBytes(key.job, id)) return undefined;
    if (key.successor.length > 0) {
      this.put(queue, name, key.successor);
      return key.successor;
    }
    const mode = modeOf(name);
    if (!outlivesJob(mode !== "custom" ? mode : key.expiresAt === Infinity ? "unique" : "throttle", end))
      this.delete(queue, name);
    return undefined;
  }

  /** The key must exist. */
  delete({ prefix }: StoredQueue, name: Uint8Array): void {
    this.#store.records.delete(this.#refOf(prefix, name));
  }

  /** Removes a bounded number of throttles whose windows have ended. */
  removeExpired({ id }: StoredQueue): void {
    const { records, wallMs } = this.#store;
    for (let i = 0; i < QUEUE_MAINTENANCE_STEP_JOBS && records.firstRank(id + DEDUPLICATION_KEYS) <= wallMs; i++)
      records.delete(records.seek(id + DEDUPLICATION_KEYS));
  }

  #refOf(prefix: Uint8Array, name: Uint8Array): RecordRef {
    return this.#store.records.find(recordKey(prefix, TAG_KEY, name));
  }
}

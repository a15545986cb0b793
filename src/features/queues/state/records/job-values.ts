/**
 * Stores a job's large values in records of their own, which are written only when that value changes. The job's record thus
 * stays small, and moving a job costs the same whatever it carries. Progress is always stored apart, because it changes often.
 *
 *   DIGIT ID   the value. The digit is its position in JOB_VALUES. The record is in no list, and is charged to its job.
 */
import type { UnversionedStore } from "../../../../core/kv/unversioned/unversioned-store.ts";
import { assert } from "../../../../core/assert.ts";
import { EMPTY_BYTES } from "../../../../core/bytes.ts";
import type { RecordRef } from "../../../../core/kv/table/table.ts";
import { HEADER_BYTES, NO_LIST, recordBytes, recordKey, splitRecordKey } from "../../../../core/kv/unversioned/record-format.ts";
import { JOB_INLINE_BYTES_MAX } from "../../limits.ts";
import { JOB_RECORD_BYTES_MAX, decodeJob, encodeJob } from "./job-record.ts";
import { type JobRecord, TAG_FIRST_VALUE, TAG_JOB, TYPE_JOB_VALUE, beginPlain } from "./queue-records.ts";

/** A value's position is also its bit in the flags of its job's header. */
export const JOB_VALUES = ["progress", "payload", "metadata", "errors", "stack", "result"] as const;
const VALUE_FLAGS = (1 << JOB_VALUES.length) - 1;
const PROGRESS = 0;
/** A job is charged for its progress in powers of two, from this one, so that most reports leave its record alone. Replicated. */
const PROGRESS_CHARGE_MIN = 256;

export function chargeOfProgress({ length }: Uint8Array): number {
  return length === 0 ? 0 : Math.max(PROGRESS_CHARGE_MIN, 2 ** (32 - Math.clz32(length - 1)));
}

/** Returns whether storing this progress would change the job's own record. */
export function rewritesJob(job: JobRecord, progress: Uint8Array): boolean {
  return chargeOfProgress(job.progress) !== chargeOfProgress(progress);
}

/** Returns the bits of the values that must be stored apart. It runs for every write, so it does not loop over JOB_VALUES. */
function flagsOf({ progress, payload, metadata, errors, stack, result }: JobRecord): number {
  return (
    (progress.length > 0 ? 1 : 0) |
    (payload.length > JOB_INLINE_BYTES_MAX ? 2 : 0) |
    (metadata.length > JOB_INLINE_BYTES_MAX ? 4 : 0) |
    (errors.length > JOB_INLINE_BYTES_MAX ? 8 : 0) |
    (stack.length > JOB_INLINE_BYTES_MAX ? 16 : 0) |
    (result.length > JOB_INLINE_BYTES_MAX ? 32 : 0)
  );
}

export class JobValues {
  readonly #records: UnversionedStore;

  constructor(records: UnversionedStore) {
    this.#records = records;
  }

  /** Returns the job with views of all its values. */
  read(ref: RecordRef): JobRecord {
    const job = decodeJob(this.#records.read(ref));
    assert(job !== undefined, "a record with a job's key, or in a list of jobs, is a well-formed job");
    const flags = this.#storedFlags(ref);
    if (flags === 0) return job;
    const { prefix, name: id } = splitRecordKey(this.#records.key(ref));
    for (const [at, name] of JOB_VALUES.entries()) {
      const valueRef = (flags & (1 << at)) === 0 ? 0 : this.#find(prefix, at, id);
      if (valueRef !== 0) job[name] = this.#records.value(valueRef).subarray(HEADER_BYTES);
    }
    return job;
  }

  /**
   * `target` is the job's record, or the ID of a new job. That record is written first, so it gets the next sequence number. If
   * it holds the whole job, its value is returned, which is valid until the next record is encoded.
   */
  write(prefix: Uint8Array, target: RecordRef | Uint8Array, job: JobRecord): Uint8Array | undefined {
    const flags = flagsOf(job);
    const oldFlags = typeof target === "number" ? this.#storedFlags(target) : 0;
    if ((flags | oldFlags) === 0) return this.#writeJob(prefix, target, encodeJob(job));
    const id = typeof target === "number" ? this.#records.key(target).subarray(prefix.length + 2) : target;
    const inline = { ...job };
    let bytes = 0;
    for (const [at, name] of JOB_VALUES.entries()) {
      if ((flags & (1 << at)) === 0) continue;
      const charge = at === PROGRESS ? chargeOfProgress(job.progress) : job[name].length;
      bytes += recordBytes(prefix.length + 2 + id.length, HEADER_BYTES + charge);
      inline[name] = EMPTY_BYTES;
    }
    this.#writeJob(prefix, target, encodeJob(inline, flags, bytes));
    for (const [at, name] of JOB_VALUES.entries()) if ((flags & (1 << at)) !== 0) this.#writeValue(prefix, at, id, job[name]);
    this.#deleteValues(prefix, id, oldFlags & ~flags);
    return undefined;
  }

  /** rewritesJob() must be false. */
  writeProgress(prefix: Uint8Array, id: Uint8Array, progress: Uint8Array): void {
    if (progress.length > 0) this.#writeValue(prefix, PROGRESS, id, progress);
  }

  /** Deletes the job with its values. */
  delete(prefix: Uint8Array, ref: RecordRef): void {
    const flags = this.#storedFlags(ref);
    if (flags !== 0) this.#deleteValues(prefix, this.#records.key(ref).subarray(prefix.length + 2), flags);
    this.#records.delete(ref);
  }

  /** Returns a number that grows with every change of the job. */
  versionOf(ref: RecordRef): number {
    const records = this.#records;
    if ((this.#storedFlags(ref) & (1 << PROGRESS)) === 0) return records.sequenceOf(ref);
    const { prefix, name: id } = splitRecordKey(records.key(ref));
    return Math.max(records.sequenceOf(ref), records.sequenceOf(this.#find(prefix, PROGRESS, id) || ref));
  }

  #writeJob(prefix: Uint8Array, target: RecordRef | Uint8Array, value: Uint8Array): Uint8Array {
    assert(value.length <= JOB_RECORD_BYTES_MAX, "a job's own record is small");
    if (typeof target === "number") this.#records.replace(target, value);
    else this.#records.put(recordKey(prefix, TAG_JOB, target), value);
    return value;
  }

  /** Skips a value that is still the view that read() has returned. Comparing the bytes would cost as much as writing them. */
  #writeValue(prefix: Uint8Array, at: number, id: Uint8Array, value: Uint8Array): void {
    const ref = this.#find(prefix, at, id);
    const stored = ref === 0 ? undefined : this.#records.value(ref);
    if (stored?.buffer === value.buffer && stored.byteOffset + HEADER_BYTES === value.byteOffset) return;
    const writer = beginPlain(TYPE_JOB_VALUE, NO_LIST, 0, 0);
    writer.raw(value);
    this.#records.put(recordKey(prefix, TAG_FIRST_VALUE + at, id), writer.written());
  }

  #deleteValues(prefix: Uint8Array, id: Uint8Array, flags: number): void {
    for (let at = 0; flags >> at !== 0; at++) {
      const ref = (flags & (1 << at)) === 0 ? 0 : this.#find(prefix, at, id);
      if (ref !== 0) this.#records.delete(ref);
    }
  }

  #find(prefix: Uint8Array, at: number, id: Uint8Array): RecordRef {
    return this.#records.find(recordKey(prefix, TAG_FIRST_VALUE + at, id));
  }

  #storedFlags(ref: RecordRef): number {
    return this.#records.flags(ref) & VALUE_FLAGS;
  }
}

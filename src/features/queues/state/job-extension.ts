/**
 * The end of a job's record, which only the jobs of flows and of BullMQ have:
 *
 *   bytes metadata | f64 delayMs | u32 attemptsStarted | bytes lock | f64 lockedUntil | bytes workerName | bytes logs
 *   | bytes parent | u8 ifFailed | f64 family | u32 childBytes | bytes failedChild
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { ByteWriter, EMPTY_BYTES } from "../../../core/bytes.ts";
import { isCount } from "../../../core/count.ts";
import { FAILURE_POLICIES, type FailurePolicy } from "../commands/extended-commands.ts";
import { JOB_REFERENCE_BYTES_MAX } from "../commands/job-reference.ts";
import { JOB_DELAY_MS_MAX, JOB_ID_BYTES_MAX, JOB_METADATA_BYTES_MAX, JOB_TEXT_BYTES_MAX } from "../limits.ts";

export interface JobExtension {
  /** BullMQ's options, or empty. */
  metadata: Uint8Array;
  /** Its last delay, until that has passed. */
  delayMs: number;
  attemptsStarted: number;
  /** BullMQ's token for the current run, and when that expires on the window clock. It is 0 unless the job was pulled. */
  lock: Uint8Array;
  lockedUntil: number;
  workerName: Uint8Array;
  /** A sequence of byte strings. */
  logs: Uint8Array;
  /** A job reference, or empty. */
  parent: Uint8Array;
  ifFailed: FailurePolicy;
  /** The ID of its children's records (job-families.ts), or 0. Once it has finished, their size is charged to it. */
  family: number;
  childBytes: number;
  /** A reference to the child whose failure makes this job fail instead of running, or empty. */
  failedChild: Uint8Array;
}

/** The size of an extension without its byte arrays. */
export const EXTENSION_FIXED_BYTES = 57;

export function createExtension(): JobExtension {
  return {
    metadata: EMPTY_BYTES,
    delayMs: 0,
    attemptsStarted: 0,
    lock: EMPTY_BYTES,
    lockedUntil: 0,
    workerName: EMPTY_BYTES,
    logs: EMPTY_BYTES,
    parent: EMPTY_BYTES,
    ifFailed: "wait",
    family: 0,
    childBytes: 0,
    failedChild: EMPTY_BYTES,
  };
}

/** Returns the job's extension, which it creates if necessary. */
export function extensionOf(job: { extension: JobExtension | undefined }): JobExtension {
  return (job.extension ??= createExtension());
}

export function writeExtension(writer: ByteWriter, extension: JobExtension): void {
  writer.bytes(extension.metadata);
  writer.f64(extension.delayMs);
  writer.u32(extension.attemptsStarted);
  writer.bytes(extension.lock);
  writer.f64(extension.lockedUntil);
  writer.bytes(extension.workerName);
  writer.bytes(extension.logs);
  writer.bytes(extension.parent);
  writer.u8(FAILURE_POLICIES.indexOf(extension.ifFailed));
  writer.f64(extension.family);
  writer.u32(extension.childBytes);
  writer.bytes(extension.failedChild);
}

export function readExtension(reader: ByteReader): JobExtension {
  const extension = {
    metadata: reader.bytes(JOB_METADATA_BYTES_MAX),
    delayMs: reader.f64(),
    attemptsStarted: reader.u32(),
    lock: reader.bytes(JOB_ID_BYTES_MAX),
    lockedUntil: reader.f64(),
    workerName: reader.bytes(JOB_ID_BYTES_MAX),
    logs: reader.bytes(JOB_TEXT_BYTES_MAX),
    parent: reader.bytes(JOB_REFERENCE_BYTES_MAX),
    ifFailed: FAILURE_POLICIES[reader.u8()]!,
    family: reader.f64(),
    childBytes: reader.u32(),
    failedChild: reader.bytes(JOB_REFERENCE_BYTES_MAX),
  };
  const { delayMs, lockedUntil, ifFailed, family } = extension;
  reader.check(isCount(delayMs) && delayMs <= JOB_DELAY_MS_MAX && isCount(lockedUntil) && isCount(family));
  reader.check(ifFailed !== undefined);
  return extension;
}

export function decodeLogs(logs: Uint8Array): Uint8Array[] {
  const rows: Uint8Array[] = [];
  const reader = new ByteReader().open(logs);
  while (reader.hasMore) rows.push(reader.bytes());
  return rows;
}

/** Encodes the newest rows that fit, up to `maxRows`. */
export function encodeLogs(rows: readonly Uint8Array[], maxRows: number): { readonly logs: Uint8Array; readonly count: number } {
  let count = 0;
  let bytes = 0;
  while (count < Math.min(rows.length, maxRows)) {
    const rowBytes = 4 + rows[rows.length - 1 - count]!.length;
    if (bytes + rowBytes > JOB_TEXT_BYTES_MAX) break;
    bytes += rowBytes;
    count++;
  }
  const writer = new ByteWriter(bytes);
  for (const row of rows.slice(rows.length - count)) writer.bytes(row);
  return { logs: writer.written(), count };
}

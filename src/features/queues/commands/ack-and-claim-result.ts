/**
 * The body of an ackAndClaim's result. `bytes` is a u32 length followed by that many bytes.
 *
 *   result   u8 hasMore | u8 hasPoisonJobs | u32 acks | u8 state of the job ... | claim ...
 *   claim    bytes id | f64 token | f64 addedAt | f64 priority | u32 attemptsMade | u32 maxAttempts | u32 stalls
 *            | u32 maxStalls | u32 deferrals | u8 wasStalled | bytes group | bytes options | u8 omitsPayload
 *            | bytes payload | bytes progress
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import { EMPTY_BYTES, type ByteWriter } from "../../../core/bytes.ts";

/** What an ack did to its job. "lost" means that the claim was no longer valid, so nothing changed. */
export type AckResult = "lost" | "completed" | "retried" | "failed" | "released" | "canceled";

/** A result's position is its encoding. */
const RESULTS: readonly AckResult[] = ["lost", "completed", "retried", "failed", "released", "canceled"];

/** What a claim takes from its job's record (queue-records.ts). */
export interface ClaimedJob {
  /** The fencing token of its run, which is the sequence number of the claim. It is 0 unless the job is running. */
  token: number;
  readonly addedAt: number;
  readonly priority: number;
  attemptsMade: number;
  readonly maxAttempts: number;
  stalls: number;
  readonly maxStalls: number;
  /** How many runs were put off without using an attempt or a stall. */
  deferrals: number;
  /** Whether the last run ended with the worker's lease, which no worker has reported yet. */
  wasStalled: boolean;
  /** The name of its group, or empty. */
  readonly group: Uint8Array;
  readonly options: Uint8Array;
  progress: Uint8Array;
}

export interface Claim extends Readonly<ClaimedJob> {
  readonly id: Uint8Array;
  /** Undefined if it did not fit together with the progress. Both must then be looked up. */
  readonly payload: Uint8Array | undefined;
}

export interface AckAndClaimResult {
  /** Whether more jobs could be claimed now, and whether poison jobs could. */
  readonly hasMore: boolean;
  readonly hasPoisonJobs: boolean;
  readonly ackResults: readonly AckResult[];
  readonly claims: readonly Claim[];
}

/** The size of a result without its acks and claims, and of a claim without its byte arrays. */
export const ACK_AND_CLAIM_FIXED_BYTES = 6;
export const CLAIM_FIXED_BYTES = 66;

const reader = new ByteReader();

/** Starts a result at the start of the writer. Call writeClaim() for each claim, then endAckAndClaimResult(). */
export function beginAckAndClaimResult(writer: ByteWriter, ackResults: readonly AckResult[]): void {
  writer.length = 0;
  writer.u8(0);
  writer.u8(0);
  writer.u32(ackResults.length);
  for (const result of ackResults) writer.u8(RESULTS.indexOf(result));
}

/** `job` must be active. */
export function writeClaim(writer: ByteWriter, id: Uint8Array, job: ClaimedJob, payload: Uint8Array | undefined): void {
  writer.bytes(id);
  writer.f64(job.token);
  writer.f64(job.addedAt);
  writer.f64(job.priority);
  writer.u32(job.attemptsMade);
  writer.u32(job.maxAttempts);
  writer.u32(job.stalls);
  writer.u32(job.maxStalls);
  writer.u32(job.deferrals);
  writer.u8(Number(job.wasStalled));
  writer.bytes(job.group);
  writer.bytes(job.options);
  writer.u8(Number(payload === undefined));
  writer.bytes(payload ?? EMPTY_BYTES);
  writer.bytes(payload === undefined ? EMPTY_BYTES : job.progress);
}

export function endAckAndClaimResult(
  writer: ByteWriter,
  { hasMore, hasPoisonJobs }: Pick<AckAndClaimResult, "hasMore" | "hasPoisonJobs">,
): void {
  writer.setU8(0, Number(hasMore));
  writer.setU8(1, Number(hasPoisonJobs));
}

/** The claims alias `bytes`. Returns undefined if they are malformed. */
export function readAckAndClaimResult(bytes: Uint8Array): AckAndClaimResult | undefined {
  reader.open(bytes);
  const hasMore = reader.flag();
  const hasPoisonJobs = reader.flag();
  const ackResults = Array.from(reader.bytes(), (code) => RESULTS[code] ?? "lost");
  const claims: Claim[] = [];
  while (reader.hasMore) {
    claims.push({
      id: reader.bytes(),
      token: reader.f64(),
      addedAt: reader.f64(),
      priority: reader.f64(),
      attemptsMade: reader.u32(),
      maxAttempts: reader.u32(),
      stalls: reader.u32(),
      maxStalls: reader.u32(),
      deferrals: reader.u32(),
      wasStalled: reader.flag(),
      group: reader.bytes(),
      options: reader.bytes(),
      payload: readPayload(),
      progress: reader.bytes(),
    });
  }
  return reader.close() ? { hasMore, hasPoisonJobs, ackResults, claims } : undefined;
}

function readPayload(): Uint8Array | undefined {
  const isOmitted = reader.flag();
  const payload = reader.bytes();
  return isOmitted ? undefined : payload;
}

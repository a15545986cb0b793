/**
 * The body of an ackAndClaim's result. `bytes` is a u32 length followed by that many bytes.
 *
 *   result   u8 hasMore | u8 hasPoisonJobs | u8 isRateLimited | f64 windowTtlMs | u32 acks | u8 result of an ack ... | claim ...
 *   claim    bytes id | f64 token | u8 isAbridged | bytes record
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import type { ByteWriter } from "../../../core/bytes.ts";

/** What an ack did to its job. "lost" means that its worker's claim was no longer valid, so nothing changed. */
const SETTLED = ["lost", "completed", "retried", "failed", "released", "canceled"] as const;
/** Why an ack with a lock or a condition was declined. After the last four, its run goes on. */
const DECLINED = [
  "missing",
  "wrongState",
  "lockMissing",
  "lockMismatch",
  "canceling",
  "pendingChildren",
  "failedChildren",
  "noPendingChild",
] as const;
export type DeclinedAck = (typeof DECLINED)[number];
export type AckResult = (typeof SETTLED)[number] | DeclinedAck;

/** A result's position is its encoding. */
const RESULTS: readonly AckResult[] = [...SETTLED, ...DECLINED];

export interface EncodedClaim {
  readonly id: Uint8Array;
  readonly token: number;
  /** The job did not fit. Its record then has only its numbers, its group and its options, and the rest must be looked up. */
  readonly isAbridged: boolean;
  /** See job-record.ts. */
  readonly record: Uint8Array;
}

/** What the worker can expect of its next claim. */
export interface ClaimOutlook {
  /** Whether more jobs could be claimed now, and whether poison jobs could. */
  readonly hasMore: boolean;
  readonly hasPoisonJobs: boolean;
  /** Whether the rate limit allows no claim, and for how long its oldest claims still count, or 0. */
  readonly isRateLimited: boolean;
  readonly windowTtlMs: number;
}

export interface AckAndClaimResult extends ClaimOutlook {
  readonly ackResults: readonly AckResult[];
  readonly claims: readonly EncodedClaim[];
}

/** The size of a result without its acks and claims, and of a claim without its byte arrays. */
export const ACK_AND_CLAIM_FIXED_BYTES = 15;
export const CLAIM_FIXED_BYTES = 17;

const reader = new ByteReader();

export function isDeclined(result: AckResult): result is DeclinedAck {
  return RESULTS.indexOf(result) >= SETTLED.length;
}

/** Starts a result at the start of the writer. Call writeClaim() for each claim, then endAckAndClaimResult(). */
export function beginAckAndClaimResult(writer: ByteWriter, ackResults: readonly AckResult[]): void {
  writer.length = 0;
  writer.u8(0);
  writer.u8(0);
  writer.u8(0);
  writer.f64(0);
  writer.u32(ackResults.length);
  for (const result of ackResults) writer.u8(RESULTS.indexOf(result));
}

export function writeClaim(writer: ByteWriter, { id, token, isAbridged, record }: EncodedClaim): void {
  writer.bytes(id);
  writer.f64(token);
  writer.u8(Number(isAbridged));
  writer.bytes(record);
}

export function endAckAndClaimResult(writer: ByteWriter, outlook: ClaimOutlook): void {
  writer.setU8(0, Number(outlook.hasMore));
  writer.setU8(1, Number(outlook.hasPoisonJobs));
  writer.setU8(2, Number(outlook.isRateLimited));
  writer.setF64(3, outlook.windowTtlMs);
}

/** The claims alias `bytes`. Returns undefined if they are malformed. */
export function readAckAndClaimResult(bytes: Uint8Array): AckAndClaimResult | undefined {
  return readAckAndClaimResultAt(new DataView(bytes.buffer), bytes.byteOffset, bytes.length);
}

export function readAckAndClaimResultAt(view: DataView, at: number, length: number): AckAndClaimResult | undefined {
  reader.openAt(view, at, length);
  const ackResults: AckResult[] = [];
  const claims: EncodedClaim[] = [];
  const result = {
    hasMore: reader.flag(),
    hasPoisonJobs: reader.flag(),
    isRateLimited: reader.flag(),
    windowTtlMs: reader.f64(),
    ackResults,
    claims,
  };
  const acks = reader.u32();
  while (ackResults.length < acks && reader.hasMore) ackResults.push(RESULTS[reader.u8()] ?? "lost");
  while (reader.hasMore)
    claims.push({ id: reader.bytes(), token: reader.f64(), isAbridged: reader.flag(), record: reader.bytes() });
  return reader.close() && ackResults.length === acks ? result : undefined;
}

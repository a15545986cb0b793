/** Decodes the jobs that an ackAndClaim returns. */
import { malformedLookupError } from "../../../client/internal-calls.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import type { EncodedClaim } from "../commands/ack-and-claim-result.ts";
import { decodeJob } from "../state/records/job-record.ts";
import type { JobRecord } from "../state/records/queue-records.ts";

export interface Claim extends Readonly<JobRecord>, Pick<EncodedClaim, "id" | "isAbridged"> {}

const reader = new ByteReader();
/** Many claims arrive in one buffer, and creating a view costs as much as decoding one of them. */
let view: DataView = new DataView(new ArrayBuffer(0));

/** The claim aliases the result. */
export function decodeClaim({ id, isAbridged, record }: EncodedClaim): Claim {
  if (view.buffer !== record.buffer) view = new DataView(record.buffer);
  const job = decodeJob(reader.openAt(view, record.byteOffset, record.length)) ?? malformedLookupError();
  // Object.assign() would cost as much as the decoding.
  const claim = job as JobRecord & { id: Uint8Array; isAbridged: boolean };
  claim.id = id;
  claim.isAbridged = isAbridged;
  return claim;
}

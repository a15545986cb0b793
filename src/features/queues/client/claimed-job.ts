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
  return Object.assign(job, { id, isAbridged });
}

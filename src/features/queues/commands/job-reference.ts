/** Names a job of any queue: `the queue's prefix | u8 0xff | the job's ID`. No prefix contains that byte. */
import { RECORD_PREFIX_BYTES_MAX } from "../../../core/limits.ts";
import { JOB_ID_BYTES_MAX } from "../limits.ts";

const SEPARATOR = 0xff;
export const JOB_REFERENCE_BYTES_MAX: number = RECORD_PREFIX_BYTES_MAX + 1 + JOB_ID_BYTES_MAX;

export interface JobAddress {
  readonly prefix: Uint8Array;
  readonly id: Uint8Array;
}

export function encodeJobReference(prefix: Uint8Array, id: Uint8Array): Uint8Array {
  const reference = new Uint8Array(prefix.length + 1 + id.length);
  reference.set(prefix);
  reference[prefix.length] = SEPARATOR;
  reference.set(id, prefix.length + 1);
  return reference;
}

/** Returns views of its parts, or undefined if it is empty or malformed. */
export function decodeJobReference(reference: Uint8Array): JobAddress | undefined {
  const at = reference.indexOf(SEPARATOR);
  if (at < 1 || at > RECORD_PREFIX_BYTES_MAX) return undefined;
  const prefix = reference.subarray(0, at);
  const id = reference.subarray(at + 1);
  return id.length > 0 && id.length <= JOB_ID_BYTES_MAX ? { prefix, id } : undefined;
}

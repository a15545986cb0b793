/** The frame with which members grant read leases and publish writes to their holders. */
import { isCount } from "../../core/count.ts";

export const FRAME_READ_LEASE = 57;
/** If more entries than this wait for clients, all later ones do too. Within a client's lease, that takes 14,000 a second. */
export const COVERAGE_EXCEPTIONS_MAX = 4_096;

const EXCEPTIONS_OFFSET = 18;
const READ_LEASE_STEPS = ["request", "grant", "publish", "invalidate", "invalidated", "published"] as const;

/** See consensus/read-leases.ts. */
export interface ReadLeaseMessage {
  readonly step: (typeof READ_LEASE_STEPS)[number];
  /** Matches a grant with its request, and is otherwise 0. */
  readonly id: number;
  /** A committed index, or 0 in a request. */
  readonly index: number;
  /** The entries up to `index` that the message does not confirm, because they wait for a client. */
  readonly except?: readonly number[] | undefined;
}

/** `u8 type | u8 step | f64 id | f64 index | f64 each exception`. Most writes to a cache or a session take two of these. */
export function encodeReadLeaseFrame({ step, id, index, except = [] }: ReadLeaseMessage): readonly Uint8Array[] {
  const frame = Buffer.allocUnsafe(EXCEPTIONS_OFFSET + 8 * except.length);
  frame[0] = FRAME_READ_LEASE;
  frame[1] = READ_LEASE_STEPS.indexOf(step);
  let at = 2;
  for (const number of [id, index, ...except]) at = frame.writeDoubleLE(number, at);
  return [frame];
}

/** Returns undefined if the frame is malformed. */
export function decodeReadLeaseFrame(frame: Uint8Array): ReadLeaseMessage | undefined {
  const step = READ_LEASE_STEPS[frame[1]!];
  const count = (frame.length - EXCEPTIONS_OFFSET) / 8;
  if (step === undefined || !isCount(count) || count > COVERAGE_EXCEPTIONS_MAX) return undefined;
  const view = new DataView(frame.buffer, frame.byteOffset, frame.length);
  const id = view.getFloat64(2, true);
  const index = view.getFloat64(10, true);
  const except = [];
  for (let at = EXCEPTIONS_OFFSET; at < frame.length; at += 8) except.push(view.getFloat64(at, true));
  return isCount(id) && isCount(index) && except.every(isCount) ? { step, id, index, except } : undefined;
}

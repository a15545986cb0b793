/** The frame with which members grant read leases and publish writes to their holders. */
import { isCount } from "../../core/count.ts";
import { isOneOf, jsonFrame, type JsonFrame } from "./json-frame.ts";

export const FRAME_READ_LEASE = 57;

const READ_LEASE_STEPS = ["request", "grant", "publish", "invalidate", "invalidated", "published"] as const;

/** See consensus/read-leases.ts. */
export interface ReadLeaseMessage {
  readonly step: (typeof READ_LEASE_STEPS)[number];
  /** Matches a grant with its request, and is otherwise 0. */
  readonly id: number;
  /** A committed index, or 0 in a request. */
  readonly index: number;
}

export const readLeaseFrame: JsonFrame<ReadLeaseMessage> = jsonFrame(FRAME_READ_LEASE, {
  step: isOneOf(READ_LEASE_STEPS),
  id: isCount,
  index: isCount,
});

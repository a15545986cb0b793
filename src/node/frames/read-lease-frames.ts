/** The frame with which members grant read leases and publish writes to their holders. */
import { isCount } from "../../core/count.ts";
import { isAbsentOr, isOneOf, jsonFrame, type JsonFrame } from "./json-frame.ts";

export const FRAME_READ_LEASE = 57;
/** If more entries than this wait for clients, all later ones do too. */
export const COVERAGE_EXCEPTIONS_MAX = 256;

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

export const readLeaseFrame: JsonFrame<ReadLeaseMessage> = jsonFrame(FRAME_READ_LEASE, {
  step: isOneOf(READ_LEASE_STEPS),
  id: isCount,
  index: isCount,
  except: isAbsentOr(
    (value): value is number[] => Array.isArray(value) && value.length <= COVERAGE_EXCEPTIONS_MAX && value.every(isCount),
  ),
});

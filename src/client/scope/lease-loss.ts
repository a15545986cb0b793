/** Lets a feature notice the loss of a lease without its signal, which is large and is created only on demand. */
import type { Cancellation } from "../../host/async/cancellation.ts";
import type { Lease } from "../lease.ts";

/** Every lease that a client grants is one. */
export interface LeaseWithLoss extends Lease {
  /** The source of `signal`. */
  readonly loss: Cancellation;
}

export function lossOf(lease: Lease): Cancellation {
  return (lease as LeaseWithLoss).loss;
}

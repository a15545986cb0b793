/** The error for a poll whose subscription the member does not have. The subscriber reports a gap and subscribes again. */
import { EngineError } from "../errors.ts";

export function subscriptionLostError(): EngineError {
  return new EngineError("UNAVAILABLE", "the subscription has ended on this member", { reason: "noEndpoint" });
}

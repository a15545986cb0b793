/** What a replica needs of its node. A RunningNode provides it, and so does the backup thread. */
import type { CallSender } from "../client/calls/call-sender.ts";
import type { StatusTracker } from "../client/cluster/status-tracker.ts";
import type { Clock } from "../host/time/clock.ts";

export interface NodeAccess {
  readonly context: { readonly calls: CallSender; readonly clock: Clock };
  readonly status: Pick<StatusTracker, "node" | "onUpdate" | "log">;
}

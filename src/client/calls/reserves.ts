/**
 * Reserves capacity for the calls that keep a cluster alive. Each priority class may exceed
 * `pendingCallsMax` by more than the one below it, so a flood in one class never starves a higher
 * one: users spamming lease keep-alives cannot lock out the administrator trying to stop them.
 */
import type { ToNode } from "../../node/context/boundary.ts";

const RANK_CALLS = 1_024;

/** Number of calls allowed beyond `pendingCallsMax`, by class. */
export const RESERVE: Readonly<Record<"none" | "status" | "renewal" | "admin" | "gate", number>> = {
  none: 0,
  status: RANK_CALLS,
  renewal: 2 * RANK_CALLS,
  admin: 3 * RANK_CALLS,
  // The auth cache limits its own requests. If they were blocked, it would reject all users after
  // ten seconds.
  gate: Number.POSITIVE_INFINITY,
};

export function reserveOfWrite(isUrgent: boolean | undefined, isOfAccounts: boolean | undefined): number {
  return isOfAccounts === true ? RESERVE.admin : isUrgent === true ? RESERVE.renewal : RESERVE.none;
}

export function reserveOf(call: ToNode): number {
  const { kind } = call;
  if (kind === "write") return reserveOfWrite(call.isUrgent, call.isOfAccounts);
  if (kind === "inspect" || kind === "members" || kind === "accounts") return RESERVE.status;
  return kind === "changeMember" || kind === "moveLeader" ? RESERVE.admin : RESERVE.none;
}

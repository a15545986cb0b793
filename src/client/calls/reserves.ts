/**
 * Reserves capacity for the calls that keep a cluster alive. They may exceed `pendingCallsMax`, each
 * rank by more than the one before. So a flood of one rank leaves room for all higher ranks: users who
 * renew leases without end cannot keep out the administrator who wants to stop them.
 */
import type { ToNode } from "../../node/context/boundary.ts";

const RANK_CALLS = 1_024;

/** How many calls may wait beyond `pendingCallsMax`. */
export const RESERVE: Readonly<Record<"none" | "status" | "renewal" | "admin" | "gate", number>> = {
  none: 0,
  status: RANK_CALLS,
  renewal: 2 * RANK_CALLS,
  admin: 3 * RANK_CALLS,
  // The gate bounds its own questions. Without them it would refuse all users after ten seconds.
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

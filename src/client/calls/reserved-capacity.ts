/**
 * Reserves capacity for the calls that keep a cluster alive. Each priority class may exceed
 * `maxPendingCalls` by more than the one below it, so a flood in one class never starves a higher
 * one: users spamming lease keep-alives cannot lock out the administrator trying to stop them.
 */
import type { ToNode } from "../../protocol/messages.ts";
import type { WriteClass } from "./call-sender.ts";

const RESERVED_CALLS_PER_PRIORITY = 1_024;
/** Number of calls allowed beyond `maxPendingCalls`, by class. */
export const RESERVED_CALLS: Readonly<Record<"none" | "status" | "renewal" | "admin" | "authCache", number>> = {
  none: 0,
  status: RESERVED_CALLS_PER_PRIORITY,
  renewal: 2 * RESERVED_CALLS_PER_PRIORITY,
  admin: 3 * RESERVED_CALLS_PER_PRIORITY,
  // The auth cache limits its own requests. If they were blocked, it would reject all users after
  // ten seconds.
  authCache: Number.POSITIVE_INFINITY,
};

export function reserveForWrite(writeClass: WriteClass): number {
  return writeClass === "admin" || writeClass === "renewal" ? RESERVED_CALLS[writeClass] : RESERVED_CALLS.none;
}

export function reserveForCall(call: ToNode): number {
  const { kind } = call;
  if (kind === "write" && call.isAuthChange === true) return RESERVED_CALLS.admin;
  if (kind === "write" && call.isUrgent === true) return RESERVED_CALLS.renewal;
  if (kind === "inspect" || kind === "diagnostics" || kind === "members" || kind === "authInfo") return RESERVED_CALLS.status;
  return kind === "changeMember" || kind === "moveLeader" ? RESERVED_CALLS.admin : RESERVED_CALLS.none;
}

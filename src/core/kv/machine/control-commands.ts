/** The commands that write no keys: history retention, sessions, lease grants and the auth store. */
import type { BatchSession } from "../../batch.ts";
import { isTokenChange, readAuthChange, type AuthChange } from "../auth/auth-change.ts";
import { NO_PRINCIPAL, principalOf, type Caller } from "../auth/caller.ts";
import { getUserQuota } from "../auth/user-quota.ts";
import { readNoSpace } from "../commands/no-space.ts";
import { areValidSessionParams, CLIENT_SESSION_POSITION } from "../limit-checks.ts";
import { leaseDeadline, LEASE_COUNTS_OUTAGES, LEASE_GRANTED } from "../state/lease-table.ts";
import { areValidHistoryLimits } from "../table/history-tracker.ts";
import { commandIdWords } from "../table/lease-id.ts";
import type { CommandContext } from "./command-context.ts";
import { checkNewLease } from "./lease-changes.ts";
import {
  OP_COMPACT,
  OP_FREE_HISTORY,
  OP_HISTORY_LIMITS,
  OP_LEASE_DRAIN,
  FLAG_COUNTS_OUTAGES,
  OP_LEASE_GRANT,
  OP_SESSION_CLOSE,
  OP_STORAGE_QUOTA,
  OP_AUTH,
} from "../commands/command-header.ts";
import { isQuota } from "../unversioned/unversioned-store.ts";

/**
 * The fraction of SESSIONS_MAX and SESSION_SLOTS_MAX that client sessions may use. The rest is
 * reserved for members.
 * Replicated.
 */
const CLIENT_SESSIONS_SHARE = 0.75;

/** Called on each auth store change, before any later revision becomes readable. */
export type AuthChangeListener = (change: AuthChange, caller: Caller | undefined) => void;

/** Compacts history: revisions below the command's can no longer be read or watched. */
export function compact(context: CommandContext): void {
  const { history } = context.data;
  const revision = context.commands.number(0);
  if (!Number.isSafeInteger(revision) || revision < 0) return context.reject("malformed");
  if (revision > context.revision) return context.rejectRevision("future", context.revision);
  // If nothing has ever been compacted, a no-op compaction is not an error.
  if (revision <= history.compactRevision + 1 && history.compactRevision > 0)
    return context.rejectRevision("compacted", context.readableFrom);
  history.compact(Math.max(0, revision - 1));
  context.complete(OP_COMPACT);
}

/**
 * Discards history through the command's revision, capped at the current one. The current revision
 * stays readable even if its events are discarded.
 */
export function freeHistory(context: CommandContext): void {
  const { history } = context.data;
  const revision = context.commands.number(0);
  if (!Number.isSafeInteger(revision) || revision < 0) return context.reject("malformed");
  const through = Math.min(revision, history.lastRevision);
  if (through > history.compactRevision) history.compact(through);
  context.complete(OP_FREE_HISTORY);
}

export function limitHistory(context: CommandContext): void {
  const limits = { maxRevisions: context.commands.number(0), maxBytes: context.commands.number(1) };
  if (!areValidHistoryLimits(limits)) return context.reject("malformed");
  context.data.history.setLimits(limits);
  context.complete(OP_HISTORY_LIMITS);
}

/**
 * Opens a session. Like the lease of a put, it takes its ID from the command's position in the log,
 * so the ID is the same on all members and is never reused.
 */
export function openSession(context: CommandContext): void {
  const { commands, data, caller, command } = context;
  const params = { window: commands.number(0), lifeMs: commands.number(1) };
  if (!areValidSessionParams(params)) return context.reject("malformed");
  const quota = getUserQuota(data.authStore, caller, "maxSessions");
  if (quota !== undefined && data.sessions.countOf(quota.owner) >= quota.max)
    return context.reject("maxUserSessions", undefined, quota.max);
  const { high, low } = commandIdWords(context.index, command);
  const share = command === CLIENT_SESSION_POSITION ? CLIENT_SESSIONS_SHARE : 1;
  const rejection = data.sessions.open({ high, low, ...params }, context.clockMs, share);
  if (rejection !== undefined) return context.reject(rejection);
  data.sessions.setPrincipal(high, low, principalOf(caller));
  if (context.wantsResult) context.results.sessionOpened(context.revision, high, low);
}

export function closeSession(context: CommandContext): void {
  const id = { high: context.commands.word(0), low: context.commands.word(1) };
  if (isForeignSession(context, id) || !context.data.sessions.close(id.high, id.low)) context.reject("sessionNotFound");
  else context.complete(OP_SESSION_CLOSE);
}

/**
 * Returns whether this client session was opened by a user other than the current caller. Session
 * IDs are guessable, and a session caches results that only its principal may see.
 */
export function isForeignSession({ data, caller }: CommandContext, { high, low }: Pick<BatchSession, "high" | "low">): boolean {
  return (low & 0xffff) === CLIENT_SESSION_POSITION && data.sessions.principalOf(high, low) !== principalOf(caller);
}

export function applyLeaseGrant(context: CommandContext): void {
  const { data, commands } = context;
  const { ttlMs } = commands;
  const id = commands.lease!;
  const quota = getUserQuota(data.authStore, context.caller, "maxLeases");
  const rejection = checkNewLease(data, id, quota, 1);
  if (rejection !== undefined) return context.reject(rejection.code, rejection.lease, rejection.max);
  const kind = (commands.flags & FLAG_COUNTS_OUTAGES) === 0 ? LEASE_GRANTED : LEASE_COUNTS_OUTAGES;
  data.leases.add({ id, ttlMs, dueMs: leaseDeadline(context.clockMs, ttlMs), kind, principal: quota?.owner });
  context.complete(OP_LEASE_GRANT);
}

/** The key guards against draining a lease that its client has since reused for something else. */
export function applyLeaseDrain(context: CommandContext): void {
  const { data, commands } = context;
  const id = commands.lease!;
  const ref = data.live(commands.key());
  const isAttached = ref !== 0 && data.table.lease(ref) === id && data.table.createRevision(ref) === commands.number(0);
  if (isAttached && data.leases.drain(id)) context.complete(OP_LEASE_DRAIN);
  else context.reject("leaseNotFound", id);
}

export function applyAuthChange(context: CommandContext, onChanged: AuthChangeListener): void {
  const { data } = context;
  const change = readAuthChange(context.commands.value());
  if (change === undefined) return context.reject("malformed");
  const rejection = data.authStore.apply(change);
  if (rejection !== undefined) return context.reject(rejection);
  if (!isTokenChange(change)) data.usageCounters.sync();
  if (change.kind === "deleteUser") detachSessions(context, change.user);
  onChanged(change, context.caller);
  if (context.wantsResult) context.results.counter(OP_AUTH, context.revision, context.index);
}

/**
 * Prevents a future user with the same name from reading the results cached in a deleted user's
 * sessions. The sessions stay open because the current command may belong to one of them.
 */
function detachSessions({ data }: CommandContext, user: string): void {
  for (const withoutRoot of [false, true]) data.sessions.replacePrincipal(principalOf({ user, withoutRoot }), NO_PRINCIPAL);
}

/** Responds to a command that the leader replaced with OP_NO_SPACE. */
export function rejectForSpace(context: CommandContext): void {
  if (!context.wantsResult) return;
  const rejection = readNoSpace(context.commands.value());
  if (rejection === undefined) context.reject("malformed");
  else context.results.rejectNoSpace(context.revision, rejection);
}

export function setStorageQuota(context: CommandContext): void {
  const bytes = context.commands.number(0);
  if (!isQuota(bytes)) return context.reject("malformed");
  context.data.unversioned.quotaBytes = bytes;
  context.complete(OP_STORAGE_QUOTA);
}

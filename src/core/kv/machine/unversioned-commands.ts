/** The commands that change unversioned records outside a transaction, and the work on them that time makes due. */
import { ByteWriter } from "../../bytes.ts";
import { TXN_COPY_BYTES_PER_RECORD_LOG2 } from "../../limits.ts";
import { localUserOf } from "../auth/caller.ts";
import { OP_QUEUE, OP_RATE_LIMIT, OP_STORAGE_QUOTA, OP_WEB_SESSION } from "../commands/command.ts";
import { expireClaims } from "../../../features/queues/state/claim-log.ts";
import { readQueueCommandAt } from "../../../features/queues/commands/queue-command.ts";
import { readLimiterCommandAt } from "../../../features/rate-limits/commands/limiter-command.ts";
import { packLimiterResult } from "../../../features/rate-limits/commands/limiter-result.ts";
import {
  isOwnerKey,
  TYPE_LIMITER,
  TYPE_RANKING,
  TYPE_WEB_SESSION_STORE,
  WALL_TIMERS,
  WINDOW_TIMERS,
} from "../unversioned/record-format.ts";
import { isQuota } from "../unversioned/unversioned-store.ts";
import { readWebSessionCommandAt, WEB_SESSION_OUTCOMES } from "../../../features/web-sessions/commands/web-session-command.ts";
import type { CommandContext } from "./command-context.ts";

const resultWriter = new ByteWriter();

export function applyQueueCommand(context: CommandContext): void {
  const { commands, queues, results } = context;
  const owner = commands.key();
  const command = commands.decodeValue(readQueueCommandAt);
  if (command === undefined || !isOwnerKey(owner)) return context.reject("malformed");
  const rejection = queues.admission.check(owner, command);
  if (rejection !== undefined) return context.reject(rejection.code, rejection.lease, rejection.max);
  const user = localUserOf(context.caller);
  const excess = queues.admission.checkUsageLimits(owner, command, user);
  if (excess !== undefined) {
    if (context.wantsRejection) results.rejectNoSpace(context.revision, excess);
    return;
  }
  const succeeded = queues.run(owner, command, user);
  if (context.wantsResult) results.withBody(OP_QUEUE, context.revision, succeeded, queues.result);
}

export function applyLimiterCommand(context: CommandContext): void {
  const { commands, limiters, results } = context;
  const owner = commands.key();
  const command = commands.decodeValue(readLimiterCommandAt);
  if (command === undefined || !isOwnerKey(owner)) return context.reject("malformed");
  const result = limiters.run(owner, command, context.queues.store.windowMs, localUserOf(context.caller));
  if (context.wantsResult) results.withBody(OP_RATE_LIMIT, context.revision, true, packLimiterResult(result));
}

export function applyWebSessionCommand(context: CommandContext): void {
  const { commands, queues, results, webSessions } = context;
  const owner = commands.key();
  const command = commands.decodeValue(readWebSessionCommandAt);
  if (command === undefined || !isOwnerKey(owner)) return context.reject("malformed");
  // A touch is short but copies its session, so an entry of them could exhaust the memory. The next request repeats it.
  const isSkipped = command.kind === "touch" && !queues.admission.mayClaim;
  const outcome = isSkipped ? "done" : webSessions.run(owner, command, queues.store.wallMs, localUserOf(context.caller));
  if (typeof outcome === "object") return context.wantsRejection ? results.rejectNoSpace(context.revision, outcome) : undefined;
  if (!context.wantsResult) return;
  resultWriter.length = 0;
  resultWriter.u8(WEB_SESSION_OUTCOMES.indexOf(outcome));
  resultWriter.f64(outcome === "full" ? webSessions.usageOf(owner, command.kind === "create").maxBytes : 0);
  results.withBody(OP_WEB_SESSION, context.revision, true, resultWriter);
}

export function setStorageQuota(context: CommandContext): void {
  const bytes = context.commands.number(0);
  if (!isQuota(bytes)) return context.reject("malformed");
  context.data.unversioned.quotaBytes = bytes;
  context.complete(OP_STORAGE_QUOTA);
}

/** Returns a number that grows with the cost of unversioned writes, in records. */
export function unversionedCost({ data: { unversioned } }: CommandContext): number {
  return unversioned.sequence + Math.floor(unversioned.writtenBytes / (1 << TXN_COPY_BYTES_PER_RECORD_LOG2));
}

/** Returns the lease clock reading at which runUpkeepStep() has work, or Infinity. */
export function nextUpkeepAt({ data: { unversioned, times }, queues }: CommandContext): number {
  if (unversioned.bytes === 0 && !unversioned.hasStaleWorkers) return Number.POSITIVE_INFINITY;
  if (queues.upkeep.isPending) return 0;
  return Math.min(
    unversioned.firstRank(WALL_TIMERS) - (times.offsetMs ?? 0),
    unversioned.firstRank(WINDOW_TIMERS) - unversioned.windowOffsetMs,
  );
}

/** Does one bounded step of the work that is due at the current entry. Returns false if there is none. */
export function runUpkeepStep({
  data: { unversioned },
  queues: { store, upkeep },
  limiters,
  webSessions,
}: CommandContext): boolean {
  if (unversioned.bytes === 0 && !unversioned.hasStaleWorkers) return false;
  if (upkeep.step()) return true;
  if (unversioned.firstRank(WINDOW_TIMERS) <= store.windowMs) {
    const due = unversioned.seek(WINDOW_TIMERS);
    const { type } = unversioned.header(due);
    if (type === TYPE_LIMITER) limiters.counters.onTimer(due, store.windowMs);
    else if (type === TYPE_RANKING) upkeep.onGroupTimer(due);
    else expireClaims(store, due);
  } else if (unversioned.firstRank(WALL_TIMERS) <= store.wallMs) {
    const due = unversioned.seek(WALL_TIMERS);
    if (unversioned.header(due).type === TYPE_WEB_SESSION_STORE) webSessions.entries.onTimer(due, store.wallMs);
    else upkeep.onTimer(due);
  } else return false;
  return true;
}

/**
 * The commands that write keys outside a transaction. Each checks its preconditions, writes through
 * the KeyWriter and encodes its result. The order of the checks is replicated behavior, because a
 * session caches the rejection.
 */
import { equalBytes } from "../../bytes.ts";
import { KEPT_BYTES_MAX } from "../../limits.ts";
import type { CommandContext } from "./command-context.ts";
import type { PreviousSink } from "./key-writer.ts";
import {
  FLAG_COMMAND_LEASE,
  FLAG_COUNT_SIBLINGS,
  FLAG_EXPECTED,
  FLAG_IGNORE_LEASE,
  FLAG_IGNORE_VALUE,
  FLAG_NO_END,
  FLAG_PREV_KV,
  FLAG_TTL,
  OP_DELETE_KEY,
  OP_DELETE_RANGE,
  OP_INCREMENT,
  OP_PUT,
  siblingsOf,
} from "../commands/command-header.ts";

/** Runs a put or a compare-and-swap. */
export function put(context: CommandContext): void {
  const { commands, writer, results } = context;
  const { flags } = commands;
  const isPut = commands.op === OP_PUT;
  selectKey(context);
  if (!isPut && !expectationHolds(context)) {
    if (context.wantsResult) results.done(commands.op, context.revision, false);
    return;
  }
  const value = (flags & FLAG_IGNORE_VALUE) !== 0 ? undefined : commands.value();
  const rejection = writer.preparePut(value, (flags & FLAG_IGNORE_LEASE) !== 0);
  if (rejection !== undefined) {
    // As in etcd, a missing lease takes precedence over a missing key.
    const leaseRejection = writer.lease === undefined ? undefined : writer.checkLease();
    return context.reject(leaseRejection?.code ?? rejection, leaseRejection?.lease);
  }
  if (writer.ignoreValue) {
    if (context.keptBytes + writer.keptBytes > KEPT_BYTES_MAX) return context.reject("keptBytes");
    context.keptBytes += writer.keptBytes;
  }
  if (!admitWrite(context)) return;
  const previous = writer.apply(context.revision + 1);
  context.revision++;
  if (!context.wantsResult) return;
  if ((flags & FLAG_COUNT_SIBLINGS) !== 0)
    results.counter(OP_PUT, context.revision, context.data.table.count(siblingsOf(writer.key)) - 1);
  else if (isPut) results.put(context.revision, context.data.table, (flags & FLAG_PREV_KV) === 0 ? 0 : previous);
  else results.done(commands.op, context.revision, true);
}

export function increment(context: CommandContext): void {
  const { writer } = context;
  const by = context.commands.number(0);
  selectKey(context);
  const rejection = Number.isSafeInteger(by) ? writer.prepareIncrement(by) : "malformed";
  if (rejection !== undefined) return context.reject(rejection);
  if (!admitWrite(context)) return;
  writer.apply(context.revision + 1);
  context.revision++;
  if (context.wantsResult) context.results.counter(OP_INCREMENT, context.revision, writer.sum);
}

export function deleteKey(context: CommandContext): void {
  if (context.wantsResult) context.results.beginDelete(OP_DELETE_KEY);
  const key = context.commands.key();
  const applies = (context.commands.flags & FLAG_EXPECTED) === 0 || isHeld(context, key);
  endDelete(context, applies ? context.writer.deleteKey(key, context.revision + 1, getPreviousSink(context)) : 0);
}

function isHeld({ commands, data }: CommandContext, key: Uint8Array): boolean {
  const ref = data.live(key);
  // The command has an empty value, so number() reads the field after it: the expected create revision.
  return ref !== 0 && data.table.createRevision(ref) === commands.number(0) && data.table.lease(ref) === commands.lease;
}

/** Starts a range deletion. Call continueDeleteRange() while the writer is deleting. */
export function beginDeleteRange(context: CommandContext): void {
  const { commands } = context;
  const end = (commands.flags & FLAG_NO_END) === 0 ? commands.value().slice() : undefined;
  context.writer.beginDeletion({ start: commands.key().slice(), end }, getPreviousSink(context));
  if (context.wantsResult) context.results.beginDelete(OP_DELETE_RANGE);
}

/** Deletes up to `budget` keys, and returns the remaining budget. */
export function continueDeleteRange(context: CommandContext, budget: number): number {
  const { writer } = context;
  const remaining = writer.deleteSome(budget, context.revision + 1);
  if (!writer.isDeleting) endDelete(context, writer.deleted);
  return remaining;
}

function endDelete(context: CommandContext, deleted: number): void {
  if (deleted > 0) context.revision++;
  if (context.wantsResult) context.results.endDelete(context.revision, deleted);
}

function getPreviousSink({ wantsResult, commands, results }: CommandContext): PreviousSink | undefined {
  return wantsResult && (commands.flags & FLAG_PREV_KV) !== 0 ? results : undefined;
}

function selectKey({ commands, writer }: CommandContext): void {
  // The reader updates these two fields only if their flag is set.
  const lease = (commands.flags & FLAG_COMMAND_LEASE) === 0 ? undefined : commands.lease;
  const ttlMs = (commands.flags & FLAG_TTL) === 0 ? undefined : commands.ttlMs;
  writer.rewind();
  writer.select(commands.key(), lease, ttlMs);
}

function expectationHolds({ commands, data, writer }: CommandContext): boolean {
  const ref = data.live(writer.key);
  if ((commands.flags & FLAG_EXPECTED) === 0) return ref === 0;
  return ref !== 0 && equalBytes(data.table.value(ref), commands.expected());
}

/**
 * Checks the prepared write against the store's capacity, the user and prefix limits, and its lease.
 * Rejects the command and returns false if one of them fails.
 */
function admitWrite(context: CommandContext): boolean {
  const { data, writer } = context;
  const capacityRejection = data.checkPutCapacity(writer.key, writer.value.length);
  if (capacityRejection !== undefined) {
    context.reject(capacityRejection);
    return false;
  }
  const growth = data.usageCounters.isActive ? data.growthOf(writer.key, writer.value.length) : undefined;
  const excess = growth && data.checkUsageGrowth(writer.key, growth, context.user);
  if (excess !== undefined) {
    context.rejectExcess(excess);
    return false;
  }
  const rejection = writer.checkLease();
  if (rejection !== undefined) context.reject(rejection.code, rejection.lease, rejection.max);
  return rejection === undefined;
}

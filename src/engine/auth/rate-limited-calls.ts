/**
 * Decides which of a user's calls count as operations and charges them to the rate limiter. An
 * operation reads or writes keys, publishes a message or grants a lease. Deletes and keep-alives are exempt, so that a
 * limit never prevents freeing space or holding a lock.
 */
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import { CommandReader } from "../../core/kv/commands/command.ts";
import { withRejections } from "../../core/kv/commands/no-space.ts";
import type { RateExcess } from "../../core/kv/rejections.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { decodeJson } from "../../host/text.ts";
import type { ToNode } from "../../protocol/messages.ts";
import { rateLimitError } from "../../client/calls/limit-errors.ts";
import type { UserRateLimiter } from "./user-rate-limiter.ts";
import { countMessages, readMessagePart } from "../../protocol/channel-batch.ts";

function countsTowardRate(command: CommandReader): boolean {
  const counts = command.declaration.countsTowardRate;
  return typeof counts === "boolean" ? counts : counts(command);
}

/** Returns, for each packed command, the limit it exceeds, or undefined. */
export function chargeCommands(rateLimiter: UserRateLimiter, caller: Caller, commands: Uint8Array): (RateExcess | undefined)[] {
  const reader = new CommandReader();
  reader.open(commands, FEATURE_LEVEL);
  const excesses = [];
  for (let fault = reader.next(); fault !== "end"; fault = reader.next())
    excesses.push(
      fault === undefined && countsTowardRate(reader)
        ? rateLimiter.charge(caller, reader.declaration.permissions(reader))
        : undefined,
    );
  return excesses;
}

/**
 * Returns the call to send, or throws OVERLOADED. If only some commands in a batch are rejected,
 * they are replaced by their rejections and the rest proceed.
 */
export function applyRateLimits(
  rateLimiter: UserRateLimiter,
  caller: Caller,
  call: ToNode,
  required: readonly RequiredPermission[],
): ToNode {
  let excess: RateExcess | undefined;
  if (call.kind === "write") {
    const excesses = chargeCommands(rateLimiter, caller, call.record.subarray(BATCH_PREFIX_BYTES));
    if (excesses.every((commandExcess) => commandExcess === undefined)) return call;
    if (excesses.includes(undefined)) return { ...call, record: withRejections(call.record, excesses) };
    // Logging a rejection would cost the cluster as much as the write, so fail the whole batch with
    // one error.
    excess = excesses[0];
  }
  // Fetching the values of a write's result costs one operation, like a range.
  else if (call.kind === "read")
    excess = call.modRevisions === undefined ? rateLimiter.chargeEach(caller, required) : rateLimiter.charge(caller, required);
  else if (call.kind === "publish") {
    // A message in parts is charged with the first, without which the member rejects the others.
    const index = readMessagePart(call.batch)?.index;
    if (index === undefined || index === 0) excess = rateLimiter.charge(caller, required, countMessages(call.batch) || 1);
  }
  // Later pages of a scan are part of the operation that started it.
  else if (
    call.kind === "readTxn" ||
    call.kind === "listing" ||
    (call.kind === "lookup" && !isExemptLookup(call.query)) ||
    (call.kind === "range" && call.pinned === 0)
  )
    excess = rateLimiter.charge(caller, required);
  if (excess !== undefined) throw rateLimitError(excess);
  return call;
}

/**
 * A queue worker's polls are exempt, like keep-alives. Otherwise idle workers could use up the limit and leave none for claims.
 * So are those of a machine's log, like watches, and the lookups that only maintain a client's read lease,
 * because other users' writes wait for them.
 */
function isExemptLookup(query: Uint8Array): boolean {
  const { kind, names }: { readonly kind?: unknown; readonly names?: unknown } = decodeJson(query) ?? {};
  if (kind === "machineEntries") return true;
  return kind === "claimable" || kind === "worker" || (kind === "leased" && Array.isArray(names) && names.length === 0);
}

/** Compares a range with its earlier state, and restores that state with new writes (decision 84). */
import type { Bytes, CallOptions, KeyRange, KeyValue, Revision } from "../../client/kv.ts";
import type { RevertChange, RevertOptions, RevertPlan, SourceKeyValue } from "../../client/undo.ts";
import { checkNumber, checkOptions } from "../../client/validation.ts";
import { compareBytes, equalBytes } from "../../core/bytes.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { dateOf } from "../../host/clock.ts";
import { decodeText } from "../../host/text.ts";
import { parseTime } from "../../host/time-text.ts";
import { REVERT_CHANGE_OVERHEAD_BYTES, REVERT_PLAN_BYTES_MAX } from "../limits.ts";
import type { Scope } from "../scope.ts";
import { findSkipReason, writeGuarded, type GuardedWrite } from "./guarded-writes.ts";

const KNOWN_APPLY: ReadonlySet<string> = new Set(["signal", "timeoutMs"]);
const KNOWN_REVERT: ReadonlySet<string> = new Set(["signal", "timeoutMs", "to", "from"]);

type Reader = NonNullable<RevertOptions["from"]>;
type Source = AsyncIterable<SourceKeyValue>;

export async function planRevert(scope: Scope, range: KeyRange, options: RevertOptions, nowMs: number): Promise<RevertPlan> {
  checkOptions(options, KNOWN_REVERT, "options");
  const { to, from = scope.client, signal, timeoutMs } = options ?? {};
  const call = { signal, timeoutMs };
  if (typeof to === "number") checkNumber(to, "to", { min: 1 });
  const target = typeof to === "number" ? to : dateOf(parseTime(to, "to", nowMs));
  if (typeof from?.scan !== "function") throw invalidArgument("from", "must be an engine or a client");
  try {
    const revision =
      typeof target === "number" ? target : await findRevision(from, range, to === "now" ? undefined : target, call);
    return await compare(scope, range, { revision, kvs: readHistory(from, range, { ...call, revision }) }, call);
  } catch (error) {
    if (!EngineError.is(error, "COMPACTED")) throw error;
    throw new EngineError("COMPACTED", `${error.message}; to go back further, revert from a backup`, error.details, {
      cause: error,
    });
  }
}

/** Without a time, returns the latest revision, which needs no timestamps and no agreement between clocks. */
async function findRevision(from: Reader, range: KeyRange, time: Date | undefined, call: CallOptions): Promise<Revision> {
  if (time !== undefined) return from.revisionAt(time, call);
  return (await from.range(range, { ...call, limit: 1, keysOnly: true })).revision;
}

async function* readHistory(
  from: Reader,
  range: KeyRange,
  options: CallOptions & { readonly revision: Revision },
): AsyncGenerator<SourceKeyValue> {
  for await (const { keyBytes: key, value, lease } of from.scan(range, options)) yield { key, value, lease };
}

async function compare(
  scope: Scope,
  range: KeyRange,
  past: { readonly revision: Revision; readonly kvs: Source },
  call: CallOptions,
): Promise<RevertPlan> {
  const changes: RevertChange[] = [];
  const writes: GuardedWrite[] = [];
  const skipped: RevertPlan["skipped"][number][] = [];
  let bytes = 0;
  for await (const [old, now] of pairByKey(past.kvs, scope.client.scan(range, call))) {
    if (old !== undefined && now !== undefined && equalBytes(old.value, now.value)) continue;
    const keyBytes = old?.key ?? now!.keyBytes;
    // Copy, so that the plan does not retain whole pages of the scans.
    const key = decodeText(keyBytes) ?? new Uint8Array(keyBytes);
    const reason = findSkipReason(keyBytes, old, now);
    bytes += REVERT_CHANGE_OVERHEAD_BYTES + keyBytes.length;
    if (reason === undefined) {
      const [value, current] = [old, now].map((kv): Bytes | undefined => kv && new Uint8Array(kv.value));
      changes.push({ key, kind: old === undefined ? "delete" : now === undefined ? "create" : "update", current, value });
      writes.push({ key, value, modRevision: now?.modRevision ?? 0 });
      bytes += (value?.length ?? 0) + (current?.length ?? 0);
    } else skipped.push({ key, reason });
    if (bytes > REVERT_PLAN_BYTES_MAX)
      throw invalidArgument("range", `the changes exceed ${REVERT_PLAN_BYTES_MAX >> 20} MiB: revert narrower ranges one by one`);
  }
  const apply: RevertPlan["apply"] = async (options = {}) => {
    checkOptions(options, KNOWN_APPLY, "options");
    const conflicts = await writeGuarded(scope, writes, options);
    return { applied: writes.length - conflicts.length, conflicts: conflicts.map(({ key }) => key) };
  };
  return { toRevision: past.revision, changes, skipped, apply };
}

/** Merges two sequences that are in key order. */
async function* pairByKey(
  past: Source,
  present: AsyncIterable<KeyValue>,
): AsyncGenerator<readonly [SourceKeyValue | undefined, KeyValue | undefined]> {
  const iterator = present[Symbol.asyncIterator]();
  try {
    let next = await iterator.next();
    for await (const old of past) {
      for (; next.done !== true && compareBytes(next.value.keyBytes, old.key) < 0; next = await iterator.next())
        yield [undefined, next.value];
      const now = next.done !== true && equalBytes(next.value.keyBytes, old.key) ? next.value : undefined;
      yield [old, now];
      if (now !== undefined) next = await iterator.next();
    }
    for (; next.done !== true; next = await iterator.next()) yield [undefined, next.value];
  } finally {
    await iterator.return?.();
  }
}

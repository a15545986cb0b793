/** Compares a range with its earlier state, and restores that state with new writes. */
import type { BackupLocation, BackupTarget } from "../../../client/backup-access.ts";
import { toInterval } from "../../../client/calls/arguments.ts";
import type { Bytes, CallOptions, KeyRange, KeyValue, Revision } from "../../../client/kv.ts";
import type { RevertChange, RevertOptions, RevertPlan, RevertSource, SourceKeyValue, UndoOptions } from "../api.ts";
import { checkChoice, checkNumber, checkOptions, CALL_OPTIONS } from "../../../client/validation.ts";
import { compareBytes, equalBytes } from "../../../core/bytes.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { decodeText } from "../../../host/text.ts";
import { parseTime } from "../../../host/time/time-text.ts";
import { KeyPrefix } from "../../../client/namespaces/key-prefix.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { findSkippedMachine, findSkipReason, writeGuarded, type GuardedWrite } from "./guarded-writes.ts";
import { REVERT_CHANGE_OVERHEAD_BYTES } from "../limits.ts";

/** Memory for the changes of a revert, which are held from the preview until they are applied. */
const REVERT_PLAN_BYTES_MAX = 1 << 30;
const KNOWN_REVERT: ReadonlySet<string> = new Set(["signal", "timeoutMs", "to", "from", "timeline", "ifMachine"]);

type Source = AsyncIterable<SourceKeyValue> | Iterable<SourceKeyValue>;

/** The state to restore. */
interface Past {
  readonly revision: Revision;
  readonly time: Date | undefined;
  readonly kvs: Source;
}

/** Neither field is set for the latest revision, which needs no timestamps and no agreement between clocks. */
type Target = Omit<BackupTarget, "timeline">;

export async function planRevert(scope: Scope, range: KeyRange, options: RevertOptions, nowMs: number): Promise<RevertPlan> {
  checkOptions(options, KNOWN_REVERT, "options");
  const { to, from = scope.client, timeline, ifMachine, signal, timeoutMs } = options ?? {};
  checkChoice(ifMachine, "ifMachine", ["reject", "skip"]);
  const call = { signal, timeoutMs };
  if (typeof to === "number") checkNumber(to, "to", { min: 1 });
  const target = typeof to === "number" ? { toRevision: to } : to === "now" ? {} : { toTimeMs: parseTime(to, "to", nowMs) };
  if (typeof from !== "object" || from === null || !("scan" in from || "url" in from || "store" in from))
    throw invalidArgument("from", "must be the location of a backup, such as { url }, or an engine or a client");
  if (timeline !== undefined && (typeof timeline !== "string" || "scan" in from))
    throw invalidArgument("timeline", "must be a string, and requires the URL of a continuous backup");
  if (!("scan" in from)) {
    // Invalid arguments and missing permissions should not have to wait for a download.
    await scope.client.range(range, { ...call, limit: 1, keysOnly: true });
    return await compare(scope, range, await readBackup(scope, from, range, { ...target, timeline, signal }), {
      ...call,
      ifMachine,
    });
  }
  try {
    return await compare(scope, range, await readHistory(from, range, target, call), { ...call, ifMachine });
  } catch (error) {
    if (!EngineError.is(error, "COMPACTED")) throw error;
    const advice = `specify a retained revision, or revert from ${from === scope.client ? "a" : "an older"} backup`;
    throw new EngineError("COMPACTED", `${error.message}; ${advice}`, error.details, { cause: error });
  }
}

async function readHistory(from: RevertSource, range: KeyRange, target: Target, call: CallOptions): Promise<Past> {
  const { toRevision, toTimeMs } = target;
  const revision =
    toRevision ??
    (toTimeMs === undefined
      ? (await from.range(range, { ...call, limit: 1, keysOnly: true })).revision
      : await from.getRevisionAt(dateOf(toTimeMs), call));
  async function* scan(): AsyncGenerator<SourceKeyValue> {
    for await (const { keyBytes: key, value, lease } of from.scan(range, { ...call, revision })) yield { key, value, lease };
  }
  return { revision, time: await from.getRevisionTime(revision, call), kvs: scan() };
}

async function readBackup(
  scope: Scope,
  from: BackupLocation,
  range: KeyRange,
  options: BackupTarget & CallOptions,
): Promise<Past> {
  const backup = await (await scope.host.loadBackupReader()).readBackupAt(from, options);
  const prefix = scope.namespace === "" ? undefined : new KeyPrefix(scope.namespace);
  function* scan(): Generator<SourceKeyValue> {
    for (const { key, value, lease } of backup.range(toInterval(prefix?.range(range) ?? range)))
      yield { key: prefix?.strip(key) ?? key, value, lease };
  }
  const { timeMs } = backup;
  return { revision: backup.revision, time: timeMs === undefined ? undefined : dateOf(timeMs), kvs: scan() };
}

async function compare(scope: Scope, range: KeyRange, past: Past, { ifMachine, ...call }: UndoOptions): Promise<RevertPlan> {
  const changes: RevertChange[] = [];
  const writes: GuardedWrite[] = [];
  const skipped: RevertPlan["skipped"][number][] = [];
  let bytes = 0;
  let lastMachine = new Uint8Array(0);
  for await (const [old, now] of pairByKey(past.kvs, scope.client.scan(range, call))) {
    const keyBytes = old?.key ?? now!.keyBytes;
    // A machine's commands need not change any of its keys.
    const machine = findSkippedMachine(keyBytes, ifMachine);
    if (machine !== undefined && !equalBytes(machine, lastMachine)) {
      lastMachine = new Uint8Array(machine);
      skipped.push({ key: decodeText(machine) ?? lastMachine, reason: "machine" });
    }
    if (machine !== undefined || (old !== undefined && now !== undefined && equalBytes(old.value, now.value))) continue;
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
    checkOptions(options, CALL_OPTIONS, "options");
    const conflicts = await writeGuarded(scope, writes, options);
    return { applied: writes.length - conflicts.length, conflicts: conflicts.map(({ key }) => key) };
  };
  return { toRevision: past.revision, writtenAt: past.time, changes, skipped, apply };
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

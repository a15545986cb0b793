/** Finds out from history when a holder without a stamp acquired its lock: when enough older candidates had left. */
import type { CallOptions, Revision } from "../../../client/kv.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/cancellation.ts";
import { candidateSuffix, departedSuffix, isCandidate } from "./lock-keys.ts";
import { parseLockValue } from "./lock-values.ts";
import { closedError } from "../../../client/scope/recipe-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import type { LockHolder, LockInfo } from "../api.ts";

/** Older candidates that are traced through history to find when a holder acquired its lock. */
const INSPECT_BLOCKERS_MAX = 1_000;

interface Holding {
  readonly lock: LockInfo;
  readonly holder: LockHolder;
  /** A revision at which it held the lock. */
  readonly revision: Revision;
}

/** Resolves with undefined if that history is compacted, too large, or not readable by the caller. */
export async function findAcquisitionTime(scope: Scope, holding: Holding, options: CallOptions): Promise<Date | undefined> {
  // etcd has no timestamps.
  if (scope.host.isEtcd === true) return undefined;
  try {
    const revision = await findAcquisitionRevision(scope, holding, options);
    return revision === undefined ? undefined : await scope.client.timeOf(revision, options);
  } catch (error) {
    if (EngineError.is(error) && ["COMPACTED", "OVERLOADED", "PERMISSION_DENIED"].includes(error.code)) return undefined;
    throw error;
  }
}

async function findAcquisitionRevision(
  { client, host }: Scope,
  { lock: { name, permits = 1 }, holder: { token, mode }, revision }: Holding,
  options: CallOptions,
): Promise<Revision | undefined> {
  const range = { prefix: `${name}/` };
  const read = { ...options, revision: token, limit: INSPECT_BLOCKERS_MAX };
  // The data that a lock guards may be stored under its name, so values are read only if they matter.
  const { kvs, more } = await client.range(range, { ...read, keysOnly: true });
  if (more) return undefined;
  const blockers = new Set(
    kvs.filter((kv) => kv.createRevision < token && isCandidate(name, kv)).map((kv) => candidateSuffix(name, kv)),
  );
  if (mode === "shared" && blockers.size > 0)
    for (const kv of (await client.range(range, read)).kvs)
      if (isCandidate(name, kv) && parseLockValue(kv.value).isShared) blockers.delete(candidateSuffix(name, kv));
  if (blockers.size < permits) return token;
  let acquiredAt: Revision | undefined;
  const waiting = new Cancellation();
  const undo = waiting.cancelAfter(host.clock, options.timeoutMs ?? host.timeoutMs, () => closedError("watch"));
  const watch = client.watch(range, { fromRevision: token + 1, only: "deletes", progressMs: 0, signal: options.signal });
  // A blocker that was detached from its lease is never deleted, so only progress ends the wait. Any error surfaces below.
  const requestProgress = (): void => void watch.requestProgress().catch(() => {});
  requestProgress();
  await waiting
    .consumeWatch(watch, (batch) => {
      for (const event of batch.kind === "events" ? batch.events : []) blockers.delete(departedSuffix(name, event)!);
      if (blockers.size < permits) acquiredAt = batch.revision;
      if (batch.kind === "progress") {
        if (batch.revision >= revision) return true;
        requestProgress();
      }
      return acquiredAt !== undefined || batch.revision > revision;
    })
    .finally(undo);
  return acquiredAt;
}

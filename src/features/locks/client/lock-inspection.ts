/** Implements inspect.listLocks() and admin.forceRelease(). */
import { mapKeyToBytes, mapKey } from "../../../core/bytes.ts";
import type { InspectionPage } from "../../../client/inspection.ts";
import type { Revision } from "../../../client/kv.ts";
import { checkNumber, checkOptions, checkNonEmptyString } from "../../../client/validation.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { parseStamp, countHolders, parseLockValue } from "./lock-values.ts";
import { SEMAPHORES_PREFIX } from "./semaphore.ts";
import { cursorOf, mapInBatches, type ListRequest, type Lister } from "../../../client/listings/lister.ts";
import { INSPECT_CONCURRENT_READS, LOCK_OWNER_BYTES_MAX } from "../../../client/limits.ts";
import type { ForceReleaseOptions, LockHolder, LockInfo, LockKind, LockWaiter } from "../api.ts";
import { isLockPrefix, type ListedCandidate, type ListedLock, type LocksQuery } from "../commands/lock-listing.ts";
import { rejectIfEtcd, closedError } from "../../../client/scope/feature-errors.ts";
import type { CallOptions } from "../../../client/common-types.ts";
import { spanToRange } from "../../../client/listings/scanned-listing.ts";
import type { Primitives } from "../../../client/primitives.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { AFTER_ALL_KEYS } from "../../../core/key-spans.ts";
import type { ListingQuery, ListingResult } from "../../../core/listings.ts";
import { isNamedAfterLease } from "../../../core/feature-keys.ts";
import { EngineError } from "../../../errors.ts";
import { isCandidate, candidateSuffix, departedSuffix } from "./lock-keys.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";

/** Keys that are scanned for locks if the server cannot find them itself. */
const INSPECT_SCANNED_KEYS_MAX = 100_000;
/** Older candidates that are traced through history to find when a holder acquired its lock. */
const INSPECT_BLOCKERS_MAX = 1_000;
/** Holders, and waiters, that are listed for one lock. */
const INSPECT_CANDIDATES_LISTED = 100;
const RELEASE_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs", "token"]);

type LockPage = InspectionPage & { readonly locks: readonly LockInfo[] };

/** What a task's run log adds to its lock. `failures` is 0 unless it is a singleton. */
export interface TaskSummary extends Pick<LockInfo, "name" | "kind" | "lastFailure" | "failures"> {}

/** The tasks of one page, which continues at `next`. */
export interface TaskPage {
  readonly tasks: readonly TaskSummary[];
  readonly next?: string | undefined;
  readonly isIncomplete?: boolean | undefined;
}

/** Lists locks without reading history, so that only a holder with a stamp has `acquiredAt`. */
export async function readLockPage(
  lister: Lister,
  { prefix, from, limit, read }: ListRequest,
  { tasks, next: nextTask, isIncomplete = false }: TaskPage,
): Promise<LockPage & { readonly revision: Revision }> {
  const page = await lister.list(lister.spanOf(prefix), { kind: "locks", isExact: false, from, limit } as const, read, scanLocks);
  const tasksByName = new Map(tasks.map((task) => [task.name, task]));
  const queues = new Map<string, Pick<ListedLock, "candidates" | "count">>();
  for (const queue of page.items) {
    const name = lister.decodeName(queue.prefix.slice(0, -1));
    if (name?.startsWith(prefix) === true) queues.set(name, queue);
  }
  // A singleton that keeps failing has no candidates while its replicas back off.
  for (const { name, kind } of tasks)
    if (kind === "singleton" && !queues.has(name)) queues.set(name, { candidates: [], count: 0 });
  const entries = Array.from(queues, ([name, queue]) => ({ name, queue, position: lister.encode(`${name}/`, "name") }));
  entries.sort((a, b) => (a.position < b.position ? -1 : 1));
  // The page ends where the first of its two sources does.
  const [next] = [page.next, nextTask, entries[limit]?.position].filter((position) => position !== undefined).toSorted();
  const locks = entries
    .filter(({ position }) => next === undefined || position < next)
    .map(({ name, queue }) => describeLock(name, queue, tasksByName.get(name)));
  return { locks, cursor: cursorOf("locks", next), isIncomplete: page.isIncomplete || isIncomplete, revision: page.revision };
}

export async function readLocks(lister: Lister, listing: ListRequest, tasks: TaskPage): Promise<LockPage> {
  const { locks, revision, ...page } = await readLockPage(lister, listing, tasks);
  const addTimes = async (lock: LockInfo): Promise<LockInfo> => ({
    ...lock,
    holders: await mapInBatches(lock.holders, 1, async (holder) => ({
      ...holder,
      acquiredAt: holder.acquiredAt ?? (await findAcquisitionTime(lister.scope, { lock, holder, revision }, listing.read)),
    })),
  });
  return { locks: await mapInBatches(locks, INSPECT_CONCURRENT_READS, addTimes), ...page };
}

/** Returns one lock, or undefined if it has no candidates. */
export async function readLock(lister: Lister, name: string, read: ListRequest["read"]): Promise<LockInfo | undefined> {
  const queue = await readQueue(lister, name, read);
  return queue && describeLock(name, queue);
}

async function readQueue(lister: Lister, name: string, read: ListRequest["read"]): Promise<ListedLock | undefined> {
  return (await lister.list(lister.spanOf(`${name}/`), { kind: "locks", isExact: true, limit: 1 } as const, read, scanLocks))
    .items[0];
}

function describeLock(name: string, { candidates, count }: Omit<ListedLock, "prefix">, task?: TaskSummary): LockInfo {
  const values = candidates.map(({ value }) => parseLockValue(mapKeyToBytes(value)));
  const listedHolders = countHolders(values);
  const permits = values[0]?.permits ?? 1;
  // Of the candidates that the listing only counted, those of a semaphore hold the remaining permits.
  const holding =
    listedHolders < candidates.length ? listedHolders : values[0]?.isShared === true ? count : Math.min(count, permits);
  const toWaiter = ({ suffix, lease, queuedAtMs }: ListedCandidate, at: number): LockWaiter => ({
    key: `${name}/${suffix}`,
    lease,
    owner: Buffer.from(values[at]!.owner.subarray(0, LOCK_OWNER_BYTES_MAX)).toString(),
    mode: values[at]!.isShared ? "shared" : "exclusive",
    queuedAt: queuedAtMs === undefined ? undefined : dateOf(queuedAtMs),
  });
  const holders = candidates.slice(0, Math.min(holding, INSPECT_CANDIDATES_LISTED)).map((candidate, at): LockHolder => {
    const { token, isDraining: isReleasing } = candidate;
    const stamp = parseStamp(candidate.stamp);
    return { ...toWaiter(candidate, at), token, acquiredAt: stamp && dateOf(stamp.at), isReleasing };
  });
  const semaphoreAt = name.indexOf(SEMAPHORES_PREFIX);
  const kind: LockKind = semaphoreAt >= 0 ? "semaphore" : (parseStamp(candidates[0]?.stamp)?.kind ?? task?.kind ?? "lock");
  return {
    name,
    displayName: semaphoreAt < 0 ? name : name.replace(SEMAPHORES_PREFIX, ""),
    kind,
    permits: kind === "semaphore" ? permits : undefined,
    holders,
    holding,
    waiters: candidates.slice(holding, holding + INSPECT_CANDIDATES_LISTED).map((each, at) => toWaiter(each, holding + at)),
    waiting: count - holding,
    lastFailure: task?.lastFailure,
    failures: task?.failures ?? 0,
  };
}

export async function forceRelease(lister: Lister, name: string, options: ForceReleaseOptions = {}): Promise<boolean> {
  checkNonEmptyString(name, "name");
  checkOptions(options, RELEASE_OPTIONS, "options");
  const { token, ...call } = options;
  checkNumber(token, "token", { min: 1 });
  rejectIfEtcd(lister.scope.host, "forceRelease", "etcd cannot release a lock safely by force");
  const { candidates = [] } = (await readQueue(lister, name, call)) ?? {};
  const holders = candidates
    .slice(0, countHolders(candidates.map(({ value }) => parseLockValue(mapKeyToBytes(value)))))
    .filter((holder) => token === undefined || holder.token === token);
  // Revoking the lease or deleting the key would admit the next holder while a partitioned one still relies on the lock.
  const drained = await mapInBatches(holders, INSPECT_CONCURRENT_READS, ({ suffix, lease, token: createRevision }) => {
    const key = mapKeyToBytes(lister.encode(`${name}/${suffix}`, "name"));
    return lister.scope.internalCalls.drainLease({ key, createRevision, lease }, call);
  });
  return drained.includes(true);
}

interface Holding {
  readonly lock: LockInfo;
  readonly holder: LockHolder;
  /** A revision at which it held the lock. */
  readonly revision: Revision;
}

/**
 * Finds out from history when a holder without a stamp acquired its lock: when enough older candidates had left. Resolves
 * with undefined if that history is compacted, too large, or not readable by the caller.
 */
async function findAcquisitionTime(scope: Scope, holding: Holding, options: CallOptions): Promise<Date | undefined> {
  // etcd has no timestamps.
  if (scope.host.isEtcd === true) return undefined;
  try {
    const revision = await findAcquisitionRevision(scope, holding, options);
    return revision === undefined ? undefined : await scope.client.getRevisionTime(revision, options);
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

/** Emulates the listing of locks with ordinary reads, for etcd. The caller must be able to read the whole range. */
export async function scanLocks(
  client: Primitives,
  { start, end = AFTER_ALL_KEYS, isExact, from = "", limit }: ListingQuery & LocksQuery,
  options: CallOptions,
): Promise<ListingResult<ListedLock>> {
  const queues = new Map<string, ListedCandidate[]>();
  const scan = client.scan(spanToRange([start, end]), { ...options, limit: INSPECT_SCANNED_KEYS_MAX });
  const { revision } = await scan.ready();
  let scanned = 0;
  for await (const { keyBytes, value, lease, createRevision: token } of scan) {
    scanned++;
    const key = mapKey(keyBytes);
    const prefix = key.slice(0, key.lastIndexOf("/") + 1);
    const suffix = key.slice(prefix.length);
    const isWanted = prefix !== "" && prefix >= from && (isExact ? prefix === start : isLockPrefix(prefix));
    if (!isWanted || !isNamedAfterLease(suffix, lease)) continue;
    if (!queues.has(prefix)) queues.set(prefix, []);
    queues.get(prefix)!.push({ suffix, lease: lease!, token, value: mapKey(value), isDraining: false });
  }
  const items = Array.from(queues, ([prefix, candidates]) => {
    return { prefix, candidates: candidates.toSorted((a, b) => a.token - b.token), count: candidates.length };
  }).toSorted((a, b) => (a.prefix < b.prefix ? -1 : 1));
  const isIncomplete = scanned === INSPECT_SCANNED_KEYS_MAX;
  return { items: items.slice(0, limit), next: items[limit]?.prefix, isIncomplete, revision };
}

/** Implements inspect.locks() and admin.forceRelease(). */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import type { InspectionPage } from "../../../client/inspection.ts";
import type { Revision } from "../../../client/kv.ts";
import { checkNumber, checkOptions, checkNonEmptyString } from "../../../client/validation.ts";
import { dateOf } from "../../../host/clock.ts";
import { parseStamp, countHolders, parseLockValue } from "./lock-values.ts";
import { SEMAPHORES_PREFIX } from "./semaphore.ts";
import { findAcquisitionTime } from "./acquisition-time.ts";
import { cursorOf, mapInBatches, type ListRequest, type Lister } from "../../../client/listings/lister.ts";
import { INSPECT_CONCURRENT_READS, LOCK_OWNER_BYTES_MAX } from "../../../client/limits.ts";
import type { ForceReleaseOptions, LockHolder, LockInfo, LockKind, LockWaiter } from "../api.ts";
import type { ListedCandidate, ListedLock } from "../commands/lock-listing.ts";
import { scanLocks } from "./scanned-locks.ts";
import { rejectIfEtcd } from "../../../client/scope/recipe-errors.ts";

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

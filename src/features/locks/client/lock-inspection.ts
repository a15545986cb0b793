/** Implements inspect.locks(), inspect.leases() and admin.forceRelease(). */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import type { ForceReleaseOptions, Inspection, LockHolder, LockInfo, LockKind, LockWaiter } from "../../../client/inspection.ts";
import type { Revision } from "../../../client/kv.ts";
import { checkNumber, checkOptions } from "../../../client/validation.ts";
import { dateOf } from "../../../host/clock.ts";
import type { ListedCandidate, ListingItems } from "../../../core/listings.ts";
import { requireNonEmptyString } from "./lock-request.ts";
import { parseStamp } from "./lock-stamp.ts";
import { countHolders, parseLockValue } from "./lock-values.ts";
import { SEMAPHORES_PREFIX } from "./semaphore.ts";
import { findAcquisitionTime } from "./acquisition-time.ts";
import { readRunLogs, toTaskRun, type NamedRunLog, type RunLogPage } from "../../tasks/client/run-logs.ts";
import { cursorOf, mapInBatches, parseListOptions, type ListRequest, type Lister } from "../../../client/listings/lister.ts";
import { EngineError } from "../../../errors.ts";
import { INSPECT_CONCURRENT_READS, LOCK_OWNER_BYTES_MAX } from "../../../client/limits.ts";

/** Holders, and waiters, that are listed for one lock. */
const INSPECT_CANDIDATES_LISTED = 100;
const LEASES_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs", "limit", "cursor"]);
const RELEASE_OPTIONS: ReadonlySet<string> = new Set(["signal", "timeoutMs", "token"]);

type LockPage = Awaited<ReturnType<Inspection["locks"]>>;

/** Lists locks without reading history, so that only a holder with a stamp has `acquiredAt`. */
export async function readLockPage(
  lister: Lister,
  { prefix, from, limit, read }: ListRequest,
  { logs, next: nextLog, isIncomplete = false }: RunLogPage,
): Promise<LockPage & { readonly revision: Revision }> {
  const page = await lister.list(lister.spanOf(prefix), { kind: "locks", isExact: false, from, limit }, read);
  const logsByName = new Map(logs.map((log) => [log.name, log]));
  const queues = new Map<string, Pick<ListingItems["locks"], "candidates" | "count">>();
  for (const queue of page.items) {
    const name = lister.decodeName(queue.prefix.slice(0, -1));
    if (name?.startsWith(prefix) === true) queues.set(name, queue);
  }
  // A singleton that keeps failing has no candidates while its replicas back off.
  for (const { name, log } of logs)
    if (log.kind === "singleton" && !queues.has(name)) queues.set(name, { candidates: [], count: 0 });
  const entries = Array.from(queues, ([name, queue]) => ({ name, queue, position: lister.encode(`${name}/`, "name") }));
  entries.sort((a, b) => (a.position < b.position ? -1 : 1));
  // The page ends where the first of its two sources does.
  const [next] = [page.next, nextLog, entries[limit]?.position].filter((position) => position !== undefined).toSorted();
  const locks = entries
    .filter(({ position }) => next === undefined || position < next)
    .map(({ name, queue }) => describeLock(name, queue, logsByName.get(name)));
  return { locks, cursor: cursorOf("locks", next), isIncomplete: page.isIncomplete || isIncomplete, revision: page.revision };
}

export async function readLocks(lister: Lister, listing: ListRequest): Promise<LockPage> {
  const logs = await readRunLogs(lister, listing).catch((error: unknown) => {
    if (EngineError.is(error, "UNSUPPORTED")) return { logs: [] };
    throw error;
  });
  const { locks, revision, ...page } = await readLockPage(lister, listing, logs);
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
  return queue && describeLock(name, queue, undefined);
}

async function readQueue(lister: Lister, name: string, read: ListRequest["read"]): Promise<ListingItems["locks"] | undefined> {
  return (await lister.list(lister.spanOf(`${name}/`), { kind: "locks", isExact: true, limit: 1 }, read)).items[0];
}

function describeLock(
  name: string,
  { candidates, count }: Pick<ListingItems["locks"], "candidates" | "count">,
  named: NamedRunLog | undefined,
): LockInfo {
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
    const stamp = parseStamp(candidate.stamp);
    return {
      ...toWaiter(candidate, at),
      token: candidate.token,
      acquiredAt: stamp && dateOf(stamp.at),
      isReleasing: candidate.isDraining,
    };
  });
  const semaphoreAt = name.indexOf(SEMAPHORES_PREFIX);
  const kind: LockKind = semaphoreAt >= 0 ? "semaphore" : (parseStamp(candidates[0]?.stamp)?.kind ?? named?.log.kind ?? "lock");
  const failures = named?.log.kind === "singleton" ? named.log : undefined;
  return {
    name,
    displayName: semaphoreAt < 0 ? name : name.replace(SEMAPHORES_PREFIX, ""),
    kind,
    permits: kind === "semaphore" ? permits : undefined,
    holders,
    holding,
    waiters: candidates.slice(holding, holding + INSPECT_CANDIDATES_LISTED).map((each, at) => toWaiter(each, holding + at)),
    waiting: count - holding,
    lastFailure: failures?.lastFailure && toTaskRun(failures.lastFailure),
    failures: failures?.consecutiveFailures ?? 0,
  };
}

export async function readLeases(
  lister: Lister,
  ...[options]: Parameters<Inspection["leases"]>
): ReturnType<Inspection["leases"]> {
  const { from, limit, read } = parseListOptions("leases", options, LEASES_OPTIONS);
  const { items, next } = await lister.list(lister.spanOf(""), { kind: "leases", from, limit }, read);
  const leases = items.map((lease) => ({ ...lease, keys: lease.keys.map((key) => lister.decode(key)) }));
  return { leases, cursor: cursorOf("leases", next) };
}

export async function forceRelease(lister: Lister, name: string, options: ForceReleaseOptions = {}): Promise<boolean> {
  requireNonEmptyString(name, "name");
  checkOptions(options, RELEASE_OPTIONS, "options");
  const { token, ...call } = options;
  checkNumber(token, "token", { min: 1 });
  if (lister.scope.host.isEtcd === true)
    throw new EngineError("UNSUPPORTED", "etcd cannot release a lock safely by force", {
      feature: "forceRelease",
      server: "etcd",
    });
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

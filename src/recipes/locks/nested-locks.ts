/**
 * Detects self-deadlock: a lock request that the function of an enclosing withLock() is awaiting.
 *
 * Each such function is awaited by a marker function with a unique name. V8's async stack trace
 * lists the functions that are waiting for the current one, so a waiter that finds a marker in its
 * own trace knows that this holder cannot finish before it does. Concurrent callers and background
 * work have no such frame. Where V8 cannot follow the promises, the request times out as usual.
 */
import { EngineError } from "../../errors.ts";
import type { Timer } from "../../host/clock.ts";
import { rejectWithCallerStack } from "../../client/caller-stack.ts";
import type { Primitives } from "../../client/client.ts";
import { LOCK_NESTING_CHECKS_MS, LOCK_NESTING_FRAMES_MAX } from "../limits.ts";
import type { Scope } from "../scope.ts";
import type { Acquisition } from "./acquisition.ts";
import type { Candidate } from "./candidate.ts";
import type { LockRequest } from "./lock-request.ts";
import { readPredecessors } from "./queue.ts";

/** Markers are reused, because creating a named function costs more than the rest of this file. */
interface Marker {
  holder: Candidate | undefined;
  readonly call: <A, T>(work: (argument: A) => T, argument: A) => Promise<Awaited<T>>;
}

/** Another copy of this package in the process must not produce the same names. */
// oxlint-disable-next-line no-restricted-properties -- the name has no effect on a simulation
const MARKER_PREFIX = `holdingLock_${Math.random().toString(36).slice(2, 10)}_`;
/** The references are weak, because a function that never settles would otherwise retain its holder and client forever. */
const markersByName = new Map<string, WeakRef<Marker>>();
// oxlint-disable-next-line no-restricted-globals -- only a marker that can no longer run is collected
const collectedMarkers = new FinalizationRegistry<string>((name) => markersByName.delete(name));
const idleMarkers: Marker[] = [];
let markerCount = 0;

/** Calls the function so that the requests that it awaits can find `holder`. */
export function callWhileHolding<A, T>(holder: Candidate, work: (argument: A) => T, argument: A): Promise<Awaited<T>> {
  const marker = idleMarkers.pop() ?? createMarker();
  marker.holder = holder;
  return marker.call(work, argument);
}

function createMarker(): Marker {
  const name = MARKER_PREFIX + markerCount++;
  const call = async <A, T>(work: (argument: A) => T, argument: A): Promise<Awaited<T>> => {
    try {
      return await work(argument);
    } finally {
      marker.holder = undefined;
      idleMarkers.push(marker);
    }
  };
  const marker: Marker = { holder: undefined, call: Object.defineProperty(call, "name", { value: name }) };
  // oxlint-disable-next-line no-restricted-globals -- only a marker that can no longer run is collected
  markersByName.set(name, new WeakRef(marker));
  collectedMarkers.register(marker, name);
  return marker;
}

/** Settles like `acquiring`, which it cancels with DEADLOCK if an enclosing holder blocks it. */
export async function waitUnlessNested<T>({ client, host }: Scope, acquisition: Acquisition, acquiring: Promise<T>): Promise<T> {
  let timer: Timer | undefined;
  let wake: ((hasSettled: boolean) => void) | undefined;
  const onSettled = (): void => {
    timer?.cancel();
    wake?.(true);
  };
  acquiring.then(onSettled, onSettled);
  for (const delayMs of LOCK_NESTING_CHECKS_MS) {
    const hasSettled = await new Promise<boolean>((resolve) => {
      wake = resolve;
      timer = host.clock.setTimer(delayMs, () => resolve(false));
    });
    if (hasSettled) break;
    // If the lookup fails, the next check or the request's timeout handles the deadlock.
    for (const holder of findEnclosingHolders()) cancelIfBlocked(client, acquisition, holder).catch(() => {});
  }
  try {
    return await acquiring;
  } catch (error) {
    if (EngineError.is(error)) await rejectWithCallerStack(error);
    throw error;
  }
}

function findEnclosingHolders(): Candidate[] {
  if (idleMarkers.length === markersByName.size) return [];
  // oxlint-disable-next-line typescript/unbound-method -- it is only restored
  const { stackTraceLimit, prepareStackTrace } = Error;
  // Reflect.set() does not throw if the intrinsics are frozen.
  Reflect.set(Error, "stackTraceLimit", LOCK_NESTING_FRAMES_MAX);
  Reflect.set(Error, "prepareStackTrace", (_: Error, sites: readonly NodeJS.CallSite[]) => sites);
  const { stack } = new Error("probe") as { readonly stack?: unknown };
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  Reflect.set(Error, "prepareStackTrace", prepareStackTrace);
  if (!Array.isArray(stack)) return [];
  return (stack as NodeJS.CallSite[]).flatMap((site) => markersByName.get(site.getFunctionName() ?? "")?.deref()?.holder ?? []);
}

/** Looks the holder up in the waiter's queues, because it may have used another client or namespace. */
async function cancelIfBlocked(client: Primitives, acquisition: Acquisition, holder: Candidate): Promise<void> {
  const waiter = acquisition.candidate;
  if (waiter === undefined || waiter.request.permits > 1) return;
  for (const name of waiter.request.names) {
    const kv = await client.get(holder.keyIn(name), { minRevision: waiter.token });
    if (kv?.createRevision !== holder.token) continue;
    // Two shared requests conflict only if an exclusive request is queued between them.
    const isBlocked =
      !(holder.request.isShared && waiter.request.isShared) ||
      (await readPredecessors(client, waiter, name)).older.some(({ createRevision }) => createRevision > holder.token);
    if (!isBlocked || holder.isLost()) continue;
    acquisition.cancellation.cancel(() => deadlockError(waiter.request, name));
  }
}

/** `queue` is the one of the request's names that is blocked. A semaphore's is internal. */
function deadlockError({ resource, name }: LockRequest, queue: string): EngineError {
  const message =
    resource === "permit"
      ? `a permit of semaphore ${name} was requested by a function that already holds its only permit; pass the held permit down instead`
      : `lock ${queue} was requested by a function that already holds it; locks are not reentrant, so pass the held lock down instead`;
  return new EngineError("DEADLOCK", message, { name: resource === "permit" ? name : queue });
}

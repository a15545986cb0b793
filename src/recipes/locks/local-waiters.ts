/**
 * Keeps most of a client's waiters for one lock dormant. A waiter cannot acquire the lock before the
 * older waiters of its own client, so it need not read or watch the queue until they have left.
 * Otherwise each of n waiters would read a queue of n keys.
 */
import { LOCK_ACTIVE_WAITERS_MAX } from "../limits.ts";
import type { Scope } from "../scope.ts";

export interface LocalWaiter {
  /** Resolves when the waiter must start following the queue. Undefined if it must do so now. */
  readonly activated: Promise<void> | undefined;
  /** Must be called once, when the waiter acquires the lock or gives up. */
  leave(): void;
}

/** One client's waiters for one lock. Every active waiter is older than every dormant one. */
interface WaitList {
  activeCount: number;
  /** The number of callers whose keys are being put by a transaction that also reads the queue. */
  readerCount: number;
  /** The function that activates each dormant waiter, oldest first. */
  readonly dormant: Set<() => void>;
  newestToken: number;
}

const UNLISTED: LocalWaiter = { activated: undefined, leave: () => {} };
const waitListsByScope = new WeakMap<Scope, Map<string, WaitList>>();

/**
 * Calls `put` with whether the new key's transaction should also read the queue, which is not worth
 * it if the caller will be dormant.
 */
export async function withQueueRead<T>(scope: Scope, name: string, put: (readsQueue: boolean) => Promise<T>): Promise<T> {
  const list = openWaitList(scope, name);
  if (list.activeCount + list.readerCount >= LOCK_ACTIVE_WAITERS_MAX) return await put(false);
  list.readerCount++;
  try {
    return await put(true);
  } finally {
    list.readerCount--;
    deleteIfEmpty(scope, name, list);
  }
}

export function joinLocalWaiters(scope: Scope, name: string, token: number): LocalWaiter {
  const list = openWaitList(scope, name);
  // Responses can arrive out of order, and a waiter must never sleep behind a younger one.
  if (token < list.newestToken) return UNLISTED;
  list.newestToken = token;
  let activate: (() => void) | undefined;
  let activated: Promise<void> | undefined;
  if (list.activeCount < LOCK_ACTIVE_WAITERS_MAX) list.activeCount++;
  else activated = new Promise((resolve) => list.dormant.add((activate = resolve)));
  const leave = (): void => {
    if (activate !== undefined && list.dormant.delete(activate)) return;
    const [next] = list.dormant;
    if (next !== undefined) {
      list.dormant.delete(next);
      next();
    } else {
      list.activeCount--;
      deleteIfEmpty(scope, name, list);
    }
  };
  return { activated, leave };
}

function openWaitList(scope: Scope, name: string): WaitList {
  const lists = waitListsByScope.get(scope) ?? new Map<string, WaitList>();
  const list = lists.get(name) ?? { activeCount: 0, readerCount: 0, dormant: new Set(), newestToken: 0 };
  waitListsByScope.set(scope, lists.set(name, list));
  return list;
}

function deleteIfEmpty(scope: Scope, name: string, { activeCount, readerCount }: WaitList): void {
  if (activeCount + readerCount === 0) waitListsByScope.get(scope)!.delete(name);
}

/**
 * Keeps most of a client's waiters for one lock dormant. A waiter cannot acquire the lock before the
 * older waiters of its own client, so it need not read or watch the queue until they have left.
 * Otherwise each of n waiters would read a queue of n keys.
 */
import { LOCK_ACTIVE_WAITERS_MAX } from "../limits.ts";
import type { Scope } from "../scope.ts";
import type { Candidate } from "./candidate.ts";

export interface LocalWaiter {
  /** Resolves when the waiter must start following the queue. Undefined if it must do so now. */
  readonly activated: Promise<void> | undefined;
  /** Must be called once, when the waiter acquires the lock or gives up. */
  leave(): void;
}

/** One client's waiters for one lock. Every active waiter is older than every dormant one. */
interface WaitList {
  activeCount: number;
  /** The function that activates each dormant waiter, oldest first. */
  readonly dormant: Set<() => void>;
  newestToken: number;
}

const UNLISTED: LocalWaiter = { activated: undefined, leave: () => {} };
const waitListsByScope = new WeakMap<Scope, Map<string, WaitList>>();

export function joinLocalWaiters(scope: Scope, { request: { name }, token }: Candidate): LocalWaiter {
  const lists = waitListsByScope.get(scope) ?? new Map<string, WaitList>();
  const list = lists.get(name) ?? { activeCount: 0, dormant: new Set(), newestToken: 0 };
  // Responses can arrive out of order, and a waiter must never sleep behind a younger one.
  if (token < list.newestToken) return UNLISTED;
  waitListsByScope.set(scope, lists.set(name, list));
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
    } else if (--list.activeCount === 0) lists.delete(name);
  };
  return { activated, leave };
}

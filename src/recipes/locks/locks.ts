/** Implements lock(), tryLock() and withLock(). See the Recipes interface. */
import { checkOptions, checkSignal, checkTimeout } from "../../client/validation.ts";
import type { CallOptions } from "../../client/kv.ts";
import type { Lock, LockOptions } from "../../client/lock.ts";
import { closedError } from "../recipe-errors.ts";
import type { Scope } from "../scope.ts";
import { Acquisition, type WaitOptions } from "./acquisition.ts";
import type { Candidate } from "./candidate.ts";
import { HeldLock } from "./held-lock.ts";
import { checkCallback, HOLD_OPTIONS, toLockRequest, type LockRequest } from "./lock-request.ts";
import { LOCK_WAIT_MARGIN_MS } from "../limits.ts";

export const LOCK_OPTIONS: ReadonlySet<string> = new Set([...HOLD_OPTIONS, "signal", "timeoutMs"]);

export async function acquireLock(scope: Scope, name: string, options: LockOptions = {}): Promise<Lock> {
  const request = parseLockOptions(name, options);
  return new HeldLock((await acquire(scope, request, toWaitOptions(options, request.ttlMs + LOCK_WAIT_MARGIN_MS)))!);
}

export async function tryLock(scope: Scope, name: string, options: LockOptions = {}): Promise<Lock | undefined> {
  const holder = await acquire(scope, parseLockOptions(name, options), {
    ...toWaitOptions(options, scope.host.timeoutMs),
    isTry: true,
  });
  return holder === undefined ? undefined : new HeldLock(holder);
}

export async function withLock<T>(
  scope: Scope,
  name: string,
  options: LockOptions,
  work: (lock: Lock) => T,
): Promise<Awaited<T>> {
  const request = parseLockOptions(name, options);
  checkCallback(work, "fn");
  let onSettled!: () => void;
  const settled = new Promise<void>((resolve) => (onSettled = resolve));
  const holder = (await acquire(scope, request, toWaitOptions(options, request.ttlMs + LOCK_WAIT_MARGIN_MS), settled))!;
  try {
    holder.throwIfLost();
    const result = await work(new HeldLock(holder));
    await holder.finish();
    // The key is already deleted, so the caller need not wait for the lease to be revoked.
    holder.close().then(onSettled, onSettled);
    return result;
  } catch (error) {
    await holder.close();
    onSettled();
    throw error;
  }
}

function parseLockOptions(name: string, options: LockOptions): LockRequest {
  checkOptions(options, LOCK_OPTIONS, "options");
  return toLockRequest(name, options);
}

/** Throws INVALID_ARGUMENT. */
export function toWaitOptions({ timeoutMs, signal }: CallOptions, defaultMs: number): WaitOptions {
  checkTimeout(timeoutMs);
  checkSignal(signal);
  return { timeoutMs: timeoutMs ?? defaultMs, signal };
}

/**
 * Acquires a lock that is released when its client closes. With `settled`, closing aborts the
 * signal immediately but releases the lock only after that promise resolves.
 */
export async function acquire(
  scope: Scope,
  request: LockRequest,
  waitOptions: WaitOptions,
  settled?: Promise<void>,
): Promise<Candidate | undefined> {
  const acquisition = new Acquisition(scope, request, waitOptions);
  let holder: Candidate | undefined;
  const resource = {
    close: async (): Promise<void> => {
      acquisition.cancellation.cancel(() => closedError("client"));
      holder?.markLost("its client was closed");
      if (holder !== undefined) await settled;
      await acquisition.dequeue();
    },
  };
  const unregister = (): void => scope.unregister(resource);
  scope.register(resource);
  try {
    const acquiring = acquisition.run();
    scope.host.keepAliveFor?.(acquiring);
    holder = await acquiring;
    return holder;
  } finally {
    if (holder === undefined) acquisition.dequeue().then(unregister, unregister);
    else if (settled === undefined) holder.cancellation.onCancel(unregister);
    else settled.then(unregister, unregister);
  }
}

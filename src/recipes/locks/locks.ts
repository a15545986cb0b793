/** Implements lock(), tryLock() and withLock(). See the Recipes interface. */
import { checkOptions, checkSignal, checkTimeout } from "../../client/validation.ts";
import type { CallOptions } from "../../client/kv.ts";
import type { Lock, LockOptions } from "../../client/lock.ts";
import { closedError } from "../recipe-errors.ts";
import type { Scope, ScopedResource } from "../scope.ts";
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
  const { timeoutMs, signal } = toWaitOptions(options, request.ttlMs + LOCK_WAIT_MARGIN_MS);
  const resource = new LockResource(scope, request, { timeoutMs, signal, isPooled: true });
  resource.isInUse = true;
  try {
    const holder = (await resource.acquire())!;
    holder.throwIfLost();
    const result = await work(new HeldLock(holder));
    await holder.finish();
    resource.release();
    return result;
  } catch (error) {
    await resource.acquisition.holder?.close();
    resource.release();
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

/** Acquires a lock that is released when its client closes. */
export async function acquire(scope: Scope, request: LockRequest, waitOptions: WaitOptions): Promise<Candidate | undefined> {
  const resource = new LockResource(scope, request, waitOptions);
  try {
    return await resource.acquire();
  } finally {
    const { holder } = resource.acquisition;
    if (holder === undefined) resource.release();
    else holder.cancellation.onCancel(() => resource.release());
  }
}

/** Ties an acquisition, and then its lock, to the lifetime of the client. */
class LockResource implements ScopedResource {
  readonly acquisition: Acquisition;
  /** While true, closing aborts the holder's signal but leaves the lock in place until release(). */
  isInUse = false;
  readonly #scope: Scope;
  #onReleased: (() => void) | undefined;

  /** Throws CLOSED or OVERLOADED. */
  constructor(scope: Scope, request: LockRequest, waitOptions: WaitOptions) {
    this.#scope = scope;
    this.acquisition = new Acquisition(scope, request, waitOptions);
    scope.register(this);
  }

  acquire(): Promise<Candidate | undefined> {
    const acquiring = this.acquisition.run();
    this.#scope.host.keepAliveFor?.(acquiring);
    return acquiring;
  }

  /** Unregisters. After a failed acquisition, a closing client must first see the key removed. */
  release(): void {
    this.isInUse = false;
    this.#onReleased?.();
    if (this.acquisition.holder !== undefined) this.#scope.unregister(this);
    else void this.acquisition.dequeue().then(() => this.#scope.unregister(this));
  }

  async close(): Promise<void> {
    const { acquisition } = this;
    acquisition.cancellation.cancel(() => closedError("client"));
    acquisition.holder?.markLost("its client was closed");
    if (acquisition.holder !== undefined && this.isInUse) await new Promise<void>((resolve) => (this.#onReleased = resolve));
    await acquisition.dequeue();
  }
}

/** Implements lock(), tryLock() and withLock(). See the Features interface. */
import { checkOptions, checkSignal, checkTimeout, checkCallback } from "../../../client/validation.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { Lock, LockOptions } from "../api.ts";
import { closedError } from "../../../client/scope/feature-errors.ts";
import {
  usageSourcesOf,
  type FeatureHost,
  type Scope,
  type ScopedResource,
  type UsageSample,
} from "../../../client/scope/scope.ts";
import { Acquisition, type WaitOptions } from "./acquisition.ts";
import type { Candidate } from "./candidate.ts";
import { HeldLock } from "./held-lock.ts";
import { HOLD_OPTIONS, toGeneralLockRequest, type LockRequest } from "./lock-request.ts";
import { inSpan } from "../../../host/telemetry/tracing.ts";

/**
 * By default, a waiter waits for the lock's TTL plus this margin, so that it outlasts the lease of
 * a crashed holder.
 */
const LOCK_WAIT_MARGIN_MS = 5_000;
export const ACQUIRE_OPTIONS: ReadonlySet<string> = new Set([...HOLD_OPTIONS, "signal", "timeoutMs"]);
const LOCK_OPTIONS: ReadonlySet<string> = new Set([...ACQUIRE_OPTIONS, "mode"]);

/** Validates a call's arguments. It runs inside the async functions, so that they reject instead of throwing. */
type Parse = (options: LockOptions, host: FeatureHost) => LockRequest;

export async function acquireLock(scope: Scope, parse: Parse, options: LockOptions = {}): Promise<Lock> {
  const request = parse(options, scope.host);
  return new HeldLock((await acquire(scope, request, toWaitOptions(options, request.ttlMs + LOCK_WAIT_MARGIN_MS)))!);
}

export async function tryLock(scope: Scope, parse: Parse, options: LockOptions = {}): Promise<Lock | undefined> {
  const request = parse(options, scope.host);
  const holder = await acquire(scope, request, {
    ...toWaitOptions(options, scope.host.timeoutMs),
    isTry: true,
    isDefaultTimeout: options.timeoutMs === undefined,
  });
  return holder === undefined ? undefined : new HeldLock(holder);
}

export async function withLock<T>(scope: Scope, parse: Parse, options: LockOptions, fn: (lock: Lock) => T): Promise<Awaited<T>> {
  const request = parse(options, scope.host);
  checkCallback(fn, "fn");
  const { timeoutMs, signal } = toWaitOptions(options, request.ttlMs + LOCK_WAIT_MARGIN_MS);
  const resource = new LockResource(scope, request, { timeoutMs, signal, isPooled: true });
  resource.isInUse = true;
  try {
    const holder = (await resource.acquire())!;
    holder.throwIfLost();
    const result = await fn(new HeldLock(holder));
    await holder.finish();
    resource.release();
    return result;
  } catch (error) {
    await resource.acquisition.holder?.close();
    resource.release();
    throw error;
  }
}

export function lockNamed(name: string | readonly string[]): Parse {
  return (options, host) => {
    checkOptions(options, LOCK_OPTIONS, "options");
    return toGeneralLockRequest(name, options, host);
  };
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
  /** Set for a semaphore's permit. */
  readonly #sampleUsage: (() => UsageSample) | undefined;

  /** Throws CLOSED or OVERLOADED. */
  constructor(scope: Scope, request: LockRequest, waitOptions: WaitOptions) {
    this.#scope = scope;
    this.acquisition = new Acquisition(scope, request, waitOptions);
    scope.register(this);
    if (request.resource !== "permit") return;
    this.#sampleUsage = () => {
      const held = Number(this.acquisition.holder !== undefined);
      return { kind: "semaphore", name: request.name, values: { held, waiting: 1 - held } };
    };
    usageSourcesOf(scope.host).add(this.#sampleUsage);
  }

  acquire(): Promise<Candidate | undefined> {
    const { kind, name } = this.acquisition.request;
    const { tracing } = this.#scope.host;
    const span = tracing?.startChild(`d-engine acquire ${kind}`, {
      kind: "internal",
      attributes: { "d_engine.lock.name": name },
    });
    const acquiring = span === undefined ? this.acquisition.run() : inSpan(span, () => this.acquisition.run());
    return this.#scope.host.processRef.retainUntil(acquiring);
  }

  /**
   * Unregisters the resource. After a failed acquisition this waits until the candidate's key is removed, so that a closing
   * client waits for that too.
   */
  release(): void {
    this.isInUse = false;
    if (this.#sampleUsage !== undefined) usageSourcesOf(this.#scope.host).delete(this.#sampleUsage);
    this.#onReleased?.();
    if (this.acquisition.holder !== undefined) this.#scope.unregister(this);
    else void this.acquisition.dequeue().then(() => this.#scope.unregister(this));
  }

  async close(): Promise<void> {
    const { acquisition } = this;
    acquisition.cancellation.cancel(() => closedError("client"));
    acquisition.holder?.markLost("its client was closed");
    if (acquisition.holder !== undefined && this.isInUse) await new Promise<void>((resolve) => (this.#onReleased = resolve));
    // Only withLock() knows when its holder has stopped. Any other lock then ends with its process or its lease.
    else if (acquisition.holder !== undefined && this.#scope.isCuttingOff) return this.#scope.noteAbandoned();
    await acquisition.dequeue();
  }
}

/**
 * Keeps a key in the store for as long as this process is alive. The first put overwrites any
 * existing value, so that a restarted process need not wait for its predecessor's lease. Later puts
 * succeed only if the key is absent or attached to this process's lease, so two processes never
 * fight over a key.
 *
 * The cluster extends the lease through an outage that this process has given up on. The key then
 * moves to a new lease before the old one is revoked, so that watchers never see it deleted.
 */
import { stepTimeoutMs, timeoutClock } from "../../../host/time/clock.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { decodeText } from "../../../host/text.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import { checkOptions, checkCallback, timeoutError, CALL_OPTIONS } from "../../../client/validation.ts";
import type { Presence, RegisterOptions } from "../api.ts";
import type { CallOptions, Key, Revision, Value } from "../../../client/kv.ts";
import type { Lease, LeaseOptions } from "../../../client/lease.ts";
import { lossOf } from "../../../client/scope/lease-loss.ts";
import type { KeyState } from "../../../client/watches/key-observer.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { closedError, isLeaseMissing } from "../../../client/scope/feature-errors.ts";
import { toWaitOptions } from "../../locks/client/locks.ts";
import { waitForCluster } from "../../../client/cluster/cluster-wait.ts";
import { OUTLASTS_OUTAGES } from "../../../client/internal-calls.ts";
import { Supervisor } from "../../../client/supervision/supervisor.ts";
import { toFeatureLease, type Scope } from "../../../client/scope/scope.ts";

const KNOWN_REGISTER: ReadonlySet<string> = new Set([...CALL_OPTIONS, "leaseTtlMs", "maxAppLagMs", "onError"]);

export async function registerKey(scope: Scope, key: Key, value: Value, options: RegisterOptions = {}): Promise<Presence> {
  checkOptions(options, KNOWN_REGISTER, "options");
  const { client, host } = scope;
  const { leaseTtlMs: ttlMs = host.leaseTtlMs, maxAppLagMs, onError } = options;
  if (onError !== undefined) checkCallback(onError, "onError");
  const { timeoutMs, signal } = toWaitOptions(options, host.timeoutMs);
  const leaseOptions = { ttlMs, maxAppLagMs, [OUTLASTS_OUTAGES]: true };
  const entry = { key: toImmutable(key, "key"), value: toImmutable(value, "value") };
  const clock = timeoutClock(host.clock, options.timeoutMs);
  const calledAt = clock.now();
  const hasTimeout = options.timeoutMs !== undefined;
  const attempt = async (): Promise<Presence> => {
    // The caller's timeout includes the wait for the pacer. The default one applies to each attempt.
    const deadline = (hasTimeout ? calledAt : clock.now()) + timeoutMs;
    const remainingMs = (): number | undefined => stepTimeoutMs(clock, Math.max(1, Math.ceil(deadline - clock.now())));
    const grantMs = hasTimeout ? remainingMs() : undefined;
    const lease = await client.lease(toFeatureLease(host, { ...leaseOptions, timeoutMs: grantMs, signal }));
    try {
      const { revision } = await client.put(entry.key, entry.value, { lease, signal, timeoutMs: remainingMs() });
      return new PresenceKey(scope, { ...entry, lease, leaseOptions, revision }, onError);
    } catch (error) {
      await lease.close();
      throw error;
    }
  };
  const call = `register("${Buffer.from(entry.key).toString()}")`;
  return await startInTurn(scope, call, options, () => waitForCluster(host, call, options, attempt));
}

/** Rejects with ABORTED or TIMEOUT if that comes before the call's turn. */
function startInTurn<T>({ host, pacers }: Scope, call: string, options: CallOptions, start: () => Promise<T>): Promise<T> {
  const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
  const until = new Cancellation();
  const expired = (): EngineError =>
    timeoutError(`${call} timed out after ${timeoutMs} ms behind other calls`, timeoutMs, "queue");
  const undos = [until.cancelOnAbort(signal), until.cancelAfter(host.clock, timeoutMs, expired)];
  return new Promise((resolve, reject) =>
    pacers.starts.run(() => {
      for (const undo of undos) undo();
      if (until.reason === undefined) resolve(start());
      else reject(until.reason);
    }, until),
  );
}

/** Validates a key or a value. Bytes are copied, but a string is kept, because it is much smaller than a buffer of its own. */
function toImmutable(given: string | Uint8Array, argument: string): string | Uint8Array {
  const bytes = toBytes(given, argument);
  return typeof given === "string" ? given : new Uint8Array(bytes);
}

interface InitialPut {
  readonly key: Key;
  readonly value: Value;
  readonly lease: Lease;
  readonly leaseOptions: LeaseOptions;
  readonly revision: Revision;
}

class PresenceKey extends Supervisor implements Presence {
  readonly #key: Key;
  readonly #leaseOptions: LeaseOptions;
  /** The revision of the initial put, until the first tenure has started. */
  #initialRevision: Revision | undefined;
  #value: Value;
  #lease: Lease;
  /** A lost lease to which the key may still be attached. */
  #previousLease: Lease | undefined;
  #ownsKey = true;

  constructor(scope: Scope, initial: InitialPut, onError: RegisterOptions["onError"]) {
    const key = Buffer.from(initial.key);
    super(scope, "presence", key.toString(), { onError });
    this.#key = initial.key;
    this.#value = initial.value;
    this.#lease = initial.lease;
    this.#leaseOptions = initial.leaseOptions;
    this.#initialRevision = initial.revision;
    this.start(["presence", scope.namespace, key.toString("latin1")]);
  }

  get key(): string {
    const text = decodeText(Buffer.from(this.#key));
    if (text === undefined) throw invalidArgument("key", "not valid UTF-8");
    return text;
  }

  protected isRunning(): boolean {
    return this.#ownsKey && this.#lease.remainingMs() > 0;
  }

  async update(value: Value, options: CallOptions = {}): Promise<void> {
    checkOptions(options, CALL_OPTIONS, "options");
    this.shutdown.stopping.throwIfCancelled();
    const previous = this.#value;
    // A new array, whose identity tells concurrent updates apart.
    const newValue = new Uint8Array(toBytes(value, "value"));
    this.#value = newValue;
    try {
      if (this.#lease.remainingMs() > 0) await this.#put(options);
    } catch (error) {
      if (isLeaseMissing(error)) return;
      // Revert a rejected value. Otherwise it would be written when the key is restored, or be rejected again and prevent the
      // restoration.
      if (EngineError.is(error) && !error.mayHaveApplied && this.#value === newValue) this.#value = previous;
      throw error;
    }
  }

  protected runTenure(): Promise<void> {
    const revision = this.#initialRevision;
    this.#initialRevision = undefined;
    if (revision !== undefined) return this.#watchKey(revision);
    return this.#restore().then(
      (restoredAt) => this.#watchKey(restoredAt),
      async (error: unknown) => {
        if (isLeaseMissing(error)) await this.#lease.close();
        throw error;
      },
    );
  }

  protected override async cleanUp(): Promise<void> {
    await Promise.all([this.#lease.close(), this.#previousLease?.close()]);
  }

  /** Restores the key if allowed. Resolves with the revision at which it checked. */
  async #restore(): Promise<Revision> {
    const { signal } = this.shutdown.stopping;
    if (this.#lease.remainingMs() === 0) {
      this.#ownsKey = false;
      this.#lease.abandon();
      this.#previousLease ??= this.#lease;
      this.#lease = await this.scope.client.lease(toFeatureLease(this.scope.host, { ...this.#leaseOptions, signal }));
    }
    const { isOurs, revision } = await this.#put({ signal });
    this.#ownsKey = isOurs;
    void this.#previousLease?.close();
    this.#previousLease = undefined;
    return revision;
  }

  /**
   * Writes the key if it is absent or already ours. Concurrent puts can be reordered, so it repeats if the value changed in the
   * meantime.
   */
  async #put(options: CallOptions): Promise<{ readonly isOurs: boolean; readonly revision: Revision }> {
    const key = this.#key;
    for (;;) {
      const value = this.#value;
      const lease = this.#lease.id;
      const success = [{ put: key, value, lease }] as const;
      const ifFree = { compare: [{ key, exists: false }], success };
      const previous = this.#previousLease?.id;
      // After this move, the transaction below finds the key on the current lease.
      if (previous !== undefined) await this.scope.client.txn({ compare: [{ key, lease: previous }], success }, options);
      const result = await this.scope.client.txn({ compare: [{ key, lease }], success, failure: [{ txn: ifFree }] }, options);
      if (value === this.#value) return { isOurs: result.succeeded || result.results[0].succeeded, revision: result.revision };
    }
  }

  #reportOverwrite(): void {
    const message = `key ${this.name} was overwritten, and will be restored once it is deleted; give each replica its own key`;
    this.report(new EngineError("LOST", message, { resource: "key", name: this.name }));
  }

  /** Tracks whether the key is ours until the key is deleted, the lease is lost or the presence is closed. */
  #watchKey(revision: Revision): Promise<void> {
    const until = new Cancellation();
    until.cancelWith(lossOf(this.#lease));
    until.cancelWith(this.windingDown);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    until.onCancel(resolve);
    this.scope.internalCalls.observeKey(Buffer.concat([Buffer.from(this.scope.namespace), Buffer.from(this.#key)]), {
      fromRevision: revision + 1,
      until,
      onState: (state) => void (this.#needsRestore(state) && until.cancel(() => closedError("observer"))),
      onError: (error) => {
        reject(error);
        until.cancel(() => error);
      },
    });
    return promise;
  }

  #needsRestore({ kv, reason }: KeyState): boolean {
    if (reason !== "event") return true;
    const wasOwned = this.#ownsKey;
    this.#ownsKey = kv?.lease === this.#lease.id;
    if (wasOwned && !this.#ownsKey && kv !== undefined) this.#reportOverwrite();
    return kv === undefined;
  }
}

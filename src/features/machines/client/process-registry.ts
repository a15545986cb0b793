/** Publishes this process's record under a lease, and keeps a copy of the other records, the manifest and the lock. */
import { OUTLASTS_OUTAGES } from "../../../client/internal-calls.ts";
import type { KeyValue, Revision } from "../../../client/kv.ts";
import type { Lease } from "../../../client/lease.ts";
import { isLeaseMissing } from "../../../client/scope/feature-errors.ts";
import { toFeatureLease } from "../../../client/scope/scope.ts";
import type { WatchBatch } from "../../../client/watch.ts";
import { EngineError } from "../../../errors.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import { MACHINE_FORMAT, machineNotFoundError, parseManifest, parseProcessRecord } from "../format.ts";
import type { ProcessRecord, SnapshotManifest } from "../format.ts";
import type { MachineRuntime } from "./machine-runtime.ts";

export interface RegisteredProcess extends ProcessRecord {
  readonly registeredAt: Revision;
  readonly updatedAt: Revision;
}

export class ProcessRegistry {
  /** By session, including this process. */
  readonly processes: Map<string, RegisteredProcess> = new Map();
  manifest: (SnapshotManifest & { readonly modRevision: Revision }) | undefined;
  /** Held during a check and its snapshot. `seenAt` is on this process's clock. */
  lock: { readonly session: string; readonly modRevision: Revision; readonly seenAt: number } | undefined;
  /** The version up to which a manual upgrade is being confirmed, or 0. */
  confirmedVersion = 0;
  /** How often a holder has renewed the lock. */
  lockRenewals = 0;
  /** The revision of this copy. */
  revision: Revision = 0;
  /** Whether the store has rejected the record, because it is full or this user may only read. */
  isRejected = false;
  /** Whether the record has been stored at least once. */
  hasPublished = false;
  onChange: () => void = () => {};
  readonly #runtime: MachineRuntime;
  readonly #wakeup: Wakeup;
  #record: ProcessRecord;
  #lease: Lease | undefined;

  constructor(runtime: MachineRuntime, upgrade: ProcessRecord["upgrade"]) {
    this.#runtime = runtime;
    this.#wakeup = new Wakeup(runtime.host.clock);
    const { newest, versions } = runtime.code;
    const sources = Object.fromEntries(versions.values().map(({ version, source }) => [version, source]));
    this.#record = { version: newest.version, format: MACHINE_FORMAT, sources, upgrade, status: "loading" };
    runtime.stopped.onCancel(() => this.#wakeup.notify());
  }

  get isRegistered(): boolean {
    return this.processes.has(this.#runtime.log.session);
  }

  /** Infinite for a process that is not registered. */
  get registeredAt(): Revision {
    return this.processes.get(this.#runtime.log.session)?.registeredAt ?? Number.POSITIVE_INFINITY;
  }

  get others(): RegisteredProcess[] {
    return [...this.processes].flatMap(([session, record]) => (session === this.#runtime.log.session ? [] : [record]));
  }

  /** Oldest first. */
  get serving(): (readonly [session: string, record: RegisteredProcess])[] {
    return [...this.processes]
      .filter(([, { status }]) => status === "serving")
      .toSorted(([, a], [, b]) => a.registeredAt - b.registeredAt);
  }

  /** The number of older processes that serve, or undefined if the others do not know that this one does. */
  get rank(): number | undefined {
    const rank = this.serving.findIndex(([session]) => session === this.#runtime.log.session);
    return rank < 0 ? undefined : rank;
  }

  start(): void {
    this.#wakeup.notify();
    void this.#runtime.repeat(() => this.#watch());
    void this.#runtime.repeat(() => this.#publish());
  }

  update(change: Partial<ProcessRecord>): void {
    this.#record = { ...this.#record, ...change };
    this.#wakeup.notify();
  }

  /** Withdraws the record. Never rejects. */
  async close(): Promise<void> {
    await this.#lease?.close();
  }

  async #publish(): Promise<void> {
    const { log, host, stopped } = this.#runtime;
    const { signal } = stopped;
    await this.#wakeup.wait(Number.POSITIVE_INFINITY);
    const previous = this.#lease;
    try {
      stopped.throwIfCancelled();
      const isNew = this.#lease === undefined || this.#lease.signal.aborted;
      if (isNew) {
        // An outage must not make a process with old code look as if it had gone.
        const options = { ttlMs: host.leaseTtlMs, signal, [OUTLASTS_OUTAGES]: true };
        this.#lease = await log.client.lease(toFeatureLease(host, options));
        this.#lease.signal.addEventListener("abort", () => this.#wakeup.notify());
        if (stopped.isCancelled()) return await this.close();
      }
      const put = { put: log.keys.processes + log.session, value: JSON.stringify(this.#record), lease: this.#lease };
      const sentAt = log.elapsedNow();
      const { revision } = await log.client.txn({ compare: [log.exists], success: [put] }, { signal });
      if (isNew) await log.refreshTime(revision, sentAt);
      this.hasPublished = true;
      this.isRejected = false;
    } catch (error) {
      if (isLeaseMissing(error)) await this.#lease?.close();
      const isDenied = EngineError.is(error, "PERMISSION_DENIED");
      if (isDenied || EngineError.is(error, "NO_SPACE")) this.isRejected = true;
      // A user who may only read follows the log without taking part in votes and upgrades.
      if (!isDenied) {
        this.#wakeup.notify();
        throw error;
      }
    } finally {
      // Revoking a lost lease earlier would delete the record, and let a version take effect that this process lacks.
      if (previous !== this.#lease) void previous?.close();
      this.#runtime.waits.notify();
    }
  }

  async #watch(): Promise<void> {
    const { log, stopped, waits } = this.#runtime;
    const watch = log.client.watch({ prefix: log.keys.control }, { initial: true, ifCompacted: "reset", progressMs: 0 });
    await stopped.consumeWatch(watch, (batch) => {
      this.#apply(batch);
      // The member that serves the watch may not have seen the machine's creation yet.
      if (this.manifest === undefined && this.revision >= log.createdAt) throw machineNotFoundError(log.keys.name);
      if (!this.isRegistered && !this.isRejected && this.#lease !== undefined) this.#wakeup.notify();
      this.onChange();
      waits.notify();
      return false;
    });
  }

  #apply(batch: WatchBatch): void {
    if (batch.kind === "reset") {
      this.processes.clear();
      [this.manifest, this.lock, this.confirmedVersion] = [undefined, undefined, 0];
      for (const kv of batch.kvs) this.#set(kv.key, kv);
    } else if (batch.kind === "events") {
      for (const event of batch.events)
        this.#set(event.kind === "put" ? event.kv.key : event.key, event.kind === "put" ? event.kv : undefined);
    }
    this.revision = batch.revision;
  }

  #set(key: string, kv: KeyValue | undefined): void {
    const { log, host } = this.#runtime;
    const { keys } = log;
    if (key === keys.manifest) {
      const manifest = kv?.createRevision === log.createdAt ? parseManifest(kv.value) : undefined;
      this.manifest = manifest && { ...manifest, modRevision: kv!.modRevision };
    } else if (key === keys.lock) {
      const holder = this.lock?.session;
      this.lock = kv && { session: Buffer.from(kv.value).toString(), modRevision: kv.modRevision, seenAt: host.clock.now() };
      if (holder !== undefined && holder === this.lock?.session) this.lockRenewals++;
    } else if (key === keys.confirmedVersion) {
      this.confirmedVersion = kv === undefined ? 0 : Number(Buffer.from(kv.value).toString());
    } else if (key.startsWith(keys.processes)) {
      const record = kv && parseProcessRecord(kv.value);
      const session = key.slice(keys.processes.length);
      if (record === undefined) return void this.processes.delete(session);
      this.processes.set(session, { ...record, registeredAt: kv!.createRevision, updatedAt: kv!.modRevision });
    }
  }
}

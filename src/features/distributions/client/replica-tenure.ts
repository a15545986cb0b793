/**
 * One replica's membership of a distribution, which lasts as long as one lease. It follows the
 * distribution's keys and reconciles: it claims or stops items to meet its quota, and runs those
 * whose owner key has its lease. An item starts only when the local copy of the keys shows the
 * claim, never on the claim's response, so a claim with an unknown outcome needs no recovery.
 */
import { assert } from "../../../core/assert.ts";
import { asEngineError, EngineError } from "../../../errors.ts";
import type { Revision } from "../../../client/kv.ts";
import type { Lease } from "../../../client/lease.ts";
import type { Txn } from "../../../client/transaction.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import type { WatchBatch, WatchEvent } from "../../../client/watch.ts";
import { forEachInSlices } from "../../../host/async/slices.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import { closedError, isOutage } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import { assign, RebalanceWindow } from "./assignment.ts";
import { DistributionKeys } from "./distribution-keys.ts";
import { DistributionState } from "./distribution-state.ts";
import { sendInBatches } from "./item-set.ts";
import { OwnedItem, type ItemHost, type ReplicaSettings } from "./owned-item.ts";
import { RESTART_DELAY_MS, OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import type { Clock } from "../../../host/time/clock.ts";

export class ReplicaTenure implements ItemHost {
  readonly supervisor: Supervisor;
  readonly scope: Scope;
  readonly keys: DistributionKeys;
  readonly lease: Lease;
  readonly lost: Cancellation = new Cancellation();
  readonly ended: Cancellation = new Cancellation();
  readonly settings: ReplicaSettings;
  /** The local copy of the keys, once it includes this replica's own. It is always at a whole revision. */
  state: DistributionState | undefined;
  /** Whether the tenure ended because the whole distribution was deleted. */
  wasDeleted = false;
  readonly #clock: Clock;
  readonly #wakeup: Wakeup;
  readonly #window: RebalanceWindow;
  readonly #startedAt: number;
  /**
   * A released item stays here until the local copy shows the release, so that it is never started
   * twice with the same token.
   */
  readonly #items = new Map<string, OwnedItem>();
  /** Those of `#items` that have not been stopped, in order of arrival. */
  readonly #kept = new Set<OwnedItem>();
  /** The items that have not finished running, by name. */
  readonly #runs = new Map<string, OwnedItem>();
  /** The items whose keys or runs have changed since the last reconciliation. */
  #changed = new Set<string>();
  /** The revision of `state`. */
  #revision: Revision = 0;
  /** Decisions wait until the copy includes this replica's last write. */
  #writtenRevision: Revision = 0;
  #hasReportedNoSpace = false;

  constructor(supervisor: Supervisor, lease: Lease, settings: ReplicaSettings) {
    this.supervisor = supervisor;
    this.scope = supervisor.scope;
    this.lease = lease;
    this.settings = settings;
    this.keys = new DistributionKeys(supervisor.name);
    this.#clock = this.scope.host.clock;
    this.#wakeup = new Wakeup(this.#clock);
    this.#window = new RebalanceWindow(settings.rebalanceDelayMs);
    this.#startedAt = this.#clock.now();
    lease.signal.addEventListener("abort", () => this.checkLease());
    this.ended.cancelWith(this.lost);
    this.ended.onCancel(() => {
      for (const owned of this.#runs.values()) owned.onReplicaEnded();
      this.#wakeup.notify();
    });
  }

  get owned(): string[] {
    return [...this.#items.values()].filter((owned) => !owned.isLost()).map(({ item }) => item);
  }

  checkLease(): void {
    if (this.lease.remainingMs() === 0) this.#markLost("its lease was not renewed in time or was revoked");
  }

  /** Rejects with the reason for ending, once every item has stopped and the lease is closed. */
  async run(): Promise<never> {
    const { client } = this.scope;
    const key = this.keys.replica(this.lease.id);
    try {
      this.ended.throwIfCancelled();
      const { revision } = await client.put(key, this.settings.owner, { lease: this.lease, signal: this.ended.signal });
      this.#follow(revision).catch((error: unknown) => this.#end(error));
      for (;;) {
        this.ended.throwIfCancelled();
        await this.#wakeup.wait(this.state === undefined ? Number.POSITIVE_INFINITY : await this.#reconcile(this.state));
      }
    } catch (error) {
      this.#end(error);
      throw this.ended.reason!;
    } finally {
      // Leave first, so that a slow item does not keep the others from being claimed.
      if (this.#runs.size > 0 && !this.lost.isCancelled()) client.delete(key).catch(() => {});
      while (this.#runs.size > 0) await this.#wakeup.wait(Number.POSITIVE_INFINITY);
      await this.lease.close();
    }
  }

  onItemDone(item: string, error?: unknown): void {
    this.#runs.delete(item);
    this.#changed.add(item);
    if (error !== undefined) this.#end(error);
    this.#wakeup.notify();
  }

  #end(error: unknown): void {
    this.ended.cancel(() => asEngineError(error));
  }

  #markLost(reason: string): void {
    const { name } = this.supervisor;
    this.lost.cancel(
      () => new EngineError("LOST", `this replica lost its items of ${name}: ${reason}`, { resource: "lease", name }),
    );
    this.lease.abandon();
  }

  /** Keeps `state` current until the tenure ends. This replica's key was put at `joinedRevision`. */
  async #follow(joinedRevision: Revision): Promise<void> {
    const watch = this.scope.client.watch({ prefix: this.keys.prefix }, { initial: true, ifCompacted: "reset", progressMs: 0 });
    this.ended.onCancel(() => void watch.close());
    let state = new DistributionState(this.keys);
    let events: WatchEvent[] = [];
    for await (const batch of watch) {
      if (batch.kind === "progress") continue;
      if (batch.kind === "reset") {
        state = await this.#rebuild(batch);
        this.#changed = new Set([...this.#items.keys(), ...state.owners.keys()]);
      } else {
        events.push(...batch.events);
        if (batch.more === true) continue;
        for (const event of events) {
          const item = state.apply(event);
          if (item !== undefined) this.#changed.add(item);
        }
      }
      events = [];
      this.#revision = batch.revision;
      if (batch.revision >= joinedRevision) this.state = state;
      this.#wakeup.notify();
    }
    this.#end(closedError("client"));
  }

  async #rebuild({ kvs, reason }: Extract<WatchBatch, { kind: "reset" }>): Promise<DistributionState> {
    // A backup can contain owner keys whose tokens have been superseded.
    if (reason === "restored") this.#markLost("the cluster was restored from a backup");
    const state = new DistributionState(this.keys);
    await forEachInSlices(this.#clock, kvs, (kv) => state.add(kv));
    return state;
  }

  /** Resolves with the time after which it must run again even if nothing changes. */
  async #reconcile(state: DistributionState): Promise<number> {
    if (!state.replicas.some(({ lease }) => lease === this.lease.id)) this.#onKeyDeleted(state);
    this.ended.throwIfCancelled();
    const { quota, claims } = assign(state, this.lease.id);
    // Without a valid number of shares there is no quota, so items stay until it has been rewritten.
    this.#syncItems(state, state.shares === 0 ? Number.POSITIVE_INFINITY : quota);
    const { shares, waitMs } = this.#decideShares(state);
    if (this.#revision < this.#writtenRevision) return waitMs;
    try {
      // A failed comparison means that the copy is behind, so another change will wake the loop.
      await this.ended.race(this.#writeNext(state, shares, claims));
      this.#hasReportedNoSpace = false;
      return waitMs;
    } catch (error) {
      if (isOutage(error)) return OUTAGE_RETRY_DELAY_MS;
      if (!EngineError.is(error, "NO_SPACE")) throw error;
      // Ending the tenure would stop the running items, and a full store would not let this replica join again.
      if (!this.#hasReportedNoSpace) this.settings.report(error);
      this.#hasReportedNoSpace = true;
      return RESTART_DELAY_MS;
    }
  }

  #onKeyDeleted({ items, hasList }: DistributionState): void {
    this.wasDeleted = items.size === 0 && !hasList;
    this.#markLost(`its key was deleted${this.wasDeleted ? ", and no items remain; only the listed ones are restored" : ""}`);
    this.settings.report(this.lost.reason);
  }

  #writeNext(state: DistributionState, shares: number, claims: readonly string[]): Promise<void> {
    if (state.orphans.size > 0)
      return sendInBatches(this.scope, [...state.orphans], (batch) =>
        this.#write({
          compare: batch.map(([key, modRevision]) => ({ key, modRevision })),
          success: batch.map(([key]) => ({ delete: key })),
        }),
      );
    if (shares === state.shares) return sendInBatches(this.scope, claims, (batch) => this.#write(this.#toClaim(batch)));
    const key = this.keys.shares;
    return this.#write({ compare: [{ key, modRevision: state.sharesRevision }], success: [{ put: key, value: String(shares) }] });
  }

  #decideShares({ replicas, shares }: DistributionState): ReturnType<RebalanceWindow["observe"]> {
    const now = this.#clock.now();
    const decision = this.#window.observe(replicas.length, shares, now);
    // During the first replica's rebalance delay, additional replicas are part of the same startup rather than restarts, so they
    // need not stand by.
    const isStartup = replicas[0]?.lease === this.lease.id && now - this.#startedAt < this.settings.rebalanceDelayMs;
    return shares === 0 || (isStartup && replicas.length > shares) ? { ...decision, shares: replicas.length } : decision;
  }

  #toClaim(items: readonly string[]): Txn {
    const keys = items.map((item) => this.keys.owners + item);
    return {
      compare: keys.map((key) => ({ key, version: 0 })),
      success: keys.map((key) => ({ put: key, value: this.settings.owner, lease: this.lease })),
    };
  }

  async #write(txn: Txn): Promise<void> {
    this.ended.throwIfCancelled();
    const { succeeded, revision } = await this.scope.client.txn(txn);
    if (succeeded) this.#writtenRevision = Math.max(this.#writtenRevision, revision);
  }

  #syncItems(state: DistributionState, quota: number): void {
    const changed = this.#changed;
    this.#changed = new Set();
    const added = [...changed].flatMap((item) => this.#syncItem(state, item) ?? []);
    if (this.#kept.size > quota) this.#stopSurplus(quota);
    for (const owned of added) this.#start(owned);
  }

  /** Returns the item if this replica has come to own it. */
  #syncItem({ items, owners }: DistributionState, item: string): OwnedItem | undefined {
    const owner = owners.get(item);
    const token = owner?.lease === this.lease.id ? owner.token : undefined;
    const previous = this.#items.get(item);
    if (previous !== undefined && previous.token !== token) {
      previous.markLost();
      this.#items.delete(item);
      this.#kept.delete(previous);
    }
    const isAdded = token !== undefined && !this.#items.has(item) && !this.#runs.has(item);
    const owned = isAdded ? new OwnedItem(this, item, token) : this.#items.get(item);
    if (owned === undefined) return undefined;
    this.#items.set(item, owned);
    if (!items.has(item)) owned.stop("was removed");
    if (owned.isStopping) this.#kept.delete(owned);
    else this.#kept.add(owned);
    return isAdded ? owned : undefined;
  }

  /** The items that have run the longest stay. */
  #stopSurplus(quota: number): void {
    let count = 0;
    for (const owned of this.#kept) {
      if (!owned.isStopping && ++count <= quota) continue;
      owned.stop("is moving to another replica");
      this.#kept.delete(owned);
    }
  }

  #start(owned: OwnedItem): void {
    assert(!this.#runs.has(owned.item), "an item runs at most once at a time");
    if (!owned.isStopping) this.settings.onItemStarted();
    this.#runs.set(owned.item, owned);
    owned.start();
  }
}

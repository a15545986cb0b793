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
import { RangeCache } from "../../../client/views/range-cache.ts";
import { Wakeup } from "../../../host/async/wakeup.ts";
import { closedError, isOutage } from "../../../client/scope/feature-errors.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import { assign, RebalanceWindow } from "./assignment.ts";
import { DistributionKeys, type DistributionState } from "./distribution-keys.ts";
import { toBatches } from "./item-set.ts";
import { OwnedItem, type ItemHost, type ReplicaSettings } from "./owned-item.ts";
import { RESTART_DELAY_MS, OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import type { Clock } from "../../../host/time/clock.ts";

export class ReplicaTenure implements ItemHost {
  readonly supervisor: Supervisor;
  readonly scope: Scope;
  readonly lease: Lease;
  readonly lost: Cancellation = new Cancellation();
  readonly ended: Cancellation = new Cancellation();
  readonly settings: ReplicaSettings;
  /** The state that was last reconciled. */
  state: DistributionState | undefined;
  /** Whether the tenure ended because the whole distribution was deleted. */
  wasDeleted = false;
  readonly #keys: DistributionKeys;
  readonly #clock: Clock;
  readonly #wakeup: Wakeup;
  readonly #window: RebalanceWindow;
  readonly #startedAt: number;
  /**
   * A released item stays here until the local copy shows the release, so that it is never started
   * twice with the same token.
   */
  readonly #items = new Map<string, OwnedItem>();
  /** The items that have not finished running, by name. */
  readonly #runs = new Map<string, Promise<void>>();
  /** Decisions wait until the copy includes this replica's last write. */
  #writtenRevision: Revision = 0;
  #hasReportedNoSpace = false;

  constructor(supervisor: Supervisor, lease: Lease, settings: ReplicaSettings) {
    this.supervisor = supervisor;
    this.scope = supervisor.scope;
    this.lease = lease;
    this.settings = settings;
    this.#keys = new DistributionKeys(supervisor.name);
    this.#clock = this.scope.host.clock;
    this.#wakeup = new Wakeup(this.#clock);
    this.#window = new RebalanceWindow(settings.rebalanceDelayMs);
    this.#startedAt = this.#clock.now();
    lease.signal.addEventListener("abort", () => this.checkLease());
    this.ended.cancelWith(this.lost);
    this.ended.onCancel(() => this.#wakeup.notify());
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
    const key = this.#keys.replica(this.lease.id);
    let cache: RangeCache | undefined;
    try {
      this.ended.throwIfCancelled();
      const { signal } = this.ended;
      await client.put(key, this.settings.owner, { lease: this.lease, signal });
      cache = await RangeCache.open(this.scope, { prefix: this.#keys.prefix }, { signal });
      this.#follow(cache).catch((error: unknown) => this.#end(error));
      for (;;) {
        this.ended.throwIfCancelled();
        await this.#wakeup.wait(await this.#reconcile(cache));
      }
    } catch (error) {
      this.#end(error);
      throw this.ended.reason!;
    } finally {
      // Leave first, so that a slow item does not keep the others from being claimed.
      if (this.#runs.size > 0 && !this.lost.isCancelled()) client.delete(key).catch(() => {});
      await Promise.all([...this.#runs.values(), cache?.close().catch(() => {})]);
      assert(this.#runs.size === 0, "the lease is revoked only after every item has stopped");
      await this.lease.close();
    }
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

  async #follow(cache: RangeCache): Promise<void> {
    for await (const change of cache.watchChanges()) {
      // A backup can contain owner keys whose tokens have been superseded.
      if (change.kind === "reset" && change.reason === "restored") this.#markLost("the cluster was restored from a backup");
      this.#wakeup.notify();
    }
    this.#end(closedError("client"));
  }

  /** Resolves with the time after which it must run again even if nothing changes. */
  async #reconcile(cache: RangeCache): Promise<number> {
    const state = (this.state = this.#keys.parse(cache.entries.list().map(({ kv }) => kv)));
    if (!state.replicas.some(({ lease }) => lease === this.lease.id)) this.#onKeyDeleted(state);
    this.ended.throwIfCancelled();
    const { quota, claims } = assign(state, this.lease.id);
    // Without a valid number of shares there is no quota, so items stay until it has been rewritten.
    this.#syncItems(state, state.shares === 0 ? Number.POSITIVE_INFINITY : quota);
    const { shares, waitMs } = this.#decideShares(state);
    if (cache.revision < this.#writtenRevision) return waitMs;
    const txns = this.#planWrites(state, shares, claims);
    try {
      // A failed comparison means that the copy is behind, so another change will wake the loop.
      await this.ended.race(Promise.all(txns.map((txn) => this.#write(txn))));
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

  #planWrites(state: DistributionState, shares: number, claims: readonly string[]): Txn[] {
    if (state.orphans.length > 0)
      return toBatches(this.scope, state.orphans).map((batch) => ({
        compare: batch.map(({ key, modRevision }) => ({ key, modRevision })),
        success: batch.map(({ key }) => ({ delete: key })),
      }));
    if (shares === state.shares) return toBatches(this.scope, claims).map((batch) => this.#toClaim(batch));
    const key = this.#keys.shares;
    return [{ compare: [{ key, modRevision: state.sharesRevision }], success: [{ put: key, value: String(shares) }] }];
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
    const keys = items.map((item) => this.#keys.owners + item);
    return {
      compare: keys.map((key) => ({ key, version: 0 })),
      success: keys.map((key) => ({ put: key, value: this.settings.owner, lease: this.lease })),
    };
  }

  async #write(txn: Txn): Promise<void> {
    const { succeeded, revision } = await this.scope.client.txn(txn);
    if (succeeded) this.#writtenRevision = Math.max(this.#writtenRevision, revision);
  }

  #syncItems({ items, owners }: DistributionState, quota: number): void {
    for (const [item, owned] of this.#items) {
      const kv = owners.get(item);
      if (kv?.createRevision === owned.token && kv.lease === this.lease.id) continue;
      owned.markLost();
      this.#items.delete(item);
    }
    const added: OwnedItem[] = [];
    for (const [item, { key, lease, createRevision }] of owners) {
      if (lease !== this.lease.id || this.#items.has(item) || this.#runs.has(item)) continue;
      const owned = new OwnedItem(this, item, key, createRevision);
      this.#items.set(item, owned);
      added.push(owned);
    }
    // The map is in order of arrival, so the items that have run the longest stay.
    let kept = 0;
    for (const owned of this.#items.values()) {
      if (!items.has(owned.item)) owned.stop("was removed");
      else if (!owned.isStopping && ++kept > quota) owned.stop("is moving to another replica");
    }
    for (const owned of added) this.#start(owned);
  }

  #start(owned: OwnedItem): void {
    assert(!this.#runs.has(owned.item), "an item runs at most once at a time");
    if (!owned.isStopping) this.settings.onItemStarted();
    const onDone = (): void => {
      this.#runs.delete(owned.item);
      this.#wakeup.notify();
    };
    const run = owned.run().catch((error: unknown) => this.#end(error));
    this.#runs.set(owned.item, run.finally(onDone));
  }
}

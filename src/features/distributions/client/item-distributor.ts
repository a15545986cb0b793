/** Implements distribute(): applies the list of items, then joins the distribution again whenever a tenure ends. */
import {
  checkLeaseTiming,
  checkNumber,
  checkOptions,
  checkCallback,
  checkCallOptions,
  timeoutError,
} from "../../../client/validation.ts";
import type { DistributeOptions, DistributionStatus, Distributor, ItemHandler, ItemOwner } from "../api.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { LeaseOptions } from "../../../client/lease.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { toLockRequest } from "../../locks/client/lock-request.ts";
import { BACKGROUND_OPTIONS, Supervisor } from "../../../client/supervision/supervisor.ts";
import { toFeatureLease, usageSourcesOf, type Scope, type UsageSample } from "../../../client/scope/scope.ts";
import { applyList, ItemSet, toItems } from "./item-set.ts";
import { ReplicaTenure } from "./replica-tenure.ts";
import { RESTART_DELAY_MS } from "../../../client/limits.ts";
import type { ReplicaSettings } from "./owned-item.ts";

const OWN_OPTIONS = ["leaseTtlMs", "owner", "maxAppLagMs", "rebalanceDelayMs", "restartDelayMs"];
const KNOWN_OPTIONS: ReadonlySet<string> = new Set([...OWN_OPTIONS, ...BACKGROUND_OPTIONS]);

export class ItemDistributor extends Supervisor implements Distributor {
  readonly prefix: string;
  readonly #itemSet: ItemSet;
  readonly #settings: ReplicaSettings;
  readonly #leaseOptions: LeaseOptions;
  readonly #list: readonly string[];
  #isListApplied = false;
  #applying: Promise<void> | undefined;
  #tenure: ReplicaTenure | undefined;
  #lastReported: unknown;
  #starts = 0;

  /** Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(scope: Scope, name: string, items: readonly string[], options: DistributeOptions, work: ItemHandler) {
    checkOptions(options, KNOWN_OPTIONS, "options");
    super(scope, "distribution", name, options);
    this.#itemSet = new ItemSet(scope, name);
    this.prefix = this.#itemSet.prefix;
    const { ttlMs, maxAppLagMs, value } = toLockRequest(name, options, scope.host);
    checkLeaseTiming({ ttlMs, maxAppLagMs }, scope.host.minKeepAliveTtlMs);
    const { rebalanceDelayMs = ttlMs, restartDelayMs = RESTART_DELAY_MS } = options;
    checkNumber(rebalanceDelayMs, "rebalanceDelayMs", { min: 0, integer: false });
    checkNumber(restartDelayMs, "restartDelayMs", { min: 0, integer: false });
    checkCallback(work, "fn");
    this.#list = toItems(items);
    this.#leaseOptions = { ttlMs, maxAppLagMs };
    this.#settings = {
      owner: value as string,
      rebalanceDelayMs,
      restartDelayMs,
      work,
      report: (error, item) => this.#report(error, item),
      onItemStarted: () => void this.#starts++,
    };
    // Different owners are different replicas.
    this.start(["distribution", scope.namespace, name, options.owner]);
  }

  get owned(): readonly string[] {
    return this.#tenure?.owned ?? [];
  }

  async add(items: string | readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#awaitList(options);
    await this.#itemSet.add(items, options);
  }

  async remove(items: string | readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#awaitList(options);
    await this.#itemSet.remove(items, options);
  }

  getOwner(item: string, options?: CallOptions): Promise<ItemOwner | undefined> {
    return this.#itemSet.getOwner(item, options);
  }

  getStatus(options?: CallOptions): Promise<DistributionStatus> {
    return this.#itemSet.getStatus(options);
  }

  /** The list must not overtake a later add() or remove(). */
  async #awaitList(options: CallOptions): Promise<void> {
    if (this.#isListApplied || this.shutdown.stopping.isCancelled()) return;
    checkCallOptions(options);
    const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
    const message = `the items of ${this.name} were not stored within ${timeoutMs} ms`;
    const waiting = new Cancellation();
    const undoTimer = waiting.cancelAfter(this.scope.host.clock, timeoutMs, () => timeoutError(message, timeoutMs, "quorum"));
    await waiting.race(this.#applyList()).finally(waiting.cancelOnAbort(signal)).finally(undoTimer);
  }

  async #applyList(): Promise<void> {
    if (this.#isListApplied) return;
    this.#applying ??= applyList(this.scope, this.name, this.#list, { signal: this.shutdown.stopping.signal })
      .then(() => void (this.#isListApplied = true))
      .finally(() => (this.#applying = undefined));
    await this.#applying;
  }

  protected isRunning(): boolean {
    return this.#tenure?.state !== undefined && !this.#tenure.ended.isCancelled();
  }

  protected async runTenure(): Promise<never> {
    const { client, host } = this.scope;
    const { stopping } = this.shutdown;
    usageSourcesOf(host).add(this.#sampleUsage);
    await this.#applyList();
    const lease = await client.lease(toFeatureLease(host, { ...this.#leaseOptions, signal: stopping.signal }));
    const tenure = (this.#tenure = new ReplicaTenure(this, lease, this.#settings));
    const undo = tenure.ended.cancelWith(stopping);
    try {
      return await tenure.run();
    } finally {
      undo();
      this.#tenure = undefined;
      if (tenure.wasDeleted) this.#isListApplied = false;
    }
  }

  protected override cleanUp(): void {
    usageSourcesOf(this.scope.host).delete(this.#sampleUsage);
  }

  readonly #sampleUsage = (): UsageSample => {
    const state = this.#tenure?.state;
    const values = { owned: this.owned.length, starts: this.#starts };
    if (state === undefined) return { kind: "distribution", name: this.name, values };
    return { kind: "distribution", name: this.name, values: { ...values, items: state.items.size, unowned: state.unowned.size } };
  };

  #report(error: unknown, item: string | undefined): void {
    // All running items report the loss of their shared lease, so suppress the duplicates.
    if (item === undefined && error === this.#lastReported) return;
    if (item === undefined) this.#lastReported = error;
    this.report(error, item === undefined ? {} : { item });
  }
}

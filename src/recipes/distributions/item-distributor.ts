/** Implements distribute(): applies the list of items, then joins the distribution again whenever a session ends. */
import { EngineError } from "../../errors.ts";
import { nextBackoff } from "../../host/backoff.ts";
import { checkLeaseTiming, checkNumber, checkOptions, checkSignal } from "../../client/validation.ts";
import type { DistributeOptions, Distributor, ItemHandler } from "../../client/distribution.ts";
import type { CallOptions } from "../../client/kv.ts";
import type { LeaseOptions } from "../../client/lease.ts";
import { Cancellation } from "../cancellation.ts";
import { waitWithin } from "../tasks/exclusive-task.ts";
import { JOB_BACKOFF_MS_MAX, JOB_RESTART_DELAY_MS, OUTAGE_RETRY_DELAY_MS } from "../limits.ts";
import { checkCallback, toLockRequest } from "../locks/lock-request.ts";
import { closedError, invokeCallback, isOutage, warnAboutError } from "../recipe-errors.ts";
import type { Scope } from "../scope.ts";
import { usageSourcesOf, type UsageSample } from "../usage.ts";
import { applyList, ItemSet, toItems } from "./item-set.ts";
import { ReplicaSession, type ReplicaSettings } from "./replica-session.ts";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set([
  "ttlMs",
  "owner",
  "maxAppLagMs",
  "rebalanceDelayMs",
  "restartDelayMs",
  "onError",
  "signal",
]);

export class ItemDistributor extends ItemSet implements Distributor {
  readonly #scope: Scope;
  readonly #settings: ReplicaSettings;
  readonly #leaseOptions: LeaseOptions;
  readonly #onError: DistributeOptions["onError"];
  readonly #closing = new Cancellation();
  readonly #done: Promise<void>;
  /** The list, until it has been applied. */
  #list: readonly string[] | undefined;
  #applying: Promise<void> | undefined;
  #session: ReplicaSession | undefined;
  #lastReported: unknown;
  #starts = 0;

  /** Starts immediately. Throws INVALID_ARGUMENT, CLOSED or OVERLOADED. */
  constructor(scope: Scope, name: string, items: readonly string[], options: DistributeOptions, work: ItemHandler) {
    super(scope, name);
    checkOptions(options, KNOWN_OPTIONS, "options");
    const { ttlMs, maxAppLagMs, value } = toLockRequest(name, options);
    checkLeaseTiming({ ttlMs, maxAppLagMs }, scope.host.minKeepAliveTtlMs);
    const { rebalanceDelayMs = ttlMs, restartDelayMs = JOB_RESTART_DELAY_MS, onError, signal } = options;
    checkNumber(rebalanceDelayMs, "rebalanceDelayMs", { min: 0, integer: false });
    checkNumber(restartDelayMs, "restartDelayMs", { min: 0, integer: false });
    if (onError !== undefined) checkCallback(onError, "onError");
    checkSignal(signal);
    checkCallback(work, "fn");
    this.#list = toItems(items);
    this.#scope = scope;
    this.#onError = onError;
    this.#leaseOptions = { ttlMs, maxAppLagMs };
    this.#settings = {
      name,
      owner: value as string,
      rebalanceDelayMs,
      restartDelayMs,
      work,
      report: (error, item) => this.#report(error, item),
      onItemStarted: () => void this.#starts++,
    };
    scope.register(this);
    this.#closing.onCancel(this.#closing.cancelOnAbort(signal));
    this.#done = this.#runLoop();
  }

  get owned(): readonly string[] {
    return this.#session?.owned ?? [];
  }

  override async add(items: string | readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#awaitList(options);
    await super.add(items, options);
  }

  override async remove(items: string | readonly string[], options: CallOptions = {}): Promise<void> {
    await this.#awaitList(options);
    await super.remove(items, options);
  }

  close(options: CallOptions = {}): Promise<void> {
    return waitWithin(this.#scope, options, `distribution ${this.name} did not stop`, () => {
      this.#closing.cancel(() => closedError(`distribution ${this.name}`));
      return this.#done;
    });
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** The list must not overtake a later add() or remove(). */
  async #awaitList(options: CallOptions): Promise<void> {
    if (this.#list === undefined || this.#closing.isCancelled()) return;
    await waitWithin(this.#scope, options, `the items of ${this.name} were not stored`, () => this.#applyList());
  }

  async #applyList(): Promise<void> {
    if (this.#list === undefined) return;
    this.#applying ??= applyList(this.#scope, this.name, this.#list, { signal: this.#closing.signal })
      .then(() => void (this.#list = undefined))
      .finally(() => (this.#applying = undefined));
    await this.#applying;
  }

  async #runLoop(): Promise<void> {
    const { clock } = this.#scope.host;
    const usageSources = usageSourcesOf(this.#scope.host);
    const sample = (): UsageSample => this.#sampleUsage();
    usageSources.add(sample);
    for (let backoffMs = 0; !this.#closing.isCancelled();) {
      const error: unknown = await this.#join().catch((thrown: unknown) => thrown);
      // LOST is not reported here, because the running items have already reported it.
      const isTransient = isOutage(error) || EngineError.is(error, "LOST");
      if (!isTransient && !this.#closing.isCancelled()) this.#report(error, undefined);
      backoffMs = isTransient ? OUTAGE_RETRY_DELAY_MS : nextBackoff(backoffMs, JOB_RESTART_DELAY_MS, JOB_BACKOFF_MS_MAX);
      await this.#closing.sleep(clock, backoffMs);
    }
    usageSources.delete(sample);
    this.#scope.unregister(this);
  }

  async #join(): Promise<never> {
    await this.#applyList();
    const id = this.#scope.host.newLeaseId?.();
    const lease = await this.#scope.client.lease({ ...this.#leaseOptions, id, signal: this.#closing.signal });
    const session = (this.#session = new ReplicaSession(this.#scope, lease, this.#settings));
    const undo = session.ended.cancelWith(this.#closing);
    try {
      return await session.run();
    } finally {
      undo();
      this.#session = undefined;
    }
  }

  #sampleUsage(): UsageSample {
    const state = this.#session?.state;
    const values = { owned: this.owned.length, starts: this.#starts };
    if (state === undefined) return { kind: "distribution", name: this.name, values };
    const unowned = [...state.items].filter((item) => !state.owners.has(item)).length;
    return { kind: "distribution", name: this.name, values: { ...values, items: state.items.size, unowned } };
  }

  #report(error: unknown, item: string | undefined): void {
    // All running items report the loss of their shared lease, so suppress the duplicates.
    if (item === undefined && error === this.#lastReported) return;
    if (item === undefined) this.#lastReported = error;
    const onError = this.#onError;
    const subject = item === undefined ? `distribution ${this.name}` : `item ${item} of ${this.name}`;
    const warn = (thrown: unknown): void => warnAboutError(`${subject} failed`, thrown);
    if (onError === undefined) warn(error);
    else invokeCallback(() => onError(error, item), warn);
  }
}

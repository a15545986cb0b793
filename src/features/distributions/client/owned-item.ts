/** One replica's ownership of one item: runs the function until it is stopped, then deletes the owner key. */
import { assert } from "../../../core/assert.ts";
import { EngineError } from "../../../errors.ts";
import type { ItemHandler } from "../api.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { Lease } from "../../../client/lease.ts";
import type { Comparison, Op, Txn, TxnResult } from "../../../client/transaction.ts";
import { withoutStack } from "../../../host/async/caller-stack.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { TaskTenure, type RunHolder } from "../../tasks/client/task-tenure.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import type { StepResult, Supervisor } from "../../../client/supervision/supervisor.ts";
import type { DistributionKeys } from "./distribution-keys.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";

export interface ReplicaSettings {
  readonly owner: string;
  readonly rebalanceDelayMs: number;
  readonly restartDelayMs: number;
  readonly work: ItemHandler;
  /** Never throws. */
  report(error: unknown, item?: string): void;
  onItemStarted(): void;
}

/** What the items of one replica share. */
export interface ItemHost {
  readonly supervisor: Supervisor;
  readonly scope: Scope;
  readonly keys: DistributionKeys;
  readonly lease: Lease;
  /** Canceled with LOST once the replica cannot rely on its lease. */
  readonly lost: Cancellation;
  /** Canceled when the replica stops all of its items. */
  readonly ended: Cancellation;
  readonly settings: ReplicaSettings;
  /** Checks the lease's deadline directly, because its timer may not have fired yet. */
  checkLease(): void;
  /** Called once the item has stopped, with the error if it could not be released. */
  onItemDone(item: string, error?: unknown): void;
}

export class OwnedItem implements RunHolder {
  readonly item: string;
  readonly token: number;
  /** Canceled with LOST once the replica cannot rely on the owner key, including on release. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #host: ItemHost;
  readonly #tenure: TaskTenure<OwnedItem>;
  #stopReason: string | undefined;

  constructor(host: ItemHost, item: string, token: number) {
    this.#host = host;
    this.item = item;
    this.token = token;
    const report = (error: unknown): void =>
      host.settings.report(error, host.lost.isCancelled() && error === host.lost.reason ? undefined : item);
    this.#tenure = new TaskTenure({ holder: this, supervisor: host.supervisor, stopping: host.ended, report });
    this.cancellation.cancelWith(host.lost);
  }

  get #key(): string {
    return this.#host.keys.owners + this.item;
  }

  get isStopping(): boolean {
    return this.#stopReason !== undefined || this.#tenure.cancellation.isCancelled();
  }

  /** Runs the function until the item is stopped, and then releases the item. */
  start(): void {
    const { scope, supervisor } = this.#host;
    const { cancellation } = this.#tenure;
    const run = (): void => void supervisor.repeat(cancellation, () => this.#runOnce()).then(() => this.#finish());
    scope.pacers.starts.run(run, cancellation);
  }

  #runOnce(): Promise<StepResult> {
    // The stop may still be waiting for its turn.
    if (this.#stopReason !== undefined) this.#tenure.cancellation.cancel(() => this.#stopError());
    if (this.#tenure.hasEnded()) return Promise.resolve();
    const { work } = this.#host.settings;
    return this.#tenure.run((context) => work(this.item, context)).then((hasReturned) => this.#awaitRestart(hasReturned));
  }

  async #awaitRestart(hasReturned: boolean): Promise<StepResult> {
    const { scope, settings } = this.#host;
    await this.#tenure.cancellation.sleep(scope.host.clock, Math.max(1, settings.restartDelayMs));
    return hasReturned ? undefined : { failedAndWaitedMs: settings.restartDelayMs };
  }

  async #finish(): Promise<void> {
    try {
      assert(this.#tenure.runs.length === 0, "an item is released only after its function has settled");
      this.markLost("it was released");
      await this.#release();
    } catch (error) {
      return this.#host.onItemDone(this.item, error);
    }
    this.#host.onItemDone(this.item);
  }

  /** Must be called when the replica has ended. */
  onReplicaEnded(): void {
    this.#host.scope.pacers.stops.run(() => this.#tenure.cancellation.cancelWith(this.#host.ended));
  }

  /** Aborts the signal. The item remains owned until the function settles. */
  stop(reason: string): void {
    if (this.isStopping) return;
    this.#stopReason = reason;
    this.#host.scope.pacers.stops.run(() => this.#tenure.cancellation.cancel(() => this.#stopError()));
  }

  #stopError(): EngineError {
    return withoutStack(() => new EngineError("CLOSED", `item ${this.item} ${this.#stopReason}`, {}));
  }

  markLost(reason?: string): void {
    this.cancellation.cancel(() => withoutStack(() => this.createLostError(reason)));
  }

  createLostError(reason = "its owner key was deleted or overwritten"): EngineError {
    const { item: name, token } = this;
    return new EngineError("LOST", `item ${name} was lost: ${reason}`, { resource: "item", name, token });
  }

  toComparisons(namespace: string = this.#host.scope.namespace): Comparison[] {
    return [{ key: namespace + this.#key, createRevision: this.token, lease: this.#host.lease.id }];
  }

  isLost(): boolean {
    this.#host.checkLease();
    return this.cancellation.isCancelled();
  }

  throwIfLost(): void {
    if (this.isLost()) this.cancellation.throwIfCancelled();
  }

  remainingMs(): number {
    return this.cancellation.isCancelled() ? 0 : this.#host.lease.remainingMs();
  }

  async txn<S extends readonly Op[], F extends readonly Op[]>(txn: Txn<S, F>, options?: CallOptions): Promise<TxnResult<S, F>> {
    this.throwIfLost();
    const outer = await this.#ifOwned({ txn: txn as Txn }, options);
    if (outer.succeeded) return { ...outer.results[0], revision: outer.revision } as TxnResult<S, F>;
    this.markLost();
    throw this.cancellation.reason!;
  }

  #ifOwned<O extends Op>(op: O, options?: CallOptions): Promise<TxnResult<readonly [O], readonly []>> {
    return this.#host.scope.client.txn({ compare: this.toComparisons(""), success: [op] }, options);
  }

  /** A replica that has ended need not retry, because revoking its lease deletes the key. */
  async #release(): Promise<void> {
    const { scope, lost, ended } = this.#host;
    while (!lost.isCancelled()) {
      try {
        return void (await this.#ifOwned({ delete: this.#key }));
      } catch (error) {
        if (ended.isCancelled()) return;
        if (!isOutage(error)) throw error;
        await ended.sleep(scope.host.clock, OUTAGE_RETRY_DELAY_MS);
      }
    }
  }
}

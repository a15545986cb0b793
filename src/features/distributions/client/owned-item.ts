/** One replica's ownership of one item: runs the function until it is stopped, then deletes the owner key. */
import { assert } from "../../../core/assert.ts";
import { EngineError } from "../../../errors.ts";
import type { ItemHandler } from "../api.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { Lease } from "../../../client/lease.ts";
import type { Op, Txn, TxnResult } from "../../../client/transaction.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { TaskTenure, type RunHolder } from "../../tasks/client/task-tenure.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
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
  readonly lease: Lease;
  /** Canceled with LOST once the replica cannot rely on its lease. */
  readonly lost: Cancellation;
  /** Canceled when the replica stops all of its items. */
  readonly ended: Cancellation;
  readonly settings: ReplicaSettings;
  /** Checks the lease's deadline directly, because its timer may not have fired yet. */
  checkLease(): void;
}

export class OwnedItem implements RunHolder {
  readonly item: string;
  readonly token: number;
  /** Canceled with LOST once the replica cannot rely on the owner key, including on release. */
  readonly cancellation: Cancellation = new Cancellation();
  readonly #host: ItemHost;
  readonly #key: string;
  readonly #tenure: TaskTenure<OwnedItem>;

  constructor(host: ItemHost, item: string, key: string, token: number) {
    this.#host = host;
    this.item = item;
    this.#key = key;
    this.token = token;
    const report = (error: unknown): void =>
      host.settings.report(error, host.lost.isCancelled() && error === host.lost.reason ? undefined : item);
    this.#tenure = new TaskTenure({ holder: this, supervisor: host.supervisor, report });
    this.cancellation.onCancel(this.cancellation.cancelWith(host.lost));
    this.cancellation.onCancel(this.#tenure.cancellation.cancelWith(host.ended));
  }

  get isStopping(): boolean {
    return this.#tenure.cancellation.isCancelled();
  }

  /** Resolves once the item has stopped and is released. Rejects if it cannot be released. */
  async run(): Promise<void> {
    const { scope, supervisor, settings } = this.#host;
    const { work, restartDelayMs } = settings;
    await supervisor.repeat(this.#tenure.cancellation, async () => {
      if (this.#tenure.hasEnded()) return;
      const hasReturned = await this.#tenure.run((context) => work(this.item, context));
      await this.#tenure.cancellation.sleep(scope.host.clock, Math.max(1, restartDelayMs));
      return hasReturned ? undefined : { failedAndWaitedMs: restartDelayMs };
    });
    assert(this.#tenure.runs.size === 0, "an item is released only after its function has settled");
    this.markLost("it was released");
    await this.#release();
  }

  /** Aborts the signal. The item remains owned until the function settles. */
  stop(reason: string): void {
    this.#tenure.cancellation.cancel(() => new EngineError("CLOSED", `item ${this.item} ${reason}`, {}));
  }

  markLost(reason = "its owner key was deleted or overwritten"): void {
    const { item: name, token } = this;
    this.cancellation.cancel(
      () => new EngineError("LOST", `item ${name} was lost: ${reason}`, { resource: "item", name, token }),
    );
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
    const { scope, lease } = this.#host;
    const compare = [{ key: this.#key, createRevision: this.token, lease: lease.id }];
    return scope.client.txn({ compare, success: [op] }, options);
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

/**
 * Assembles the embedded engine from one object per kind of call, all sharing a single channel to
 * the node. This class routes the node's messages to those objects and closes them on shutdown.
 */
import { SharedTableReader } from "../../core/kv/table/shared-reader.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import type { Random } from "../../host/random.ts";
import type { FromNode, NodePort } from "../../node/context/boundary.ts";
import { createAuditLog } from "../audit/audit-writer.ts";
import { followSignal } from "../checks.ts";
import { EngineContext } from "../calls/call-context.ts";
import { Calls } from "../calls/calls.ts";
import { postOrFail } from "../calls/posting.ts";
import type {
  CallOptions,
  DeleteOptions,
  DeleteResult,
  IncrementOptions,
  Key,
  KeyMeta,
  KeyRange,
  KeyValue,
  PutOptions,
  PutResult,
  RangeOptions,
  RangeResult,
  ReadOptions,
  Scan,
  Target,
  Value,
} from "../kv.ts";
import type { Cluster, Maintenance, Members } from "../cluster.ts";
import type { Lease, LeaseOptions, Leases } from "../lease.ts";
import type { Watch, WatchOptions } from "../watch.ts";
import type { CloseOptions, Engine } from "../engine.ts";
import type { EngineSettings } from "../options/engine-options.ts";
import { ClientAddresses } from "./client-addresses.ts";
import { ClusterCalls } from "../cluster/cluster-calls.ts";
import { exposeInternals } from "./engine-internals.ts";
import { EngineStatus } from "../cluster/state-and-members.ts";
import { LocalLeases } from "../leases/leases.ts";
import { LocalMaintenance } from "../cluster/maintenance.ts";
import { LocalReads } from "../data/reads.ts";
import { LocalTransactions } from "../data/transactions.ts";
import { LocalWatches } from "../watches/watches.ts";
import { engineMetrics } from "../metrics/engine-metrics.ts";
import { NodeClient } from "./node-client.ts";
import { EngineEnd, openFront, type Opened } from "./lifecycle.ts";
import { LocalWrites } from "../data/writes.ts";
import type { Client, Recipes } from "../client.ts";
import { addRecipes } from "../recipes/recipes.ts";
import type { Scope } from "../recipes/scope.ts";
import type { Op, Txn, TxnResult } from "../transaction.ts";
import { createCaller } from "../../core/kv/accounts/caller.ts";
import type { Auth } from "../auth.ts";
import { AuthCalls, checkAccountName } from "../auth/auth-calls.ts";
import { auditedWaiter } from "../auth/audited-calls.ts";
import { Gate } from "../auth/gate.ts";
import { HeldLeases } from "../leases/held-leases.ts";
import { createUserClient } from "./user-client.ts";
import { ATTACHMENT_IDS } from "../../node/context/call-ids.ts";
import { LimitMeters } from "../auth/limit-meters.ts";

/** Waits for the node to open. Rejects like Engine.open. */
export function openLocalEngine(
  port: NodePort,
  clock: Clock,
  settings: EngineSettings,
  random: Random = createNodeRandom(),
): Promise<LocalEngine> {
  return openFront(port, (opened) => new LocalEngine(port, clock, settings, random, opened), settings.log);
}

// oxlint-disable-next-line typescript/no-unsafe-declaration-merging -- the constructor calls addRecipes()
export interface LocalEngine extends Recipes {}

/** See the Engine interface for method documentation. */
export class LocalEngine extends NodeClient implements Engine {
  readonly maintenance: Maintenance;
  readonly cluster: Cluster;
  readonly auth: Auth;
  readonly #gate: Gate;
  readonly #heldLeases: HeldLeases;
  readonly #context: EngineContext;
  readonly #status: EngineStatus;
  readonly #reads: LocalReads;
  readonly #writes: LocalWrites;
  readonly #transactions: LocalTransactions;
  readonly #watches: LocalWatches;
  readonly #leases: LocalLeases;
  readonly #end: EngineEnd;
  readonly #scope: Scope;
  #closing: Promise<void> | undefined;

  constructor(port: NodePort, clock: Clock, settings: EngineSettings, random: Random, opened: Opened) {
    const calls = new Calls({
      clock,
      pendingCallsMax: settings.pendingCallsMax,
      requestBytesMax: settings.requestBytesMax,
      userResultBytesMax: settings.answerBytesMax,
      firstCall: opened.firstCall === undefined ? undefined : opened.firstCall + 1,
      post: (messages) => {
        this.#heldLeases.onPost();
        postOrFail(port, messages, (failure) => this.receive(failure));
      },
    });
    const context = new EngineContext({ calls, clock, settings });
    const status = new EngineStatus(context, opened.status);
    super(port, status);
    this.#context = context;
    calls.featureLevel = opened.status.members.featureLevel;
    this.#status = status;
    if (settings.audit !== undefined) {
      const audit = createAuditLog(settings.audit, {
        clock,
        member: status.node.name,
        warn: (...said) => status.log("warn", ...said),
      });
      context.audit = audit;
      calls.observeWrite = (batch, waiter, caller) => auditedWaiter(audit, batch, waiter, caller);
    }
    this.#reads = new LocalReads(context, opened.shared && new SharedTableReader(opened.shared));
    this.#writes = new LocalWrites(context);
    this.#transactions = new LocalTransactions(context);
    this.maintenance = new LocalMaintenance(context, status);
    this.cluster = new ClusterCalls(context, () => status.members.value, random);
    this.#watches = new LocalWatches(context, {
      revision: () => port.revision?.() ?? this.#reads.revision(),
      warn: (message, fields) => status.log("warn", message, fields),
    });
    this.#reads.isWatchUnderWay = () => this.#watches.isRegistering;
    this.#heldLeases = new HeldLeases(context);
    this.#leases = new LocalLeases(context, random, this.#heldLeases);
    this.auth = new AuthCalls(context, random);
    const thread = Math.floor((opened.firstCall ?? 0) / ATTACHMENT_IDS);
    this.#gate = new Gate(context, settings.meterMemory && new LimitMeters(settings.meterMemory, thread));
    this.#scope = addRecipes(this, {
      clock,
      random,
      timeoutMs: settings.timeoutMs,
      closeTimeoutMs: settings.closeTimeoutMs,
      clusterId: () => this.clusterId,
    });
    this.#end = new EngineEnd({
      port,
      context,
      status,
      beginClosing: () => this.#heldLeases.end(),
      endStreams: (reason) => {
        this.#watches.end(reason);
        // The node can also stop without close() being called.
        this.#scope.close().catch(() => {}); // Never rejects.
      },
    });
    exposeInternals(this, {
      context,
      status,
      reads: this.#reads,
      watches: this.#watches,
      heldLeases: this.#heldLeases,
      gate: this.#gate,
      scope: this.#scope,
      addresses: new ClientAddresses(calls),
      certificates: this.#end.certificates,
      attach: port.attach,
    });
  }

  receive(message: FromNode): void {
    if (message.kind === "accountsNews") this.#gate.onNews(message.call, message.news);
    else this.#gate.settle();
    switch (message.kind) {
      case "status": {
        this.#context.calls.featureLevel = message.status.members.featureLevel;
        this.#end.certificates.setAuthEnabled(message.status.isAuthEnabled === true);
        const failure = this.#status.onStatus(message.status, this.#end.isClosing);
        // A failed node sends nothing more to watches.
        if (failure !== undefined)
          this.#watches.end(new EngineError("CLOSED", `the node has failed: ${failure.message}`, {}, { cause: failure }));
        return;
      }
      case "shared":
        this.#reads.shared = new SharedTableReader(message.shared);
        return;
      case "sharedGrowth":
        this.#reads.shared?.add(message.growth);
        return;
      case "watching":
        this.#watches.onRegistered(message.call, message.revision);
        return;
      case "watched":
        this.#watches.onWatched(message);
        return;
      case "inspect": {
        const { inspection } = message;
        this.#context.calls.receive({
          ...message,
          inspection: { ...inspection, limits: this.#gate.throttle.withUse(inspection.limits) },
        });
        return;
      }
      case "lost":
        this.#heldLeases.onLost(message.call);
        return;
      case "log":
        this.#status.log(message.level, message.message, message.fields);
        return;
      case "closed":
        this.#end.onClosed();
        return;
      case "failed":
        if (!this.#context.calls.receive(message)) this.#watches.onRefused(message.call, message.error);
        return;
      default:
        this.#context.calls.receive(message);
    }
  }

  onGone(reason: string | undefined): void {
    this.#end.onGone(reason);
  }

  get(key: Key, options?: ReadOptions): Promise<KeyValue | undefined> {
    return this.#reads.get(key, options);
  }

  getMany(keys: readonly Key[], options?: ReadOptions): Promise<readonly (KeyValue | undefined)[]> {
    return this.#reads.getMany(keys, options);
  }

  range(range: KeyRange, options: RangeOptions & { readonly keysOnly: true }): Promise<RangeResult<KeyMeta>>;
  range(range: KeyRange, options?: RangeOptions): Promise<RangeResult>;
  range(range: KeyRange, options?: RangeOptions): Promise<RangeResult> {
    return this.#reads.range(range, options);
  }

  count(range: KeyRange, options?: ReadOptions): Promise<number> {
    return this.#reads.count(range, options);
  }

  scan(range: KeyRange, options: Omit<RangeOptions, "sortBy"> & { readonly keysOnly: true }): Scan<KeyMeta>;
  scan(range: KeyRange, options?: Omit<RangeOptions, "sortBy">): Scan;
  scan(range: KeyRange, options?: Omit<RangeOptions, "sortBy">): Scan {
    return this.#reads.scan(range, options);
  }

  put(key: Key, value: Value, options?: PutOptions): Promise<PutResult>;
  put(key: Key, value: undefined, options: PutOptions & { readonly ignoreValue: true }): Promise<PutResult>;
  put(key: Key, value: Value | undefined, options?: PutOptions): Promise<PutResult> {
    return this.#writes.put(key, value, options);
  }

  delete(target: Target, options?: DeleteOptions): Promise<DeleteResult> {
    return this.#writes.delete(target, options);
  }

  compareAndSwap(
    key: Key,
    expected: Value | undefined,
    value: Value,
    options?: Pick<PutOptions, "lease" | "ttlMs" | "signal" | "timeoutMs">,
  ): Promise<boolean> {
    return this.#writes.compareAndSwap(key, expected, value, options);
  }

  increment(key: Key, by?: number, options?: IncrementOptions): Promise<number> {
    return this.#writes.increment(key, by, options);
  }

  txn<const S extends readonly Op[] = readonly [], const F extends readonly Op[] = readonly []>(
    txn: Txn<S, F>,
    options?: CallOptions,
  ): Promise<TxnResult<S, F>> {
    return this.#transactions.txn(txn, options) as Promise<TxnResult<S, F>>;
  }

  watch(target: Target, options?: WatchOptions): Watch {
    return this.#watches.watch(target, options);
  }

  lease(options: LeaseOptions): Promise<Lease> {
    return this.#leases.lease(options);
  }

  get leases(): Leases {
    return this.#leases;
  }

  watchMembers(options: { readonly signal?: AbortSignal | undefined } = {}): AsyncIterable<Members> {
    return this.#status.members.follow(followSignal(options));
  }

  as(user: string): Client {
    return createUserClient(this, createCaller({ user: checkAccountName(user, "user"), isAlwaysJudged: true }));
  }

  metrics(): Promise<string> {
    return engineMetrics(this.#context.calls, this.#status, this.#reads, this.#context.audit);
  }

  close(options?: CloseOptions): Promise<void> {
    this.#closing ??= this.#close(options?.leave === true);
    return this.#closing;
  }

  async #close(leave: boolean): Promise<void> {
    const { clock } = this.#context;
    const begunAt = clock.now();
    const recipesClosed = this.#scope.close();
    // If there is nothing to wait for, skip the await so that calls are rejected from this tick on.
    if (!this.#scope.isEmpty) await recipesClosed;
    const spentMs = clock.now() - begunAt;
    if (leave && !this.#end.isClosing) await this.#leave();
    await this.#end.close(spentMs);
  }

  async #leave(): Promise<void> {
    const options = { timeoutMs: this.#context.settings.closeTimeoutMs / 2 };
    try {
      await this.cluster.remove(this.memberId, options);
    } catch (error) {
      // The member often learns of its removal before the call returns.
      if (EngineError.is(error, "UNAVAILABLE") && error.details.reason === "removed") return;
      this.#status.log("warn", "this member has not left its cluster", { reason: String(error) });
    }
  }
}

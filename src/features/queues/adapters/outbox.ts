/** Implements Outbox. Every open outbox campaigns to be the relay, so there is no relay that one could forget to start. */
import { checkClient } from "../../../adapters/client-argument.ts";
import type { Client } from "../../../client/client.ts";
import { closedError, isOutage, rejectIfEtcd } from "../../../client/scope/recipe-errors.ts";
import { shortened } from "../../../client/scope/record-names.ts";
import { scopeOf, usageSourcesOf, type Scope, type UsageSample } from "../../../client/scope/scope.ts";
import { BACKGROUND_OPTIONS, Supervisor } from "../../../client/supervision/supervisor.ts";
import { checkOptions, checkSegment, describeValue } from "../../../client/validation.ts";
import { RESERVED_SEGMENT } from "../../../core/recipe-keys.ts";
import { invalidArgument, messageOf } from "../../../errors.ts";
import { Cancellation } from "../../../host/cancellation.ts";
import { createNodeClock } from "../../../host/node-clock.ts";
import { isPostgresConnection } from "../../../postgres/connection.ts";
import { Database } from "../../../postgres/database.ts";
import type { AddOptions } from "../api.ts";
import type { JobQueue } from "../client/job-queue.ts";
import type { Outbox, OutboxBacklog, OutboxOptions, OutboxTransaction } from "./outbox-api.ts";
import { OutboxRelay } from "./outbox-relay.ts";
import { OutboxTable, type NewOutboxRow } from "./outbox-table.ts";
import type { CloseOptions } from "../../../client/background-work.ts";

/**
 * The relay cannot see a commit, so add() sends it a hint. Until it has read that row, it polls after this share of the hint's
 * age. The maximum also applies while there is no hint, and thus bounds the delay if one is lost.
 */
const OUTBOX_POLL = { ageShare: 1 / 8, minMs: 1, maxMs: 250 };
/** Maximum number of hints whose rows have not been read. Those of rolled-back rows never are. */
const OUTBOX_HINTS_MAX = 1_000;
/** Delay between the passes over the held rows. */
const OUTBOX_RETRY_MS = 1_000;
/** Interval at which each replica reads the backlog, and the lag at which it warns. */
const OUTBOX_SAMPLE_MS = 10_000;
const OUTBOX_LAG_WARNING_MS = 60_000;
/** What the relay's transaction adds to a job: the receipt, the fence and three keys. */
const OUTBOX_TXN_OVERHEAD_BYTES = 2_048;
const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["database", "name", ...BACKGROUND_OPTIONS]);

/**
 * Opens an outbox, which adds jobs as part of PostgreSQL transactions, and creates its table if necessary. Call it once on every
 * replica. It relays until it or its client closes. Rejects with UNAVAILABLE if the database is, and with PERMISSION_DENIED and
 * the SQL to run if the role lacks a privilege. In a test cluster, advance the clock until getBacklog() reports no rows.
 */
export async function openOutbox(client: Client, options: OutboxOptions): Promise<Outbox> {
  checkClient(client);
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { database: source, name = "default" } = options ?? {};
  checkSegment(name);
  if (typeof source !== "string" && !isPostgresConnection(source)) throw invalidArgument("database", "must be a URL or a pool");
  const { host, namespace } = scopeOf(client);
  rejectIfEtcd(host, "outbox", "etcd has no queues");
  const table = new OutboxTable(new Database(source, "database", createNodeClock()), JSON.stringify([namespace, name]));
  try {
    await table.delete([]);
    await table.hold(new Map());
    return new PostgresOutbox(scopeOf(client), name, table, options);
  } catch (error) {
    table.database.close();
    throw error;
  }
}

class PostgresOutbox extends Supervisor implements Outbox {
  readonly table: OutboxTable;
  /** The scope as the caller sees it. A test cluster wraps that one, and would advance its time for as long as we campaign. */
  readonly #callerScope: Scope;
  readonly #client: Client;
  readonly #prefix: string;
  /** The database runs in real time, even beside a test cluster. */
  readonly #clock = createNodeClock();
  readonly #channel: ReturnType<Client["channel"]>;
  /** When each hint arrived, by the ID of its row, oldest first. */
  readonly #hints = new Map<string, number>();
  #wakeup = new Cancellation();
  #isRelaying = false;

  constructor(scope: Scope, name: string, table: OutboxTable, options: OutboxOptions) {
    super(scopeOf(scope.client), "outbox", name, options);
    this.table = table;
    this.#callerScope = scope;
    this.#client = scope.client as Client;
    this.#prefix = `${RESERVED_SEGMENT}outboxes/${name}/`;
    this.#channel = this.#client.channel(this.#prefix);
    this.shutdown.stopping.onCancel(() => this.#wake());
    this.shutdown.ended.onCancel(() => table.database.close());
    this.start(["outbox", this.scope.namespace, name]);
    void this.#monitor();
  }

  async add(transaction: OutboxTransaction, queue: unknown, data: unknown, options: AddOptions = {}): Promise<{ id: string }> {
    if (this.scope.isClosed) throw closedError("client");
    const row = this.#toRow(queue as JobQueue, data, options);
    const rowId = await this.table.insert(transaction, row);
    if (this.#isRelaying) this.#onHint(rowId);
    else this.#inBackground(this.#channel.publish(rowId));
    // Requests that are still being served may add jobs, which is fine as long as some replica relays.
    if (this.shutdown.stopping.isCancelled()) this.#inBackground(this.#warnIfAbandoned());
    return { id: (await row).jobId };
  }

  getBacklog(): Promise<OutboxBacklog> {
    return this.table.count();
  }

  override close(options?: CloseOptions): Promise<void> {
    return this.#callerScope.awaitClose(super.close(options));
  }

  override onReplaced(successor: Supervisor): void {
    const { url } = (successor as PostgresOutbox).table.database;
    if (url !== this.table.database.url && !this.shutdown.stopping.isCancelled())
      this.report(invalidArgument("name", `is now used for ${url}, so ${this.table.database.url} needs an outbox with another`));
    super.onReplaced(successor);
  }

  protected isRunning(): boolean {
    return this.#isRelaying;
  }

  protected async runTenure(): Promise<void> {
    const { stopping } = this.shutdown;
    const leadership = await this.#client.election(`${this.#prefix}relay`).campaign({ signal: stopping.signal });
    try {
      const relay = new OutboxRelay(this, this.table, leadership);
      await relay.recover(this.#prefix);
      this.#isRelaying = true;
      this.#inBackground(this.#receiveHints(leadership.signal));
      let retry = { afterLane: "", dueAt: 0 };
      // The batch that starts after close() has what this replica committed before it.
      for (let isLast = false; !isLast; leadership.throwIfLost()) {
        isLast = stopping.isCancelled();
        this.#wakeup = new Cancellation();
        const rows = await this.table.read();
        for (const { id } of rows) this.#hints.delete(id);
        await relay.relay(rows);
        if (this.#clock.now() >= retry.dueAt) {
          const held = await this.table.read(retry.afterLane);
          const afterLane = (await relay.relay(held)).at(-1)?.heldIn ?? retry.afterLane;
          retry = held.length > 0 ? { afterLane, dueAt: 0 } : { afterLane: "", dueAt: this.#clock.now() + OUTBOX_RETRY_MS };
        } else if (rows.length === 0 && !isLast) await this.#waitForCommit();
      }
    } finally {
      this.#isRelaying = false;
      await leadership.close();
    }
  }

  protected override async cleanUp(): Promise<void> {
    if (this.shutdown.aborting.isCancelled()) return;
    const check = this.getBacklog().then(({ rows }) => (rows > 0 ? this.#warnIfAbandoned() : undefined));
    await this.shutdown.aborting.race(check).catch(() => {}); // Only the warning depends on it.
  }

  async #toRow(queue: JobQueue, data: unknown, options: AddOptions): Promise<NewOutboxRow & { readonly jobId: string }> {
    if (typeof queue?.prepareRow !== "function") throw invalidArgument("queue", `must be a Queue, got ${describeValue(queue)}`);
    const { id, command, context } = await queue.prepareRow(data, options);
    const { internalCalls, namespace, host } = context.scope;
    if (internalCalls !== this.scope.internalCalls || !namespace.startsWith(this.scope.namespace))
      throw invalidArgument("queue", "must belong to the outbox's client, or to one of its namespaces");
    const maxBytes = host.maxRequestBytes - OUTBOX_TXN_OVERHEAD_BYTES;
    if (command.length > maxBytes) throw invalidArgument("data", `a job may take ${maxBytes} bytes, got ${command.length}`);
    // In the row, they could undo a later change, such as the one that makes space for it.
    if (context.unsavedSettings !== undefined) this.#inBackground(queue.configure({}));
    const prefix = namespace + context.prefix;
    return { jobId: id, queue: prefix, lane: shortened(JSON.stringify([prefix, options.group])), job: command };
  }

  async #receiveHints(signal: AbortSignal): Promise<void> {
    try {
      for await (const event of this.#channel.subscribe({ signal }))
        if (event.kind === "message" && typeof event.data === "string") this.#onHint(shortened(event.data));
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  #onHint(rowId: string): void {
    this.#hints.set(rowId, this.#clock.now());
    if (this.#hints.size > OUTBOX_HINTS_MAX) this.#hints.delete(this.#hints.keys().next().value!);
    this.#wake();
  }

  #wake(): void {
    this.#wakeup.cancel(() => closedError("wait"));
  }

  async #waitForCommit(): Promise<void> {
    const { ageShare, minMs, maxMs } = OUTBOX_POLL;
    const ageMs = this.#clock.now() - ([...this.#hints.values()].at(-1) ?? Number.NEGATIVE_INFINITY);
    await this.#wakeup.sleep(this.#clock, Math.min(maxMs, Math.max(minMs, ageMs * ageShare)));
    // A hint precedes its commit, so polling at once would be in vain.
    if (this.#wakeup.isCancelled()) await this.shutdown.stopping.sleep(this.#clock, minMs);
  }

  /** Runs on every replica, so that it also notices a relay that is stuck, or that reads another database. */
  async #monitor(): Promise<void> {
    const { stopping } = this.shutdown;
    let values: UsageSample["values"] = {};
    const [sources, sample] = [usageSourcesOf(this.scope.host), (): UsageSample => ({ kind: "outbox", name: this.name, values })];
    for (sources.add(sample); !stopping.isCancelled(); await stopping.sleep(this.#clock, OUTBOX_SAMPLE_MS)) {
      try {
        const { rows, heldRows, lagMs } = await this.getBacklog();
        values = { rows, heldRows, lagSeconds: lagMs / 1_000 };
        const advice = heldRows > 0 ? "see the relay's errors" : "check the cluster, and that this name serves one database";
        if (lagMs > OUTBOX_LAG_WARNING_MS) this.warn(`has rows that have waited for over a minute: ${advice}`, {});
      } catch (error) {
        values = {};
        if (!stopping.isCancelled()) this.warn(`cannot read its table: ${messageOf(error)}`, {});
      }
    }
    sources.delete(sample);
  }

  async #warnIfAbandoned(): Promise<void> {
    if ((await this.#client.election(`${this.#prefix}relay`).leader()) === undefined)
      this.warn("is closed and has no relay, so its rows wait until a replica opens it", {});
  }

  /** Nothing is lost if one of these calls fails in an outage. */
  #inBackground(call: Promise<void>): void {
    call.catch((error: unknown) => {
      if (!isOutage(error) && !this.scope.isClosed) this.report(error);
    });
  }
}

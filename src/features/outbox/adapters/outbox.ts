/** Implements Outbox. Each replica relays after its own adds, and an elected one polls for the rows that are left. */
import { checkClient } from "../../../adapters/client-argument.ts";
import type { Client } from "../../../client/client.ts";
import { closedError, isOutage, rejectIfEtcd } from "../../../client/scope/feature-errors.ts";
import { shortened } from "../../../client/scope/record-names.ts";
import { scopeOf, usageSourcesOf, type Scope, type UsageSample } from "../../../client/scope/scope.ts";
import { BACKGROUND_OPTIONS, Supervisor } from "../../../client/supervision/supervisor.ts";
import { BULK_ITEMS_MAX } from "../../../client/limits.ts";
import { checkList, checkOptions, checkSegment, describeValue } from "../../../client/validation.ts";
import { RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { invalidArgument, messageOf, EngineError } from "../../../errors.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { randomUuid } from "../../../host/node-builtins.ts";
import { createNodeClock } from "../../../host/time/node-clock.ts";
import { isPostgresConnection } from "../../../postgres/connection.ts";
import { Database } from "../../../postgres/database.ts";
import { createOutboxTable, prepareOutboxTable } from "../../../postgres/outbox-schema.ts";
import { checkTableSchema, readUrlParameter, type Queryable, type SqlTable } from "../../../postgres/sql-table.ts";
import type { JobQueue } from "../../queues/client/job-queue.ts";
import type { PackedJobs } from "../../queues/client/producer.ts";
import type { QueueContext } from "../../queues/client/queue-context.ts";
import { splitBulk, type JobInput } from "../../queues/client/queue-options.ts";
import type { Outbox, OutboxBacklog, OutboxOptions, OutboxTransaction } from "./outbox-api.ts";
import { claimDeployment, refreshDeployment, type Deployment } from "./outbox-deployment.ts";
import { OutboxRelay, toJobOp } from "./outbox-relay.ts";
import { OutboxTable } from "./outbox-table.ts";
import { insertRows, takeOwnRows, type NewRows } from "./outbox-writer.ts";
import { isPglite, PgliteDatabase } from "./pglite-database.ts";
import { StrayRows } from "./stray-rows.ts";
import { createTransactionRunner } from "./transaction-runner.ts";
import type { CloseOptions } from "../../../client/background-work.ts";
import type { Leadership } from "../../locks/api.ts";
import { OUTBOX_RETRY_MS, OUTBOX_SWEEP_MS_MAX } from "../limits.ts";

/**
 * add() cannot see when its transaction commits, so it leaves a hint, and its replica polls until the row is relayed or the hint
 * expires. It polls continuously for `immediateMs`, and then at intervals that grow with the hint's age. The elected replica
 * polls at least every `maxMs`.
 */
const OUTBOX_POLL = { immediateMs: 2, ageShare: 1 / 8, maxMs: 250, hintTtlMs: 2_000 };
/** After this many empty polls in a row, as during a long import or a series of rollbacks, each is followed by a pause. */
const OUTBOX_MISSES = { max: 64, pauseMs: 20 };
/** A replica that has lost a race for the turn leaves its rows to the others, until they have written nothing for this long. */
const OUTBOX_YIELD_MS = 20;
/** Maximum number of hints whose rows have not been relayed. Those of rolled-back rows never are. */
const OUTBOX_HINTS_MAX = 1_000;
/** Interval at which each replica reads the backlog, and the lag at which it warns. */
const OUTBOX_SAMPLE_MS = 10_000;
const OUTBOX_LAG_WARNING_MS = 60_000;
/** What the relay's transaction adds to a job: the receipt, the turn and four keys. */
const OUTBOX_TXN_OVERHEAD_BYTES = 2_048;
const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["database", "name", "tableSchema", ...BACKGROUND_OPTIONS]);

/**
 * Opens an outbox, which adds jobs as part of PostgreSQL transactions, and creates its table if necessary. Call it once on every
 * replica. It relays until it or its client closes. Rejects with UNAVAILABLE if the database is, with TIMEOUT if the
 * cluster does not respond for 30 seconds, and with PERMISSION_DENIED and the SQL to run if the role lacks a privilege. In a
 * test cluster, advance the clock until getBacklog() reports no rows. `opening` is a client, or the promise of one.
 *
 * @experimental
 */
export async function openOutbox(opening: Client | PromiseLike<Client>, options: OutboxOptions): Promise<Outbox> {
  const client = await opening;
  checkClient(client);
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { database: source, name = "default" } = options ?? {};
  checkSegment(name);
  if (typeof source !== "string" && !isPostgresConnection(source)) throw invalidArgument("database", "must be a URL or a pool");
  const urlSchema = typeof source === "string" ? readUrlParameter(source, "tableSchema") : undefined;
  const schema = checkTableSchema(options.tableSchema ?? urlSchema, "tableSchema");
  const { host } = scopeOf(client);
  rejectIfEtcd(host, "outbox", "etcd has no queues");
  const database = isPglite(source) ? new PgliteDatabase(source) : new Database(source, "database", { isOutbox: true });
  try {
    const table = createOutboxTable(database, schema);
    await prepareOutboxTable(database, table);
    const prefix = `${RESERVED_SEGMENT}outboxes/${name}/`;
    const deployment = await claimDeployment(client, prefix, host.discoveryLocation);
    return new PostgresOutbox(client, { name, prefix, database, table, deployment }, options);
  } catch (error) {
    database.close();
    throw error;
  }
}

/** BullMQ's Queue, whose backend is ours if it has packRows(). That may come from another copy of the package. */
interface QueueOnBackend {
  getBackend(): { packRows?(queue: unknown, jobs: readonly unknown[]): ReturnType<JobQueue["packRows"]> };
}

function isBullmqQueue(queue: unknown): queue is QueueOnBackend {
  return typeof (queue as Partial<QueueOnBackend> | undefined)?.getBackend === "function";
}

function packRows(queue: unknown, jobs: readonly JobInput[]): ReturnType<JobQueue["packRows"]> {
  const packed = isBullmqQueue(queue)
    ? queue.getBackend().packRows?.(queue, jobs)
    : (queue as Partial<JobQueue> | undefined)?.packRows?.(jobs);
  if (packed !== undefined) return packed;
  if (isBullmqQueue(queue))
    throw invalidArgument("queue", "is not on d-engine: call setDefaultBackendFactory() before you create it");
  throw invalidArgument("queue", `must be a Queue, got ${describeValue(queue)}`);
}

interface OutboxParts {
  readonly name: string;
  /** Of its keys. */
  readonly prefix: string;
  readonly database: Database | PgliteDatabase;
  readonly table: SqlTable;
  readonly deployment: Deployment;
}

class PostgresOutbox extends Supervisor implements Outbox {
  readonly databaseUrl: string;
  /** The client as the caller sees it. A test cluster wraps that one, and would advance its time for as long as we campaign. */
  readonly #caller: Client;
  readonly #callerScope: Scope;
  readonly #client: Client;
  readonly #prefix: string;
  /** It creates the table again if that has been dropped. */
  readonly #database: Queryable;
  readonly #strayRows: StrayRows;
  #deployment: Deployment;
  #table: OutboxTable;
  /** The database runs in real time, even beside a test cluster. */
  readonly #clock = createNodeClock();
  /** When each hint was left, by the ID of its row, oldest first. */
  readonly #hints = new Map<string, number>();
  /** The number of consecutive polls that have looked for the hints' rows in vain. */
  #misses = 0;
  #wakeup = new Cancellation();
  #leadership: Leadership | undefined;

  constructor(caller: Client, { name, prefix, database, table, deployment }: OutboxParts, options: OutboxOptions) {
    super(scopeOf(scopeOf(caller).client), "outbox", name, options);
    this.databaseUrl = database.url;
    this.#caller = caller;
    this.#callerScope = scopeOf(caller);
    this.#client = this.scope.client as Client;
    this.#prefix = prefix;
    this.#database = { query: (...statement) => table.withTable(() => (database as Queryable).query(...statement)) };
    this.#strayRows = new StrayRows(this, database, table);
    this.#deployment = deployment;
    this.#table = this.#createTable(table.name);
    this.shutdown.stopping.onCancel(() => this.#wake());
    if (database instanceof Database) this.shutdown.stopping.onCancel(() => database.stopWaitingForLocks());
    this.shutdown.ended.onCancel(() => database.close());
    this.start(["outbox", this.scope.namespace, name]);
    void this.#monitor();
  }

  async add(transaction: OutboxTransaction, queue: unknown, ...job: readonly unknown[]): Promise<{ id: string }> {
    const [first, second, third] = job;
    const input = isBullmqQueue(queue) ? { name: first, data: second, opts: third } : { data: first, options: second ?? {} };
    return (await this.#add(transaction, queue, [input as JobInput]))[0]!;
  }

  async addBulk(transaction: OutboxTransaction, queue: unknown, jobs: readonly unknown[]): Promise<{ id: string }[]> {
    checkList(jobs, "jobs", BULK_ITEMS_MAX);
    return await this.#add(transaction, queue, isBullmqQueue(queue) ? (jobs as JobInput[]) : splitBulk(jobs as never));
  }

  async relayUncommitted(transaction: OutboxTransaction): Promise<void> {
    for (const row of await takeOwnRows(createTransactionRunner(transaction), this.#table))
      await this.#caller.txn({ success: [toJobOp(row, this.scope.namespace)] });
  }

  getBacklog(): Promise<OutboxBacklog> {
    return this.#table.count();
  }

  override close(options?: CloseOptions): Promise<void> {
    return this.#callerScope.awaitClose(super.close(options));
  }

  override onReplaced(successor: Supervisor): void {
    const url = (successor as PostgresOutbox).databaseUrl;
    if (url !== this.databaseUrl && !this.shutdown.stopping.isCancelled())
      this.report(invalidArgument("name", `is now used for ${url}, so ${this.databaseUrl} needs an outbox with another`));
    super.onReplaced(successor);
  }

  protected isRunning(): boolean {
    return this.#leadership !== undefined;
  }

  protected async runTenure(): Promise<void> {
    const { stopping } = this.shutdown;
    // A replica that cannot reach the database must not be elected, nor read a megabyte of receipts for each attempt.
    const table = this.#table;
    await table.delete([]);
    const relay = new OutboxRelay(this, table, this.#prefix);
    const tenure = new Cancellation();
    const campaign = this.#client
      .election(this.#electionName)
      .campaign({ signal: tenure.signal })
      .then(
        (leadership) => {
          this.#leadership = leadership;
          this.#wake();
        },
        (error: unknown) => tenure.cancel(() => error as EngineError),
      );
    try {
      let retryAt = 0;
      let maintainAt = this.#clock.now() + OUTBOX_SAMPLE_MS;
      let hadRows = false;
      // The batch that starts after close() has what this replica committed before it.
      let isLast = false;
      while (!isLast && table === this.#table) {
        isLast = stopping.isCancelled();
        if (!isLast) tenure.throwIfCancelled();
        try {
          hadRows = await this.#relayBatch(relay, hadRows || isLast);
          // A busy replica may keep the turn for good, so it retries the held rows too.
          if ((hadRows || this.isRunning()) && this.#clock.now() >= retryAt) {
            if (!(await relay.retryHeld())) retryAt = this.#clock.now() + OUTBOX_RETRY_MS;
          } else if (!hadRows && !isLast) await this.#waitForCommit();
        } catch (error) {
          if (!EngineError.is(error, "LOST")) throw error;
          while (!stopping.isCancelled() && (await relay.catchUp())) await stopping.sleep(this.#clock, OUTBOX_YIELD_MS);
        }
        this.#leadership?.throwIfLost();
        if (this.#clock.now() < maintainAt || stopping.isCancelled()) continue;
        await this.#maintain();
        maintainAt = this.#clock.now() + OUTBOX_SAMPLE_MS;
      }
    } finally {
      tenure.cancel(() => closedError("wait"));
      await campaign;
      const closed = this.#leadership?.close();
      this.#leadership = undefined;
      await closed;
    }
  }

  /** Resolves with whether it has relayed any rows. Unless `isEager`, it leaves recent ones to the replicas that added them. */
  async #relayBatch(relay: OutboxRelay, isEager: boolean): Promise<boolean> {
    this.#wakeup = new Cancellation();
    if (!isEager && !this.isRunning() && this.#hints.size === 0) return false;
    await relay.catchUp();
    const expiredAt = this.#clock.now() - OUTBOX_POLL.hintTtlMs;
    for (const [rowId, at] of this.#hints) if (at < expiredAt || relay.hasRelayed(rowId)) this.#hints.delete(rowId);
    const rows = await this.#table.read();
    const isDue = isEager || rows.some(({ id, isOverdue }) => isOverdue || this.#hints.has(id));
    this.#misses = isDue || this.#hints.size === 0 ? 0 : this.#misses + 1;
    if (!isDue) return false;
    for (const { id } of await relay.relay(rows)) this.#hints.delete(id);
    return rows.length > 0;
  }

  /** Replaces the table, which ends the tenure, if another replica has given the deployment a new ID. */
  async #maintain(): Promise<void> {
    const { id } = this.#deployment;
    this.#deployment = await refreshDeployment(this.#client, this.#prefix, this.#deployment);
    if (this.#deployment.id !== id) this.#table = this.#createTable(this.#table.name);
  }

  #createTable(name: string): OutboxTable {
    const owner = JSON.stringify([this.scope.namespace, this.name, this.#deployment.id]);
    return new OutboxTable(this.#database, { name, owner });
  }

  get #electionName(): string {
    return `${this.#prefix}relay`;
  }

  protected override async cleanUp(): Promise<void> {
    if (this.shutdown.aborting.isCancelled()) return;
    const check = this.getBacklog().then(({ rows }) => (rows > 0 ? this.#warnIfAbandoned() : undefined));
    await this.shutdown.aborting.race(check).catch(() => {}); // Only the warning depends on it.
  }

  /** Sends its first statement synchronously, so that it belongs to the transaction that the caller has open. */
  async #add(transaction: OutboxTransaction, queue: unknown, jobs: readonly JobInput[]): Promise<{ id: string }[]> {
    if (this.scope.isClosed) throw closedError("client");
    const runner = createTransactionRunner(transaction);
    const { context, ...packed } = packRows(queue, jobs);
    const newRows = this.#toRows(jobs, packed, context);
    if (jobs.length === 0) return [];
    // The queue's settings are saved separately. In the row, they could undo a later change, such as a higher maxBacklog.
    if (context.unsavedSettings !== undefined) this.#inBackground((queue as JobQueue).configure({}));
    await insertRows(runner, this.#table, newRows);
    // The relay continues for as long as it finds rows, so the first stands for all.
    this.#hints.set(newRows.rows[0]!.id, this.#clock.now());
    if (this.#hints.size > OUTBOX_HINTS_MAX) this.#hints.delete(this.#hints.keys().next().value!);
    this.#wake();
    // Requests that are still being served may add jobs, which is fine as long as some replica relays.
    if (this.shutdown.stopping.isCancelled()) this.#inBackground(this.#warnIfAbandoned());
    return packed.jobs.map(({ id }) => ({ id }));
  }

  #toRows(inputs: readonly JobInput[], { jobs, validation }: PackedJobs, context: QueueContext): NewRows {
    const { internalCalls, namespace, host } = context.scope;
    if (internalCalls !== this.scope.internalCalls || !namespace.startsWith(this.scope.namespace))
      throw invalidArgument("queue", "must belong to the outbox's client, or to one of its namespaces");
    const maxBytes = host.maxRequestBytes - OUTBOX_TXN_OVERHEAD_BYTES;
    const queue = namespace + context.prefix;
    const rows = jobs.map(({ command }, at) => {
      if (command.length > maxBytes) throw invalidArgument("data", `a job may take ${maxBytes} bytes, got ${command.length}`);
      return { id: randomUuid(), lane: shortened(JSON.stringify([queue, inputs[at]!.options?.group])), job: command };
    });
    return { queue, rows, validation };
  }

  #wake(): void {
    this.#wakeup.cancel(() => closedError("wait"));
  }

  async #waitForCommit(): Promise<void> {
    if (this.#misses > OUTBOX_MISSES.max) await this.shutdown.stopping.sleep(this.#clock, OUTBOX_MISSES.pauseMs);
    const ageMs = this.#clock.now() - ([...this.#hints.values()].at(-1) ?? Number.NEGATIVE_INFINITY);
    const { immediateMs, ageShare, maxMs } = OUTBOX_POLL;
    if (ageMs > immediateMs) await this.#wakeup.sleep(this.#clock, Math.min(maxMs, Math.floor(ageMs * ageShare)));
  }

  /** Runs on every replica, so that it also notices a relay that is stuck, or that reads another database. */
  async #monitor(): Promise<void> {
    const { stopping } = this.shutdown;
    let values: UsageSample["values"] = {};
    const sources = usageSourcesOf(this.scope.host);
    const sample = (): UsageSample => ({ kind: "outbox", name: this.name, values });
    sources.add(sample);
    const sweep = { at: 0, intervalMs: 0 };
    let previousLagMs = Number.POSITIVE_INFINITY;
    while (!stopping.isCancelled()) {
      const isFull = this.#clock.now() >= sweep.at;
      if (isFull) {
        sweep.intervalMs = nextBackoff(sweep.intervalMs, OUTBOX_SAMPLE_MS, OUTBOX_SWEEP_MS_MAX);
        sweep.at = this.#clock.now() + sweep.intervalMs;
      }
      try {
        const { rows, heldRows, lagMs } = await this.#table.count({ isFull });
        values = { rows, heldRows, lagSeconds: lagMs / 1_000 };
        const advice = heldRows > 0 ? "see the relay's errors" : "check the cluster, and that this name serves one database";
        // Rows may have waited while no replica ran, which is no problem if the relay is catching up.
        const isStuck = heldRows > 0 || lagMs > previousLagMs;
        previousLagMs = lagMs;
        if (isStuck && lagMs > OUTBOX_LAG_WARNING_MS) this.warn(`has rows that have waited for over a minute: ${advice}`, {});
        if (isFull) await this.#reportStrayRows();
      } catch (error) {
        values = {};
        /**
         * @message cannot read its table
         * @message cannot look for rows that nobody relays
         * A monitoring query failed, so a backlog could go unnoticed. Check the connection and the role's privileges.
         */
        if (!stopping.isCancelled()) this.warn(`cannot read its table: ${messageOf(error)}`, {});
      }
      await stopping.sleep(this.#clock, OUTBOX_SAMPLE_MS);
    }
    sources.delete(sample);
  }

  async #reportStrayRows(): Promise<void> {
    await this.#strayRows.report(this.#table).catch((error: unknown) => {
      if (!this.shutdown.stopping.isCancelled()) this.warn(`cannot look for rows that nobody relays: ${messageOf(error)}`, {});
    });
  }

  async #warnIfAbandoned(): Promise<void> {
    /**
     * @message is closed and has no relay
     * The last process with this outbox has closed it. The remaining jobs wait until you start one again.
     */
    if ((await this.#client.election(this.#electionName).leader()) === undefined)
      this.warn("is closed and has no relay, so its rows wait until a replica opens it", {});
  }

  /** Nothing is lost if one of these calls fails in an outage. */
  #inBackground(call: Promise<void>): void {
    call.catch((error: unknown) => {
      if (!isOutage(error) && !this.scope.isClosed) this.report(error);
    });
  }
}

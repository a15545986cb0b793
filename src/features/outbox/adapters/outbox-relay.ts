/**
 * Moves an outbox's rows into their queues. Only the replica that has the *turn* can write, and it takes the turn with its first
 * batch.
 *
 *   1. If another replica has had the turn, read its receipts.
 *   2. Read a batch. A row that commits late is read like any other.
 *   3. In one transaction, which fails if anyone else has written since step 1, add the jobs and a receipt with their rows' IDs.
 *   4. Delete the rows.
 *
 * A receipt is replaced only after its rows are gone, so a row of step 2 that has a job is in one of the receipts of step 1.
 */
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import type { JobOp, Op } from "../../../client/transaction.ts";
import { toRecordPrefix } from "../../../client/scope/record-names.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { randomId } from "../../../host/random.ts";
import { decodeId } from "../../queues/client/job-codec.ts";
import { QUEUE_COMMAND_SET } from "../../queues/commands/queue-codecs.generated.ts";
import type { OutboxRow, OutboxTable, QueueLanes } from "./outbox-table.ts";
import { QUEUES_PREFIX } from "../../queues/client/queue-context.ts";
import { BULLMQ_OPENING } from "../../queues/client/bullmq-opening.ts";
import { QueueCalls } from "../../queues/client/queue-calls.ts";
import { equalBytes } from "../../../core/bytes.ts";
import type { AddCommand } from "../../queues/commands/job-commands.ts";

/**
 * The number of receipts, of which a new one replaces the oldest. It exceeds what one batch can write. The others recognize the
 * rows that return when a database failover forgets their deletion.
 */
const OUTBOX_RECEIPTS = 256;
/**
 * Each rejection is a write to the log, so a pass over the held rows leaves a queue after this many. The next continues there.
 */
const OUTBOX_PASS_REJECTIONS_MAX = 100;
/** The codes with which the engine rejects the rows, rather than the relay. */
const ROW_REJECTIONS: ReadonlySet<string> = new Set(["OVERLOADED", "NO_SPACE", "PERMISSION_DENIED", "INVALID_ARGUMENT"]);
const QUEUE_PREFIX = new RegExp(`${QUEUES_PREFIX}[^/]+/$`);

/** Discard it after any error but LOST, which alone leaves no outcome unknown. */
export class OutboxRelay {
  readonly #outbox: Supervisor;
  readonly #table: OutboxTable;
  readonly #turnKey: string;
  readonly #receiptPrefix: string;
  /** The IDs in each receipt, by key, oldest first. */
  readonly #receipts = new Map<string, readonly string[]>();
  /** The IDs in all receipts. */
  readonly #relayed = new Set<string>();
  /** The keys of the receipts whose rows may still exist. */
  readonly #uncleared = new Set<string>();
  /** The keys that the current batch may replace. */
  #spareKeys: string[] = [];
  /** The lanes in which rows of the current batch are to be held, by ID. */
  readonly #holds = new Map<string, string>();
  /**
   * The current pass over the held rows. By queue, it has the number of lanes that stay held, and the lane after which this pass
   * has started or has given up.
   */
  #pass = { afterLane: "", rejections: new Map<string, number>(), starts: {} as QueueLanes, skipped: {} as QueueLanes };
  /** The value of the turn's key, while this relay has the turn. */
  #token: string | undefined;
  /** The revisions up to which the receipts have been read, and of the last transaction. */
  #readRevision: number | undefined;
  #txnRevision = 0;

  constructor(outbox: Supervisor, table: OutboxTable, prefix: string) {
    this.#outbox = outbox;
    this.#table = table;
    this.#turnKey = `${prefix}turn`;
    this.#receiptPrefix = `${prefix}receipts/`;
    for (let slot = 0; slot < OUTBOX_RECEIPTS; slot++) this.#receipts.set(this.#receiptPrefix + slot, []);
  }

  hasRelayed(rowId: string): boolean {
    return this.#relayed.has(rowId);
  }

  /** Must precede the read of a batch. Resolves with whether another relay has written. A stale read can only cause LOST. */
  async catchUp(): Promise<boolean> {
    const { client, host } = this.#outbox.scope;
    const consistency = host.cheapestConsistency;
    const turn = await client.get(this.#turnKey, { consistency, minRevision: this.#txnRevision });
    if (turn !== undefined && turn.text() === this.#token) return false;
    this.#token = undefined;
    const revision = turn?.modRevision ?? 0;
    if (revision === this.#readRevision) return false;
    const options = { consistency, minRevision: revision, minModRevision: (this.#readRevision ?? 0) + 1 };
    const { kvs } = await client.range({ prefix: this.#receiptPrefix }, options);
    for (const kv of kvs.toSorted((a, b) => a.modRevision - b.modRevision)) this.#remember(kv.key, kv.text().split(","));
    this.#readRevision = revision;
    return true;
  }

  /** Adds or holds each of the rows. Resolves with those that are held now. Rejects with LOST if another relay was faster. */
  async relay(rows: readonly OutboxRow[]): Promise<readonly OutboxRow[]> {
    this.#holds.clear();
    const unsent = rows.filter(({ id }) => !this.#relayed.has(id));
    for (const { id, lane, heldIn, isLaneHeld } of unsent) if (isLaneHeld && heldIn === "") this.#holds.set(id, lane);
    this.#spareKeys = [...this.#receipts.keys()].slice(0, unsent.length);
    const mustClear = this.#spareKeys.some((key) => this.#uncleared.has(key));
    if (mustClear) await this.#deleteRelayed([...this.#relayed]).then(() => this.#uncleared.clear());
    await this.#add(unsent.filter(({ id }) => !this.#holds.has(id)));
    const done = rows.map(({ id }) => id).filter((id) => !this.#holds.has(id));
    if (done.length > 0 && (await this.#deleteRelayed(done)) < unsent.length - this.#holds.size) {
      // A replica that has taken the turn may have deleted them, too.
      await this.#commit([]);
      /**
       * @message shares its rows with another cluster, so jobs run twice
       * Two separate clusters relay the same rows. Join them into one, or give each outbox its own name.
       */
      this.#outbox.warn("shares its rows with another cluster, so jobs run twice; join them, or give each its own name", {});
    }
    const held = rows.filter(({ id }) => this.#holds.has(id));
    if (held.some(({ id, heldIn }) => this.#holds.get(id) !== heldIn)) await this.#table.hold(this.#holds);
    return held;
  }

  /** Relays the next batch of held rows. Resolves with false at the end of a pass. Rejects like relay(). */
  async retryHeld(): Promise<boolean> {
    const pass = this.#pass;
    const rows = await this.#table.readHeld(pass.afterLane, pass.starts, pass.skipped);
    for (const { queue, heldIn } of await this.relay(rows)) {
      if (heldIn !== pass.afterLane) pass.rejections.set(queue, (pass.rejections.get(queue) ?? 0) + 1);
      if (pass.rejections.get(queue)! >= OUTBOX_PASS_REJECTIONS_MAX) pass.skipped[queue] = heldIn;
      pass.afterLane = heldIn;
    }
    if (rows.length === 0) this.#pass = { afterLane: "", rejections: new Map(), starts: pass.skipped, skipped: {} };
    return rows.length > 0;
  }

  /**
   * Splits rejected rows by lane, and then into halves, to find those that are to blame. Resolves with false if their lane is
   * held.
   */
  async #add(rows: readonly OutboxRow[]): Promise<boolean> {
    const error = rows.length === 0 ? undefined : await this.#send(rows);
    if (error === undefined) return true;
    const lanes = new Set(rows.map(laneOf));
    if (lanes.size > 1) {
      // Concurrent transactions cannot all take the turn, and none may outlive its batch.
      if (this.#token === undefined) await this.#commit([]);
      const outcomes = [...lanes].map((lane) => this.#add(rows.filter((row) => laneOf(row) === lane)));
      await Promise.allSettled(outcomes);
      return !(await Promise.all(outcomes)).includes(false);
    }
    if (rows.length === 1) return this.#onRejected(rows[0]!, error);
    const head = rows.slice(0, rows.length >> 1);
    const tail = rows.slice(rows.length >> 1);
    if (await this.#add(head)) return await this.#add(tail);
    for (const row of tail) this.#holds.set(row.id, laneOf(row));
    return false;
  }

  /** An invalid row may never be added. Like a job that has failed, it lets its group continue, so it gets a lane of its own. */
  #onRejected(row: OutboxRow, cause: EngineError): boolean {
    const isInvalid = cause.code === "INVALID_ARGUMENT";
    const lane = isInvalid ? row.id : laneOf(row);
    this.#holds.set(row.id, lane);
    if (lane === row.heldIn) return false;
    const message = `row ${row.id} of ${this.#table.name} is held, and retried until it is added or deleted: ${cause.message}`;
    const command = QUEUE_COMMAND_SET.read(row.job);
    const subject = command?.kind === "add" ? { jobId: decodeId(command.id) } : {};
    this.#outbox.report(new EngineError(cause.code, message, cause.details, { cause }), subject);
    return isInvalid;
  }

  /** Resolves with the error if the rows were rejected. */
  async #send(rows: readonly OutboxRow[]): Promise<EngineError | undefined> {
    const key = this.#spareKeys.shift()!;
    const ids = rows.map(({ id }) => id);
    try {
      const ops = rows.map((row) => toJobOp(row, this.#outbox.scope.namespace));
      const calls = new QueueCalls(this.#outbox.scope.internalCalls, toRecordPrefix(rows[0]!.queue));
      const added = this.#commit([{ put: key, value: ids.join(",") }, ...ops]);
      calls.claimIfIdle();
      await added;
    } catch (error) {
      if (!EngineError.is(error) || error.mayHaveApplied) throw error;
      if (!ROW_REJECTIONS.has(error.code)) throw error;
      this.#spareKeys.unshift(key);
      return error;
    }
    this.#remember(key, ids);
    return undefined;
  }

  /** Takes the turn unless anyone has written since catchUp(), or keeps it. Rejects with LOST. */
  async #commit(ops: readonly Op[]): Promise<void> {
    const { client, host } = this.#outbox.scope;
    const key = this.#turnKey;
    const token = this.#token ?? randomId(host.random);
    const compare = [token === this.#token ? { key, value: token } : { key, modRevision: this.#readRevision ?? 0 }];
    const { succeeded, revision } = await client.txn({ compare, success: [{ put: key, value: token }, ...ops] });
    this.#txnRevision = revision;
    if (!succeeded) throw new EngineError("LOST", "another replica is relaying", { resource: "key", name: key });
    this.#token = token;
  }

  /** Takes the turn first, so that a relay that misses its rows can tell a successor from another cluster. */
  async #deleteRelayed(ids: readonly string[]): Promise<number> {
    if (this.#token === undefined) await this.#commit([]);
    return await this.#table.delete(ids);
  }

  #remember(key: string, ids: readonly string[]): void {
    for (const id of this.#receipts.get(key) ?? []) this.#relayed.delete(id);
    for (const id of ids) this.#relayed.add(id);
    this.#receipts.delete(key);
    this.#receipts.set(key, ids);
    this.#uncleared.add(key);
  }
}

/** Returns whether the add has an ID, and neither names another job nor chooses its queue's settings. */
function isPlainAdd({ id, parent, settings, initialSettings }: AddCommand): boolean {
  if (id.length === 0 || parent !== undefined || settings !== undefined) return false;
  return initialSettings === undefined || equalBytes(initialSettings, BULLMQ_OPENING.initialSettings!);
}

/** Whoever can write to the table may add jobs in the outbox's namespace, and nothing else. Throws INVALID_ARGUMENT. */
export function toJobOp({ id, queue, job }: Pick<OutboxRow, "id" | "queue" | "job">, namespace: string): JobOp {
  const command = QUEUE_COMMAND_SET.read(job);
  const isInScope = queue.startsWith(namespace) && QUEUE_PREFIX.test(queue);
  if (command?.kind !== "add" || !isPlainAdd(command) || !isInScope)
    throw invalidArgument("job", "was not written by add() of this outbox");
  return { id, job: { key: toRecordPrefix(queue), command: job } };
}

function laneOf({ heldIn, lane }: OutboxRow): string {
  return heldIn || lane;
}

/**
 * Moves an outbox's rows into their queues, for one term of leadership (docs/decisions/167-relay-an-outbox-with-receipts.md).
 *
 *   1. Read a batch. There is no cursor, so a row that commits late is read like any other.
 *   2. In one fenced transaction, add the jobs and write a receipt with the IDs of their rows.
 *   3. Delete the rows.
 *
 * An error that leaves an outcome unknown ends the term, which fences step 2. The next relay starts by repeating step 3 for all
 * receipts. A receipt is thus replaced only after its rows are gone.
 */
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import type { JobOp } from "../../../client/transaction.ts";
import { toRecordPrefix } from "../../../client/scope/record-names.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import type { LockContext } from "../../locks/api.ts";
import { decodeId } from "../client/job-records.ts";
import { QUEUE_FAMILY } from "../commands/queue-codecs.generated.ts";
import type { OutboxRow, OutboxTable } from "./outbox-table.ts";
import { QUEUES_PREFIX } from "../client/queue-options.ts";
import { QueueCalls } from "../client/queue-calls.ts";

/**
 * The number of receipts, of which a new one replaces the oldest. It exceeds what one batch can write. The others recognize the
 * rows that return when a database failover forgets their deletion.
 */
const OUTBOX_RECEIPTS = 256;
/** The codes with which the engine rejects the rows, rather than the relay. */
const ROW_REJECTIONS: ReadonlySet<string> = new Set(["OVERLOADED", "NO_SPACE", "PERMISSION_DENIED", "INVALID_ARGUMENT"]);
const QUEUE_PREFIX = new RegExp(`${QUEUES_PREFIX}[^/]+/$`);

export class OutboxRelay {
  readonly #outbox: Supervisor;
  readonly #table: OutboxTable;
  readonly #leadership: LockContext;
  /** Oldest first. */
  #receipts: { readonly key: string; readonly ids: readonly string[] }[] = [];
  /** The IDs in all receipts. */
  #relayed = new Set<string>();
  /** The lanes in which rows of the current batch are to be held, by ID. */
  readonly #holds = new Map<string, string>();

  constructor(outbox: Supervisor, table: OutboxTable, leadership: LockContext) {
    this.#outbox = outbox;
    this.#table = table;
    this.#leadership = leadership;
  }

  /** Must be called first. */
  async recover(prefix: string): Promise<void> {
    // During an outage of the database, terms end here, before they have read a megabyte.
    await this.#table.delete([]);
    const keys = Array.from({ length: OUTBOX_RECEIPTS }, (_, slot) => `${prefix}receipts/${slot}`);
    const stored = await this.#outbox.scope.client.getMany(keys, { consistency: "linearizable" });
    this.#receipts = keys
      .map((key, slot) => ({ key, ids: stored[slot]?.text().split(",") ?? [], revision: stored[slot]?.modRevision ?? 0 }))
      .toSorted((a, b) => a.revision - b.revision);
    this.#relayed = new Set(this.#receipts.flatMap(({ ids }) => ids));
    await this.#table.delete([...this.#relayed]);
  }

  /** Adds or holds each of the rows. Resolves with those that are held now. */
  async relay(rows: readonly OutboxRow[]): Promise<readonly OutboxRow[]> {
    this.#holds.clear();
    const unsent = rows.filter(({ id }) => !this.#relayed.has(id));
    for (const { id, lane, heldIn, isLaneHeld } of unsent) if (isLaneHeld && heldIn === "") this.#holds.set(id, lane);
    await this.#add(unsent.filter(({ id }) => !this.#holds.has(id)));
    const done = rows.map(({ id }) => id).filter((id) => !this.#holds.has(id));
    if (done.length > 0 && (await this.#table.delete(done)) < done.length) {
      // A successor may have deleted them, too.
      await this.#leadership.txn({});
      this.#outbox.warn("shares its rows with another cluster, so jobs run twice; join them, or give each its own name", {});
    }
    const held = rows.filter(({ id }) => this.#holds.has(id));
    if (held.some(({ id, heldIn }) => this.#holds.get(id) !== heldIn)) await this.#table.hold(this.#holds);
    return held;
  }

  /** Splits rejected rows by lane, and then into halves, to find those that are to blame. Resolves with false if their lane is held. */
  async #add(rows: readonly OutboxRow[]): Promise<boolean> {
    const error = rows.length === 0 ? undefined : await this.#send(rows);
    if (error === undefined) return true;
    const lanes = new Set(rows.map(laneOf));
    if (lanes.size > 1) {
      const outcomes = await Promise.all([...lanes].map((lane) => this.#add(rows.filter((row) => laneOf(row) === lane))));
      return !outcomes.includes(false);
    }
    if (rows.length === 1) return this.#onRejected(rows[0]!, error);
    const [head, tail] = [rows.slice(0, rows.length >> 1), rows.slice(rows.length >> 1)];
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
    const message = `row ${row.id} of d_engine_outbox is held, and retried until it is added or deleted: ${cause.message}`;
    const command = QUEUE_FAMILY.read(row.job);
    const subject = command?.kind === "add" ? { jobId: decodeId(command.id) } : {};
    this.#outbox.report(new EngineError(cause.code, message, cause.details, { cause }), subject);
    return isInvalid;
  }

  /** Resolves with the error if the rows were rejected. */
  async #send(rows: readonly OutboxRow[]): Promise<EngineError | undefined> {
    const [oldest, ids] = [this.#receipts.shift()!, rows.map(({ id }) => id)];
    try {
      const adds = rows.map((row) => this.#toOp(row));
      const added = this.#leadership.txn({ success: [{ put: oldest.key, value: ids.join(",") }, ...adds] });
      new QueueCalls(this.#outbox.scope.internalCalls, toRecordPrefix(rows[0]!.queue)).claimIfIdle();
      await added;
    } catch (error) {
      if (!EngineError.is(error) || error.mayHaveApplied || !ROW_REJECTIONS.has(error.code)) throw error;
      this.#receipts.unshift(oldest);
      return error;
    }
    for (const id of oldest.ids) this.#relayed.delete(id);
    for (const id of ids) this.#relayed.add(id);
    this.#receipts.push({ key: oldest.key, ids });
    return undefined;
  }

  /** Whoever can write to the table may add jobs in the outbox's namespace, and nothing else. */
  #toOp({ id, queue, job }: OutboxRow): JobOp {
    const command = QUEUE_FAMILY.read(job);
    const isInScope = queue.startsWith(this.#outbox.scope.namespace) && QUEUE_PREFIX.test(queue);
    if (command?.kind !== "add" || command.settings !== undefined || !isInScope)
      throw invalidArgument("job", "was not written by add() of this outbox");
    return { id, job: { key: toRecordPrefix(queue), command: job } };
  }
}

function laneOf({ heldIn, lane }: OutboxRow): string {
  return heldIn || lane;
}

/**
 * The statements of an outbox. A row's `lane` stands for its queue and group, within which rows keep their order. `held_in` is
 * empty unless the row is held back, which moves it out of the index range that the relay polls.
 */
import { describeValue } from "../../../../client/validation.ts";
import { invalidArgument } from "../../../../errors.ts";
import { isPostgresConnection } from "../../../../postgres/connection.ts";
import type { Database } from "../../../../postgres/database.ts";
import { runStatement, type SqlRow, type SqlValue } from "../../../../postgres/drivers.ts";
import { Table, type TableDefinition } from "../../../../postgres/table.ts";
import type { OutboxBacklog, OutboxTransaction } from "./outbox-api.ts";

/** Limits on a batch, which fits into one transaction of the engine by default. It ends with the first row beyond the size. */
const OUTBOX_BATCH = { maxRows: 100, maxBytes: 262_144 };
/** A row of this age is relayed by any replica that reads it. */
const OUTBOX_OVERDUE_MS = 100;
/** Counting reads every row, and a timeout would also drop the relay's connection. */
const OUTBOX_COUNT_TIMEOUT_MS = 60_000;

const TABLE: TableDefinition = {
  name: "d_engine_outbox",
  columns:
    "id uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(), outbox text NOT NULL, " +
    "position bigint GENERATED ALWAYS AS IDENTITY, queue text NOT NULL, lane text NOT NULL CHECK (lane <> ''), " +
    "held_in text NOT NULL DEFAULT '', job bytea NOT NULL, added_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(), " +
    "UNIQUE (outbox, held_in, position)",
  privileges: "SELECT, INSERT, UPDATE, DELETE",
};

const INSERT = `INSERT INTO d_engine_outbox (outbox, queue, lane, job) SELECT $1::text, $2::text, $3::text, $4::bytea
  WHERE pg_current_xact_id()::text = $5::text RETURNING id::text`;

/** With ORDER BY, the planner probes a lane through the index even if its statistics are stale. */
const select = (range: string): string => `SELECT id::text, queue, lane, held_in, encode(job, 'base64'),
    (SELECT position FROM d_engine_outbox WHERE outbox = $1 AND held_in = page.lane ORDER BY position LIMIT 1)::text AS blocker,
    (added_at < now() - interval '${OUTBOX_OVERDUE_MS} ms')::text AS overdue
  FROM (SELECT *, sum(length(job)) OVER (ORDER BY held_in, position ROWS UNBOUNDED PRECEDING) - length(job) AS bytes
    FROM d_engine_outbox WHERE outbox = $1 AND ${range} ORDER BY held_in, position LIMIT ${OUTBOX_BATCH.maxRows}) page
  WHERE bytes < ${OUTBOX_BATCH.maxBytes} ORDER BY held_in, position`;

const HOLD = `UPDATE d_engine_outbox SET held_in = held.value FROM json_each_text($1::text::json) held WHERE id = held.key::uuid`;

/**
 * A receipt may be replaced once this returns, so it must be durable whatever the application's default is. A cast from text to
 * uuid[] is not immutable, so a scan would repeat it for every row.
 */
const DELETE = `WITH deleted AS (DELETE FROM d_engine_outbox WHERE id = ANY (string_to_array($1::text, ',')::uuid[]) RETURNING 1)
  SELECT count(*)::text, set_config('synchronous_commit', 'on', true) FROM deleted`;

const COUNT = `SELECT count(*)::text, count(nullif(held_in, ''))::text,
  (1000 * extract(epoch FROM clock_timestamp() - min(added_at)))::text FROM d_engine_outbox WHERE outbox = $1`;

export interface OutboxRow {
  /** Random, because a restored database issues the same positions again. */
  readonly id: string;
  /** The queue's prefix in the whole store. */
  readonly queue: string;
  readonly lane: string;
  readonly heldIn: string;
  /** The queue's command. */
  readonly job: Uint8Array;
  readonly isLaneHeld: boolean;
  readonly isOverdue: boolean;
}

type SelectedRow = readonly [string, string, string, string, string, string | null, string];
export type QueueLanes = Record<string, string>;
export type NewOutboxRow = Pick<OutboxRow, "queue" | "lane" | "job">;

export class OutboxTable {
  readonly database: Database;
  /** The name of the outbox, with its namespace. */
  readonly #outbox: string;
  readonly #table: Table;

  constructor(database: Database, outbox: string, schema: string | undefined) {
    this.database = database;
    this.#table = new Table(database, TABLE, schema);
    this.#outbox = outbox;
  }

  /**
   * Resolves with the row's ID. The insert takes effect only in the transaction that was open at this call. That catches a pool,
   * a missing BEGIN, and a ROLLBACK that overtakes the insert, which would then commit by itself.
   */
  async insert(transaction: OutboxTransaction, row: Promise<NewOutboxRow>): Promise<string> {
    row.catch(() => {}); // It is thrown below, once the connection is idle again.
    const xid = await selectValue(transaction, "SELECT pg_current_xact_id()::text");
    const { queue, lane, job } = await row;
    const id = await selectValue(transaction, this.#qualify(INSERT), [this.#outbox, queue, lane, job, xid!]);
    if (id !== undefined) return id;
    const advice = "pass the client that ran BEGIN, not its pool, and await add() before the transaction ends";
    throw invalidArgument("transaction", `is not an open transaction, so no job was added; ${advice}`);
  }

  /** Returns the oldest rows that are not held, or with `heldAfter`, the next held ones. `starts` and `skipped` are by queue. */
  async read(heldAfter?: string, starts: QueueLanes = {}, skipped: QueueLanes = {}): Promise<OutboxRow[]> {
    const held = "held_in > $2 AND held_in > coalesce($3::text::jsonb ->> queue, '') AND NOT $4::text::jsonb ? queue";
    const values = heldAfter === undefined ? [""] : [heldAfter, JSON.stringify(starts), JSON.stringify(skipped)];
    const rows = await this.#query(select(heldAfter === undefined ? "held_in = $2" : held), [this.#outbox, ...values]);
    return (rows as readonly SelectedRow[]).map(([id, queue, lane, heldIn, job, blocker, overdue]) => {
      return {
        id,
        queue,
        lane,
        heldIn,
        job: Buffer.from(job, "base64"),
        isLaneHeld: blocker !== null,
        isOverdue: overdue === "true",
      };
    });
  }

  /** Takes the lane for each row's ID. */
  async hold(lanes: ReadonlyMap<string, string>): Promise<void> {
    await this.#query(HOLD, [JSON.stringify(Object.fromEntries(lanes))]);
  }

  /** Resolves with the number of rows that still existed. */
  async delete(ids: readonly string[]): Promise<number> {
    return Number((await this.#query(DELETE, [ids.join(",")]))[0]![0]);
  }

  async count(): Promise<OutboxBacklog> {
    const [rows, heldRows, lagMs] = (await this.#query(COUNT, [this.#outbox], OUTBOX_COUNT_TIMEOUT_MS))[0]!.map(Number);
    return { rows: rows!, heldRows: heldRows!, lagMs: Math.max(0, lagMs!) };
  }

  #query(text: string, values: readonly SqlValue[], timeoutMs?: number): Promise<readonly SqlRow[]> {
    return this.#table.withTable(() => this.database.query(this.#qualify(text), values, { timeoutMs }));
  }

  #qualify(text: string): string {
    return text.replaceAll(TABLE.name, this.#table.name);
  }
}

/** The parts of Prisma's, Kysely's, Knex's and Drizzle's transactions that lead to their connections. */
interface OrmTransaction {
  $queryRawUnsafe?(text: string, ...values: SqlValue[]): Promise<readonly object[]>;
  executeQuery?(query: object): Promise<{ readonly rows: readonly object[] }>;
  raw?(text: string, values: readonly SqlValue[]): PromiseLike<{ readonly rows: readonly object[] }>;
  readonly _?: { readonly session?: { readonly client?: unknown } };
}

/** Returns the first column of the first row, if any. */
async function selectValue(transaction: unknown, sql: string, parameters: readonly SqlValue[] = []): Promise<string | undefined> {
  const orm = Object(transaction) as OrmTransaction;
  const connection = orm._?.session?.client ?? transaction;
  let rows: readonly object[];
  if (typeof orm.$queryRawUnsafe === "function") rows = await orm.$queryRawUnsafe(sql, ...parameters);
  else if (typeof orm.executeQuery === "function")
    ({ rows } = await orm.executeQuery({ sql, parameters, query: { kind: "RawNode", sqlFragments: [sql], parameters: [] } }));
  else if (isPostgresConnection(connection)) rows = await runStatement(connection, sql, parameters);
  // Knex's placeholders have no numbers, so a statement must use each parameter once, in order.
  else if (typeof orm.raw === "function") ({ rows } = await orm.raw(sql.replaceAll(/\$\d/g, "?"), parameters));
  else {
    const reason = `must be a transaction of pg, postgres.js, Drizzle, Knex, Kysely or Prisma, got ${describeValue(transaction)}`;
    throw invalidArgument("transaction", reason);
  }
  return Object.values(rows[0] ?? {})[0] as string | undefined;
}

/**
 * The statements of a relay. A row's `lane` stands for its queue and group, within which rows keep their order. `held_in` is
 * empty unless the row is held back, which moves it out of the index range that the relay polls.
 */
import type { SqlRow } from "../../../postgres/drivers.ts";
import type { Queryable } from "../../../postgres/sql-table.ts";
import type { OutboxBacklog } from "./outbox-api.ts";
import {
  CURRENT_XMAX,
  CURSOR_COLUMNS,
  findLowestXid,
  isSameHistory,
  selectBounds,
  toCursor,
  type OutboxCursor,
} from "./outbox-cursor.ts";

/** Limits on a batch, which fits into one transaction of the engine by default. It ends with the first row beyond the size. */
const OUTBOX_BATCH = { maxRows: 100, maxBytes: 262_144 };
/** selectRecent() gives up at this many rows. */
const OUTBOX_RECENT_ROWS = 4;
/** A row of this age is relayed by any replica that reads it. */
const OUTBOX_OVERDUE_MS = 100;
/** For a statement that may read every row, including the dead ones. A timeout would also drop the connection. */
export const OUTBOX_FULL_SCAN = { timeoutMs: 60_000 };

const ROW_COLUMNS = `id::text, queue, lane, held_in, pg_catalog.encode(job, 'base64'),
  (added_at < pg_catalog.now() - interval '${OUTBOX_OVERDUE_MS} ms')::text AS overdue`;

/**
 * The poll of a nearly idle outbox, whose latency depends on planning it. That takes half as long as for selectBatch(). The
 * concatenation and the inner ORDER BY leave the planner only the index on `xid`.
 */
const selectRecent = (table: string): string => `SELECT ${CURSOR_COLUMNS}, position::text AS next, 'false', ${ROW_COLUMNS}, NULL
  FROM (SELECT) one LEFT JOIN (SELECT * FROM ${table}
    WHERE outbox || '' = $1 AND xid >= $2::text::xid8 AND xid < ${CURRENT_XMAX} ORDER BY xid LIMIT ${OUTBOX_RECENT_ROWS}
  ) recent ON true ORDER BY position`;

/** Even an empty batch has a row, for the cursor. With ORDER BY, a lane is probed through the index despite stale statistics. */
const selectBatch = (table: string, bounds: string, range: string): string => `SELECT ${CURSOR_COLUMNS},
    position::text AS next, may_have_held::text, ${ROW_COLUMNS},
    (SELECT position FROM ${table} WHERE may_have_held AND outbox = $1 AND held_in = page.lane ORDER BY position LIMIT 1)::text
      AS blocker
  FROM (${bounds}) bounds LEFT JOIN LATERAL (
    SELECT *, pg_catalog.sum(pg_catalog.length(job)) OVER (ORDER BY held_in, position ROWS UNBOUNDED PRECEDING) AS bytes
    FROM ${table} WHERE outbox = $1 AND ${range} ORDER BY held_in, position LIMIT ${OUTBOX_BATCH.maxRows}
  ) page ON bytes - pg_catalog.length(job) < ${OUTBOX_BATCH.maxBytes} ORDER BY held_in, position`;

/** The planner expects few rows in a range with two ends, and so uses the index. */
const selectBacklog = (table: string, bounds: string): string => `SELECT ${CURSOR_COLUMNS},
    (pg_catalog.min(position) FILTER (WHERE held_in = ''))::text, pg_catalog.bool_or(held_in <> '')::text,
    pg_catalog.count(*)::text, pg_catalog.count(nullif(held_in, ''))::text,
    (1000 * extract(epoch FROM pg_catalog.clock_timestamp() - pg_catalog.min(added_at)))::text
  FROM (${bounds}) bounds, LATERAL (
    SELECT position, held_in, added_at FROM ${table}
      WHERE outbox = $1 AND held_in = '' AND position BETWEEN first AND 9223372036854775807
    UNION ALL SELECT position, held_in, added_at FROM ${table} WHERE may_have_held AND outbox = $1 AND held_in > '' OFFSET 0
  ) backlog`;

/**
 * A receipt may be replaced once this returns, so it must be durable whatever the application's default is. A cast from text to
 * uuid[] is not immutable, so a scan would repeat it for every row.
 */
const deleteRows = (table: string): string => `WITH deleted AS (
    DELETE FROM ${table} WHERE id = ANY (pg_catalog.string_to_array($1::text, ',')::uuid[]) RETURNING 1)
  SELECT pg_catalog.count(*)::text, pg_catalog.set_config('synchronous_commit', 'on', true) FROM deleted`;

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

export type QueueLanes = Record<string, string>;

export interface OutboxTableOptions {
  /** Qualified and quoted. */
  readonly name: string;
  /** The value of the column `outbox`. */
  readonly owner: string;
}

/** The rows of one owner in one table. */
export class OutboxTable {
  readonly name: string;
  readonly owner: string;
  readonly #database: Queryable;
  #cursor: OutboxCursor | undefined;
  /** Scans run one at a time, so that none undoes what another has learned. */
  #lastScan: Promise<unknown> = Promise.resolve();

  constructor(database: Queryable, { name, owner }: OutboxTableOptions) {
    this.name = name;
    this.owner = owner;
    this.#database = database;
  }

  /** Returns the oldest rows that are not held. */
  async read(): Promise<OutboxRow[]> {
    return toRows(await this.#scan((cursor) => this.#readBatch(cursor)));
  }

  /** Returns the next held rows. `starts` and `skipped` are by queue. */
  async readHeld(afterLane: string, starts: QueueLanes, skipped: QueueLanes): Promise<OutboxRow[]> {
    if (this.#cursor?.mayHaveHeld === false) return [];
    const range = "held_in > $2 AND held_in > coalesce($3::text::jsonb ->> queue, '') AND NOT $4::text::jsonb ? queue";
    const text = selectBatch(this.name, selectBounds(this.name, undefined).text, range);
    return toRows(await this.#database.query(text, [this.owner, afterLane, JSON.stringify(starts), JSON.stringify(skipped)]));
  }

  /** Takes the lane for each row's ID. The new `xid` shows the rows to every replica's cursor. */
  async hold(lanes: ReadonlyMap<string, string>): Promise<void> {
    const text = `UPDATE ${this.name} SET held_in = held.value, xid = DEFAULT
      FROM pg_catalog.json_each_text($1::text::json) held WHERE id = held.key::uuid`;
    await this.#database.query(text, [JSON.stringify(Object.fromEntries(lanes))]);
  }

  /** Resolves with the number of rows that still existed. */
  async delete(ids: readonly string[]): Promise<number> {
    return Number((await this.#database.query(deleteRows(this.name), [ids.join(",")]))[0]![0]);
  }

  /** With `isFull`, it also finds the rows that a cursor cannot, such as those that were restored with their old `xid`. */
  async count({ isFull = false }: { readonly isFull?: boolean } = {}): Promise<OutboxBacklog> {
    const [row] = await this.#scan((cursor) => {
      const { text, values } = selectBounds(this.name, cursor);
      return this.#database.query(selectBacklog(this.name, text), [this.owner, ...values], OUTBOX_FULL_SCAN);
    }, isFull);
    const [rows, heldRows, lagMs] = row!.slice(4).map(Number);
    return { rows: rows!, heldRows: heldRows!, lagMs: Math.max(0, lagMs!) };
  }

  async #readBatch(cursor: OutboxCursor | undefined): Promise<readonly SqlRow[]> {
    const lowestXid = cursor && findLowestXid(cursor);
    if (lowestXid !== undefined) {
      const recent = await this.#database.query(selectRecent(this.name), [this.owner, lowestXid]);
      const rows = toRows(recent);
      const bytes = rows.reduce((sum, { job }) => sum + job.length, 0);
      const isComplete = rows.length < OUTBOX_RECENT_ROWS && rows.every(({ heldIn }) => heldIn === "");
      if (isComplete && bytes < OUTBOX_BATCH.maxBytes) return recent;
    }
    const bounds = selectBounds(this.name, cursor);
    const text = selectBatch(this.name, bounds.text, "held_in = '' AND position >= first");
    return await this.#database.query(text, [this.owner, ...bounds.values], cursor === undefined ? OUTBOX_FULL_SCAN : {});
  }

  /** The first row of `select` has the next cursor. */
  #scan(select: (cursor: OutboxCursor | undefined) => Promise<readonly SqlRow[]>, isFull = false): Promise<readonly SqlRow[]> {
    const run = async (cursor: OutboxCursor | undefined): Promise<readonly SqlRow[]> => {
      const rows = await select(cursor);
      const next = toCursor(rows[0]!);
      if (cursor !== undefined && !isSameHistory(cursor, next)) return await run(undefined);
      this.#cursor = next;
      return rows;
    };
    const scan = this.#lastScan.then(() => run(isFull ? undefined : this.#cursor));
    // The server may have crashed.
    this.#lastScan = scan.catch(() => (this.#cursor = undefined));
    return scan;
  }
}

type SelectedRow = readonly [string | null, string, string, string, string, string, string | null];

function toRows(selected: readonly SqlRow[]): OutboxRow[] {
  return selected.flatMap((row) => {
    const [id, queue, lane, heldIn, job, overdue, blocker] = row.slice(4) as readonly unknown[] as SelectedRow;
    if (id === null) return [];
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

/** The statements that run in the application's transaction. Adding requires no privilege but INSERT. */
import type { OutboxRow, OutboxTable } from "./outbox-table.ts";
import { notOpenError, XID, type TransactionRunner } from "./transaction-runner.ts";

/** Limits on one INSERT, which ends with the first row beyond the size. */
const OUTBOX_INSERT = { maxRows: 1_000, maxBytes: 1_048_576 };

type Target = Pick<OutboxTable, "name" | "owner">;

export interface NewRows {
  /** The queue's prefix in the whole store. */
  readonly queue: string;
  readonly rows: readonly Pick<OutboxRow, "id" | "lane" | "job">[];
  /** Set if the queue's schema is asynchronous. */
  readonly validation: Promise<unknown> | undefined;
}

/**
 * Inserts only in the transaction that is open at this call, by first reading its ID. That catches a pool, a missing BEGIN, and a
 * ROLLBACK that overtakes an insert, which would then commit by itself.
 */
export async function insertRows(runner: TransactionRunner, table: Target, { queue, rows, validation }: NewRows): Promise<void> {
  const xid = await runner.readXid();
  if (validation !== undefined) await validation;
  const text = `INSERT INTO ${table.name} (id, outbox, queue, lane, job)
    SELECT id, $1::text, $2::text, lane, pg_catalog.decode(job, 'base64')
    FROM ROWS FROM (pg_catalog.json_to_recordset($3::text::json) AS (id uuid, lane text, job text)) WITH ORDINALITY
    WHERE ${XID}::text = $4::text ORDER BY ordinality RETURNING ''::text AS value`;
  for (const page of toPages(rows)) {
    const encoded = page.map(({ id, lane, job }) => ({ id, lane, job: job.toBase64() }));
    const inserted = await runner.select(text, [table.owner, queue, JSON.stringify(encoded), xid]);
    if (inserted.length === 0) throw notOpenError();
  }
}

/** Deletes the rows that the transaction itself has inserted, and returns them in order. */
export async function takeOwnRows(runner: TransactionRunner, table: Target): Promise<Pick<OutboxRow, "id" | "queue" | "job">[]> {
  // Outside a transaction, each statement has an ID of its own.
  const xid = await runner.readXid();
  if ((await runner.readXid()) !== xid) throw notOpenError();
  const text = `WITH taken AS (DELETE FROM ${table.name} WHERE outbox = $1::text AND xid = ${XID} RETURNING *)
    SELECT pg_catalog.json_build_array(id, queue, pg_catalog.encode(job, 'base64'))::text AS value FROM taken ORDER BY position`;
  return (await runner.select(text, [table.owner])).map((value) => {
    const [id, queue, job] = JSON.parse(value) as [string, string, string];
    return { id, queue, job: Buffer.from(job, "base64") };
  });
}

function toPages(rows: NewRows["rows"]): NewRows["rows"][] {
  const pages: NewRows["rows"][] = [];
  for (let start = 0, end = 0; start < rows.length; start = end) {
    const limit = Math.min(rows.length, start + OUTBOX_INSERT.maxRows);
    for (let bytes = 0; end < limit && bytes < OUTBOX_INSERT.maxBytes; end++) bytes += rows[end]!.job.length;
    pages.push(rows.slice(start, end));
  }
  return pages;
}

/** Finds the rows of an outbox's name that its relay does not poll: those of other deployments and other schemas. */
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import type { Queryable, SqlTable } from "../../../postgres/sql-table.ts";
import { OUTBOX_FULL_SCAN, type OutboxTable } from "./outbox-table.ts";

/** A statement locks each table and its indexes, and a small server has few locks. */
const STRAY_TABLES_PER_STATEMENT = 20;
/** Maximum number of owners that one statement returns. */
const STRAY_OWNERS_MAX = 20;
/** A row of another deployment is reported at this age. */
const STRAY_AGE_SECONDS = 60;

export class StrayRows {
  readonly #outbox: Supervisor;
  readonly #database: Queryable;
  readonly #table: SqlTable;

  constructor(outbox: Supervisor, database: Queryable, table: SqlTable) {
    this.#outbox = outbox;
    this.#database = database;
    this.#table = table;
  }

  /** Warns about the rows that nobody seems to relay. It reads every row of every table. */
  async report(own: OutboxTable): Promise<void> {
    const ownerPrefix = JSON.stringify([this.#outbox.scope.namespace, this.#outbox.name]).slice(0, -1);
    const isOld = `added_at < pg_catalog.now() - interval '${STRAY_AGE_SECONDS} s'`;
    for (const { name, owner } of await this.#find(`pg_catalog.starts_with(outbox, $1::text) AND ${isOld}`, [ownerPrefix])) {
      if (name === own.name && owner === own.owner) continue;
      const remove = `DELETE FROM ${name} WHERE outbox = ${toLiteral(owner)}`;
      const adopt =
        `WITH moved AS (${remove} RETURNING *) INSERT INTO ${own.name} (id, outbox, queue, lane, format, job) ` +
        `SELECT id, ${toLiteral(own.owner)}, queue, lane, format, job FROM moved ORDER BY position`;
      /**
       * @message that another deployment or tableSchema has added and not relayed
       * Nobody runs these jobs. If their deployment is gone for good, adopt or discard them with the SQL in the message.
       */
      const event = `leaves rows in ${name} alone that another deployment or tableSchema has added and not relayed`;
      this.#outbox.warn(`${event}. If that is gone for good, adopt them with: ${adopt}; or discard them with: ${remove};`, {});
    }
  }

  async #find(condition: string, values: readonly string[]): Promise<{ readonly name: string; readonly owner: string }[]> {
    const names = (await this.#table.findAll()).filter(({ isReadable }) => isReadable).map(({ name }) => name);
    const found = [];
    for (let start = 0; start < names.length; start += STRAY_TABLES_PER_STATEMENT) {
      const page = names.slice(start, start + STRAY_TABLES_PER_STATEMENT);
      const selects = page.map((name, at) => `SELECT DISTINCT '${at}'::text, outbox FROM ${name} WHERE ${condition}`);
      const text = `${selects.join(" UNION ALL ")} LIMIT ${STRAY_OWNERS_MAX}`;
      for (const [at, owner] of await this.#database.query(text, values, OUTBOX_FULL_SCAN))
        found.push({ name: page[Number(at)]!, owner: owner! });
    }
    return found;
  }
}

function toLiteral(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

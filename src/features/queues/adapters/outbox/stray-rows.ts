/** Finds the rows of an outbox's name that its relay does not poll: those of 1.0.0-rc.2, other deployments and other schemas. */
import type { Supervisor } from "../../../../client/supervision/supervisor.ts";
import { EngineError } from "../../../../errors.ts";
import type { Queryable, SqlTable } from "../../../../postgres/sql-table.ts";
import { OutboxRelay } from "./outbox-relay.ts";
import { OUTBOX_FULL_SCAN, OutboxTable } from "./outbox-table.ts";

/** A statement locks each table and its indexes, and a small server has few locks. */
const STRAY_TABLES_PER_STATEMENT = 20;
/** Maximum number of owners that one statement returns. */
const STRAY_OWNERS_MAX = 20;
/** A row of another deployment is reported at this age. One of 1.0.0-rc.2 is more likely to be ours, and is reported sooner. */
const STRAY_AGE_SECONDS = { other: 60, rc2: 5 };

export class StrayRows {
  readonly #outbox: Supervisor;
  readonly #database: Queryable;
  readonly #table: SqlTable;
  /** The owner of the rows of 1.0.0-rc.2. Without its last character, it is the start of every later one. */
  readonly #rc2Owner: string;

  constructor(outbox: Supervisor, database: Queryable, table: SqlTable) {
    this.#outbox = outbox;
    this.#database = database;
    this.#table = table;
    this.#rc2Owner = JSON.stringify([outbox.scope.namespace, outbox.name]);
  }

  /**
   * Relays the rows of 1.0.0-rc.2 where they are, with that version's turn and receipts under `prefix`, so it is safe beside its
   * replicas. The tables share those receipts, so they take turns: each deletes its relayed rows long before theirs is replaced.
   */
  async relayInherited(prefix: string): Promise<void> {
    const found = await this.#find("outbox = $1", [this.#rc2Owner]);
    let active = found.map(({ name, owner }) => {
      const table = new OutboxTable(this.#database, { name, owner, hasXid: name === this.#table.name });
      return { table, relay: new OutboxRelay(this.#outbox, table, prefix) };
    });
    try {
      while (active.length > 0 && !this.#outbox.shutdown.stopping.isCancelled()) {
        const unfinished = [];
        for (const each of active) if (await relayOverdue(each.table, each.relay)) unfinished.push(each);
        active = unfinished;
      }
    } catch (error) {
      // Another replica is at work.
      if (!EngineError.is(error, "LOST")) throw error;
    }
  }

  /** Warns about the rows that nobody seems to relay. It reads every row of every table. */
  async report(own: OutboxTable, inheritsRows: boolean): Promise<void> {
    const { other, rc2 } = STRAY_AGE_SECONDS;
    const isOld = `added_at < pg_catalog.now() - interval '1 s' * CASE outbox WHEN $1 THEN ${rc2} ELSE ${other} END`;
    const condition = `pg_catalog.starts_with(outbox, pg_catalog.left($1::text, -1)) AND ${isOld}`;
    for (const { name, owner } of await this.#find(condition, [this.#rc2Owner])) {
      if (owner === this.#rc2Owner ? inheritsRows : name === own.name && owner === own.owner) continue;
      const remove = `DELETE FROM ${name} WHERE outbox = ${toLiteral(owner)}`;
      const adopt =
        `WITH moved AS (${remove} RETURNING *) INSERT INTO ${own.name} (id, outbox, queue, lane, job) ` +
        `SELECT id, ${toLiteral(own.owner)}, queue, lane, job FROM moved ORDER BY position`;
      const event = `leaves rows in ${name} alone that another deployment, version or tableSchema has added and not relayed`;
      this.#outbox.warn(`${event}. If that is gone for good, adopt them with: ${adopt}; or discard them with: ${remove};`, {});
    }
    if (!inheritsRows) return;
    for (const { name, isReadable } of await this.#table.findAll())
      if (!isReadable)
        this.#outbox.warn(`may not read ${name}, which could have rows of 1.0.0-rc.2; grant access, or drop it`, {});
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

/** Resolves with whether there may be more. Recent rows are left to the replica that added them. */
async function relayOverdue(table: OutboxTable, relay: OutboxRelay): Promise<boolean> {
  await relay.catchUp();
  const rows = await table.read();
  if (!rows.some(({ isOverdue }) => isOverdue)) return await relay.retryHeld();
  await relay.relay(rows);
  return true;
}

function toLiteral(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

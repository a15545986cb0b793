/** The outbox's table, which openOutbox() and `check deployment` both prepare. docs/formats.md describes its columns. */
import { EngineError } from "../errors.ts";
import { sqlStateOf, SQL_STATES } from "./database-errors.ts";
import { SqlTable, type Queryable, type TableDefinition } from "./sql-table.ts";

/** The two UNIQUE constraints exist for their indexes. */
const DEFINITION: TableDefinition = {
  name: "d_engine_outbox",
  columns:
    "id uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(), outbox text NOT NULL, " +
    "position bigint GENERATED ALWAYS AS IDENTITY, queue text NOT NULL, lane text NOT NULL CHECK (lane <> ''), " +
    "held_in text NOT NULL DEFAULT '', job bytea NOT NULL, added_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(), " +
    "xid xid8 NOT NULL DEFAULT pg_catalog.pg_current_xact_id(), format smallint NOT NULL DEFAULT 1, " +
    "UNIQUE (outbox, held_in, position), UNIQUE (xid, position)",
  privileges: "SELECT, INSERT, UPDATE, DELETE",
  schemaSetting: "as an option of openOutbox(), which does not inherit discovery's",
};

export function createOutboxTable(database: Queryable, schema: string | undefined): SqlTable {
  return new SqlTable(database, DEFINITION, schema);
}

/** Creates the table if necessary, and tries each privilege. Rejects with PERMISSION_DENIED and the SQL to run. */
export async function prepareOutboxTable(database: Queryable, table: SqlTable): Promise<void> {
  const probe = `WITH inserted AS (INSERT INTO ${table.name} (id, outbox, queue, lane, job)
      SELECT NULL, '', '', '', '' WHERE false),
    updated AS (UPDATE ${table.name} SET held_in = '', xid = DEFAULT WHERE false)
    DELETE FROM ${table.name} WHERE false RETURNING position, format`;
  try {
    await table.withTable(() => database.query(probe));
  } catch (error) {
    if (sqlStateOf(error) !== SQL_STATES.undefinedColumn) throw error;
    const message =
      `${table.name} lacks a column, so an earlier release candidate has probably created it, and there is no migration. ` +
      `Let that candidate relay its rows, and then run: DROP TABLE ${table.name}; or set tableSchema to another schema`;
    const details = { resource: `format of ${table.name}`, found: "none", supported: "1" };
    throw new EngineError("INCOMPATIBLE", message, details, { cause: error });
  }
}

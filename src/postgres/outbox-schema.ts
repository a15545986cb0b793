/** The outbox's table, which openOutbox() and `check deployment` both prepare. docs/formats.md describes its columns. */
import { EngineError, messageOf } from "../errors.ts";
import { sqlStateOf, SQL_STATES } from "./database-errors.ts";
import { SqlTable, type Queryable, type TableDefinition } from "./sql-table.ts";

/** What the table of 1.0.0-rc.2 lacks. The constraint exists for its index. */
const XID_COLUMN = "xid xid8 NOT NULL DEFAULT pg_catalog.pg_current_xact_id()";
const XID_INDEX = "UNIQUE (xid, position)";
/** While ALTER TABLE waits for its lock, the application's inserts wait behind it. */
const OUTBOX_UPGRADE_LOCK_MS = 2_000;

const DEFINITION: TableDefinition = {
  name: "d_engine_outbox",
  columns:
    "id uuid PRIMARY KEY DEFAULT pg_catalog.gen_random_uuid(), outbox text NOT NULL, " +
    "position bigint GENERATED ALWAYS AS IDENTITY, queue text NOT NULL, lane text NOT NULL CHECK (lane <> ''), " +
    "held_in text NOT NULL DEFAULT '', job bytea NOT NULL, added_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(), " +
    `${XID_COLUMN}, UNIQUE (outbox, held_in, position), ${XID_INDEX}`,
  privileges: "SELECT, INSERT, UPDATE, DELETE",
  schemaSetting: "as an option of openOutbox(), which does not inherit discovery's",
};

export function createOutboxTable(database: Queryable, schema: string | undefined): SqlTable {
  return new SqlTable(database, DEFINITION, schema);
}

/** Creates or upgrades the table if necessary, and tries each privilege. Rejects with PERMISSION_DENIED and the SQL to run. */
export async function prepareOutboxTable(database: Queryable, table: SqlTable): Promise<void> {
  const probe = `WITH inserted AS (INSERT INTO ${table.name} (id, outbox, queue, lane, job)
      SELECT NULL, '', '', '', '' WHERE false),
    updated AS (UPDATE ${table.name} SET held_in = '', xid = DEFAULT WHERE false)
    DELETE FROM ${table.name} WHERE false RETURNING position`;
  try {
    await table.withTable(() => database.query(probe));
  } catch (error) {
    if (sqlStateOf(error) !== SQL_STATES.undefinedColumn) throw error;
    await upgrade(database, table);
    await table.withTable(() => database.query(probe));
  }
}

/** `tableSchema` may name the schema in which 1.0.0-rc.2 has created its table. That version can still use it afterward. */
async function upgrade(database: Queryable, { name }: SqlTable): Promise<void> {
  const alter = `ALTER TABLE ${name} ADD ${XID_COLUMN}, ADD ${XID_INDEX};`;
  try {
    await database.query(`DO $$ BEGIN
      SET LOCAL lock_timeout = ${OUTBOX_UPGRADE_LOCK_MS};
      ${alter}
    EXCEPTION WHEN duplicate_column THEN NULL; END $$`);
  } catch (error) {
    if (!EngineError.is(error)) throw error;
    const message = `failed to upgrade ${name} from 1.0.0-rc.2: ${messageOf(error)}. As its owner, run: ${alter}`;
    throw new EngineError(error.code, message, error.details, { cause: error });
  }
}

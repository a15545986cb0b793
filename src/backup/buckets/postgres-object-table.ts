/**
 * The table that holds a deployment's objects, and the lineage of the server that has it. A replica that took another table for
 * it would start a second cluster.
 */
import { invalidArgument, messageOf } from "../../errors.ts";
import { SQL_STATES, sqlStateOf } from "../../postgres/database-errors.ts";
import type { Database, StatementOptions } from "../../postgres/database.ts";
import type { SqlRow, SqlValue } from "../../postgres/drivers.ts";
import { DEFAULT_TABLE_SCHEMA, SqlTable, type TableDefinition } from "../../postgres/sql-table.ts";

const OBJECTS: TableDefinition = {
  name: "d_engine_objects",
  columns:
    'prefix text, name text COLLATE "C", body bytea NOT NULL, ' +
    "stored_at timestamptz NOT NULL DEFAULT pg_catalog.clock_timestamp(), PRIMARY KEY (prefix, name)",
  privileges: "SELECT, INSERT, DELETE",
};

/**
 * Changes when a standby is promoted. The timeline comes from the name of the current WAL file, because pg_control_checkpoint()
 * shows a new one only after a checkpoint. On a standby, it fails like IS_PRIMARY.
 */
const TIMELINE = `(SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.txid_current()::text
  ELSE system_identifier || '/' || pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 8) END
  FROM pg_catalog.pg_control_system())`;
/** For a server that withholds those functions. It differs between any two servers too, but also changes with each restart. */
const START_TIME = "EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time())";
/** The classes of SQLSTATE with which a function is missing, denied or unsupported, except for a lock timeout. */
const WITHHELD_FUNCTION = /^(?:0A|42|55(?!P03)|P0|XX)/;

/** Builds a statement from the qualified name of the table, and an expression for its lineage. */
type StatementText = (table: string, lineage: string) => string;

export interface ObjectTableOptions {
  readonly prefix: string;
  /** The `tableSchema`, if one was chosen. */
  readonly schema: string | undefined;
  /** The option that named the database. */
  readonly argument: string;
}

export class ObjectTable {
  /** Set while the objects are in another schema than they should be. */
  advice: string | undefined;
  /** Set if the server does not reveal its timeline. */
  limitation: string | undefined;
  readonly #database: Database;
  readonly #options: ObjectTableOptions;
  /** Where the table is created, if the deployment has none. */
  readonly #own: SqlTable;
  /** The name of the table, once it is known to exist. */
  #name: string | undefined;
  #locating: Promise<string | undefined> | undefined;

  constructor(database: Database, options: ObjectTableOptions) {
    this.#database = database;
    this.#options = options;
    this.#own = new SqlTable(database, OBJECTS, options.schema, { lane: "discovery" });
  }

  /** Resolves with no rows if there is no table. */
  async query(text: StatementText, values: readonly SqlValue[], options: StatementOptions): Promise<readonly SqlRow[]> {
    return (await this.#runIfPresent(text, values, options)) ?? [];
  }

  /** Creates the table if there is none. */
  async write(text: StatementText, values: readonly SqlValue[], options: StatementOptions): Promise<readonly SqlRow[]> {
    const rows = await this.#runIfPresent(text, values, options);
    return rows ?? (await this.#own.withTable(() => this.#run(this.#own.name, text, values, options)));
  }

  async #runIfPresent(
    text: StatementText,
    values: readonly SqlValue[],
    options: StatementOptions,
  ): Promise<readonly SqlRow[] | undefined> {
    for (let isRepeated = false; ; isRepeated = true) {
      const name = this.#name ?? (await (this.#locating ??= this.#locate().finally(() => (this.#locating = undefined))));
      if (name === undefined) return undefined;
      try {
        return await this.#run(name, text, values, options);
      } catch (error) {
        if (sqlStateOf(error) !== SQL_STATES.undefinedTable || isRepeated)
          throw name === this.#own.name ? await this.#own.explain(error) : error;
        // It has been moved or dropped.
        this.#name = undefined;
      }
    }
  }

  async #run(
    name: string,
    text: StatementText,
    values: readonly SqlValue[],
    options: StatementOptions,
  ): Promise<readonly SqlRow[]> {
    const server = this.limitation === undefined ? TIMELINE : START_TIME;
    // The OID changes when the table is restored from a dump, but not when it is moved to another schema.
    const oid = `'${name.replaceAll("'", "''")}'::pg_catalog.regclass::pg_catalog.oid`;
    const sql = text(name, `(SELECT pg_catalog.concat_ws('/', ${server}, pg_catalog.current_database(), ${oid}))`);
    try {
      return await this.#database.query(sql, values, options);
    } catch (error) {
      const isSuspect = sqlStateOf(error) !== SQL_STATES.undefinedTable && sql.includes(TIMELINE) && isWithheld(error);
      if (!isSuspect || (await this.#revealsTimeline(options))) throw error;
      return await this.#run(name, text, values, options);
    }
  }

  async #revealsTimeline(options: StatementOptions): Promise<boolean> {
    try {
      await this.#database.query(`SELECT ${TIMELINE}`, [], options);
    } catch (error) {
      if (!isWithheld(error)) throw error;
      /**
       * @message each restart of the database is treated as a failover
       * The database withholds the functions that tell the two apart, so d-engine assumes the worse case. Grant the listed
       * functions if your provider allows it.
       */
      this.limitation =
        `${messageOf(error)}. Without pg_control_system(), pg_current_wal_lsn() and pg_walfile_name(), ` +
        "each restart of the database is treated as a failover";
    }
    return this.limitation === undefined;
  }

  /** Returns the table that has the deployment's objects, or else its own table if that exists. */
  async #locate(): Promise<string | undefined> {
    const { schema, argument } = this.#options;
    const own = this.#own.name;
    const tables = await this.#own.findAll();
    const others = tables.filter(({ name }) => name !== own);
    const hasOwn = tables.length > others.length;
    const readable = tables.filter(({ isReadable }) => isReadable).map(({ name }) => name);
    const used = others.length === 0 ? [] : await this.#findUsed(readable);
    const unreadable = others.filter(({ isReadable }) => !isReadable).map(({ name }) => name);
    this.advice = undefined;
    if (used.length === 1 && used[0] !== own) {
      this.advice = describeMisplaced(used[0]!, own, hasOwn ? undefined : (schema ?? DEFAULT_TABLE_SCHEMA));
      return (this.#name = used[0]);
    }
    // The default table is no more likely to be current: an earlier configuration may have left it behind.
    if (used.length > 1 && (schema === undefined || !used.includes(own)))
      throw invalidArgument(argument, describeAmbiguous(used, { isReadable: true }));
    if (used.length === 0 && unreadable.length > 0 && schema === undefined)
      throw invalidArgument(argument, describeAmbiguous(unreadable, { isReadable: false }));
    return (this.#name = hasOwn ? own : undefined);
  }

  async #findUsed(names: readonly string[]): Promise<readonly string[]> {
    if (names.length === 0) return [];
    const selects = names.map((name, at) => `SELECT '${at}'::text WHERE EXISTS (SELECT FROM ${name} WHERE prefix = $1)`);
    const rows = await this.#database.query(selects.join(" UNION ALL "), [this.#options.prefix], { lane: "discovery" });
    return rows.map(([at]) => names[Number(at)]!);
  }
}

function isWithheld(error: unknown): boolean {
  return WITHHELD_FUNCTION.test(sqlStateOf(error) ?? "");
}

/** `newSchema` is undefined if the table `own` exists already. */
function describeMisplaced(found: string, own: string, newSchema: string | undefined): string {
  const move =
    newSchema === undefined
      ? `BEGIN; LOCK ${found}; INSERT INTO ${own} TABLE ${found} ON CONFLICT DO NOTHING; DROP TABLE ${found}; COMMIT;`
      : `CREATE SCHEMA IF NOT EXISTS "${newSchema}"; ALTER TABLE ${found} SET SCHEMA "${newSchema}";`;
  return (
    `schema tools and other roles may reach ${found}. Set tableSchema to keep it there. ` +
    `Or run this as their role, even while the replicas run: ${move}`
  );
}

function describeAmbiguous(names: readonly string[], { isReadable }: { readonly isReadable: boolean }): string {
  const list = names.slice(0, 5).join(", ");
  return isReadable
    ? `several tables have objects of this deployment (${list}); set tableSchema to the schema of the one that its replicas ` +
        "use, or used last"
    : `this role cannot read ${list}, or does not trust its owner. If that has this deployment's objects, grant access ` +
        "and set tableSchema to its schema. If it belongs to another application, " +
        `set tableSchema, for example to ${DEFAULT_TABLE_SCHEMA}`;
}

/**
 * Finds and creates our tables. They are looked up in the catalog and named with their schema, so no search path can hide one,
 * and none is overlooked where an earlier configuration has created it.
 */
import { EngineError, invalidArgument, messageOf } from "../errors.ts";
import type { PostgresConnection } from "./connection.ts";
import { SQL_STATES, sqlStateOf } from "./database-errors.ts";
import type { Database, StatementOptions } from "./database.ts";

export const DEFAULT_TABLE_SCHEMA = "d_engine";
/** Maximum number of tables with one name. An application that clones a schema for each tenant may have many. */
const POSTGRES_TABLES_MAX = 1_000;
/** A concurrent creation of the schema or the table fails with one of these. */
const DUPLICATE_STATES: ReadonlySet<string | undefined> = new Set(["23505", "42P06", "42P07", "42710"]);

/** Fails on a standby, whose rows may be stale. It requires no function that a provider withholds. */
export const IS_PRIMARY = "(SELECT CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.txid_current() END) IS NULL";

/**
 * Any role could plant a table of this name, with its own rows and with policies that would run as our role. So a table counts
 * only if its schema is the chosen one or on the search path, or if it belongs to our role, a superuser or the database's owner.
 */
const IS_TRUSTED = `(nspname = $2::text::name OR nspname = ANY (pg_catalog.current_schemas(false))
  OR (pg_catalog.pg_has_role(relowner, 'MEMBER') AND NOT (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user))
  OR (SELECT rolsuper FROM pg_catalog.pg_roles WHERE oid = relowner)
  OR relowner = (SELECT datdba FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()))`;

const LIST_TABLES = `SELECT nspname::text,
    (pg_catalog.has_schema_privilege(n.oid, 'USAGE') AND pg_catalog.has_table_privilege(c.oid, 'SELECT') AND ${IS_TRUSTED})::text
  FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
  WHERE ${IS_PRIMARY} AND relname = $1::text::name AND relkind IN ('r', 'p') AND relpersistence <> 't'
  ORDER BY nspname <> $2::text::name, nspname LIMIT ${POSTGRES_TABLES_MAX}`;

export interface TableDefinition {
  readonly name: string;
  /** As in CREATE TABLE, without the parentheses. */
  readonly columns: string;
  /** As in GRANT. */
  readonly privileges: string;
  /** Where the user sets `tableSchema`. Default: "as a parameter of the URL or as an option". */
  readonly schemaSetting?: string;
}

export interface FoundTable {
  /** Qualified and quoted. */
  readonly name: string;
  /** Whether this role may read it, and can trust its owner. */
  readonly isReadable: boolean;
}

/** Only what an SqlTable needs of a Database. */
export type Queryable = Pick<Database, "query">;

export class SqlTable {
  /** Qualified and quoted. */
  readonly name: string;
  readonly #database: Queryable;
  readonly #definition: TableDefinition;
  readonly #schema: string;
  readonly #options: StatementOptions;

  /** `schema` must have passed checkTableSchema(). */
  constructor(database: Queryable, definition: TableDefinition, schema: string | undefined, options: StatementOptions = {}) {
    this.#database = database;
    this.#definition = definition;
    this.#schema = schema ?? DEFAULT_TABLE_SCHEMA;
    this.#options = options;
    this.name = `${quote(this.#schema)}.${definition.name}`;
  }

  /** Returns the tables of this name in all schemas. This one is first, if it exists. Rejects on a standby. */
  async findAll(): Promise<readonly FoundTable[]> {
    const { name } = this.#definition;
    const rows = await this.#database.query(LIST_TABLES, [name, this.#schema], this.#options);
    return rows.map(([schema, isReadable]) => ({ name: `${quote(schema!)}.${name}`, isReadable: isReadable === "true" }));
  }

  /**
   * Runs `use`, and again after creating the table if that is missing. If the role lacks a privilege, the error has the SQL
   * that grants it.
   */
  async withTable<T>(use: () => Promise<T>): Promise<T> {
    try {
      return await use().catch(async (error: unknown) => {
        if (sqlStateOf(error) !== SQL_STATES.undefinedTable) throw error;
        // Another replica may have won the race for the schema with another table.
        if (!(await this.#create())) await this.#create();
        return await use();
      });
    } catch (error) {
      throw await this.explain(error);
    }
  }

  /** Adds the remedies to an error about a privilege. */
  async explain(error: unknown): Promise<unknown> {
    if (sqlStateOf(error) !== SQL_STATES.insufficientPrivilege) return error;
    const role = (await this.#database.query("SELECT pg_catalog.quote_ident(current_user)", [], this.#options))[0]![0]!;
    const { columns, privileges, schemaSetting = "as a parameter of the URL or as an option" } = this.#definition;
    const schema = quote(this.#schema);
    const message =
      `${messageOf(error)}. Either set tableSchema, ${schemaSetting}, to a schema in which ${role} ` +
      `may create tables, or run the package's deploy/postgres/tables.sql. For this table alone, run this as the owner of the ` +
      `database: CREATE SCHEMA IF NOT EXISTS ${schema}; GRANT USAGE ON SCHEMA ${schema} TO ${role}; ` +
      `CREATE TABLE IF NOT EXISTS ${this.name} (${columns}); GRANT ${privileges} ON ${this.name} TO ${role};`;
    return new EngineError("PERMISSION_DENIED", message, { access: "write", target: this.name });
  }

  /** Resolves with false if the schema or the table was created concurrently. */
  async #create(): Promise<boolean> {
    const { name, columns } = this.#definition;
    const schema = quote(this.#schema);
    const namespace = `'${schema}'::pg_catalog.regnamespace`;
    // CREATE SCHEMA IF NOT EXISTS would require the privilege even if the schema exists.
    const text = `DO $$ DECLARE revocation text; BEGIN
      IF pg_catalog.to_regnamespace('${schema}') IS NULL THEN
        CREATE SCHEMA ${schema};
        ${revokeDefaults(`nspacl AS acl, nspowner AS owner, 'SCHEMA ${schema}' AS object
          FROM pg_catalog.pg_namespace WHERE oid = ${namespace}`)}
      END IF;
      CREATE TABLE ${this.name} (${columns});
      ${revokeDefaults(`relacl AS acl, relowner AS owner, oid::pg_catalog.regclass::text AS object
        FROM pg_catalog.pg_class WHERE relnamespace = ${namespace} AND pg_catalog.starts_with(relname::text, '${name}')`)}
    END $$`;
    try {
      await this.#database.query(text, [], this.#options);
      return true;
    } catch (error) {
      if (DUPLICATE_STATES.has(sqlStateOf(error))) return false;
      throw error;
    }
  }
}

/** Returns PL/pgSQL that revokes what ALTER DEFAULT PRIVILEGES has granted to other roles, such as that of a public API. */
function revokeDefaults(objects: string): string {
  return `FOR revocation IN SELECT DISTINCT 'REVOKE ALL ON ' || object || ' FROM ' ||
      CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::pg_catalog.regrole::text END
    FROM (SELECT ${objects}) objects, pg_catalog.aclexplode(acl) WHERE grantee <> owner LOOP EXECUTE revocation; END LOOP;`;
}

function quote(identifier: string): string {
  return identifier === DEFAULT_TABLE_SCHEMA ? identifier : `"${identifier.replaceAll('"', '""')}"`;
}

/** Throws INVALID_ARGUMENT, which names `argument`. */
export function checkTableSchema(schema: unknown, argument: string): string | undefined {
  if (schema === undefined || (typeof schema === "string" && /^[\w-]{1,63}$/.test(schema))) return schema;
  throw invalidArgument(argument, "tableSchema must have 1 to 63 letters, digits, and the characters _ and -");
}

/** Returns the value of one of our own parameters in a URL. The drivers never send those to the server. */
export function readUrlParameter(source: string | PostgresConnection, name: "prefix" | "tableSchema"): string | undefined {
  return typeof source === "string" ? new RegExp(`[?&]${name}=([^&]*)`).exec(source)?.[1] : undefined;
}

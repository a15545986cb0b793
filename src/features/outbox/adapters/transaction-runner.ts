/**
 * Runs statements in the transaction of any supported library. It uses the library's own method wherever that rejects an ended
 * transaction, because the connection behind it may belong to another request by then. A library is recognized by its shape, as
 * most have a query() method, each with another signature.
 */
import { describeValue } from "../../../client/validation.ts";
import { invalidArgument, type EngineError } from "../../../errors.ts";
import type { PostgresConnection } from "../../../postgres/connection.ts";
import { inlineValues } from "../../../postgres/database.ts";
import { runStatement } from "../../../postgres/drivers.ts";
import { hasDrizzleTransactionEnded } from "./drizzle-transactions.ts";
import type { SqlExecutor } from "./outbox-api.ts";
import { isPglite } from "./pglite-database.ts";

const LIBRARIES = "pg, postgres.js, PGlite, Drizzle, Knex, Kysely, MikroORM, pg-promise, Prisma 7 or 8, Sequelize or TypeORM";

export const XID = "pg_catalog.pg_current_xact_id()";

/** Drizzle on `pg`, postgres.js 3 and Kysely 0.27 run a late statement in the connection's next transaction. */
const firstXids = new WeakMap<object, string>();

type Rows = readonly object[];
type Run = (text: string, values: string[]) => PromiseLike<Rows>;

export interface TransactionRunner {
  /** The statement must use each parameter once, in order, and select one text column, named `value`. */
  select(text: string, values?: string[]): Promise<string[]>;
  /** Resolves with the ID of the transaction. Rejects if the object belongs to an earlier one, as far as we know. */
  readXid(): Promise<string>;
}

interface PrismaRawBuilder {
  returnsRow(columns: Record<string, string>): { build(): object };
}

/** What we use of each library's object. */
interface Shapes {
  readonly custom: SqlExecutor;
  readonly prisma7: { $queryRawUnsafe(text: string, ...values: string[]): Promise<Rows> };
  readonly prisma8: {
    readonly raw: { sql(strings: readonly string[], ...values: string[]): PrismaRawBuilder };
    query(plan: object): PromiseLike<Rows>;
  };
  readonly kysely: { executeQuery(query: object): Promise<{ readonly rows: Rows }> };
  readonly knex: { raw(text: string, values: string[]): PromiseLike<{ readonly rows: Rows }> };
  readonly mikroOrm: { execute: Run };
  readonly pgPromise: { any(statement: object): Promise<Rows> };
  readonly sequelize: { readonly sequelize: { query(text: string, options: object): Promise<Rows> } };
  readonly typeOrm: { query: Run };
  readonly pglite: { query(text: string, values: string[]): Promise<{ readonly rows: Rows }> };
  readonly drizzle: { execute(text: string): PromiseLike<Rows | { readonly rows: Rows }> };
}

/** Throws INVALID_ARGUMENT for an unknown object. */
export function createTransactionRunner(transaction: unknown): TransactionRunner {
  const run = findRun(transaction);
  if (run === undefined) {
    const reason = `must be a transaction of ${LIBRARIES}, or an object with executeSql(text, values)`;
    throw invalidArgument("transaction", `${reason}, got ${describeValue(transaction)}`);
  }
  const select: TransactionRunner["select"] = async (text, values = []) => {
    if (hasDrizzleTransactionEnded(transaction as object)) throw notOpenError();
    const rows = await run(text, values);
    if (!Array.isArray(rows)) throw invalidArgument("transaction", `must return { rows }, but rows is ${describeValue(rows)}`);
    return (rows as Rows).map((row) => Object.values(row)[0] as string);
  };
  return {
    select,
    readXid: async () => {
      const [xid] = (await select(`SELECT ${XID}::text AS value`)) as [string];
      if (!isOneTransaction(transaction)) return xid;
      if ((firstXids.get(transaction) ?? xid) !== xid) throw notOpenError();
      firstXids.set(transaction, xid);
      return xid;
    },
  };
}

export function notOpenError(): EngineError {
  const advice =
    "pass the transaction or the client that ran BEGIN, not its pool, and await the call before the transaction ends";
  return invalidArgument("transaction", `is not an open transaction, so no job was added; ${advice}`);
}

function findRun(value: unknown): Run | undefined {
  const as = <Library extends keyof Shapes>(_library: Library): Shapes[Library] => value as Shapes[Library];
  if (hasMethods(value, "executeSql")) return async (text, values) => (await as("custom").executeSql(text, values))?.rows;
  // Parameters would require the `sql` tag of the application's copy of Drizzle.
  if (hasMethods(value, "execute", "$with"))
    return async (text, values) => {
      const result = await as("drizzle").execute(inlineValues(text, values));
      return "rows" in result ? result.rows : result;
    };
  if (hasMethods(value, "$queryRawUnsafe")) return (text, values) => as("prisma7").$queryRawUnsafe(text, ...values);
  if (hasMethods(value, "query") && hasMethods(memberOf(value, "raw"), "sql"))
    return (text, values) => {
      const statement = as("prisma8").raw.sql(text.split(/\$\d/), ...values);
      return as("prisma8").query(statement.returnsRow({ value: "pg/text@1" }).build());
    };
  if (hasMethods(value, "executeQuery", "selectFrom"))
    return async (sql, parameters) => {
      const query = { kind: "RawNode", sqlFragments: [sql], parameters: [] };
      return (await as("kysely").executeQuery({ sql, parameters, query })).rows;
    };
  if (hasMethods(value, "raw", "queryBuilder"))
    return async (text, values) => (await as("knex").raw(unnumbered(text), values)).rows;
  if (hasMethods(value, "execute", "getTransactionContext"))
    return (text, values) => as("mikroOrm").execute(unnumbered(text), values);
  if (hasMethods(value, "any", "txIf")) return (text, values) => as("pgPromise").any({ text, values });
  if (hasMethods(value, "afterCommit") && hasMethods(memberOf(value, "sequelize"), "query"))
    return (text, bind) => as("sequelize").sequelize.query(text, { bind, transaction: value, type: "SELECT" });
  // A query runner and a repository have a manager.
  if (hasMethods(value, "query") && [value, memberOf(value, "manager")].some((each) => hasMethods(each, "getRepository")))
    return (text, values) => as("typeOrm").query(text, values);
  if (isPglite(value) || hasMethods(value, "query", "exec", "sql", "rollback"))
    return async (text, values) => (await as("pglite").query(text, values)).rows;
  const isPgPool = hasMethods(value, "query", "connect") && memberOf(value, "totalCount") !== undefined;
  const isPostgresJs = typeof value === "function" && hasMethods(value, "unsafe");
  if (isPgClient(value) || isPgPool || isPostgresJs)
    return (text, values) => runStatement(value as PostgresConnection, text, values);
  return undefined;
}

/** Returns whether it is a transaction of Drizzle, postgres.js or Kysely, as opposed to a connection that may run several. */
function isOneTransaction(value: unknown): value is object {
  return (
    hasMethods(value, "$with", "rollback") ||
    hasMethods(value, "unsafe", "savepoint") ||
    (hasMethods(value, "selectFrom") && memberOf(value, "isTransaction") === true)
  );
}

function isPgClient(value: unknown): boolean {
  return hasMethods(value, "query", "escapeLiteral");
}

function unnumbered(text: string): string {
  return text.replaceAll(/\$\d/g, "?");
}

function memberOf(value: unknown, name: string): unknown {
  return (value as Record<string, unknown> | null | undefined)?.[name];
}

function hasMethods(value: unknown, ...names: string[]): boolean {
  return names.every((name) => typeof memberOf(value, name) === "function");
}

/**
 * A PostgreSQL database, on a few connections of its own. Each statement is a transaction by itself and leaves no session state,
 * so that poolers work. Errors contain no password.
 */
import { EngineError, messageOf } from "../errors.ts";
import { raceTimer, type Clock } from "../host/clock.ts";
import type { PostgresConnection } from "./connection.ts";
import { createPoolFactory, runStatement, type DriverPool, type PoolFactory, type SqlRow, type SqlValue } from "./drivers.ts";

/** Default timeout of a statement, including the wait for a connection. */
const POSTGRES_STATEMENT_TIMEOUT_MS = 5_000;
/** Maximum attempts of a statement that fails to serialize, which happens only if the default isolation level has been raised. */
const POSTGRES_ATTEMPTS_MAX = 5;

/** See "PostgreSQL Error Codes" in its manual. */
export const SQL_STATES = {
  serializationFailure: "40001",
  insufficientPrivilege: "42501",
  undefinedTable: "42P01",
} as const;
/** A concurrent CREATE TABLE IF NOT EXISTS fails with one of these. */
const DUPLICATE_STATES: ReadonlySet<string | undefined> = new Set(["23505", "42P07", "42710"]);
/** A standby rejects writes with the first, and the WAL functions with the second. */
const READ_ONLY_STATES: ReadonlySet<string | undefined> = new Set(["25006", "55000"]);

/**
 * A backend that waits for a lock does not notice that its client has gone, so each timeout would use up more
 * of the server's connections.
 */
const CANCEL = `SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event_type = 'Lock'
  AND usename = current_user AND datname = current_database() AND $1::text::jsonb ? query`;

export interface TableDefinition {
  readonly name: string;
  /** A CREATE TABLE IF NOT EXISTS statement. */
  readonly sql: string;
  /** As in GRANT. */
  readonly privileges: string;
}

export class Database {
  /** For messages. It contains no secret. */
  readonly url: string;
  readonly #factory: PoolFactory;
  readonly #clock: Clock;
  #pool: Promise<DriverPool> | undefined;
  /** The text of each statement in flight, keyed by the function that rejects it. */
  readonly #pending = new Map<(error: Error) => void, string>();
  #isClosed = false;

  /** Loads no driver and opens no connection yet. Throws INVALID_ARGUMENT, which names `argument`. */
  constructor(source: string | PostgresConnection, argument: string, clock: Clock) {
    this.#factory = createPoolFactory(source, argument);
    this.#clock = clock;
    this.url = this.#factory.url;
  }

  /**
   * Rejects with UNAVAILABLE if the failure may be temporary, and the statement may then still commit. Otherwise it rejects with
   * PERMISSION_DENIED, NOT_FOUND, NO_SPACE, UNSUPPORTED, CLOSED or, without a driver, INVALID_ARGUMENT. See sqlStateOf().
   */
  async query(
    text: string,
    values: readonly SqlValue[] = [],
    timeoutMs: number = POSTGRES_STATEMENT_TIMEOUT_MS,
  ): Promise<readonly SqlRow[]> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#run(text, values, timeoutMs);
      } catch (cause) {
        const error = EngineError.is(cause) ? cause : toDatabaseError(this.url, cause, !text.startsWith("SELECT"));
        // Reconnect, because the address may lead to the primary by now.
        if (READ_ONLY_STATES.has(sqlStateOf(error))) this.#disconnect(cause as Error);
        if (sqlStateOf(error) !== SQL_STATES.serializationFailure || attempt === POSTGRES_ATTEMPTS_MAX) throw error;
      }
    }
  }

  /**
   * Runs `use`, and again after creating the table if that is missing.
   * If the role lacks a privilege, the error has the SQL to run.
   */
  async withTable<T>({ name, sql, privileges }: TableDefinition, use: () => Promise<T>): Promise<T> {
    try {
      return await use().catch(async (missing: unknown) => {
        if (sqlStateOf(missing) !== SQL_STATES.undefinedTable) throw missing;
        await this.query(sql).catch((error: unknown) => {
          if (!DUPLICATE_STATES.has(sqlStateOf(error))) throw error;
        });
        return await use();
      });
    } catch (error) {
      if (sqlStateOf(error) !== SQL_STATES.insufficientPrivilege) throw error;
      const role = (await this.query("SELECT quote_ident(current_user)"))[0]![0]!;
      const message =
        `${messageOf(error)}. The package's deploy/postgres/tables.sql creates all tables at once. ` +
        `For this one, run this as the owner of the database: ${sql}; GRANT ${privileges} ON ${name} TO ${role};`;
      throw new EngineError("PERMISSION_DENIED", message, { access: "write", target: name });
    }
  }

  /** Rejects the statements in flight. An application's pool stays open. */
  close(): void {
    this.#isClosed = true;
    this.#disconnect(new EngineError("CLOSED", `the connections to ${this.url} are closed`, {}, { mayHaveApplied: true }));
  }

  async #run(text: string, values: readonly SqlValue[], timeoutMs: number): Promise<readonly SqlRow[]> {
    if (this.#isClosed) throw new EngineError("CLOSED", `the connections to ${this.url} are closed`, {});
    const pool = (this.#pool ??= this.#factory.create());
    const result = new Promise<readonly SqlRow[]>((resolve, reject) => {
      this.#pending.set(reject, text);
      pool
        .then(({ connection }) => (this.#pool === pool ? runStatement(connection, text, values) : []))
        .finally(() => this.#pending.delete(reject))
        .then(resolve, reject);
    });
    const rows = await raceTimer(this.#clock, timeoutMs, result);
    if (rows !== undefined) return rows;
    // A server that has vanished leaves its connections open, and TCP takes many minutes to notice.
    const error = new Error(`no response within ${timeoutMs} ms`);
    const abandoned = JSON.stringify([...this.#pending.values()]);
    this.#disconnect(error);
    if (text !== CANCEL) this.query(CANCEL, [abandoned]).catch(() => {}); // The next timeout tries again.
    throw error;
  }

  #disconnect(reason: Error): void {
    this.#pool?.then((pool) => pool.end()).catch(() => {}); // Its statements have reported the error.
    this.#pool = undefined;
    for (const reject of this.#pending.keys()) reject(reason);
    this.#pending.clear();
  }
}

/** Returns the SQLSTATE behind an error of Database, or else the code of the driver or the system, if any. */
export function sqlStateOf(error: unknown): string | undefined {
  return EngineError.is(error) ? (error.cause as { readonly code?: string } | undefined)?.code : undefined;
}

/** Keeps only the message and the code, because a driver's error may refer to its settings. */
function toDatabaseError(url: string, error: unknown, mayHaveApplied: boolean): EngineError {
  const { code } = (error ?? {}) as { readonly code?: string };
  // A failure to connect to several addresses has no message.
  const reason = messageOf(error) || String(code);
  const options = { cause: Object.assign(new Error(reason), { code }) };
  const message = `${url}: ${reason}`;
  if (READ_ONLY_STATES.has(code)) {
    const advice = `${url} is a standby or is read-only (${reason}); use the address of the primary`;
    return new EngineError("PERMISSION_DENIED", advice, { access: "write" }, options);
  }
  if (code === "28000" || code === "28P01" || code === SQL_STATES.insufficientPrivilege)
    return new EngineError("PERMISSION_DENIED", message, { access: "write" }, options);
  if (code === "3D000") return new EngineError("NOT_FOUND", message, { resource: "backup", id: url }, options);
  if (code === "53100") return new EngineError("NO_SPACE", message, { resource: "disk", used: 0, max: 0 }, options);
  if (code === "0A000" || code === "42883")
    return new EngineError("UNSUPPORTED", message, { feature: reason, server: url }, options);
  return new EngineError("UNAVAILABLE", message, { reason: "noEndpoint" }, { ...options, mayHaveApplied });
}

/**
 * One user's access to a PostgreSQL database. Each statement is a transaction by itself and leaves no session state, so that
 * poolers work. Errors contain no password.
 */
import { EngineError, invalidArgument, messageOf } from "../errors.ts";
import { ConnectionPool, POSTGRES_STATEMENT_TIMEOUT_MS, type StatementLane, type Statement } from "./connection-pool.ts";
import type { PostgresConnection } from "./connection.ts";
import { SQL_STATES, sqlStateOf, toDatabaseError } from "./database-errors.ts";
import { resolveSource, type Connector, type DatabaseSource, type SqlRow, type SqlValue } from "./drivers.ts";

/** Maximum attempts of a statement that fails to serialize, which happens only if the default isolation level has been raised. */
const POSTGRES_ATTEMPTS_MAX = 5;

export interface StatementOptions {
  /** Default: "background". */
  readonly lane?: StatementLane | undefined;
  /** Counts from when the statement is sent. */
  readonly timeoutMs?: number | undefined;
}

interface Membership {
  readonly pool: ConnectionPool;
  readonly connector: Connector;
}

export class Database {
  /** For messages. It contains no secret. */
  readonly url: string;
  readonly #source: DatabaseSource;
  readonly #argument: string;
  #joining: Promise<Membership> | undefined;
  #membership: Membership | undefined;
  readonly #pending = new Set<Statement>();
  #isClosed = false;

  /** Loads no driver and opens no connection yet. Throws INVALID_ARGUMENT, which names `argument`. */
  constructor(source: string | PostgresConnection, argument: string) {
    this.#source = resolveSource(source, argument);
    this.#argument = argument;
    this.url = this.#source.url;
  }

  /** Set while no new connection can be opened, although an older one may still work. */
  get connectProblem(): string | undefined {
    const error = this.#membership?.pool.connectError;
    return error === undefined ? undefined : `failed to open a new connection to ${this.#toError(error, false).message}`;
  }

  /** Rejects with INVALID_ARGUMENT if there is no driver, or if it rejects the settings. */
  loadConnector(): Promise<Connector> {
    return this.#source.loadConnector().catch((error: unknown) => {
      throw EngineError.is(error) ? error : invalidArgument(this.#argument, messageOf(error));
    });
  }

  /**
   * Rejects with UNAVAILABLE or OVERLOADED if the failure may be temporary, and the statement may then still commit. Otherwise
   * it rejects with PERMISSION_DENIED, NOT_FOUND, NO_SPACE, UNSUPPORTED, INVALID_ARGUMENT or CLOSED. See sqlStateOf().
   */
  async query(text: string, values: readonly SqlValue[] = [], options: StatementOptions = {}): Promise<readonly SqlRow[]> {
    const { lane = "background", timeoutMs = POSTGRES_STATEMENT_TIMEOUT_MS } = options;
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#run({ text, values, lane, timeoutMs });
      } catch (error) {
        if (sqlStateOf(error) !== SQL_STATES.serializationFailure || attempt === POSTGRES_ATTEMPTS_MAX) throw error;
      }
    }
  }

  /** Rejects the statements in flight. An application's pool stays open. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    for (const statement of this.#pending) {
      this.#membership!.pool.withdraw(statement);
      statement.reject(this.#closedError(true), { wasSent: true });
    }
    this.#membership?.pool.release(this.#membership.connector);
  }

  async #run(request: Omit<Statement, "resolve" | "reject">): Promise<readonly SqlRow[]> {
    const membership = this.#isClosed ? undefined : (this.#membership ?? (await (this.#joining ??= this.#join())));
    if (membership === undefined || this.#isClosed) throw this.#closedError(false);
    let statement: Statement;
    return await new Promise<readonly SqlRow[]>((resolve, reject) => {
      const isWrite = !request.text.startsWith("SELECT");
      statement = { ...request, resolve, reject: (error, { wasSent }) => reject(this.#toError(error, wasSent && isWrite)) };
      this.#pending.add(statement);
      membership.pool.enqueue(statement);
    }).finally(() => this.#pending.delete(statement));
  }

  async #join(): Promise<Membership> {
    const connector = await this.loadConnector();
    const pool = await ConnectionPool.acquire(connector);
    if (this.#isClosed) pool.release(connector);
    return (this.#membership = { pool, connector });
  }

  #toError(error: unknown, mayHaveApplied: boolean): EngineError {
    return toDatabaseError(error, { url: this.url, argument: this.#argument, mayHaveApplied });
  }

  #closedError(mayHaveApplied: boolean): EngineError {
    return new EngineError("CLOSED", `the connections to ${this.url} are closed`, {}, { mayHaveApplied });
  }
}

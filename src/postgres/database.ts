/**
 * One user's access to a PostgreSQL database. Each statement is a transaction by itself and leaves no session state, so that
 * poolers work. Errors contain no password.
 */
import { EngineError, invalidArgument, messageOf } from "../errors.ts";
import { keepAliveUntil } from "../host/async/keep-alive.ts";
import { Cancellation } from "../host/async/cancellation.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import {
  ConnectionPool,
  POSTGRES_STATEMENT_TIMEOUT_MS,
  type PoolUser,
  type StatementLane,
  type Statement,
} from "./connection-pool.ts";
import type { PostgresConnection } from "./connection.ts";
import { SQL_STATES, sqlStateOf, toDatabaseError } from "./database-errors.ts";
import { resolveSource, type Connector, type DatabaseSource, type SqlRow, type SqlValue } from "./drivers.ts";

/** Maximum attempts of a statement that fails to serialize, which happens only if the default isolation level has been raised. */
const POSTGRES_ATTEMPTS_MAX = 5;
/** An outbox's statement waits this long for a lock. It then leaves the connection to others for as long, and is repeated. */
const OUTBOX_LOCK_TIMEOUT_MS = 200;

export interface StatementOptions {
  /** Default: "background". An outbox has its own. */
  readonly lane?: StatementLane | undefined;
  /** Counts from when the statement is sent. */
  readonly timeoutMs?: number | undefined;
}

interface Membership {
  readonly pool: ConnectionPool;
  readonly user: PoolUser;
}

export class Database {
  /** For messages. It contains no secret. */
  readonly url: string;
  /** Whether its pending statements do. The connections themselves never keep the process alive. */
  keepsProcessAlive = true;
  readonly #source: DatabaseSource;
  readonly #argument: string;
  readonly #isOutbox: boolean;
  readonly #clock = createNodeClock();
  readonly #lockWaits = new Cancellation();
  #joining: Promise<Membership> | undefined;
  #membership: Membership | undefined;
  readonly #pending = new Set<Statement>();
  #isClosed = false;

  /** Loads no driver and opens no connection yet. Throws INVALID_ARGUMENT, which names `argument`. */
  constructor(source: string | PostgresConnection, argument: string, { isOutbox = false }: { readonly isOutbox?: boolean } = {}) {
    this.#source = resolveSource(source, argument);
    this.#argument = argument;
    this.#isOutbox = isOutbox;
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
    const request = this.#isOutbox
      ? { text: withLockTimeout(text, values), values: [], lane: "outbox" as const, timeoutMs }
      : { text, values, lane, timeoutMs };
    const deadline = this.#clock.now() + timeoutMs;
    for (let conflicts = 0; ;) {
      try {
        const running = this.#run(request, { isWrite: !text.startsWith("SELECT") });
        return await (this.keepsProcessAlive ? keepAliveUntil(running) : running);
      } catch (error) {
        const state = sqlStateOf(error);
        if (state === SQL_STATES.serializationFailure && ++conflicts < POSTGRES_ATTEMPTS_MAX) continue;
        if (state !== SQL_STATES.lockNotAvailable || !this.#isOutbox || this.#clock.now() >= deadline) throw error;
        await this.#lockWaits.sleep(this.#clock, OUTBOX_LOCK_TIMEOUT_MS);
        if (this.#lockWaits.isCancelled()) throw error;
      }
    }
  }

  /** From now on, an outbox's statement is not repeated for a lock, which would use up the time for a shutdown. */
  stopWaitingForLocks(): void {
    this.#lockWaits.cancel(() => this.#closedError(false));
  }

  /** Rejects the statements in flight. An application's pool stays open. */
  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.stopWaitingForLocks();
    for (const statement of this.#pending) {
      this.#membership!.pool.withdraw(statement);
      statement.reject(this.#closedError(true), { wasSent: true });
    }
    this.#membership?.pool.release(this.#membership.user);
  }

  async #run(
    request: Omit<Statement, "resolve" | "reject">,
    { isWrite }: { readonly isWrite: boolean },
  ): Promise<readonly SqlRow[]> {
    const membership = this.#isClosed ? undefined : (this.#membership ?? (await (this.#joining ??= this.#join())));
    if (membership === undefined || this.#isClosed) throw this.#closedError(false);
    let statement: Statement;
    return await new Promise<readonly SqlRow[]>((resolve, reject) => {
      statement = { ...request, resolve, reject: (error, { wasSent }) => reject(this.#toError(error, wasSent && isWrite)) };
      this.#pending.add(statement);
      membership.pool.enqueue(statement);
    }).finally(() => this.#pending.delete(statement));
  }

  async #join(): Promise<Membership> {
    const user = { ...(await this.loadConnector()), isOutbox: this.#isOutbox };
    const pool = await ConnectionPool.acquire(user);
    if (this.#isClosed) pool.release(user);
    return (this.#membership = { pool, user });
  }

  #toError(error: unknown, mayHaveApplied: boolean): EngineError {
    return toDatabaseError(error, { url: this.url, argument: this.#argument, mayHaveApplied });
  }

  #closedError(mayHaveApplied: boolean): EngineError {
    return new EngineError("CLOSED", `the connections to ${this.url} are closed`, {}, { mayHaveApplied });
  }
}

/**
 * A statement takes its locks before it runs, so it cannot set the timeout itself. Two statements in one message share a
 * transaction and a round trip, but cannot have parameters, so the values become literals.
 */
function withLockTimeout(text: string, values: readonly SqlValue[]): string {
  return `SET LOCAL lock_timeout = ${OUTBOX_LOCK_TIMEOUT_MS}; ${inlineValues(text, values)}`;
}

/** Replaces the parameters of one of our own statements with literals. */
export function inlineValues(text: string, values: readonly SqlValue[]): string {
  return text.replaceAll(/"[^"]*"|'[^']*'|\$(\d+)/g, (token, position: string | undefined) =>
    position === undefined ? token : toLiteral(values[Number(position) - 1]!),
  );
}

/** An escape string means the same whatever `standard_conforming_strings` is. The server rejects an escaped NUL. */
function toLiteral(value: SqlValue): string {
  if (value === null) return "NULL";
  const text = typeof value === "string" ? value : `\\x${Buffer.from(value).toString("hex")}`;
  return `E'${text.replaceAll(/['\\]/g, "$&$&").replaceAll("\0", "\\000")}'`;
}

/** A bucket in a table of PostgreSQL (docs/decisions/166-keep-the-bucket-in-postgresql.md). Load this file with import(). */
import { randomBytes } from "node:crypto";
import type { ListedObject } from "../../client/backup-access.ts";
import { EngineError, invalidArgument, messageOf } from "../../errors.ts";
import { dateOf, type Clock } from "../../host/clock.ts";
import type { PostgresConnection } from "../../postgres/connection.ts";
import { Database, sqlStateOf, SQL_STATES, type TableDefinition } from "../../postgres/database.ts";
import { createPoolFactory, type SqlRow, type SqlValue } from "../../postgres/drivers.ts";
import type { Bucket } from "./bucket.ts";
import { createNodeClock } from "../../host/node-clock.ts";

/** Timeout of a statement on the backup's objects. A restore reads eight parts at once, which this allows at 1 MB/s. */
const POSTGRES_TRANSFER_TIMEOUT_MS = 64_000;
/** Rows per statement of a listing. */
const POSTGRES_LIST_ROWS = 1_000;

const TABLE: TableDefinition = {
  name: "d_engine_objects",
  sql:
    'CREATE TABLE IF NOT EXISTS d_engine_objects (prefix text, name text COLLATE "C", body bytea NOT NULL, ' +
    "stored_at timestamptz NOT NULL DEFAULT clock_timestamp(), PRIMARY KEY (prefix, name))",
  privileges: "SELECT, INSERT, DELETE",
};

/**
 * Changes when a standby is promoted, or the table is restored from a dump. The timeline comes from the name of the current WAL
 * file, because pg_control_checkpoint() shows a new one only after a checkpoint.
 */
const LINEAGE = `(SELECT concat_ws('/', system_identifier, left(pg_walfile_name(pg_current_wal_lsn()), 8),
  current_database(), 'd_engine_objects'::regclass::oid) FROM pg_control_system())`;
/**
 * A random value stored for each lineage, because two standbys of one primary may be promoted to the same timeline. Its rows have
 * the prefix "*", which no bucket uses.
 */
const EPOCH = `(SELECT encode(body, 'hex') FROM d_engine_objects WHERE prefix = '*' AND name = ${LINEAGE})`;
/** Forces a synchronous commit. Otherwise a crash could undo a write that others have already read. */
const DURABLY = "set_config('synchronous_commit', 'on', true) IS NOT NULL";
/** Fails on a standby, whose rows may be stale. */
const OF_PRIMARY = "FROM d_engine_objects WHERE (SELECT pg_current_wal_lsn()) IS NOT NULL AND prefix = $1";

/** Rejects with INVALID_ARGUMENT now, also for a missing driver, because the backup would only log that and retry. */
export async function preparePostgresBucket(
  source: string | PostgresConnection,
  argument: string,
): Promise<(clock: Clock) => Bucket> {
  const open = (clock: Clock): Bucket => new PostgresBucket(source, argument, clock);
  open(createNodeClock());
  const pool = await createPoolFactory(source, argument)
    .create()
    .catch((error: unknown) => Promise.reject(EngineError.is(error) ? error : invalidArgument(argument, messageOf(error))));
  pool.end();
  return open;
}

export class PostgresBucket implements Bucket {
  readonly url: string;
  readonly #prefix: string;
  /** Discovery has its own connections, so that an upload cannot delay a tiebreak. */
  readonly #discovery: Database;
  readonly #backup: Database;

  /** Sends no request. The prefix defaults to the URL's parameter. Throws INVALID_ARGUMENT, which names `argument`. */
  constructor(source: string | PostgresConnection, argument: string, clock: Clock, prefix?: string) {
    // postgres.js would send the parameter to the server.
    const address = typeof source === "string" ? source.replace(/(?<=[?&])prefix=[^&]*&?/g, "") : source;
    this.#prefix = prefix ?? (typeof source === "string" ? /[?&]prefix=([^&]*)/.exec(source)?.[1] : undefined) ?? "";
    if (typeof this.#prefix !== "string" || !/^[\w./-]{0,200}$/.test(this.#prefix))
      throw invalidArgument(argument, "the prefix must have at most 200 letters, digits, and the characters _ . / -");
    this.#discovery = new Database(address, argument, clock);
    this.#backup = new Database(address, argument, clock);
    this.url = this.#backup.url + (this.#prefix === "" ? "" : `?prefix=${this.#prefix}`);
  }

  async create(name: string, bytes: Uint8Array): Promise<boolean> {
    const text = `INSERT INTO d_engine_objects SELECT $1, $2, $3::bytea WHERE ${DURABLY} ON CONFLICT DO NOTHING RETURNING name`;
    return (await this.#query(name, text, [bytes])).length > 0;
  }

  async get(name: string, epoch?: string): Promise<Uint8Array | undefined> {
    // Read the object and the epoch in one statement, because a second one might reach another server.
    const text = `SELECT (SELECT encode(body, 'base64') ${OF_PRIMARY} AND name = $2), ${epoch === undefined ? "NULL" : EPOCH}`;
    const [body, found] = (await this.#query(name, text))[0] ?? [];
    if (epoch !== undefined && found !== epoch)
      throw new EngineError("UNAVAILABLE", `${this.url} has failed over or was restored`, { reason: "noEndpoint" });
    return typeof body === "string" ? Buffer.from(body, "base64") : undefined;
  }

  async has(name: string): Promise<boolean> {
    return (await this.#query(name, `SELECT name ${OF_PRIMARY} AND name = $2`)).length > 0;
  }

  async list(prefix: string, visit: (object: ListedObject) => void): Promise<void> {
    const text = `SELECT name, octet_length(body)::text, floor(extract(epoch FROM stored_at) * 1000)::text ${OF_PRIMARY}
      AND name > $3 AND name < $2 || chr(127) ORDER BY name LIMIT ${POSTGRES_LIST_ROWS}`;
    for (let after: string | null | undefined = prefix; typeof after === "string";) {
      const rows = await this.#query(prefix, text, [after]);
      for (const [name, bytes, storedAtMs] of rows)
        visit({ name: name!, bytes: Number(bytes), storedAt: dateOf(Number(storedAtMs)) });
      after = rows[POSTGRES_LIST_ROWS - 1]?.[0];
    }
  }

  async delete(name: string): Promise<void> {
    await this.#query(name, `DELETE FROM d_engine_objects WHERE prefix = $1 AND name = $2 AND ${DURABLY}`);
  }

  readEpoch(): Promise<string> {
    const database = this.#discovery;
    const read = async (): Promise<string | null> => (await database.query(`SELECT ${EPOCH}`))[0]![0]!;
    const create = `INSERT INTO d_engine_objects SELECT '*', ${LINEAGE}, $1::bytea WHERE ${DURABLY} ON CONFLICT DO NOTHING`;
    return database.withTable(TABLE, async () => {
      const epoch = (await read()) ?? (await database.query(create, [randomBytes(16)]).then(read));
      if (epoch === null) throw new EngineError("UNAVAILABLE", `${this.url} is failing over`, { reason: "noEndpoint" });
      return epoch;
    });
  }

  close(): void {
    this.#discovery.close();
    this.#backup.close();
  }

  /** The first two parameters are the prefix and the name. Only an insertion creates the table. */
  #query(name: string, text: string, values: readonly SqlValue[] = []): Promise<readonly SqlRow[]> {
    const database = name.startsWith("discovery/") ? this.#discovery : this.#backup;
    const timeoutMs = database === this.#backup ? POSTGRES_TRANSFER_TIMEOUT_MS : undefined;
    return database.withTable(TABLE, () =>
      database.query(text, [this.#prefix, name, ...values], timeoutMs).catch((error: unknown) => {
        if (sqlStateOf(error) === SQL_STATES.undefinedTable && !text.startsWith("INSERT")) return [];
        throw error;
      }),
    );
  }
}

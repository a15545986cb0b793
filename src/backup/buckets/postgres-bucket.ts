/** A bucket in a table of PostgreSQL. Load this file with import(). */
import { randomBytes } from "node:crypto";
import type { ListedObject } from "../../client/backup-access.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { dateOf } from "../../host/time/clock.ts";
import { POSTGRES_STATEMENT_TIMEOUT_MS } from "../../postgres/connection-pool.ts";
import type { PostgresConnection } from "../../postgres/connection.ts";
import { Database, type StatementOptions } from "../../postgres/database.ts";
import { loadDriver } from "../../postgres/drivers.ts";
import { checkTableSchema, readUrlParameter } from "../../postgres/sql-table.ts";
import { isTailName } from "../log-tail.ts";
import type { Bucket, DatabaseState } from "./bucket.ts";
import { ObjectReader, POSTGRES_LIST_ROWS, type Reading } from "./postgres-object-reader.ts";
import { ObjectTable } from "./postgres-object-table.ts";

/** The slowest transfer that does not time out, 130 kB/s. The backup's timeout allows a part of 8 MiB at this rate. */
const POSTGRES_BYTES_PER_MS_MIN = 130;
const BACKUP_QUERIES: StatementOptions = { lane: "background", timeoutMs: 64_000 };
const DISCOVERY_QUERIES: StatementOptions = { lane: "discovery" };
/** Forces a synchronous commit. Otherwise a crash could undo a write that others have already read. */
const DURABLY = "pg_catalog.set_config('synchronous_commit', 'on', true) IS NOT NULL";

export interface PostgresStoreOptions {
  /** Separates the deployments that share a database. Default: the URL's parameter of this name, or none. */
  readonly prefix?: string | undefined;
  /** The schema in which the table is created. Default: the URL's parameter of this name, or "d_engine". */
  readonly tableSchema?: string | undefined;
}

/** Rejects with INVALID_ARGUMENT now, also for a missing driver, because the backup would only log that and retry. */
export async function preparePostgresBucket(source: string | PostgresConnection, argument: string): Promise<() => Bucket> {
  const open = (): Bucket => new PostgresBucket(source, argument);
  open();
  await new Database(source, argument).loadConnector();
  return open;
}

/** Returns the `defaults` of the copy of `pg` that a URL uses on this thread, or undefined if there is none. */
export async function loadPgDefaults(): Promise<Readonly<Record<string, unknown>> | undefined> {
  return (await loadDriver<{ readonly defaults: Record<string, unknown> }>("pg"))?.defaults;
}

export class PostgresBucket implements Bucket {
  readonly url: string;
  readonly #prefix: string;
  readonly #database: Database;
  readonly #table: ObjectTable;
  readonly #reader: ObjectReader;
  /** The creations in flight, by name. */
  readonly #creating = new Map<string, Promise<boolean>>();

  /** Sends no request. Throws INVALID_ARGUMENT, which names `argument`. */
  constructor(source: string | PostgresConnection, argument: string, options: PostgresStoreOptions = {}) {
    const { prefix = readUrlParameter(source, "prefix") ?? "", tableSchema = readUrlParameter(source, "tableSchema") } = options;
    if (typeof prefix !== "string" || !/^[\w./-]{0,200}$/.test(prefix))
      throw invalidArgument(argument, "the prefix must have at most 200 letters, digits, and the characters _ . / -");
    this.#prefix = prefix;
    this.#database = new Database(source, argument);
    this.#table = new ObjectTable(this.#database, { prefix, schema: checkTableSchema(tableSchema, argument), argument });
    this.#reader = new ObjectReader(this.#table, prefix);
    this.url = this.#database.url + (prefix === "" ? "" : `?prefix=${prefix}`);
  }

  inspectDatabase(): DatabaseState {
    const { advice: tableAdvice, limitation } = this.#table;
    return { connectProblem: this.#database.connectProblem, tableAdvice, limitation };
  }

  /** A duplicate, as of a hedged request, would only queue behind the original, so it waits for that instead. */
  create(name: string, bytes: Uint8Array): Promise<boolean> {
    const original = this.#creating.get(name);
    if (original !== undefined) return original.then(() => false);
    const creating = this.#table
      .write(
        (table) => `INSERT INTO ${table} (prefix, name, body) SELECT $1::text, $2::text, $3::bytea WHERE ${DURABLY}
          ON CONFLICT (prefix, name) DO NOTHING RETURNING name`,
        [this.#prefix, name, bytes],
        isTailName(name) ? tailOptionsOf(bytes) : queryOptionsOf(name),
      )
      .then((rows) => rows.length > 0)
      .finally(() => this.#creating.delete(name));
    this.#creating.set(name, creating);
    return creating;
  }

  async get(name: string, epoch?: string): Promise<Uint8Array | undefined> {
    const reading = await this.#read(name, { from: name, to: name, withBodies: true, withEpoch: epoch !== undefined });
    if (epoch !== undefined && reading.epoch !== epoch)
      throw new EngineError("UNAVAILABLE", `${this.url} has failed over or was restored`, { reason: "noEndpoint" });
    return reading.objects[0]?.body;
  }

  async has(name: string): Promise<boolean> {
    return (await this.#read(name, { from: name, to: name })).objects.length > 0;
  }

  async list(prefix: string, visit: (object: ListedObject) => void): Promise<void> {
    for (let from: string | undefined = prefix; from !== undefined;) {
      const { objects }: Reading = await this.#read(prefix, { from, to: `${prefix}\x7f` });
      for (const { name, bytes, storedAtMs } of objects) visit({ name, bytes, storedAt: dateOf(storedAtMs) });
      from = objects.length < POSTGRES_LIST_ROWS ? undefined : `${objects.at(-1)!.name}\x01`;
    }
  }

  /** No deletion is urgent. */
  async delete(name: string): Promise<void> {
    const text = (table: string): string => `DELETE FROM ${table} WHERE prefix = $1 AND name = $2 AND ${DURABLY}`;
    await this.#table.query(text, [this.#prefix, name], { ...queryOptionsOf(name), lane: "background" });
  }

  async readEpoch(): Promise<string> {
    const read = async (): Promise<string | undefined> => (await this.#reader.readInBatch({ withEpoch: true })).epoch;
    const create = (table: string, lineage: string): string =>
      `INSERT INTO ${table} (prefix, name, body) SELECT '*', ${lineage}, $1::bytea WHERE ${DURABLY} ON CONFLICT DO NOTHING`;
    const epoch = (await read()) ?? (await this.#table.write(create, [randomBytes(16)], DISCOVERY_QUERIES).then(read));
    if (epoch === undefined) throw new EngineError("UNAVAILABLE", `${this.url} is failing over`, { reason: "noEndpoint" });
    return epoch;
  }

  unref(): void {
    this.#database.keepsProcessAlive = false;
  }

  close(): void {
    this.#database.close();
  }

  #read(name: string, request: Parameters<ObjectReader["readInBatch"]>[0]): Promise<Reading> {
    return isOfLedger(name) ? this.#reader.readInBatch(request) : this.#reader.read(request, BACKUP_QUERIES);
  }
}

function isOfLedger(name: string): boolean {
  return name.startsWith("discovery/");
}

function queryOptionsOf(name: string): StatementOptions {
  return isOfLedger(name) ? DISCOVERY_QUERIES : BACKUP_QUERIES;
}

/** Writes wait for a segment, so it must neither queue behind a base nor spend a minute on a dead connection. */
function tailOptionsOf({ byteLength }: Uint8Array): StatementOptions {
  return { lane: "tail", timeoutMs: POSTGRES_STATEMENT_TIMEOUT_MS + Math.floor(byteLength / POSTGRES_BYTES_PER_MS_MIN) };
}

/**
 * Reads ranges of objects from PostgreSQL. Discovery's reads share one statement, like the writes of a group commit, so their
 * number does not grow the wait for a slow database.
 */
import { setImmediate } from "node:timers/promises";
import type { StatementOptions } from "../../postgres/database.ts";
import { IS_PRIMARY } from "../../postgres/sql-table.ts";
import type { ObjectTable } from "./postgres-object-table.ts";

/** Maximum number of objects that one request returns. */
export const POSTGRES_LIST_ROWS = 1_000;
/** Maximum number of requests in one statement. */
const POSTGRES_BATCH_REQUESTS_MAX = 64;

export interface ReadRequest {
  /** The first and the last name. Without them, no object is read. */
  readonly from?: string;
  readonly to?: string;
  readonly withBodies?: boolean;
  /** The same statement reads the epoch, because a second one might reach another server. */
  readonly withEpoch?: boolean;
}

export interface Reading {
  /** In the order of their names. */
  readonly objects: { readonly name: string; readonly bytes: number; readonly storedAtMs: number; readonly body?: Uint8Array }[];
  readonly epoch: string | undefined;
}

interface PendingRead {
  readonly request: ReadRequest;
  resolve(reading: Reading): void;
  reject(error: unknown): void;
}

const selectObjects = (table: string): string => `SELECT at::text, name, pg_catalog.octet_length(body)::text,
    pg_catalog.floor(EXTRACT(epoch FROM stored_at) * 1000)::text,
    CASE WHEN "withBodies" THEN pg_catalog.encode(body, 'base64') END
  FROM pg_catalog.json_to_recordset($2::text::json) AS request (at int, "from" text, "to" text, "withBodies" boolean),
    LATERAL (SELECT * FROM ${table} WHERE prefix = $1 AND name BETWEEN "from" AND "to"
      ORDER BY name LIMIT ${POSTGRES_LIST_ROWS}) found
  WHERE ${IS_PRIMARY}`;

/**
 * The epoch is a random value that is stored for each lineage, because two standbys of one primary may be promoted to the same
 * timeline. Its rows have the prefix "*", which no bucket uses.
 */
const selectWithEpoch = (table: string, lineage: string): string => `${selectObjects(table)}
  UNION ALL SELECT NULL, pg_catalog.encode(body, 'hex'), NULL, NULL, NULL FROM ${table} WHERE prefix = '*' AND name = ${lineage}`;

export class ObjectReader {
  readonly #table: ObjectTable;
  readonly #prefix: string;
  readonly #waiting: PendingRead[] = [];
  #isReading = false;

  constructor(table: ObjectTable, prefix: string) {
    this.#table = table;
    this.#prefix = prefix;
  }

  async read(request: ReadRequest, options: StatementOptions): Promise<Reading> {
    return (await this.#select([request], options))[0]!;
  }

  readInBatch(request: ReadRequest): Promise<Reading> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ request, resolve, reject });
      if (!this.#isReading) void this.#readBatches();
    });
  }

  async #readBatches(): Promise<void> {
    this.#isReading = true;
    while (this.#waiting.length > 0) {
      // The callers of the last batch add their next requests meanwhile.
      await setImmediate();
      const batch = this.#waiting.splice(0, POSTGRES_BATCH_REQUESTS_MAX);
      const requests = batch.map(({ request }) => request);
      await this.#select(requests, { lane: "discovery" }).then(
        (readings) => batch.forEach(({ resolve }, at) => resolve(readings[at]!)),
        (error: unknown) => batch.forEach(({ reject }) => reject(error)),
      );
    }
    this.#isReading = false;
  }

  async #select(requests: readonly ReadRequest[], options: StatementOptions): Promise<readonly Reading[]> {
    const text = requests.some(({ withEpoch }) => withEpoch) ? selectWithEpoch : selectObjects;
    const ranges = JSON.stringify(requests.map((request, at) => ({ ...request, at })));
    const rows = await this.#table.query(text, [this.#prefix, ranges], options);
    const epoch = rows.find(([at]) => at === null)?.[1] ?? undefined;
    const readings = requests.map((): Reading => ({ objects: [], epoch }));
    for (const [at, name, bytes, storedAtMs, base64] of rows) {
      if (at === null) continue;
      const body = base64 === null ? {} : { body: Buffer.from(base64!, "base64") };
      readings[Number(at)]!.objects.push({ name: name!, bytes: Number(bytes), storedAtMs: Number(storedAtMs), ...body });
    }
    for (const { objects } of readings) objects.sort((a, b) => (a.name < b.name ? -1 : 1));
    return readings;
  }
}

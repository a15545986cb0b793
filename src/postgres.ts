/** The entry point `d-engine/postgres`. It loads the application's driver, `pg` or postgres.js, at the first statement. */
import { PostgresBucket, type PostgresStoreOptions } from "./backup/buckets/postgres-bucket.ts";
import type { ObjectStore } from "./client/backup-access.ts";
import { checkOptions } from "./client/validation.ts";
import type { PostgresConnection } from "./postgres/connection.ts";

export type { PostgresStoreOptions };
export type { PostgresConnection } from "./postgres/connection.ts";
export { runDrizzleTransaction } from "./features/outbox/adapters/drizzle-transactions.ts";
export { openOutbox } from "./features/outbox/adapters/outbox.ts";
export type {
  Outbox,
  OutboxBacklog,
  OutboxOptions,
  OutboxTransaction,
  SqlExecutor,
} from "./features/outbox/adapters/outbox-api.ts";

const STORE_OPTIONS: ReadonlySet<string> = new Set(["prefix", "tableSchema"]);

/**
 * Creates a store for `discovery` and `backup` from a pool's settings, with a prefix or a schema. Without either, pass them the
 * URL or the pool itself. A string as the second argument is the prefix. Close the store after the engine. Throws
 * INVALID_ARGUMENT.
 *
 * @example
 * const store = createPostgresStore(pool, { prefix: "staging" });
 * const engine = await Engine.open({ discovery: store, backup: { store }, peer: { joinKey } });
 */
export function createPostgresStore(
  database: string | PostgresConnection,
  options: PostgresStoreOptions | string = {},
): ObjectStore & { close(): void } {
  if (typeof options === "string") return new PostgresBucket(database, "database", { prefix: options });
  checkOptions(options, STORE_OPTIONS, "options");
  return new PostgresBucket(database, "database", options ?? {});
}

/** The entry point `d-engine/postgres`. It loads the application's driver, `pg` or postgres.js, at the first statement. */
import { PostgresBucket } from "./backup/buckets/postgres-bucket.ts";
import type { ObjectStore } from "./client/backup-access.ts";
import { createNodeClock } from "./host/node-clock.ts";
import type { PostgresConnection } from "./postgres/connection.ts";

export type { PgConnection, PostgresConnection, PostgresJsConnection } from "./postgres/connection.ts";
export { openOutbox } from "./features/queues/adapters/outbox/outbox.ts";
export type { Outbox, OutboxBacklog, OutboxOptions, OutboxTransaction } from "./features/queues/adapters/outbox/outbox-api.ts";

/**
 * Creates a store for `discovery` and `backup` under a prefix, so that deployments can share a database. Without a prefix, pass
 * them the URL or the pool itself. The store opens up to four connections with the pool's settings. Close it after the engine.
 * Throws INVALID_ARGUMENT.
 *
 * @example
 * const store = createPostgresStore(pool, "staging");
 * const engine = await Engine.open({ discovery: store, backup: { url: store }, peer: { joinKey } });
 */
export function createPostgresStore(database: string | PostgresConnection, prefix?: string): ObjectStore & { close(): void } {
  return new PostgresBucket(database, "database", createNodeClock(), prefix);
}

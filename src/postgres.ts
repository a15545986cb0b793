/** The entry point `d-engine/postgres`. It loads the application's driver, `pg` or postgres.js, at the first statement. */
export type { PgConnection, PostgresConnection, PostgresJsConnection } from "./postgres/connection.ts";
export { openOutbox } from "./features/queues/adapters/outbox.ts";
export type { Outbox, OutboxBacklog, OutboxOptions, OutboxTransaction } from "./features/queues/adapters/outbox-api.ts";

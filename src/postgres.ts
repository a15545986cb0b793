/** The entry point `d-engine/postgres`. It loads the application's driver, `pg` or postgres.js, at the first statement. */
export type { PgConnection, PostgresConnection, PostgresJsConnection } from "./postgres/connection.ts";

/** The ways to name a PostgreSQL database. Unlike the rest of this directory, this file is loaded at startup. */

/** A `Pool` or a `Client` of the package `pg`. */
export interface PgConnection {
  readonly query: (...values: never[]) => unknown;
}

/** An instance of postgres.js, or one of its transactions. */
export interface PostgresJsConnection {
  readonly unsafe: (...values: never[]) => unknown;
}

export type PostgresConnection = PgConnection | PostgresJsConnection;

/**
 * An "@" after the host means that the password has an unescaped "/", "?" or "#", and that a part of it would
 * be shown as the host.
 */
const POSTGRES_URL =
  /^postgres(?:ql)?:\/\/(?:[^/?#]*@)?((?:(?:[\w.%-]+|\[[\da-f:.]+\])(?::\d+)?(?:,|(?=[/?]|$)))*(?:\/[^@?#]*)?)(?:\?[^@#]*)?$/i;

export const POSTGRES_URL_PROBLEM =
  "must be postgres://USER:PASSWORD@HOST:PORT/DATABASE, with special characters percent-encoded";

export function isPostgresUrl(text: string): boolean {
  return /^postgres(?:ql)?:/i.test(text);
}

/** Returns the URL without its user, password and parameters, or undefined if it is malformed. */
export function redactPostgresUrl(url: string): string | undefined {
  const [, location] = POSTGRES_URL.exec(url) ?? [];
  return location === undefined ? undefined : `postgres://${location}`;
}

/** Masks the passwords of the PostgreSQL URLs in a text, also of malformed ones. */
export function maskPostgresPasswords(text: string): string {
  return text.replace(/(postgres\S{0,20}:\/\/[^:\s]*:)\S*@/gi, "$1***@").replace(/([?&]\w*password=)[^&\s]+/gi, "$1***");
}

export function isPostgresConnection(value: unknown): value is PostgresConnection {
  const { query, unsafe } = (value ?? {}) as Partial<PgConnection & PostgresJsConnection>;
  return typeof query === "function" || typeof unsafe === "function";
}

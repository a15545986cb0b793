/** Hides the differences between `pg` and postgres.js (docs/decisions/166-keep-the-bucket-in-postgresql.md). */
import { invalidArgument } from "../errors.ts";
import { POSTGRES_URL_PROBLEM, redactPostgresUrl, isPostgresConnection, type PostgresConnection } from "./connection.ts";
import loadPostgresDriver from "./load-postgres-driver.cts";

/** Maximum connections of one pool. Small databases allow about 20 in all. */
const POSTGRES_CONNECTIONS_MAX = 2;
/** Connections are replaced at this age, so that they leave a deposed primary that still accepts them. */
const POSTGRES_CONNECTION_SECONDS = 60;
/** Timeout for connecting. It only frees the socket, because each statement has a timeout of its own. */
const POSTGRES_CONNECT_SECONDS = 60;

/** The drivers encode other types differently, so a statement casts from text, as in `$1::text::jsonb`. */
export type SqlValue = string | Uint8Array | null;
/** An application may have replaced the parsers of other types, so a statement casts its columns to text. */
export type SqlRow = readonly (string | null)[];

export interface DriverPool {
  readonly connection: PostgresConnection;
  /** Also drops the connections that are in use. */
  end(): void;
}

export interface PoolFactory {
  /** For messages. It contains no secret. */
  readonly url: string;
  create(): Promise<DriverPool>;
}

type DriverSettings = Readonly<Record<string, unknown>>;

interface PgPool {
  readonly options: DriverSettings;
  readonly Client: new (settings: DriverSettings) => DriverSettings;
  readonly _clients?: readonly PgClient[];
  query(statement: object): Promise<{ readonly rows?: readonly SqlRow[] }>;
  listeners(event: string): ((client: PgClient) => void)[];
  on(event: string, listener: (client: PgClient) => void): void;
  end(): Promise<void>;
}
type PgClient = Pick<PgPool, "end"> & { readonly _connected: boolean; readonly connection?: { stream: { destroy(): void } } };
type PgPoolClass = new (settings: DriverSettings) => PgPool;

interface PostgresJs {
  readonly options: DriverSettings;
  unsafe(text: string, values: readonly SqlValue[]): { values(): Promise<readonly SqlRow[]> };
  end(options: { readonly timeout: number }): Promise<void>;
}
type CreatePostgresJs = (settings: string | DriverSettings) => PostgresJs;

/**
 * Runs one statement on a connection as it is, for example inside its transaction, and rejects with the driver's error. The
 * statement is unnamed, so it works through a pooler in transaction mode.
 */
export async function runStatement(
  connection: PostgresConnection,
  text: string,
  values: readonly SqlValue[] = [],
): Promise<readonly SqlRow[]> {
  if ("unsafe" in connection) return await (connection as PostgresJs).unsafe(text, values).values();
  return (await (connection as PgPool).query({ text, values, rowMode: "array" })).rows ?? [];
}

/** Takes only the settings of an application's pool, so that its load cannot delay a statement. Throws INVALID_ARGUMENT. */
export function createPoolFactory(source: string | PostgresConnection, argument: string): PoolFactory {
  if (typeof source === "string") {
    const url = redactPostgresUrl(source);
    if (url === undefined) throw invalidArgument(argument, POSTGRES_URL_PROBLEM);
    return { url, create: () => createPoolFromUrl(source, argument) };
  }
  if (isPostgresConnection(source) && "unsafe" in source && "options" in source) {
    const { options } = source as PostgresJs;
    return { url: formatUrl(options), create: async () => createPostgresJsPool(await requirePostgresJs(argument), options) };
  }
  if (!(isPostgresConnection(source) && "Client" in source && "options" in source))
    throw invalidArgument(argument, "must be a URL, a Pool of pg or an instance of postgres.js, not a single connection");
  const pool = source as PgPool;
  // The password is not enumerable.
  const settings = { ...pool.options, ...("password" in pool.options && { password: pool.options["password"] }) };
  const { connectionString } = pool.options;
  const url = typeof connectionString === "string" ? redactPostgresUrl(connectionString) : formatUrl(new pool.Client(settings));
  const create = async (): Promise<DriverPool> =>
    createPgPool(pool.constructor as PgPoolClass, settings, pool.listeners("connect"));
  return { url: url ?? "postgres://", create };
}

function formatUrl({ host, port, database }: DriverSettings): string {
  return `postgres://${String(host)}:${String(port)}/${String(database)}`;
}

async function createPoolFromUrl(url: string, argument: string): Promise<DriverPool> {
  const pg = await loadDriver<{ readonly Pool: PgPoolClass }>("pg");
  if (pg !== undefined) return createPgPool(pg.Pool, { connectionString: url }, []);
  const postgres = await requirePostgresJs(argument);
  return createPostgresJsPool(postgres, postgres(url).options);
}

async function requirePostgresJs(argument: string): Promise<CreatePostgresJs> {
  const postgres = await loadDriver<CreatePostgresJs>("postgres");
  if (postgres === undefined) throw invalidArgument(argument, "requires a PostgreSQL driver; install the package pg or postgres");
  return postgres;
}

async function loadDriver<T>(name: "pg" | "postgres"): Promise<T | undefined> {
  // Fall back to import(), which works in ES module bundles that lack require().
  const driver = ((loadPostgresDriver as (name: string) => unknown)(name) ??
    (await import(/* webpackIgnore: true */ /* @vite-ignore */ name).catch(() => undefined))) as { default?: T } | undefined;
  return driver?.default ?? (driver as T | undefined);
}

/** `onConnect` has the application's listeners, which may set the role or the search path. */
function createPgPool(Pool: PgPoolClass, settings: DriverSettings, onConnect: ReturnType<PgPool["listeners"]>): DriverPool {
  const pool = new Pool({
    ...settings,
    min: 0,
    max: POSTGRES_CONNECTIONS_MAX,
    allowExitOnIdle: true,
    idleTimeoutMillis: POSTGRES_CONNECTION_SECONDS * 1_000,
    maxLifetimeSeconds: POSTGRES_CONNECTION_SECONDS,
    connectionTimeoutMillis: POSTGRES_CONNECT_SECONDS * 1_000,
    query_timeout: 0,
  });
  for (const listener of onConnect) pool.on("connect", listener);
  pool.on("error", () => {}); // An idle connection has closed, and the pool replaces it.
  // No event announces a client that is still connecting. It would keep the process alive until its timeout, even after end().
  const drop = (client: PgClient): unknown => (client._connected ? client.end() : client.connection?.stream.destroy());
  return { connection: pool, end: () => void Promise.allSettled([pool.end(), ...(pool._clients ?? []).map(drop)]) };
}

/** postgres.js takes parsed options as they are, which is how it opens its own connection for LISTEN. */
function createPostgresJsPool(postgres: CreatePostgresJs, options: DriverSettings): DriverPool {
  const sql = postgres({
    ...options,
    min: 0,
    max: POSTGRES_CONNECTIONS_MAX,
    unref_sockets: true,
    max_lifetime: POSTGRES_CONNECTION_SECONDS,
    connect_timeout: POSTGRES_CONNECT_SECONDS,
    query_timeout: 0,
    // Some poolers hang on pipelined statements.
    max_pipeline: 1,
    // The default grows to 20 seconds. Callers have delays of their own.
    backoff: () => 0.1,
    onnotice: () => {},
    parameters: {},
    shared: { ...(options["shared"] as object) },
  });
  return { connection: sql, end: () => void Promise.allSettled([sql.end({ timeout: 0 })]) };
}

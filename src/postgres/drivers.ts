/** Hides the differences between `pg` and postgres.js. It uses only what their documentation or their published types declare. */
import { Socket } from "node:net";
import { invalidArgument } from "../errors.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { POSTGRES_URL_PROBLEM, redactPostgresUrl, isPostgresConnection, type PostgresConnection } from "./connection.ts";
import loadPostgresDriver from "./load-postgres-driver.cts";

/**
 * postgres.js sends a URL's unknown parameters to the server, which rejects those of other libraries, such as Prisma's `schema`.
 * Our statements depend on no other setting than these.
 */
const STARTUP_PARAMETERS: ReadonlySet<string> = new Set(["application_name", "options", "role"]);

/** Timeout for connecting, which takes up to eight round trips. */
export const POSTGRES_CONNECT_TIMEOUT_MS = 30_000;

const CLOSED_WHILE_CONNECTING = "the server closed the connection; it may have too many";

/** The drivers encode other types differently, so a statement casts from text, as in `$1::text::jsonb`. */
export type SqlValue = string | Uint8Array | null;
/** An application may have replaced the parsers of other types, so a statement casts its columns to text. */
export type SqlRow = readonly (string | null)[];

/** One connection, which its first statement opens. */
export interface DriverConnection {
  /** Rejects with the driver's error. */
  run(text: string, values: readonly SqlValue[]): Promise<readonly SqlRow[]>;
  /** Also drops a connection that is in use, or still connecting. */
  end(): void;
}

/** Opens connections with the settings of one URL or pool. */
export interface Connector {
  /** Equal for connectors that log in to one database as one user. */
  readonly target: unknown;
  /** Undefined if a function supplies it. */
  readonly password: string | undefined;
  /** Calls that function. */
  readonly supplyPassword: PasswordSupplier | undefined;
  /** The driver's TLS settings, for comparison. */
  readonly tls: unknown;
  /** Whether a hook or a startup parameter may set another role than the user's. */
  readonly mayChangeRole: boolean;
  /** `onClosed` is called when the connection has been lost. `password` replaces the connector's own. */
  connect(onClosed: () => void, password?: PasswordSupplier): DriverConnection;
}

type PasswordSupplier = () => unknown;

/** What an option names as a database. */
export interface DatabaseSource {
  /** For messages. It contains no secret. */
  readonly url: string;
  /** Rejects with INVALID_ARGUMENT if there is no driver, or with the driver's error for its settings. */
  loadConnector(): Promise<Connector>;
}

type DriverSettings = Readonly<Record<string, unknown>>;

interface PgResult {
  readonly rows?: readonly SqlRow[];
}
interface PgQueryable {
  query(statement: object): Promise<PgResult | PgResult[]>;
}
interface PgClient extends PgQueryable {
  readonly connection?: { readonly stream: { destroy(): void } };
  on(event: "error", listener: () => void): void;
  release(): void;
  end(): Promise<void>;
}
interface PgPool extends PgQueryable {
  readonly totalCount: number;
  readonly options: DriverSettings;
  connect(): Promise<PgClient>;
  listeners(event: string): PgListener[];
  listenerCount(event: string): number;
  on(event: string, listener: PgListener): void;
  end(): Promise<void>;
}
type PgListener = (client: PgClient) => void;
type PgPoolClass = new (settings: DriverSettings) => PgPool;
type PgClientClass = new (settings: DriverSettings) => PgClient & DriverSettings;
interface Pg {
  readonly Pool: PgPoolClass;
  readonly Client: PgClientClass;
}

interface PostgresJs {
  readonly options: DriverSettings;
  unsafe(text: string, values: readonly SqlValue[]): { values(): Promise<readonly SqlRow[]> };
  end(options: { readonly timeout: number }): Promise<void>;
}
type CreatePostgresJs = (settings: string | DriverSettings) => PostgresJs;

/**
 * Runs one statement on a connection as it is, for example inside its transaction, and rejects with the driver's error. The
 * statement is unnamed, so it works through a pooler in transaction mode. If it has no values, a SET may precede it.
 */
export async function runStatement(
  connection: PostgresConnection,
  text: string,
  values: readonly SqlValue[] = [],
): Promise<readonly SqlRow[]> {
  if ("unsafe" in connection) {
    const result = await (connection as PostgresJs).unsafe(text, values).values();
    // A list of results lacks the properties of one.
    return "command" in result ? result : (result.at(-1) as readonly unknown[] as SqlRow[]);
  }
  const result = await (connection as PgQueryable).query({ text, values, rowMode: "array" });
  return [result].flat().at(-1)!.rows ?? [];
}

/** Takes only the settings of an application's pool, so that its load cannot delay a statement. Throws INVALID_ARGUMENT. */
export function resolveSource(source: string | PostgresConnection, argument: string): DatabaseSource {
  if (typeof source === "string") {
    const url = redactPostgresUrl(source);
    if (url === undefined) throw invalidArgument(argument, POSTGRES_URL_PROBLEM);
    return { url, loadConnector: () => loadUrlConnector(source, argument) };
  }
  if (isPostgresConnection(source) && "unsafe" in source && "options" in source) {
    const { options } = source as PostgresJs;
    const loadConnector = async (): Promise<Connector> =>
      createPostgresJsConnector((await loadDriver<CreatePostgresJs>("postgres")) ?? rejectMissingDriver(argument), options);
    return { url: formatUrl(options), loadConnector };
  }
  if (!(isPostgresConnection(source) && "totalCount" in source && "options" in source))
    throw invalidArgument(argument, "must be a URL, a Pool of pg or an instance of postgres.js, not a single connection");
  const pool = source as PgPool;
  const { connectionString } = pool.options;
  const url =
    typeof connectionString === "string" ? redactPostgresUrl(connectionString) : formatUrl(withPgDefaults(pool.options));
  return { url: url ?? "postgres://", loadConnector: async () => createPgConnector(pool, await loadDriver<Pg>("pg")) };
}

function formatUrl({ host, port, database }: DriverSettings): string {
  return `postgres://${String(host)}:${String(port)}/${String(database)}`;
}

function formatTarget(settings: DriverSettings): string {
  return `${formatUrl(settings)}?user=${String(settings["user"])}`;
}

/** The choice is final. The drivers verify different things, so trying the other after a failure could skip a check. */
async function loadUrlConnector(url: string, argument: string): Promise<Connector> {
  const pg = await loadDriver<Pg>("pg");
  if (pg !== undefined) return createPgConnector(new pg.Pool({ connectionString: url }), pg);
  const postgres = (await loadDriver<CreatePostgresJs>("postgres")) ?? rejectMissingDriver(argument);
  const { options } = postgres(url);
  const parameters = Object.entries(options["connection"] as object);
  if (parameters.some(([name, value]) => name === "sslrootcert" && value !== "system"))
    throw invalidArgument(argument, "has sslrootcert, which this postgres.js ignores; pass an instance with ssl: { ca } instead");
  const connection = Object.fromEntries(parameters.filter(([name]) => STARTUP_PARAMETERS.has(name)));
  return createPostgresJsConnector(postgres, { ...options, connection });
}

function rejectMissingDriver(argument: string): never {
  throw invalidArgument(argument, "requires a PostgreSQL driver; install the package pg or postgres");
}

export async function loadDriver<T>(name: "pg" | "postgres"): Promise<T | undefined> {
  // Fall back to import(), which works in ES module bundles that lack require().
  const driver = ((loadPostgresDriver as (name: string) => unknown)(name) ??
    (await import(/* webpackIgnore: true */ /* @vite-ignore */ name).catch(() => undefined))) as { default?: T } | undefined;
  return driver?.default ?? (driver as T | undefined);
}

/** Adds the variables and defaults that `pg` documents. It ignores a connection string. */
function withPgDefaults(settings: DriverSettings): DriverSettings {
  // oxlint-disable-next-line no-restricted-globals -- the driver reads them too
  const { env, platform } = process;
  const read = (name: string): unknown => settings[name] || env[`PG${name.toUpperCase()}`];
  const user = read("user") || env[platform === "win32" ? "USERNAME" : "USER"];
  return {
    host: read("host") || "localhost",
    port: read("port") || 5432,
    database: read("database") || user,
    options: read("options"),
  };
}

/** Each connection is a pool of one, so that the application's hooks run on it. */
function createPgConnector(template: PgPool, pg: Pg | undefined): Connector {
  const { options } = template;
  // The class is unknown for a pool of another copy of `pg`, or of a compatible package.
  const Client = (options["Client"] as PgClientClass | undefined) ?? (pg && template instanceof pg.Pool ? pg.Client : undefined);
  const parsed = Client === undefined ? options : new Client(options);
  const { host, port, database, user } = parsed;
  const startupOptions = withPgDefaults(options)["options"] || /[?&]options=/.test(String(options["connectionString"]));
  const connect: Connector["connect"] = (onClosed, password) => {
    let connecting: PgClient | undefined;
    let connected: PgClient | undefined;
    // No event announces a client that is still connecting. It would keep the process alive, even after end().
    function createClient(settings: DriverSettings): PgClient {
      // A connection string would override a password among the settings.
      connecting = Object.assign(new Client!(settings), password && { password });
      return connecting;
    }
    const pool = new (template.constructor as PgPoolClass)({
      ...options,
      // It is not enumerable.
      ...("password" in options && { password: options["password"] }),
      ...(Client && { Client: createClient }),
      connectionTimeoutMillis: Client === undefined ? POSTGRES_CONNECT_TIMEOUT_MS : 0,
      min: 0,
      max: 1,
      allowExitOnIdle: true,
      // ConnectionPool has its own limits.
      idleTimeoutMillis: 0,
      maxLifetimeSeconds: 0,
      maxUses: 0,
      query_timeout: 0,
    });
    pool.on("connect", (client) => {
      connecting = undefined;
      connected = client;
      // The statement in flight reports the error of a client in use.
      client.on("error", () => {});
    });
    for (const listener of template.listeners("connect")) pool.on("connect", listener);
    pool.on("error", onClosed);
    return {
      // The pool's own query() would close the connection after any error.
      run: async (text, values) => {
        const client = await pool.connect();
        (client as { unref?(): void }).unref?.();
        return await runStatement(client, text, values).finally(() => client.release());
      },
      end: () => {
        void Promise.allSettled([pool.end(), connected?.end()]);
        connecting?.on("error", () => {});
        connecting?.connection?.stream.destroy();
      },
    };
  };
  return {
    // A function that opens the socket, like that of the Cloud SQL connector, may lead anywhere.
    target: Client !== undefined && options["stream"] === undefined ? formatTarget(parsed) : options,
    ...describePassword(parsed["password"], { host, port, database, user }),
    tls: parsed["ssl"],
    mayChangeRole: Boolean(template.listenerCount("connect") || options["onConnect"] || options["verify"] || startupOptions),
    connect,
  };
}

/** `parameters` are what the driver passes to a function. */
function describePassword(password: unknown, ...parameters: unknown[]): Pick<Connector, "password" | "supplyPassword"> {
  return {
    password: typeof password === "string" ? password : undefined,
    supplyPassword: typeof password === "function" ? (): unknown => password(...parameters) : undefined,
  };
}

/** Each connection is an instance of its own, with the options of the application's. */
function createPostgresJsConnector(postgres: CreatePostgresJs, options: DriverSettings): Connector {
  const { role, options: startupOptions } = options["connection"] as DriverSettings;
  const connect: Connector["connect"] = (onClosed, password) => {
    let rejectStatement: ((error: Error) => void) | undefined;
    const socket = needsSingleSocket(options) ? createSingleSocket(options) : undefined;
    const sql = postgres({
      ...options,
      ...(socket && { socket: socket.open }),
      ...(password && { pass: password }),
      min: 0,
      max: 1,
      unref_sockets: true,
      // ConnectionPool has its own limits.
      idle_timeout: null,
      max_lifetime: null,
      connect_timeout: 0,
      queue_timeout: 0,
      query_timeout: 0,
      fetch_types: false,
      types: {},
      // The driver would retry some failures to connect in silence. It reports the others before the next iteration.
      backoff: () => {
        createNodeClock().defer(() => rejectStatement?.(new Error(CLOSED_WHILE_CONNECTING)));
        return 1;
      },
      onclose: onClosed,
      onnotice: () => {},
      // The other instance's own state is not an option.
      shared: undefined,
    });
    return {
      run: (text, values) =>
        new Promise((resolve, reject) => {
          rejectStatement = reject;
          runStatement(sql, text, values).then(resolve, reject);
        }),
      end: () => void Promise.allSettled([sql.end({ timeout: 0 })]).then(socket?.destroy),
    };
  };
  const hasOwnSocket = Boolean(options["socket"] || options["path"] || options["open"]) || typeof options["user"] !== "string";
  return {
    target: hasOwnSocket ? options : formatTarget(options),
    ...describePassword(options["pass"]),
    tls: options["ssl"],
    mayChangeRole: Boolean(role || startupOptions),
    connect,
  };
}

/** Version 3 is the one without `query_timeout`. With several hosts, it must reconnect by itself to try the next. */
function needsSingleSocket(options: DriverSettings): boolean {
  return !("query_timeout" in options) && !options["socket"] && (options["host"] as readonly string[]).length === 1;
}

/** postgres.js 3 reconnects without a pause if its socket closes during the login, and never destroys one that it has ended. */
function createSingleSocket(options: DriverSettings): { readonly open: () => Socket; readonly destroy: () => void } {
  const [[host], [port], path] = [options["host"] as [string], options["port"] as [number], options["path"]];
  // The driver takes the name for TLS from `host`.
  const socket = Object.assign(new Socket().unref(), { host, port });
  let isUsed = false;
  return {
    open: () => {
      if (isUsed || socket.destroyed) throw new Error(CLOSED_WHILE_CONNECTING);
      isUsed = true;
      return typeof path === "string" ? socket.connect(path) : socket.connect(port, host);
    },
    destroy: () => void socket.destroy(),
  };
}

/** What the outbox's tests share. */
import { after, before, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, Engine, type Client, type ConnectOptions, type EngineError, type EngineOptions, type Queue } from "d-engine";
import { openOutbox, type Outbox, type OutboxOptions } from "d-engine/postgres";
import { serve } from "d-engine/server";
import pg from "pg";
import { until as untilTrue } from "../../src/host/test/until.ts";
import { PgBouncer, PostgresServer, postgresUrl } from "./postgres.ts";

export const NOT_OPEN: { code: string; message: RegExp } = { code: "INVALID_ARGUMENT", message: /is not an open transaction/ };

export async function transact<T>(pool: pg.Pool, work: (client: pg.PoolClient) => Promise<T>): Promise<T> {
  const client = await pool.connect();
  try {
    await client.query("BEGIN");
    return await work(client).then(
      (result) => client.query("COMMIT").then(() => result),
      (error: unknown) => client.query("ROLLBACK").then(() => Promise.reject(error as Error)),
    );
  } finally {
    client.release();
  }
}

export const openPool = (connectionString: string): pg.Pool => new pg.Pool({ connectionString }).on("error", () => {});

/** Returns a pool whose connections, including the outbox's own, pass each statement's result through `onResult`. */
export function openObservedPool(url: string, onResult: (text: string, rows: readonly unknown[][]) => unknown): pg.Pool {
  return openPool(url).on("connect", (client) => {
    const query = client.query.bind(client) as (statement: unknown) => Promise<pg.QueryResult>;
    client.query = (async (statement: string | pg.QueryConfig) => {
      const result = await query(statement);
      await onResult(typeof statement === "string" ? statement : statement.text, [result].flat().at(-1)!.rows as unknown[][]);
      return result;
    }) as never;
  });
}

export const isPoll = (text: string): boolean => /position >= first|recent ON/.test(text);

/** It leaves the CPU to the database between its polls. */
export const until = (condition: () => boolean | Promise<boolean>): Promise<void> =>
  untilTrue(async () => (await condition()) || sleep(2, false));

export const payloadsOf = async (queue: Pick<Queue, "list">): Promise<unknown[]> =>
  (await queue.list({ limit: 1_000 })).jobs.map(({ data }) => data);

export const countRows = async (pool: pg.Pool, table = "d_engine.d_engine_outbox"): Promise<number> =>
  (await pool.query(`SELECT FROM ${table}`)).rowCount!;

/** Waits until only this many rows are left, all of them held. */
export const untilBacklog = (outbox: Outbox, rows = 0): Promise<void> =>
  until(async () =>
    outbox.getBacklog().then(
      (backlog) => backlog.rows === rows && backlog.heldRows === rows,
      () => false,
    ),
  );

export interface OutboxFixture {
  readonly database: string;
  /** Through PgBouncer, and around it. */
  readonly url: string;
  readonly directUrl: string;
  readonly pool: pg.Pool;
  readonly engine: Engine;
  readonly outbox: Outbox;
  readonly errors: EngineError[];
  readonly warnings: string[];
  /** They run after the test, last first. */
  readonly closers: (() => Promise<unknown>)[];
  readonly open: (client: Client, options?: Partial<OutboxOptions>) => Promise<Outbox>;
  readonly openEngine: (options?: Partial<EngineOptions>) => Promise<Engine>;
  readonly openRemote: (options?: Partial<ConnectOptions>, connectTo?: typeof connect) => Promise<Client>;
  readonly commit: (queue: Queue, data: unknown, options?: object) => Promise<{ readonly id: string }>;
}

export interface OutboxSuite {
  readonly server: PostgresServer;
  /** Each test has a database of its own, behind PgBouncer. */
  readonly setUp: (context: TestContext, options?: Partial<EngineOptions>) => Promise<OutboxFixture>;
}

/** Runs a server for the tests of the current suite. */
export function createOutboxSuite(settings?: Readonly<Record<string, string>>): OutboxSuite {
  let server: PostgresServer;
  let bouncer: PgBouncer;
  let databases = 0;
  before(async () => {
    server = await PostgresServer.start(settings);
    bouncer = await PgBouncer.start(server);
  });
  after(() => Promise.all([bouncer.close(), server.close()]));

  const setUp: OutboxSuite["setUp"] = async (context, options = {}) => {
    const database = `test${++databases}`;
    await server.query(`CREATE DATABASE ${database}`);
    const [url, directUrl] = [postgresUrl(bouncer.port, { database }), postgresUrl(server.port, { database })];
    const [pool, errors, warnings] = [openPool(url), [] as EngineError[], [] as string[]];
    const closers: OutboxFixture["closers"] = [() => pool.end()];
    context.after(async () => {
      for (const close of closers.toReversed()) await close();
      await server.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", [database]);
    });
    const openEngine: OutboxFixture["openEngine"] = async (more) => {
      const log: EngineOptions["log"] = ({ message }) => void (message.startsWith("outbox") && warnings.push(message));
      const opened = await Engine.open({ dataDir: "memory:", thread: "inline", log, ...options, ...more });
      closers.push(() => opened.close());
      return opened;
    };
    const open: OutboxFixture["open"] = (client, more) =>
      openOutbox(Promise.resolve(client), { database: pool, onError: (error) => errors.push(error as EngineError), ...more });
    const engine = await openEngine();
    const outbox = await open(engine);
    await until(() => outbox.state === "running");
    const commit: OutboxFixture["commit"] = (...rest) => transact(pool, (client) => outbox.add(client, ...rest));
    const openRemote: OutboxFixture["openRemote"] = async (more, connectTo = connect) => {
      const listener = await serve(engine, { listen: "127.0.0.1:0" });
      closers.push(() => listener.close());
      const remote = await connectTo({ endpoints: [...listener.addresses], ...more });
      closers.push(() => remote.close());
      return remote;
    };
    return { database, url, directUrl, pool, engine, outbox, errors, warnings, closers, open, openEngine, openRemote, commit };
  };
  return {
    get server() {
      return server;
    },
    setUp,
  };
}

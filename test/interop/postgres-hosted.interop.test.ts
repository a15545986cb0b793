/** @guarantee pairs */
/** Discovery on a database that is slow, allows few connections, rotates passwords, withholds functions or has a private CA. */
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import type { Engine } from "d-engine";
import { createPostgresStore, openOutbox } from "d-engine/postgres";
import { serve } from "d-engine/server";
import pg from "pg";
import postgres from "postgres";
import { PostgresBucket } from "../../src/backup/buckets/postgres-bucket.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { Database } from "../../src/postgres/database.ts";
import { MEMBER_TLS } from "../../src/transport/test/certificates.ts";
import { IS_SHORT, slowTest, unlessShort } from "../support/depth.ts";
import { copyPackage } from "../support/edited-package.ts";
import { repoPath } from "../support/paths.ts";
import { PostgresProxy } from "../support/postgres-proxy.ts";
import { openHostedDatabase, poll, untilRedundant } from "../support/postgres-replicas.ts";
import { POSTGRES_PASSWORD, postgresUrl, WITHOUT_POSTGRES, type PostgresServer } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const SLOW_WAIT_MS = 400_000;

async function startRoute(context: TestContext, server: PostgresServer): Promise<PostgresProxy & { readonly appUrl: string }> {
  const route = await PostgresProxy.start(server);
  context.after(() => route.close());
  return Object.assign(route, { appUrl: postgresUrl(route.port, { user: "app" }) });
}

/** Loads a copy of the package in a project that has only one of the drivers. */
async function loadWithout(driver: "pg" | "postgres"): Promise<typeof Engine> {
  const project = temporaryDirectory();
  copyPackage(project);
  const modules = path.join(project, "node_modules");
  rmSync(modules);
  mkdirSync(modules);
  for (const name of readdirSync(repoPath("node_modules")))
    if (name !== driver) symlinkSync(repoPath(`node_modules/${name}`), path.join(modules, name));
  return ((await import(pathToFileURL(path.join(project, "dist/index.js")).href)) as { Engine: typeof Engine }).Engine;
}

// Copying blocks the event loop, and with it the proxies between the replicas of any test that is running.
const [onlyPg, onlyPostgresJs] = [await loadWithout("postgres"), await loadWithout("pg")];

describe("on a hosted PostgreSQL database", { skip: WITHOUT_POSTGRES, concurrency: 8 }, () => {
  const SOURCES = [
    ["pg", (url: string) => url] as const,
    ...unlessShort([["postgres.js", (url: string) => postgres(url)] as const]),
  ];
  for (const [driver, toSource] of SOURCES)
    test(`a pair with ${driver} starts and fails over while each response is slow`, { timeout: 900_000 }, async (context) => {
      const { replicas, server } = await openHostedDatabase(context);
      const routes = [await startRoute(context, server), await startRoute(context, server)];
      const setDelay = (delayMs: number): void => routes.forEach((route) => (route.delayMs = delayMs));
      const timed = async <T>(step: string, work: Promise<T>): Promise<T> => {
        const startedAt = performance.now();
        return await work.finally(() => context.diagnostic(`${step}: ${Math.round(performance.now() - startedAt)} ms`));
      };
      setDelay(IS_SHORT ? 200 : 3_000);
      const open = async (at: number): Promise<Engine> => {
        const source = toSource(routes[at]!.appUrl);
        const engine = await timed(`start of replica ${at + 1}`, replicas.open(source, { timeoutMs: SLOW_WAIT_MS }));
        await openOutbox(engine, { database: source });
        return engine;
      };
      const [leader, follower] = [await open(0), await open(1)];
      await untilRedundant(leader, follower);
      setDelay(IS_SHORT ? 1_200 : 3_000);
      await sleep(IS_SHORT ? 0 : 5_000);
      await leader.close({ leave: false });
      await timed("failover", follower.put("k", "1"));
      setDelay(0);
    });

  test("a locked outbox delays neither the backup nor the seal, even on one connection", async (context) => {
    const { replicas, server, url } = await openHostedDatabase(context);
    await server.query("ALTER ROLE app CONNECTION LIMIT 1");
    const engine = await replicas.open(new pg.Pool({ connectionString: url }));
    const outbox = await openOutbox(engine, { database: url });
    const migration = new pg.Client(server.url).on("error", () => {});
    await migration.connect();
    await migration.query("BEGIN; LOCK d_engine.d_engine_outbox");
    const backlog = assert.rejects(outbox.getBacklog(), { message: /lock timeout/ });
    await poll(async () => (await migration.query("SELECT FROM pg_locks WHERE NOT granted")).rowCount! > 0);
    // The cluster is new, so each write waits for the backup.
    for (const value of ["1", "2"]) await engine.put("k", value);
    await engine.close();
    await backlog;
    assert.equal((await server.query("SELECT FROM d_engine.d_engine_objects WHERE name LIKE '%seal'")).length, 1);
    await migration.end();
  });

  test("a segment of the tail, for which writes wait, overtakes a slow statement of the backup", async (context) => {
    const { url } = await openHostedDatabase(context);
    const [backup, bucket] = [new Database(url, "url"), new PostgresBucket(url, "url")];
    context.after(() => [backup, bucket].forEach((user) => user.close()));
    await Promise.all([backup.query("SELECT 1"), bucket.create("first", Uint8Array.of(1))]);
    const base = assert.rejects(backup.query("SELECT pg_sleep(600)", [], { timeoutMs: 60_000 }), { code: "CLOSED" });
    assert.ok(await bucket.create("0123456789abcdef/tail/1_1_1-1", Uint8Array.of(1)));
    backup.close();
    await base;
  });

  test("the backup overtakes an outbox's slow statement, and leaves it only one connection", async (context) => {
    const { url } = await openHostedDatabase(context);
    const [backup, outbox] = [new Database(url, "url"), new Database(url, "url", { isOutbox: true })];
    context.after(() => backup.close());
    await Promise.all([backup.query("SELECT 1"), outbox.query("SELECT 1")]);
    const scan = () => assert.rejects(outbox.query("SELECT pg_sleep(600)", [], { timeoutMs: 600_000 }), { code: "CLOSED" });
    const scans = [scan(), scan()];
    for (const _ of [1, 2]) await backup.query("SELECT 1");
    outbox.close();
    await Promise.all([...scans, backup.query("SELECT 1")]);
  });

  for (const [driver, createSource, createPool] of [
    [
      "pg",
      (url: string) => url,
      (url: string, password: () => string) => postgres(url, { password: password as never }),
    ] as const,
    [
      "postgres.js",
      (url: string) => postgres(url),
      (url: string, password: () => string) =>
        new pg.Pool({ host: "127.0.0.1", port: Number(new URL(url).port), user: "app", database: "postgres", password }),
    ] as const,
  ])
    test(`discovery on ${driver} takes only the password from an outbox's pool, whichever came first`, async (context) => {
      const { server, url } = await openHostedDatabase(context);
      let password = POSTGRES_PASSWORD;
      const pool = createPool(url, () => password);
      const outbox = new Database(pool, "database", { isOutbox: true });
      const discovery = new Database(createSource(`${url}?application_name=discovery`), "url");
      context.after(() => [outbox, discovery].forEach((database) => database.close()));
      const readName = async (): Promise<unknown> => (await discovery.query("SELECT current_setting('application_name')"))[0]![0];
      await outbox.query("SELECT 1");
      assert.equal(await readName(), "discovery");
      password = "rotated";
      await server.query("ALTER ROLE app PASSWORD 'rotated'");
      await server.query("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'app'");
      let name: unknown;
      await poll(async () => (name = await readName().catch(() => undefined)) !== undefined);
      assert.equal(name, "discovery");
    });

  test("discovery's connections are encrypted although the backup's and the outbox's settings would not be", async (context) => {
    const { server, url } = await openHostedDatabase(context);
    await server.requireTls(MEMBER_TLS);
    const discovery = new Database(new pg.Pool({ connectionString: url, ssl: { ca: String(MEMBER_TLS.ca) } }), "discovery");
    const [backup, outbox] = [new Database(url, "backup"), new Database(url, "database", { isOutbox: true })];
    context.after(() => [discovery, backup, outbox].forEach((database) => database.close()));
    await discovery.query("SELECT 1");
    await assert.rejects(backup.query("SELECT 1"), { message: /add sslmode=require/ });
    await outbox.query("SELECT 1");
    await Promise.all([outbox.query("SELECT pg_sleep(0.2)"), discovery.query("SELECT 1", [], { lane: "discovery" })]);
    assert.equal(discovery.connectProblem, undefined);
  });

  test("an outbox that verifies certificates never uses the connection of a user that does not", async (context) => {
    const { server, url } = await openHostedDatabase(context);
    await server.requireTls(MEMBER_TLS);
    const open = (rejectUnauthorized: boolean, isOutbox: boolean): Database =>
      new Database(new pg.Pool({ connectionString: url, ssl: { rejectUnauthorized } }), "database", { isOutbox });
    for (const isOutbox of [false, true]) {
      const [lenient, strict] = [open(false, isOutbox), open(true, true)];
      try {
        await lenient.query("SELECT 1");
        await assert.rejects(strict.query("SELECT 1"), { message: /CA certificate/ });
      } finally {
        for (const database of [lenient, strict]) database.close();
      }
    }
  });

  test("a timeout cancels no statement of the application, however little of it the server shows", async (context) => {
    const { server, url, queryAsApp } = await openHostedDatabase(context);
    await queryAsApp("CREATE TABLE orders ()");
    const [holder, hidden, similar] = [new pg.Client(server.url), new pg.Client(url), new pg.Client(url)];
    for (const client of [holder, hidden, similar]) await client.on("error", () => {}).connect();
    await server.query("GRANT SET ON PARAMETER track_activities TO app");
    await hidden.query("SET track_activities = off");
    await holder.query("BEGIN; LOCK orders");
    const waiting = Promise.all([hidden.query("TABLE orders"), similar.query("TABLE orders")]);
    await poll(async () => (await holder.query("SELECT FROM pg_locks WHERE NOT granted")).rowCount === 2);
    const database = new Database(url, "url");
    context.after(() => database.close());
    await assert.rejects(database.query("TABLE orders LIMIT 1", [], { timeoutMs: 500 }), { code: "UNAVAILABLE" });
    // It follows the cancellation.
    await database.query("SELECT 1");
    await holder.query("COMMIT");
    await waiting;
    await Promise.all([holder.end(), hidden.end(), similar.end()]);
  });

  test("a pool whose hook sets another role shares no connection", async (context) => {
    const { server, url } = await openHostedDatabase(context);
    await server.query("CREATE ROLE owner; GRANT owner TO app");
    const hooked = (text: string) => new pg.Pool({ connectionString: url }).on("connect", (client) => void client.query(text));
    const databases = [url, hooked("SET ROLE owner"), hooked("SET search_path TO shop")].map((each) => new Database(each, "url"));
    context.after(() => databases.forEach((database) => database.close()));
    const readSession = async (at: number) =>
      (await databases[at]!.query("SELECT current_user::text, pg_backend_pid()::text"))[0]!;
    await readSession(0);
    assert.equal((await readSession(1))[0], "owner");
    // A slow login may have left the first pool with a second connection.
    const backends = (await server.query("SELECT pid::text FROM pg_stat_activity")).map((row) => row["pid"]);
    const [role, backend] = await readSession(2);
    assert.equal(role, "app");
    assert.ok(backends.includes(backend), "a pool with the same role has its own connection");
  });

  for (const [driver, toSource] of [
    ["pg", (url: string) => url] as const,
    ["postgres.js", (url: string) => postgres(url)] as const,
  ]) {
    test(`a connection of ${driver} is replaced only once a new one works`, async (context) => {
      const { server, url } = await openHostedDatabase(context);
      const database = new Database(toSource(url), "url");
      context.after(() => database.close());
      const readBackend = async (): Promise<unknown> => (await database.query("SELECT pg_backend_pid()::text"))[0]![0];
      const backend = await readBackend();
      await server.query("ALTER ROLE app NOLOGIN");
      // This error makes the connections due for replacement, as their age does.
      await assert.rejects(database.query("DO $$ BEGIN RAISE read_only_sql_transaction; END $$"), { message: /read-only/ });
      await poll(() => /not permitted to log in/.test(database.connectProblem ?? ""));
      assert.equal(await readBackend(), backend);
      assert.equal((await database.query("SELECT 'discovery'", [], { lane: "discovery" })).length, 1);
      await server.query("ALTER ROLE app LOGIN");
      await poll(async () => (await readBackend()) !== backend);
      assert.equal(database.connectProblem, undefined);
    });

    test(`one connection of ${driver} suffices, and none is an error that says why`, async (context) => {
      const { replicas, server, url } = await openHostedDatabase(context);
      await server.query("ALTER ROLE app CONNECTION LIMIT 0");
      const store = createPostgresStore(toSource(url));
      await assert.rejects(store.has("object"), { code: "UNAVAILABLE", message: /too many/ });
      store.close();
      await server.query("ALTER ROLE app CONNECTION LIMIT 1");
      const engine = await replicas.open(toSource(url));
      await engine.put("k", "1");
      await engine.close();
    });
  }

  for (const waitMs of [0, ...unlessShort([65_000])])
    test(`the last replica seals ${waitMs} ms after its password was rotated`, async (context) => {
      const { replicas, server, url } = await openHostedDatabase(context);
      const engine = await replicas.open(url);
      await server.query("ALTER ROLE app PASSWORD 'rotated'");
      await sleep(waitMs);
      if (waitMs > 0) assert.match(engine.health().reasons.join(), /failed to open a new connection.*password authentication/);
      await engine.put("k", "1");
      await engine.close();
      const next = await replicas.open(url.replace(/:[^:]*@/, ":rotated@"));
      assert.equal((await next.get("k"))?.text(), "1");
    });

  for (const fault of ["unreachable", ...unlessShort(["slow"] as const)] as const)
    test(`health() and the doctor report a database that is ${fault === "slow" ? "silent" : fault}`, async (context) => {
      const { replicas, server } = await openHostedDatabase(context);
      const route = await startRoute(context, server);
      // While its backup is synchronous, a cluster stops without the database.
      const engine = await replicas.open(route.appUrl, { backup: { url: route.appUrl, intervalMs: 100, synchronousForMs: 0 } });
      await using listener = await serve(engine, { listen: "127.0.0.1:0" });
      const FAILING = /the discovery bucket is failing: [^"]*postgres:\/\/127/;
      route.setFault(fault);
      await poll(() => FAILING.test(engine.health().reasons.join()));
      assert.equal(engine.health().ready, true);
      assert.match((await run(["doctor", "--endpoints", listener.addresses[0]!, "-o", "json"])).stdout, FAILING);
      route.setFault(undefined);
      await poll(() => engine.health().reasons.length === 0);
    });

  const WITHHELD = {
    "are revoked": "REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC",
    fail: `ALTER FUNCTION pg_catalog.pg_current_wal_lsn() RENAME TO withheld;
      CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql
      AS $$ BEGIN RAISE object_not_in_prerequisite_state; END $$`,
  };
  for (const [how, sql] of Object.entries(WITHHELD).slice(IS_SHORT ? 1 : 0))
    test(`if the WAL functions ${how}, a pair works, and no two servers share an epoch`, async (context) => {
      const { replicas, server, url } = await openHostedDatabase(context);
      await server.query(sql);
      const pair = [await replicas.open(url), await replicas.open(url)] as const;
      await untilRedundant(...pair);
      await pair[0].close({ leave: false });
      await pair[1].put("k", "1");
      assert.ok(replicas.countLogs(/pg_current_wal_lsn.*each restart of the database is treated as a failover/) > 0);
      assert.equal(replicas.countLogs(/standby/), 0);

      const standby = await server.startStandby();
      context.after(() => standby.close());
      const readEpoch = ({ port }: PostgresServer): Promise<string> => {
        const store = createPostgresStore(postgresUrl(port, { user: "app" }));
        return store.readEpoch!().finally(() => store.close());
      };
      await assert.rejects(readEpoch(standby), { message: /is a standby/ });
      await standby.promote();
      assert.notEqual(await readEpoch(standby), await readEpoch(server));
    });

  slowTest(
    "the application's URL works with either driver, and a setting that cannot work is rejected with its remedy",
    async (context) => {
      const { replicas, server, url } = await openHostedDatabase(context);
      const check = async (parameters: string, library?: typeof Engine): Promise<void> => {
        await (await replicas.open(`${url}?${parameters}`, { library })).close();
      };
      const rejects = (message: RegExp, parameters: string, library?: typeof Engine): Promise<void> =>
        assert.rejects(check(parameters, library), { code: "INVALID_ARGUMENT", message });
      for (const library of [onlyPg, onlyPostgresJs]) {
        await check("schema=public&connection_limit=5&pgbouncer=true&prefix=a", library);
        await rejects(/unrecognized configuration parameter.*remove it/, "options=-c%20unknown%3D1", library);
        await rejects(/sslmode=disable/, "sslmode=require", library);
        await rejects(/ENOENT/, "sslrootcert=missing.pem", library);
      }

      await server.requireTls(MEMBER_TLS);
      const ca = path.join(temporaryDirectory(), "ca.pem");
      writeFileSync(ca, String(MEMBER_TLS.ca));
      for (const library of [onlyPg, onlyPostgresJs, undefined]) {
        await rejects(/add sslmode=require/, "", library);
        await rejects(/certificate.*add sslrootcert=FILE/, "sslmode=verify-full", library);
        await check(`sslmode=verify-full&sslrootcert=${encodeURIComponent(ca)}`, library);
      }
      // postgres.js would accept the certificate that pg rejects, so it must not get a second try.
      for (const library of [onlyPg, undefined])
        await rejects(/CA certificate.*add sslrootcert=FILE/, "sslmode=require", library);
      await check("sslmode=require", onlyPostgresJs);
      await replicas.open(new pg.Pool({ connectionString: url, ssl: { ca: String(MEMBER_TLS.ca) } }));
    },
  );
});

// It runs alone. Other tests delay the proxy, and a replica hedges an attempt to connect that seems to hang.
test(
  "a replica with an outbox has three connections with a URL and two with a pool, and neither a locked outbox nor the application delays a tiebreak",
  { skip: WITHOUT_POSTGRES },
  async (context) => {
    const { replicas, server } = await openHostedDatabase(context);
    const routes = [await startRoute(context, server), await startRoute(context, server)];
    const pools = [new pg.Pool({ connectionString: routes[0]!.appUrl }), postgres(routes[1]!.appUrl)] as const;
    const pair = [await replicas.open(routes[0]!.appUrl), await replicas.open(pools[1])] as const;
    for (const [at, engine] of pair.entries())
      for (const name of ["one", "two"]) await openOutbox(engine, { database: pools[at]!, name, onError: () => {} });
    await untilRedundant(...pair);
    // The long form covers the replacement of the connections.
    for (const end = performance.now() + (IS_SHORT ? 3_000 : 70_000); performance.now() < end; await sleep(100))
      await pair[0].put("k", "0");
    // An outbox that has a pool to itself opens its next connection before it closes the last. That makes four, unless
    // the bucket is replacing one of its own at that moment.
    const [withUrl, withPool] = [routes[0]!.peakConnections, routes[1]!.peakConnections];
    assert.ok(withUrl === 3 || (withUrl === 4 && !IS_SHORT), `${withUrl} connections`);
    assert.equal(withPool, 2);

    const migration = new pg.Client(server.url);
    await migration.connect();
    await migration.query("BEGIN; LOCK d_engine.d_engine_outbox");
    await poll(async () => (await migration.query("SELECT FROM pg_locks WHERE NOT granted")).rowCount! > 0);
    await pair[0].close({ leave: false });
    await pair[1].put("k", "1");
    await migration.end();
  },
);

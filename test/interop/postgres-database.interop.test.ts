import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { after, before, describe, test } from "node:test";
import { inspect } from "node:util";
import pg from "pg";
import postgres from "postgres";
import { PgBouncer, POSTGRES_PASSWORD, PostgresServer, postgresUrl, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { until } from "../../src/host/test/until.ts";
import type { PostgresConnection } from "../../src/postgres/connection.ts";
import { Database, type StatementOptions } from "../../src/postgres/database.ts";
import { runStatement } from "../../src/postgres/drivers.ts";
import { SqlTable } from "../../src/postgres/sql-table.ts";

type Source = string | (PostgresConnection & { end(): Promise<void> });

const SOURCES: Readonly<Record<string, (url: string) => Source>> = {
  "a URL": (url) => url,
  "a pool of pg": (url) => {
    const { username: user, password, port, pathname } = new URL(url);
    return new pg.Pool({ host: "127.0.0.1", port: Number(port), user, password, database: pathname.slice(1), max: 1 });
  },
  "postgres.js": (url) => postgres(url, { max: 1, transform: postgres.camel }),
};

describe("a database", { skip: WITHOUT_POSTGRES }, () => {
  let server: PostgresServer;
  let standby: PostgresServer;
  let bouncer: PgBouncer;
  const closers: (() => unknown)[] = [];
  before(async () => {
    server = await PostgresServer.start();
    await server.query(`CREATE ROLE "Limited" LOGIN PASSWORD '${POSTGRES_PASSWORD}'`);
    await server.query('CREATE DATABASE "full"');
    await server.query('ALTER DATABASE "full" SET default_transaction_read_only = on');
    [standby, bouncer] = await Promise.all([server.startStandby(), PgBouncer.start(server)]);
  });
  after(async () => {
    await Promise.all(closers.map((close) => close()));
    await Promise.all([bouncer.close(), standby.close(), server.close()]);
  });

  for (const [index, [name, createSource]] of Object.entries(SOURCES).entries()) {
    const open = (url: string, source = createSource(url)): Database => {
      const database = new Database(source, "database");
      closers.push(() => (database.close(), typeof source === "string" || source.end()));
      return database;
    };
    const tableOf = (database: Database, table: string): SqlTable =>
      new SqlTable(database, { name: table, columns: "id text PRIMARY KEY", privileges: "SELECT" }, `${table}-${index}`);
    const select = (database: Database, table: SqlTable) => table.withTable(() => database.query(`TABLE ${table.name}`));

    test(`from ${name} runs concurrent statements through PgBouncer`, async () => {
      const database = open(bouncer.url);
      assert.equal(database.url, `postgres://127.0.0.1:${bouncer.port}/postgres`);
      const statements = Array.from({ length: 50 }, async (_, at) => {
        const rows = await database.query("SELECT $1::text, encode($2::bytea, 'hex'), $3::text", [
          `é${at}`,
          Uint8Array.of(0, 255),
          null,
        ]);
        assert.deepEqual([...rows], [[`é${at}`, "00ff", null]]);
      });
      await Promise.all(statements);
    });

    test(`from ${name} passes an outbox any value, and keeps its lock timeout to its own transactions`, async () => {
      const source = createSource(bouncer.url);
      const outbox = new Database(source, "database", { isOutbox: true });
      closers.push(() => (outbox.close(), typeof source === "string" || source.end()));
      const value = "é'\\'; $2 $& \"";
      const text = `SELECT $1::text AS "$2", encode($2::bytea, 'hex'), $3::text, '$1', current_setting('lock_timeout')`;
      assert.deepEqual(
        [...(await outbox.query(text, [value, Uint8Array.of(0, 255), null]))],
        [[value, "00ff", null, "$1", "200ms"]],
      );
      assert.deepEqual([...(await open(bouncer.url).query("SELECT current_setting('lock_timeout')"))], [["0"]]);
    });

    test(`from ${name} creates a schema and a table while others do the same`, async () => {
      // Each role has connections of its own.
      const roles = Array.from({ length: 6 }, (_, at) => `racer${index}_${at}`);
      for (const role of roles) await server.query(`CREATE ROLE ${role} SUPERUSER LOGIN PASSWORD '${POSTGRES_PASSWORD}'`);
      const databases = roles.map((user) => open(postgresUrl(server.port, { user })));
      await Promise.all(databases.map((database) => database.query("SELECT 1")));
      await Promise.all(databases.map((database) => select(database, tableOf(database, "raced"))));
      for (const database of databases) database.close();
    });

    test(`from ${name} gives a role that may not create a table the SQL that does`, async () => {
      const database = open(postgresUrl(server.port, { user: "Limited" }));
      const table = tableOf(database, "granted");
      const message = await select(database, table).then(String, String);
      assert.match(message, /Either set tableSchema/);
      await server.query(message.split("database: ")[1]!);
      await select(database, table);
    });

    test(`from ${name} rejects with typed errors that contain no password`, async () => {
      for (const [url, code, message] of [
        [server.url.replace("@", "x@"), "PERMISSION_DENIED", /password authentication failed/],
        [postgresUrl(server.port, { database: "missing" }), "NOT_FOUND", /"missing" does not exist/],
        [postgresUrl(1), "UNAVAILABLE", /ECONNREFUSED/],
        [standby.url, "PERMISSION_DENIED", /is a standby; use the address of the primary/],
        [postgresUrl(server.port, { database: "full" }), "PERMISSION_DENIED", /^(?!.*standby).*is read-only/],
        [bouncer.url.replace("@", "x@"), "PERMISSION_DENIED", /authentication failed/],
      ] as const) {
        const database = open(url);
        const failure = tableOf(database, "never")
          .findAll()
          .then(() => database.query("CREATE TABLE never ()"));
        await assert.rejects(failure, { code, message });
        assert.ok(
          !inspect(await failure.catch((error: unknown) => error), { depth: 9, showHidden: true }).includes(POSTGRES_PASSWORD),
        );
      }
    });

    test(`from ${name} fails only the statement that times out, and aborts the others when it closes`, async () => {
      await server.query(`CREATE DATABASE hanging${index}`);
      const database = open(postgresUrl(server.port, { database: `hanging${index}` }));
      const hang = (options: StatementOptions) => database.query("DO $$ BEGIN PERFORM pg_sleep(600); END $$", [], options);
      const aborted = assert.rejects(hang({ lane: "discovery", timeoutMs: 60_000 }), { code: "CLOSED" });
      const timedOut = assert.rejects(hang({ timeoutMs: 300 }), { code: "UNAVAILABLE", mayHaveApplied: true });
      // Its own timeout starts when it is sent.
      await Promise.all([timedOut, database.query("SELECT 1")]);
      database.close();
      await aborted;
    });

    test(`from ${name} drops a connection that the server has not answered when it closes`, async (context) => {
      const silent = createServer().listen(0, "127.0.0.1");
      context.after(() => silent.close());
      await once(silent, "listening");
      const database = open(postgresUrl((silent.address() as AddressInfo).port));
      const aborted = assert.rejects(database.query("SELECT 1"), { code: "CLOSED" });
      const [socket] = (await once(silent, "connection")) as [Socket];
      context.after(() => socket.destroy());
      socket.on("error", () => {});
      await once(socket, "data");
      database.close();
      await aborted;
      // The attempt would time out only after 30 seconds.
      await until(() => socket.closed, 10_000);
    });

    test(`from ${name} leaves no backend behind that waits for a lock, and cancels nobody else's`, async (context) => {
      const [table, database] = [`locked${index}`, open(bouncer.url)];
      const [holder, other] = [new pg.Client(server.url), new pg.Client(server.url)];
      context.after(() => Promise.all([holder.end(), other.end()]));
      await Promise.all([holder.connect(), other.connect(), server.query(`CREATE TABLE ${table} (id text)`)]);
      await holder.query(`BEGIN; LOCK ${table}`);
      const untilWaiting = (count: number): Promise<void> =>
        until(async () => (await holder.query("SELECT FROM pg_locks WHERE NOT granted")).rowCount === count);
      const unrelated = other.query(`SELECT FROM ${table}`);
      await untilWaiting(1);
      // The server shows only the first kilobyte of a statement.
      const text = `SELECT id FROM ${table} WHERE id <> '${"x".repeat(2_000)}'`;
      await assert.rejects(database.query(text, [], { timeoutMs: 1_000 }), { code: "UNAVAILABLE" });
      await untilWaiting(1);
      await holder.query("COMMIT");
      await unrelated;
    });

    if (index > 0)
      test(`from ${name} does not wait for the application's statements`, async () => {
        const source = createSource(server.url) as Exclude<Source, string>;
        const busy = assert.rejects(runStatement(source, "SELECT pg_sleep(601)"));
        const database = open(server.url, source);
        const cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query = $1 AND wait_event = 'PgSleep'";
        while ((await database.query(cancel, ["SELECT pg_sleep(601)"])).length === 0);
        await busy;
      });
  }

  test("runs a statement inside the transaction of either driver", async () => {
    const [client, sql] = [new pg.Client(bouncer.url), postgres(bouncer.url, { prepare: false })];
    closers.push(() => Promise.all([client.end(), sql.end()]));
    await client.connect();
    await client.query("BEGIN; SET LOCAL application_name = 'inside'");
    const read = async (connection: PostgresConnection) =>
      (await runStatement(connection, "SELECT current_setting($1)", ["application_name"]))[0];
    assert.deepEqual(await read(client), ["inside"]);
    await sql.begin(async (transaction) => {
      await transaction`SET LOCAL application_name = 'inside'`;
      assert.deepEqual(await read(transaction), ["inside"]);
    });
    assert.throws(() => new Database(client, "database"), {
      code: "INVALID_ARGUMENT",
      message: /single connection/,
    });
  });
});

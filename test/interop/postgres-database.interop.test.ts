import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { after, before, describe, test } from "node:test";
import { inspect } from "node:util";
import pg from "pg";
import postgres from "postgres";
import { PgBouncer, POSTGRES_PASSWORD, PostgresServer, postgresUrl, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { until } from "../../src/host/test/until.ts";
import { createNodeClock } from "../../src/host/node-clock.ts";
import type { PostgresConnection } from "../../src/postgres/connection.ts";
import { Database } from "../../src/postgres/database.ts";
import { runStatement } from "../../src/postgres/drivers.ts";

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
    [standby, bouncer] = await Promise.all([server.startStandby(), PgBouncer.start(server)]);
  });
  after(async () => {
    await Promise.all(closers.map((close) => close()));
    await Promise.all([bouncer.close(), standby.close(), server.close()]);
  });

  for (const [index, [name, createSource]] of Object.entries(SOURCES).entries()) {
    const open = (url: string, source = createSource(url)): Database => {
      const database = new Database(source, "database", createNodeClock());
      closers.push(() => (database.close(), typeof source === "string" || source.end()));
      return database;
    };
    const tableOf = (table: string) => ({
      name: `${table}${index}`,
      sql: `CREATE TABLE IF NOT EXISTS ${table}${index} (id text PRIMARY KEY)`,
      privileges: "SELECT",
    });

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

    test(`from ${name} creates a table while others do the same`, async () => {
      const table = tableOf("raced");
      const databases = Array.from({ length: 6 }, () => open(server.url));
      await Promise.all(databases.map((database) => database.query("SELECT 1")));
      await Promise.all(databases.map((database) => database.withTable(table, () => database.query(`TABLE ${table.name}`))));
    });

    test(`from ${name} gives a role that may not create a table the SQL that does`, async () => {
      const [table, database] = [tableOf("granted"), open(postgresUrl(server.port, { user: "Limited" }))];
      const use = () => database.withTable(table, () => database.query(`TABLE ${table.name}`));
      const message = await use().then(String, String);
      await server.query(message.split("database: ")[1]!);
      await use();
    });

    test(`from ${name} rejects with typed errors that contain no password`, async () => {
      for (const [url, code, message] of [
        [server.url.replace("@", "x@"), "PERMISSION_DENIED", /password authentication failed/],
        [postgresUrl(server.port, { database: "missing" }), "NOT_FOUND", /"missing" does not exist/],
        [postgresUrl(1), "UNAVAILABLE", /ECONNREFUSED/],
        [standby.url, "PERMISSION_DENIED", /is a standby.*use the address of the primary/],
      ] as const) {
        const failure = open(url).query("CREATE TABLE never ()");
        await assert.rejects(failure, { code, message });
        assert.ok(
          !inspect(await failure.catch((error: unknown) => error), { depth: 9, showHidden: true }).includes(POSTGRES_PASSWORD),
        );
      }
    });

    test(`from ${name} replaces connections that do not respond, and aborts statements when it closes`, async () => {
      const database = open(server.url);
      const hang = (timeoutMs: number) => database.query("DO $$ BEGIN PERFORM pg_sleep(600); END $$", [], timeoutMs);
      await Promise.all(
        [300, 60_000, 60_000].map((ms) => assert.rejects(hang(ms), { code: "UNAVAILABLE", mayHaveApplied: true })),
      );
      await database.query("SELECT 1");
      const aborted = hang(60_000);
      database.close();
      await assert.rejects(aborted, { code: "CLOSED" });
    });

    test(`from ${name} drops a connection that the server has not answered when it closes`, async (context) => {
      const silent = createServer().listen(0, "127.0.0.1");
      context.after(() => silent.close());
      await once(silent, "listening");
      const database = open(postgresUrl((silent.address() as AddressInfo).port));
      const aborted = assert.rejects(database.query("SELECT 1", [], 60_000), { code: "CLOSED" });
      const [socket] = (await once(silent, "connection")) as [Socket];
      context.after(() => socket.destroy());
      socket.on("error", () => {});
      await once(socket, "data");
      database.close();
      await aborted;
      // The drivers give up by themselves only after a minute.
      await until(() => socket.closed, 10_000);
    });

    test(`from ${name} leaves no backend behind that waits for a lock, and cancels nobody else's`, async (context) => {
      const [table, database] = [tableOf("locked"), open(bouncer.url)];
      const [holder, other] = [new pg.Client(server.url), new pg.Client(server.url)];
      context.after(() => Promise.all([holder.end(), other.end()]));
      await Promise.all([holder.connect(), other.connect(), server.query(table.sql)]);
      await holder.query(`BEGIN; LOCK ${table.name}`);
      const untilWaiting = (count: number): Promise<void> =>
        until(async () => (await holder.query("SELECT FROM pg_locks WHERE NOT granted")).rowCount === count);
      const unrelated = other.query(`SELECT FROM ${table.name}`);
      const abandoned = assert.rejects(database.query(`TABLE ${table.name}`, [], 60_000), { code: "UNAVAILABLE" });
      await untilWaiting(2);
      await assert.rejects(database.query(`SELECT id FROM ${table.name}`, [], 200), { code: "UNAVAILABLE" });
      await abandoned;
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
    assert.throws(() => new Database(client, "database", createNodeClock()), {
      code: "INVALID_ARGUMENT",
      message: /single connection/,
    });
  });
});

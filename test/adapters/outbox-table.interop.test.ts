/** An outbox in a database that it shares: with other deployments, roles, tenants and long transactions. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { pathToFileURL } from "node:url";
import type { Engine } from "d-engine";
import { run } from "../../src/cli/test/run-cli.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import {
  countRows,
  createOutboxSuite,
  isPoll,
  openObservedPool,
  openPool,
  payloadsOf,
  transact,
  until,
  untilBacklog,
} from "../support/outbox-fixture.ts";
import { POSTGRES_PASSWORD, postgresUrl, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const TABLE = "d_engine.d_engine_outbox";
const PREFIX = "__d-engine/outboxes/default/";

describe("an outbox", { skip: WITHOUT_POSTGRES }, () => {
  const suite = createOutboxSuite({ shared_preload_libraries: "pg_stat_statements", autovacuum: "off" });
  const { setUp } = suite;

  /** @guarantee jobs */
  test("leaves another deployment's rows alone, and reports old ones with the SQL that adopts or discards them", async (context) => {
    const { pool, engine, outbox, warnings, commit, open, openEngine } = await setUp(context);
    await outbox.close();
    for (const data of [1, 2]) await commit(engine.queue("q"), data);
    await pool.query(`UPDATE ${TABLE} SET added_at = added_at - interval '2 minutes'`);
    const staging = await openEngine();
    const other = await open(staging);
    await transact(pool, (tx) => other.add(tx, staging.queue("q"), "own"));
    await untilBacklog(other);
    assert.deepEqual([await payloadsOf(staging.queue("q")), await countRows(pool)], [["own"], 2]);

    const findAdvice = (): string[] | undefined =>
      /adopt them with: (.*; )or discard them with: (.*;)/.exec(warnings.join("\n"))?.slice(1);
    await until(() => findAdvice() !== undefined);
    const [adopt, discard] = findAdvice()!;
    await assert.rejects(
      transact(pool, async (tx) => assert.fail(`${(await tx.query(discard!)).rowCount} rows`)),
      /2 rows/,
    );
    await pool.query(adopt!);
    await untilBacklog(other);
    assert.deepEqual(await payloadsOf(staging.queue("q")), ["own", 1, 2]);
  });

  test("keeps its rows through a scale to zero, and from a copy of its keys under another prefix", async (context) => {
    const { url, directUrl, pool, open, openEngine } = await setUp(context);
    const openReplica = async (store: string): Promise<Engine> => {
      const peer = { listen: `127.0.0.1:${(await freePorts(1))[0]}`, joinKey: "0f".repeat(32) };
      return await openEngine({ dataDir: temporaryDirectory(), discovery: store, backup: { url: store }, peer });
    };
    const production = await openReplica(url);
    const closed = await open(production);
    await closed.close();
    await transact(pool, (tx) => closed.add(tx, production.queue("q"), "production"));
    const staging = await openReplica(`${url}?prefix=staging`);
    await staging.put(`${PREFIX}deployment`, (await production.get(`${PREFIX}deployment`))!.text());
    await production.close();
    await (await open(staging)).close();
    assert.deepEqual(await payloadsOf(staging.queue("q")), []);

    // The address of the database may change.
    const successor = await openReplica(directUrl);
    await untilBacklog(await open(successor));
    assert.deepEqual(await payloadsOf(successor.queue("q")), ["production"]);
  });

  test("does not warn about a row that has only waited for a replica to start", async (context) => {
    const { pool, engine, outbox, warnings, commit, open } = await setUp(context);
    await outbox.close();
    await commit(engine.queue("q"), 1);
    await pool.query(`UPDATE ${TABLE} SET added_at = added_at - interval '1 hour'`);
    await untilBacklog(await open(engine));
    assert.doesNotMatch(warnings.join("\n"), /over a minute/);
  });

  test("adds a job under a tenant's search path and role, which needs only INSERT", async (context) => {
    const { pool, engine, outbox } = await setUp(context);
    await pool.query(`CREATE SCHEMA tenant; CREATE TABLE tenant.d_engine_outbox (LIKE ${TABLE} INCLUDING ALL);
      CREATE ROLE tenant; GRANT USAGE ON SCHEMA tenant, d_engine TO tenant; GRANT INSERT ON ${TABLE}, tenant.d_engine_outbox TO tenant`);
    await transact(pool, async (tx) => {
      await tx.query("SET LOCAL search_path = tenant; SET LOCAL ROLE tenant");
      await outbox.add(tx, engine.queue("q"), 1);
    });
    await untilBacklog(outbox);
    assert.deepEqual(await payloadsOf(engine.queue("q")), [1]);
  });

  /** @guarantee upgrades */
  test("rejects the table of an earlier candidate, and leaves it untouched", async (context) => {
    const { pool, engine, outbox, commit, open } = await setUp(context);
    await outbox.close();
    await commit(engine.queue("q"), "pending");
    await pool.query(`ALTER TABLE ${TABLE} DROP format`);
    const { rows } = await pool.query(`TABLE ${TABLE}`);
    await assert.rejects(open(engine), { code: "INCOMPATIBLE", message: /earlier release candidate.*DROP TABLE/ });
    assert.deepEqual([(await pool.query(`TABLE ${TABLE}`)).rows, await payloadsOf(engine.queue("q"))], [rows, []]);
  });

  test("restores the key of its deployment after a deletion, and follows a change of it", async (context) => {
    const { pool, engine, outbox } = await setUp(context);
    const key = "__d-engine/outboxes/default/deployment";
    const value = (await engine.get(key))!.text();
    await engine.delete(key);
    await until(async () => (await engine.get(key))?.text() === value);
    await engine.put(key, JSON.stringify({ id: "changed" }));
    await transact(pool, async (tx) => {
      await outbox.add(tx, engine.queue("q"), "of another replica");
      await tx.query(`UPDATE d_engine.d_engine_outbox SET outbox = '["","default","changed"]' WHERE xid = pg_current_xact_id()`);
    });
    await until(async () => (await payloadsOf(engine.queue("q"))).includes("of another replica"));
  });

  for (const [kind, isAnalyzed] of [
    ["reading", false],
    ["reading", true],
    ["writing", false],
    ["writing", true],
  ] as const) {
    const statistics = isAnalyzed ? "a backlog's statistics" : "no statistics";
    test(`reads no dead rows behind a long ${kind} transaction with ${statistics}, and finds its row`, async (context) => {
      const { directUrl, pool, engine, outbox: closed, closers, open } = await setUp(context);
      await closed.close();
      let polls = 0;
      const observed = openObservedPool(directUrl, (text) => isPoll(text) && polls++);
      closers.push(() => observed.end());
      const [outbox, queue] = [await open(engine, { database: observed }), engine.queue("q")];
      const waitForPolls = (count: number, target = polls + count): Promise<void> => until(() => polls >= target);
      await pool.query("CREATE EXTENSION pg_stat_statements");
      await transact(pool, async (slow) => {
        await slow.query("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT");
        if (kind === "writing") await outbox.add(slow, queue, "slow");
        await transact(pool, async (tx) => {
          await outbox.add(tx, queue, "deleted");
          await tx.query(`INSERT INTO ${TABLE} (outbox, queue, lane, held_in, job)
            SELECT outbox, queue, lane, CASE at % 2 WHEN 0 THEN lane ELSE '' END, job FROM ${TABLE}, generate_series(1, 20000) at`);
          if (isAnalyzed) await tx.query(`ANALYZE ${TABLE}`);
          await tx.query(`DELETE FROM ${TABLE}`);
        });
        await transact(pool, (tx) => outbox.add(tx, queue, "fast"));
        await untilBacklog(outbox);
        await waitForPolls(2);
        await pool.query("SELECT pg_stat_statements_reset()");
        await Promise.all([waitForPolls(6), outbox.getBacklog()]);
        // This selects the statements with a cursor and the pass over the held rows, but not the rare sweep.
        const { rows } = await pool.query<{ query: string; blocks: number }>(`SELECT query,
          ((shared_blks_hit + shared_blks_read) / calls)::int AS blocks FROM pg_stat_statements
          WHERE query ~ 'pg_snapshot_xmax|coalesce' AND query ~ 'd_engine_outbox'`);
        context.diagnostic(`blocks per poll and count: ${rows.map(({ blocks }) => blocks).join()}`);
        assert.ok(rows.length >= 2 && rows.every(({ blocks }) => blocks < 30), JSON.stringify(rows));
        if (kind === "reading") await outbox.add(slow, queue, "slow");
      });
      await untilBacklog(outbox);
      assert.deepEqual(await payloadsOf(queue), ["fast", "slow"]);
    });
  }

  /** @guarantee jobs */
  test("misses no row and keeps their order, in whatever order overlapping transactions get their IDs and commit", async (context) => {
    const { directUrl, engine, outbox, closers } = await setUp(context);
    const [pool, queue] = [openPool(directUrl), engine.queue<number>("q")];
    const clients = await Promise.all([0, 1, 2].map(() => pool.connect()));
    closers.push(async () => (clients.forEach((client) => client.release()), pool.end()));
    const orders = [
      [0, 1, 2],
      [0, 2, 1],
      [1, 0, 2],
      [1, 2, 0],
      [2, 0, 1],
      [2, 1, 0],
    ];
    const expected: number[] = [];
    for (const [round, [adds, commits]] of orders.flatMap((first) => orders.map((second) => [first, second])).entries()) {
      for (const client of clients) await client.query("BEGIN; SELECT pg_current_xact_id(); SAVEPOINT nested");
      for (const at of adds!) await outbox.add(clients[at]!, queue, 3 * round + at);
      for (const at of commits!) {
        await clients[at]!.query("COMMIT");
        expected.push(3 * round + at);
        await untilBacklog(outbox);
      }
    }
    assert.deepEqual(await payloadsOf(queue), expected);
  });

  test("finds a row that was restored with its old transaction ID", async (context) => {
    const { database, directUrl, pool, engine, outbox: closed, open } = await setUp(context);
    await closed.close();
    const outbox = await open(engine, { database: `${directUrl}?application_name=relay` });
    await untilBacklog(outbox);
    await transact(pool, async (tx) => {
      await outbox.add(tx, engine.queue("q"), "restored");
      await tx.query(`UPDATE ${TABLE} SET xid = '3'; LOCK ${TABLE}`);
      const terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1 AND wait_event_type = 'Lock'";
      await until(async () => (await suite.server.query(terminate, [database])).length > 0);
    });
    await until(async () => (await payloadsOf(engine.queue("q"))).length === 1);
  });

  test("has its table tested by check deployment, which requires it only where it is used or named", async (context) => {
    const { database, directUrl, pool } = await setUp(context);
    const D_ENGINE_PEER_LISTEN = `http://127.0.0.1:${(await freePorts(1))[0]}`;
    const check = async (store: string, ...flags: string[]): Promise<string> => {
      const { stdout, stderr } = await run(["check", "deployment", ...flags], {
        environment: { D_ENGINE_DISCOVERY: store, D_ENGINE_PEER_LISTEN },
      });
      return stderr === "" ? stdout : `failed: ${stderr}`;
    };
    const ready = /^ok: d_engine.d_engine_outbox in postgres:.* is ready/m;
    assert.match(await check(directUrl), ready);
    assert.match(await check(pathToFileURL(temporaryDirectory()).href, "--outbox", directUrl), ready);
    const inPublic = await check(pathToFileURL(temporaryDirectory()).href, "--outbox", `${directUrl}?tableSchema=public`);
    assert.match(inPublic, /is ready.*pass tableSchema: "public" to openOutbox/);
    await pool.query(`CREATE ROLE checked LOGIN PASSWORD '${POSTGRES_PASSWORD}'; GRANT USAGE ON SCHEMA d_engine TO checked;
      GRANT ALL ON ALL TABLES IN SCHEMA d_engine TO checked; REVOKE INSERT ON ${TABLE} FROM checked`);
    const url = postgresUrl(suite.server.port, { user: "checked", database });
    assert.match(await check(url), /^failed: .*GRANT SELECT, INSERT, UPDATE, DELETE ON d_engine.d_engine_outbox TO checked/);
    const unused = `${url}?tableSchema=other`;
    assert.match(
      await check(pathToFileURL(temporaryDirectory()).href, "--outbox", unused),
      /^failed: .*option of openOutbox.*CREATE SCHEMA/,
    );
  });

  test("is not required by check deployment of a role that may not create its table", async (context) => {
    const { database, directUrl, pool, outbox } = await setUp(context);
    await outbox.close();
    const D_ENGINE_PEER_LISTEN = `http://127.0.0.1:${(await freePorts(1))[0]}`;
    const check = (url: string): ReturnType<typeof run> =>
      run(["check", "deployment"], { environment: { D_ENGINE_DISCOVERY: url, D_ENGINE_PEER_LISTEN } });
    await check(directUrl);
    await pool.query(`DROP TABLE ${TABLE}; CREATE ROLE storing LOGIN PASSWORD '${POSTGRES_PASSWORD}';
      GRANT USAGE ON SCHEMA d_engine TO storing; GRANT ALL ON ALL TABLES IN SCHEMA d_engine TO storing`);
    const { stdout, stderr } = await check(postgresUrl(suite.server.port, { user: "storing", database }));
    assert.match(stdout, /^ok: no outbox has been used here, and openOutbox\(\) would fail: .*CREATE TABLE/m, stderr);
  });
});

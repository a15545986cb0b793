import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { pathToFileURL } from "node:url";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, setDefaultBackendFactory } from "bullmq";
import { connect, Engine } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { openOutbox } from "d-engine/postgres";
import { serve } from "d-engine/server";
import { createTestCluster } from "d-engine/testing";
import pg from "pg";
import { z } from "zod";
import { copyPackage } from "../support/edited-package.ts";
import {
  createOutboxSuite,
  isPoll,
  openObservedPool,
  openPool,
  payloadsOf,
  transact,
  until,
  untilBacklog,
} from "../support/outbox-fixture.ts";
import { PgBouncer, POSTGRES_PASSWORD, PostgresServer, postgresUrl, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const PREFIX = "__d-engine/outboxes/default/";

describe("an outbox", { skip: WITHOUT_POSTGRES }, () => {
  const suite = createOutboxSuite();
  const { setUp } = suite;

  test("applies the queue's schema, defaults, settings and options, and a rejected add leaves the transaction usable", async (context) => {
    const { pool, engine, outbox, openEngine } = await setUp(context, { limits: { maxRequestBytes: 50_000 } });
    const schema = z.object({ to: z.string().refine(async (to) => to !== "") });
    const queue = engine.namespace("tenant/").queue("q", { schema, defaults: { maxAttempts: 7 }, maxBacklog: 9 });
    const foreign = (await openEngine()).queue("q");
    const { id } = await transact(pool, async (tx) => {
      await assert.rejects(outbox.add(tx, queue, { to: "" }), { code: "INVALID_VALUE" });
      // @ts-expect-error -- the payload has the queue's type
      await assert.rejects(outbox.add(tx, queue, { to: 1 }), { code: "INVALID_VALUE" });
      await assert.rejects(outbox.add(tx, queue, { to: "a" }, { delayMs: -1 }), { message: /^delayMs/ });
      await assert.rejects(outbox.add(tx, queue, { to: "a".repeat(50_000) }), { message: /^data/ });
      await assert.rejects(outbox.add(tx, foreign, 1), { message: /^queue: must belong/ });
      await assert.rejects(outbox.add(tx, "q" as never, 1), { message: /^queue: must be a Queue/ });
      const added = await outbox.add(tx, queue, { to: "ann" }, { delayMs: 60_000, priority: 3, unique: { key: "k" } });
      await outbox.add(tx, queue, { to: "duplicate" }, { unique: { key: "k" } });
      await until(async () => (await queue.getSettings()).maxBacklog === 9);
      await queue.configure({ maxBacklog: 10 });
      return added;
    });
    await untilBacklog(outbox);
    const { state, priority, maxAttempts } = (await queue.get(id))!;
    assert.deepEqual([state, priority, maxAttempts, await payloadsOf(queue)], ["delayed", 3, 7, [{ to: "ann" }]]);
    assert.equal((await queue.getSettings()).maxBacklog, 10);
  });

  test("adds BullMQ's jobs with their queue's defaults, if the transaction commits", async (context) => {
    const { pool, engine, outbox, closers } = await setUp(context);
    setDefaultBackendFactory(createBackendFactory(engine));
    const queue = new Queue<{ to: string }>("q", { connection: {}, defaultJobOptions: { attempts: 7 } });
    closers.push(() => queue.close());
    const rolledBack = transact(pool, async (tx) => {
      await outbox.add(tx, queue, "rolled back", { to: "nobody" });
      throw new Error("declined");
    });
    await assert.rejects(rolledBack, /declined/);
    const { id } = await transact(pool, async (tx) => {
      const parent = { id: "1", queue: "bull:q" };
      await assert.rejects(outbox.add(tx, queue, "child", { to: "ann" }, { parent }), { message: /^parent/ });
      // @ts-expect-error -- the payload has the queue's type
      await assert.rejects(outbox.add(tx, queue, "large", "x".repeat(1 << 20)), { message: /^data/ });
      await assert.rejects(outbox.add(tx, queue, { to: "ann" } as never, {} as never), { message: /^name/ });
      const opts = { deduplication: { id: "once" } };
      await outbox.addBulk(
        tx,
        queue,
        ["first", "duplicate"].map((name) => ({ name, data: { to: "bob" }, opts })),
      );
      return await outbox.add(tx, queue, "later", { to: "ann" }, { delay: 60_000 });
    });
    await untilBacklog(outbox);
    const later = (await queue.getJob(id))!;
    assert.deepEqual(
      [later.name, later.data, later.opts.attempts, await later.getState()],
      ["later", { to: "ann" }, 7, "delayed"],
    );
    assert.deepEqual(
      (await queue.getWaiting()).map(({ name }) => name),
      ["first"],
    );
  });

  test("continues after the key of its turn has been deleted", async (context) => {
    const { engine, outbox, commit } = await setUp(context);
    for (const data of [1, 2]) {
      await commit(engine.queue("q"), data);
      await untilBacklog(outbox);
      await engine.delete(`${PREFIX}turn`);
    }
    assert.deepEqual(await payloadsOf(engine.queue("q")), [1, 2]);
  });

  test("relays a row that commits after later ones", async (context) => {
    const { pool, engine, outbox, commit } = await setUp(context);
    const queue = engine.queue("q");
    await transact(pool, async (tx) => {
      await outbox.add(tx, queue, "slow");
      await commit(queue, "fast");
      await untilBacklog(outbox);
    });
    await untilBacklog(outbox);
    assert.deepEqual(await payloadsOf(queue), ["fast", "slow"]);
  });

  test("splits large and numerous rows to fit the engine's limits, and keeps their order", async (context) => {
    const { pool, engine, outbox, errors } = await setUp(context, { limits: { maxRequestBytes: 50_000, maxTxnOps: 16 } });
    const queue = engine.queue<string>("q");
    const payloads = Array.from({ length: 400 }, (_, at) => String(at).padEnd(at % 9 === 0 ? 40_000 : 0));
    await transact(pool, async (tx) => {
      for (const payload of payloads) await outbox.add(tx, queue, payload);
    });
    await untilBacklog(outbox);
    assert.deepEqual([await payloadsOf(queue), errors], [payloads, []]);
  });

  /** @guarantee jobs */
  test("adds no second job for a row that outlives its relay and its job", async (context) => {
    const { pool, engine, outbox, commit, open, openEngine } = await setUp(context, { dataDir: temporaryDirectory() });
    await pool.query(`CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'unavailable'; END $$;
      CREATE TRIGGER fail BEFORE DELETE ON d_engine.d_engine_outbox FOR EACH ROW EXECUTE FUNCTION fail()`);
    const queue = engine.queue("q", { keepCompleted: { maxCount: 0 } });
    const worker = queue.work(() => {});
    const { id } = await commit(queue, "once");
    await until(() => worker.stats.completed === 1);
    assert.deepEqual([await queue.get(id), (await outbox.getBacklog()).rows], [undefined, 1]);
    await engine.close();
    await pool.query("DROP TRIGGER fail ON d_engine.d_engine_outbox");
    const restarted = await openEngine();
    // The receipts count even without it.
    await restarted.delete(`${PREFIX}turn`);
    await untilBacklog(await open(restarted));
    assert.deepEqual(await payloadsOf(restarted.queue("q")), []);
  });

  test("keeps a bounded number of receipts, which recognize the rows that a database failover brings back", async (context) => {
    const { pool, engine, outbox, commit } = await setUp(context);
    await pool.query(`CREATE TABLE deleted (LIKE d_engine.d_engine_outbox);
      CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO deleted SELECT OLD.*; RETURN OLD; END $$;
      CREATE TRIGGER keep BEFORE DELETE ON d_engine.d_engine_outbox FOR EACH ROW EXECUTE FUNCTION keep()`);
    const queue = engine.queue("q", { keepCompleted: { maxCount: 0 } });
    const worker = queue.work(() => {});
    for (let count = 1; count <= 270; count++)
      await commit(queue, count).then(() => until(() => worker.stats.completed === count));
    await worker.close();
    await untilBacklog(outbox);
    assert.equal(await engine.count({ prefix: `${PREFIX}receipts/` }), 256);
    await pool.query(`UPDATE deleted SET xid = pg_current_xact_id();
      INSERT INTO d_engine.d_engine_outbox OVERRIDING SYSTEM VALUE SELECT * FROM deleted WHERE position > 14`);
    // A restored database also issues its positions again.
    await untilBacklog(outbox);
    await pool.query("ALTER TABLE d_engine.d_engine_outbox ALTER position RESTART 270");
    await commit(queue, "new");
    await untilBacklog(outbox);
    assert.deepEqual(await payloadsOf(queue), ["new"]);
  });

  test("replaces a receipt only after its rows are gone, also beside a large backlog", async (context) => {
    const { pool, engine, outbox, commit, open } = await setUp(context);
    const queue = engine.queue("q");
    await outbox.close();
    await commit(queue, 1);
    await pool.query(`INSERT INTO d_engine.d_engine_outbox (outbox, queue, lane, job)
      SELECT outbox, queue, lane, job FROM d_engine.d_engine_outbox, generate_series(1, 5000); ANALYZE d_engine.d_engine_outbox`);
    // The first batch replaces the receipt of the last row.
    await commit(queue, "relayed");
    const { rows } = await pool.query<{ id: string }>("SELECT id FROM d_engine.d_engine_outbox ORDER BY position DESC LIMIT 1");
    await engine.put(`${PREFIX}receipts/0`, rows[0]!.id);
    for (let slot = 1; slot < 256; slot++)
      await engine.put(`${PREFIX}receipts/${slot}`, Array.from({ length: 100 }, () => randomUUID()).join());
    await engine.put(`${PREFIX}turn`, "of a crashed replica");
    await untilBacklog(await open(engine));
    assert.deepEqual(await payloadsOf(queue), [1]);
  });

  /** @guarantee jobs */
  test("continues through the promotion of a standby, repeats no job, and keeps those of undone transactions", async (context) => {
    const { engine, closers, open } = await setUp(context);
    const keep = <T extends { close(): Promise<void> }>(resource: T): T => (closers.unshift(() => resource.close()), resource);
    const primary = keep(await PostgresServer.start());
    const [standby, route] = [keep(await primary.startStandby()), keep(await PgBouncer.start(primary))];
    const [pool, queue] = [openPool(route.url), engine.queue("q", { keepCompleted: { maxCount: 0 } })];
    closers.push(() => pool.end());
    const runs: unknown[] = [];
    const worker = queue.work(({ data }) => runs.push(data));
    const options = { database: pool, name: "promoted" };
    const closed = await open(engine, options);
    await closed.close();
    await transact(pool, (tx) => closed.add(tx, queue, "returns"));
    await standby.catchUp(primary);
    await standby.stopReplication();

    const outbox = await open(engine, options);
    await transact(pool, (tx) => outbox.add(tx, queue, "undone"));
    await until(() => worker.stats.completed === 2);
    await untilBacklog(outbox);
    await primary.kill();
    await standby.promote();
    assert.equal((await standby.query("SELECT FROM d_engine.d_engine_outbox")).length, 1);
    await route.switchTo(standby);
    await untilBacklog(outbox);
    await transact(pool, (tx) => outbox.add(tx, queue, "after"));
    await until(() => runs.includes("after"));
    assert.deepEqual(runs, ["returns", "undone", "after"]);
  });

  /** `library` is the build that the slow relay runs. */
  async function checkSlowRelay(context: TestContext, library = { connect, openOutbox }): Promise<void> {
    const { directUrl, pool, engine, outbox, open, openRemote } = await setUp(context);
    await outbox.close();
    const queue = engine.queue("q", { keepCompleted: { maxCount: 0 } });
    const worker = queue.work(() => {});
    /** Delays a batch until another relay has added its job, and that has completed and been removed. */
    const database = openObservedPool(directUrl, async (text, [row]) => {
      if (!isPoll(text) || row![2] === null) return;
      await (await open(engine)).close();
      await until(() => worker.stats.completed > 0);
    });
    const remote = await openRemote({}, library.connect);
    const slow = await library.openOutbox(remote, { database });
    await transact(pool, (tx) => slow.add(tx, remote.queue("q"), "once"));
    await until(() => worker.stats.completed > 0);
    await slow.close();
    await worker.close();
    const { rowCount } = await pool.query("SELECT FROM d_engine.d_engine_outbox");
    assert.deepEqual([await payloadsOf(queue), worker.stats.completed, rowCount], [[], 1, 0], "no row becomes two jobs");
  }

  /** @guarantee jobs */
  test("adds no second job for a row that a slow relay read before another took the turn", (context) => checkSlowRelay(context));

  test("is detected if its relay writes without comparing the turn", async (context) => {
    const directory = temporaryDirectory();
    copyPackage(directory, [["const compare = [token ===", "const compare = [], unused = [token ==="]]);
    const load = (file: string): Promise<object> => import(pathToFileURL(`${directory}/dist/${file}`).href);
    const mutant = { ...(await load("index.js")), ...(await load("postgres.js")) };
    await assert.rejects(checkSlowRelay(context, mutant as never), { message: /no row becomes two jobs/ });
  });

  /** @guarantee jobs */
  test("adds each row once, and in the order of its group, while clients race for the turn", async (context) => {
    const { pool, engine, outbox, errors, warnings, open, openRemote } = await setUp(context);
    const clients = [engine, await openRemote(), await openRemote()];
    const outboxes = [outbox, await open(clients[1]!), await open(clients[2]!)];
    const numbers = Array.from({ length: 40 }, (_, at) => at);
    const runs = Array.from({ length: 6 }, (): number[] => []);
    const queue = engine.queue<number>("q", { keepCompleted: { maxCount: 0 }, groupConcurrency: 1 });
    await queue.configure({});
    queue.work({ concurrency: 6 }, ({ group, data }) => runs[Number(group)]!.push(data));
    const produce = async (_: unknown, group: number): Promise<void> => {
      for (const data of numbers) {
        const at = (group + data) % 3;
        await transact(pool, (tx) => outboxes[at]!.add(tx, clients[at]!.queue("q"), data, { group: String(group) }));
      }
    };
    await Promise.all(runs.map(produce));
    await untilBacklog(outbox);
    await until(async () => (await payloadsOf(queue)).length === 0);
    assert.deepEqual([runs, errors, warnings], [runs.map(() => numbers), [], []]);
  });

  test("with auth enabled, open metrics do not name an outbox", async (context) => {
    const { engine } = await setUp(context);
    await using listener = await serve(engine, { listen: "127.0.0.1:0" });
    const scrape = async (): Promise<string> => (await fetch(`http://${listener.addresses[0]}/metrics`)).text();
    await until(async () => (await scrape()).includes('d_engine_outbox_rows{outbox="default"}'));
    await engine.auth.addUser({ name: "root", roles: ["root"] });
    await engine.auth.enable();
    const metrics = await scrape();
    assert.doesNotMatch(metrics, /outbox=/);
    assert.match(metrics, /^d_engine_locks_held\{/m);
  });

  test("holds back and reports only the rows of a full queue or group, and adds them in order once there is space", async (context) => {
    const { pool, engine, outbox, errors, commit, open } = await setUp(context);
    const [full, shared, other] = [engine.queue("full"), engine.queue("shared"), engine.queue("other")];
    await Promise.all([full.configure({ maxBacklog: 1 }), shared.configure({ maxBacklog: 4 })]);
    await Promise.all([full.add(-1), ...[-3, -2, -1].map((data) => shared.add(data, { group: "greedy" }))]);
    const numbers = Array.from({ length: 250 }, (_, at) => at);
    await transact(pool, async (tx) => {
      for (const data of numbers) await outbox.add(tx, full, data, { group: `g${data % 2}` });
      await outbox.add(tx, shared, 0, { group: "greedy" });
      await outbox.add(tx, shared, "modest", { group: "modest" });
      await outbox.add(tx, other, "free");
    });
    await untilBacklog(outbox, 251);
    assert.deepEqual([await payloadsOf(other), (await payloadsOf(shared)).includes("modest")], [["free"], true]);
    assert.deepEqual(
      errors.map(({ code }) => code),
      ["OVERLOADED", "OVERLOADED", "OVERLOADED"],
    );
    assert.match(errors[0]!.message, /is held.*backlog of queue full is full/);

    // A new relay finds the held rows, and a new row does not overtake them.
    await outbox.close();
    const successor = await open(engine);
    await until(async () => /^d_engine_outbox_rows\{outbox="default"\} 251$/m.test(await engine.metrics()));
    assert.match(await engine.metrics(), /^d_engine_outbox_held_rows\S+ 251$[^]*^d_engine_outbox_lag_seconds\S+ \d+\.\d/m);
    await full.configure({ maxBacklog: 1_000 });
    await commit(full, 250, { group: "g0" });
    await untilBacklog(successor, 1);
    const added = (await payloadsOf(full)) as number[];
    assert.deepEqual(
      added.filter((data) => data % 2 === 0),
      [...numbers.filter((data) => data % 2 === 0), 250],
    );
    assert.equal(added.length, 252);
  });

  test("retries a hundred groups of a full queue per second, in rotation, and does not delay another queue", async (context) => {
    const { pool, engine, outbox: closed, commit, open } = await setUp(context);
    await closed.close();
    const [full, other] = [engine.queue("full"), engine.queue("other")];
    for (const queue of [full, other]) await queue.configure({ maxBacklog: 1 }).then(() => queue.add("first"));
    await commit(full, "held", { group: "g" });
    await pool.query(`INSERT INTO d_engine.d_engine_outbox (outbox, queue, lane, held_in, job)
      SELECT outbox, queue, lane || at, lane || at, job FROM d_engine.d_engine_outbox, generate_series(1000, 2999) at`);
    // A retry moves an invalid row to a lane of its own. The second pass reaches one of these, and the twentieth the other.
    await pool.query("UPDATE d_engine.d_engine_outbox SET job = 'garbage' WHERE right(held_in, 4) IN ('1150', '2950')");
    await commit(other, "held");
    const outbox = await open(engine);
    await untilBacklog(outbox, 2_002);
    await other.configure({ maxBacklog: 2 });
    await untilBacklog(outbox, 2_001);
    const countInvalid = async () =>
      (await pool.query("SELECT FROM d_engine.d_engine_outbox WHERE held_in = id::text")).rowCount!;
    await until(async () => (await countInvalid()) > 0);
    assert.equal(await countInvalid(), 1);
    await full.configure({ maxBacklog: 10_000 });
    await untilBacklog(outbox, 2);
  });

  test("slows its polls down while a long transaction keeps adding rows", async (context) => {
    const { directUrl, pool, engine, open } = await setUp(context);
    let reads = 0;
    const outbox = await open(engine, { database: openObservedPool(directUrl, (text) => isPoll(text) && reads++) });
    await transact(pool, async (tx) => {
      const addUntil = (count: number) => until(() => outbox.add(tx, engine.queue("q"), 1).then(() => reads >= count));
      await addUntil(80);
      const startedAt = performance.now();
      await addUntil(110);
      assert.ok(performance.now() - startedAt > 500);
    });
    await untilBacklog(outbox);
  });

  test("reports a row that it did not write, runs no command from it, and continues", async (context) => {
    const { pool, engine, outbox, errors, warnings, commit, open } = await setUp(context);
    const queue = engine.queue("q");
    const { id } = await transact(pool, async (tx) => {
      for (const data of ["garbage", "delete", "elsewhere"]) await outbox.add(tx, queue, data);
      await tx.query(`UPDATE d_engine.d_engine_outbox SET added_at = added_at - interval '2 minutes',
        job = CASE position WHEN 1 THEN 'garbage' WHEN 2 THEN '\\x0600' ELSE job END,
        queue = CASE position WHEN 3 THEN '__d-engine/rate-limits/r/' ELSE queue END`);
      return await outbox.add(tx, queue, "valid");
    });
    await commit(queue, "later");
    await untilBacklog(outbox, 3);
    // It would wait behind itself, and be read again without a pause.
    await assert.rejects(pool.query("UPDATE d_engine.d_engine_outbox SET lane = '', held_in = ''"), { code: "23514" });
    assert.deepEqual([await payloadsOf(queue), (await queue.get(id))?.data], [["valid", "later"], "valid"]);
    assert.deepEqual(
      errors.map(({ code }) => code),
      ["INVALID_ARGUMENT", "INVALID_ARGUMENT", "INVALID_ARGUMENT"],
    );
    await open(engine);
    await until(() => warnings.some((warning) => /waited for over a minute/.test(warning)));
  });

  test("elects one client, relays promptly on the others, and adds a row once although the elected one is deposed", async (context) => {
    const { pool, engine, outbox, errors, open, openRemote } = await setUp(context);
    const remote = await openRemote();
    const [standby, queue] = [await open(remote), remote.queue("q", { keepCompleted: { maxCount: 0 } })];
    const started: number[] = [];
    const worker = queue.work(() => started.push(performance.now()));
    const latencies = [];
    for (let at = 0; at < 15; at++) {
      await transact(pool, (tx) => standby.add(tx, queue, at).then(() => sleep(20)));
      const committedAt = performance.now();
      await until(() => worker.stats.completed > at);
      latencies.push(started[at]! - committedAt);
    }
    // Without hints, each would wait for most of the polling interval.
    assert.ok(Math.min(...latencies.slice(1)) < 100, latencies.join());
    assert.deepEqual([outbox.state, standby.state], ["running", "waiting"]);

    // The relay's read returns only after it has been deposed.
    await transact(pool, async (tx) => {
      await tx.query("LOCK d_engine.d_engine_outbox");
      await standby.add(tx, queue, "once");
      await until(async () => (await pool.query("SELECT FROM pg_locks WHERE NOT granted")).rowCount! > 0);
      await engine.leases.revoke((await engine.election(`${PREFIX}relay`).leader())!.lease!);
    });
    await until(() => standby.state === "running" && outbox.state === "waiting" && worker.stats.completed > 15);
    await untilBacklog(standby);
    assert.deepEqual([await payloadsOf(queue), started.length, errors], [[], 16, []]);
  });

  test("relays a row that commits after its hint has expired, or on a client that has closed its outbox", async (context) => {
    const { pool, engine, outbox, open, openRemote } = await setUp(context);
    const remote = await openRemote();
    const other = await open(remote);
    await transact(pool, (tx) => other.add(tx, remote.queue("q"), "slow").then(() => sleep(2_500)));
    await untilBacklog(outbox);
    await other.close();
    await transact(pool, (tx) => other.add(tx, remote.queue("q"), "closed"));
    await untilBacklog(outbox);
    assert.deepEqual(await payloadsOf(engine.queue("q")), ["slow", "closed"]);
  });

  test("relays what was committed before it closes, and warns if later rows have no relay", async (context) => {
    const { engine, outbox, warnings, commit, open } = await setUp(context);
    const queue = engine.queue("q");
    await commit(queue, 1);
    await outbox.close();
    assert.deepEqual([await payloadsOf(queue), warnings], [[1], []]);
    await commit(queue, 2);
    await until(() => warnings.some((warning) => /has no relay/.test(warning)));
    await untilBacklog(await open(engine));
    assert.deepEqual(await payloadsOf(queue), [1, 2]);
    await engine.close();
    await assert.rejects(commit(queue, 3), { code: "CLOSED" });
  });

  test("reports a name that serves two databases, or a cluster and its copy", async (context) => {
    const { directUrl, pool, engine, errors, warnings, commit, open, openEngine } = await setUp(context);
    const [copy, key] = [await openEngine(), "__d-engine/outboxes/default/deployment"];
    await copy.put(key, (await engine.get(key))!.text());
    const other = await open(copy, { database: directUrl });
    await until(() => other.state === "running");
    await pool.query(`CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(1); RETURN OLD; END $$;
      CREATE TRIGGER slow BEFORE DELETE ON d_engine.d_engine_outbox FOR EACH ROW EXECUTE FUNCTION slow()`);
    await commit(engine.queue("q"), 1);
    await until(() => warnings.some((warning) => /another cluster/.test(warning)));
    await open(engine, { database: suite.server.url });
    assert.match(errors[0]!.message, /^name: is now used for .*\/postgres, so/);
  });

  test("gives a role without privileges the SQL to run, and rejects bad options", async (context) => {
    const { database, pool, engine, outbox: privileged, open } = await setUp(context);
    // It would create the table again.
    await privileged.close();
    await pool.query(`CREATE ROLE limited LOGIN PASSWORD '${POSTGRES_PASSWORD}'; DROP TABLE d_engine.d_engine_outbox`);
    const limited = openPool(postgresUrl(suite.server.port, { user: "limited", database }));
    const options = { database: limited, name: "limited" };
    await pool.query((await open(engine, options).then(() => "", String)).split("database: ")[1]!);
    const outbox = await open(engine, options);
    await transact(limited, (tx) => outbox.add(tx, engine.queue("q"), 1));
    await untilBacklog(outbox);
    await limited.end();
    for (const bad of [{ database: undefined }, { database: new pg.Client() }, { name: "a/b" }, { relay: false }])
      await assert.rejects(open(engine, bad as never), { code: "INVALID_ARGUMENT" });
    await assert.rejects(open(engine, { database: postgresUrl(1) }), { code: "UNAVAILABLE" });
    for (const misuse of [() => openOutbox(engine, suite.server.url as never), () => Engine.open(suite.server.url as never)])
      await assert.rejects(misuse, { code: "INVALID_ARGUMENT", message: /got "postgres:\/\/test:\*\*\*@/ });
  });

  test("needs the permissions that the documentation lists, and holds the rows of a forbidden queue", async (context) => {
    const { pool, engine, outbox: unrestricted, errors, open, openRemote } = await setUp(context);
    await unrestricted.close();
    const permissions = ["outboxes/default/", "queues/allowed/"].map((prefix) => {
      return { target: { prefix: `__d-engine/${prefix}` }, access: "readwrite" } as const;
    });
    await engine.auth.addRole({ name: "app", permissions });
    for (const name of ["root", "app"]) await engine.auth.addUser({ name, password: name, roles: [name] });
    await engine.auth.enable();
    const remote = await openRemote({ auth: { username: "app", password: "app" } });
    const outbox = await open(remote);
    await transact(pool, async (tx) => {
      for (const name of ["forbidden", "allowed"]) await outbox.add(tx, remote.queue(name), name);
    });
    await untilBacklog(outbox, 1);
    assert.deepEqual(
      [await payloadsOf(engine.queue("allowed")), errors.map(({ code }) => code)],
      [["allowed"], ["PERMISSION_DENIED"]],
    );
  });

  test("works in a test cluster, also while that has no quorum, and lets its time stand still", async (context) => {
    const { pool, closers, open } = await setUp(context);
    const cluster = await createTestCluster({ seed: 1 });
    closers.push(() => cluster.close());
    const queue = cluster.engine("n1").queue("q");
    const outbox = await open(cluster.engine("n1"), { name: "virtual" });
    const drain = (): Promise<void> =>
      until(() => cluster.clock.advance(50).then(async () => (await outbox.getBacklog()).rows === 0));
    await transact(pool, (tx) => outbox.add(tx, queue, 1));
    await drain();
    for (const name of ["n2", "n3"]) await cluster.crash(name);
    const now = cluster.clock.now();
    await transact(pool, (tx) => outbox.add(tx, queue, 2));
    assert.deepEqual(cluster.clock.now(), now);
    await cluster.clock.advance(30_000);
    await cluster.restart("n2");
    await drain();
    await outbox.close();
    assert.deepEqual(await payloadsOf(queue), [1, 2]);
  });
});

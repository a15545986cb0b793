/**
 * Discovery and backup on real PostgreSQL servers that fail over.
 * `npm run chaos -- --pair --postgres` adds load and other faults.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { describe, test, type TestContext } from "node:test";
import { Engine } from "d-engine";
import { openOutbox } from "d-engine/postgres";
import { serve } from "d-engine/server";
import { run } from "../../src/cli/test/run-cli.ts";
import { CALL_CONTENT_TYPE } from "../../src/dashboard/protocol.ts";
import { until } from "../../src/host/test/until.ts";
import { createPostgresStore } from "../../src/postgres.ts";
import { MemoryStore } from "../support/memory-store.ts";
import { PostgresProxy } from "../support/postgres-proxy.ts";
import { Replicas, untilRedundant } from "../support/postgres-replicas.ts";
import { POSTGRES_PASSWORD, PostgresServer, postgresUrl, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { readText } from "../support/paths.ts";
import { slowTest } from "../support/depth.ts";

async function createDeployment(context: TestContext) {
  const replicas = new Replicas(context, "old");
  const keep = <T extends { close(): unknown }>(resource: T): T => (context.after(() => resource.close()), resource);
  const primary = keep(await PostgresServer.start());
  const routes = [keep(await PostgresProxy.start(primary)), keep(await PostgresProxy.start(primary))] as const;
  /** Returns a second primary that gets none of the later writes. */
  const fork = async (): Promise<PostgresServer> => {
    const standby = keep(await primary.startStandby());
    await standby.stopReplication();
    await standby.promote();
    return standby;
  };
  const openPair = async (): Promise<readonly [Engine, Engine]> => {
    const pair = await Promise.all([replicas.open(routes[0].url), replicas.open(routes[1].url)]);
    await untilRedundant(...pair);
    return pair;
  };
  return { replicas, primary, routes, keep, fork, openPair };
}

const REBOUND = /discovery database has failed over/;
const restore = (url: string) =>
  Engine.restore({ from: { url }, dataDir: path.join(temporaryDirectory(), "data"), dryRun: true });

describe("with PostgreSQL", { skip: WITHOUT_POSTGRES, concurrency: 3 }, () => {
  /** @guarantee pairs */
  test("a promoted standby that has forgotten the winner of a pair accepts no second one", async (context) => {
    const { replicas, routes, fork, openPair } = await createDeployment(context);
    const [a, b] = await openPair();
    const promoted = await fork();
    routes[1].switchTo(promoted);
    replicas.setPartitioned(true);
    await a.put("won", "1");
    await until(() => replicas.countLogs(REBOUND) === 1);
    await assert.rejects(b.put("lost", "1", { timeoutMs: 6_000 }));
    routes[0].switchTo(promoted);
    replicas.setPartitioned(false);
    assert.equal((await b.get("won"))?.text(), "1");
  });

  /** @guarantee pairs */
  test("a healthy pair writes while the database is down, and can fail over again after a promotion", async (context) => {
    const { replicas, primary, routes, fork, openPair } = await createDeployment(context);
    const [a, b] = await openPair();
    const promoted = await fork();
    await primary.kill();
    await b.put("k", "1");
    for (const route of routes) route.switchTo(promoted);
    await until(() => replicas.countLogs(REBOUND) === 2);
    await b.put("k", "2");
    await untilRedundant(a, b);
    await a.close({ leave: false });
    await b.put("k", "3");
  });

  slowTest("a crash of the database is no failover, so a survivor continues when it is back", async (context) => {
    const { replicas, primary, openPair } = await createDeployment(context);
    const [a, b] = await openPair();
    await primary.kill();
    await a.close({ leave: false });
    await primary.start();
    await b.put("k", "1");
    assert.equal(replicas.countLogs(REBOUND), 0);
  });

  test("a cluster that a failover has forgotten records itself and its backup again, before a new replica starts another", async (context) => {
    const { replicas, primary, routes, fork } = await createDeployment(context);
    await (await replicas.open(primary.url)).close();
    const promoted = await fork();
    const running = await replicas.open(routes[0].url);
    await running.put("k", "1");
    const newcomer = replicas.open(promoted.url);
    await until(() => replicas.countLogs(/may have forgotten a cluster/) > 0);
    routes[0].switchTo(promoted);
    assert.equal((await newcomer).clusterId, running.clusterId);
    const { revision } = await running.put("k", "2");
    await until(async () => (await restore(promoted.url).catch(() => undefined))?.source.revision === revision);
  });

  /** @guarantee tasks */
  slowTest("a task does not repeat a run of a cluster that a failover has erased", async (context) => {
    const { replicas, primary, fork } = await createDeployment(context);
    const runs: number[] = [];
    const runTask = async ({ url }: PostgresServer): Promise<void> => {
      const [engine, before] = [await replicas.open(url), runs.length];
      engine.schedule("tick", { everyMs: 200 }, { ifMissed: "all" }, ({ scheduledAt }) => runs.push(scheduledAt.getTime()));
      await until(() => runs.length > before);
      await engine.close();
    };
    await runTask(primary);
    const promoted = await fork();
    await runTask(primary);
    await runTask(promoted);
    assert.equal(new Set(runs).size, runs.length);
  });

  slowTest("the backup replaces the increments that a failover has lost at once", async (context) => {
    const { replicas, primary, routes, fork } = await createDeployment(context);
    const engine = await replicas.open(routes[0].url, { backup: { url: routes[0].url, intervalMs: 10 } });
    const countObjects = async (): Promise<number> => (await primary.query("SELECT FROM d_engine.d_engine_objects")).length;
    // The checks in rotation would need many more increments to reach the gap.
    while ((await countObjects()) < 100) await engine.put("k", "0");
    const promoted = await fork();
    const lost = await engine.put("k", "1");
    await until(async () => (await restore(primary.url)).source.revision === lost.revision);
    routes[0].switchTo(promoted);
    const { revision } = await engine.put("k", "2");
    await until(async () => (await restore(promoted.url).catch(() => undefined))?.source.revision === revision);
  });

  test("two replicas without disks restore a time, given one variable that then stays set", async (context) => {
    const { replicas, primary } = await createDeployment(context);
    const openPair = (env = {}) => Promise.all([replicas.open(primary.url, { env }), replicas.open(primary.url, { env })]);
    const stop = (pair: readonly Engine[]) => Promise.all(pair.map((engine) => engine.close()));
    const old = await openPair();
    await until(() => replicas.countLogs(/uploaded a backup base/) > 0);
    const time = (await old[0].getRevisionTime((await old[0].put("k", "good")).revision))!;
    await until(async () => (await old[0].getRevisionTime((await old[0].put("clock", "")).revision))! > time);
    const damage = await old[0].put("k", "bad");
    const env = { D_ENGINE_RESTORE_TO: time.toISOString() };
    const opening = openPair(env);
    await until(() => replicas.countLogs(/RESTORE_TO. waits until/) >= 2);
    await stop(old);
    const restored = await opening;
    assert.equal((await restored[1].get("k"))?.text(), "good");
    assert.ok((await restored[0].put("k", "new")).revision > damage.revision);
    await stop(restored);
    assert.equal((await (await openPair(env))[0].get("k"))?.text(), "new");
  });

  test("the package's SQL is what each table's error asks for, and all that a limited role needs", async (context) => {
    const { replicas, primary } = await createDeployment(context);
    await primary.query(`CREATE ROLE limited LOGIN PASSWORD '${POSTGRES_PASSWORD}'`);
    const url = postgresUrl(primary.port, { user: "limited" });
    await using alone = await Engine.open({ dataDir: "memory:" });
    const errors = [await replicas.open(url).catch(String), await openOutbox(alone, { database: url }).catch(String)];
    const sql = readText("deploy/postgres/tables.sql").replaceAll(/^--.*/gm, "").replaceAll(':"role"', "limited");
    const statementsOf = (text: string) => new Set(text.replaceAll(/\s/g, "").split(";"));
    const asked = errors.map((error) => /tables\.sql.*?(CREATE SCHEMA.*)/.exec(error as string)![1]).join("");
    assert.deepEqual(statementsOf(sql), statementsOf(asked));
    await primary.query(sql);
    await (await openOutbox(await replicas.open(url), { database: url })).close();
  });

  test("each promoted standby and each restored table has its own epoch, also on the same timeline", async (context) => {
    const { primary, keep, fork } = await createDeployment(context);
    const readEpoch = ({ url }: PostgresServer) => keep(createPostgresStore(url)).readEpoch!();
    const epochs = [await readEpoch(primary), await readEpoch(await fork()), await readEpoch(await fork())];
    await primary.query(`ALTER TABLE d_engine.d_engine_objects RENAME TO dumped; CREATE TABLE d_engine.d_engine_objects (LIKE d_engine.dumped INCLUDING ALL);
      INSERT INTO d_engine.d_engine_objects TABLE d_engine.dumped`);
    assert.equal(new Set([...epochs, await readEpoch(primary)]).size, 4);
  });

  test("a standby and a wrong password are rejected, and a limited role gets the SQL that it needs", async (context) => {
    const { replicas, primary, keep } = await createDeployment(context);
    await primary.query(`CREATE ROLE app LOGIN PASSWORD '${POSTGRES_PASSWORD}'`);
    const standby = keep(await primary.startStandby());
    const asStandby = { code: "PERMISSION_DENIED", message: /is a standby.*use the address of the primary/ };
    await assert.rejects(replicas.open(standby.url), asStandby);
    await assert.rejects(replicas.open(primary.url.replace("@", "x@")), { code: "PERMISSION_DENIED", message: /password auth/ });
    const url = postgresUrl(primary.port, { user: "app" });
    const message = await replicas.open(url).then(() => "", String);
    await primary.query(/CREATE SCHEMA.*TO app;/.exec(message)![0]);
    await (await replicas.open(url)).close();
    await standby.catchUp(primary);
    await assert.rejects(replicas.open(standby.url), asStandby);
    await assert.rejects(restore(standby.url), asStandby);
  });

  slowTest("retention keeps the table bounded, and prefixes separate deployments", async (context) => {
    const { replicas, primary } = await createDeployment(context);
    const url = `${primary.url}?prefix=staging`;
    const other = await replicas.open(primary.url);
    const engine = await replicas.open(url, { backup: { url, intervalMs: 10, baseIntervalMs: 200, retentionMs: 0 } });
    assert.notEqual(engine.clusterId, other.clusterId);
    const seen = new Set<string>();
    const readNames = () =>
      primary.query<{ name: string }>("SELECT name FROM d_engine.d_engine_objects WHERE prefix = 'staging'");
    await until(async () => {
      await engine.put("k", "v");
      const rows = await readNames();
      for (const { name } of rows) seen.add(name);
      return seen.size > 100 && rows.length < 30;
    });
  });

  test("neither the dashboard nor the doctor shows the password, even while they report the database's errors", async (context) => {
    const { replicas, primary, keep } = await createDeployment(context);
    await primary.query(`CREATE ROLE app SUPERUSER LOGIN PASSWORD '${POSTGRES_PASSWORD}'`);
    const url = postgresUrl(primary.port, { user: "app" });
    const engine = await replicas.open(`${url}?password=${POSTGRES_PASSWORD}`);
    await openOutbox(engine, { database: url });
    const [address] = keep(await serve(engine, { listen: "127.0.0.1:0" })).addresses;
    const doctor = async (...flags: string[]): Promise<string> =>
      JSON.stringify(await run(["doctor", "--endpoints", address!, ...flags]));
    const call = async (name: string, params: object): Promise<string> => {
      const request = { method: "POST", headers: { "content-type": CALL_CONTENT_TYPE }, body: JSON.stringify(params) };
      const response = await fetch(`http://${address}/?call=${name}`, request);
      assert.equal(response.status, 200, name);
      return await response.text();
    };
    const readAll = async (): Promise<string> => {
      const calls = { session: {}, members: {}, diagnostics: { sinceMs: 0 }, leases: {}, locks: { prefix: "" } };
      const responses = await Promise.all(Object.entries(calls).map(([name, params]) => call(name, params)));
      // The dashboard shows keys and values, but sends them encoded.
      const stored = (await engine.range({ all: true })).kvs.map(({ key, value }) => key + Buffer.from(value).toString());
      return [await doctor(), await doctor("-o", "json"), ...responses, ...stored].join();
    };
    const healthy = await readAll();
    await primary.query("ALTER ROLE app PASSWORD 'changed'");
    await primary.restart();
    await engine.put("k", "1");
    const ERROR = /postgres:\/\/127[^"]*password authentication failed/;
    await until(async () => ERROR.test(await call("diagnostics", { sinceMs: 0 })));
    assert.match(await doctor(), ERROR);
    assert.doesNotMatch([healthy, await readAll(), ...replicas.logs].join(), new RegExp(POSTGRES_PASSWORD));
    await primary.query(`ALTER ROLE app PASSWORD '${POSTGRES_PASSWORD}'`);
  });

  test("the CLI takes the URL, and never prints its password", async (context) => {
    const { replicas, primary } = await createDeployment(context);
    const engine = await replicas.open(primary.url);
    await engine.put("k", "1");
    await engine.close();
    const dataDir = path.join(temporaryDirectory(), "data");
    for (const [args, expected] of [
      [["backup", "list", primary.url], new RegExp(engine.clusterId)],
      [["backup", "list", `${primary.url}?prefix=empty`], /has no restorable backup/],
      [["backup", "list", postgresUrl(1)], /ECONNREFUSED/],
      [["backup", "list", primary.url.replace("@", "/x@")], /percent-encoded/],
      [["backup", "verify", primary.url], /verified/],
      [["snapshot", "restore", primary.url, "--data-dir", dataDir], /restored 1 keys/],
      [["snapshot", "status", primary.url], /failed to read/],
      [["config", "print", "--backup-url", primary.url], /backup-url: postgres:\/\/test:\*\*\*@/],
    ] as const) {
      const { stdout, stderr } = await run(args);
      assert.match(stdout + stderr, expected);
      assert.ok(!(stdout + stderr).includes(POSTGRES_PASSWORD), stdout + stderr);
    }
  });
});

test("replicas form a cluster and scale to zero through the application's own store", async (context) => {
  const [replicas, store] = [new Replicas(context), new MemoryStore()];
  const pair = await Promise.all([replicas.open(store), replicas.open(store, { thread: "inline" })]);
  await pair[0].put("k", "1");
  await Promise.all(pair.map((engine) => engine.close()));
  assert.equal((await (await replicas.open(store)).get("k"))?.text(), "1");
});

/** @guarantee pairs */
/** Discovery in a database that others share, migrate and copy. */
import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { run as runCli } from "../../src/cli/test/run-cli.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { createPostgresStore } from "../../src/postgres.ts";
import { slowTest, unlessShort } from "../support/depth.ts";
import { PostgresProxy } from "../support/postgres-proxy.ts";
import { openHostedDatabase, poll, untilRedundant, warningsOf } from "../support/postgres-replicas.ts";
import { POSTGRES_PASSWORD, postgresUrl, WITHOUT_POSTGRES, type PostgresServer } from "../support/postgres.ts";

const TABLES = "SELECT schemaname FROM pg_tables WHERE tablename = 'd_engine_objects' ORDER BY 1";
const MISPLACED = /not in its own schema.*run: (.*)/;
const COPY =
  /copy or branch of (?:another deployment's|its) database.*, give this deployment keys of its own, and add prefix=NAME/;
const PRODUCTION_KEYS = { encryptionKey: "p".repeat(32) };

const schemasOf = async (server: PostgresServer): Promise<unknown[]> =>
  (await server.query(TABLES)).map((row) => row["schemaname"]);

/** Returns a second primary that gets none of the later writes. */
async function fork(context: TestContext, primary: PostgresServer): Promise<PostgresServer> {
  const standby = await primary.startStandby();
  context.after(() => standby.close());
  await standby.stopReplication();
  await standby.promote();
  return standby;
}

/** Returns what `check deployment` prints on stderr, with one key for both purposes. */
async function checkDeployment(url: string, key: string, backupUrl = url): Promise<string> {
  const [port] = await freePorts(1);
  const environment = {
    D_ENGINE_DISCOVERY: url,
    D_ENGINE_BACKUP_URL: backupUrl,
    D_ENGINE_PEER_JOIN_KEY: key,
    D_ENGINE_BACKUP_ENCRYPTION_KEY: key,
    D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${port}`,
  };
  const { code, stderr } = await runCli(["check", "deployment"], { environment });
  assert.equal(code === 0, stderr === "", stderr);
  return stderr;
}

describe("in a shared PostgreSQL database", { skip: WITHOUT_POSTGRES, concurrency: 4 }, () => {
  slowTest("a replica with another search path or tableSchema joins the same cluster", async (context) => {
    const { replicas, server, url } = await openHostedDatabase(context);
    const first = await replicas.open(url);
    await server.query("CREATE SCHEMA shop AUTHORIZATION app; ALTER ROLE app SET search_path TO shop");
    // Another address gives it connections of its own.
    const other = url.replace("127.0.0.1", "localhost");
    for (const each of [other, `${other}?tableSchema=shop`]) assert.equal((await replicas.open(each)).clusterId, first.clusterId);
    assert.deepEqual(await schemasOf(server), ["d_engine"]);
  });

  test("default privileges let no other role reach the tables", async (context) => {
    const { server, url } = await openHostedDatabase(context);
    await server.query(`CREATE ROLE anon; GRANT CREATE ON SCHEMA public TO app;
      ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT ALL ON SCHEMAS TO anon, PUBLIC;
      ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT ALL ON TABLES TO anon, PUBLIC`);
    for (const tableSchema of ["d_engine", "public"]) {
      const store = createPostgresStore(url, { prefix: tableSchema, tableSchema });
      await store.create("object", Uint8Array.of(1)).finally(() => store.close());
      await assert.rejects(server.query(`SET ROLE anon; DELETE FROM ${tableSchema}.d_engine_objects`), { code: "42501" });
    }
    await assert.rejects(server.query("SET ROLE anon; CREATE TABLE d_engine.intruder ()"), { code: "42501" });
  });

  test("a role that may not create a schema is offered tableSchema, which works", async (context) => {
    const { replicas, server } = await openHostedDatabase(context);
    await server.query(`CREATE ROLE tenant LOGIN PASSWORD '${POSTGRES_PASSWORD}'; CREATE SCHEMA AUTHORIZATION tenant`);
    const url = postgresUrl(server.port, { user: "tenant" });
    await assert.rejects(replicas.open(url), { code: "PERMISSION_DENIED", message: /set tableSchema.*or run.*tables\.sql/ });
    await assert.rejects(replicas.open(`${url}?tableSchema=a'b`), { code: "INVALID_ARGUMENT", message: /tableSchema must/ });
    const engine = await replicas.open(`${url}?tableSchema=tenant`);
    assert.deepEqual(await schemasOf(server), ["tenant"]);
    assert.doesNotMatch(await warningsOf(engine), MISPLACED);
  });

  for (const hasOwnTable of [false, ...unlessShort([true])])
    test(`an earlier version's table is used until it is moved${hasOwnTable ? " into an existing one" : ""}`, async (context) => {
      const { replicas, server, url, queryAsApp } = await openHostedDatabase(context);
      const old = await replicas.open(`${url}?tableSchema=public`);
      await old.put("k", "1");
      await old.close();
      if (hasOwnTable) await (await replicas.open(`${url}?prefix=staging`)).close();
      const engine = await replicas.open(url);
      assert.equal((await engine.get("k"))?.text(), "1");
      await poll(async () => MISPLACED.test(await warningsOf(engine)));
      await queryAsApp(MISPLACED.exec(await warningsOf(engine))![1]!);
      await poll(async () => !MISPLACED.test(await warningsOf(engine)));
      await engine.put("k", "2");
      await engine.close();
      assert.equal((await (await replicas.open(url)).get("k"))?.text(), "2");
      assert.deepEqual(await schemasOf(server), ["d_engine"]);
    });

  slowTest("a replica does not guess between tables, or overlook one that it cannot read", async (context) => {
    const { replicas, server, url, queryAsApp } = await openHostedDatabase(context);
    await (await replicas.open(`${server.url}?tableSchema=public`)).close();
    await assert.rejects(replicas.open(url), { code: "INVALID_ARGUMENT", message: /cannot read "public".*set tableSchema/ });
    await server.query("GRANT ALL ON public.d_engine_objects TO app");
    await queryAsApp("CREATE SCHEMA clone; CREATE TABLE clone.d_engine_objects AS TABLE public.d_engine_objects");
    await assert.rejects(replicas.open(url), { code: "INVALID_ARGUMENT", message: /several tables.*"clone".*"public"/ });
    await replicas.open(`${url}?tableSchema=public`);
    assert.deepEqual(await schemasOf(server), ["clone", "public"]);
  });

  slowTest(
    "a replica does not prefer the default table to one that an earlier version has filled after a rollback",
    async (context) => {
      const { replicas, url, queryAsApp } = await openHostedDatabase(context);
      await (await replicas.open(url)).close();
      await queryAsApp(`CREATE TABLE public.d_engine_objects (LIKE d_engine.d_engine_objects INCLUDING ALL);
      INSERT INTO public.d_engine_objects TABLE d_engine.d_engine_objects`);
      const message = /several tables.*\(d_engine\..*"public".*set tableSchema/;
      await assert.rejects(replicas.open(url), { code: "INVALID_ARGUMENT", message });
      await (await replicas.open(`${url}?tableSchema=d_engine`)).close();
      await queryAsApp("DELETE FROM public.d_engine_objects WHERE prefix = ''");
      await replicas.open(url);
    },
  );

  test("a table that another role has created in its own schema is not used", async (context) => {
    const { replicas, server, url } = await openHostedDatabase(context);
    await server.query(`CREATE ROLE other; CREATE SCHEMA AUTHORIZATION other; SET ROLE other;
      CREATE TABLE other.d_engine_objects AS SELECT '' AS prefix; GRANT ALL ON SCHEMA other TO app;
      GRANT ALL ON other.d_engine_objects TO app`);
    for (const each of [url, server.url]) await assert.rejects(replicas.open(each), { message: /does not trust its owner/ });
    const first = await replicas.open(`${url}?tableSchema=d_engine`);
    assert.equal((await replicas.open(url)).clusterId, first.clusterId);
  });

  test("fencing tokens do not repeat after a failover has lost whole runs, and the loss is reported", async (context) => {
    const { replicas, server, url } = await openHostedDatabase(context);
    const run = async (address: string) => {
      const engine = await replicas.open(address);
      const { token: fencingToken } = await engine.lock("lock");
      await engine.queue("q").add(1);
      const jobToken = await new Promise<number>((resolve) => engine.queue("q").work((_, { token }) => resolve(token)));
      const warnings = await warningsOf(engine);
      await engine.close();
      return { fencingToken, jobToken, warnings };
    };
    const withoutAny = await fork(context, server);
    await run(url);
    const withFirst = await fork(context, server);
    const lost = await run(url);
    assert.doesNotMatch(lost.warnings, /failed over/);
    const [continued, restarted] = await Promise.all([run(withFirst.url), run(withoutAny.url)]);
    for (const next of [continued, restarted]) assert.ok(next.fencingToken > lost.fencingToken && next.jobToken > lost.jobToken);
    assert.match(continued.warnings, /has failed over while no replica ran.*those writes are lost.*add prefix=NAME/);
    // Otherwise a second failover, which loses this run too, could start below it.
    assert.ok(continued.fencingToken < Date.now() * 1_000, "a recovery has left the revision ahead of the clock");
  });

  slowTest("a replica with its own keys on a copy of the database names the remedy, which works", async (context) => {
    const { replicas, server, url } = await openHostedDatabase(context);
    const production = await replicas.open(url, { backup: { url, ...PRODUCTION_KEYS }, joinKey: PRODUCTION_KEYS.encryptionKey });
    const ofRunning = await fork(context, server);
    await production.put("k", "1");
    const key = "s".repeat(32);
    const env = { D_ENGINE_BACKUP_ENCRYPTION_KEY: key };
    const openStaging = (address: string, backupUrl = address) =>
      replicas.open(address, { backup: { url: backupUrl }, joinKey: key, env });
    await assert.rejects(openStaging(ofRunning.url), { code: "UNAUTHENTICATED", message: COPY });
    assert.match(await checkDeployment(ofRunning.url, key), COPY);
    assert.equal(await checkDeployment(url, PRODUCTION_KEYS.encryptionKey), "");
    await production.close();
    const ofSealed = await fork(context, server);
    await assert.rejects(openStaging(ofSealed.url), { code: "INVALID_ARGUMENT", message: /appears to be a copy/ });
    await assert.rejects(openStaging(url), { code: "INVALID_ARGUMENT", message: COPY });
    assert.match(await checkDeployment(ofSealed.url, key), COPY);
    assert.equal(await checkDeployment(url, PRODUCTION_KEYS.encryptionKey), "");
    const prefixed = `${ofSealed.url}?prefix=staging`;
    const message = /the backup URL lacks the parameter prefix=staging/;
    await assert.rejects(openStaging(prefixed, ofSealed.url), { code: "INVALID_ARGUMENT", message });
    assert.match(await checkDeployment(prefixed, key, ofSealed.url), message);
    assert.equal(await (await openStaging(prefixed)).get("k"), undefined);
  });

  for (const keepsEpoch of [...unlessShort([false]), true])
    test(`a replica with production's keys on a ${keepsEpoch ? "branch" : "copy"} does not join production`, async (context) => {
      const { replicas, server, url } = await openHostedDatabase(context);
      const production = await replicas.open(url, { backup: { url, synchronousForMs: 0 } });
      await poll(async () => (await server.query("SELECT FROM d_engine.d_engine_objects WHERE name ~ 'heartbeats'")).length > 0);
      const copy = keepsEpoch ? await server.startBranch() : await fork(context, server);
      context.after(() => copy.close());
      // The branch was made a while ago.
      if (keepsEpoch)
        await copy.query(`UPDATE d_engine.d_engine_objects SET body = convert_to(jsonb_set(convert_from(body, 'UTF8')::jsonb,
          '{timeMs}', '1700000000000')::text, 'UTF8') WHERE name ~ 'heartbeats'`);
      const stop = new AbortController();
      const opening = assert.rejects(replicas.open(copy.url, { signal: stop.signal }), { code: "ABORTED" });
      await poll(() => replicas.countLogs(COPY) > 0 && replicas.countLogs(/heartbeats do not appear/) > 0);
      stop.abort();
      await opening;
      assert.equal((await production.listMembers()).members.length, 1);
    });

  test("a replica joins after a real failover, also if the leader cannot reach the new primary", async (context) => {
    const { replicas, server } = await openHostedDatabase(context);
    const route = await PostgresProxy.start(server);
    context.after(() => route.close());
    // In its first minute, a cluster would stop without its database.
    const leader = await replicas.open(route.url, { backup: { url: route.url, synchronousForMs: 0 } });
    await poll(async () => (await server.query("SELECT FROM d_engine.d_engine_objects WHERE name ~ 'heartbeats'")).length > 0);
    const promoted = await fork(context, server);
    route.setFault("unreachable");
    const newcomer = await replicas.open(promoted.url);
    assert.equal(newcomer.clusterId, leader.clusterId);
    route.switchTo(promoted);
    route.setFault(undefined);
    await untilRedundant(leader, newcomer);
  });
});

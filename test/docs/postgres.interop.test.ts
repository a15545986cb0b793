/** Follows the path from the README on a real PostgreSQL server, without a bucket. */
import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import { test } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { repoPath } from "../support/paths.ts";
import { POSTGRES_PASSWORD, PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { createApplication } from "./documents.ts";
import { RedisTutorial } from "./walkthrough.ts";

test("with PostgreSQL and no bucket", { skip: WITHOUT_POSTGRES, timeout: 300_000 }, async (context) => {
  const database = await PostgresServer.start();
  context.after(() => database.close());

  await context.test("check deployment passes the database, and rejects a wrong password without showing it", async () => {
    const D_ENGINE_PEER_LISTEN = `http://127.0.0.1:${(await freePorts(1))[0]}`;
    const check = (url: string): ReturnType<typeof run> =>
      run(["check", "deployment"], { environment: { D_ENGINE_DISCOVERY: url, D_ENGINE_PEER_LISTEN } });
    const passed = await check(database.url);
    assert.match(passed.stdout, /^ok: postgres:.* are atomic\nok: listening/, passed.stderr);
    assert.deepEqual(await database.query("SELECT name FROM d_engine.d_engine_objects WHERE prefix <> '*'"), []);
    const failed = await check(database.url.replace(POSTGRES_PASSWORD, `not-the-${POSTGRES_PASSWORD}`));
    assert.match(failed.stderr, /password authentication failed/);
    assert.ok(!(passed.stdout + failed.stderr).includes(POSTGRES_PASSWORD));
  });

  await context.test("the tutorial's pair survives a crash, and the loss of both disks after a stop", async (inner) => {
    const tutorial = await RedisTutorial.create(inner, createApplication(), `${database.url}?prefix=tutorial`);
    await tutorial.runAlone();
    await tutorial.restartFromBackup(await tutorial.crashOneOfTwo());
  });

  await context.test("two replicas of the example share a login, given only DATABASE_URL", async (inner) => {
    const cwd = createApplication();
    cpSync(repoPath("examples/two-replicas"), cwd, { recursive: true });
    const start = async (D_ENGINE_DATA_DIR: string): Promise<string> => {
      const [port, peerPort] = await freePorts(2);
      const local = { D_ENGINE_DATA_DIR, D_ENGINE_PEER_LISTEN: `http://127.0.0.1:${peerPort}`, PORT: String(port) };
      const environment = { DATABASE_URL: database.url, ...local };
      await new CliProcess(inner, ["server.js"], { command: [process.execPath], cwd, environment }).waitForOutput(
        /listening on port/,
      );
      return `http://127.0.0.1:${port}`;
    };
    const [one, two] = await Promise.all([start("one"), start("two")]);
    const headers = { "content-type": "application/json" };
    const login = await fetch(`${one}/login`, { method: "POST", headers, body: '{"user":"ann"}' });
    const me = await fetch(`${two}/me`, { headers: { cookie: login.headers.get("set-cookie")!.split(";")[0]! } });
    assert.match(await me.text(), /"user":"ann"/);
  });
});

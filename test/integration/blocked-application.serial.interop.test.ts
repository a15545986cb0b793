/** @guarantee automatic-recovery */
/** Replicas whose application never returns to its event loop, with their store in PostgreSQL. */
import assert from "node:assert/strict";
import { cpSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import pg from "pg";
import { until } from "../../src/host/test/until.ts";
import { WITHOUT_POSTGRES } from "../support/postgres.ts";
import { repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { startPostgres, startReplica, type ExitingProcess } from "./exiting-process.ts";

const OLD_CLUSTER = { D_ENGINE_BACKUP_SYNCHRONOUS_FOR: "1ms" };

async function blockForGood(replica: ExitingProcess): Promise<void> {
  await replica.program.waitForOutput(/no longer wait for the backup/);
  replica.send(`(writeSync(1, "blocked\\n"), block(Infinity))`);
  await replica.program.waitForOutput(/^blocked/m);
}

async function expectBackedUp(replica: ExitingProcess): Promise<void> {
  const revision = await replica.run<number>(`(await engine.put("k", "", { timeoutMs: 60_000 })).revision`);
  await until(() =>
    replica.run(`(await sleep(100), await engine.maintenance.status()).backup.restorableRevision >= ${revision}`),
  );
}

test(
  "with a URL, a blocked leader backs up, breaks a tie, and is resumed without loss",
  { skip: WITHOUT_POSTGRES },
  async (context) => {
    const url = await startPostgres(context);
    const [leader, follower] = [await startReplica(context, url, OLD_CLUSTER), await startReplica(context, url, OLD_CLUSTER)];
    await blockForGood(leader);
    await expectBackedUp(follower);
    const count = await follower.count();
    follower.program.child.kill("SIGKILL");
    const database = new pg.Pool({ connectionString: url });
    const newest = "SELECT body FROM d_engine.d_engine_objects WHERE name LIKE '%/heartbeats/%' ORDER BY name DESC LIMIT 1";
    const isPromised = async (): Promise<boolean> =>
      (await database.query<{ body: Buffer }>(newest)).rows[0]!.body.includes("synchronous");
    await until(isPromised);
    await database.end();
    leader.program.child.kill("SIGKILL");
    assert.equal(await (await startReplica(context, url)).count(), count + 1);
  },
);

test(
  "with the application's pool, the leadership moves away from a blocked replica",
  { skip: WITHOUT_POSTGRES },
  async (context) => {
    const url = await startPostgres(context);
    const driver = pathToFileURL(createRequire(import.meta.url).resolve("pg")).href;
    const pool = `new (await import("${driver}")).default.Pool({ connectionString: "${url}" })`;
    const options = `...((store) => ({ discovery: store, backup: { store, synchronousForMs: 1 } }))(${pool})`;
    const [leader, follower] = [await startReplica(context, url, {}, options), await startReplica(context, url, {}, options)];
    await blockForGood(leader);
    await expectBackedUp(follower);
    assert.ok(await follower.run("engine.isLeader()"));
  },
);

test("so it does if the threads cannot load the driver, as beside a bundle", { skip: WITHOUT_POSTGRES }, async (context) => {
  const [url, bundle] = [await startPostgres(context), temporaryDirectory()];
  for (const name of ["worker.mjs", "disk-worker.mjs", "backup-worker.mjs"])
    cpSync(repoPath(`dist/${name}`), path.join(bundle, name));
  const start = (): Promise<ExitingProcess> =>
    startReplica(context, url, OLD_CLUSTER, `workerUrl: new URL("${pathToFileURL(bundle).href}/worker.mjs")`);
  const [leader, follower] = [await start(), await start()];
  assert.match(leader.program.stdout, /cannot load the PostgreSQL driver/);
  await blockForGood(leader);
  await expectBackedUp(follower);
});

/** Upgrades replicas of 1.0.0-rc.2, whose table is in the schema `public`. `scripts/install-peers.sh rc.2` builds it. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import type { Engine } from "d-engine";
import { openHostedDatabase, poll, untilRedundant, warningsOf } from "../support/postgres-replicas.ts";
import { WITHOUT_POSTGRES } from "../support/postgres.ts";

const PREVIOUS = process.env["D_ENGINE_PREVIOUS_DIST"];
const skip = WITHOUT_POSTGRES || (PREVIOUS === undefined && "run scripts/install-peers.sh rc.2");

test("replicas of 1.0.0-rc.2 are upgraded and rolled back in one cluster, and through its seals", { skip }, async (context) => {
  const { replicas, server, url } = await openHostedDatabase(context);
  const previous = (await import(pathToFileURL(path.join(PREVIOUS!, "index.js")).href)) as { readonly Engine: typeof Engine };
  const openPrevious = (): Promise<Engine> => replicas.open(url, { library: previous.Engine });
  const old = await openPrevious();
  await old.put("k", "1");
  const upgraded = await replicas.open(url);
  assert.equal(upgraded.clusterId, old.clusterId);
  await untilRedundant(old, upgraded);
  await poll(async () => /not in its own schema/.test(await warningsOf(upgraded)));
  await old.close({ leave: false });
  await upgraded.put("k", "2");
  await upgraded.close();

  // The cluster that it joins is new, so the previous release must take over a synchronous backup.
  const next = await replicas.open(url);
  const rolledBack = await openPrevious();
  assert.equal((await rolledBack.get("k"))?.text(), "2");
  await next.close();
  await rolledBack.put("k", "3");
  await rolledBack.close();
  assert.equal((await (await openPrevious()).get("k"))?.text(), "3");
  assert.deepEqual(await server.query("SELECT schemaname FROM pg_tables WHERE tablename ~ 'd_engine'"), [
    { schemaname: "public" },
  ]);
});

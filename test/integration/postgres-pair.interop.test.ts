/** @guarantee pairs */
/** The shortest way through discovery and backup on PostgreSQL. test/interop/postgres.interop.test.ts has the faults. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { Engine } from "d-engine";
import pg from "pg";
import postgres from "postgres";
import { Replicas, untilRedundant } from "../support/postgres-replicas.ts";
import { PgBouncer, POSTGRES_PASSWORD, PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test(
  "a pair fails over, scales to zero and is restored with only a database behind PgBouncer",
  { skip: WITHOUT_POSTGRES },
  async (context) => {
    const replicas = new Replicas(context);
    const server = await PostgresServer.start();
    const bouncer = await PgBouncer.start(server);
    const pool = new pg.Pool({ connectionString: bouncer.url, max: 1 });
    // The application occupies its whole pool throughout.
    const busy = await pool.connect();
    context.after(async () => {
      busy.release(true);
      await Promise.all([bouncer.close(), server.close()]);
    });
    const [a, b] = await Promise.all([replicas.open(bouncer.url), replicas.open(pool)]);
    assert.equal(a.clusterId, b.clusterId);
    await untilRedundant(a, b);
    const first = await a.put("k", "1");
    await a.close({ leave: false });
    await b.put("k", "2");
    const diagnostics = JSON.stringify([await b.maintenance.status(), await b.metrics()]);
    await b.close();

    const next = await replicas.open(postgres(bouncer.url));
    assert.equal((await next.get("k"))?.text(), "2");
    await next.close();
    const dataDir = path.join(temporaryDirectory(), "restored");
    const { source } = await Engine.restore({ from: { store: pool }, dataDir, toRevision: first.revision, dryRun: true });
    assert.equal(source.revision, first.revision);
    assert.ok(replicas.countLogs(/postgres:\/\/127/) > 0);
    assert.ok(![diagnostics, ...replicas.logs].join().includes(POSTGRES_PASSWORD));
  },
);

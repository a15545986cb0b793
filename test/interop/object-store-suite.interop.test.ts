/** @guarantee pairs */
import assert from "node:assert/strict";
import { after, before, describe, test, type TestContext } from "node:test";
import { setImmediate } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import pg from "pg";
import postgres from "postgres";
import { skipWithout, startS3Server } from "./s3-servers.ts";
import { MemoryStore } from "../support/memory-store.ts";
import { PgBouncer, PostgresServer, postgresUrl, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { resolveBucketAddress } from "../../src/backup/buckets/bucket-environment.ts";
import { FileBucket } from "../../src/backup/buckets/file-bucket.ts";
import { openBucket } from "../../src/backup/buckets/open-bucket.ts";
import type { ObjectStore } from "../../src/client/backup-access.ts";
import { createNodeClock } from "../../src/host/time/node-clock.ts";
import { createPostgresStore } from "../../src/postgres.ts";
import { objectStoreSuite } from "../../src/testing/object-store-suite.ts";

async function runSuite(context: TestContext, open: () => ObjectStore & { close(): void }): Promise<void> {
  const openUntilEnd = (): ObjectStore => {
    const store = open();
    context.after(() => store.close());
    return store;
  };
  for (const { name, run } of objectStoreSuite(openUntilEnd)) await context.test(name, run);
}

test("a directory passes the suite", (context) => {
  const url = pathToFileURL(temporaryDirectory()).href;
  return runSuite(context, () => new FileBucket(url));
});

test("MinIO passes the suite", { skip: skipWithout("MinIO") }, async (context) => {
  const { url, keys } = await startS3Server(context, "MinIO");
  await runSuite(context, () => openBucket(resolveBucketAddress(url), async () => keys, createNodeClock()));
});

describe("PostgreSQL passes the suite", { skip: WITHOUT_POSTGRES }, () => {
  let server: PostgresServer;
  let bouncer: PgBouncer;
  before(async () => {
    server = await PostgresServer.start();
    bouncer = await PgBouncer.start(server);
    await server.query("CREATE DATABASE strict");
    await server.query("ALTER DATABASE strict SET default_transaction_isolation = 'serializable'");
  });
  after(() => Promise.all([bouncer.close(), server.close()]));

  test("with pg, through PgBouncer", (context) =>
    runSuite(context, () => createPostgresStore(new pg.Pool({ connectionString: bouncer.url }))));
  test("with postgres.js, through PgBouncer", (context) =>
    runSuite(context, () => createPostgresStore(postgres(bouncer.url), "js")));
  test("with serializable transactions", (context) =>
    runSuite(context, () => createPostgresStore(`${postgresUrl(server.port, { database: "strict" })}?prefix=a/b`)));
});

const FLAWS: Readonly<Record<string, (store: MemoryStore) => Partial<ObjectStore>>> = {
  "checks its condition before it writes": (store) => ({
    async create(name, bytes) {
      if (store.objects.has(name)) return false;
      await setImmediate();
      return store.objects.set(name, bytes).has(name);
    },
  }),
  "lets the loser overwrite": ({ objects }) => ({ create: async (name, bytes) => objects.size < objects.set(name, bytes).size }),
  "lists only the first page": (store) => ({
    list(prefix, visit) {
      let count = 0;
      return new MemoryStore(store.objects).list(prefix, (object) => count++ < 1_000 && visit(object));
    },
  }),
  "shows an object before it is complete": ({ objects }) => ({
    async create(name, bytes) {
      if (objects.has(name)) return false;
      objects.set(name, bytes.subarray(0, 1 << 20));
      await setImmediate();
      return objects.set(name, bytes).has(name);
    },
  }),
  "ignores the epoch of a read": () => ({ readEpoch: async () => "1" }),
};

async function countFailures(store: ObjectStore): Promise<number> {
  let failures = 0;
  for (const { run } of objectStoreSuite(() => store)) await run().catch(() => failures++);
  return failures;
}

test("a store in memory passes the suite", async () => assert.equal(await countFailures(new MemoryStore()), 0));

for (const [flaw, override] of Object.entries(FLAWS))
  test(`the suite rejects a store that ${flaw}`, async () => {
    const store = new MemoryStore();
    assert.ok((await countFailures(Object.assign(store, override(store)))) > 0);
  });

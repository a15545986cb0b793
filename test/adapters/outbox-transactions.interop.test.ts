/** The transactions that an outbox takes. scripts/install-peers.sh and package.json pin the libraries' versions. */
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { describe, test } from "node:test";
import { Engine } from "d-engine";
import { openOutbox, runDrizzleTransaction, type OutboxTransaction, type SqlExecutor } from "d-engine/postgres";
import { drizzle, NodePgSession, NodePgTransaction } from "drizzle-orm/node-postgres";
import { drizzle as drizzleOnPostgresJs } from "drizzle-orm/postgres-js";
import { CamelCasePlugin, Kysely, PostgresDialect } from "kysely";
import pg from "pg";
import postgres from "postgres";
import { z } from "zod";
import { extractBlocks, runBlocks } from "../docs/documents.ts";
import {
  countRows,
  createOutboxSuite,
  NOT_OPEN,
  openObservedPool,
  openPool,
  payloadsOf,
  transact,
  until,
  untilBacklog,
} from "../support/outbox-fixture.ts";
import { findPeer, WITHOUT_POSTGRES } from "../support/postgres.ts";

const LIBRARIES = findPeer("OUTBOX_LIBRARIES", "outbox");
const WITHOUT_LIBRARIES = LIBRARIES === undefined && "run scripts/install-peers.sh outbox";

/** The peers' types are not available to the compiler. */
// oxlint-disable-next-line typescript/no-explicit-any
type Untyped = any;
const load: (name: string) => Untyped = (name) => createRequire(`${LIBRARIES}/`)(name);

type Work = (transaction: Untyped) => Promise<unknown>;

interface Library {
  /** What a careless caller passes instead of the transaction. */
  readonly root: unknown;
  transact(work: Work): Promise<unknown>;
  /** Runs `work` in a savepoint. */
  nest(transaction: Untyped, work: Work): Promise<unknown>;
  end(): Promise<unknown>;
  /** Set if a transaction is only a connection, which the next one may have. */
  readonly reusesHandles?: true;
}

const nestTransaction: Library["nest"] = (transaction, work) => transaction.transaction(work);

/** For a library without nested transactions. */
const nestWith =
  (run: (transaction: Untyped, text: string) => Promise<unknown>): Library["nest"] =>
  async (transaction, work) => {
    await run(transaction, "SAVEPOINT nested");
    await work(transaction).catch((error: unknown) =>
      run(transaction, "ROLLBACK TO nested").then(() => Promise.reject(error as Error)),
    );
  };

function openKysely(root: Untyped): Library {
  const nest = nestWith((tx, sql) =>
    tx.executeQuery({ sql, parameters: [], query: { kind: "RawNode", sqlFragments: [], parameters: [] } }),
  );
  return { root, transact: (work) => root.transaction().execute(work), nest, end: () => root.destroy() };
}

async function openTypeOrm(url: string, pick: (manager: Untyped) => unknown): Promise<Library> {
  const root = await new (load("typeorm").DataSource)({ type: "postgres", url }).initialize();
  const transactOn = (on: Untyped, work: Work): Promise<unknown> => on.transaction((manager: unknown) => work(pick(manager)));
  return {
    root,
    transact: (work) => transactOn(root, work),
    nest: (tx, work) => transactOn(tx.manager ?? tx, work),
    end: () => root.destroy(),
  };
}

/** Slonik stands for the libraries that need an adapter. */
function adaptSlonik(transaction: Untyped): SqlExecutor & { readonly transaction: unknown } {
  const toTemplate = (parts: string[]): string[] =>
    Object.freeze(Object.assign(parts, { raw: Object.freeze([...parts]) })) as never;
  return {
    transaction,
    executeSql: (text, values) => transaction.query(load("slonik").sql.unsafe(toTemplate(text.split(/\$\d/)), ...values)),
  };
}

const OPEN_LIBRARY: Readonly<Record<string, (url: string) => Library | Promise<Library>>> = {
  pg: (url, root = openPool(url)) => {
    const nest = nestWith((tx, text) => tx.query(text));
    return { root, transact: (work) => transact(root, work), nest, end: () => root.end(), reusesHandles: true };
  },
  "postgres.js": (url, root = postgres(url, { prepare: false, transform: postgres.camel })) => {
    return { root, transact: (work) => root.begin(work), nest: (tx, work) => tx.savepoint(work), end: () => root.end() };
  },
  Drizzle: (url, root = drizzle(openPool(url))) => {
    return { root, transact: (work) => root.transaction(work), nest: nestTransaction, end: () => root.$client.end() };
  },
  "Drizzle on postgres.js": (url, root = drizzleOnPostgresJs(postgres(url, { prepare: false }))) => {
    return { root, transact: (work) => root.transaction(work), nest: nestTransaction, end: () => root.$client.end() };
  },
  "Kysely 0.28": (url) =>
    openKysely(new Kysely({ dialect: new PostgresDialect({ pool: openPool(url) }), plugins: [new CamelCasePlugin()] })),
  "Kysely 0.29": (url, kysely = load("kysely")) =>
    openKysely(
      new kysely.Kysely({
        dialect: new kysely.PostgresDialect({ pool: openPool(url) }),
        plugins: [new kysely.CamelCasePlugin()],
      }),
    ),
  Knex: (connection, root = load("knex")({ client: "pg", connection })) => {
    return { root, transact: (work) => root.transaction(work), nest: nestTransaction, end: () => root.destroy() };
  },
  MikroORM: async (clientUrl) => {
    const orm = await load("@mikro-orm/postgresql").MikroORM.init({
      clientUrl,
      entities: [],
      discovery: { warnWhenNoEntities: false },
    });
    const root = orm.em.fork();
    return {
      root,
      transact: (work) => root.fork().transactional(work),
      nest: (em, work) => em.transactional(work),
      end: () => orm.close(),
    };
  },
  "pg-promise": (url, root = load("pg-promise")()(url)) => {
    return { root, transact: (work) => root.tx(work), nest: (tx, work) => tx.tx(work), end: () => root.$pool.end() };
  },
  "Prisma 7": (connectionString) => {
    const root = new (load("@prisma/client").PrismaClient)({
      adapter: new (load("@prisma/adapter-pg").PrismaPg)({ connectionString }),
    });
    return {
      root,
      transact: (work) => root.$transaction(work),
      nest: (tx, work) => tx.$transaction(work),
      end: () => root.$disconnect(),
    };
  },
  "Prisma 8": (url) => {
    const { defineContract, postgres18, postgresDriver } = load("@prisma/orm-postgres/contract-builder");
    const contract = defineContract({ requiredCapabilities: [...postgres18, ...postgresDriver] }, () => ({ models: {} }));
    const root = load("@prisma/orm-postgres/runtime").default({ contract, url });
    return { root, transact: (work) => root.transaction(work), nest: nestTransaction, end: () => root.close() };
  },
  Sequelize: (url, root = new (load("sequelize").Sequelize)(url, { logging: false })) => {
    const nest: Library["nest"] = (transaction, work) => root.transaction({ transaction }, work);
    return { root, transact: (work) => root.transaction(work), nest, end: () => root.close() };
  },
  TypeORM: (url) => openTypeOrm(url, (manager) => manager),
  "TypeORM's query runner": (url) => openTypeOrm(url, (manager) => manager.queryRunner),
  "an adapter for Slonik": async (url) => {
    const pool = await load("slonik").createPool(url);
    const transactOn = (on: Untyped, work: Work): Promise<unknown> => on.transaction((tx: unknown) => work(adaptSlonik(tx)));
    const nest: Library["nest"] = (adapter, work) => transactOn(adapter.transaction, work);
    return { root: adaptSlonik(pool), transact: (work) => transactOn(pool, work), nest, end: () => pool.end() };
  },
};

const describeDrizzle = (): unknown =>
  [NodePgSession, NodePgTransaction].map(({ prototype }) => Object.getOwnPropertyDescriptors(prototype));
const ORIGINAL_DRIZZLE = describeDrizzle();

const rollBack = (): never => assert.fail("rollback");
const ROLLED_BACK = { message: "rollback" };
/** It has what a library might take for a placeholder, a quote or an escape. */
const AWKWARD = "é\0'\\\"? $1 :name ${x} \ud800";

describe("an outbox", { skip: WITHOUT_POSTGRES || WITHOUT_LIBRARIES }, () => {
  const suite = createOutboxSuite();
  const { setUp } = suite;

  for (const [name, openLibrary] of Object.entries(OPEN_LIBRARY)) {
    /** @guarantee jobs */
    test(`adds exactly the jobs that commit in a transaction of ${name}`, async (context) => {
      const { url, directUrl, pool, engine, outbox, errors, closers } = await setUp(context);
      // PgBouncer 1.18 rejects their startup parameters.
      const needsDirectUrl = /Prisma 8|Slonik/.test(name);
      const [library, queue] = [await openLibrary(needsDirectUrl ? directUrl : url), engine.queue("q")];
      closers.push(() => library.end());
      const add = (tx: OutboxTransaction, data: unknown): Promise<unknown> => outbox.add(tx, queue, data);
      await assert.rejects(add(library.root as never, "pool"), { code: "INVALID_ARGUMENT", message: /^transaction/ });
      const ended: OutboxTransaction[] = [];
      await assert.rejects(
        library.transact((tx) => add(tx, ended.push(tx)).then(rollBack)),
        ROLLED_BACK,
      );
      await library.transact(async (tx) => {
        ended.push(tx);
        await outbox.add(tx, queue, AWKWARD, { group: AWKWARD.slice(0, -1) });
        await assert.rejects(
          library.nest(tx, (nested) => add(nested, "undone").then(rollBack)),
          ROLLED_BACK,
        );
        await library.nest(tx, (nested) => outbox.addBulk(nested, queue, [{ data: "nested" }, { data: "bulk" }]));
      });
      for (const tx of ended) await assert.rejects(add(tx, "late"));
      // The pool lends the same connection again.
      if (!library.reusesHandles)
        await library.transact(async (tx) => {
          await add(tx, "next");
          for (const old of ended) await assert.rejects(add(old, "late, beside the next"));
        });
      await outbox.close();
      const expected = [AWKWARD, "nested", "bulk", ...(library.reusesHandles ? [] : ["next"])];
      assert.deepEqual([new Set(await payloadsOf(queue)), errors], [new Set(expected), []]);

      await assert.rejects(
        library.transact((tx) =>
          add(tx, "in a test")
            .then(() => outbox.relayUncommitted(tx))
            .then(rollBack),
        ),
        ROLLED_BACK,
      );
      assert.deepEqual([(await payloadsOf(queue)).length, await countRows(pool)], [expected.length + 1, 0]);
    });
  }

  test("runs the code of its guide", async (context) => {
    await suite.server.query("CREATE TABLE orders (id int PRIMARY KEY)");
    await runBlocks(context, extractBlocks("docs/outbox.md"), { DATABASE_URL: suite.server.url });
  });

  test("rejects an unknown object without calling it, and names the libraries", async (context) => {
    const { directUrl, engine, outbox, closers } = await setUp(context);
    const slonik = await load("slonik").createPool(directUrl);
    closers.push(() => slonik.end());
    const add = (tx: unknown): Promise<unknown> => outbox.add(tx as never, engine.queue("q"), 1);
    const unknown = { code: "INVALID_ARGUMENT", message: /must be a transaction of pg.*Prisma 7 or 8.*executeSql/ };
    await slonik.transaction((tx: unknown) => assert.rejects(add(tx), unknown));
    for (const value of [undefined, null, "tx", {}, { query: rollBack }, { raw: rollBack }])
      await assert.rejects(add(value), unknown);
    await assert.rejects(add({ executeSql: async () => [] }), { code: "INVALID_ARGUMENT", message: /must return \{ rows \}/ });
  });

  test("rejects even the first add after runDrizzleTransaction(), and leaves Drizzle's classes alone", async (context) => {
    const { pool, engine, outbox } = await setUp(context);
    const [db, queue] = [drizzle(pool), engine.queue("q")];
    const ended = await runDrizzleTransaction(db, async (tx) => tx);
    const { rows } = await runDrizzleTransaction(
      db,
      async (tx) => {
        await assert.rejects(outbox.add(ended, queue, "late"), NOT_OPEN);
        await outbox.add(tx, queue, "in time");
        return await tx.execute("SHOW transaction_isolation");
      },
      { isolationLevel: "repeatable read" },
    );
    await untilBacklog(outbox);
    assert.deepEqual([await payloadsOf(queue), rows], [["in time"], [{ transaction_isolation: "repeatable read" }]]);
    assert.deepEqual(describeDrizzle(), ORIGINAL_DRIZZLE);
  });

  test("rejects a savepoint of Drizzle that has ended, or whose transaction has, also on a single client", async (context) => {
    const { url, engine, outbox, closers } = await setUp(context);
    const [client, queue] = [new pg.Client(url), engine.queue("q")];
    await client.connect();
    closers.push(() => client.end());
    const db = drizzle(client);
    const expectRejection = (tx: OutboxTransaction): Promise<void> => assert.rejects(outbox.add(tx, queue, 1), NOT_OPEN);
    let unfinished: OutboxTransaction;
    await runDrizzleTransaction(db, async (tx) => {
      await expectRejection(await runDrizzleTransaction(tx, async (nested) => nested));
      unfinished = await new Promise((resolve) => void runDrizzleTransaction(tx, (nested) => new Promise(() => resolve(nested))));
    });
    await db.transaction(() => expectRejection(unfinished));
  });

  /** @guarantee jobs */
  test("rejects a client without BEGIN, and an add that the end of its transaction overtakes", async (context) => {
    const { pool, engine, outbox } = await setUp(context);
    const [client, queue] = [await pool.connect(), engine.queue("q")];
    const slowQueue = engine.queue("q", { schema: z.number().refine(async () => true) });
    await assert.rejects(outbox.add(client, queue, 1), NOT_OPEN);
    await assert.rejects(outbox.relayUncommitted(client), NOT_OPEN);
    for (const end of ["ROLLBACK", "ROLLBACK; BEGIN"]) {
      await client.query("BEGIN");
      await Promise.all([assert.rejects(outbox.add(client, slowQueue, 2), NOT_OPEN), client.query(end)]);
    }
    await Promise.all([client.query("ROLLBACK"), assert.rejects(outbox.add(client, queue, 3), NOT_OPEN)]);
    await client.query("BEGIN");
    await Promise.all([assert.rejects(outbox.add(client, queue, 4), NOT_OPEN), client.query("ROLLBACK")]);
    client.release();
    await untilBacklog(outbox);
    assert.deepEqual(await payloadsOf(queue), []);
  });

  test("adds a job in two statements, and 1,500 in three, in order", async (context) => {
    const { url, engine, outbox, closers } = await setUp(context);
    let statements = 0;
    const [pool, queue] = [openObservedPool(url, () => statements++), engine.queue<number | string>("q")];
    closers.push(() => pool.end());
    const countStatements = (add: Work): Promise<number> =>
      transact(pool, async (tx) => {
        statements = 0;
        await add(tx);
        return statements;
      });
    const numbers = Array.from({ length: 1_500 }, (_, at) => at);
    const jobs = numbers.map((data) => ({ data, id: `job-${data}` }));
    assert.equal(await countStatements((tx) => outbox.add(tx, queue, -1)), 2);
    assert.equal(await countStatements((tx) => outbox.addBulk(tx, queue, [])), 0);
    const addAll: Work = async (tx) =>
      assert.deepEqual(
        await outbox.addBulk(tx, queue, jobs),
        jobs.map(({ id }) => ({ id })),
      );
    assert.equal(await countStatements(addAll), 3);
    const large = Array.from({ length: 6 }, () => ({ data: "x".repeat(400_000) }));
    assert.equal(await countStatements((tx) => outbox.addBulk(tx, engine.queue("large"), large)), 3);
    await untilBacklog(outbox);
    const runs: unknown[] = [];
    queue.work({ concurrency: 100 }, ({ data }) => void runs.push(data));
    await until(() => runs.length > numbers.length);
    assert.deepEqual(runs, [-1, ...numbers]);
  });

  test("inserts none of a bulk with an invalid job, and leaves the transaction usable", async (context) => {
    const { pool, engine, outbox } = await setUp(context);
    const queue = engine.queue("q", { schema: z.number().refine(async (data) => data > 0) });
    await transact(pool, async (tx) => {
      await assert.rejects(outbox.addBulk(tx, queue, [{ data: 1 }, { data: 0 }, { data: -1 }]), { code: "INVALID_VALUE" });
      await assert.rejects(outbox.addBulk(tx, queue, [{ data: 1 }, { data: 2, delayMs: -1 }]), { message: /^delayMs/ });
      for (const jobs of [[1], 1]) await assert.rejects(outbox.addBulk(tx, queue, jobs as never), { message: /^jobs/ });
      await outbox.addBulk(tx, queue, [{ data: 3 }]);
    });
    await untilBacklog(outbox);
    assert.deepEqual(await payloadsOf(queue), [3]);
  });

  test("relays only a test's own uncommitted rows, once each", async (context) => {
    const { pool, engine, outbox, commit } = await setUp(context);
    const queue = engine.queue("q");
    await outbox.close();
    await commit(queue, "committed");
    await transact(pool, async (tx) => {
      await outbox.addBulk(tx, queue, [{ data: 1 }, { data: 2 }]);
      for (const _ of [1, 2]) await outbox.relayUncommitted(tx);
    });
    assert.deepEqual([await payloadsOf(queue), await countRows(pool)], [[1, 2], 1]);
  });

  test("works on PGlite, and relays no row of its open transaction", async (context) => {
    const pglite = new (load("@electric-sql/pglite").PGlite)();
    const errors: unknown[] = [];
    const engine = await Engine.open({
      dataDir: "memory:",
      thread: "inline",
      log: ({ level, message }) => void (level !== "info" && message.startsWith("outbox") && errors.push(message)),
    });
    context.after(() => engine.close().then(() => pglite.close()));
    const [outbox, queue] = [await openOutbox(engine, { database: pglite }), engine.queue("q")];
    await assert.rejects(outbox.add(pglite, queue, "no transaction"), NOT_OPEN);
    const ended = await pglite.transaction((tx: Untyped) => outbox.add(tx, queue, "committed").then(() => tx));
    await assert.rejects(outbox.add(ended, queue, "late"));
    await assert.rejects(
      pglite.transaction((tx: Untyped) => outbox.add(tx, queue, "undone").then(rollBack)),
      ROLLED_BACK,
    );
    await untilBacklog(outbox);

    await pglite.query("BEGIN");
    await outbox.add(pglite, queue, "in a test");
    await outbox.relayUncommitted(pglite);
    await outbox.add(pglite, queue, "rolled back");
    const backlog = outbox.getBacklog();
    await pglite.query("SELECT pg_sleep(0.05)").then(() => engine.put("k", "lets the relay run"));
    await pglite.query("ROLLBACK");
    assert.equal((await backlog).rows, 0);
    await outbox.close();
    assert.deepEqual([await payloadsOf(queue), errors], [["committed", "in a test"], []]);
  });
});

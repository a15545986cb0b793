/** An outbox on three replicas and a real PostgreSQL server, all of which are killed. */
import assert from "node:assert/strict";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { copyPackage, type BundleEdit } from "../support/edited-package.ts";
import type { OrderRuns, OutboxCommand } from "../support/outbox-process.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { ProcessCluster, type NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { IS_SHORT, scaled } from "../support/depth.ts";

type Replica = NodeProcess<OutboxCommand>;

/** Each has a group of its own, and runs one transaction at a time. */
const PRODUCERS = 16;
const TTL_MS = 2_000;
const OPTIONS = { skip: WITHOUT_POSTGRES, timeout: 900_000 };
/** It widens the window in which a job exists beside its row. */
const SLOW_DELETES = `CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.05); RETURN NULL; END $$;
  CREATE TRIGGER slow BEFORE DELETE ON d_engine.d_engine_outbox EXECUTE FUNCTION slow()`;
/** A kill may still miss that window, so the first deletions lose their connections, after their jobs have had time to run. */
const FAILING_DELETES = `CREATE SEQUENCE deletions;
  CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF nextval('deletions') <= 3 THEN PERFORM pg_sleep(0.5), pg_terminate_backend(pg_backend_pid()); END IF;
    RETURN OLD;
  END $$;
  CREATE TRIGGER fail BEFORE DELETE ON d_engine.d_engine_outbox FOR EACH ROW EXECUTE FUNCTION fail()`;

async function poll<T>(attempt: () => Promise<T | false | undefined>): Promise<T> {
  for (const deadline = performance.now() + 120_000; ; await sleep(50)) {
    const result = await attempt().catch((error: unknown) => assert.ok(performance.now() < deadline, error as Error));
    if (result) return result;
    assert.ok(performance.now() < deadline, `timed out waiting for ${String(attempt)}`);
  }
}

async function run(
  context: TestContext,
  transactions: number,
  faultCount: number,
  edits: readonly BundleEdit[] = [],
): Promise<void> {
  const server = await PostgresServer.start();
  context.after(() => server.close());
  const directory = temporaryDirectory();
  copyPackage(directory, edits);
  const program = pathToFileURL(path.join(directory, "test/support/outbox-process.ts"));
  const env = { DATABASE_URL: server.url };
  const cluster = await ProcessCluster.create<OutboxCommand>({ nodes: 3, program, env, engine: { leaseTtlMs: TTL_MS } });
  context.after(() => cluster.close());
  await Promise.all(cluster.nodes.map((node) => node.start()));
  await server.query(`CREATE TABLE orders (id int PRIMARY KEY); ${SLOW_DELETES}; ${FAILING_DELETES}`);

  const findRelay = async (): Promise<Replica | undefined> => {
    for (const node of cluster.nodes) if (await node.request({ kind: "isRelay" })) return node;
    return undefined;
  };
  const kill = async (replicas: readonly Replica[], killsDatabase: boolean): Promise<void> => {
    await Promise.all([...replicas.map((replica) => replica.kill()), killsDatabase && server.restart()]);
    await Promise.all(replicas.map((replica) => replica.start()));
  };
  const faults: readonly ((relay: Replica) => Promise<void>)[] = [
    () => kill([], true),
    (relay) => kill([relay], true),
    (relay) => kill([relay], false),
    async (relay) => {
      relay.signal("SIGSTOP");
      await sleep(2 * TTL_MS);
      relay.signal("SIGCONT");
    },
    () => kill(cluster.nodes, true),
  ];
  const ordersPerFault = transactions / (faultCount + 1);
  let [finished, injected] = [0, 0];
  const injectFaults = async (): Promise<void> => {
    for (; injected < faultCount; injected++) {
      await poll(async () => finished >= (injected + 1) * ordersPerFault);
      await faults[injected % faults.length]!(await poll(findRelay));
    }
  };
  const produce = async (_: unknown, producer: number): Promise<void> => {
    for (let [order, turn] = [producer, producer]; order < transactions; order += PRODUCERS, finished++) {
      // Some transactions remain for each fault.
      await poll(async () => finished < (injected + 2) * ordersPerFault);
      const command = { kind: "order", order, group: `g${producer}`, commits: order % 10 !== 0 } as const;
      await poll(() => cluster.nodes[turn++ % 3]!.request(command).then(() => true));
    }
  };
  await Promise.all([injectFaults(), ...Array.from({ length: PRODUCERS }, produce)]);
  await poll(() => cluster.nodes[0]!.request({ kind: "isDrained" }));

  const committed = (await server.query<{ id: number }>("SELECT id FROM orders ORDER BY id")).map(({ id }) => id);
  const runs = (await cluster.nodes[0]!.request<OrderRuns[]>({ kind: "runs" })).toSorted(([a], [b]) => a - b);
  context.diagnostic(`${transactions} transactions, ${committed.length} commits, ${runs.length} jobs, ${injected} faults`);
  assert.equal(committed.length, 0.9 * transactions);
  assert.deepEqual(
    runs.filter(([, count]) => count !== 1),
    [],
    "no row becomes two jobs",
  );
  assert.deepEqual(
    runs.map(([order]) => order),
    committed,
    "exactly the committed rows become jobs",
  );
  const revisions = new Map<number, number>();
  for (const [order, , revision] of runs) {
    assert.ok(revision > (revisions.get(order % PRODUCERS) ?? 0), `job ${order} keeps the order of its group`);
    revisions.set(order % PRODUCERS, revision);
  }
}

/** @guarantee jobs */
test("each committed transaction becomes one job while the relay and the database are killed", OPTIONS, (context) =>
  run(context, scaled(1_600), scaled(5)),
);

if (!IS_SHORT)
  test("a relay that ignores its predecessor's receipts is detected", OPTIONS, async (context) => {
    const edit: BundleEdit = ["this.#relayed.add(", "String("];
    await assert.rejects(run(context, 800, 0, [edit]), { message: /no row becomes two jobs/ });
  });

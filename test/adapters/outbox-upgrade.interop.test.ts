/** What an outbox checks only every ten seconds. The peer "rc.2" runs beside it, as a client of the same cluster. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import type { connect } from "d-engine";
import type { openOutbox } from "d-engine/postgres";
import { createOutboxSuite, payloadsOf, transact, until } from "../support/outbox-fixture.ts";
import { findPeer, WITHOUT_POSTGRES } from "../support/postgres.ts";

const PREVIOUS = findPeer("D_ENGINE_PREVIOUS_DIST", "rc.2");
const skip = WITHOUT_POSTGRES || (PREVIOUS === undefined && "run scripts/install-peers.sh rc.2");

describe("an outbox", { skip }, () => {
  const { setUp } = createOutboxSuite();

  for (const tableSchema of ["d_engine", "public"]) {
    test(`adds each row once during a rolling upgrade from 1.0.0-rc.2, with its table in ${tableSchema}`, async (context) => {
      const { pool, engine, errors, warnings, open, openRemote } = await setUp(context);
      const load = (file: string): Promise<object> => import(pathToFileURL(`${PREVIOUS}/${file}`).href);
      const previous = { ...(await load("index.js")), ...(await load("postgres.js")) } as {
        connect: typeof connect;
        openOutbox: typeof openOutbox;
      };
      const oldClient = await openRemote({}, previous.connect);
      const old = await previous.openOutbox(oldClient, { database: pool, name: "upgraded" });
      await until(() => old.state === "running");
      const [queue, runs] = [engine.queue<number>("q", { keepCompleted: { maxCount: 0 } }), [] as number[]];
      queue.work({ concurrency: 10 }, ({ data }) => void runs.push(data));
      let added = 0;
      const addOld = (): Promise<unknown> => transact(pool, (tx) => old.add(tx, oldClient.queue("q"), added++));
      const produce = async (add: () => Promise<unknown>): Promise<void> => {
        for (let count = 0; count < 100; count++) await add();
      };

      const oldLoad = produce(addOld);
      const current = await open(engine, { name: "upgraded", tableSchema });
      await Promise.all([oldLoad, produce(() => transact(pool, (tx) => current.add(tx, queue, added++)))]);
      // Its hint expires, while the old replica has been elected first.
      await transact(pool, (tx) => current.add(tx, queue, added++).then(() => sleep(2_500)));
      await until(() => runs.length >= added);
      await old.close();
      // A request that the old replica still serves.
      await addOld();
      await until(() => runs.length >= added);
      await current.close();
      const expected = Array.from({ length: added }, (_, at) => at);
      assert.deepEqual([runs.toSorted((a, b) => a - b), await payloadsOf(queue), errors, warnings], [expected, [], [], []]);
    });
  }

  test("restores the key of its deployment after a deletion, and follows a change of it", async (context) => {
    const { pool, engine, outbox } = await setUp(context);
    const key = "__d-engine/outboxes/default/deployment";
    const value = (await engine.get(key))!.text();
    await engine.delete(key);
    await until(async () => (await engine.get(key))?.text() === value);
    await engine.put(key, JSON.stringify({ id: "changed", inheritsRows: false }));
    await transact(pool, async (tx) => {
      await outbox.add(tx, engine.queue("q"), "of another replica");
      await tx.query(`UPDATE d_engine.d_engine_outbox SET outbox = '["","default","changed"]' WHERE xid = pg_current_xact_id()`);
    });
    await until(async () => (await payloadsOf(engine.queue("q"))).includes("of another replica"));
  });
});

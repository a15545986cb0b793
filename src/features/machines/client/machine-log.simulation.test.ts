/** The log of format 2: what it leaves in the store, and how processes follow it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { collectMachineErrors, ledgerWithFee, openLedgerCluster } from "../test/ledger-machines.ts";

const PREFIX = "__d-engine/machines/ledger/";
const EVENTUAL = { consistency: "eventual" } as const;
const ledger = ledgerWithFee(0);

const infoOf = async (client: Client) => (await client.inspect.listMachines()).machines[0]!;

test("commands create no revision of the store, whose history stays, and their entries expire after a snapshot", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const { revision } = await engine.put("key", "first");
  const machine = await engine.machine(ledger);
  for (let count = 0; count < 200; count++) await machine.execute("pay", 1);
  await machine.close();
  assert.ok((await engine.put("key", "second")).revision < revision + 20);
  assert.ok((await infoOf(engine)).storedBytes > 20_000);
  await cluster.clock.advance(80_000);
  assert.ok((await infoOf(engine)).storedBytes < 2_000);
  assert.equal((await engine.get("key", { revision }))?.text(), "first");
  assert.equal(await (await (await cluster.restart("n1")).machine(ledger)).query(({ payments }) => payments), 200);
});

test("a process that is behind a snapshot catches up without reloading, and a query waits for minRevision", async (t) => {
  const cluster = await openLedgerCluster(t);
  const behind = await (await cluster.connect()).machine(ledger);
  const events = behind.watchCommands()[Symbol.asyncIterator]();
  const [first] = await Promise.all(cluster.engines.map((engine) => engine.machine(ledger)));
  for (const { name } of cluster.engines) cluster.link(name, "c1", "cut");
  for (let count = 0; count < 30; count++) await first!.execute("pay", 1);
  await first!.close();
  const payments = behind.query({ ...EVENTUAL, minRevision: first!.revision, timeoutMs: 60_000 }, (state) => state.payments);
  cluster.heal();
  assert.equal(await payments, 30);
  assert.equal((await events.next()).value.kind, "command");
});

test("deleting a machine deletes its log, and a new one of the same name has none of its entries", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1, engine: { log: () => {} } });
  const engine = cluster.engine("n1");
  const deletions = [() => engine.delete({ prefix: PREFIX }), () => engine.admin.deleteMachine("ledger")];
  for (const deleteMachine of deletions) {
    const machine = await engine.machine(ledger);
    for (let count = 1; count <= 50; count++) assert.equal(await machine.execute("pay", 1), 1_000 - count);
    await deleteMachine();
    await assert.rejects(machine.execute("pay", 1), { code: "NOT_FOUND" });
  }
  await cluster.clock.advance(1_000);
  await engine.maintenance.compact((await engine.put("key", "")).revision);
  assert.ok((await engine.maintenance.status()).dataBytes < 200);
});

test("commands and queries that are in flight while the format is raised are applied once, and see every command", async (t) => {
  const cluster = await openLedgerCluster(t);
  const { errors, options } = collectMachineErrors();
  let level = 1;
  for (const engine of cluster.engines) scopeOf(engine).host.featureLevel = () => level;
  const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(ledger, options)));
  let paid = 0;
  const pay = async (_: unknown, at: number): Promise<void> => {
    for (let count = 0; count < 30; count++) {
      if (count === 10) level = 2;
      await machines[at]!.execute("pay", 1, { timeoutMs: 60_000 });
      const acknowledged = ++paid;
      assert.ok((await machines[(at + 1) % 3]!.query(({ payments }) => payments)) >= acknowledged);
      if (count === 10 && at === 0) await cluster.engine("n1").put(`${PREFIX}control/clock`, "");
    }
  };
  await Promise.all(machines.map(pay));
  await cluster.clock.advance(1_000);
  assert.equal(await cluster.engine("n1").count({ prefix: `${PREFIX}log/` }), 0);
  assert.deepEqual([errors, await (await (await cluster.connect()).machine(ledger)).query(({ payments }) => payments)], [[], 90]);
});

test("retained entries do not use up the limit of a machine's prefix", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1, engine: { log: () => {} } })).engine("n1");
  await engine.auth.setLimits({ prefix: PREFIX }, { maxKeys: 40 });
  for (let round = 0; round < 8; round++) {
    await using machine = await engine.machine(ledger);
    for (let count = 0; count < 10; count++) await machine.execute("pay", 1);
  }
  const machine = await engine.machine(ledger);
  const fill = async (): Promise<never> => {
    for (;;) await machine.execute("pay", 1);
  };
  await assert.rejects(fill(), { code: "NO_SPACE" });
  assert.ok((await machine.query(({ payments }) => payments)) >= 90);
});

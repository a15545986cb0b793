import assert from "node:assert/strict";
import { test } from "node:test";
import { openLedgerCluster } from "../test/ledger-machines.ts";
import { defineMachine } from "./define-machine.ts";

const list = defineMachine({
  name: "list",
  initial: { numbers: [] as number[] },
  commands: { add: ({ numbers }, number: number) => numbers.push(number) },
});

test("a process that only follows has a burst of commands within milliseconds, and a query has them at once", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const [writer, reader] = [await cluster.engine("n1").machine(list), await cluster.engine("n1").machine(list)];
  await cluster.clock.advance(5_000);
  for (let at = 0; at < 50; at++) await writer.execute("add", at);
  await cluster.clock.advance(20);
  assert.equal(await reader.query({ consistency: "eventual" }, ({ numbers }) => numbers.length), 50);
  for (let at = 50; at < 100; at++) {
    await writer.execute("add", at);
    const startedAt = cluster.clock.now().getTime();
    assert.equal(await reader.query(({ numbers }) => numbers.length), at + 1);
    assert.ok(cluster.clock.now().getTime() - startedAt < 5);
  }
});

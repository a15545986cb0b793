/** The calls of a machine, in a test cluster. The simulation tests beside it have the longer scenarios. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { EngineError } from "../../../errors.ts";
import { ledgerWithFee, openLedgerCluster } from "../test/ledger-machines.ts";
import { defineMachine } from "./define-machine.ts";

const shop = defineMachine({
  name: "shop",
  initial: { stock: new Map([["tea", 3]]), orders: [] as { id: string; item: string; at: Date; tags: string[] }[] },
  schemas: { restock: z.object({ item: z.string(), count: z.number().int().default(1) }) },
  commands: {
    restock: (state, { item, count }) => state.stock.set(item, (state.stock.get(item) ?? 0) + count).get(item)!,
    order(state, { item, tags }: { item: string; tags: string[] }, { sentAt, randomUUID }) {
      state.orders.push({ id: randomUUID(), item, at: sentAt, tags });
      const left = (state.stock.get(item) ?? 0) - 1;
      if (left < 0) throw Object.assign(new RangeError(`no ${item}`), { code: "SOLD_OUT", stock: state.stock });
      state.stock.set(item, left);
      return state.orders.at(-1)!;
    },
    clear: (state) => state.stock.clear(),
  },
});

test("every process applies a command, with the same time and random numbers, and its caller gets a typed result", async (t) => {
  const cluster = await openLedgerCluster(t);
  const clients = [...cluster.engines, await cluster.connect()];
  const machines = await Promise.all(clients.map((client) => client.machine(shop)));
  const count: number = await machines[3]!.execute("restock", { item: "tea" });
  assert.equal(count, 4);
  const order = await machines[1]!.execute("order", { item: "tea", tags: [] });
  assert.match(order.id, /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
  assert.ok(Math.abs(Number(cluster.clock.now()) - Number(order.at)) < 100);
  for (const machine of machines) assert.deepEqual(await machine.query((state) => state.orders), [order]);
  await machines[0]!.execute("clear");
  const { revision } = machines[0]!;
  assert.equal(await machines[2]!.query({ consistency: "eventual", minRevision: revision }, ({ stock }) => stock.size), 0);
});

test("an input past the limit is rejected before it is copied or encoded", async (t) => {
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(shop);
  const last = {
    get value(): never {
      return assert.fail("the end of the input was read");
    },
  };
  const text = "x".repeat(1 << 20);
  const numbers = Array.from({ length: 300_000 }, (_, at) => at);
  const inputs = [
    [Array.from({ length: 8 }, (_, at) => at + text), last],
    [new Set(numbers), last],
    [new Map(numbers.entries()), last],
    [new Uint8Array(2 << 20), last],
  ];
  for (const tags of inputs) {
    const order = machine.execute("order", { item: "tea", tags: tags as never });
    await assert.rejects(order, { code: "INVALID_ARGUMENT", message: /limits\.maxRequestBytes/ });
  }
});

test("a wrong call does not compile, and is rejected", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const machine = await engine.machine(shop);
  // @ts-expect-error -- there is no such command
  await assert.rejects(machine.execute("sell"), /must be a command of machine shop \(restock, order, clear\)/);
  // @ts-expect-error -- the schema requires an item
  await assert.rejects(machine.execute("restock", {}), {
    code: "INVALID_VALUE",
    message: /the input of restock is invalid: item/,
  });
  // @ts-expect-error -- the command requires an input
  await assert.rejects(machine.execute("order"), TypeError);
  // @ts-expect-error -- a query may not change the state
  const mutate = (): unknown => machine.query((state) => state.stock.delete("tea"));
  assert.equal(typeof mutate, "function");
  // @ts-expect-error -- a command must be synchronous
  const slow = defineMachine({ name: "slow", initial: {}, commands: { load: async () => 1 } });
  await assert.rejects(engine.machine(slow), /commands\.load: must be synchronous/);
  await assert.rejects(machine.execute("order", { item: "tea", tags: [() => {}] as never }), /input: .*function at \.tags\[0\]/);
  await assert.rejects(machine.execute("order", { item: "é".repeat(1 << 20), tags: [] }), /limits\.maxRequestBytes/);
  await assert.rejects(
    machine.query((state) => state.stock.keys()),
    /spread an iterator/,
  );
  await assert.rejects(
    machine.query(async () => 1),
    /must be synchronous/,
  );
});

test("a command that throws rejects with its own error, and its changes are rolled back", async (t) => {
  const cluster = await openLedgerCluster(t);
  const [first, second] = await Promise.all(cluster.engines.map((engine) => engine.machine(shop)));
  const [rejected, accepted] = [
    first!.execute("order", { item: "cake", tags: [] }),
    first!.execute("order", { item: "tea", tags: [] }),
  ];
  await assert.rejects(rejected, (error) => error instanceof RangeError && Reflect.get(error, "stock").get("tea") === 3);
  assert.deepEqual(await second!.query((state) => state.orders), [await accepted]);
});

test("inputs, results and events are copies", async (t) => {
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(shop);
  const watchers = [machine.watchCommands(), machine.watchCommands()].map((events) => events[Symbol.asyncIterator]());
  const input = { item: "tea", tags: ["a"] };
  const ordering = machine.execute("order", input);
  input.tags.push("caller");
  (await ordering).tags.push("result");
  ((await machine.query((state) => state.orders))[0]!.tags as string[]).push("query");
  for (const watcher of watchers) {
    const { value: event } = await watcher.next();
    assert.deepEqual([event.name, event.input.tags, event.result.tags], ["order", ["a"], ["a"]]);
    event.input.tags.push("watcher");
    event.result.tags.push("watcher");
  }
  assert.deepEqual(await machine.query((state) => state.orders[0]!.tags), ["a"]);
  assert.deepEqual(shop.initial, { stock: new Map([["tea", 3]]), orders: [] });
});

test("a command whose result cannot be copied is applied, and its watchers get a reset", async (t) => {
  const names = defineMachine({
    name: "names",
    initial: { names: new Set<string>() },
    commands: { add: (state, name: string) => state.names.add(name).values() },
  });
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(names);
  const events = machine.watchCommands()[Symbol.asyncIterator]();
  await assert.rejects(machine.execute("add", "ann"), { message: /was applied, but its result/, mayHaveApplied: true });
  assert.deepEqual((await events.next()).value, { kind: "reset", reason: "uncopyable", revision: machine.revision });
});

test("an idempotency key returns the first outcome in any process, and rejects another input", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const first = await engine.machine(ledgerWithFee(1));
  assert.equal(await first.execute("pay", 9, { idempotencyKey: "a" }), 990);
  await assert.rejects(first.execute("pay", 5_000, { idempotencyKey: "b" }), RangeError);
  await first.close();
  const second = await engine.machine(ledgerWithFee(1));
  assert.equal(await second.execute("pay", 9, { idempotencyKey: "a" }), 990);
  await assert.rejects(second.execute("pay", 5_000, { idempotencyKey: "b" }), {
    name: "RangeError",
    message: "insufficient funds",
  });
  await assert.rejects(second.execute("pay", 8, { idempotencyKey: "a" }), /already used with another command or input/);
  assert.deepEqual(await second.query((state) => state), { balance: 990, payments: 1 });
});

test("the test cluster names a command that uses Math.random() or the clock", async (t) => {
  const [draw, read] = [(): number => Math.random(), (): number => Date.now()];
  const careless = defineMachine({
    name: "careless",
    initial: { value: 0 },
    commands: {
      roll: (state) => void (state.value = draw()),
      stamp: (state) => void (state.value = read()),
      expire: (state) => void (state.value = Date.now() > 0 ? 1 : 0),
      // A mention of Date.now() is no call.
      fine: (state, _, { sentAt }) => void ((state.value = new Date(sentAt).getTime()) /* Math.random() */),
    },
  });
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(careless);
  for (const name of ["roll", "stamp", "expire"] as const)
    await assert.rejects(machine.execute(name), new RegExp(`command ${name} of machine careless is not deterministic`));
  await machine.execute("fine");
});

test("a machine goes on after a member has been removed, although that member had it open", async (t) => {
  const cluster = await openLedgerCluster(t);
  const options = { onError: () => {} };
  const [first, second, third] = await Promise.all(cluster.engines.map((engine) => engine.machine(ledgerWithFee(1), options)));
  assert.equal(await third!.execute("pay", 9), 990);
  const { members } = await cluster.engine("n1").listMembers();
  await cluster.engine("n1").cluster.remove(members.find(({ name }) => name === "n3")!.id);
  assert.equal(await first!.execute("pay", 9), 980);
  assert.deepEqual(await second!.query((state) => state), { balance: 980, payments: 2 });
});

test("machines are listed in all namespaces, and deleting one stops its processes", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const errors: unknown[] = [];
  const machine = await engine.machine(shop, { onError: (error) => errors.push(error) });
  await engine.machine(ledgerWithFee(1));
  await engine.namespace("tenant/").machine(shop);
  await machine.execute("clear");
  const names: string[] = [];
  for (let cursor: string | undefined, pages = 0; pages === 0 || cursor !== undefined; pages++) {
    const page = await engine.inspect.listMachines({ limit: 1, cursor });
    names.push(...page.machines.map(({ namespace, name }) => namespace + name));
    ({ cursor } = page);
  }
  assert.deepEqual(names, ["ledger", "shop", "tenant/shop"]);
  const [info] = (await engine.inspect.listMachines({ prefix: "sh" })).machines;
  assert.deepEqual([info!.version, info!.revision, info!.tailEntries], [1, machine.revision, 1]);
  assert.match(await engine.metrics(), /d_engine_machine_commands_total\{machine="shop"\} 1\n/);

  await engine.admin.deleteMachine("shop");
  const successor = await engine.machine(shop);
  await assert.rejects(machine.execute("clear"), { code: "NOT_FOUND" });
  await assert.rejects(
    machine.query({ consistency: "eventual" }, () => 1),
    { code: "NOT_FOUND" },
  );
  assert.ok(EngineError.is(errors[0], "NOT_FOUND"));
  assert.equal(await successor.query(({ stock }) => stock.get("tea")), 3);
  await assert.rejects(engine.admin.deleteMachine("none"), { code: "NOT_FOUND" });
});

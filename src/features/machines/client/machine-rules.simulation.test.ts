/** Commands and queries that break a rule, and clocks that are wrong. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { scopeOf } from "../../../client/scope/scope.ts";
import { diagnose } from "../../../doctor/diagnose.ts";
import { DAY_MS } from "../../../host/time/time-units.ts";
import { SimMachine } from "../../../testing/simulated/sim-process.ts";
import { collectMachineErrors, ledgerWithFee, openLedgerCluster } from "../test/ledger-machines.ts";
import { defineMachine } from "./define-machine.ts";

for (const rollback of [true, false]) {
  test(`a query that changes the state throws and changes nothing, with rollback: ${rollback}`, async (t) => {
    const initial = { names: ["zoe", "ann"], flat: { n: 1 }, at: new Date(1), bytes: Uint8Array.of(1), map: new Map([[1, 1]]) };
    const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
    const machine = await engine.machine(defineMachine({ name: "line", initial, rollback, commands: {} }));
    const changes: ((state: typeof initial) => unknown)[] = [
      ({ names }) => names.sort(),
      ({ flat }) => flat.n++,
      ({ at }) => at.setTime(2),
      ({ bytes }) => bytes.fill(2),
      ({ map }) => map.delete(1),
    ];
    for (const change of changes) {
      for (let call = 0; call < 20; call++) {
        const query = machine.query({ consistency: "eventual" }, change as never);
        await assert.rejects(query, { code: "INVALID_ARGUMENT", message: /must not change the state/ });
      }
    }
    assert.deepEqual(await machine.query((state) => structuredClone(state)), initial);
  });

  test(`in production, every process rejects a command whose helper is not deterministic, with rollback: ${rollback}`, async (t) => {
    const cluster = await openLedgerCluster(t);
    const [draw, read] = [(): string => crypto.randomUUID(), (): number => Date.now()];
    const careless = defineMachine({
      name: "careless",
      initial: { values: [] as unknown[] },
      rollback,
      commands: { draw: ({ values }) => void values.push(draw()), read: ({ values }) => values.push({ at: read() }) },
    });
    for (const engine of cluster.engines) scopeOf(engine).host.checksEveryCommand = false;
    const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(careless)));
    for (const name of ["draw", "read"] as const) {
      const calls = Array.from({ length: 20 }, () => assert.rejects(machines[0]!.execute(name), /is not deterministic/));
      await Promise.all(calls);
    }
    for (const machine of machines) assert.deepEqual(await machine.query(({ values }) => values), []);
  });
}

test("in production, a command that reads the clock only in a later call is rejected if that follows a pause", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  scopeOf(engine).host.checksEveryCommand = false;
  const read = (): number => Date.now();
  const commands = { stamp: (state: { at: number }, isLate: boolean) => (state.at = isLate ? read() : 0) };
  const machine = await engine.machine(defineMachine({ name: "late", initial: { at: 0 }, commands }));
  await Promise.all(Array.from({ length: 20 }, () => machine.execute("stamp", false)));
  await cluster.clock.advance(11_000);
  await assert.rejects(machine.execute("stamp", true), /is not deterministic/);
});

test("initial and migrate may not store what a command may not", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const first = defineMachine({ name: "site", initial: { home: "http://a/" as string | URL }, commands: {} });
  const initial: typeof first.initial = { home: new URL("http://a/") };
  await assert.rejects(engine.machine(defineMachine({ ...first, initial })), {
    code: "INVALID_ARGUMENT",
    message: /cannot keep.* URL/,
  });
  await (await engine.machine(first)).close();
  const { errors, options } = collectMachineErrors();
  const machine = await engine.machine(defineMachine({ ...first, version: 2, previous: first, migrate: () => initial }), options);
  assert.equal(machine.version, 1);
  assert.match(errors[0]!.message, /cannot take effect.*cannot keep.* URL/);
});

test("a repeated call rejects with the value that the first one threw", async (t) => {
  const commands = {
    fail(_state: object, thrown: unknown): never {
      throw thrown;
    },
  };
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const machine = await engine.machine(defineMachine({ name: "failing", initial: {}, commands }));
  for (const [at, thrown] of ["sold out", undefined, { status: 409 }].entries()) {
    const call = (): Promise<unknown> => machine.execute("fail", thrown, { idempotencyKey: String(at) });
    const expected = { status: "rejected", reason: thrown };
    assert.deepEqual(await Promise.allSettled([call(), call()]), [expected, expected]);
  }
});

test("without rollback, views that overlap get no snapshot, which would separate them", async (t) => {
  const views = defineMachine({
    name: "views",
    initial: { all: new Uint8Array(2), last: new Uint8Array(1) },
    rollback: false,
    commands: { link: (state) => void (state.last = state.all.subarray(1)), add: ({ all, last }) => (last[0]!++, all[1]) },
  });
  const engine = (await openLedgerCluster(t, { nodes: 1, engine: { log: () => {} } })).engine("n1");
  const { errors, options } = collectMachineErrors();
  const first = await engine.machine(views, options);
  await first.execute("link");
  await first.close();
  assert.match(errors[0]!.message, /cannot be encoded.*two views of one buffer/);
  assert.equal(await (await engine.machine(views, options)).execute("add"), 1);
});

test("a command whose changes cannot be rolled back is not run twice", async (t) => {
  const search = defineMachine({
    name: "search",
    initial: { terms: new URLSearchParams() },
    codec: {
      encode: ({ terms }) => Buffer.from(String(terms)),
      decode: (bytes) => ({ terms: new URLSearchParams(Buffer.from(bytes).toString()) }),
    },
    commands: { add: ({ terms }, term: string) => terms.append("q", term) },
  });
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(search);
  await machine.execute("add", "raft");
  assert.equal(await machine.query(({ terms }) => String(terms)), "q=raft");
});

test("a schema sees the caller's own input, and a repeated call returns what the first one did", async (t) => {
  class Amount {
    readonly #cents = 250;
    get cents(): number {
      return this.#cents;
    }
  }
  const validate = (value: unknown) => ({ value: (value as Amount).cents });
  const receipts = defineMachine({
    name: "receipts",
    initial: { count: 0 },
    schemas: { pay: { "~standard": { version: 1, vendor: "test", validate } } },
    commands: {
      pay: (state, cents) => ({ number: ++state.count, code: Buffer.from(String(cents)), error: Object.create({}) as object }),
    },
  });
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(receipts);
  const pay = (): Promise<unknown> => machine.execute("pay", new Amount(), { idempotencyKey: "a" });
  const expected = { number: 1, code: Buffer.from("250"), error: {} };
  assert.deepEqual([await pay(), await pay()], [expected, expected]);
});

test("a query never sees a part of an entry, so the machine's revision describes its state", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const seen: Promise<[number, number]>[] = [];
  // Each command uses up a slice of time, so that the entry is applied in many.
  const { clock } = scopeOf(engine).host;
  const now = clock.now.bind(clock);
  let spentMs = 0;
  t.mock.method(clock, "now", () => now() + spentMs);
  const counter = defineMachine({ name: "counter", initial: { count: 0 }, commands: { add: (state) => (ask(), ++state.count) } });
  const machine = await engine.machine(counter);
  function ask(): void {
    spentMs += 1;
    queueMicrotask(() => seen.push(machine.query({ consistency: "eventual" }, ({ count }) => [count, machine.revision])));
  }
  await Promise.all(Array.from({ length: 40 }, () => machine.execute("add")));
  const { revision } = machine;
  for (const [count, at] of await Promise.all(seen)) assert.deepEqual([count, at >= revision], [40, true]);
});

test("a clock that was a month ahead neither expires an idempotency key nor stays in sentAt", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1, engine: { log: () => {} } });
  const shop = defineMachine({
    name: "shop",
    initial: { payments: 0 },
    commands: { pay: (state) => ++state.payments, time: (_state, _input, { sentAt }) => sentAt.getTime() },
  });
  const machine = await cluster.engine("n1").machine(shop);
  const daysAhead = async (): Promise<number> => {
    for (let call = 0; call < 4; call++) await cluster.clock.advance(11_000).then(() => machine.execute("time"));
    return Math.round(((await machine.execute("time")) - startMs) / DAY_MS);
  };
  const startMs = await machine.execute("time");
  await machine.execute("pay", undefined, { idempotencyKey: "a" });
  const wrong = t.mock.method(SimMachine.prototype, "wallNow", () => Number(cluster.clock.now()) + 30 * DAY_MS);
  assert.equal(await daysAhead(), 30);
  wrong.mock.restore();
  assert.deepEqual([await daysAhead(), await machine.execute("pay", undefined, { idempotencyKey: "a" })], [0, 1]);
});

test("the doctor names a command that no process has got past, and the one that a replay has started last", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1, engine: { log: () => {} } });
  const findingsOf = async (): Promise<string[]> =>
    diagnose(await cluster.engine("n1").maintenance.getDiagnostics()).flatMap(({ check, message }) =>
      check === "machine" ? message : [],
    );
  const definition = defineMachine({ ...ledgerWithFee(1), commands: { first: () => 1, second: () => 2 } });
  const machine = await cluster.engine("n1").machine(definition);
  await machine.execute("first");
  await cluster.clock.advance(20_000);
  assert.deepEqual(await findingsOf(), []);
  // A process that hangs leaves the same keys as one that crashes here.
  await Promise.all([machine.execute("first"), machine.execute("second")]);
  await cluster.crash("n1");
  const engine = await cluster.restart("n1");
  await cluster.clock.advance(20_000);
  assert.match((await findingsOf())[0]!, /machine "ledger" has got past one of the commands "first", "second"/);
  await (await engine.machine(definition)).close();
  assert.deepEqual(await findingsOf(), []);
  assert.match((await engine.get("__d-engine/machines/ledger/control/replay"))!.text(), /"command":"second"/);
});

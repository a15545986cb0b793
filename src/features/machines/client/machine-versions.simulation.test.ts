/** Releases that change a machine's code, and code that does not give the same result everywhere. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { TestCluster } from "../../../testing/test-cluster.ts";
import { collectMachineErrors, ledgerInCents, ledgerWithFee, openLedgerCluster } from "../test/ledger-machines.ts";
import { defineMachine } from "./define-machine.ts";

const V1 = ledgerWithFee(1);
/** It can take over a snapshot of version 1, but cannot replay its commands. */
const V2_WITHOUT_PREVIOUS = defineMachine({ ...ledgerWithFee(2, 2), migrate: (state: typeof V1.initial) => state });
const quiet = { onError: () => {} };

async function crashAll(cluster: TestCluster): Promise<void> {
  const names = cluster.engines.map(({ name }) => name);
  await Promise.all(names.map((name) => cluster.crash(name)));
  await Promise.all(names.map((name) => cluster.restart(name)));
}

async function payTenTimes(machine: { execute(name: "pay", amount: number): Promise<unknown> }): Promise<void> {
  for (let paid = 0; paid < 10; paid++) await machine.execute("pay", 9);
}

/** @guarantee state-machines */
test("in a rolling deployment, the old rules apply until the last old process has closed the machine", async (t) => {
  const cluster = await openLedgerCluster(t);
  const old = await Promise.all(cluster.engines.map((engine) => engine.machine(V1)));
  assert.equal(await old[0]!.execute("pay", 9), 990);
  await old[0]!.close();
  const next = await cluster.engine("n1").machine(ledgerInCents(V1));
  const events = next.watchCommands()[Symbol.asyncIterator]();
  assert.deepEqual([next.version, await next.execute("pay", 9)], [1, 980]);
  assert.deepEqual(await next.query((state) => state), { cents: 98_000, payments: 2 });
  await assert.rejects(next.execute("refund"), { code: "UNSUPPORTED", message: /still at version 1/ });
  await old[1]!.close();
  await cluster.clock.advance(60_000);
  assert.deepEqual([next.version, await old[2]!.execute("pay", 9)], [1, 970]);
  await old[2]!.close();
  await cluster.clock.advance(1_000);
  assert.deepEqual([next.version, await next.execute("pay", 8), await next.execute("refund")], [2, 960, 962]);
  const kinds: unknown[] = [];
  while (kinds.length < 4) kinds.push(await events.next().then(({ value }) => value.reason ?? value.name));
  assert.deepEqual(kinds, ["pay", "pay", "migrated", "pay"]);
  // The next release can drop the old rules.
  assert.equal(await (await cluster.engine("n2").machine(ledgerInCents())).query(({ cents }) => cents), 96_200);
});

test("after everything has stopped, new code needs no old rules, and changes no result", async (t) => {
  for (const release of [ledgerWithFee(2), V2_WITHOUT_PREVIOUS]) {
    const cluster = await openLedgerCluster(t);
    const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(V1)));
    await payTenTimes(machines[2]!);
    for (const engine of cluster.engines) await engine.close();
    await crashAll(cluster);
    const machine = await cluster.engine("n1").machine(release);
    assert.deepEqual([machine.version, await machine.execute("pay", 8)], [release.version, 890]);
  }
});

/** @guarantee state-machines */
test("after a crash of everything, new code replays the tail by the old rules, or says that it needs them", async (t) => {
  const cluster = await openLedgerCluster(t);
  await payTenTimes(await cluster.engine("n1").machine(V1));
  await crashAll(cluster);
  const lacking = cluster.engine("n2").machine(V2_WITHOUT_PREVIOUS, quiet);
  await assert.rejects(lacking, { code: "INCOMPATIBLE", message: /Pass that definition as previous of version 2/ });
  const machine = await cluster.engine("n2").machine(ledgerWithFee(2, 2, V1));
  assert.deepEqual([machine.version, await machine.execute("pay", 8)], [2, 890]);
});

test("code that has dropped previous and migrate does not take an older state for its own", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  await (await engine.machine(V1)).close();
  const later = defineMachine({ ...ledgerInCents(), migrate: undefined });
  await assert.rejects(engine.machine(later, quiet), { code: "INCOMPATIBLE", message: /as previous of version 2/ });
  assert.equal(await (await engine.machine(ledgerInCents(V1))).query(({ cents }) => cents), 100_000);
});

test("a rollback works until the new version takes effect, and afterwards as a further version", async (t) => {
  const cluster = await openLedgerCluster(t);
  const v2 = ledgerWithFee(2, 2, V1);
  const old = await cluster.engine("n1").machine(V1);
  const canary = await cluster.engine("n2").machine(v2);
  await canary.execute("pay", 9);
  await canary.close();
  await (await cluster.engine("n2").machine(V1)).close();
  await old.close();
  const current = await cluster.engine("n1").machine(v2);
  assert.equal(await current.execute("pay", 8), 980);
  await assert.rejects(cluster.engine("n2").machine(V1), { code: "INCOMPATIBLE", message: /release the old rules as version 3/ });
  await current.close();
  assert.equal(await (await cluster.engine("n2").machine(ledgerWithFee(1, 3, v2))).execute("pay", 9), 970);
});

test("an old process paused beyond its lease stops serving, and its command is not applied by the new rules", async (t) => {
  const cluster = await openLedgerCluster(t);
  const old = await cluster.engine("n1").machine(V1, quiet);
  const next = await cluster.engine("n2").machine(ledgerWithFee(2, 2, V1));
  cluster.pause("n1");
  await cluster.clock.advance(30_000);
  assert.equal(next.version, 2);
  const late = old.execute("pay", 9);
  cluster.resume("n1");
  await assert.rejects(late, { code: "INCOMPATIBLE" });
  await assert.rejects(
    old.query({ consistency: "eventual" }, () => 1),
    { code: "INCOMPATIBLE" },
  );
  await cluster.clock.advance(2_000);
  assert.equal(await next.query(({ balance }) => balance), 1_000);
});

test("a migration that throws changes nothing, and the old version goes on", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  await (await engine.machine(V1)).close();
  const { errors, options } = collectMachineErrors();
  const migrate = (state: { balance: number; payments: number }): never => {
    state.balance = 0;
    throw new Error("unexpected shape");
  };
  const broken = defineMachine({ ...V1, version: 2, previous: V1, migrate });
  await assert.rejects(engine.machine(defineMachine({ ...broken, previous: undefined, migrate }), quiet), /unexpected shape/);
  const machine = await engine.machine(broken, options);
  assert.match(errors[0]!.message, /version 2 cannot take effect, because it threw: unexpected shape/);
  assert.deepEqual([machine.version, await machine.execute("pay", 9)], [1, 990]);
});

for (const [size, padding] of [
  ["small", ""],
  ["large", "x".repeat(2 << 20)],
] as const) {
  /** @guarantee state-machines */
  test(`a process with changed rules and no new version says so and reloads, with a ${size} state`, async (t) => {
    const cluster = await openLedgerCluster(t);
    const withFee = (fee: number) =>
      defineMachine({ name: "ledger", commands: ledgerWithFee(fee).commands, initial: { balance: 1_000, payments: 0, padding } });
    const [odd, usual] = [collectMachineErrors(), collectMachineErrors()];
    // The odd one is the oldest, and sends the command, so only the majority is against it.
    const changed = await cluster.engine("n1").machine(withFee(2), odd.options);
    const others = await Promise.all(["n2", "n3"].map((name) => cluster.engine(name).machine(withFee(1), usual.options)));
    await assert.rejects(changed.execute("pay", 9), { code: "UNAVAILABLE", mayHaveApplied: true });
    assert.match(odd.errors[0]!.message, /machine ledger has diverged in this process/);
    await assert.rejects(
      changed.query({ consistency: "eventual" }, () => 1),
      { code: "UNAVAILABLE" },
    );
    await cluster.clock.advance(3_000);
    for (const machine of [changed, ...others]) assert.equal(await machine.query(({ balance }) => balance), 990);
    assert.deepEqual([odd.errors.length, usual.errors], [1, []]);
    assert.match(await cluster.engine("n1").metrics(), /d_engine_machine_divergences_total\{machine="ledger"\} 1\n/);
  });
}

/** Its source differs with `rule`, as between two releases. */
function ledgerByRule(rule: "usual" | "renamed" | "generous") {
  type State = { balance: number };
  const pay = {
    usual: (state: State, amount: number) => (state.balance -= amount + 1),
    renamed: (s: State, a: number) => (s.balance -= a + 1),
    generous: (state: State, amount: number) => (state.balance -= amount),
  }[rule];
  return defineMachine({ name: "ledger", initial: { balance: 1_000 }, commands: { pay } });
}

test("a rebuild that only renames keeps working beside the earlier build", async (t) => {
  const cluster = await openLedgerCluster(t);
  const { errors, options } = collectMachineErrors();
  const old = await cluster.engine("n1").machine(ledgerByRule("usual"), options);
  assert.equal(await old.execute("pay", 9), 990);
  const rebuilt = await cluster.engine("n2").machine(ledgerByRule("renamed"), options);
  assert.deepEqual([await rebuilt.execute("pay", 9), await old.execute("pay", 9)], [980, 970]);
  assert.equal(await rebuilt.query({ consistency: "eventual", minRevision: old.revision }, ({ balance }) => balance), 970);
  await old.close();
  assert.deepEqual([await rebuilt.execute("pay", 9), errors], [960, []]);
});

const CHANGES = {
  "a command": [ledgerByRule("usual"), ledgerByRule("generous")],
  "a constant": [ledgerWithFee(1), ledgerWithFee(0)] as unknown as ReturnType<typeof ledgerByRule>[],
};

for (const [change, [usual, generous]] of Object.entries(CHANGES)) {
  /** @guarantee state-machines */
  test(`two processes that differ in ${change} return no result, until one of them has a majority`, async (t) => {
    const cluster = await openLedgerCluster(t);
    const old = await cluster.engine("n1").machine(usual!, quiet);
    const changed = await cluster.engine("n2").machine(generous!, quiet);
    const split = { code: "UNAVAILABLE", message: /no state has a majority/ };
    await assert.rejects(changed.execute("pay", 9), { ...split, mayHaveApplied: true });
    await cluster.clock.advance(5_000);
    for (const machine of [old, changed])
      await assert.rejects(
        machine.query({ consistency: "eventual" }, () => 1),
        split,
      );
    const third = await cluster.engine("n3").machine(usual!, quiet);
    await cluster.clock.advance(5_000);
    for (const machine of [old, changed, third]) assert.equal(await machine.query(({ balance }) => balance), 990);
  });

  test(`newcomers that differ in ${change} cannot outvote a result that was returned before they came`, async (t) => {
    const cluster = await openLedgerCluster(t);
    const old = await cluster.engine("n1").machine(usual!);
    await cluster.clock.advance(1_000);
    assert.equal(await old.execute("pay", 9), 990);
    const opened = await Promise.all(["n2", "n3"].map((name) => cluster.engine(name).machine(generous!, quiet)));
    await cluster.clock.advance(5_000);
    for (const machine of [old, ...opened]) assert.equal(await machine.query(({ balance }) => balance), 990);
  });
}

test("a killed process with the same commands delays calls only once, and does not keep another from opening", async (t) => {
  const cluster = await openLedgerCluster(t, { engine: { leaseTtlMs: 600_000, log: () => {} } });
  const leader = await cluster.leader();
  const follower = cluster.engines.find(({ name }) => name !== leader.name)!;
  const survivor = await leader.machine(V1);
  await follower.machine(V1);
  await cluster.crash(follower.name);
  assert.equal(await survivor.execute("pay", 9, { timeoutMs: 2_000 }), 990);
  assert.equal(await survivor.execute("pay", 9, { timeoutMs: 500 }), 980);
  assert.equal(await (await leader.machine(V1, { timeoutMs: 3_000 })).query(({ balance }) => balance), 980);
});

test("while a new version waits, its queries migrate the state once for each change", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  let migrations = 0;
  const old = await engine.machine(V1);
  const migrate = (state: typeof V1.initial) => (migrations++, { ...state, balance: -state.balance });
  const next = await engine.machine(defineMachine({ ...V1, version: 2, previous: V1, migrate }));
  const read = (): Promise<number> => next.query(({ balance }) => balance);
  assert.deepEqual([await read(), await read(), migrations], [-1_000, -1_000, 1]);
  await old.execute("pay", 9);
  assert.deepEqual([await read(), await read(), migrations], [-990, -990, 2]);
});

test("after a crash of everything, changed rules without a new version do not open unless they are accepted", async (t) => {
  const cluster = await openLedgerCluster(t);
  await payTenTimes(await cluster.engine("n1").machine(V1));
  await cluster.clock.advance(2_000);
  await crashAll(cluster);
  const engine = cluster.engine("n1");
  await assert.rejects(engine.machine(ledgerWithFee(2), quiet), { code: "UNAVAILABLE", message: /without a new version/ });
  const warnings = t.mock.method(process, "emitWarning", () => {});
  await (await engine.machine(ledgerWithFee(2), { ifDiverged: "accept" })).close();
  assert.match(String(warnings.mock.calls[0]?.arguments[0]), /accepted a state that differs/);
  assert.equal(await (await engine.machine(ledgerWithFee(2))).query(({ balance }) => balance), 890);
});

test("a command that was added without a new version stops the other processes until they have a snapshot", async (t) => {
  const cluster = await openLedgerCluster(t);
  const { errors, options } = collectMachineErrors();
  const old = await cluster.engine("n1").machine(V1, options);
  const extended = defineMachine({ name: "ledger", initial: V1.initial, commands: { empty: (state) => (state.balance = 0) } });
  await (await cluster.engine("n2").machine(extended)).execute("empty");
  await cluster.clock.advance(3_000);
  assert.match(errors[0]!.message, /has the command empty in its log/);
  assert.equal(await old.query(({ balance }) => balance), 0);
});

test("close() with a command in flight leaves nothing that needs the old rules", async (t) => {
  const cluster = await openLedgerCluster(t);
  const machine = await cluster.engine("n1").machine(V1);
  for (const { name } of cluster.engines) cluster.disk(name, "slow");
  const rejected = assert.rejects(machine.execute("pay", 9), { code: "CLOSED", mayHaveApplied: true });
  await cluster.clock.advance(1);
  await machine.close();
  await rejected;
  const next = await cluster.engine("n2").machine(V2_WITHOUT_PREVIOUS, quiet);
  assert.equal(await next.execute("pay", 8), 980);
});

/** @guarantee state-machines */
test("the last of three busy members to close has no quorum for a snapshot, and warns that its rules are still needed", async (t) => {
  const warnings: string[] = [];
  const cluster = await openLedgerCluster(t, { engine: { log: ({ message }) => void warnings.push(message) } });
  const [first, second, third] = cluster.engines;
  const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(V1)));
  const countWarnings = (): number =>
    warnings.filter((message) => /without a snapshot.*version 1 as previous/.test(message)).length;
  await payTenTimes(machines[2]!);
  await first!.close();
  await machines[1]!.close();
  await payTenTimes(machines[2]!);
  await second!.close();
  assert.equal(countWarnings(), 0);
  await third!.close();
  assert.equal(countWarnings(), 1);
  await crashAll(cluster);
  await assert.rejects(cluster.engine("n1").machine(V2_WITHOUT_PREVIOUS, quiet), { code: "INCOMPATIBLE" });
});

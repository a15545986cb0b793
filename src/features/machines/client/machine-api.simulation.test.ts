/** Fences, timers, effects, watched queries, callers without a copy, and manual upgrades. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { promiseHooks } from "node:v8";
import { z } from "zod";
import type { LockContext } from "../../locks/api.ts";
import { collectMachineErrors, ledgerInCents, ledgerWithFee, openLedgerCluster } from "../test/ledger-machines.ts";
import { defineMachine } from "./define-machine.ts";

const quiet = { onError: () => {} };
const silent = { engine: { log: () => {} } };
const MINUTE_MS = 60_000;

const desk = defineMachine({
  name: "desk",
  initial: { notes: [] as string[], times: new Map<string, Date>() },
  effects: { noted: { text: "", at: new Date(0) }, other: 0 },
  schemas: { sign: z.object({ name: z.string().min(1), title: z.string().default("none") }) },
  commands: {
    note({ notes, times }, text: string, { sentAt }) {
      times.set(text, sentAt);
      return notes.push(text);
    },
    sign: ({ notes }, { name, title }) => notes.push(`${title} ${name}`),
    remind(
      _state,
      { name, text = name, delayMs, fails }: { name: string; text?: string; delayMs: number; fails?: true },
      context,
    ) {
      context.setTimer(name, { delayMs }, "note", text);
      if (fails) throw new RangeError("refused");
      return context.sentAt;
    },
    remindMany(_state, { first, count, delayMs }: Record<"first" | "count" | "delayMs", number>, { setTimer }) {
      for (let at = first; at < first + count; at++) setTimer(String(at), { delayMs }, "note", String(at));
    },
    forget: (_state, name: string, { cancelTimer }) => cancelTimer(name),
    announce(_state, { text, fails }: { text: string; fails?: true }, { emit, sentAt }) {
      emit("noted", { text, at: sentAt });
      if (fails) throw Object.assign(new RangeError("refused"), { code: "E_REFUSED" });
    },
    flood(_state, count: number, { emit }) {
      for (let at = 0; at < count; at++) emit("other", at);
    },
    later: (_state, [command, input]: [string, unknown], { setTimer }) =>
      setTimer("later", { delayMs: 0 }, command as "note", input),
    issue: (_state, _input: undefined, { nextToken }) => [nextToken(), nextToken()],
  },
});

const notesOf = (state: (typeof desk)["~types"]["state"]) => state.notes;

test("the compiler checks the names of timers' commands and of effects, their payloads, and paths", async (t) => {
  const typed = defineMachine({
    name: "typed",
    initial: { owners: new Map<number, { name: string }>() },
    effects: { sent: { id: "" } },
    schemas: { checked: z.object({ id: z.string() }) },
    commands: {
      checked: () => 1,
      wrong(_state, _input: undefined, { setTimer, emit }) {
        // @ts-expect-error -- it is no command
        assert.throws(() => setTimer("t", { delayMs: 1 }, "chekced"), /must be one of the definition's commands/);
        // @ts-expect-error -- it is no effect
        assert.throws(() => emit("snet", { id: "" }), /must be one of the definition's effects \(sent\)/);
        // @ts-expect-error -- the option has another name
        assert.throws(() => setTimer("t", { afterMs: 1 }, "wrong"), /unknown option afterMs/);
        assert.throws(() => setTimer("t", { dueAt: new Date(Number.NaN) }, "wrong"), /valid Date/);
        assert.throws(() => emit("sent", { id: "x".repeat(70_000) }), /exceeds 65536 bytes/);
        // @ts-expect-error -- the schema has another type
        setTimer("t", { delayMs: 1 }, "checked", { id: 1 });
        // @ts-expect-error -- the example has another type
        emit("sent", { id: 1 });
      },
    },
  });
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  await (await engine.machine(typed)).execute("wrong");
  const remote = await engine.remoteMachine<typeof typed>("typed");
  const name: string | undefined = await remote.get(["owners", 17, "name"]);
  assert.equal(name, undefined);
});

/** @guarantee machine-fences */
test("a deposed leader's command is not applied after its successor's", async (t) => {
  const cluster = await openLedgerCluster(t, silent);
  const runs = new Map<string, LockContext>();
  const machines = new Map(
    await Promise.all(cluster.engines.map(async (each) => [each.name, await each.machine(desk)] as const)),
  );
  for (const engine of cluster.engines) engine.whileLeader("lead", quiet, (run) => void runs.set(engine.name, run));
  await cluster.clock.advance(1_000);
  const { name: old } = await cluster.leader();
  const noteOn = (name: string) => runs.get(name)!.execute(machines.get(name)!, "note", name, { timeoutMs: MINUTE_MS });
  assert.equal(await noteOn(old), 1);
  const others = [...machines.keys()].filter((name) => name !== old);
  cluster.partition([old], others);
  const late = noteOn(old).catch((error: { code: string; mayHaveApplied: boolean }) => [error.code, error.mayHaveApplied]);
  await cluster.clock.advance(3_600);
  const successor = others.find((name) => runs.has(name))!;
  await noteOn(successor);
  cluster.heal();
  assert.deepEqual(await late, ["LOST", false]);
  assert.deepEqual(await machines.get(old)!.query(notesOf), [old, successor]);
});

test("one batch has many fences, and loses only the commands of those that are gone", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const machine = await engine.namespace("machines/").machine(desk);
  const remote = await engine.namespace("machines/").remoteMachine<typeof desk>("desk");
  const locks = await Promise.all(Array.from({ length: 100 }, (_, at) => engine.namespace("locks/").lock(String(at))));
  // The holders have not noticed this when they send their commands.
  const deleted = [3, 70].map((at) => engine.delete(`locks/${locks[at]!.key}`));
  const calls = [
    ...locks.map((fence, at) => machine.execute("note", String(at), { fence })),
    locks[3]!.execute(remote, "note", "3"),
  ];
  const outcomes = await Promise.allSettled([...calls, ...deleted]);
  const lost = outcomes.flatMap((outcome, at) => (outcome.status === "rejected" ? [`${at} ${outcome.reason.code}`] : []));
  assert.deepEqual(lost, ["3 LOST", "70 LOST", "100 LOST"]);
  assert.deepEqual(await machine.query(notesOf), [...locks.keys()].filter((at) => at !== 3 && at !== 70).map(String));
  assert.equal(await locks[4]!.execute(remote, "note", "remote"), 99);
  await assert.rejects(machine.execute("note", "", { fence: { token: 1 } as LockContext }), /fence: must be a lock/);
});

test("an election, a singleton and a distributed item fence commands too", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const machine = await engine.machine(desk);
  const holders: LockContext[] = [await engine.election("e").campaign()];
  const keep = (context: LockContext) => (
    holders.push(context),
    new Promise((end) => context.signal.addEventListener("abort", end))
  );
  engine.singleton("s", quiet, keep);
  engine.namespace("n/").distribute("d", ["item"], quiet, (_item, context) => keep({ ...context }));
  await cluster.clock.advance(5_000);
  assert.deepEqual(await Promise.all(holders.map(({ execute }) => execute(machine, "note", ""))), [1, 2, 3]);
  const deleted = ["e/", "s/", "n/__d-engine/distributions/d/owners/"].map((prefix) => engine.delete({ prefix }));
  await Promise.all([
    ...deleted,
    ...holders.slice(0, 3).map(({ execute }) => assert.rejects(execute(machine, "note", ""), { code: "LOST" })),
  ]);
});

/** @guarantee machine-timers */
test("a timer fires once and on time, unless it is replaced, canceled or rolled back", async (t) => {
  const cluster = await openLedgerCluster(t);
  const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(desk)));
  const machine = machines[2]!;
  await cluster.clock.advance(2_000);
  const setAt = await machine.execute("remind", { name: "kept", delayMs: MINUTE_MS });
  await machine.execute("remind", { name: "replaced", text: "old", delayMs: 1_000 });
  await machine.execute("remind", { name: "replaced", text: "new", delayMs: 2 * MINUTE_MS });
  await machine.execute("remind", { name: "canceled", delayMs: 1_000 });
  await machine.execute("forget", "canceled");
  await assert.rejects(machine.execute("remind", { name: "kept", text: "thrown", delayMs: 0, fails: true }), RangeError);
  assert.match(await cluster.engine("n1").metrics(), /d_engine_machine_pending_timers\{machine="desk"\} 2\n/);
  await cluster.clock.advance(5 * MINUTE_MS);
  for (const each of machines) assert.deepEqual(await each.query(notesOf), ["kept", "new"]);
  const lateMs = Number(await machine.query(({ times }) => times.get("kept"))) - Number(setAt) - MINUTE_MS;
  assert.ok(lateMs >= 0 && lateMs < 50, String(lateMs));
});

/** @guarantee machine-timers */
test("timers outlast deltas, a crash of everything and a new version, and the oldest process's death delays none for long", async (t) => {
  const cluster = await openLedgerCluster(t, silent);
  for (let round = 0; round < 3; round++) {
    const machine = await cluster.engine("n1").machine(desk);
    await machine.execute("remindMany", { first: 1_000 * round, count: 1_000, delayMs: 5 * MINUTE_MS });
    await machine.execute("forget", String(1_000 * Math.max(0, round - 1) + round));
    if (round < 2) await machine.close();
  }
  for (const { name } of cluster.engines) await cluster.crash(name);
  await Promise.all(["n1", "n2", "n3"].map((name) => cluster.restart(name)));
  const v2 = defineMachine({ ...desk, version: 2, previous: desk, migrate: undefined });
  const client = await cluster.connect();
  await client.machine(v2, quiet);
  const machine = await cluster.engine("n2").machine(v2);
  await cluster.clock.advance(4 * MINUTE_MS);
  assert.deepEqual([machine.version, await machine.query(notesOf)], [2, []]);
  await cluster.clock.advance(2 * MINUTE_MS);
  const expected = Array.from({ length: 3_000 }, (_, at) => String(at)).filter((name) => !["0", "1", "1002"].includes(name));
  assert.deepEqual(await machine.query(notesOf), expected);
  await machine.execute("remind", { name: "last", delayMs: 1_000 });
  cluster.partition(["n1", "n2", "n3"], ["c1"]);
  await cluster.clock.advance(1_500);
  assert.equal(await machine.query(({ notes }) => notes.at(-1)), "last");
});

test("a timer's command that throws is reported, and a version that lacks a timer's command waits", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const { errors, options } = collectMachineErrors();
  const old = await cluster.engine("n1").machine(desk, options);
  await old.execute("later", ["announce", { text: "", fails: true }]);
  await old.execute("remind", { name: "pending", delayMs: MINUTE_MS });
  await cluster.clock.advance(1_000);
  await old.close();
  const v2 = defineMachine({ name: "desk", version: 2, previous: desk, initial: desk.initial, commands: {} });
  const machine = await cluster.engine("n1").machine(v2, options);
  assert.match(errors[0]!.message, /the timer later has fired, but its command announce threw: refused/);
  assert.match(errors[1]!.message, /pending timers run the command note, which it lacks/);
  await cluster.clock.advance(2 * MINUTE_MS);
  assert.deepEqual([machine.version, await machine.query(({ notes }) => notes)], [2, ["pending"]]);
});

/** @guarantee machine-effects */
test("an effect is retried with the same ID, blocks no other, and never runs if it was rolled back", async (t) => {
  const cluster = await openLedgerCluster(t);
  const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(desk, { effectPolicy: { maxAttempts: 3 } })));
  await machines[2]!.execute("announce", { text: "poison" });
  await assert.rejects(machines[2]!.execute("announce", { text: "rolled back", fails: true }), RangeError);
  await machines[2]!.execute("announce", { text: "good" });
  const runs: string[] = [];
  const ids = new Set<string>();
  for (const machine of machines.slice(1))
    machine.work("noted", quiet, ({ text, at }, { effectId, attempt }) => {
      runs.push(`${text} ${attempt} ${at instanceof Date}`);
      ids.add(effectId);
      if (text === "poison") throw new Error("failed");
    });
  await cluster.clock.advance(MINUTE_MS);
  assert.deepEqual([runs.toSorted(), ids.size], [["good 1 true", "poison 1 true", "poison 2 true", "poison 3 true"], 2]);
  const queue = cluster.engine("n1").namespace("__d-engine/machines/desk/").queue("noted");
  assert.equal((await queue.getCounts()).failed, 1);
  assert.throws(() => machines[0]!.work("notd" as "noted", () => {}), /must be one of the definition's effects/);
  await Promise.all(machines.map((machine) => machine.close()));
  await cluster.engine("n1").admin.deleteMachine("desk");
  assert.equal((await queue.getCounts()).failed, 0);
});

/** @guarantee machine-effects */
test("effects never share an ID, also across namespaces and after their machine is created again", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const ids: string[] = [];
  for (const client of [engine.namespace("a/"), engine.namespace("b/"), engine.namespace("a/")]) {
    const machine = await client.machine(desk);
    machine.work("other", (_, { effectId }) => ids.push(effectId));
    await machine.execute("flood", 100);
    await cluster.clock.advance(5_000);
    await machine.close();
    await client.admin.deleteMachine("desk");
  }
  assert.equal(new Set(ids).size, 300);
  assert.match(ids[0]!, /^[\da-f]{8}-[\da-f]{4}-4[\da-f]{3}-[89ab][\da-f]{3}-[\da-f]{12}$/);
});

/** @guarantee machine-effects */
test("a full backlog rejects further effects of its name, postpones timers, and loses nothing", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1, ...silent });
  const engine = cluster.engine("n1");
  const queue = engine.namespace("__d-engine/machines/desk/").queue("other");
  await queue.configure({ maxBacklog: 1 });
  await queue.add(-1);
  const first = await engine.machine(desk);
  await first.execute("flood", 100_000);
  await first.close();
  const machine = await engine.machine(desk);
  const retry = { idempotencyKey: "k" };
  await assert.rejects(machine.execute("flood", 1, retry), { code: "OVERLOADED", message: /effect other .* is backlogged/ });
  await assert.rejects(machine.execute("flood", 100_001), { code: "OVERLOADED" });
  await machine.execute("later", ["flood", 1]);
  const texts: string[] = [];
  machine.work("noted", ({ text }) => texts.push(text));
  await machine.execute("announce", { text: "unaffected" });
  await cluster.clock.advance(5_000);
  assert.deepEqual(texts, ["unaffected"]);
  assert.match(await engine.metrics(), /d_engine_machine_unqueued_effects\{machine="desk"\} 100000\n/);
  await queue.configure({ maxBacklog: 1_000 });
  await cluster.clock.advance(MINUTE_MS);
  await machine.execute("flood", 1, retry);
  const unqueued = Number(/unqueued_effects\{machine="desk"\} (\d+)/.exec(await engine.metrics())![1]);
  assert.equal(unqueued + (await queue.getCounts()).waiting, 100_003);
});

test("without rollback, a command that throws keeps its timers and tokens with its changes", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const definition = defineMachine({
    name: "plain",
    rollback: false,
    initial: { tokens: [] as number[], rings: 0 },
    commands: {
      ring: (state) => ++state.rings,
      fail({ tokens }, _input: undefined, { nextToken, setTimer }) {
        tokens.push(nextToken());
        setTimer("t", { delayMs: 10 }, "ring");
        throw new RangeError("refused");
      },
    },
  });
  const machine = await cluster.engine("n1").machine(definition);
  await Promise.all([1, 2].map(() => assert.rejects(machine.execute("fail"), RangeError)));
  await cluster.clock.advance(1_000);
  assert.deepEqual(await machine.query(({ tokens, rings }) => [new Set(tokens).size, rings]), [2, 1]);
});

test("a timer that a process has replayed is not late, and by default an effect never gives up", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const first = await (await cluster.connect()).machine(desk, { ...quiet, effectPolicy: { backoff: { factor: 1 } } });
  const setAt = await first.execute("remind", { name: "t", delayMs: MINUTE_MS });
  await first.execute("announce", { text: "" });
  await cluster.clock.advance(2_000);
  cluster.partition(["n1"], ["c1"]);
  const machine = await cluster.engine("n1").machine(desk);
  const worker = machine.work("noted", quiet, () => Promise.reject(new Error("down")));
  await cluster.clock.advance(MINUTE_MS);
  assert.ok(Number(await machine.query(({ times }) => times.get("t"))) - Number(setAt) < MINUTE_MS + 50);
  assert.ok(worker.stats.retried > 30 && worker.stats.failed === 0);
});

test("tokens rise within a command, across commands and across restarts", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const tokens: number[] = [];
  for (let round = 0; round < 2; round++) {
    await using machine = await engine.machine(desk);
    tokens.push(...(await Promise.all(Array.from({ length: 50 }, () => machine.execute("issue")))).flat());
  }
  assert.deepEqual(
    tokens,
    [...new Set(tokens)].toSorted((a, b) => a - b),
  );
});

test("a watched query yields only different results, and a handle says how stale it may be", async (t) => {
  const cluster = await openLedgerCluster(t, silent);
  const writer = await (await cluster.leader()).machine(desk);
  const reader = await (await cluster.connect()).machine(desk, quiet);
  const updates: [number, number][] = [];
  const watching = (async () => {
    for await (const { value, revision } of reader.watchQuery(({ notes }) => new Set(notes)))
      updates.push([value.size, revision]);
  })();
  const revisions = [reader.revision];
  for (const text of ["a", "a", "b"]) {
    await writer.execute("note", text);
    await cluster.clock.advance(100);
    revisions.push(writer.revision);
  }
  assert.deepEqual(
    updates.map(([size]) => size),
    [0, 1, 2],
  );
  assert.ok(updates[1]![1] > revisions[0]! && updates[1]![1] <= revisions[1]! && updates[2]![1] > revisions[2]!);
  await cluster.clock.advance(10_000);
  assert.ok(reader.stalenessMs() < 1_100);
  cluster.partition(["n1", "n2", "n3"], ["c1"]);
  await cluster.clock.advance(20_000);
  assert.ok(reader.stalenessMs() >= 20_000 && writer.stalenessMs() < 1_100);
  cluster.heal();
  await cluster.clock.advance(15_000);
  assert.ok(reader.stalenessMs() < 1_100);
  const iterate = (updates: AsyncIterable<unknown>) => updates[Symbol.asyncIterator]().next();
  await assert.rejects(iterate(reader.watchQuery(({ notes }) => (notes as string[]).pop())), /must not change the state/);
  await assert.rejects(iterate(reader.watchQuery({ signal: AbortSignal.abort() }, notesOf)), { code: "ABORTED" });
  await reader.close();
  await watching;
});

test("a command wakes only the watchers whose result it changes", async (t) => {
  const cluster = await openLedgerCluster(t);
  const machine = await cluster.engine("n1").machine(desk);
  const woken: number[] = [];
  const watching = Array.from({ length: 2_000 }, async (_, at) => {
    for await (const { value } of machine.watchQuery(({ times }) => times.has(String(at)))) if (value) woken.push(at);
  });
  await cluster.clock.advance(100);
  let promises = 0;
  const stopCounting = promiseHooks.onInit(() => promises++);
  await machine.execute("note", "17").finally(() => stopCounting());
  await cluster.clock.advance(100);
  assert.deepEqual(woken, [17]);
  assert.ok(promises < watching.length, `the command created ${promises} promises`);
  await machine.close();
  await Promise.all(watching);
});

test("a watcher that is slow, throws or is aborted does not affect the others", async (t) => {
  const cluster = await openLedgerCluster(t);
  const machine = await cluster.engine("n1").machine(desk);
  const controller = new AbortController();
  const watch = (read: (count: number) => unknown, signal?: AbortSignal) =>
    machine.watchQuery({ signal }, ({ notes }) => read(notes.length))[Symbol.asyncIterator]();
  const [quick, slow, aborted] = [watch(Number), watch(Number), watch(() => 0, controller.signal)];
  const failing = watch((count) => assert.equal(count, 0));
  await Promise.all([quick, slow, aborted, failing].map((each) => each.next()));
  const failures = [
    assert.rejects(failing.next(), { code: "ERR_ASSERTION" }),
    assert.rejects(aborted.next(), { code: "ABORTED" }),
  ];
  for (const count of [1, 2, 3]) {
    const [{ value: update }] = await Promise.all([quick.next(), machine.execute("note", "a")]);
    assert.equal(update.value, count);
    controller.abort();
  }
  await Promise.all(failures);
  const last = quick.next();
  await cluster.clock.advance(100);
  assert.equal((await slow.next()).value.value, 3);
  await machine.close();
  assert.equal((await last).done, true);
});

test("a caller without a copy gets results, errors and parts of the state, with their types", async (t) => {
  const cluster = await openLedgerCluster(t);
  const remote = await (await cluster.connect()).remoteMachine<typeof desk>("desk");
  await assert.rejects(remote.get(), { code: "NOT_FOUND" });
  const machine = await cluster.engine("n2").machine(desk);
  assert.equal(await remote.execute("sign", { name: "ann" }), 1);
  await assert.rejects(remote.execute("sign", { name: "" }), { code: "INVALID_VALUE", mayHaveApplied: false });
  await assert.rejects(remote.execute("sing" as "sign", { name: "" }), /must be a command of machine desk/);
  await assert.rejects(remote.execute("announce", { text: "", fails: true }), { name: "RangeError", code: "E_REFUSED" });
  const once = { idempotencyKey: "k" };
  assert.deepEqual([await remote.execute("note", "a", once), await machine.execute("note", "a", once)], [2, 2]);
  assert.deepEqual([await remote.get(["notes"]), await remote.get(["notes", 7])], [["none ann", "a"], undefined]);
  assert.ok((await remote.get(["times", "a"])) instanceof Date);
  assert.equal(await remote.get(["notes", "constructor"]), undefined);
  await machine.execute("note", "x".repeat(1_100_000));
  await assert.rejects(remote.get(), /exceeds 1048576 bytes.*such as "notes", "times"/);
  await machine.close();
  await assert.rejects(remote.execute("note", "b"), { code: "UNAVAILABLE", message: /no process has machine desk open/ });
});

test("a caller without a copy moves on from a process that has died, and delays no upgrade", async (t) => {
  const cluster = await openLedgerCluster(t, silent);
  const v1 = ledgerWithFee(1);
  const remote = await cluster.engine("n1").remoteMachine<typeof v1>("ledger");
  await (await cluster.connect()).machine(v1, quiet);
  assert.equal(await remote.execute("pay", 9), 990);
  await cluster.engine("n2").machine(ledgerWithFee(2, 2, v1));
  cluster.partition(["n1", "n2", "n3"], ["c1"]);
  assert.equal(await remote.execute("pay", 9), 980);
  await cluster.clock.advance(20_000);
  assert.equal(await remote.execute("pay", 8), 970);
});

test("a caller that may only read gets the state, and cannot execute", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  await (await engine.machine(desk)).execute("note", "a");
  await engine.auth.addRole({ name: "readers" });
  await engine.auth.grantPermission("readers", { access: "read", target: { prefix: "__d-engine/machines/desk/" } });
  for (const [name, ...roles] of [["root", "root"], ["reader", "readers"], ["other"]])
    await engine.auth.addUser({ name: name!, roles });
  await engine.auth.enable();
  const [reader, other] = await Promise.all(
    ["reader", "other"].map((name) => engine.as(name).remoteMachine<typeof desk>("desk")),
  );
  assert.deepEqual(await reader!.get(["notes"]), ["a"]);
  await assert.rejects(reader!.execute("note", "b"), { code: "PERMISSION_DENIED" });
  await assert.rejects(other!.get(), { code: "PERMISSION_DENIED" });
  // A command that is sent as a read gets no reply.
  const { kvs } = await engine.range({ prefix: "__d-engine/machines/desk/control/processes/" });
  const channels = engine.as("reader").namespace("__d-engine/machines/desk/");
  await channels.channel(`calls/${kvs[0]!.key.split("/").at(-1)}/machine-read`).publish({ kind: "prepare", caller: "c", id: 1 });
  await reader!.get();
  assert.match(await engine.metrics(), /d_engine_machine_remote_calls_total\{machine="desk"\} 2\n/);
});

/** @guarantee state-machines */
test("a manual upgrade lets a canary and a whole rollout be removed, until it is confirmed", async (t) => {
  const cluster = await openLedgerCluster(t, silent);
  const v1 = ledgerWithFee(1);
  const manual = { upgrade: "manual" } as const;
  const old = await (await cluster.connect()).machine(v1, quiet);
  const canary = await cluster.engine("n1").machine(ledgerInCents(v1), manual);
  await assert.rejects(canary.upgrade(), { code: "REJECTED", message: /missing in 1 of its 2 processes/ });
  cluster.partition(["n1", "n2", "n3"], ["c1"]);
  await cluster.clock.advance(MINUTE_MS);
  cluster.heal();
  assert.equal(await old.execute("pay", 9, { timeoutMs: MINUTE_MS }), 990);
  await old.close();
  // One process that forgets the option does not decide for the others.
  const forgetful = await cluster.engine("n2").machine(ledgerInCents(v1));
  await cluster.clock.advance(MINUTE_MS);
  assert.deepEqual([canary.version, await canary.execute("pay", 9)], [1, 980]);
  assert.equal((await cluster.engine("n3").inspect.listMachines()).machines[0]!.awaitsUpgrade, true);
  for (const machine of [forgetful, canary]) await machine.close();
  await (await cluster.engine("n1").machine(v1)).close();
  await assert.rejects(cluster.engine("n3").admin.upgradeMachine("ledger"), /no process has machine ledger open/);
  await assert.rejects(cluster.engine("n1").machine(ledgerInCents(), { ...manual, ...quiet }), /as previous of version 2/);
  const next = await cluster.engine("n1").machine(ledgerInCents(v1), manual);
  assert.deepEqual([await next.upgrade(), next.version, await next.execute("pay", 8)], [2, 2, 970]);
  assert.equal(await cluster.engine("n3").admin.upgradeMachine("ledger"), 2);
});

test("export, import and revert reject a machine, unless they are told to skip it", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const machine = await engine.namespace("a/").machine(desk);
  const { revision } = await engine.put("key", "old");
  await machine.execute("note", "a");
  await engine.put("key", "new");
  const [all, skip] = [{ all: true }, { ifMachine: "skip" }] as const;
  const rejected = { code: "INVALID_ARGUMENT", message: /the state machine "desk", which only a backup/ };
  const line = '{"key":"__d-engine/machines/desk/head","value":""}\n';
  await assert.rejects(Array.fromAsync(engine.export(all)), rejected);
  await assert.rejects(engine.import(line), rejected);
  await assert.rejects(engine.planRevert(all, { to: revision }), rejected);
  assert.deepEqual(await Array.fromAsync(engine.export(all, skip)), ['{"key":"key","value":"new"}\n']);
  assert.equal((await engine.import(line, skip)).skipped, 1);
  const { changes, skipped } = await engine.planRevert(all, { to: revision, ...skip });
  assert.deepEqual([changes.length, skipped], [1, [{ key: "a/__d-engine/machines/desk/", reason: "machine" }]]);
});

test("a query rejects an option that is null, as a read of a key does", async (t) => {
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(desk);
  for (const option of ["signal", "maxStalenessMs", "timeoutMs", "consistency"]) {
    const querying = machine.query({ [option]: null }, ({ notes }) => notes.length);
    await assert.rejects(querying, { code: "INVALID_ARGUMENT", message: new RegExp(option) });
  }
});

/** Snapshots, truncation, compaction and a full store. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
import { scopeOf } from "../../../client/scope/scope.ts";
import { collectMachineErrors, ledgerWithFee, openLedgerCluster } from "../test/ledger-machines.ts";
import { defineMachine } from "./define-machine.ts";

/** Bytes that do not compress. */
const noise = (bytes: number, seed: number): Uint8Array =>
  new Uint8Array(createHash("shake128", { outputLength: bytes }).update(String(seed)).digest());

const files = defineMachine({
  name: "files",
  initial: { files: new Map<number, Uint8Array>(), writes: 0 },
  commands: {
    write(state, { id, bytes }: { id: number; bytes: Uint8Array }) {
      state.files.set(id, bytes);
      return ++state.writes;
    },
  },
});

const infoOf = async (client: Client) => (await client.inspect.listMachines()).machines[0]!;

test("the default encoding keeps maps, sets, dates, big integers, bytes and shared objects", async (t) => {
  const engine = (await openLedgerCluster(t, { nodes: 1 })).engine("n1");
  const box = defineMachine({
    name: "box",
    initial: {} as { value?: unknown },
    commands: { put: (state, value: unknown) => void (state.value = value) },
  });
  const shared = { text: "\ufeff\ud83d", none: undefined };
  const value = [
    new Map([[1n << 70n, new Set([new Date(-1)])]]),
    Float64Array.of(0.5),
    Uint8Array.of(1),
    Buffer.from("a"),
    -0,
    Number.NaN,
    shared,
    shared,
  ];
  const first = await engine.machine(box);
  await first.execute("put", value);
  await first.close();
  assert.equal((await infoOf(engine)).tailEntries, 1, "only the verdict follows the snapshot");
  const loaded = await (await engine.machine(box)).query((state) => state.value as unknown[]);
  assert.deepEqual(loaded, value);
  assert.equal(loaded.at(-1), loaded.at(-2));
});

test("close() stores only what has changed, and the deltas are replaced by a base once they outweigh it", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const large = defineMachine({ ...files, initial: { files: new Map([[0, noise(200_000, 0)]]), writes: 0 } });
  const sizes: number[] = [];
  for (let round = 1; round <= 8; round++) {
    await using machine = await engine.machine(large);
    await cluster.clock.advance(100);
    const input = { id: 1, bytes: noise(40_000, round) };
    assert.equal(await machine.execute("write", input, { idempotencyKey: `write ${round}` }), round);
    assert.equal(await machine.execute("write", { id: 1, bytes: noise(40_000, 1) }, { idempotencyKey: "write 1" }), 1);
    const { revision } = await engine.put("before the snapshot", "");
    await machine.close();
    const { kvs } = await engine.range({ prefix: "__d-engine/machines/files/snapshots/" }, { minModRevision: revision });
    assert.ok(kvs.reduce((bytes, { value }) => bytes + value.length, 0) < 50_000);
    sizes.push((await infoOf(engine)).stateBytes);
  }
  assert.ok(sizes.at(-1)! < Math.max(...sizes), String(sizes));
});

test("a machine stays in format 1 until the cluster and all its processes support format 2", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const prefix = "__d-engine/machines/files/control/";
  const formatOf = async (): Promise<unknown> =>
    Reflect.get((await engine.get(`${prefix}machine-manifest`))!.json() as object, "format");
  let level = 1;
  scopeOf(engine).host.featureLevel = () => level;
  const first = await engine.machine(files);
  assert.equal(await first.execute("write", { id: 0, bytes: noise(3, 0) }, { idempotencyKey: "a" }), 1);
  await assert.rejects(first.execute("write", { id: 1, bytes: Buffer.from("a") }), /cannot receive a Buffer until/);
  await first.close();
  level = 2;
  await engine.put(`${prefix}processes/older`, JSON.stringify({ version: 1, status: "loading" }));
  const second = await engine.machine(files);
  assert.equal(await second.execute("write", { id: 1, bytes: noise(3, 1) }), 2);
  await cluster.clock.advance(5_000);
  assert.equal(await formatOf(), undefined);
  await engine.delete(`${prefix}processes/older`);
  await cluster.clock.advance(1_000);
  assert.deepEqual([await formatOf(), await second.execute("write", { id: 2, bytes: Buffer.from("a") })], [2, 3]);
  await second.close();
  const third = await engine.machine(files);
  assert.equal(await third.execute("write", { id: 0, bytes: noise(3, 0) }, { idempotencyKey: "a" }), 1);
  assert.deepEqual(await third.query((state) => [...state.files.values()]), [noise(3, 0), noise(3, 1), Buffer.from("a")]);
});

test("a state that cannot be encoded gets no verdict and no snapshot, and keeps its log", async (t) => {
  const cluster = await openLedgerCluster(t, { engine: { log: () => {} } });
  const { errors, options } = collectMachineErrors();
  const odd = defineMachine({
    name: "odd",
    initial: {} as { value?: unknown },
    rollback: false,
    commands: { spoil: (state) => void (state.value = Symbol("a")) },
  });
  const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(odd, options)));
  await machines[0]!.execute("spoil");
  await cluster.clock.advance(3_000);
  assert.ok(errors.length > 0 && errors.every(({ message }) => /cannot be encoded/.test(message)), String(errors));
  for (const machine of machines) await machine.close();
  assert.equal(await (await cluster.engine("n1").machine(odd, options)).query(({ value }) => typeof value), "symbol");
});

test("a codec may return the state's own buffer, and a class with private fields works without rollback", async (t) => {
  class Counters {
    readonly #bytes: Uint8Array;
    constructor(bytes: Uint8Array) {
      this.#bytes = bytes;
    }
    get bytes(): Uint8Array {
      return this.#bytes;
    }
  }
  const counters = defineMachine({
    name: "counters",
    initial: new Counters(new Uint8Array(600 << 10)),
    rollback: false,
    codec: { encode: ({ bytes }) => bytes, decode: (bytes) => new Counters(bytes) },
    commands: { count: ({ bytes }, _padding: string) => ++bytes[bytes.length - 1]! },
  });
  const cluster = await openLedgerCluster(t);
  const machine = await cluster.engine("n1").machine(counters);
  for (let count = 1; count <= 30; count++) assert.equal(await machine.execute("count", "x".repeat(400 << 10)), count);
  await cluster.crash("n1");
  assert.ok((await infoOf(cluster.engine("n2"))).tailEntries < 25);
  assert.equal(await (await cluster.engine("n2").machine(counters)).query(({ bytes }) => bytes.at(-1)), 30);
});

test("commands of many times the quota pass through a small store, and the tail stays short", async (t) => {
  const cluster = await openLedgerCluster(t, { engine: { limits: { maxDataBytes: 3 << 20 } } });
  const { errors, options } = collectMachineErrors();
  const machines = await Promise.all(cluster.engines.map((engine) => engine.machine(files, options)));
  let maxStoredBytes = 0;
  for (let round = 0; round < 100; round++) {
    await Promise.all(machines.map((machine, id) => machine.execute("write", { id, bytes: noise(30_000, round) })));
    maxStoredBytes = Math.max(maxStoredBytes, (await infoOf(cluster.engine("n1"))).storedBytes);
  }
  assert.ok(maxStoredBytes < 1 << 20, `the machine took ${maxStoredBytes} bytes`);
  assert.deepEqual([errors, await (await (await cluster.connect()).machine(files)).query(({ writes }) => writes)], [[], 300]);
});

/** @guarantee state-machines */
test("a full store rejects commands and loses none, the machine still opens, and it recovers once there is space", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1, engine: { limits: { maxDataBytes: 2 << 20 } } });
  const engine = cluster.engine("n1");
  await engine.put("ballast", noise(1 << 20, 0));
  const quiet = { onError: () => {} };
  const machine = await engine.machine(files, quiet);
  let written = 0;
  const fill = async (): Promise<never> => {
    for (;;) written = await machine.execute("write", { id: written, bytes: noise(20_000, written) });
  };
  await assert.rejects(fill(), { code: "NO_SPACE", mayHaveApplied: false, message: /limits\.maxDataBytes/ });
  const restarted = await cluster.restart("n1");
  const reopened = await restarted.machine(files, quiet);
  assert.equal(await reopened.query((state) => state.files.size), written);
  await restarted.delete("ballast");
  await cluster.clock.advance(40_000);
  assert.equal(await reopened.execute("write", { id: 0, bytes: noise(1, 0) }), written + 1);
});

test("a process whose entries have expired reloads, and a call with an idempotency key still gets its result", async (t) => {
  const cluster = await openLedgerCluster(t);
  const client = await cluster.connect();
  const behind = await client.machine(ledgerWithFee(1));
  const events = behind.watchCommands()[Symbol.asyncIterator]();
  const leader = await cluster.leader();
  for (const { name } of cluster.engines) cluster.link(name, "c1", "cut");
  const timeoutMs = Number.POSITIVE_INFINITY;
  const calls = Promise.allSettled([
    behind.execute("pay", 9, { timeoutMs, idempotencyKey: "a" }),
    behind.execute("pay", 9, { timeoutMs }),
  ]);
  await cluster.clock.advance(20_000);
  const other = await leader.machine(ledgerWithFee(1));
  assert.equal(await other.execute("pay", 9), 970);
  await other.close();
  await cluster.clock.advance(80_000);
  cluster.heal();
  const [withKey, without] = await calls;
  assert.deepEqual(withKey, { status: "fulfilled", value: 990 });
  assert.ok(without.status === "rejected" && without.reason.code === "COMPACTED" && without.reason.mayHaveApplied);
  assert.equal((await events.next()).value.reason, "reloaded");
  assert.equal(await behind.query(({ balance }) => balance), 970);
});

test("the hash of a large machine's writes does not depend on which process copies a result", async (t) => {
  const tasks = defineMachine({
    name: "tasks",
    initial: { padding: "x".repeat(2 << 20), todo: [{ id: 1 }], done: [] as { id: number }[] },
    commands: { list: (state) => state.todo, finish: (state) => state.done.push(state.todo.shift()!) },
  });
  const cluster = await openLedgerCluster(t);
  const errors: unknown[] = [];
  const [machine] = await Promise.all(cluster.engines.map((engine) => engine.machine(tasks, { onError: (e) => errors.push(e) })));
  await Promise.all([machine!.execute("list"), machine!.execute("finish")]);
  await cluster.clock.advance(5_000);
  assert.deepEqual(errors, []);
});

test("a consumer that does not read gets a reset, and holds nothing up", async (t) => {
  const machine = await (await openLedgerCluster(t, { nodes: 1 })).engine("n1").machine(ledgerWithFee(0));
  const events = machine.watchCommands()[Symbol.asyncIterator]();
  await Promise.all(Array.from({ length: 10_002 }, () => machine.execute("pay", 0)));
  assert.equal((await events.next()).value.reason, "overflow");
});

test("opening waits for a quorum, and a call that times out says whether it may have been applied", async (t) => {
  const cluster = await openLedgerCluster(t, { engine: { log: () => {} } });
  await Promise.all([cluster.crash("n2"), cluster.crash("n3")]);
  const engine = cluster.engine("n1");
  await assert.rejects(engine.machine(files, { timeoutMs: 500 }), { code: "TIMEOUT" });
  const opening = engine.machine(ledgerWithFee(1));
  await cluster.clock.advance(120_000);
  await cluster.restart("n2");
  const machine = await opening;
  await cluster.crash("n2");
  const sent = machine.execute("pay", 1, { timeoutMs: 2_000 }).catch((error: unknown) => error);
  await cluster.clock.advance(10);
  await assert.rejects(machine.execute("pay", 2, { timeoutMs: 100 }), { code: "TIMEOUT", mayHaveApplied: false });
  await assert.rejects(machine.execute("pay", 3, { signal: AbortSignal.abort() }), { code: "ABORTED", mayHaveApplied: false });
  assert.equal(Reflect.get((await sent) as object, "code"), "TIMEOUT");
  assert.equal(await machine.query({ consistency: "eventual" }, ({ payments }) => payments), 0);
});

test("keys that were changed by hand are reported, and are not taken for the machine's state", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1, engine: { log: () => {} } });
  const prefix = "__d-engine/machines/ledger/";
  scopeOf(cluster.engine("n1")).host.featureLevel = () => 1;
  const machine = await cluster.engine("n1").machine(ledgerWithFee(1));
  await cluster.engine("n1").put(`${prefix}log/junk`, "junk");
  assert.equal(await machine.execute("pay", 9), 990);
  const engine = await cluster.restart("n1");
  await engine.delete({ prefix: `${prefix}log/` });
  await assert.rejects(engine.machine(ledgerWithFee(1)), { code: "CORRUPT", message: /log entries, found 0/ });
  await engine.delete({ prefix: `${prefix}snapshots/` });
  await assert.rejects(engine.machine(ledgerWithFee(1)), { code: "CORRUPT", message: /a snapshot with the hash/ });
});

test("a forged request for a snapshot gets none, and a forged entry is ignored", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const machine = await engine.machine(ledgerWithFee(1));
  const prefix = "__d-engine/machines/ledger/";
  await engine.put(`${prefix}control/processes/forged`, JSON.stringify({ version: 1, status: "stuck", needsRevision: 1e15 }));
  await cluster.clock.advance(100);
  assert.match(await engine.metrics(), /d_engine_machine_snapshots_total\{machine="ledger"\} 0\n/);
  const warnings = t.mock.method(process, "emitWarning", () => {});
  const entry = { kind: "commands", version: 1, atMs: 0, commands: [["pay", 1, { key: null }]] };
  const value = Buffer.from(`\0${JSON.stringify(entry)}`);
  const command = { kind: "appendEntry", name: Buffer.from("forged"), value, lastRevision: 0 } as const;
  await scopeOf(engine).internalCalls.runInTxn({}, Buffer.from(prefix), command, {});
  assert.equal(await machine.query(({ payments }) => payments), 0);
  assert.equal(await machine.execute("pay", 9), 990);
  assert.match(String(warnings.mock.calls[0]?.arguments[0]), /which is not a log entry/);
});

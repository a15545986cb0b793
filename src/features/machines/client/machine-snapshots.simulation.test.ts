/** Snapshots, truncation, compaction and a full store. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import type { Client } from "../../../client/client.ts";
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

test("a process that compaction has overtaken reloads, and a call with an idempotency key still gets its result", async (t) => {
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
  await leader.maintenance.compact((await leader.put("later", "")).revision);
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
  const machine = await cluster.engine("n1").machine(ledgerWithFee(1));
  await cluster.engine("n1").put(`${prefix}log/junk`, "junk");
  assert.equal(await machine.execute("pay", 9), 990);
  const engine = await cluster.restart("n1");
  await engine.delete({ prefix: `${prefix}log/` });
  await assert.rejects(engine.machine(ledgerWithFee(1)), { code: "CORRUPT", message: /log entries, found 0/ });
  await engine.delete({ prefix: `${prefix}snapshots/` });
  await assert.rejects(engine.machine(ledgerWithFee(1)), { code: "CORRUPT", message: /a snapshot with the hash/ });
});

test("a forged request for a snapshot gets one, and a forged entry is ignored", async (t) => {
  const cluster = await openLedgerCluster(t, { nodes: 1 });
  const engine = cluster.engine("n1");
  const machine = await engine.machine(ledgerWithFee(1));
  const prefix = "__d-engine/machines/ledger/";
  await engine.put(`${prefix}control/processes/forged`, JSON.stringify({ version: 1, status: "stuck", needsRevision: 1e15 }));
  await cluster.clock.advance(100);
  assert.match(await engine.metrics(), /d_engine_machine_snapshots_total\{machine="ledger"\} 1\n/);
  const warnings = t.mock.method(process, "emitWarning", () => {});
  const entry = { kind: "commands", version: 1, atMs: 0, commands: [["pay", 1, { key: null }]] };
  await engine.put(`${prefix}log/forged`, `\0${JSON.stringify(entry)}`);
  assert.equal(await machine.execute("pay", 9), 990);
  assert.match(String(warnings.mock.calls[0]?.arguments[0]), /which is not a log entry/);
});

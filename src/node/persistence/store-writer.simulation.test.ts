/**
 * Tests a node's writes to its record store under random entries (puts, deletes, transactions,
 * leases and sessions) and crashes that tear batches, with short history. After each crash, the
 * store must hold the complete state as of some entry, no earlier than the last one that the log
 * referenced.
 */
import { readSnapshot } from "../../core/kv/snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { packTxn } from "../../core/kv/commands/txn-codec.ts";
import { BATCH_HEADER_BYTES } from "../../core/batch.ts";
import { ENTRY_HEADER_BYTES } from "../../core/raft/entry.ts";
import { EngineError } from "../../errors.ts";
import { SimulatedCrash } from "../../testing/simulated/sim-file-system.ts";
import { type DirectPort, entry, meta, createSimFileSystem, openSim, seededRandom } from "../../storage/test/fixture.ts";
import type { Storage } from "../../storage/storage.ts";
import { loadStoredState, type StoreProgress } from "./stored-state.ts";
import { StateStream } from "./state-stream.ts";
import { MachineRestorer, type NodeMachine } from "./node-machine.ts";
import { StoreSink } from "./store-sink.ts";
import { StoreWriter } from "./store-writer.ts";
import { stateHash } from "../../core/kv/test/state-hash.ts";
import type { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";
import { seeds } from "../../../test/support/depth.ts";

const nextIteration = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
const text = (value: string): Uint8Array => new TextEncoder().encode(value);

function emptyMachine(history: { readonly maxRevisions: number; readonly maxBytes: number }): NodeMachine {
  const table = createTable({ hashSeed: { low: 1, high: 2 } });
  return { kv: new KvMachine({ table, history, applied: { index: 1, term: 1, clockMs: 0 } }), table };
}

type Draw = (below: number) => number;

/** Describes the state, including derived counts that are not in the store. */
function describeState(kv: KvMachine): string {
  const { usedBytes, historyBytes, readableFrom, revision } = kv;
  return [
    stateHash(kv),
    usedBytes,
    historyBytes,
    readableFrom,
    kv.data.leases.count,
    revision,
    kv.data.history.revisionToFree(2_000),
    kv.nextDue(),
  ].join(" ");
}

/** Returns an entry with a few random commands. */
function randomEntry(
  draw: Draw,
  clockMs: number,
): { readonly commands: Uint8Array; readonly count: number; readonly clockMs: number } {
  const batch = new CommandBatch();
  const key = (): Uint8Array => text(`key ${draw(25)}`);
  const count = 1 + draw(4);
  for (let remaining = count; remaining > 0; remaining--) {
    const choice = draw(15);
    if (choice < 5) batch.put(key(), new Uint8Array(draw(15) === 0 ? 3_000 : draw(60)).fill(draw(256)));
    else if (choice < 6) batch.put(key(), text("with a lease"), { ttlMs: 200 + draw(3_000) });
    else if (choice < 8) batch.deleteKey(key());
    else if (choice === 12) batch.grantLease(String(1 + draw(4)), 500 + draw(2_000));
    else if (choice === 13) batch.put(key(), text("of a lease"), { lease: String(1 + draw(4)) });
    else if (choice === 14 && draw(2) === 0) batch.openSession({ window: 1 + draw(200), lifeMs: 1_000 + draw(2_000) });
    else if (choice === 14) batch.freeHistory(draw(400));
    else if (choice < 9) batch.deleteRange({ start: text(`key ${draw(25)}`), end: draw(2) === 0 ? undefined : text("key 2") });
    else {
      const keys = new Set(Array.from({ length: 2 + draw(6) }, () => `key ${draw(25)}`));
      const putOptions = { lease: undefined, ttlMs: undefined, ignoreValue: false, ignoreLease: false, prevKv: false };
      const success = [...keys].map((name) => ({
        kind: "put" as const,
        key: text(name),
        value: text(`txn ${draw(100)}`),
        ...putOptions,
      }));
      batch.txn(packTxn({ compare: [], success, failure: [] }));
    }
  }
  const record = batch.finish();
  return { commands: record.subarray(ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES), count, clockMs };
}

interface SimulatedNode {
  readonly fileSystem: FaultyFileSystem;
  /** The state after each entry, by index. */
  readonly hashes: Map<number, string>;
  /** The index of the last state that the log referenced. */
  referencedIndex: number;
  storage: Storage;
  /** Rejects when the simulated machine loses power, after which the disk stops responding. */
  crash: Promise<never>;
  port: DirectPort;
  machine: NodeMachine;
  writer: StoreWriter;
  failure: EngineError | undefined;
  clockMs: number;
}

function createWriter(node: SimulatedNode, stored: StoreProgress | undefined, minLogBytes: number): StoreWriter {
  return new StoreWriter({
    storage: node.storage,
    kv: node.machine.kv,
    stored,
    minLogBytes,
    meta: () => ({ ...meta(node.machine.kv.appliedIndex, 1), clockMs: node.machine.kv.clockMs }),
    isPersisted: (index) => index <= node.storage.lastIndex,
    onCheckpoint: async ({ lastIncludedIndex }) => {
      node.referencedIndex = Math.max(node.referencedIndex, lastIncludedIndex);
      await node.storage.discard(lastIncludedIndex);
    },
    pause: nextIteration,
    onDone: () => {},
    onFailed: (error) => (node.failure = error),
  });
}

async function apply(node: SimulatedNode, draw: Draw): Promise<void> {
  node.clockMs += draw(300);
  const generated = randomEntry(draw, node.clockMs);
  const index = node.machine.kv.appliedIndex + 1;
  await node.storage.append({ vote: undefined, entries: [entry(index, 1, 200)] });
  node.machine.kv.begin({ index, term: 1, featureLevel: 1, ...generated }, false);
  while (!node.machine.kv.step(3));
  node.hashes.set(index, describeState(node.machine.kv));
  if (draw(3) > 0) node.machine.kv.maintain(draw(2) === 0 ? 5 : 1_000);
}

async function createNode(
  fileSystem: FaultyFileSystem,
  seed: number,
  history: { maxRevisions: number; maxBytes: number },
): Promise<SimulatedNode> {
  const { storage, port } = await openSim(fileSystem, { seed, segmentBytes: 4096 });
  await storage.bootstrap(meta(1, 1));
  const machine = emptyMachine(history);
  const hashes = new Map([[1, describeState(machine.kv)]]);
  const node: SimulatedNode = {
    fileSystem,
    hashes,
    referencedIndex: 0,
    storage,
    crash: crashPromise(port),
    port,
    machine,
    writer: undefined!,
    failure: undefined,
    clockMs: 0,
  };
  node.writer = createWriter(node, undefined, 2_000 + (seed % 5) * 2_000);
  return node;
}

function crashPromise(port: DirectPort): Promise<never> {
  const crash = port.whenCrashed.then((): never => {
    throw new SimulatedCrash();
  });
  crash.catch(() => {}); // Some tests never await this promise.
  return crash;
}

/** Reopens the storage after a crash, checks its state, and continues from there. */
async function reopen(node: SimulatedNode, seed: number, context: string): Promise<void> {
  // The old process has exited, along with all its work.
  node.port.crashed = true;
  node.writer.stop();
  const { storage, port } = await openSim(node.fileSystem, { seed, segmentBytes: 4096 });
  node.port = port;
  node.storage = storage;
  node.crash = crashPromise(port);
  const { store } = storage;
  if (store === undefined) {
    assert.equal(node.referencedIndex, 0, `${context}: a store that the log references must exist`);
    throw new SimulatedCrash();
  }
  const { machine, stored } = await loadStoredState(store, seededRandom(seed), nextIteration, () => {});
  const index = machine.kv.appliedIndex;
  assert.ok(index >= node.referencedIndex, `${context}: ${index} is below ${node.referencedIndex}, which the log references`);
  assert.ok(index <= storage.lastIndex && index >= storage.firstIndex - 1, `${context}: ${index} is in the log`);
  assert.equal(describeState(machine.kv), node.hashes.get(index), `${context}: the state after entry ${index}`);
  assert.equal(storage.recovered.log!.base.lastIncludedIndex, index);
  node.machine = { ...machine, stored };
  node.clockMs = machine.kv.clockMs;
  for (const hashedIndex of node.hashes.keys()) if (hashedIndex > index) node.hashes.delete(hashedIndex);
  // A real node would replay the rest of its log. Here, a different entry replaces it.
  if (storage.lastIndex > index) await storage.append({ vote: undefined, entries: [entry(index + 1, 1, 30)] });
  if (storage.lastIndex > index) {
    machine.kv.begin({ index: index + 1, term: 1, clockMs: node.clockMs, featureLevel: 1, commands: undefined, count: 0 }, false);
    while (!machine.kv.step(100));
    node.hashes.set(index + 1, describeState(machine.kv));
  }
  node.writer = createWriter(node, stored, 2_000 + (seed % 5) * 2_000);
}

/** @guarantee identical-members */
test("after a power failure, the store holds the complete state as of some entry", async () => {
  let batches = 0;
  let referencedRuns = 0;
  for (const seed of seeds(40)) {
    const random = seededRandom(seed);
    const draw: Draw = (below) => random.uint32() % below;
    const fileSystem = createSimFileSystem(seed);
    const node = await createNode(fileSystem, seed, { maxRevisions: [5, 20, 100][seed % 3]!, maxBytes: 1 << 20 });
    for (let run = 0; run < 4; run++) {
      const context = `seed ${seed}, run ${run}`;
      if (draw(4) > 0) fileSystem.crashAfterOperations(40 + draw(400));
      try {
        for (let step = 0; step < 60; step++) {
          const before = node.writer.stored?.appliedIndex ?? 0;
          await Promise.race([apply(node, draw), node.crash]);
          node.writer.poll();
          if (draw(3) === 0) for (let wait = draw(12); wait > 0; wait--) await nextIteration();
          if (draw(6) === 0) await Promise.race([node.writer.settled(), node.crash]);
          if ((node.writer.stored?.appliedIndex ?? 0) > before) batches++;
        }
        assert.equal(node.failure, undefined, context);
      } catch (error) {
        if (!(error instanceof SimulatedCrash)) throw new Error(context, { cause: error });
      }
      referencedRuns += node.referencedIndex > 0 ? 1 : 0;
      if (draw(3) === 0) fileSystem.endProcess();
      else fileSystem.crash();
      try {
        await reopen(node, seed * 10 + run, context);
      } catch (error) {
        if (error instanceof SimulatedCrash) break;
        throw error;
      }
    }
  }
  assert.ok(batches > 400 && referencedRuns > 100, `${batches} batches, ${referencedRuns} runs with a referenced store`);
});

test("an idle node stores a tail of its log that is too short for a batch under load, unless it is trivial", async () => {
  const node = await createNode(createSimFileSystem(4), 4, { maxRevisions: 20, maxBytes: 1 << 20 });
  node.writer = createWriter(node, undefined, 64 << 20);
  const storedAfter = async (entryBytes: number, isIdle: boolean): Promise<number> => {
    const index = node.machine.kv.appliedIndex + 1;
    await node.storage.append({ vote: undefined, entries: [entry(index, 1, entryBytes)] });
    node.machine.kv.begin({ index, term: 1, clockMs: 0, featureLevel: 1, commands: undefined, count: 0 }, false);
    while (!node.machine.kv.step(100));
    node.writer.poll(isIdle);
    await node.writer.settled();
    return node.writer.stored!.appliedIndex;
  };
  assert.equal(await storedAfter(200, false), 2, "the first batch creates the store");
  assert.equal(await storedAfter(200, true), 2);
  assert.equal(await storedAfter(300 << 10, false), 2);
  assert.equal(await storedAfter(200, true), 5);
});

test("loading many scattered keys yields while it builds their index", async () => {
  const node = await createNode(createSimFileSystem(4), 4, { maxRevisions: 1 << 20, maxBytes: 1 << 30 });
  const [batch, random, count] = [new CommandBatch(), seededRandom(4), 20_000];
  for (let at = 0; at < count; at++) batch.put(text(String(random.uint32())), text(""));
  const commands = batch.finish().subarray(ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES);
  await node.storage.append({ vote: undefined, entries: [entry(2, 1, 200)] });
  node.machine.kv.begin({ index: 2, term: 1, clockMs: 0, featureLevel: 1, commands, count }, false);
  while (!node.machine.kv.step(1_000));
  node.writer.poll();
  await node.writer.settled();
  let pauses = 0;
  const pause = async (): Promise<void> => void pauses++;
  const { machine } = await loadStoredState(node.writer.stored!.store, random, pause, () => {});
  assert.equal(stateHash(machine.kv), stateHash(node.machine.kv));
  assert.ok(pauses > 1);
});

/** @guarantee slow-or-full-disks */
test("a batch that hits a full disk is abandoned, and the next succeeds once there is space", async () => {
  const random = seededRandom(5);
  const draw: Draw = (below) => random.uint32() % below;
  const fileSystem = createSimFileSystem(5);
  const node = await createNode(fileSystem, 5, { maxRevisions: 20, maxBytes: 1 << 20 });
  for (let step = 0; step < 30; step++) {
    await apply(node, draw);
    node.writer.poll();
    await node.writer.settled();
  }
  const before = node.writer.stored!.appliedIndex;
  assert.ok(before > 1);
  // The simulated file system identifies a file by the path that it was opened with, and a new
  // segment has a temporary name until its head is complete.
  fileSystem.fail({ operation: "write", errno: "ENOSPC", pathPart: "store-", times: 5 });
  fileSystem.fail({ operation: "create", errno: "ENOSPC", pathPart: "store-", times: 5 });
  let stalledSteps = 0;
  for (let step = 0; step < 300 && node.writer.stored!.appliedIndex === before; step++) {
    await apply(node, draw);
    node.writer.poll();
    await node.writer.settled();
    stalledSteps++;
  }
  assert.equal(node.failure, undefined);
  assert.ok(stalledSteps > 3 && node.writer.stored!.appliedIndex > before, `${stalledSteps} entries without a batch`);
  fileSystem.crash();
  await reopen(node, 6, "after a full disk");
});

/** Applies an entry with these commands, and lets the writer finish whatever is due. */
async function applyAndStore(node: SimulatedNode, entryBytes: number, batch = new CommandBatch()): Promise<void> {
  const index = node.machine.kv.appliedIndex + 1;
  const { count } = batch;
  const commands = batch.finish().subarray(ENTRY_HEADER_BYTES + BATCH_HEADER_BYTES);
  await node.storage.append({ vote: undefined, entries: [entry(index, 1, entryBytes)] });
  node.machine.kv.begin({ index, term: 1, clockMs: 0, featureLevel: 1, commands, count }, false);
  while (!node.machine.kv.step(1_000));
  node.writer.poll();
  await node.writer.settled();
}

test("once a full disk has space again, batches are as frequent as before", async () => {
  const node = await createNode(createSimFileSystem(5), 5, { maxRevisions: 20, maxBytes: 1 << 20 });
  await applyAndStore(node, 200);
  node.fileSystem.fail({ operation: "write", errno: "ENOSPC", pathPart: "store-" });
  await applyAndStore(node, 100_000);
  assert.equal(node.writer.stored!.appliedIndex, 2);
  await applyAndStore(node, 10_000);
  assert.equal(node.referencedIndex, 4);
  await applyAndStore(node, 10_000);
  assert.equal(node.writer.stored!.appliedIndex, 5);
});

test("reclaiming is tried again if the store that was to replace the old one could not be synced", async () => {
  const node = await createNode(createSimFileSystem(5), 5, { maxRevisions: 1, maxBytes: 1 << 20 });
  const [puts, deletion, lastPut] = [new CommandBatch(), new CommandBatch(), new CommandBatch()];
  for (let at = 0; at < 1_000; at++) puts.put(text(`key ${at}`), text("value"));
  deletion.deleteRange({ start: text("key"), end: undefined });
  lastPut.put(text("last"), text("value"));
  await applyAndStore(node, 200, puts);
  node.writer = createWriter(node, node.writer.stored, 64 << 20);
  await applyAndStore(node, 200, deletion);
  await applyAndStore(node, 200, lastPut);
  const reclaim = async (): Promise<void> => {
    assert.ok(node.writer.reclaim());
    while (node.writer.isReclaiming) {
      node.writer.poll();
      await nextIteration();
    }
  };
  const old = node.storage.store!.file;
  // The first sync is that of the new store's head.
  node.fileSystem.fail({ operation: "dataSync", errno: "ENOSPC", pathPart: "store-", after: 1 });
  await reclaim();
  assert.equal(node.storage.store!.file, old);
  await reclaim();
  assert.notEqual(node.storage.store!.file, old);
  assert.equal(node.failure, undefined);
  node.hashes.set(4, describeState(node.machine.kv));
  node.fileSystem.crash();
  await reopen(node, 6, "after the store was replaced");
});

/** @guarantee identical-members */
test("a state streamed from one store is restored into another, which replaces the old store once the log references it", async () => {
  const random = seededRandom(9);
  const draw: Draw = (below) => random.uint32() % below;
  const source = await createNode(createSimFileSystem(9), 9, { maxRevisions: 30, maxBytes: 1 << 20 });
  for (let step = 0; step < 80; step++) {
    await apply(source, draw);
    source.writer.poll();
    await source.writer.settled();
  }
  source.fileSystem.crash();
  await reopen(source, 10, "the source");
  const from = source.machine.kv;
  const snapshotMeta = { ...meta(from.appliedIndex, 1), clockMs: from.clockMs };
  const serializer = readSnapshot(from);
  const stream = new StateStream({
    meta: snapshotMeta,
    source: { read: () => serializer.read(700), cancel: () => serializer.cancel() },
    pause: nextIteration,
  });
  const restorer = new MachineRestorer(seededRandom(3));
  const target = await createNode(createSimFileSystem(11), 11, { maxRevisions: 30, maxBytes: 1 << 20 });
  target.writer.poll();
  await target.writer.settled();
  const old = target.storage.store!.file;
  const sink = new StoreSink({
    storage: target.storage,
    meta: snapshotMeta,
    restorer,
    settled: () => target.writer.settled(),
  });
  let offset = 0;
  for (;;) {
    const bytes = await stream.read(offset);
    if (bytes.byteLength === 0) break;
    assert.deepEqual(await stream.read(offset), bytes, "unacknowledged bytes can be read again");
    assert.equal(restorer.write(bytes), undefined);
    await sink.write();
    offset += bytes.byteLength;
    stream.onAcked(offset);
  }
  await assert.rejects(stream.read(0));
  stream.release();
  assert.equal(restorer.finish(snapshotMeta), undefined);

  await sink.prepare(nextIteration);
  // After a crash before the log references the new store, the old store remains and the new one is
  // removed.
  const crashed = target.fileSystem.clone(seededRandom(4));
  crashed.crash();
  const { storage: unchanged } = await openSim(crashed, { segmentBytes: 4096 });
  assert.equal(unchanged.store!.file, old);
  assert.equal(unchanged.lastIndex, 1);
  await sink.commit({ resetLog: true });
  target.referencedIndex = from.appliedIndex;
  target.hashes.set(from.appliedIndex, describeState(from));
  for (let wait = 0; wait < 20; wait++) await nextIteration();
  target.fileSystem.crash();
  await reopen(target, 12, "the target");
  assert.notEqual(target.storage.store!.file, old);
  assert.ok(!target.fileSystem.paths().some((path) => path.includes(old)), "the old store is removed");
  for (let step = 0; step < 40; step++) {
    await apply(target, draw);
    target.writer.poll();
    await target.writer.settled();
  }
  target.fileSystem.crash();
  await reopen(target, 13, "the target, after further writes");
});

test("the records of a snapshot that turns out to be damaged are removed, even while they are being written", async () => {
  const random = seededRandom(14);
  const source = await createNode(createSimFileSystem(14), 14, { maxRevisions: 30, maxBytes: 1 << 20 });
  for (let step = 0; step < 40; step++) await apply(source, (below) => random.uint32() % below);
  const stream = readSnapshot(source.machine.kv).read(1 << 20)!;
  stream[stream.length - 1]! ^= 1;

  const target = await createNode(createSimFileSystem(15), 15, { maxRevisions: 30, maxBytes: 1 << 20 });
  const countStoreFiles = (): number => target.fileSystem.paths().filter((path) => path.includes("store-")).length;
  const restorer = new MachineRestorer(seededRandom(3));
  const sink = new StoreSink({ storage: target.storage, meta: meta(41, 1), restorer, settled: () => Promise.resolve() });
  assert.equal(restorer.write(stream.subarray(0, -1)), undefined);
  await sink.write();
  assert.ok(countStoreFiles() > 0);
  assert.match(restorer.write(stream.subarray(-1))!, /checksum/);
  await sink.abandon();
  await assert.rejects(sink.write(), { code: "CLOSED" });
  assert.equal(countStoreFiles(), 0);
});

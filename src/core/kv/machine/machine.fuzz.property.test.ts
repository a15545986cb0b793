/**
 * Fuzzes the state machine with batches of every command type from several sessions, corrupted by
 * flipping bits, cutting out spans, and replacing lengths and numbers.
 *
 * Nothing may throw, and members must not diverge even when they work differently: using different
 * slice sizes, collecting results or not, holding pins and reading between steps, restoring from a
 * snapshot midway, or freeing memory at a different pace.
 */
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_PREFIX_BYTES, type BatchSession } from "../../batch.ts";
import { FEATURE_LEVEL } from "../../feature-levels.ts";
import { CommandBatch } from "../commands/command.ts";
import { classifyGrowth, rejectGrowth } from "../commands/no-space.ts";
import { growthCost } from "../commands/growth-cost.ts";
import { KvMachine } from "./machine.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { createTable } from "../table/packed-table.ts";
import { packTxn } from "../commands/txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "../commands/txn-command.ts";
import type { QueueCommand } from "../../../features/queues/commands/queue-command.ts";
import { ackAndClaimCommand, QueueCommandGenerator, registerCommand } from "../../../features/queues/test/queue-commands.ts";
import { ACTIVE } from "../../../features/queues/state/records/queue-records.ts";
import { decodeFoundJobs, listJobs } from "../../../features/queues/state/reads/queue-lookups.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { COMMAND_HEADER_BYTES } from "../commands/command-header.ts";
import { QUEUE_COMMAND_SET } from "../../../features/queues/commands/queue-codecs.generated.ts";
import { stateHash } from "../test/state-hash.ts";
import type { MachineEntry } from "./entry-applier.ts";

const SEEDS = 150;
const ENTRIES = 40;
const text = (value: string): Uint8Array => new TextEncoder().encode(value);

/** Returns a number less than `below`. Deterministic for a given seed. */
type Draw = (below: number) => number;

function createDraw(seed: number): Draw {
  let state = (seed + 1) * 0x9e37_79b1;
  return (below) => {
    state = (Math.imul(state ^ (state >>> 15), 0x2c1b_3c6d) + 0x9e37_79b9) | 0;
    const mixed = Math.imul(state ^ (state >>> 12), 0x297a_2d39);
    return ((mixed ^ (mixed >>> 15)) >>> 0) % below;
  };
}

const KEYS = ["a", "b", "c", "ab", "b\0", "\u00ff"];
const LEASES = ["1", "2", "8000000000000000", "10000", "20000", "30001"];
const QUEUE = text("q/");
const WORKER_LEASE = "0000000000000001";
const NUMBERS = [0, -0, 1, 2, 20, -1, 0.5, Number.NaN, Number.POSITIVE_INFINITY, 2 ** 53, 2 ** 53 - 1, 1e308, 3_000];

class CommandGenerator {
  readonly #draw: Draw;
  readonly #sessions: readonly BatchSession[];
  readonly #machine: KvMachine;
  readonly #queueCommands: QueueCommandGenerator;

  constructor(draw: Draw, sessions: readonly BatchSession[], machine: KvMachine) {
    this.#machine = machine;
    this.#queueCommands = new QueueCommandGenerator({ below: draw }, 8);
    this.#draw = draw;
    this.#sessions = sessions;
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.#draw(choices.length)]!;
  }

  key(): Uint8Array {
    return text(this.pick(KEYS));
  }

  value(): Uint8Array {
    return new Uint8Array(this.pick([0, 1, 3, 80, 5_000])).fill(this.#draw(3));
  }

  interval(): { start: Uint8Array; end: Uint8Array | undefined } {
    return { start: text(this.pick(["", ...KEYS])), end: this.#draw(2) === 0 ? undefined : this.key() };
  }

  /** A transaction rejects most kinds of command, so it usually gets one that it accepts. */
  queueCommand(isInTxn: boolean): QueueCommand {
    const { store } = this.#machine.features.queues;
    const { jobs } = decodeFoundJobs(listJobs(store, store.findQueue(QUEUE), { kind: "jobs", lists: [ACTIVE], limit: 5 }))!;
    const claims = jobs.map(({ id, record }) => ({ id, token: record.token }));
    if (!isInTxn || this.#draw(8) === 0)
      return this.#queueCommands.command({ lease: WORKER_LEASE, serial: this.#machine.appliedIndex + this.#draw(3), claims });
    if (claims.length === 0 || this.#draw(2) === 0) return this.#queueCommands.add();
    return ackAndClaimCommand(WORKER_LEASE, { acks: [this.#queueCommands.ack(this.pick(claims))] });
  }

  op(depth: number): TxnCommandOp {
    if (this.#draw(5) === 0) return { kind: "record", key: QUEUE, command: this.queueCommand(true) };
    const choice = this.#draw(depth > 2 ? 9 : 11);
    if (choice < 5) {
      const keep = this.#draw(6);
      const ignoreValue = keep === 1 || keep === 2;
      const ignoreLease = keep === 2 || keep === 3;
      const lease = !ignoreLease && this.#draw(3) === 0 ? this.pick(LEASES) : undefined;
      const value = ignoreValue ? text("") : this.value();
      const prevKv = this.#draw(2) === 0;
      return { kind: "put", key: this.key(), value, lease, ttlMs: undefined, ignoreValue, ignoreLease, prevKv };
    }
    if (choice < 6) return { kind: "delete", where: this.#draw(2) === 0 ? this.key() : this.interval(), prevKv: true };
    if (choice < 7 && this.#draw(2) === 0)
      return { kind: "increment", key: this.key(), by: this.#draw(9) - 4, lease: undefined, ttlMs: 1 + this.#draw(50) };
    if (choice < 7) return { kind: "get", key: this.key() };
    if (choice < 9) return { kind: "range", request: this.range() };
    return { kind: "txn", txn: this.txn(depth + 1) };
  }

  range(): RangeRequest {
    return {
      interval: this.interval(),
      limit: this.#draw(3),
      order: this.pick(["ascending", "descending"]),
      sortBy: this.pick(["key", "version", "value", "modRevision"]),
      keysOnly: false,
      countOnly: this.#draw(4) === 0,
      revision: this.#draw(3) === 0 ? 1 + this.#draw(60) : undefined,
    };
  }

  txn(depth = 1): TxnCommand {
    const ops = (): TxnCommandOp[] => Array.from({ length: this.#draw(4) }, () => this.op(depth));
    const compare = Array.from({ length: this.#draw(2) }, () => ({
      where: this.#draw(2) === 0 ? this.key() : this.interval(),
      target: this.pick(["version", "value", "lease", "modRevision"] as const),
      result: this.pick(["equal", "not", "less", "greater"] as const),
      number: this.#draw(5),
      value: this.value(),
      lease: this.#draw(2) === 0 ? this.pick(LEASES) : undefined,
    }));
    return {
      compare: compare.map((comparison) => (comparison.target === "value" ? comparison : { ...comparison, value: text("") })),
      success: ops(),
      failure: ops(),
    };
  }

  command(batch: CommandBatch): void {
    if (this.#draw(3) === 0) return batch.record(QUEUE_COMMAND_SET, QUEUE, this.queueCommand(false));
    switch (this.#draw(18)) {
      case 16:
      case 17:
        if (this.#draw(8) === 0) return batch.setStorageQuota(this.pick([20_000, 100_000, 1e9]));
        batch.grantLease(WORKER_LEASE, 1 + this.#draw(200));
        return batch.record(QUEUE_COMMAND_SET, QUEUE, registerCommand(WORKER_LEASE));
      case 0:
      case 1:
        return batch.put(this.key(), this.value(), { prevKv: this.#draw(2) === 0 });
      case 2:
        return batch.put(this.key(), this.value(), { ttlMs: 1 + this.#draw(30) });
      case 3:
        return batch.put(this.key(), text(""), { ignoreValue: true, lease: this.#draw(2) === 0 ? this.pick(LEASES) : undefined });
      case 4:
        return batch.put(this.key(), this.value(), { lease: this.pick(LEASES), prevKv: true });
      case 5:
        if (this.#draw(2) === 0) return batch.increment(this.key(), this.#draw(9) - 4, { ttlMs: 1 + this.#draw(50) });
        return batch.compareAndSwap(this.key(), this.#draw(2) === 0 ? undefined : this.value(), this.value());
      case 6:
        return batch.deleteKey(this.key(), { prevKv: true });
      case 7:
        return batch.deleteRange(this.interval(), { prevKv: this.#draw(2) === 0 });
      case 8:
        return batch.grantLease(this.pick(LEASES), 1 + this.#draw(40));
      case 9:
        return batch.renewLeases([this.pick(LEASES), this.pick(LEASES)]);
      case 10:
        return batch.revokeLease(this.pick(LEASES));
      case 11:
        if (this.#draw(3) === 0) return batch.compact(this.#draw(60));
        if (this.#draw(2) === 0) return batch.freeHistory(this.#draw(60));
        return batch.limitHistory({ maxRevisions: 1 + this.#draw(30), maxBytes: this.#draw(20_000) });
      case 12:
        if (this.#draw(4) > 0) return batch.openSession({ window: 1 + this.#draw(70), lifeMs: 1_000 });
        return batch.closeSession(this.pick(this.#sessions));
      default:
        try {
          batch.txn(packTxn(this.txn()));
        } catch {
          batch.deleteKey(this.key());
        }
    }
  }
}

/** Creates a possibly corrupt batch. Its commands follow the prefix. */
function randomRecord(draw: Draw, sessions: readonly BatchSession[], machine: KvMachine): { record: Uint8Array; count: number } {
  const batch = new CommandBatch(64, undefined, FEATURE_LEVEL);
  const generator = new CommandGenerator(draw, sessions, machine);
  const commands = 1 + draw(8);
  for (let remaining = commands; remaining > 0; remaining--) generator.command(batch);
  let { count } = batch;
  let record: Uint8Array = batch.finish().slice();
  if (draw(12) === 0) record = rejectGrowth(record, count, { of: "quota", used: 9, max: 8 });
  if (draw(3) > 0) return { record, count };
  for (let faults = 1 + draw(4); faults > 0 && record.length > BATCH_PREFIX_BYTES; faults--) record = corrupt(record, draw);
  if (draw(6) === 0) count = [0, 1, count + 5, 0xffff_ffff][draw(4)]!;
  return { record, count };
}

function corrupt(record: Uint8Array, draw: Draw): Uint8Array {
  const length = record.length - BATCH_PREFIX_BYTES;
  const at = BATCH_PREFIX_BYTES + draw(length);
  switch (draw(6)) {
    case 0:
      record[at] = record[at]! ^ (1 << draw(8));
      return record;
    case 1:
      record[at] = [0, 1, 2, 8, 16, 64, 128, 255][draw(8)]!;
      return record;
    case 2:
      // Corrupt the first command's header: its kind, flags or lengths.
      record[BATCH_PREFIX_BYTES + draw(Math.min(length, COMMAND_HEADER_BYTES))] = draw(QUEUE_COMMAND_SET.opcode + 3);
      return record;
    case 3:
      if (length < 16) return record;
      new DataView(record.buffer, record.byteOffset).setFloat64(
        BATCH_PREFIX_BYTES + draw(length - 8),
        NUMBERS[draw(NUMBERS.length)]!,
        true,
      );
      return record;
    case 4:
      return record.slice(0, at);
    default: {
      const to = Math.min(record.length, at + draw(60));
      const out = new Uint8Array(record.length - (to - at));
      out.set(record.subarray(0, at));
      out.set(record.subarray(to), at);
      return out;
    }
  }
}

function newMachine(seed: number): KvMachine {
  const history = { maxRevisions: 1 + ((seed * 7) % 30), maxBytes: 2_000 };
  return new KvMachine({ table: createTable({ hashSeed: { low: seed, high: 2 } }), history });
}

function restore(machine: KvMachine, sliceBytes: number, seed: number): KvMachine {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: seed, high: 3 } }) });
  const reader = readSnapshot(machine);
  for (let slice = reader.read(sliceBytes); slice !== undefined; slice = reader.read(sliceBytes)) {
    assert.equal(restorer.write(slice), undefined, "an applied state can be restored");
  }
  const restoredMachine = restorer.finish({ index: machine.appliedIndex, term: machine.appliedTerm });
  assert.ok(restoredMachine instanceof KvMachine);
  return restoredMachine;
}

/** Returns everything that members must agree on. */
function replicatedState(machine: KvMachine): unknown {
  return {
    hash: stateHash(machine),
    revision: machine.revision,
    readableFrom: machine.readableFrom,
    compactRevision: machine.compactRevision,
    usedBytes: machine.usedBytes,
    historyBytes: machine.historyBytes,
    freeing: [1, 500, 1e9].map((bytes) => machine.data.history.revisionToFree(bytes)),
    nextExpiry: machine.nextDue(),
    nextMaintenance: machine.nextMaintenanceAt(),
    leases: machine.data.leases.count,
    keys: machine.table.keys,
    clockMs: machine.clockMs,
  };
}

/** Applies an entry, interleaving other work between its steps. */
function applyInterleaved(machine: KvMachine, entry: MachineEntry, wantsResults: boolean, draw: Draw): Uint8Array {
  machine.begin(entry, wantsResults);
  for (let steps = 0; !machine.step(1 + draw(4)); steps++) {
    assert.ok(steps < 1_000_000, "applying an entry terminates");
    if (draw(4) === 0) machine.maintain(1 + draw(5));
    if (draw(8) === 0) machine.pin()?.release();
    if (draw(8) > 0) continue;
    const reader = machine.readTxn(packTxn({ compare: [], success: [{ kind: "get", key: text("a") }], failure: [] }).slice());
    assert.ok(typeof reader !== "string");
    reader.step(draw(3));
    reader.cancel();
  }
  return machine.results();
}

/** @guarantee identical-members */
test("arbitrary entries are applied safely, and members that work differently do not diverge", () => {
  for (let seed = 0; seed < SEEDS; seed++) {
    const draw = createDraw(seed);
    const busy = newMachine(seed);
    const quiet = newMachine(seed);
    let restoredMember = newMachine(seed);
    const sessions: BatchSession[] = [{ high: 0, low: 77, sequence: 1, acked: 0 }];
    let clockMs = 0;
    let pin = busy.pin();
    for (let index = 1; index <= ENTRIES; index++) {
      const { record, count } = randomRecord(draw, sessions, quiet);
      clockMs += draw(20);
      const commands = record.subarray(BATCH_PREFIX_BYTES);
      const session =
        draw(2) === 0 ? { ...sessions[draw(sessions.length)]!, sequence: 1 + draw(90), acked: draw(3) * draw(30) } : undefined;
      const entry: MachineEntry = { index, term: 1, clockMs, featureLevel: FEATURE_LEVEL, commands, count, session };
      classifyGrowth(record, count);
      assert.ok(growthCost(record, count, busy).bytes >= record.length);
      const results = new ResultReader(applyInterleaved(busy, entry, true, createDraw(seed * 1_000 + index)));
      for (let resultCount = 0; results.next(); resultCount++) {
        assert.ok(resultCount <= count);
        results.prevKvs();
        const opened = results.session;
        if (opened !== undefined) sessions.push({ ...opened, sequence: 1 + draw(5), acked: 0 });
      }
      quiet.begin(entry, false);
      while (!quiet.step(1_000));
      restoredMember.begin(entry, draw(2) === 0);
      while (!restoredMember.step(7)) restoredMember.maintain(3);
      restoredMember.results();
      const expected = replicatedState(quiet);
      assert.deepEqual(replicatedState(busy), expected, `seed ${seed}, entry ${index}: slices`);
      assert.deepEqual(replicatedState(restoredMember), expected, `seed ${seed}, entry ${index}: restored`);
      if (draw(5) === 0) {
        restoredMember = restore(draw(2) === 0 ? busy : restoredMember, 1 + draw(300), seed + index);
        assert.deepEqual(replicatedState(restoredMember), expected, `seed ${seed}, entry ${index}: just restored`);
      }
      if (draw(3) === 0) {
        pin?.release();
        pin = busy.pin(busy.readableFrom);
      }
      if (draw(3) === 0) quiet.maintain(1_000);
      const [quietHash, busyHash] = [quiet.hash(), busy.hash()];
      assert.ok(!("rejected" in quietHash) && !("rejected" in busyHash));
      while (!quietHash.step(5));
      while (!busyHash.step(100));
      assert.equal(quietHash.hash, busyHash.hash);
    }
  }
});

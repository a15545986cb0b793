/**
 * Corrupts the commands, results and records of random actions on queues. Nothing may throw, a rejection may change
 * nothing, the upkeep must end, the budgets must hold, and members must agree.
 */
import assert from "node:assert/strict";
import fc from "fast-check";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { mapKeyToBytes } from "../../bytes.ts";
import { QUOTA_SHARES } from "../../limits.ts";
import { COMMAND_HEADER_BYTES } from "../commands/command.ts";
import { growthCost } from "../commands/growth-cost.ts";
import { classifyGrowth } from "../commands/no-space.ts";
import type { KvMachine } from "../machine/machine.ts";
import { readExchangeResult } from "../queues/exchange-result.ts";
import { decodeFoundJobs, listJobs } from "../queues/queue-lookups.ts";
import { decodeErrors } from "../queues/queue-records.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotFault, SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { readSnapshot, stateHash } from "../snapshots/snapshot-serializer.ts";
import type { UnpackedKv } from "../table/packed-kv.ts";
import { createTable } from "../table/packed-table.ts";
import { TYPE_COMPLETED_JOB, TYPE_FAILED_JOB, TYPE_UNFINISHED_JOB } from "../unversioned/record-format.ts";
import { recordsOf } from "../unversioned/unversioned-store.ts";
import { newMachine, nextEntry, packBatch, type PackedBatch } from "./apply-helpers.ts";
import { appendStep, PREFIXES, queueActions, StepPlanner, type QueueAction, type Step } from "./queue-actions.ts";
import { applyEntry, derivedState, restoreSnapshot } from "./queue-harness.ts";

/** Small enough for the actions to reach every budget. */
const QUOTA_BYTES = 12_000;
const NUMBERS = [0, -0, 1, -1, 16, 0.5, Number.NaN, Infinity, -Infinity, 2 ** 32, 2 ** 53 - 1, 2 ** 53, 1e308];

/** Returns a number that is less than `below`. */
type Draw = (below: number) => number;

export interface FuzzCase {
  readonly actions: readonly QueueAction[];
  readonly seed: number;
}

export const fuzzCases: fc.Arbitrary<FuzzCase> = fc.record({ actions: queueActions, seed: fc.noBias(fc.nat()) });

function createDraw(seed: number): Draw {
  let state = seed;
  return (below) => {
    state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
    return Math.floor((state / 2 ** 32) * below);
  };
}

/** Returns a copy with one change at or after the offset `from`. Most changes are near an end, where the fields are. */
function corrupt(bytes: Uint8Array, draw: Draw, from = 0): Uint8Array {
  const copy = bytes.slice();
  const view = new DataView(copy.buffer);
  const distance = draw(Math.min(copy.length - from, 120));
  const at = draw(2) === 0 ? from + distance : copy.length - 1 - distance;
  const choice = draw(4);
  if (choice === 0 && at + 8 <= copy.length) view.setFloat64(at, NUMBERS[draw(NUMBERS.length)]!, true);
  else if (choice === 1 && at + 4 <= copy.length) view.setUint32(at, [0, 1, 257, 2 ** 32 - 1][draw(4)]!, true);
  else copy[at] = choice === 2 ? draw(8) : copy[at]! ^ (1 << draw(8));
  return copy;
}

function recordsIn({ unversioned }: KvMachine): UnpackedKv[] {
  const { table } = unversioned;
  return [...recordsOf(unversioned.view())]
    .filter((ref) => ref !== 0)
    .map((ref) => {
      const revisions = { createRevision: table!.createRevision(ref), modRevision: table!.revision(ref) };
      const fields = { key: table!.key(ref).slice(), value: table!.value(ref).slice(), version: table!.version(ref) };
      return { ...revisions, ...fields, lease: undefined, next: 0 };
    });
}

/**
 * Restores a machine whose records were changed by `edit`, as a snapshot with a valid checksum or a record store would
 * deliver them. Returns undefined if they are rejected. The machine must have no history.
 */
export function restoreEdited(machine: KvMachine, edit: (records: UnpackedKv[]) => UnpackedKv[]): KvMachine | undefined {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }), isStored: true });
  const preamble = readSnapshot(machine).onlyPreamble();
  for (let slice; (slice = preamble.read(4_096)) !== undefined;) restorer.write(slice);
  preamble.cancel();
  if (edit(recordsIn(machine)).some((kv) => restorer.addUnversioned(kv) !== undefined)) return undefined;
  const restored = restorer.finish({ index: machine.appliedIndex, term: 1 });
  return restored instanceof SnapshotFault ? undefined : restored;
}

/** Besides changing bytes, it loses records, and mixes them up, which keeps each of them plausible. */
function corruptRecords(records: UnpackedKv[], draw: Draw): UnpackedKv[] {
  if (records.length === 0) return records;
  const [at, other] = [draw(records.length), records[draw(records.length)]!];
  const kv = records[at]!;
  const choice = draw(6);
  if (choice === 0) return records.toSpliced(at, 1);
  if (choice === 1) return records.with(at, { ...kv, key: corrupt(kv.key, draw) });
  if (choice === 2) return records.with(at, { ...kv, value: corrupt(kv.value, draw) });
  const value = kv.value.slice();
  const offset = Math.min(8 + 8 * draw(4), value.length - 8);
  const number = new DataView(other.value.buffer).getFloat64(Math.min(8 + 8 * draw(4), other.value.length - 8), true);
  new DataView(value.buffer).setFloat64(offset, number + [0, 0, 0, 1, 16][draw(5)]!, true);
  return records.with(at, { ...kv, value });
}

export class QueueFuzzer {
  readonly #draw: Draw;
  readonly #actions: readonly QueueAction[];
  readonly #mutate: (machine: KvMachine) => void;
  readonly #planner = new StepPlanner();
  #leader = newMachine();
  #follower = newMachine();
  #clockMs = 0;
  #hasCorruptRecords = false;

  constructor({ actions, seed }: FuzzCase, mutate: (machine: KvMachine) => void = () => {}) {
    this.#draw = createDraw(seed);
    this.#actions = actions;
    this.#mutate = mutate;
    for (const machine of [this.#leader, this.#follower]) mutate(machine);
  }

  /** Corrupts either the commands or the stored records. */
  run(target: "commands" | "records"): void {
    const draw = this.#draw;
    if (target === "commands") this.#log(packBatch((batch) => batch.setStorageQuota(QUOTA_BYTES)));
    for (const action of this.#actions) {
      if (action.do === "wait") this.#clockMs += action.ms;
      else if (action.do === "entry") {
        // restoreEdited() does not restore keys, which only transactions write.
        const plans = action.steps.filter((plan) => target === "commands" || plan.do !== "txn");
        for (const plan of plans) this.#apply(this.#planner.plan(plan), target === "commands" && draw(3) === 0);
      } else if (target === "records") this.#restoreCorrupted();
      else this.#follower = this.#prepare(restoreSnapshot(readSnapshot(this.#leader), this.#leader.appliedIndex));
      this.#settle();
    }
    assert.deepEqual(derivedState(this.#follower), derivedState(this.#leader));
    assert.equal(stateHash(this.#follower), stateHash(this.#leader));
  }

  #prepare(machine: KvMachine): KvMachine {
    this.#mutate(machine);
    return machine;
  }

  #restoreCorrupted(): void {
    assert.ok(
      restoreEdited(this.#leader, (records) => records),
      "what a member has written, it can read",
    );
    for (let tries = 0; tries < 8; tries++) {
      const restored = restoreEdited(this.#leader, (records) => corruptRecords(records, this.#draw));
      if (restored === undefined) continue;
      this.#leader = this.#prepare(restored);
      this.#follower = this.#prepare(restoreSnapshot(readSnapshot(restored), restored.appliedIndex));
      this.#hasCorruptRecords = true;
      return;
    }
  }

  #log(batch: PackedBatch): ResultReader {
    const entry = nextEntry(this.#leader, batch, this.#clockMs);
    const results = applyEntry(this.#leader, entry, 1_000);
    assert.deepEqual(applyEntry(this.#follower, entry, 1), results);
    this.#follower.maintain(1_000);
    return new ResultReader(results);
  }

  #apply(step: Step, isCorrupt: boolean): void {
    const leader = this.#leader;
    const valid = packBatch((batch) => appendStep(batch, step));
    const record = isCorrupt ? corrupt(valid.record, this.#draw, BATCH_PREFIX_BYTES + COMMAND_HEADER_BYTES) : valid.record;
    classifyGrowth(record, 1);
    assert.ok(Number.isFinite(growthCost(record, 1, leader).bytes));
    this.#settle();
    const before = [leader.revision, leader.unversioned.sequence];
    const results = this.#log({ record, count: 1 });
    assert.ok(results.next());
    if (results.rejection !== undefined)
      return assert.deepEqual([leader.revision, leader.unversioned.sequence], before, "a rejection changes nothing");
    if (step.do !== "queue" || step.op[1].kind !== "exchange" || isCorrupt) return;
    const [[prefix], { lease }] = [step.op, step.op[1]];
    for (const { id, token } of readExchangeResult(results.body())!.claims)
      this.#planner.claims.push({ prefix, lease, id, token });
    this.#readCorrupted(results.body(), readExchangeResult);
  }

  #settle(): void {
    const leader = this.#leader;
    for (let entries = 0; Math.min(leader.nextUpkeepAt(), leader.nextDue() ?? Infinity) <= this.#clockMs; entries++) {
      assert.ok(entries < 2, "the upkeep ends");
      this.#log({ record: new Uint8Array(BATCH_PREFIX_BYTES), count: 0 });
    }
    const { store } = leader.queues;
    const queue = store.findQueue(mapKeyToBytes(PREFIXES[0]!));
    const page = listJobs(store, queue, { kind: "jobs", lists: [this.#draw(6)], limit: 5 });
    this.#readCorrupted(page, (bytes) => decodeFoundJobs(bytes)?.jobs.map(({ record }) => decodeErrors(record.errors)));
    if (!this.#hasCorruptRecords) this.#checkBudgets();
  }

  #readCorrupted(bytes: Uint8Array, decode: (bytes: Uint8Array) => unknown): void {
    assert.notEqual(decode(bytes), undefined);
    decode(corrupt(bytes, this.#draw));
    assert.equal(decode(bytes.subarray(0, -1)), undefined, "truncation is detected");
  }

  #checkBudgets(): void {
    const { unversioned: records } = this.#leader;
    const shareOf = (type: number): number => records.bytesOfType(type) / records.quotaBytes;
    assert.ok(shareOf(TYPE_COMPLETED_JOB) <= QUOTA_SHARES.completedJobs, "completed jobs stay within their share");
    assert.ok(shareOf(TYPE_FAILED_JOB) <= QUOTA_SHARES.failedJobs, "failed jobs stay within their share");
    // Retrying a failed job is always admitted, and the jobs of one transaction are not checked against each other.
    assert.ok(shareOf(TYPE_UNFINISHED_JOB) <= QUOTA_SHARES.total, "unfinished jobs leave space for keys");
  }
}

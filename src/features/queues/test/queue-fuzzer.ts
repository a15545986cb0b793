/**
 * Corrupts the commands, results or records of random work on queues. Nothing may throw, a rejection may change nothing,
 * the maintenance must end, the budgets must hold, and members must agree.
 */
import assert from "node:assert/strict";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { BATCH_PREFIX_BYTES } from "../../../core/batch.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { growthCost } from "../../../core/kv/commands/growth-cost.ts";
import { classifyGrowth } from "../../../core/kv/commands/no-space.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { ResultReader } from "../../../core/kv/results/result.ts";
import { SnapshotFault, SnapshotRestorer } from "../../../core/kv/snapshots/snapshot-restorer.ts";
import { readSnapshot } from "../../../core/kv/snapshots/snapshot-serializer.ts";
import type { UnpackedKv } from "../../../core/kv/table/packed-kv.ts";
import { createTable } from "../../../core/kv/table/packed-table.ts";
import { newMachine, nextEntry, packBatch, type Build, type PackedBatch } from "../../../core/kv/test/apply-helpers.ts";
import { recordsOf } from "../../../core/kv/unversioned/unversioned-store.ts";
import { readAckAndClaimResult, type EncodedClaim } from "../commands/ack-and-claim-result.ts";
import { listNamedRecords } from "../state/reads/queue-listings.ts";
import { countJobs, decodeFoundJobs, listJobs, readWorkerState } from "../state/reads/queue-lookups.ts";
import {
  TYPE_COMPLETED_JOB,
  TYPE_FAILED_JOB,
  TYPE_UNFINISHED_JOB,
  CANCELED,
  decodeErrors,
} from "../state/records/queue-records.ts";
import { describeMachine, QueueCommandGenerator, registerCommand, restoreCopy, scheduleVersions } from "./queue-commands.ts";
import { checkWaitingParents, MixedCommandGenerator } from "./mixed-commands.ts";
import { COMMAND_HEADER_BYTES } from "../../../core/kv/commands/command-header.ts";
import { RECORDS_QUOTA_SHARE } from "../../../core/kv/unversioned/space-budget.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import { COMPLETED_JOBS, FAILED_JOBS } from "../state/policies/queue-budget.ts";

export const FUZZ_TARGETS = ["commands", "records"] as const;
export const EDGE_NUMBERS: readonly number[] = [
  0,
  -0,
  1,
  3,
  -1,
  16,
  0.5,
  Number.NaN,
  Infinity,
  -Infinity,
  2 ** 32,
  2 ** 53 - 1,
  2 ** 53,
  1e308,
];

/** Small enough for the commands to reach every budget. */
const QUOTA_BYTES = 24_000;
const QUEUES = ["q/", "q/r/"].map((text, at) => ({ prefix: mapKeyToBytes(text), lease: `000000000000000${at + 1}` }));
const PREFIXES = QUEUES.map(({ prefix }) => prefix);

export interface QueueFuzzOptions {
  readonly seed: number;
  readonly steps: number;
  /** "nothing" keeps all input valid, so that more must hold. */
  readonly target: (typeof FUZZ_TARGETS)[number] | "nothing";
  /** Whether it mixes in flows, locks and custom keys. */
  readonly isMixed?: boolean;
}

/** Returns the machine in its final state. It has the name that buildSimulator() looks for. */
export function simulate(options: QueueFuzzOptions): KvMachine {
  return new QueueFuzzer(options).run();
}

/** Returns a copy with one change at or after the offset `from`. Most changes are near an end, where the fields are. */
export function corrupt(bytes: Uint8Array, random: SimRandom, from = 0): Uint8Array {
  const copy = bytes.slice();
  const view = new DataView(copy.buffer);
  const distance = random.below(Math.min(copy.length - from, random.pick([8, 120])));
  const at = random.chance(0.5) ? from + distance : copy.length - 1 - distance;
  const choice = random.below(4);
  if (choice === 0 && at + 8 <= copy.length) view.setFloat64(at, random.pick(EDGE_NUMBERS), true);
  else if (choice === 1 && at + 4 <= copy.length) view.setUint32(at, random.pick([0, 1, 257, 2 ** 32 - 1]), true);
  else copy[at] = choice === 2 ? random.below(16) : copy[at]! ^ (1 << random.below(8));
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
  for (const kv of edit(recordsIn(machine))) {
    const view = new DataView(kv.value.buffer, kv.value.byteOffset, kv.value.length);
    if (restorer.addUnversioned({ ...kv, next: kv.value.length }, view) !== undefined) return undefined;
  }
  const restored = restorer.finish({ index: machine.appliedIndex, term: 1 });
  return restored instanceof SnapshotFault ? undefined : restored;
}

/** Besides changing bytes, it loses records, and mixes them up, which keeps each of them plausible. */
function corruptRecords(records: UnpackedKv[], random: SimRandom): UnpackedKv[] {
  if (records.length === 0) return records;
  const [at, other] = [random.below(records.length), random.pick(records)];
  const kv = records[at]!;
  const choice = random.below(9);
  // The header's flags.
  if (choice === 8) return records.with(at, { ...kv, value: kv.value.with(1, random.below(128)) });
  if (choice === 0) return records.toSpliced(at, 1);
  if (choice === 1) return records.with(at, { ...kv, key: corrupt(kv.key, random) });
  if (choice < 4) return records.with(at, { ...kv, value: corrupt(kv.value, random) });
  const value = kv.value.slice();
  const offsetIn = ({ length }: Uint8Array): number => Math.min(8 + 8 * random.below(4), length - 8);
  const view = new DataView(value.buffer);
  const number =
    choice === 4 ? random.pick(EDGE_NUMBERS) : new DataView(other.value.buffer).getFloat64(offsetIn(other.value), true);
  view.setFloat64(offsetIn(value), number + random.pick([0, 0, 0, 1, -1, 16]), true);
  return records.with(at, { ...kv, value });
}

class QueueFuzzer {
  readonly #options: QueueFuzzOptions;
  readonly #random: SimRandom;
  readonly #generator: QueueCommandGenerator;
  readonly #mixed: MixedCommandGenerator;
  readonly #claims: EncodedClaim[] = [];
  #leader = newMachine();
  #follower = newMachine();
  #clockMs = 1;

  constructor(options: QueueFuzzOptions) {
    this.#options = options;
    this.#random = new SimRandom(options.seed);
    this.#generator = new QueueCommandGenerator(this.#random, 12);
    this.#mixed = new MixedCommandGenerator(this.#random, PREFIXES, 12);
  }

  run(): KvMachine {
    const [random, { steps, target, isMixed }] = [this.#random, this.#options];
    if (target === "commands") this.#log(packBatch((batch) => batch.setStorageQuota(QUOTA_BYTES)));
    for (let step = 0; step < steps; step++) {
      const choice = random.below(20);
      if (choice < 2) this.#clockMs += random.pick([10, 100, 2_000]);
      else if (choice < 4) this.#startWorker();
      else if (choice === 5 && isMixed) this.#addFlow();
      else if (choice > 4) this.#runCommand();
      else if (target === "records") this.#restoreCorrupted();
      else this.#follower = restoreCopy(this.#leader);
      this.#finishMaintenance();
      this.#read();
      if (target === "commands") this.#checkBudgets();
      if (target === "nothing") for (const prefix of PREFIXES) checkWaitingParents(this.#leader, prefix);
    }
    if (target === "nothing") this.#checkNothingLeaks();
    assert.deepEqual(describeMachine(this.#follower), describeMachine(this.#leader));
    return this.#leader;
  }

  #restoreCorrupted(): void {
    assert.ok(
      restoreEdited(this.#leader, (records) => records),
      "what a member has written, it can read",
    );
    for (let tries = 0; tries < 8; tries++) {
      const restored = restoreEdited(this.#leader, (records) => corruptRecords(records, this.#random));
      if (restored === undefined) continue;
      [this.#leader, this.#follower] = [restored, restoreCopy(restored)];
      return;
    }
  }

  #log(batch: PackedBatch): ResultReader {
    const entry = nextEntry(this.#leader, batch, this.#clockMs);
    for (this.#leader.begin(entry, true); !this.#leader.step(1_000););
    for (this.#follower.begin(entry, true); !this.#follower.step(1););
    const results = this.#leader.results();
    assert.deepEqual(this.#follower.results(), results);
    this.#follower.maintain(1_000);
    return new ResultReader(results);
  }

  #startWorker(): void {
    const { prefix, lease } = this.#random.pick(QUEUES);
    const command = registerCommand(lease, { serial: this.#leader.appliedIndex, lastToken: this.#claims.at(-1)?.token ?? 0 });
    this.#log(packBatch((batch) => batch.grantLease(lease, 3_000)));
    this.#log(packBatch((batch) => batch.record(QUEUE_COMMAND_SET, prefix, command)));
  }

  #runCommand(): void {
    const [leader, random] = [this.#leader, this.#random];
    const { prefix, lease } = QUEUES[Number(random.chance(0.2))]!;
    const hints = { lease, serial: leader.appliedIndex, claims: this.#claims.slice(-4), wallMs: this.#clockMs };
    const command =
      this.#options.isMixed && random.chance(0.7)
        ? this.#mixed.command(leader, prefix, lease)
        : this.#generator.command({ ...hints, schedules: scheduleVersions(leader, mapKey(prefix)) });
    const mayCorrupt = this.#options.target === "commands";
    const [isCorrupt, isInTxn] = [
      mayCorrupt && random.chance(0.3),
      QUEUE_COMMAND_SET.declarationOf(command.kind).inTxn?.accepts(command) === true && random.chance(0.2),
    ];
    const build: Build = isInTxn
      ? (batch) => batch.txn(packTxn({ compare: [], success: [{ kind: "record", key: prefix, command }], failure: [] }))
      : (batch) => batch.record(QUEUE_COMMAND_SET, prefix, command);
    const valid = packBatch(build).record;
    const record = isCorrupt ? corrupt(valid, random, BATCH_PREFIX_BYTES + COMMAND_HEADER_BYTES) : valid;
    classifyGrowth(record, 1);
    assert.ok(Number.isFinite(growthCost(record, 1, leader).bytes));
    const before = [leader.revision, leader.unversioned.sequence];
    const results = this.#log({ record, count: 1 });
    assert.ok(results.next());
    if (results.rejection !== undefined)
      return assert.deepEqual([leader.revision, leader.unversioned.sequence], before, "a rejection changes nothing");
    if (command.kind !== "ackAndClaim" || isCorrupt || isInTxn) return;
    this.#claims.push(...readAckAndClaimResult(results.body().slice())!.claims);
    this.#readCorrupted(results.body(), readAckAndClaimResult);
  }

  #addFlow(): void {
    const success = this.#mixed.flow(this.#clockMs);
    this.#log(packBatch((batch) => batch.txn(packTxn({ compare: [], success, failure: [] }))));
  }

  #checkNothingLeaks(): void {
    for (const prefix of PREFIXES) {
      const deletion = packBatch((batch) => batch.record(QUEUE_COMMAND_SET, prefix, { kind: "delete", isForced: true }));
      for (let entries = 0; entries < 20; entries++) this.#log(deletion);
    }
    // Workers last as long as their leases.
    this.#clockMs += 86_400_000;
    this.#finishMaintenance();
    assert.deepEqual(
      recordsIn(this.#leader).map(({ key }) => mapKey(key)),
      [],
    );
  }

  #finishMaintenance(): void {
    const leader = this.#leader;
    for (let entries = 0; Math.min(leader.nextMaintenanceAt(), leader.nextDue() ?? Infinity) <= this.#clockMs; entries++) {
      assert.ok(entries < 2, "the maintenance ends");
      this.#log(packBatch(() => {}));
    }
  }

  #read(): void {
    const { queues } = this.#leader.features;
    const { prefix, lease } = QUEUES[0]!;
    const queue = queues.store.findQueue(prefix);
    const lists = [this.#random.below(CANCELED + 1)];
    const page = listJobs(queues.store, queue, { kind: "jobs", lists, limit: 5, isReversed: this.#random.chance(0.5) });
    this.#readCorrupted(page, (bytes) => decodeFoundJobs(bytes)?.jobs.map(({ record }) => decodeErrors(record.errors)));
    countJobs(queues.store, queue);
    readWorkerState(queues.store, prefix, lease);
    listNamedRecords(queues, queue, { kind: this.#random.pick(["groups", "schedules", "workers"]), from: "", limit: 5 });
  }

  #readCorrupted(bytes: Uint8Array, decode: (bytes: Uint8Array) => unknown): void {
    assert.notEqual(decode(bytes), undefined);
    decode(corrupt(bytes, this.#random));
    assert.equal(decode(bytes.subarray(0, -1)), undefined, "truncation is detected");
  }

  #checkBudgets(): void {
    const { unversioned: records } = this.#leader;
    const shareOf = (type: number): number => records.bytesOfType(type) / records.quotaBytes;
    const { budget } = this.#leader.data;
    assert.ok(records.bytesOfType(TYPE_COMPLETED_JOB) <= budget.maxBytes(COMPLETED_JOBS), "excess completed jobs are evicted");
    assert.ok(records.bytesOfType(TYPE_FAILED_JOB) <= budget.maxBytes(FAILED_JOBS), "excess failed jobs are evicted");
    // Retrying a failed job is always admitted, and the jobs of one transaction are not checked against each other.
    assert.ok(shareOf(TYPE_UNFINISHED_JOB) <= RECORDS_QUOTA_SHARE, "unfinished jobs leave space for keys");
  }
}

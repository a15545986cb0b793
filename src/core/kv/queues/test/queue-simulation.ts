/**
 * Applies random commands to two state machines and to the reference model, and throws at the first disagreement. The
 * second machine works in other slices, and is replaced by a restored copy at random.
 *
 * The model leaves some things open, and adopts the machine's choice after checking its bounds: fencing tokens, the
 * rounding of the rate limit, when an expired job is removed, and with `isTight`, whatever depends on space.
 */
import assert from "node:assert/strict";
import { SimRandom } from "../../../../testing/simulated/sim-random.ts";
import type { BatchSession } from "../../../batch.ts";
import { mapKey, mapKeyToBytes } from "../../../bytes.ts";
import { JOB_ERRORS_MAX, QUEUE_CLAIM_BYTES_MIN, QUOTA_SHARES, RETENTION_SLACK_MS } from "../../../limits.ts";
import { createCaller } from "../../auth/caller.ts";
import { packTxn } from "../../commands/txn-codec.ts";
import type { TxnCommandOp } from "../../commands/txn-command.ts";
import type { KvMachine, MachineEntry } from "../../machine/machine.ts";
import { ResultReader } from "../../results/result.ts";
import { readBootstrapSnapshot, readSnapshot } from "../../snapshots/snapshot-serializer.ts";
import { newMachine, nextEntry, type Build } from "../../test/apply-helpers.ts";
import { recordsOf } from "../../unversioned/unversioned-store.ts";
import { CLAIM_FIXED_BYTES, readExchangeResult } from "../exchange-result.ts";
import { packQueueCommand, type Exchange, type QueueCommand } from "../queue-command.ts";
import { countJobs, decodeFoundJobs, listJobs, type FoundJob, type JobPosition } from "../queue-lookups.ts";
import { decodeErrors, READY, SUSPECT } from "../queue-records.ts";
import { DEFAULT_SETTINGS } from "../queue-settings.ts";
import {
  describeMachine,
  exchangeCommand,
  QueueCommandGenerator,
  registerCommand,
  restoreCopy,
  restoreSnapshot,
  type CommandHints,
} from "./queue-commands.ts";
import { MODEL_STATES, QueueModel, type ModelJob, type ModelState } from "./queue-model.ts";

export interface QueueSimulationOptions {
  readonly seed: number;
  readonly steps: number;
  /** Sets a small quota, and limits on a prefix and a user. */
  readonly isTight: boolean;
}

/** One is a prefix of another, and one lies outside the limits. */
const PREFIXES = ["a/", "a/b/", "z/"];
const LEASES = ["1", "2", "3", "8000000000000001", "ffffffffffffffff"].map((id) => id.padStart(16, "0"));
const SPACE_REJECTIONS: ReadonlySet<unknown> = new Set(["queueShare", "storeCrowded", "keysLimit", "bytesLimit"]);
const LIMITED = [{ prefix: "a/" }, { user: "ann" }];
const ANN = createCaller({ user: "ann" });
const TIGHT_QUOTA_BYTES = 64_000;
/** Stalls and the guaranteed workers are admitted without a check, and a transaction's jobs are checked one by one. */
const UNCHECKED_BYTES_MAX = 4_000;

/** Returns how often each kind of outcome has occurred. */
export function simulate(options: QueueSimulationOptions): ReadonlyMap<string, number> {
  return new QueueSimulation(options).run();
}

class QueueSimulation {
  readonly #options: QueueSimulationOptions;
  readonly #random: SimRandom;
  readonly #generator: QueueCommandGenerator;
  #machine = newMachine();
  #replica = newMachine();
  readonly #models = new Map(PREFIXES.map((prefix) => [prefix, new QueueModel()]));
  readonly #leases = new Map<string, { readonly ttlMs: number; dueMs: number }>();
  /** The queues whose waiting workers the last entry would have woken. */
  readonly #notified = new Set<string>();
  /** The queues that have changed since they were last compared. */
  readonly #touched = new Set<string>();
  readonly #outcomes = new Map<string, number>();
  /** A snapshot that is read later, and the entries since it was started. */
  #snapshot: { readonly restore: () => KvMachine; readonly log: MachineEntry[] } | undefined;
  #session: BatchSession | undefined;
  #clockMs = 0;
  #wallOffsetMs = 1e12;
  #serial = 0;
  #lastToken = 0;
  #committedTxns = 0;

  constructor(options: QueueSimulationOptions) {
    this.#options = options;
    this.#random = new SimRandom(options.seed);
    this.#generator = new QueueCommandGenerator(this.#random, this.#random.pick([6, 40]));
  }

  #openSession(): void {
    this.#machine.queues.store.listener = {
      onQueueChanged: (prefix) => [this.#notified, this.#touched].forEach((prefixes) => prefixes.add(prefix)),
      onJobEnded: () => {},
      onJobChanged: () => {},
      onRunCanceled: () => {},
      onActivity: () => {},
      awaitsJobs: () => true,
    };
    const { session } = this.#apply((batch) => batch.openSession({ window: 64, lifeMs: 3_600_000 }));
    this.#session = { ...session!, sequence: 0, acked: 0 };
  }

  run(): ReadonlyMap<string, number> {
    this.#passTime(0, 0);
    this.#openSession();
    if (this.#options.isTight) this.#apply((batch) => batch.setStorageQuota(TIGHT_QUOTA_BYTES));
    for (let step = 0; step < this.#options.steps; step++) {
      if (this.#options.isTight && step === 100) this.#setLimits();
      const clockMs = this.#clockMs;
      this.#step();
      this.#finishUpkeep();
      for (const [prefix, model] of this.#models)
        if (this.#touched.delete(prefix) || this.#clockMs > clockMs) this.#compare(prefix, model);
      if (this.#random.chance(0.05)) this.#compareMachines();
    }
    this.#compareMachines();
    this.#deleteAll();
    return this.#outcomes;
  }

  #step(): void {
    const random = this.#random;
    const [choice, prefix, lease] = [random.below(100), random.pick(PREFIXES), random.pick(LEASES)];
    if (choice < 15) return this.#passTime(random.pick([1, 20, 100, 400, 1_500]), 0);
    if (choice < 16) return this.#passTime(1, random.pick([-10_000, -50, 50, 10_000]));
    if (choice < 18) return this.#revoke(lease);
    if (choice < 28) return this.#startWorker(prefix, lease);
    if (choice < 36) return this.#runTxn();
    if (choice > 36) return this.#runCommand(prefix, this.#generator.command(this.#hints(prefix)));
    if (random.chance(0.3)) return this.#recover();
    const value = new Uint8Array(random.pick([0, 0, 30_000, 50_000]));
    this.#apply((batch) => batch.put(mapKeyToBytes("filler"), value));
  }

  /** Starts a new cluster from a backup, which keeps the leases but not their workers. */
  #recover(): void {
    const restore = (from: KvMachine): KvMachine => restoreSnapshot(readBootstrapSnapshot(from, 1_000), from.appliedIndex);
    [this.#machine, this.#replica, this.#snapshot] = [restore(this.#machine), restore(this.#replica), undefined];
    for (const [id, lease] of this.#leases) {
      lease.dueMs = this.#clockMs + lease.ttlMs;
      for (const model of this.#models.values()) model.endWorker(id, true);
    }
    this.#openSession();
    this.#passTime(0, 0);
  }

  #hints(prefix: string): CommandHints {
    const random = this.#random;
    const model = this.#models.get(prefix)!;
    const lease = random.pick(model.workers.size > 0 && random.chance(0.95) ? [...model.workers.keys()] : LEASES);
    const claims = model.list("active").filter((job) => job.lease === lease || random.chance(0.1));
    return {
      lease,
      serial: random.chance(0.15) ? Math.max(0, this.#serial - random.below(8)) : ++this.#serial,
      claims: claims.map(({ id, token }) => ({ id: mapKeyToBytes(id), token })),
    };
  }

  #setLimits(): void {
    this.#apply((batch) => {
      batch.changeAuth({ kind: "addRole", role: "r", grants: [["readwrite", "a/", "a0"]] });
      batch.changeAuth({ kind: "addUser", user: "ann", hash: undefined, roles: ["r"] });
      batch.changeAuth({ kind: "setLimits", of: LIMITED[0]!, values: { maxBytes: 20_000 } });
      batch.changeAuth({ kind: "setLimits", of: LIMITED[1]!, values: { maxKeys: 25 } });
    });
  }

  #passTime(ms: number, stepMs: number): void {
    this.#clockMs += ms;
    this.#wallOffsetMs += stepMs;
    const wallMs = this.#clockMs + this.#wallOffsetMs;
    for (const [lease, { dueMs }] of this.#leases) if (dueMs <= this.#clockMs) this.#endLease(lease);
    for (const model of this.#models.values()) model.advance(this.#clockMs, wallMs);
    const { sequence } = this.#machine.unversioned;
    const isDue = Math.min(this.#machine.nextUpkeepAt(), this.#machine.nextDue() ?? Infinity) <= this.#clockMs;
    const isMark = ms === 0 || stepMs !== 0;
    this.#apply(() => {}, isMark ? { wallMs } : {});
    assert.ok(isDue || isMark || this.#machine.unversioned.sequence === sequence, "the leader is told of all upkeep");
  }

  #endLease(lease: string): void {
    this.#leases.delete(lease);
    for (const model of this.#models.values()) model.endWorker(lease);
  }

  #revoke(lease: string): void {
    this.#endLease(lease);
    this.#apply((batch) => batch.revokeLease(lease));
  }

  #startWorker(prefix: string, lease: string): void {
    if (!this.#leases.has(lease)) {
      const ttlMs = this.#random.pick([500, 3_000, 20_000]);
      this.#leases.set(lease, { ttlMs, dueMs: this.#clockMs + ttlMs });
      this.#apply((batch) => batch.grantLease(lease, ttlMs));
    }
    this.#runCommand(prefix, registerCommand(lease, { serial: ++this.#serial, lastToken: this.#lastToken }));
  }

  #runCommand(prefix: string, command: QueueCommand): void {
    const model = this.#models.get(prefix)!;
    const { revision } = this.#machine;
    const result = this.#send((batch) => batch.queue(mapKeyToBytes(prefix), packQueueCommand(command)));
    assert.equal(this.#machine.revision, revision, "a queue creates no revision");
    const expected = command.kind === "register" ? this.#checkLease(model, command.lease) : model.check(command, false);
    if (this.#isRejected(result, expected, command.kind !== "exchange")) return;
    if (command.kind === "exchange") this.#checkExchange(model, command, result.body());
    else assert.equal(result.succeeded, model.run(command), `the result of ${command.kind}`);
  }

  #checkLease(model: QueueModel, lease: string): string | undefined {
    if (!this.#leases.has(lease)) return "leaseNotFound";
    return [...this.#models.values()].some((other) => other !== model && other.workers.has(lease)) ? "leaseExists" : undefined;
  }

  #isRejected({ rejection }: ResultReader, expected: string | undefined, needsSpace: boolean): boolean {
    if (!(this.#options.isTight && needsSpace && SPACE_REJECTIONS.has(rejection?.code))) assert.equal(rejection?.code, expected);
    this.#count(rejection?.code ?? "accepted");
    return rejection !== undefined;
  }

  #checkExchange(model: QueueModel, exchange: Exchange, body: Uint8Array): void {
    const { lease, serial, settlements, maxJobs, maxBytes, wantsSuspect } = exchange;
    const { settled, claims, hasMore, hasSuspects } = readExchangeResult(body)!;
    assert.deepEqual(
      settled,
      settlements.map((settlement) => model.settle(lease, settlement)),
    );
    for (const outcome of settled) this.#count(outcome);
    const state = wantsSuspect ? "suspect" : "ready";
    const worker = model.workers.get(lease)!;
    const wanted = serial > worker.serial && !worker.isClosing ? maxJobs : 0;
    const { min, max } = model.countClaimable(state);
    const jobs = model.list(state).slice(0, Math.min(wanted, max));
    const fits = jobs.reduce((sum, { id, payload }) => sum + CLAIM_FIXED_BYTES + id.length + payload.length, 0) <= maxBytes;
    assert.ok(claims.length <= jobs.length, "no more jobs are claimed than allowed");
    assert.ok(claims.length >= Math.min(min, fits ? jobs.length : 1), "no fewer jobs are claimed than possible");
    assert.ok(body.length <= 6 + settled.length + maxBytes, "the claims fit their size limit");
    for (const [at, claim] of claims.entries()) {
      const { id, payload, attemptsMade, stalls, deferrals, wasStalled } = jobs[at]!;
      assert.deepEqual(
        [mapKey(claim.id), claim.attemptsMade, claim.stalls, claim.deferrals, claim.wasStalled],
        [id, attemptsMade, stalls, deferrals, wasStalled],
      );
      assert.ok(claim.payload ? mapKey(claim.payload) === payload : maxBytes === QUEUE_CLAIM_BYTES_MIN && payload.length > 1_024);
      assert.ok(claim.token > this.#lastToken, "tokens ascend");
      model.claim(jobs[at]!, exchange, (this.#lastToken = claim.token));
      this.#count(`claimed ${state}`);
    }
    for (const [flag, bounds] of [
      [hasMore, model.countClaimable("ready")],
      [hasSuspects, model.countClaimable("suspect")],
    ] as const)
      assert.ok(flag ? bounds.max > 0 : bounds.min === 0, "the result says whether jobs are left");
  }

  /** Adds and settles jobs together with a counter of the transactions that have committed. */
  #runTxn(): void {
    const random = this.#random;
    const ops = random
      .shuffle(PREFIXES)
      .slice(0, 1 + random.below(2))
      .map((prefix) => {
        const { lease, claims } = this.#hints(prefix);
        const command =
          claims.length > 0
            ? exchangeCommand(lease, { settlements: [this.#generator.settlement(random.pick(claims))] })
            : this.#generator.add();
        return { kind: "queue", key: mapKeyToBytes(prefix), command, model: this.#models.get(prefix)! } as const;
      });
    const counter: TxnCommandOp = { kind: "increment", key: mapKeyToBytes("txns"), by: 1, lease: undefined, ttlMs: undefined };
    const result = this.#send((batch) => batch.txn(packTxn({ compare: [], success: [counter, ...ops], failure: [] })));
    const expected = ops.map(({ model, command }) => model.check(command, true)).find((code) => code !== undefined);
    if (this.#isRejected(result, expected, true)) return;
    const results = result.opResults();
    results.next();
    assert.equal(results.number, ++this.#committedTxns, "a rejected transaction writes nothing");
    for (const { model, command } of ops) {
      results.next();
      assert.equal(results.succeeded, model.run(command));
    }
  }

  /** Applies a command as a user, or in the session, which may deliver it twice. */
  #send(build: Build): ResultReader {
    if (this.#random.chance(0.4)) {
      return this.#apply((batch) => {
        build(batch);
        batch.setCaller(ANN);
      });
    }
    const { sequence: acked } = this.#session!;
    const session = (this.#session = { ...this.#session!, sequence: acked + 1, acked });
    const result = this.#apply(build, { session });
    if (this.#random.chance(0.2)) {
      const duplicate = this.#apply(build, { session });
      const outcomeOf = (reader: ResultReader): unknown => [reader.rejection, reader.succeeded, reader.body()];
      if (!duplicate.truncated) assert.deepEqual(outcomeOf(duplicate), outcomeOf(result), "a duplicate has the first result");
    }
    return result;
  }

  #apply(build: Build, fields: Partial<MachineEntry> = {}): ResultReader {
    const machine = this.#machine;
    const entry = { ...nextEntry(machine, build, this.#clockMs), ...fields };
    const idle = PREFIXES.filter((prefix) => !isClaimable(machine, prefix));
    this.#notified.clear();
    machine.begin(entry, true);
    while (!machine.step(1_000));
    const result = new ResultReader(machine.results());
    result.next();
    if (this.#random.chance(0.3)) machine.maintain(1_000);
    this.#snapshot?.log.push(entry);
    this.#replica.begin(entry, false);
    while (!this.#replica.step(1 + this.#random.below(3))) this.#replica.maintain(5);
    for (const prefix of idle) assert.ok(this.#notified.has(prefix) || !isClaimable(machine, prefix), "idle workers are woken");
    return result;
  }

  /** Logs empty entries, as a leader does. */
  #finishUpkeep(): void {
    const { unversioned } = this.#machine;
    while (this.#machine.nextUpkeepAt() <= this.#clockMs) {
      const { sequence } = unversioned;
      this.#apply(() => {});
      assert.ok(unversioned.sequence > sequence, "upkeep that is due makes progress");
    }
  }

  #compare(prefix: string, model: QueueModel): void {
    const { store } = this.#machine.queues;
    const queue = store.findQueue(mapKeyToBytes(prefix));
    assert.deepEqual(queue?.settings ?? DEFAULT_SETTINGS, model.settings);
    assert.equal(countJobs(store, queue).workers, model.workers.size);
    const { isTight } = this.#options;
    for (const [list, state] of MODEL_STATES.entries()) {
      const found = readList(this.#machine, prefix, list, this.#random.pick([2, 1_000]));
      if (state === "active") found.sort((a, b) => a.record.tiebreak - b.record.tiebreak);
      if (state === "completed" || state === "failed") this.#adoptRetention(model, state, found);
      assert.deepEqual(
        found.map((job) => describeStored(job, state, isTight)),
        model.list(state).map((job) => describeModeled(job, isTight)),
        `the ${state} jobs of ${prefix}`,
      );
      assert.equal(queue === undefined ? 0 : store.count(queue, list), found.length);
    }
  }

  #adoptRetention(model: QueueModel, state: ModelState, found: readonly FoundJob[]): void {
    const { maxCount, maxAgeMs } = model.retentionOf(state);
    const ids = new Set(found.map(({ id }) => mapKey(id)));
    const jobs = model.list(state);
    for (const [at, job] of jobs.entries()) {
      if (ids.has(job.id)) continue;
      assert.ok(this.#options.isTight || at < jobs.length - maxCount || model.isExpired(job), `${job.id} is retained`);
      model.jobs.delete(job.id);
      this.#count("removed");
    }
    assert.ok(found.length <= maxCount, "no more jobs are retained than allowed");
    const oldestMs = found[0]?.record.finishedAt ?? Number.POSITIVE_INFINITY;
    assert.ok(oldestMs + maxAgeMs + RETENTION_SLACK_MS > model.wallMs, "expired jobs are removed in time");
  }

  #compareMachines(): void {
    const machine = this.#machine;
    const expected = describeMachine(machine);
    assert.deepEqual(describeMachine(this.#replica), expected, "slices do not affect the state");
    const snapshot = this.#random.chance(0.5) ? this.#snapshot : undefined;
    this.#replica = snapshot?.restore() ?? restoreCopy(this.#replica, 1 + this.#random.below(5_000));
    for (const entry of snapshot?.log ?? []) for (this.#replica.begin(entry, false); !this.#replica.step(1_000););
    if (snapshot === this.#snapshot) {
      const [reader, index] = [readSnapshot(machine), machine.appliedIndex];
      this.#snapshot = { restore: () => restoreSnapshot(reader, index), log: [] };
    }
    assert.deepEqual(describeMachine(this.#replica), expected, "a restored machine has the same state");
    const { unversioned } = machine;
    const usage = { keys: 0, bytes: 0 };
    for (const ref of recordsOf(unversioned)) {
      if (ref === 0 || !mapKey(unversioned.key(ref)).startsWith("a/")) continue;
      usage.keys++;
      usage.bytes += unversioned.key(ref).length + unversioned.value(ref).length;
    }
    for (const member of [machine, this.#replica]) {
      for (const limit of member.authStore.limits.all()) {
        const { keys, bytes } = member.usageOf(limit)!;
        assert.deepEqual({ keys, bytes }, usage, "a usage counter equals a recount");
      }
    }
    assert.ok(unversioned.bytes <= unversioned.quotaBytes * QUOTA_SHARES.total + UNCHECKED_BYTES_MAX);
  }

  #deleteAll(): void {
    for (const lease of LEASES) this.#revoke(lease);
    this.#finishUpkeep();
    for (const prefix of PREFIXES) this.#runCommand(prefix, { kind: "delete" });
    // Reading the snapshot releases its records.
    this.#snapshot?.restore();
    const { unversioned } = this.#machine;
    while (!this.#machine.maintain(1_000));
    const totals = Array.from({ length: 256 }, (_, at) => unversioned.bytesOfType(at) + unversioned.countOf(at));
    assert.deepEqual([unversioned.bytes, unversioned.table?.dataBytes ?? 0, Math.max(...totals)], [0, 0, 0], "nothing is left");
    assert.equal(this.#machine.nextUpkeepAt(), Number.POSITIVE_INFINITY);
  }

  #count(outcome: string): void {
    this.#outcomes.set(outcome, (this.#outcomes.get(outcome) ?? 0) + 1);
  }
}

function isClaimable({ queues }: KvMachine, prefix: string): boolean {
  const queue = queues.store.findQueue(mapKeyToBytes(prefix));
  return queue !== undefined && queues.countClaimable(queue, READY) + queues.countClaimable(queue, SUSPECT) > 0;
}

function readList({ queues: { store } }: KvMachine, prefix: string, list: number, limit: number): FoundJob[] {
  const queue = store.findQueue(mapKeyToBytes(prefix));
  const found: FoundJob[] = [];
  for (let after: JobPosition | undefined; ;) {
    const { jobs, hasMore } = decodeFoundJobs(listJobs(store, queue, { kind: "jobs", lists: [list], after, limit }))!;
    found.push(...jobs);
    if (!hasMore) return found;
    after = [list, jobs.at(-1)!.record.rank, jobs.at(-1)!.record.tiebreak];
  }
}

/** A tight store may drop errors. */
function describeStored({ id, record, payload }: FoundJob, state: ModelState, isTight: boolean): unknown[] {
  const { addedAt, finishedAt, attemptsMade, stalls, deferrals, wasStalled } = record;
  const errors = isTight ? [] : decodeErrors(record.errors).map(({ error }) => mapKey(error));
  const detail = state === "delayed" ? record.rank : state === "active" ? record.tiebreak : mapKey(record.result);
  return [mapKey(id), mapKey(payload), addedAt, finishedAt, attemptsMade, stalls, deferrals, wasStalled, errors, detail];
}

function describeModeled(job: ModelJob, isTight: boolean): unknown[] {
  const { id, state, addedAt, finishedAt, attemptsMade, stalls, deferrals, wasStalled } = job;
  const payload = state === "completed" && job.payload.length > 1_024 ? "" : job.payload;
  const errors = isTight ? [] : job.errors.slice(-JOB_ERRORS_MAX);
  const detail = state === "delayed" ? job.dueAt : state === "active" ? job.token : job.result;
  return [id, payload, addedAt, finishedAt, attemptsMade, stalls, deferrals, wasStalled, errors, detail];
}

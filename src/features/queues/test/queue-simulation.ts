/**
 * Applies random commands to two state machines and to the reference model, and throws at the first disagreement. The
 * second machine works in other slices, and is replaced by a restored copy at random.
 *
 * The model leaves some things open, and adopts the machine's choice after checking its bounds: fencing tokens, the
 * rounding of the rate limit, when an expired job or key is removed, the order of groups that become ready at once, and with
 * `isTight`, whatever depends on space.
 */
import { FlowModel } from "./flow-model.ts";
import { checkWaitingParents, MixedCommandGenerator, type QueueOp } from "./mixed-commands.ts";
import { decodeClaim } from "../client/claimed-job.ts";
import { isFinished, keyOf, MODEL_STATES, type ModelJob } from "./model-job.ts";
import assert from "node:assert/strict";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import type { BatchSession } from "../../../core/batch.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { createCaller } from "../../../core/kv/auth/caller.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { TxnCommandOp } from "../../../core/kv/commands/txn-command.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { ResultReader } from "../../../core/kv/results/result.ts";
import { readBootstrapSnapshot, readSnapshot } from "../../../core/kv/snapshots/snapshot-serializer.ts";
import { newMachine, nextEntry, type Build } from "../../../core/kv/test/apply-helpers.ts";
import { recordsOf } from "../../../core/kv/unversioned/unversioned-store.ts";
import {
  CLAIM_FIXED_BYTES,
  readAckAndClaimResult,
  ACK_AND_CLAIM_FIXED_BYTES,
  isDeclined,
} from "../commands/ack-and-claim-result.ts";
import type { QueueCommand, ScheduleStep } from "../commands/queue-command.ts";
import { ACTIVE, READY, POISON } from "../state/records/queue-records.ts";
import { DEFAULT_SETTINGS } from "../commands/queue-settings.ts";
import * as commands from "./queue-commands.ts";
import {
  describeMachine,
  ackAndClaimCommand,
  QueueCommandGenerator,
  registerCommand,
  restoreCopy,
  restoreSnapshot,
} from "./queue-commands.ts";
import { QueueComparison, readSchedules } from "./queue-comparison.ts";
import { QueueModel, type WorkerEnd } from "./queue-model.ts";
import { RECORDS_QUOTA_SHARE } from "../../../core/kv/unversioned/space-budget.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import { retainedBytesOf } from "../../../core/kv/test/simple-table.ts";
import type { MachineEntry } from "../../../core/kv/machine/entry-applier.ts";
import { KEY_MODES, type AddedJob } from "../commands/job-commands.ts";
import type { AckAndClaim } from "../commands/run-commands.ts";
import { STANDING_CLAIM_MS } from "../limits.ts";
import { maxJobBytes } from "../state/records/job-record.ts";

export interface QueueSimulationOptions {
  readonly seed: number;
  readonly steps: number;
  /** Sets a small quota, and limits on a prefix and a user. */
  readonly isTight: boolean;
  /** Adds flows, locks and custom keys. Removing a failed child changes its parent, so this needs a store that evicts none. */
  readonly isMixed?: boolean;
}

/** One is a prefix of another, and one lies outside the limits. */
const PREFIXES = ["a/", "a/b/", "z/"];
const LEASES = ["1", "2", "3", "8000000000000001", "ffffffffffffffff"].map((id) => id.padStart(16, "0"));
const UNIQUE_KEY = mapKeyToBytes("\0k");
const SPACE_REJECTIONS: ReadonlySet<unknown> = new Set(["queueShare", "storeCrowded", "keysLimit", "bytesLimit"]);
const LIMITED = [{ prefix: "a/" }, { user: "ann" }];
const ANN = createCaller({ user: "ann" });
const TIGHT_QUOTA_BYTES = 64_000;
/** Stalls and the guaranteed workers are admitted without a check, and a transaction's jobs are checked one by one. */
const UNCHECKED_BYTES_MAX = 4_000;
/** Longer than any delay or window, even after the wall clock has stepped back. */
const DRAIN_MS = 500_000;

/** Returns how often each kind of outcome has occurred. */
export function simulate(options: QueueSimulationOptions): ReadonlyMap<string, number> {
  return new QueueSimulation(options).run();
}

class QueueSimulation {
  readonly #options: QueueSimulationOptions;
  readonly #random: SimRandom;
  readonly #generator: QueueCommandGenerator;
  readonly #mixed: MixedCommandGenerator | undefined;
  readonly #flows = new FlowModel();
  #machine = newMachine();
  #replica = newMachine();
  readonly #models: ReadonlyMap<string, QueueModel>;
  readonly #comparisons = new Map<string, QueueComparison>();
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
  /** The versions that the last command could have seen. */
  #schedules: readonly Pick<ScheduleStep, "name" | "version">[] = [];
  #serial = 0;
  #lastToken = 0;
  #committedTxns = 0;

  constructor(options: QueueSimulationOptions) {
    this.#options = options;
    this.#models = new Map(PREFIXES.map((prefix) => [prefix, new QueueModel(prefix, this.#flows)]));
    this.#random = new SimRandom(options.seed);
    const ids = this.#random.pick([6, 15, 40]);
    this.#generator = new QueueCommandGenerator(this.#random, ids, options.isMixed);
    const prefixes = [...PREFIXES, "a/", "a/"].map((prefix) => mapKeyToBytes(prefix));
    this.#mixed = options.isMixed ? new MixedCommandGenerator(this.#random, prefixes, ids) : undefined;
    for (const [prefix, model] of this.#models)
      this.#comparisons.set(prefix, new QueueComparison(prefix, model, options.isTight, (outcome) => this.#count(outcome)));
  }

  #openSession(): void {
    const comparisons = this.#comparisons;
    this.#machine.features.queues.store.listener = {
      ...commands.SILENT_LISTENER,
      onQueueChanged: (prefix) => [this.#notified, this.#touched].forEach((prefixes) => prefixes.add(prefix)),
      onJobEnded: (prefix, id) => void comparisons.get(prefix)!.endedJobs.add(mapKey(id)),
      onJobChanged: (prefix, id) => void comparisons.get(prefix)!.changedJobs.add(mapKey(id)),
      onRunCanceled: (prefix) => void (comparisons.get(prefix)!.hasCanceledRun = true),
    };
    const { session } = this.#apply((batch) => batch.openSession({ window: 64, lifeMs: 86_400_000 }));
    this.#session = { ...session!, sequence: 0, acked: 0 };
  }

  run(): ReadonlyMap<string, number> {
    this.#passTime(0, 0);
    this.#openSession();
    if (this.#options.isTight) this.#apply((batch) => batch.setStorageQuota(TIGHT_QUOTA_BYTES));
    for (let step = 0; step < this.#options.steps; step++) {
      if (this.#options.isTight && step === 100) this.#setLimits();
      this.#step();
      this.#compare();
      if (this.#random.chance(0.03)) this.#compareMachines();
    }
    this.#compareMachines();
    this.#removeAll();
    return this.#outcomes;
  }

  #step(): void {
    const random = this.#random;
    const [choice, prefix, lease] = [random.below(100), random.pick([...PREFIXES, "a/", "a/"]), random.pick(LEASES)];
    if (choice % 4 === 0 && this.#options.seed % 8 === 3) this.#replaceRun(prefix);
    if (choice < 12) return this.#passTime(random.pick([1, 20, 100, 400, 1_500]), 0);
    if (choice < 14) return this.#passTime(1, random.pick([-10_000, -50, 50, 10_000]));
    if (choice < 16) return this.#revoke(lease);
    if (choice < (this.#models.get(prefix)!.workers.size === 0 ? 30 : 19)) return this.#startWorker(prefix, lease);
    if (choice < 30) return this.#runCommand(prefix, this.#generator.command(this.#hints(prefix)));
    if (choice < 36)
      return this.#runTxn(
        this.#mixed && random.chance(0.7) ? this.#mixed.flow(this.#clockMs + this.#wallOffsetMs) : this.#addsAndAcks(),
      );
    if (this.#mixed && choice > 55)
      return this.#runCommand(prefix, this.#mixed.command(this.#machine, mapKeyToBytes(prefix), this.#hints(prefix).lease));
    if (choice > 36) return this.#runCommand(prefix, this.#generator.command(this.#hints(prefix)));
    if (random.chance(0.3)) return this.#recover();
    const value = new Uint8Array(random.pick([0, 0, 30_000, 50_000]));
    this.#apply((batch) => batch.put(mapKeyToBytes("filler"), value));
  }

  /** Starts a new cluster from a backup, which keeps the leases but not their workers. */
  #recover(): void {
    const restore = (from: KvMachine): KvMachine => restoreSnapshot(readBootstrapSnapshot(from, 1_000), from.appliedIndex);
    [this.#machine, this.#replica, this.#snapshot] = [restore(this.#machine), restore(this.#replica), undefined];
    for (const lease of this.#leases.values()) lease.dueMs = this.#clockMs + lease.ttlMs;
    this.#advanceModels([...this.#leases.keys()].sort(), "restore");
    this.#openSession();
    this.#passTime(0, 0);
  }

  /** Cancels a running job and adds another with its unique key, which random commands rarely do before the run ends. */
  #replaceRun(prefix: string): void {
    const job = this.#models
      .get(prefix)!
      .running()
      .find(({ key }) => key === keyOf(UNIQUE_KEY));
    if (job === undefined) return;
    this.#runCommand(prefix, { kind: "cancel", id: mapKeyToBytes(job.id) });
    this.#compare();
    this.#runCommand(prefix, commands.addCommand("successor", { key: UNIQUE_KEY }));
    this.#compare();
  }

  #hints(prefix: string): commands.CommandHints {
    const random = this.#random;
    const model = this.#models.get(prefix)!;
    const lease = random.pick(model.workers.size > 0 && random.chance(0.95) ? [...model.workers.keys()] : LEASES);
    const claims = model.running().filter((job) => job.lease === lease || random.chance(0.1));
    const states = [[], ...MODEL_STATES.map((state) => model.list(state)).filter((jobs) => jobs.length > 0)];
    if (random.chance(0.8)) this.#schedules = commands.scheduleVersions(this.#machine, prefix);
    return {
      lease,
      ids: random.pick(states).map(({ id }) => mapKeyToBytes(id)),
      wallMs: model.wallMs,
      schedules: this.#schedules,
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
    const expired = [...this.#leases].filter(([, { dueMs }]) => dueMs <= this.#clockMs);
    this.#advanceModels(expired.sort(([a, x], [b, y]) => x.dueMs - y.dueMs || a.localeCompare(b)).map(([lease]) => lease));
    const { sequence } = this.#machine.unversioned;
    const isDue = Math.min(this.#machine.nextMaintenanceAt(), this.#machine.nextDue() ?? Infinity) <= this.#clockMs;
    const isMark = ms === 0 || stepMs !== 0;
    this.#apply(() => {}, isMark ? { wallMs } : {});
    assert.ok(isDue || isMark || this.#machine.unversioned.sequence === sequence, "the leader is told of all maintenance");
  }

  /** Ends leases, and lets the models catch up with the clocks. */
  #advanceModels(endedLeases: readonly string[], cause: WorkerEnd = "expiry"): void {
    for (const lease of cause === "restore" ? [] : endedLeases) this.#leases.delete(lease);
    const models = [...this.#models.values()];
    for (const model of models) Object.assign(model, { clockMs: this.#clockMs, wallMs: this.#clockMs + this.#wallOffsetMs });
    for (const lease of endedLeases) for (const model of models) model.endWorker(lease, cause);
    for (const model of models) model.maintain();
    for (const prefix of PREFIXES) this.#touched.add(prefix);
  }

  #revoke(lease: string): void {
    this.#advanceModels([lease], "revocation");
    this.#apply((batch) => batch.revokeLease(lease));
  }

  #startWorker(prefix: string, lease: string): void {
    if (!this.#leases.has(lease)) {
      const ttlMs = this.#random.pick([500, 3_000, 20_000]);
      this.#leases.set(lease, { ttlMs, dueMs: this.#clockMs + ttlMs });
      this.#apply((batch) => batch.grantLease(lease, ttlMs));
    }
    this.#runCommand(
      prefix,
      registerCommand(lease, { serial: ++this.#serial, lastToken: this.#lastToken, info: mapKeyToBytes(lease.slice(-2)) }),
    );
  }

  #runCommand(prefix: string, command: QueueCommand): void {
    const model = this.#models.get(prefix)!;
    const { revision } = this.#machine;
    const result = this.#send((batch) => batch.record(QUEUE_COMMAND_SET, mapKeyToBytes(prefix), command));
    assert.equal(this.#machine.revision, revision, "a queue creates no revision");
    const expected = command.kind === "register" ? this.#checkLease(model, command.lease) : model.check(command, false);
    if (this.#isRejected(result, expected, command.kind !== "ackAndClaim" && command.kind !== "report")) return;
    if (command.kind === "report" && !model.workers.has(command.lease)) this.#count("repeated report");
    const hasSpace = !this.#options.isTight || this.#hadSpace(prefix, command, result.succeeded);
    const modeled = model.run(command, { hasSpace, endedJobs: this.#comparisons.get(prefix)!.endedJobs });
    if (command.kind === "ackAndClaim") this.#checkAckAndClaim(model, command, modeled, result.body());
    else if (command.kind === "add") assert.deepEqual({ isAdded: result.succeeded, id: mapKey(result.body()) }, modeled);
    else if (modeled !== undefined)
      assert.deepEqual(QUEUE_COMMAND_SET.declarationOf(command.kind).result(result), modeled, `the result of ${command.kind}`);
    this.#flows.settle();
    if (result.succeeded) this.#count(command.kind);
    else if (command.kind === "add" && result.body().length > 0) this.#count(KEY_MODES[command.key[0]!]!);
  }

  #hadSpace(prefix: string, command: QueueCommand, succeeded: boolean): boolean {
    if (command.kind !== "advanceSchedule") return succeeded;
    const name = mapKey(command.name);
    const [before, after] = [this.#models.get(prefix)!.schedules.get(name), readSchedules(this.#machine, prefix).get(name)];
    return after?.lastSkipReason !== "full" || after.skipped === before?.skipped;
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

  #mayClaim(model: QueueModel, { lease, serial }: AckAndClaim): boolean {
    if (lease === undefined) return true;
    const worker = model.workers.get(lease)!;
    return !worker.isClosing && (serial ?? Infinity) > worker.serial;
  }

  /** A standing claim may start one job, or none. The comparison finds any further run that the model does not know. */
  #adoptStandingRun(model: QueueModel): void {
    const { store } = this.#machine.features.queues;
    const run = commands.namedRecords(this.#machine, model.prefix, ACTIVE).find(({ name, ref }) => {
      return store.job(ref).token !== model.jobs.get(mapKey(name))?.token;
    });
    if (run === undefined) return;
    const claim = model.standingClaim;
    assert.ok(claim !== undefined && claim.until > this.#clockMs, "only a standing claim starts a job by itself");
    assert.equal(model.workers.get(claim.command.lease!)?.isClosing, false, "a standing claim has a live worker");
    const line = model.countClaimable("poison").max > 0 ? "poison" : "ready";
    const job = model.groups.candidates(line).find(({ id }) => id === mapKey(run.name));
    assert.ok(job !== undefined && model.countClaimable(line).max > 0, "a standing claim obeys the order and the limits");
    model.claim(job, claim.command, (this.#lastToken = store.job(run.ref).token));
    model.standingClaim = undefined;
    this.#count("standing claim");
  }

  #checkAckAndClaim(model: QueueModel, ackAndClaim: AckAndClaim, modeledAcks: unknown, body: Uint8Array): void {
    const { maxJobs, maxBytes, rateLimit } = ackAndClaim;
    const { ackResults, claims, hasMore, hasPoisonJobs, isRateLimited } = readAckAndClaimResult(body)!;
    assert.deepEqual(ackResults, modeledAcks);
    for (const outcome of ackResults) this.#count(outcome);
    const isClaiming = maxJobs > 0 && !ackResults.some(isDeclined);
    if (isClaiming) model.promoteOnClaim();
    const firstLine = model.countClaimable("poison").max > 0 ? "poison" : "ready";
    const line = ackAndClaim.line === "any" ? firstLine : ackAndClaim.line;
    // A parent that is claimed only to fail leaves its part of the rate to the next command.
    const owed = model.rate.allowance(rateLimit).min;
    const wanted = isClaiming && this.#mayClaim(model, ackAndClaim) ? maxJobs : 0;
    const spareBytes = ACK_AND_CLAIM_FIXED_BYTES + ackResults.length + maxBytes - body.length;
    assert.ok(claims.length <= wanted && spareBytes >= 0, "the claims fit their limits");
    for (const claim of claims.map(decodeClaim)) {
      assert.ok(model.countClaimable(line, rateLimit).max > 0, "no more jobs are claimed than allowed");
      const job = model.groups.candidates(line).find(({ id }) => id === mapKey(claim.id));
      assert.ok(job !== undefined, `it is the turn of ${mapKey(claim.id)}`);
      assert.deepEqual(
        [mapKey(claim.group), claim.attemptsMade, claim.stalls, claim.deferrals, claim.wasStalled],
        [job.group, job.attemptsMade, job.stalls, job.deferrals, job.wasStalled],
      );
      if (claim.isAbridged) assert.ok(this.#claimBytes(model, job) > maxBytes / 2, "only a large job is abridged");
      else assert.deepEqual([mapKey(claim.payload), mapKey(claim.progress)], [job.payload, job.progress]);
      assert.ok(claim.token > this.#lastToken, "tokens ascend");
      model.claim(job, ackAndClaim, (this.#lastToken = claim.token));
      this.#count(`claimed ${line}${job.group === "" ? "" : " group"}`);
    }
    if (wanted > 0 && claims.length === 0 && ackAndClaim.standingLock !== undefined) {
      const command = { ...ackAndClaim, lock: ackAndClaim.standingLock };
      model.standingClaim = { command, until: this.#clockMs + STANDING_CLAIM_MS };
    }
    if (claims.length < Math.min(wanted, owed) && model.countClaimable(line, rateLimit).min > 0) {
      const sizes = model.groups.candidates(line).map((job) => this.#claimBytes(model, job));
      assert.ok(claims.length > 0 && Math.max(...sizes) > spareBytes, "no fewer jobs are claimed than possible");
    }
    for (const [flag, bounds] of [
      [hasMore, model.countClaimable("ready")],
      [hasPoisonJobs, model.countClaimable("poison")],
    ] as const)
      assert.ok(flag ? bounds.max > 0 : bounds.min === 0, "the result says whether jobs are left");
    const { min, max } = model.rate.allowance(rateLimit);
    assert.ok(isRateLimited ? min <= 0 : max > 0, "the result says whether the rate limit holds");
  }

  #claimBytes({ prefix }: QueueModel, { id }: ModelJob): number {
    const { store } = this.#machine.features.queues;
    return CLAIM_FIXED_BYTES + id.length + maxJobBytes(store.job(store.findJob(mapKeyToBytes(prefix), mapKeyToBytes(id))));
  }

  #addsAndAcks(): QueueOp[] {
    const random = this.#random;
    return random
      .shuffle(PREFIXES)
      .slice(0, 1 + random.below(2))
      .map((prefix) => {
        const { lease, claims } = this.#hints(prefix);
        const command =
          claims.length > 0
            ? ackAndClaimCommand(lease, { acks: [this.#generator.ack(random.pick(claims))] })
            : this.#generator.add();
        return { kind: "record", key: mapKeyToBytes(prefix), command } as const;
      });
  }

  /** Runs the operations together with a counter of the transactions that have committed. */
  #runTxn(queueOps: readonly QueueOp[]): void {
    const ops = queueOps.map((op) => ({ ...op, model: this.#models.get(mapKey(op.key))! }));
    const counter: TxnCommandOp = { kind: "increment", key: mapKeyToBytes("txns"), by: 1, lease: undefined, ttlMs: undefined };
    const result = this.#send((batch) => batch.txn(packTxn({ compare: [], success: [counter, ...ops], failure: [] })));
    const expected = ops.map(({ model, command }) => model.check(command, true)).find((code) => code !== undefined);
    if (this.#isRejected(result, expected, true)) return;
    const results = result.opResults();
    results.next();
    assert.equal(results.number, ++this.#committedTxns, "a rejected transaction writes nothing");
    for (const { model, command } of ops) {
      results.next();
      const modeled = model.run(command);
      assert.equal(results.succeeded, typeof modeled === "boolean" ? modeled : ((modeled as Partial<AddedJob>).isAdded ?? true));
      if (results.succeeded) this.#count(command.kind);
    }
    this.#flows.settle();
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

  /** Logs empty entries, as a leader does, and compares the queues that may have changed. */
  #compare(): void {
    const { unversioned } = this.#machine;
    for (let entries = 0; this.#machine.nextMaintenanceAt() <= this.#clockMs; entries++) {
      assert.ok(entries < 3, "the maintenance ends");
      const { sequence } = unversioned;
      this.#apply(() => {});
      assert.ok(unversioned.sequence > sequence, "maintenance that is due makes progress");
    }
    for (const prefix of this.#touched) {
      this.#models.get(prefix)!.maintain();
      this.#adoptStandingRun(this.#models.get(prefix)!);
      checkWaitingParents(this.#machine, mapKeyToBytes(prefix));
    }
    for (const [prefix, comparison] of this.#comparisons)
      if (this.#touched.delete(prefix)) comparison.compare(this.#machine, this.#random.pick([2, 1_000]));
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
        const { keys, bytes } = member.data.usageCounters.usageOf(limit)!;
        assert.deepEqual({ keys, bytes }, usage, "a usage counter equals a recount");
      }
    }
    assert.ok(unversioned.bytes <= unversioned.quotaBytes * RECORDS_QUOTA_SHARE + UNCHECKED_BYTES_MAX);
  }

  /** Lifts all limits, runs every job, and lets the results expire. */
  #drain(prefix: string, model: QueueModel): void {
    const run = (command: QueueCommand): void => {
      this.#runCommand(prefix, command);
      this.#compare();
    };
    const lease = LEASES[0]!;
    run({ kind: "configure", settings: { ...DEFAULT_SETTINGS, completedMaxAgeMs: 100, failedMaxAgeMs: 100 } });
    for (const name of model.schedules.keys()) run({ kind: "removeSchedule", name: mapKeyToBytes(name) });
    for (const name of model.groups.describe().map((group) => mapKeyToBytes(group.name))) {
      run({ kind: "configureGroup", name, limits: {} });
      run({ kind: "pauseGroup", name, forMs: 0 });
    }
    for (let round = 0; [...model.jobs.values()].some((job) => !isFinished(job)); round++) {
      assert.ok(round < 10, "no job is stranded");
      this.#startWorker(prefix, lease);
      for (const line of ["ready", "poison"] as const)
        run(ackAndClaimCommand(lease, { serial: ++this.#serial, maxJobs: 99, line }));
      run(
        ackAndClaimCommand(lease, {
          acks: model.running().map(({ id, token }) => commands.ackOf({ id: mapKeyToBytes(id), token })),
        }),
      );
      this.#revoke(lease);
      this.#passTime(DRAIN_MS, 0);
      this.#compare();
    }
    this.#passTime(DRAIN_MS, 0);
    this.#compare();
    run({ kind: "configure", settings: DEFAULT_SETTINGS });
  }

  #removeAll(): void {
    for (const lease of LEASES) {
      this.#revoke(lease);
      this.#compare();
    }
    // A tight store may not admit a worker, and a parent may wait for a child that has failed.
    for (const [prefix, model] of this.#models) {
      if (this.#options.isTight || this.#mixed || this.#random.chance(0.2)) this.#runCommand(prefix, { kind: "delete" });
      else this.#drain(prefix, model);
      this.#compare();
    }
    // Reading the snapshot releases its records.
    this.#snapshot?.restore();
    const { unversioned } = this.#machine;
    while (!this.#machine.maintain(1_000));
    const totals = Array.from({ length: 256 }, (_, at) => unversioned.bytesOfType(at) + unversioned.countOf(at));
    const retainedBytes = unversioned.table === undefined ? 0 : retainedBytesOf(unversioned.table);
    assert.deepEqual([unversioned.bytes, retainedBytes, Math.max(...totals)], [0, 0, 0], "nothing is left");
    assert.equal(this.#machine.nextMaintenanceAt(), Number.POSITIVE_INFINITY);
  }

  #count(outcome: string): void {
    this.#outcomes.set(outcome, (this.#outcomes.get(outcome) ?? 0) + 1);
  }
}

function isClaimable({ features: { queues } }: KvMachine, prefix: string): boolean {
  const queue = queues.store.findQueue(mapKeyToBytes(prefix));
  return queue !== undefined && queues.claims.countClaimable(queue, READY) + queues.claims.countClaimable(queue, POISON) > 0;
}

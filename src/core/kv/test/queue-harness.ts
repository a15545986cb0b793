/**
 * Applies the same actions to a state machine and to the reference model (queue-model.ts), and compares them after every
 * entry. A follower applies the entries in slices of one record, and is replaced by snapshots that are read meanwhile.
 */
import assert from "node:assert/strict";
import { mapKey, mapKeyToBytes } from "../../bytes.ts";
import { RETENTION_SLACK_MS } from "../../limits.ts";
import type { KvMachine, MachineEntry } from "../machine/machine.ts";
import { readExchangeResult, type Claim } from "../queues/exchange-result.ts";
import { countJobs, decodeFoundJobs, listJobs, type FoundJob, type JobPosition } from "../queues/queue-lookups.ts";
import { decodeErrors, FAILED, listOf, READY, SUSPECT } from "../queues/queue-records.ts";
import { DEFAULT_SETTINGS } from "../queues/queue-settings.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotFault, SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { readBootstrapSnapshot, readSnapshot, stateHash, type SnapshotSerializer } from "../snapshots/snapshot-serializer.ts";
import { createTable } from "../table/packed-table.ts";
import { LISTS_PER_OWNER } from "../unversioned/record-format.ts";
import { recordsOf } from "../unversioned/unversioned-store.ts";
import { newMachine, nextEntry } from "./apply-helpers.ts";
import { appendStep, LEASES, PREFIXES, StepPlanner, type QueueAction, type Step } from "./queue-actions.ts";
import { JOB_STATES, QueueModel, toVisible, type ModelOutcome, type ModelQueue, type VisibleJob } from "./queue-model.ts";

const WALL_START_MS = 1_700_000_000_000;

export function restoreSnapshot(serializer: SnapshotSerializer, index: number): KvMachine {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }) });
  for (let slice; (slice = serializer.read(4_096)) !== undefined;) restorer.write(slice);
  const machine = restorer.finish({ index, term: 1 });
  if (machine instanceof SnapshotFault) assert.fail(`the snapshot was rejected: ${machine.reason}`);
  return machine;
}

export function applyEntry(machine: KvMachine, entry: MachineEntry, slice: number): Uint8Array {
  machine.begin(entry, true);
  while (!machine.step(slice));
  return machine.results();
}

/** Returns the state that is derived from the records, and that a restore therefore rebuilds. */
export function derivedState(machine: KvMachine): unknown {
  const { unversioned: records } = machine;
  const lists = new Set(Array.from({ length: LISTS_PER_OWNER - 1 }, (_, at) => at + 1));
  const pin = records.pin();
  for (const ref of recordsOf(records.view()))
    if (ref !== 0 && records.header(ref).list !== 0) lists.add(records.header(ref).list);
  pin.release();
  const describe = (list: number): unknown => {
    const keys: string[] = [];
    for (let ref = records.seek(list); ref !== 0;) {
      keys.push(mapKey(records.key(ref)));
      const { rank, tiebreak } = records.header(ref);
      ref = records.seek(list, rank, tiebreak + 1);
    }
    return { list, keys, count: records.countOf(list), bytes: records.bytesOf(list) };
  };
  const bytesByType = Array.from({ length: 16 }, (_, type) => records.bytesOfType(type));
  return { lists: [...lists].map(describe), bytes: records.bytes, bytesByType, upkeepAt: machine.nextUpkeepAt() };
}

export class QueueHarness {
  readonly #model = new QueueModel(PREFIXES);
  readonly #planner = new StepPlanner();
  readonly #mutate: (machine: KvMachine) => void;
  #leader: KvMachine;
  #follower: KvMachine;
  #snapshot: { readonly serializer: SnapshotSerializer; readonly index: number; readonly log: MachineEntry[] } | undefined;
  #revision = 1;
  /** What the leader's listener has reported since the last comparison. */
  readonly #changed = new Set<string>();
  #ended: string[] = [];
  readonly #claimable = new Map<string, number>();

  /** `mutate` is applied to every machine. */
  constructor(mutate: (machine: KvMachine) => void = () => {}) {
    this.#mutate = mutate;
    this.#leader = this.#listenTo(this.#prepare(newMachine()));
    this.#follower = this.#prepare(newMachine());
  }

  /** Throws if the state machine disagrees with the model. */
  run(actions: readonly QueueAction[]): void {
    this.#wait(0, WALL_START_MS);
    for (const action of actions) this.#perform(action);
    this.#compareFollower();
    this.#apply(LEASES.map((lease) => ({ do: "revoke", lease })));
    this.#apply(PREFIXES.map((prefix) => ({ do: "queue", op: [prefix, { kind: "delete" }] })));
    assert.equal(this.#leader.unversioned.bytes, 0, "deleted queues leave nothing behind");
  }

  #perform(action: QueueAction): void {
    switch (action.do) {
      case "entry":
        return this.#apply(action.steps.map((step) => this.#planner.plan(step)));
      case "wait":
        return this.#wait(action.ms, action.wallStepMs);
      case "maintain":
        while (!this.#leader.maintain(3));
        return;
      case "snapshot":
        return this.#advanceSnapshot();
      case "restore": {
        const restore = (from: KvMachine): KvMachine =>
          this.#prepare(restoreSnapshot(readBootstrapSnapshot(from, 1_000), from.appliedIndex));
        [this.#leader, this.#follower] = [this.#listenTo(restore(this.#leader)), restore(this.#follower)];
        this.#snapshot = undefined;
        this.#revision += 1_000;
        this.#model.restore();
        return this.#settle();
      }
    }
  }

  #prepare(machine: KvMachine): KvMachine {
    this.#mutate(machine);
    return machine;
  }

  #listenTo(machine: KvMachine): KvMachine {
    machine.queues.store.listener = {
      onQueueChanged: (prefix) => void this.#changed.add(prefix),
      onJobEnded: (prefix, id, job) =>
        void this.#ended.push(`${prefix} ${mapKey(id)} ${job ? JOB_STATES[listOf(job)] : "removed"}`),
      awaitsJobs: () => true,
    };
    return machine;
  }

  #advanceSnapshot(): void {
    const [leader, snapshot] = [this.#leader, this.#snapshot];
    this.#snapshot = snapshot ? undefined : { serializer: readSnapshot(leader), index: leader.appliedIndex, log: [] };
    if (snapshot === undefined) return;
    this.#follower = this.#prepare(restoreSnapshot(snapshot.serializer, snapshot.index));
    for (const entry of snapshot.log) applyEntry(this.#follower, entry, 1);
    this.#compareFollower();
  }

  #compareFollower(): void {
    assert.deepEqual(derivedState(this.#follower), derivedState(this.#leader));
    assert.equal(stateHash(this.#follower), stateHash(this.#leader));
  }

  #wait(ms: number, wallStepMs: number): void {
    const { time } = this.#model;
    time.clockMs += ms;
    time.wallMs += ms + wallStepMs;
    // An idle leader logs an entry only if the state machine asks for one.
    if (wallStepMs !== 0) this.#log([], time.wallMs);
    this.#settle();
  }

  #log(steps: readonly Step[], wallMs?: number): ResultReader {
    const next = nextEntry(this.#leader, (batch) => steps.forEach((step) => appendStep(batch, step)), this.#model.time.clockMs);
    const entry = { ...next, wallMs };
    const results = applyEntry(this.#leader, entry, 1_000);
    assert.deepEqual(applyEntry(this.#follower, entry, 1), results);
    this.#follower.maintain(1_000);
    this.#snapshot?.log.push(entry);
    return new ResultReader(results);
  }

  #apply(steps: readonly Step[]): void {
    const results = this.#log(steps);
    for (const step of steps) {
      assert.ok(results.next());
      if (step.do === "grant") this.#model.grant(step.lease, step.ttlMs);
      else if (step.do === "revoke") this.#model.revoke(step.lease);
      else if (step.do === "queue") this.#compareResult(step, results);
      else this.#compareTxn(step, results);
      assert.equal(results.revision, this.#revision, "only the keys of a transaction create a revision");
    }
    this.#settle();
  }

  #compareResult({ op }: Step & { do: "queue" }, results: ResultReader): void {
    const [prefix, command] = op;
    if (results.rejection !== undefined)
      return assert.deepEqual({ rejection: results.rejection.code }, this.#model.apply(op, []));
    if (command.kind !== "exchange") return assert.deepEqual({ succeeded: results.succeeded }, this.#model.apply(op, []));
    const { claims, ...rest } = readExchangeResult(results.body())!;
    const { claims: seen } = this.#planner;
    for (const { id, token } of claims) {
      assert.ok(token > (seen.at(-1)?.token ?? 0), "fencing tokens ascend");
      seen.push({ prefix, lease: command.lease, id, token });
    }
    const tokens = claims.map(({ token }) => token);
    const expected: ModelOutcome = this.#model.apply(op, tokens);
    assert.deepEqual({ succeeded: results.succeeded, ...rest, claims }, { ...expected, claims: expected.claims?.map(toClaim) });
  }

  #compareTxn({ ops }: Step & { do: "txn" }, results: ResultReader): void {
    const expected = this.#model.txn(ops);
    if (results.rejection !== undefined) return assert.equal(results.rejection.code, expected);
    const reader = results.opResults();
    const succeeded = Array.from({ length: reader.operations }, () => (reader.next(), reader.succeeded));
    assert.deepEqual(succeeded.slice(1), expected);
    this.#revision++;
  }

  /** Logs the entries that an idle leader would, and compares the states. */
  #settle(): void {
    const leader = this.#leader;
    const { clockMs } = this.#model.time;
    for (let entries = 0; Math.min(leader.nextUpkeepAt(), leader.nextDue() ?? Infinity) <= clockMs; entries++) {
      assert.ok(entries < 2, "the upkeep ends");
      this.#log([]);
    }
    const { sequence } = leader.unversioned;
    this.#log([]);
    assert.equal(leader.unversioned.sequence, sequence, "all work is announced by nextUpkeepAt()");
    this.#model.upkeep();
    for (const [prefix, queue] of this.#model.queues) this.#compareQueue(prefix, queue);
    this.#changed.clear();
    this.#ended = [];
  }

  #compareQueue(prefix: string, model: ModelQueue): void {
    const { queues } = this.#leader;
    const queue = queues.store.findQueue(mapKeyToBytes(prefix));
    const jobs = this.#list(prefix);
    this.#dropExpired(model, jobs);
    assert.deepEqual(jobs, JOB_STATES.flatMap((state) => model.list(state)).map(toVisible));
    assert.deepEqual(queue?.settings ?? DEFAULT_SETTINGS, model.settings);
    const [ready, suspect, delayed, active, completed, failed] = JOB_STATES.map((state) => model.list(state).length);
    const rest = { workers: model.workers.size, isPaused: model.settings.paused === 1 };
    assert.deepEqual(countJobs(queues.store, queue), { waiting: ready! + suspect!, delayed, active, completed, failed, ...rest });
    const claimable = [READY, SUSPECT].map((list) => (queue === undefined ? 0 : queues.countClaimable(queue, list)));
    assert.deepEqual(claimable, [model.countClaimable("ready"), model.countClaimable("suspect")]);
    const total = claimable[0]! + claimable[1]!;
    if (total > 0 && !this.#claimable.get(prefix)) assert.ok(this.#changed.has(prefix), "idle workers are woken");
    this.#claimable.set(prefix, total);
    const ended = model.ended.splice(0).map((text) => `${prefix} ${text}`);
    assert.deepEqual(
      this.#ended.filter((text) => text.startsWith(`${prefix} `)),
      ended,
    );
  }

  /** The timer may remove the oldest finished job once it has expired, and must have done so after the slack. */
  #dropExpired(model: ModelQueue, jobs: readonly VisibleJob[]): void {
    for (const state of ["completed", "failed"] as const) {
      for (const job of model.list(state)) {
        const slackMs = jobs.some(({ id }) => id === job.id) ? RETENTION_SLACK_MS : 0;
        if (model.expiryOf(job) + slackMs > this.#model.time.wallMs) break;
        model.drop(job);
      }
    }
  }

  #list(prefix: string): VisibleJob[] {
    const { store } = this.#leader.queues;
    const queue = store.findQueue(mapKeyToBytes(prefix));
    const jobs: VisibleJob[] = [];
    for (let after: JobPosition | undefined; ;) {
      const lists = Array.from({ length: FAILED + 1 }, (_, list) => list).slice(after?.[0]);
      const page = decodeFoundJobs(listJobs(store, queue, { kind: "jobs", lists, after, limit: 3 }))!;
      jobs.push(...page.jobs.map(describeJob));
      if (!page.hasMore) return jobs;
      const { record } = page.jobs.at(-1)!;
      after = [listOf(record), record.rank, record.tiebreak];
    }
  }
}

function describeJob({ id, record, payload }: FoundJob): VisibleJob {
  const { priority, addedAt, finishedAt, attemptsMade, maxAttempts, stalls, maxStalls, deferrals, wasStalled } = record;
  const state = JOB_STATES[listOf(record)]!;
  // oxfmt-ignore
  return {
    id: mapKey(id), state, priority, options: mapKey(record.options), payload: mapKey(payload), addedAt,
    dueAt: state === "delayed" ? record.rank : 0, token: state === "active" ? record.tiebreak : 0, finishedAt,
    attemptsMade, maxAttempts, stalls, maxStalls, deferrals, wasStalled, stack: mapKey(record.stack), result: mapKey(record.result),
    errors: decodeErrors(record.errors).map(({ failedAt, error }) => ({ failedAt, error: mapKey(error) })),
  };
}

function toClaim(job: VisibleJob): Claim {
  const { token, addedAt, priority, attemptsMade, maxAttempts, stalls, maxStalls, deferrals, wasStalled } = job;
  const [id, options, payload] = [mapKeyToBytes(job.id), mapKeyToBytes(job.options), mapKeyToBytes(job.payload)];
  return { id, token, addedAt, priority, attemptsMade, maxAttempts, stalls, maxStalls, deferrals, wasStalled, options, payload };
}

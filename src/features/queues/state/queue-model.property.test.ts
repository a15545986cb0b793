/** Long runs against the reference model, and the mutants that they must detect. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { buildSimulator, WITHOUT_ASSERTIONS } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { simulate as fuzzCosts } from "../test/cost-fuzzer.ts";
import { FUZZ_TARGETS, simulate as fuzz } from "../test/queue-fuzzer.ts";
import { simulate } from "../test/queue-simulation.ts";
import { IS_SHORT, scaled, seeds, unlessShort } from "../../../../test/support/depth.ts";

const FUZZ_SEEDS = IS_SHORT ? 15 : scaled(60);
const MODEL_SEEDS = 20;
const COST_SEEDS = 4;
const STEPS = 800;
const MUTANT_SEEDS_MAX = 40;

/** @guarantee jobs */
test("queues agree with the reference model in long runs, which reach every outcome", () => {
  const outcomes = new Set<string>();
  const run = (seed: number): void => {
    try {
      for (const outcome of simulate({ seed, steps: STEPS, isTight: seed % 2 === 0 }).keys()) outcomes.add(outcome);
    } catch (error) {
      throw new Error(`seed ${seed} failed`, { cause: error });
    }
  };
  for (const seed of seeds(MODEL_SEEDS)) run(seed);
  const ackResults = ["completed", "retried", "failed", "released", "lost", "claimed ready", "claimed poison", "removed"];
  const rejected = ["maxBacklog", "queueShare", "storeCrowded", "keysLimit", "bytesLimit", "claimLost", "jobActive"];
  const controlled = [
    "canceled",
    "jobCanceled",
    "jobSuperseded",
    "requeue",
    "pauseSchedule",
    "runSchedule",
    "progress",
    "claimed ready group",
    "claimed poison group",
  ];
  const absorbed = ["unique", "throttle", "debounce", "state blocked", "missed", "overlap", "full"];
  const remote = ["confirm", "repeated report"];
  const expected = [...ackResults, ...rejected, ...controlled, ...absorbed, ...remote];
  const listMissing = (): string[] => expected.filter((outcome) => !outcomes.has(outcome));
  // Fresh seeds can miss a rare outcome, which the default ones reach.
  for (let seed = 1; seed <= MODEL_SEEDS && listMissing().length > 0; seed++) run(seed);
  assert.deepEqual(listMissing(), []);
});

/** @guarantee jobs */
test("flows, and workers with leases and with locks on one queue, agree with the reference model", () => {
  const commands = ["update", "detach", "log", "removeKey", "renewLock", "stall", "holdClaims", "publish", "trimEvents"];
  const declined = ["lockMissing", "lockMismatch", "pendingChildren", "failedChildren", "noPendingChild", "canceling"];
  const standing = ["standing claim", "withdrawClaim"];
  const missing = new Set([
    ...commands,
    ...standing,
    "importJob",
    "importChild",
    ...declined,
    "custom",
    "parentMissing",
    "parentTaken",
    "jobScheduled",
  ]);
  const run = (seed: number): void => {
    try {
      for (const outcome of simulate({ seed, steps: STEPS, isTight: false, isMixed: true }).keys()) missing.delete(outcome);
    } catch (error) {
      throw new Error(`seed ${seed} failed`, { cause: error });
    }
  };
  for (const seed of seeds(MODEL_SEEDS)) run(seed);
  for (let seed = 1; seed <= MODEL_SEEDS && missing.size > 0; seed++) run(seed);
  assert.deepEqual([...missing], []);
});

/** @guarantee jobs */
test("the fuzzer finds no entry whose cost is far above its size", () => {
  for (const seed of seeds(COST_SEEDS)) assert.doesNotThrow(() => fuzzCosts({ seed, steps: STEPS }), `seed ${seed}`);
});

for (const target of FUZZ_TARGETS) {
  /** @guarantee jobs */
  test(`queues survive many corrupt ${target}`, () => {
    for (let seed = 1; seed <= FUZZ_SEEDS; seed++) assert.doesNotThrow(() => fuzz({ seed, steps: 300, target }), `seed ${seed}`);
  });
}

for (const target of [...FUZZ_TARGETS, "nothing"] as const) {
  test(`flows and locks keep their invariants while the fuzzer corrupts ${target}`, () => {
    for (let seed = 1; seed <= FUZZ_SEEDS; seed++)
      assert.doesNotThrow(() => fuzz({ seed, steps: 300, target, isMixed: true }), `seed ${seed}`);
  });
}

/** `file` is relative to the queues' directory. */
type Mutant = readonly [name: string, file: string, find: string, replace: string];

const MODEL_MUTANTS: readonly Mutant[] = [
  [
    "a retried job loses its position",
    "jobs/job-transitions.ts",
    "job.order === 0 || this.#isOrderTaken(queue, target, job)",
    "true",
  ],
  ["an ack's token is not checked", "records/queue-store.ts", " && claimedToken === token ? ref", " ? ref"],
  [
    "a transaction is applied although its claim is lost",
    "policies/queue-admission.ts",
    'if (ref === 0) return { code: "claimLost" };',
    "if (ref === 0) return;",
  ],
  ["an overtaken ackAndClaim claims jobs", "runs/queue-workers.ts", "serial > worker.serial", "true"],
  ["a registration requeues a job that its worker has accepted", "runs/queue-workers.ts", "lastToken + 1", "lastToken"],
  [
    "the end of a lease leaves its jobs active",
    "queue-machine.ts",
    "if (ref !== 0) this.maintenance.stalledJobs.endWorker(ref, cause);",
    "",
  ],
  ["a closing worker's jobs count a stall", "runs/stalled-jobs.ts", "isDeferred || worker.isClosing)", "isDeferred)"],
  ["an unconfirmed claim uses a stall", "runs/stalled-jobs.ts", "worker.isUnconfirmed && ", "false && "],
  ["an unconfirmed claim runs a job again that allows no stall", "runs/stalled-jobs.ts", "job.maxStalls > 0 && ", ""],
  ["a report leaves no receipt", "runs/queue-workers.ts", "receipts.add(", "void ("],
  ["an edited retry keeps the old payload", "jobs/job-changes.ts", "job.payload = payload;", ""],
  [
    "a restore counts against the jobs of the old workers",
    "runs/stalled-jobs.ts",
    'endWorker(stale, "restore")',
    "endWorker(stale)",
  ],
  [
    "the global concurrency limit is off by one",
    "runs/job-claims.ts",
    "globalConcurrency - this",
    "globalConcurrency + 1 - this",
  ],
  [
    "the rate limit's window is too short",
    "runs/claim-rate-limit.ts",
    "claims, rateWindowMs, store.windowMs",
    "claims, rateWindowMs >> 1, store.windowMs",
  ],
  [
    "the end of a rate window wakes no worker",
    "runs/claim-rate-limit.ts",
    "store.listener?.onQueueChanged(queue.prefixText, undefined);",
    "",
  ],
  ["a delayed job sets no timer", "queue-machine.ts", "afterAdd(queue, command)", "afterAdd(queue, { ...command, delayMs: 0 })"],
  [
    "an idle leader logs its entry late",
    "../../../core/kv/machine/feature-dispatcher.ts",
    "(WALL_TIMERS) - (times",
    "(WALL_TIMERS) + 1 - (times",
  ],
  ["finished jobs never expire", "jobs/job-transitions.ts", "return list >= records.COMPLETED && job", "return false && job"],
  [
    "a removed job leaves its payload behind",
    "records/job-values.ts",
    "if (flags !== 0) this.#deleteValues",
    "if (false) this.#deleteValues",
  ],
  [
    "new settings are cached but not stored",
    "queue-machine.ts",
    "this.store.saveQueue(queue);\n    adaptClaimLog",
    "adaptClaimLog",
  ],
  [
    "a snapshot does not pin its records",
    "../../../core/kv/unversioned/unversioned-store.ts",
    "Math.min(this.sequence, this.#pins.lowestRevision)",
    "this.sequence",
  ],
  ["a group keeps its turn after a claim", "policies/job-groups.ts", "staysInPlace ? group.tiebreak :", "group.tiebreak ||"],
  ["jobs without a group never yield their turn", "runs/job-claims.ts", "queue.turn = store.records.sequence;", "{}"],
  [
    "a later job overtakes one that backs off at concurrency 1",
    "jobs/job-transitions.ts",
    "concurrency !== 1",
    "concurrency !== 0",
  ],
  [
    "a group's concurrency is off by one",
    "policies/job-groups.ts",
    "first !== 0 && group.running < limits",
    "first !== 0 && group.running <= limits",
  ],
  [
    "a group's rate limit is off by one",
    "policies/job-groups.ts",
    "countClaims(buckets) < rateMax",
    "countClaims(buckets) <= rateMax",
  ],
  ["new default limits do not reach the groups", "queue-machine.ts", "queue.refreshFrom = EMPTY_BYTES;", "{}"],
  ["a removed job keeps its group's slot", "jobs/job-transitions.ts", "(queue, job, job.holdsSlot)", "(queue, job, false)"],
  ["a debounced job overlaps its predecessor", "jobs/job-adds.ts", "this.#jobs.block(", "this.#jobs.enqueue("],
  ["a debounced job waits beyond its maximum", "jobs/job-adds.ts", "keyWindowMs - waitedMs", "keyWindowMs"],
  [
    "a debounced add waits for a job that backs off",
    "jobs/job-adds.ts",
    "records.BLOCKED ? found",
    "records.BLOCKED && holder.startedAt === 0 ? found",
  ],
  ["a debounced job is retried although it has a successor", "jobs/job-transitions.ts", " || this.#hasSuccessor(queue, job)", ""],
  ["a canceled job keeps its ID", "jobs/job-transitions.ts", "return list === records.CANCELED;", "return false;"],
  ["a canceled run keeps its key", "jobs/job-adds.ts", "list === records.CANCELING &&", "false &&"],
  ["groups take turns whatever they are running", "policies/job-groups.ts", "priority + running * RANK_PER_RUN", "priority"],
  ["running jobs without a group are not counted", "policies/job-groups.ts", "=== 0) ungrouped++;", "=== 0) {}"],
  ["a group can fill the backlog", "policies/group-shares.ts", "share.jobs >= maxBacklog - this.#backlog(queue)", "false"],
  [
    "a removed job stays charged to its group",
    "jobs/job-transitions.ts",
    "this.shares.refund(queue, this.#store.nameOf(queue, ref), job);",
    "",
  ],
  [
    "a paused schedule is due",
    "policies/stored-schedules.ts",
    "[FLAG_PAUSED, Number.POSITIVE_INFINITY]",
    "[FLAG_PAUSED, schedule.dueAt]",
  ],
  ["a superseded job can be retried", "jobs/job-transitions.ts", "holder !== undefined && equalBytes(holder, id)", "true"],
  ["a canceled job keeps its throttle", "jobs/deduplication-keys.ts", "? !wasDropped :", "? true :"],
  ["a canceled run can complete", "runs/run-endings.ts", "records.listOf(job) === records.CANCELING", "false"],
  ["a dead worker's canceled job runs again", "jobs/job-transitions.ts", "list === records.CANCELING ||", "false ||"],
  ["a canceled run commits its transaction", "policies/queue-admission.ts", '{ code: "jobCanceled" }', "undefined"],
  ["a canceled run is not reported", "jobs/job-changes.ts", "store.listener?.onRunCanceled(queue.prefixText);", ""],
  ["the end of a job is not reported", "jobs/job-transitions.ts", " store.reportEnd(queue, ref, job);", ""],
  ["a replaced job is not reported", "records/queue-store.ts", "this.listener.onJobChanged(", "void ("],
  [
    "a stale step advances a schedule",
    "policies/schedule-changes.ts",
    "schedule?.version !== step.version",
    "schedule === undefined",
  ],
  ["the end of a group's pause sets no timer", "queue-maintenance.ts", "  this.#jobs.groups.schedule(queue);", ""],
  [
    "a usage counter misses removed records",
    "../../../core/kv/unversioned/unversioned-store.ts",
    "if (this.#usage.isActive)",
    "if (this.#usage.isActive && sign > 0)",
  ],
];

const FUZZ_MUTANTS: readonly Mutant[] = [
  [
    "a rejected command creates its queue",
    "queue-machine.ts",
    "const rejection = ",
    "this.store.findOrCreateQueue(prefix);\nconst rejection = ",
  ],
  [
    "an ackAndClaim of an unknown worker is run",
    "policies/queue-admission.ts",
    "queue !== undefined && this.#store.findLiveWorker(queue.prefix, lease)",
    "true",
  ],
  ["a queue's budget is ignored", "policies/queue-budget.ts", "usedBytes + growthBytes <= max", "true"],
  [
    "the state depends on when memory is freed",
    "runs/job-claims.ts",
    "paused === 1 ? 0",
    "this.#store.records.table!.historyBytes > 2_000 ? 0",
  ],
];

const FLOW_MUTANTS: readonly Mutant[] = [
  ["a parent is not released", "jobs/job-flows.ts", "else this.releaseIfReady(tie);", ""],
  [
    "a parent waits for a child that was deleted",
    "jobs/job-flows.ts",
    "if (releasesParent) return void this.detach",
    "return; this.detach",
  ],
];

const MIXED_MUTANTS: readonly Mutant[] = [
  [
    "a bulk change takes a job that is newer than its listing",
    "jobs/job-changes.ts",
    "command.enteredBy ?? Infinity",
    "Infinity",
  ],
  ["claims with a lock do not count toward the rate limit", "runs/job-claims.ts", "=== 0) runs++", "=== 0 && !lockMs) runs++"],
  [
    "initial settings change an existing queue",
    "queue-machine.ts",
    "if (wantsEvents &&",
    "if (initialSettings) this.#reconfigure(queue, toInitialSettings(initialSettings));\nif (wantsEvents &&",
  ],
  [
    "an ignored add deletes a canceled job",
    "jobs/job-adds.ts",
    'if (plan.kind === "absorb")',
    'if (plan.kind === "absorb" && sameId === 0)',
  ],
  ["a parent whose children have all completed before is not released", "queue-machine.ts", "this.#adds.releaseParents();", ""],
  ["a retried child is not pending again", "jobs/job-changes.ts", "this.#jobs.flows.onRestarted(queue, id, job);", ""],
  ["the expiry of a lease ends a lock", "runs/stalled-jobs.ts", "worker.hasExpired &&", "false &&"],
  ["a standing claim never expires", "runs/standing-claims.ts", "store.windowMs < expiresAt", "true"],
  ["a withdrawn claim still stands", "runs/standing-claims.ts", "standingClaim?.lease === id.lease", "false"],
  ["an import changes another job with its ID", "jobs/job-imports.ts", "job?.addedAt !== command.addedAt", "!job"],
  ["any lock ends a run", "runs/run-endings.ts", "equalBytes(job.lock, lock) && ", ""],
  ["a job stalls while its lock holds", "runs/stalled-jobs.ts", " || records.isOwned(job, store.windowMs)", ""],
  ["a log keeps one row too many", "jobs/job-logs.ts", "rows > maxRows", "rows > maxRows + 1"],
];

const COST_MUTANTS: readonly Mutant[] = [
  ["a full entry goes on rewriting jobs", "policies/queue-admission.ts", "store.context.isEntryFull &&", "false &&"],
  ["a transaction is not charged", "policies/queue-admission.ts", " ?? this.#txnCost.charge(prefix, command)", ""],
];

for (const [checker, entry, mutants, options] of [
  ["reference model", "queue-simulation.ts", MODEL_MUTANTS, { target: "commands" }],
  ["model of mixed queues", "queue-simulation.ts", MIXED_MUTANTS, { target: "nothing", isMixed: true, isTight: false }],
  ["cost fuzzer", "cost-fuzzer.ts", COST_MUTANTS, { target: "nothing" }],
  ["fuzzer", "queue-fuzzer.ts", FUZZ_MUTANTS, { target: "commands" }],
  ["check of flows", "queue-fuzzer.ts", FLOW_MUTANTS, { target: "nothing", isMixed: true }],
] as const) {
  for (const [name, file, find, replace] of unlessShort(mutants)) {
    test(`the ${checker} detects that ${name}`, async (context) => {
      const edit = { file: path.posix.join("features/queues/state", file), find, replace };
      // The model must find a mutant by itself. The fuzzer relies on the assertions.
      const edits = checker === "fuzzer" ? [edit] : [edit, WITHOUT_ASSERTIONS];
      const built = await buildSimulator<typeof simulate & typeof fuzz>(edits, `src/features/queues/test/${entry}`);
      context.after(() => built.close());
      assert.throws(
        () => {
          for (let seed = 1; seed <= MUTANT_SEEDS_MAX; seed++)
            built.simulate({ steps: STEPS, seed, isTight: seed % 2 === 0, ...options });
        },
        checker === "fuzzer" ? Error : assert.AssertionError,
      );
    });
  }
}

/** Long runs against the reference model, and the mutants that they must detect. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { buildSimulator, WITHOUT_ASSERTIONS } from "../../../../test/simulation/mutants/mutant-bundle.ts";
import { FUZZ_TARGETS, simulate as fuzz } from "../test/queue-fuzzer.ts";
import { simulate } from "../test/queue-simulation.ts";
import { IS_SHORT, scaled, seeds, unlessShort } from "../../../../test/support/depth.ts";

const FUZZ_SEEDS = IS_SHORT ? 15 : scaled(60);
const MODEL_SEEDS = 20;
const STEPS = 800;
const MUTANT_SEEDS_MAX = 40;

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
    "promote",
    "pauseSchedule",
    "runSchedule",
    "progress",
    "claimed ready group",
    "claimed poison group",
  ];
  const absorbed = ["unique", "throttle", "debounce", "state blocked", "missed", "overlap", "full"];
  const remote = ["confirm", "repeated report", "retryEdited"];
  const expected = [...ackResults, ...rejected, ...controlled, ...absorbed, ...remote];
  const listMissing = (): string[] => expected.filter((outcome) => !outcomes.has(outcome));
  // Fresh seeds can miss a rare outcome, which the default ones reach.
  for (let seed = 1; seed <= MODEL_SEEDS && listMissing().length > 0; seed++) run(seed);
  assert.deepEqual(listMissing(), []);
});

for (const target of FUZZ_TARGETS) {
  test(`queues survive many corrupt ${target}`, () => {
    for (let seed = 1; seed <= FUZZ_SEEDS; seed++) assert.doesNotThrow(() => fuzz({ seed, steps: 300, target }), `seed ${seed}`);
  });
}

for (const target of [...FUZZ_TARGETS, "nothing"] as const) {
  test(`flows and BullMQ's queues keep their invariants while the fuzzer corrupts ${target}`, () => {
    for (let seed = 1; seed <= FUZZ_SEEDS; seed++)
      assert.doesNotThrow(() => fuzz({ seed, steps: 300, target, isExtended: true }), `seed ${seed}`);
  });
}

/** `file` is relative to the queues' directory. */
type Mutant = readonly [name: string, file: string, find: string, replace: string];

const MODEL_MUTANTS: readonly Mutant[] = [
  ["a retried job loses its position", "job-transitions.ts", "job.order === 0 || this.#isOrderTaken(queue, target, job)", "true"],
  ["an ack's token is not checked", "queue-store.ts", " && claimedToken === token ? ref", " ? ref"],
  [
    "a transaction is applied although its claim is lost",
    "queue-admission.ts",
    'if (ref === 0) return { code: "claimLost" };',
    "if (ref === 0) return;",
  ],
  ["an overtaken ackAndClaim claims jobs", "queue-machine.ts", "command.serial > worker.serial && ", ""],
  ["a registration requeues a job that its worker has accepted", "queue-machine.ts", "lastToken + 1", "lastToken"],
  [
    "the end of a lease leaves its jobs active",
    "queue-machine.ts",
    "if (ref !== 0) this.maintenance.stalledJobs.endWorker(ref);",
    "",
  ],
  ["a closing worker's jobs count a stall", "stalled-jobs.ts", "isDeferred || worker.isClosing)", "isDeferred)"],
  ["an unconfirmed claim uses a stall", "stalled-jobs.ts", "worker.isUnconfirmed && ", "false && "],
  ["an unconfirmed claim runs a job again that allows no stall", "stalled-jobs.ts", "job.maxStalls > 0 && ", ""],
  ["a report leaves no receipt", "queue-machine.ts", "jobs.receipts.add(queue, report, result.written(), fits);", ""],
  ["an edited retry keeps the old payload", "job-transitions.ts", "payload: edited, ", ""],
  ["a restore counts against the jobs of the old workers", "stalled-jobs.ts", 'endWorker(stale, "restore")', "endWorker(stale)"],
  ["the global concurrency limit is off by one", "queue-machine.ts", "globalConcurrency - this", "globalConcurrency + 1 - this"],
  [
    "the rate limit's window is too short",
    "claim-rate-limit.ts",
    "claims, rateWindowMs, store.windowMs",
    "claims, rateWindowMs >> 1, store.windowMs",
  ],
  [
    "the end of a rate window wakes no worker",
    "claim-rate-limit.ts",
    "store.listener?.onQueueChanged(queue.prefixText, undefined);",
    "",
  ],
  ["a delayed job sets no timer", "queue-machine.ts", "if (job.delayMs > 0) maintenance", "if (false) maintenance"],
  [
    "an idle leader logs its entry late",
    "../../../core/kv/machine/feature-dispatcher.ts",
    "(WALL_TIMERS) - (times",
    "(WALL_TIMERS) + 1 - (times",
  ],
  ["finished jobs never expire", "job-transitions.ts", "return list >= records.COMPLETED && job", "return false && job"],
  [
    "a removed job leaves its payload behind",
    "queue-store.ts",
    "extraBytes > 0) this.deletePayload",
    "extraBytes < 0) this.deletePayload",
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
  ["a group keeps its turn after a claim", "job-groups.ts", "staysInPlace ? group.tiebreak :", "group.tiebreak ||"],
  ["jobs without a group never yield their turn", "queue-machine.ts", "queue.turn = store.records.sequence;", "{}"],
  ["a later job overtakes one that backs off at concurrency 1", "job-transitions.ts", "concurrency !== 1", "concurrency !== 0"],
  [
    "a group's concurrency is off by one",
    "job-groups.ts",
    "first !== 0 && group.running < limits",
    "first !== 0 && group.running <= limits",
  ],
  ["a group's rate limit is off by one", "job-groups.ts", "countClaims(buckets) < rateMax", "countClaims(buckets) <= rateMax"],
  ["new default limits do not reach the groups", "queue-machine.ts", "queue.refreshFrom = EMPTY_BYTES;", "{}"],
  ["a removed job keeps its group's slot", "job-transitions.ts", "(queue, job, job.holdsSlot)", "(queue, job, false)"],
  ["a debounced job overlaps its predecessor", "job-transitions.ts", "if (isBlocked) this.block", "if (false) this.block"],
  [
    "a debounced job waits beyond its maximum",
    "job-transitions.ts",
    "job.addedAt + added.keyWindowMs - store.wallMs",
    "added.keyWindowMs",
  ],
  [
    "a debounced add waits for a job that backs off",
    "job-transitions.ts",
    ">= records.ACTIVE ? 0",
    ">= records.ACTIVE || job.startedAt > 0 ? 0",
  ],
  ["a debounced job is retried although it has a successor", "job-transitions.ts", " || this.#hasSuccessor(queue, job)", ""],
  ["a canceled job keeps its ID", "job-transitions.ts", "return list === records.CANCELED;", "return false;"],
  ["a canceled run keeps its key", "job-transitions.ts", "canceling !== undefined && equalBytes", "false && equalBytes"],
  ["groups take turns whatever they are running", "job-groups.ts", "priority + running * RANK_PER_RUN", "priority"],
  ["running jobs without a group are not counted", "job-groups.ts", "=== 0) ungrouped++;", "=== 0) {}"],
  ["a group can fill the backlog", "group-shares.ts", "share.jobs >= maxBacklog - this.#backlog(queue)", "false"],
  [
    "a removed job stays charged to its group",
    "job-transitions.ts",
    "this.shares.refund(queue, this.#store.nameOf(queue, ref), job);",
    "",
  ],
  ["a paused schedule is due", "stored-schedules.ts", "[FLAG_PAUSED, Number.POSITIVE_INFINITY]", "[FLAG_PAUSED, schedule.dueAt]"],
  ["a superseded job can be retried", "job-transitions.ts", "holder !== undefined && equalBytes(holder, id)", "true"],
  ["a canceled job keeps its throttle", "deduplication-keys.ts", "? !wasDropped :", "? true :"],
  ["a canceled run can complete", "queue-machine.ts", "records.listOf(job) === records.CANCELING", "false"],
  ["a dead worker's canceled job runs again", "job-transitions.ts", "list === records.CANCELING ||", "false ||"],
  ["a canceled run commits its transaction", "queue-admission.ts", '{ code: "jobCanceled" }', "undefined"],
  ["a canceled run is not reported", "queue-machine.ts", "store.listener?.onRunCanceled(queue.prefixText);", ""],
  ["the end of a job is not reported", "job-transitions.ts", "store.reportEnd(queue, ref, job);", ""],
  ["a replaced job is not reported", "queue-store.ts", "if (job.key.length > 0) this.listener", "if (false) this.listener"],
  ["a stale step advances a schedule", "queue-machine.ts", "schedule?.version !== step.version", "schedule === undefined"],
  ["the end of a group's pause sets no timer", "queue-maintenance.ts", "this.#jobs.groups.schedule(queue);", ""],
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
    "queue-admission.ts",
    "queue !== undefined && store.findLiveWorker(prefix, command.lease)",
    "true",
  ],
  ["a queue's budget is ignored", "queue-admission.ts", "usedBytes + growthBytes <= max", "true"],
  [
    "the state depends on when memory is freed",
    "queue-machine.ts",
    "paused === 1 ? 0",
    "this.store.records.table!.historyBytes > 2_000 ? 0",
  ],
];

const FLOW_MUTANTS: readonly Mutant[] = [
  ["a parent is not released", "job-flows.ts", "else this.releaseIfReady(tie);", ""],
  [
    "a parent waits for a child that was deleted",
    "job-flows.ts",
    "if (releasesParent) return void this.detach",
    "return; this.detach",
  ],
];

for (const [checker, entry, mutants, options] of [
  ["reference model", "queue-simulation.ts", MODEL_MUTANTS, { target: "commands" }],
  ["fuzzer", "queue-fuzzer.ts", FUZZ_MUTANTS, { target: "commands" }],
  ["check of flows", "queue-fuzzer.ts", FLOW_MUTANTS, { target: "nothing", isExtended: true }],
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
            built.simulate({ ...options, steps: STEPS, seed, isTight: seed % 2 === 0 });
        },
        checker === "fuzzer" ? Error : assert.AssertionError,
      );
    });
  }
}

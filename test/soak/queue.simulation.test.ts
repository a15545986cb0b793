/** The mutants for the queue's part of the simulated day, which features.simulation.test.ts runs. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { WITHOUT_ASSERTIONS, buildSimulator, type Edit } from "../simulation/mutants/mutant-bundle.ts";
import type { SoakGuarantee } from "../../src/features/test/soak-checker.ts";
import type { simulate } from "../../src/features/test/soak-simulation.ts";

const MUTANTS: readonly { readonly name: string; readonly violates: SoakGuarantee; readonly edits: readonly Edit[] }[] = [
  {
    /** @guarantee jobs */
    name: "a dead worker's job is dropped",
    violates: "job lost",
    edits: [
      {
        file: "features/queues/state/runs/stalled-jobs.ts",
        find: "else this.#requeueStalled(queue, ref, job, worker.info);",
        replace: "else store.deleteJob(queue, ref);",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "a worker that lost its lease does not abort its jobs",
    violates: "job owner",
    edits: [
      {
        file: "features/queues/client/worker-tenure.ts",
        find: "this.lost.onCancel(() => {",
        replace: "new Cancellation().onCancel(() => {",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "an ack is accepted without its claim",
    violates: "burst once",
    edits: [
      {
        file: "features/queues/state/records/queue-store.ts",
        find: "workerId === worker.id && claimedToken === token ? ref : 0;",
        replace: "workerId === worker.id && claimedToken === token ? ref : ref;",
      },
      WITHOUT_ASSERTIONS,
    ],
  },
  {
    /** @guarantee jobs */
    name: "a worker does not fence an ackAndClaim in doubt",
    violates: "burst finished",
    edits: [
      {
        file: "features/queues/client/dispatcher.ts",
        find: "this.#isInDoubt ||= maxJobs > 0 &&",
        replace: "this.#isInDoubt ||= false &&",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "the newest job of a priority is claimed first",
    violates: "burst order",
    edits: [
      {
        file: "features/queues/state/records/queue-records.ts",
        find: ": job.priority;",
        replace: ": job.priority - job.order / 1e9;",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "a new job wakes no worker",
    violates: "burst wakeup",
    edits: [
      {
        file: "features/queues/state/queue-machine.ts",
        find: "this.maintenance.afterAdd(queue, command);",
        replace: "return succeeded;",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "the global concurrency limit is off by one",
    violates: "job concurrency",
    edits: [
      {
        file: "features/queues/state/runs/job-claims.ts",
        find: "globalConcurrency - this.#store.count",
        replace: "globalConcurrency + 1 - this.#store.count",
      },
      WITHOUT_ASSERTIONS,
    ],
  },
  {
    /** @guarantee jobs */
    name: "the rate limit's window is too short",
    violates: "job rate",
    edits: [
      {
        file: "features/queues/state/runs/claim-rate-limit.ts",
        find: "leaseDeadline(nowMs, rateWindowMs)",
        replace: "leaseDeadline(nowMs, rateWindowMs / 2)",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "a later job of a group overtakes one that backs off",
    violates: "group order",
    edits: [{ file: "features/queues/state/jobs/job-transitions.ts", find: "concurrency !== 1", replace: "concurrency !== 0" }],
  },
  {
    /** @guarantee jobs */
    name: "a group's concurrency limit is off by one",
    violates: "group limit",
    edits: [
      {
        file: "features/queues/state/policies/job-groups.ts",
        find: "ownLimits.concurrency ?? settings.groupConcurrency",
        replace: "1 + (ownLimits.concurrency ?? settings.groupConcurrency)",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "a debounced add during a run is dropped",
    violates: "debounce",
    edits: [
      {
        file: "features/queues/state/jobs/job-adds.ts",
        find: "return this.#follow(queue, id, added, plan.key);",
        replace: "return { isAdded: false, id: plan.key.job };",
      },
    ],
  },
  {
    /** @guarantee jobs */
    name: "the cancellation of a running job is not stored",
    violates: "cancellation",
    edits: [
      {
        file: "features/queues/state/jobs/job-changes.ts",
        find: "{ ...job, list: queue.id + records.CANCELING }",
        replace: "job",
      },
    ],
  },
  {
    name: "a job's progress is not stored",
    violates: "checkpoint",
    edits: [
      { file: "features/queues/state/jobs/job-changes.ts", find: "store.saveProgress(queue, ref, job, value);", replace: "" },
    ],
  },
  {
    name: "a schedule adds no job for a late occurrence",
    violates: "stored schedule",
    edits: [{ file: "features/queues/node/schedule-planner.ts", find: "> policy.misfireGraceMs", replace: "> 1_000" }],
  },
];

/** Some mutants show only if a fault hits a long job, which not every seed does soon. */
const SEEDS_MAX = 4;

for (const { name, violates, edits } of MUTANTS) {
  test(`the soak simulation detects that ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>(edits, "src/features/test/soak-simulation.ts");
    context.after(() => built.close());
    for (let seed = 1; seed <= SEEDS_MAX; seed++) {
      const { violations } = await built.simulate({ seed, hours: 1, stopOn: violates });
      if (violations.some(({ guarantee }) => guarantee === violates)) return context.diagnostic(`detected by seed ${seed}`);
    }
    assert.fail(`not detected within ${SEEDS_MAX} seeds`);
  });
}

/**
 * The busy queue of a simulated day. Its workers pipeline their ackAndClaim commands, and its bursts of short jobs coincide with
 * the instants at which half of the faults strike, so that the outcomes of ackAndClaim commands are lost.
 */
import type { Client } from "../../../client/client.ts";
import { EngineError } from "../../../errors.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import type { SoakChecker } from "../../test/soak-checker.ts";
import { NEVER_GIVE_UP, type QueueReplica } from "./soak-queue.ts";
import { SOAK_SCHEDULE_INTERVAL_MS } from "../../test/soak-replica.ts";
import { QUEUE_PIPELINE_CONCURRENCY_MIN } from "../client/dispatcher.ts";

const COMPLETIONS = "burst-completions/";
const BURST_JOBS_MAX = 80;
/** Longer than a call's timeout, so that a worker outlives an ackAndClaim in doubt. */
const TTL_MS = 20_000;
/** By the end of a quiet period, every job of this age has finished, and no fault has affected the bursts of the calm time. */
const FINISHED_MS = 30_000;
const CALM_MS = 11_000;
const START_MS_MAX = 1_000;

interface BurstJob {
  readonly id: string;
  readonly priority: number;
  readonly isStaged: boolean;
  token?: number;
  startedAt?: number;
}

interface Burst {
  readonly addedAt: number;
  readonly jobs: readonly BurstJob[];
  isAcknowledged: boolean;
}

/** One per simulation. */
export class SoakBursts {
  /** While set, every replica adds its largest burst, which together is more than the workers can claim at once. */
  isFlooding = false;
  /** The process that last started a job. */
  lastWorker: QueueReplica["process"] | undefined;
  readonly #checker: SoakChecker;
  readonly #bursts = new Set<Burst>();
  readonly #jobs = new Map<string, BurstJob>();

  constructor(checker: SoakChecker) {
    this.#checker = checker;
  }

  start({ engine, process, random, owner }: QueueReplica): void {
    const checker = this.#checker;
    const { scheduler } = process.machine;
    const queue = engine.queue<number>("bursts", { defaults: NEVER_GIVE_UP });
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => void process.applicationClock.setTimer(ms, resolve));
    const onError = (error: unknown): void =>
      checker.check(
        isOutage(error) || EngineError.is(error, "LOST") || EngineError.is(error, "REJECTED"),
        "error",
        String(error),
      );
    queue.work({ concurrency: QUEUE_PIPELINE_CONCURRENCY_MIN, leaseTtlMs: TTL_MS, onError }, async ({ id }, { token, stage }) => {
      this.lastWorker = process;
      const job = this.#jobs.get(id);
      checker.check(job !== undefined && token !== job.token, "burst once", `job ${id} ran again with token ${token}`);
      if (job !== undefined) Object.assign(job, { token, startedAt: scheduler.now });
      if (job?.isStaged === true) stage({ success: [{ increment: COMPLETIONS + id }] });
      await sleep(random.below(5));
    });
    const produce = async (): Promise<void> => {
      for (let count = 0; ; count++) {
        const leadMs = random.below(12);
        await sleep(SOAK_SCHEDULE_INTERVAL_MS - ((scheduler.now + leadMs) % SOAK_SCHEDULE_INTERVAL_MS));
        if (!this.isFlooding && random.chance(0.85)) continue;
        const jobs = Array.from({ length: this.isFlooding ? BURST_JOBS_MAX : 1 + random.below(BURST_JOBS_MAX) }, (_, at) => {
          return { id: `${owner}/${count}/${at}`, priority: random.below(2), isStaged: random.chance(0.2) };
        });
        const burst = { addedAt: scheduler.now, jobs, isAcknowledged: false };
        this.#bursts.add(burst);
        for (const job of jobs) this.#jobs.set(job.id, job);
        const success = jobs.map(({ id, priority }) => queue.addOp(burst.addedAt, { id, priority }));
        await engine.txn({ success }).then(() => (burst.isAcknowledged = true), onError);
      }
    };
    produce().catch(onError);
  }

  /** Called at the end of each quiet period. */
  async check(client: Client, now: number): Promise<void> {
    const checker = this.#checker;
    for (const state of ["waiting", "active"] as const)
      for (const { id, data } of (await client.queue("bursts").list({ state })).jobs)
        checker.check(now - (data as number) < FINISHED_MS, "burst finished", `job ${id} is still ${state} at ${now} ms`);
    const { kvs } = await client.range({ prefix: COMPLETIONS });
    const completions = new Map(kvs.map((kv) => [kv.key.slice(COMPLETIONS.length), kv.text()]));
    for (const [id, count] of completions) checker.check(count === "1", "burst once", `job ${id} by ${now} ms`);
    for (const burst of this.#bursts) {
      const ageMs = now - burst.addedAt;
      if (ageMs < CALM_MS && ageMs > START_MS_MAX) this.#checkCalm(burst);
      if (ageMs < FINISHED_MS) continue;
      this.#bursts.delete(burst);
      for (const { id, token, isStaged } of burst.jobs) {
        const isDone = isStaged ? completions.has(id) : token !== undefined;
        checker.check(isDone || !burst.isAcknowledged, "burst finished", `job ${id} has not completed at ${now} ms`);
        if (isDone) checker.count("burst jobs completed");
        this.#jobs.delete(id);
      }
      const staged = burst.jobs.filter(({ id }) => completions.has(id));
      if (staged.length > 0) await client.txn({ success: staged.map(({ id }) => ({ delete: COMPLETIONS + id })) });
    }
  }

  #checkCalm({ addedAt, jobs }: Burst): void {
    let lastToken = 0;
    for (const { id, token, startedAt = Number.POSITIVE_INFINITY } of jobs.toSorted((a, b) => a.priority - b.priority)) {
      this.#checker.check(startedAt - addedAt < START_MS_MAX, "burst wakeup", `job ${id} waited for ${startedAt - addedAt} ms`);
      if (token === undefined) continue;
      this.#checker.check(token > lastToken, "burst order", `job ${id} was claimed before its predecessor`);
      lastToken = token;
    }
    this.#checker.count("calm bursts");
  }
}

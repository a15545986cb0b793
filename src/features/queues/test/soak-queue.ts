/** The queue's part of a simulated day: every replica adds bursts of jobs and runs a worker. */
import type { ErrorContext } from "../../../client/background-work.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { EngineError } from "../../../errors.ts";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import type { Client } from "../../../client/client.ts";
import type { QueueJobContext } from "../api.ts";
import type { SoakChecker } from "../../test/soak-checker.ts";
import type { FaultyProcess } from "../../../testing/test/faulty-process.ts";

const GLOBAL_CONCURRENCY = 4;
const RATE_LIMIT = { max: 5, windowMs: 2_000 };
/** The leader's clock may run 2% fast, and is rounded. */
const RATE_WINDOW_MS_MIN = 0.97 * RATE_LIMIT.windowMs;
const COMPLETIONS = "completions/";
/** A clock step can delay a job beyond one quiet period, and a backlog beyond the next. */
const QUIET_PERIODS_MAX = 3;
export const NEVER_GIVE_UP = { maxAttempts: 1_000, maxStalls: 1_000, backoff: { delayMs: 500, factor: 1 } };

export interface QueueReplica {
  readonly engine: Client;
  readonly process: FaultyProcess;
  readonly random: SimRandom;
  readonly owner: string;
}

interface Run {
  readonly id: string;
  /** Whether the handler has reason to believe that it owns the job. */
  isOwner(): boolean;
}

/** One per simulation. */
export class SoakQueue {
  readonly #checker: SoakChecker;
  /** The acknowledged jobs whose completion has not been seen, with the number of quiet periods since. */
  readonly #pending = new Map<string, number>();
  readonly #completed = new Set<string>();
  readonly #tokens = new Map<string, number>();
  readonly #runs = new Set<Run>();
  /** Each claim happened between these two times. */
  #claims: { readonly token: number; readonly addedAt: number; readonly startedAt: number }[] = [];

  constructor(checker: SoakChecker) {
    this.#checker = checker;
  }

  start(replica: QueueReplica, isAwake: () => boolean): void {
    const { engine, process, random, owner } = replica;
    const queue = engine.queue<number>("soak", {
      defaults: NEVER_GIVE_UP,
      keepCompleted: { maxCount: 20 },
      globalConcurrency: GLOBAL_CONCURRENCY,
      rateLimit: RATE_LIMIT,
    });
    const sleep = (ms: number): Promise<void> => new Promise((resolve) => void process.applicationClock.setTimer(ms, resolve));
    const onError = (error: unknown, { jobId }: ErrorContext): void =>
      this.#checker.check(jobId !== undefined || isOutage(error), "error", String(error));
    queue.work({ concurrency: 2, onError }, async ({ id, data }, context) => {
      const { signal, token } = context;
      const run = { id, isOwner: () => isAwake() && !signal.aborted };
      this.#onStarted(run, context);
      this.#claims.push({ token, addedAt: data, startedAt: process.machine.scheduler.now });
      context.stage({ success: [{ increment: COMPLETIONS + id }] });
      // Deliberately ignores the signal.
      await sleep(random.below(random.chance(0.06) ? 30_000 : 400));
      this.#runs.delete(run);
      if (random.chance(0.1)) throw new Error("the handler failed");
    });
    const add = async (id: string): Promise<void> => {
      const options = { id, priority: random.below(3), delayMs: random.chance(0.2) ? random.below(3_000) : 0 };
      const { now } = process.machine.scheduler;
      await (random.chance(0.2) ? engine.txn({ success: [queue.addOp(now, options)] }) : queue.add(now, options));
      this.#checker.count("jobs added");
      if (!this.#completed.has(id)) this.#pending.set(id, 0);
    };
    const onAddError = (error: unknown): void =>
      this.#checker.check(EngineError.is(error) && (error.isRetryable || error.mayHaveApplied), "error", String(error));
    const produce = async (): Promise<void> => {
      for (let burst = 0; ; burst++) {
        await sleep(random.below(80_000));
        await Promise.all(
          Array.from({ length: 1 + random.below(8) }, (_, job) => add(`${owner}/${burst}/${job}`).catch(onAddError)),
        );
      }
    };
    produce().catch(onAddError);
  }

  #onStarted(run: Run, { token }: QueueJobContext): void {
    const checker = this.#checker;
    const { id } = run;
    const owners = [...this.#runs].filter((other) => other.isOwner());
    checker.count(this.#tokens.has(id) ? "jobs run again" : "jobs started");
    checker.check(token !== this.#tokens.get(id), "job owner", `job ${id} ran twice with token ${token}`);
    checker.check(!owners.some((other) => other.id === id), "job owner", `job ${id} started while another worker owned it`);
    checker.check(owners.length < GLOBAL_CONCURRENCY, "job concurrency", `job ${id} started while ${owners.length} were running`);
    this.#tokens.set(id, token);
    this.#runs.add(run);
  }

  /** Called at the end of each quiet period. */
  async check(client: Client, when: string): Promise<void> {
    const checker = this.#checker;
    for (const kv of (await client.delete({ prefix: COMPLETIONS }, { prevKv: true })).prevKvs) {
      const id = kv.key.slice(COMPLETIONS.length);
      checker.check(kv.text() === "1" && !this.#completed.has(id), "job completed twice", `job ${id} ${when}`);
      checker.count("jobs completed");
      this.#completed.add(id);
      this.#pending.delete(id);
    }
    for (const [id, periods] of this.#pending) {
      checker.check(periods < QUIET_PERIODS_MAX, "job lost", `job ${id} has not completed ${when}`);
      this.#pending.set(id, periods + 1);
    }
    this.#checkRate();
  }

  /** Tokens order the claims, so each claim happened after every job claimed up to that point was added. */
  #checkRate(): void {
    const claims = this.#claims.toSorted((a, b) => a.token - b.token);
    let earliest = 0;
    for (const [at, { addedAt }] of claims.entries()) {
      earliest = Math.max(earliest, addedAt);
      const windowMs = (claims[at + RATE_LIMIT.max]?.startedAt ?? Number.POSITIVE_INFINITY) - earliest;
      this.#checker.check(windowMs >= RATE_WINDOW_MS_MIN, "job rate", `${RATE_LIMIT.max + 1} claims within ${windowMs} ms`);
    }
    this.#claims = claims.slice(-RATE_LIMIT.max);
  }
}

/** The queue of a simulated day that has groups, debounced and canceled jobs, checkpoints and a stored schedule. */
import type { Client } from "../../../client/client.ts";
import type { Queue, QueueJob, QueueJobContext } from "../api.ts";
import { EngineError } from "../../../errors.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import type { SoakChecker, SoakGuarantee } from "../../test/soak-checker.ts";
import { NEVER_GIVE_UP, type QueueReplica } from "./soak-queue.ts";

const EFFECTS = "tenant-effects/";
/** The queue's default is 1. */
const CONCURRENCY: Readonly<Record<string, number>> = { a: 1, b: 1, wide: 2 };
const INTERVAL_MS = 5_000;
/** A clock step can delay a job beyond one quiet period, and a backlog beyond the next. */
const QUIET_PERIODS_MAX = 3;

/** Completing a job increments the key of its effect, or sets it to the job's version. */
interface TenantJob {
  readonly effect: string;
  readonly version?: number;
  /** The ID of the job that must finish first. */
  readonly after?: string | undefined;
}

/** What an effect must be after a few quiet periods. */
interface Expectation {
  readonly guarantee: SoakGuarantee;
  readonly value: string | undefined;
  periods: number;
}

/** One per simulation. */
export class SoakTenants {
  readonly #checker: SoakChecker;
  readonly #expected = new Map<string, Expectation>();
  readonly #effects = new Map<string, string>();
  /** By job: its highest token, the lowest token of the next job of its group, and its last acknowledged progress. */
  readonly #tokens = new Map<string, number>();
  readonly #successorTokens = new Map<string, number>();
  readonly #checkpoints = new Map<string, number>();
  #lastOccurrenceMs: number | undefined;

  constructor(checker: SoakChecker) {
    this.#checker = checker;
  }

  start({ engine, process, random, owner }: QueueReplica): void {
    const options = { defaults: NEVER_GIVE_UP, groupConcurrency: 1, keepCompleted: { maxCount: 0 } };
    const queue = engine.queue<TenantJob>("tenants", options);
    const sleep = (maxMs: number): Promise<void> =>
      new Promise((resolve) => void process.applicationClock.setTimer(random.below(maxMs), resolve));
    const onError = (error: unknown): void => this.#checker.check(isOutage(error), "error", String(error));
    queue.work({ concurrency: 3, onError: (error, { jobId }) => jobId ?? onError(error) }, async (job, context) => {
      this.#onStarted(job, context);
      await this.#checkActiveJobs(queue);
      if (random.chance(0.5)) await this.#saveCheckpoint(job, context);
      const { effect, version } = job.data;
      const key = EFFECTS + effect + (job.scheduledAt?.getTime() ?? "");
      context.stage({ success: [version === undefined ? { increment: key } : { put: key, value: String(version) }] });
      // Deliberately ignores the signal.
      await sleep(job.group === undefined ? 3_000 : 400);
      if (random.chance(0.15)) throw new Error("the handler failed");
      return random.chance(0.1) ? context.snooze(300) : undefined;
    });
    const groupOf = (): string => random.pick(Object.keys(CONCURRENCY));
    const produce = async (name: string): Promise<void> => {
      await queue.configureGroup("wide", { concurrency: CONCURRENCY["wide"] });
      const policy = { group: "ticks", ifMissed: "all", ifOverlapping: "allow" } as const;
      await queue.upsertSchedule("tick", { everyMs: INTERVAL_MS }, { effect: "@" }, policy);
      if (random.chance(0.1)) await queue.pauseGroup(groupOf(), { forMs: 2_000 });
      const [choice, group] = [random.below(3), random.chance(0.5) ? groupOf() : undefined];
      if (choice === 0) await this.#addBurst(engine, queue, name, groupOf());
      else if (choice === 1) await this.#debounce(queue, name, group, sleep);
      else await this.#addAndCancel(queue, name, group, sleep);
    };
    void (async () => {
      for (let count = 0; ; count++) {
        await sleep(20_000);
        await produce(`${owner}/${count}`).catch((error: unknown) => EngineError.is(error, "CLOSED") || onError(error));
      }
    })();
  }

  async #addBurst(engine: Client, queue: Queue<TenantJob>, name: string, group: string): Promise<void> {
    const ids = [0, 1, 2, 3].map((at) => `${name}/${at}`);
    const isOrdered = CONCURRENCY[group] === 1;
    // Priorities must not reorder a group.
    const success = ids.map((id, at) =>
      queue.addOp({ effect: id, after: isOrdered ? ids[at - 1] : undefined }, { id, group, priority: -at }),
    );
    await engine.txn({ success });
    for (const id of ids) this.#expect(id, "group progress", "1");
  }

  /** Nothing is expected after an error, because an add in doubt may be applied at any time. */
  async #debounce(
    queue: Queue<TenantJob>,
    key: string,
    group: string | undefined,
    sleep: (maxMs: number) => Promise<void>,
  ): Promise<void> {
    for (let version = 1; version <= 4; version++) {
      await sleep(1_500);
      await queue.add({ effect: key, version }, { group, debounce: { key, delayMs: 400 } });
    }
    this.#expect(key, "debounce", "4");
  }

  async #addAndCancel(
    queue: Queue<TenantJob>,
    id: string,
    group: string | undefined,
    sleep: (maxMs: number) => Promise<void>,
  ): Promise<void> {
    await queue.add({ effect: id }, { id, group });
    await sleep(1_500);
    this.#expect(id, "cancellation", (await queue.cancel(id)) ? undefined : "1");
  }

  #expect(effect: string, guarantee: SoakGuarantee, value: string | undefined): void {
    this.#expected.set(effect, { guarantee, value, periods: 0 });
  }

  /** Tokens order the claims, even if a paused process starts its handler late. */
  #onStarted({ id, data: { after, version }, progress }: QueueJob<TenantJob>, { token }: QueueJobContext): void {
    const checker = this.#checker;
    const isLast = token < (this.#successorTokens.get(id) ?? Infinity);
    const isNext = after === undefined || token > (this.#tokens.get(after) ?? 0);
    checker.check(isLast && isNext, "group order", `job ${id} was claimed out of order`);
    this.#tokens.set(id, Math.max(token, this.#tokens.get(id) ?? 0));
    if (after !== undefined) this.#successorTokens.set(after, Math.min(token, this.#successorTokens.get(after) ?? token));
    // A debounced job that is replaced keeps its ID, but not its progress.
    const checkpoint = this.#checkpoints.get(`${id} ${version}`) ?? token;
    if (checkpoint >= token) return;
    checker.check(Number(progress) >= checkpoint, "checkpoint", `job ${id} resumed at ${String(progress)}, not ${checkpoint}`);
    checker.count("checkpoints resumed");
  }

  async #saveCheckpoint({ id, data }: QueueJob<TenantJob>, { token, setProgress }: QueueJobContext): Promise<void> {
    const key = `${id} ${data.version}`;
    await setProgress(token);
    this.#checkpoints.set(key, Math.max(token, this.#checkpoints.get(key) ?? 0));
  }

  async #checkActiveJobs(queue: Queue<TenantJob>): Promise<void> {
    const { jobs } = await queue.list({ state: "active" });
    for (const { group, key } of jobs) {
      const running = jobs.filter((job) => job.group === group).length;
      this.#checker.check(
        group === undefined || running <= (CONCURRENCY[group] ?? 1),
        "group limit",
        `${running} jobs of ${group} ran`,
      );
      const overlaps = key !== undefined && jobs.filter((job) => job.key === key).length > 1;
      this.#checker.check(!overlaps, "debounce", `two jobs of ${key} overlapped`);
    }
  }

  /** Called at the end of each quiet period. */
  async check(client: Client, when: string): Promise<void> {
    const checker = this.#checker;
    for (const kv of (await client.delete({ prefix: EFFECTS }, { prevKv: true })).prevKvs) {
      const effect = kv.key.slice(EFFECTS.length);
      if (effect.startsWith("@")) this.#onOccurrence(Number(effect.slice(1)), kv.text());
      else this.#effects.set(effect, kv.text());
    }
    for (const [effect, expected] of this.#expected) {
      if (++expected.periods < QUIET_PERIODS_MAX) continue;
      const { guarantee, value } = expected;
      const found = this.#effects.get(effect);
      checker.check(found === value, guarantee, `the effect of ${effect} is ${found}, not ${value}, ${when}`);
      checker.count(value === undefined ? "jobs canceled" : `${guarantee} effects`);
      this.#expected.delete(effect);
      this.#effects.delete(effect);
    }
  }

  /** The schedule's group runs its jobs in order. */
  #onOccurrence(timeMs: number, runs: string): void {
    const expectedMs = (this.#lastOccurrenceMs ?? timeMs - INTERVAL_MS) + INTERVAL_MS;
    this.#checker.check(
      timeMs === expectedMs && runs === "1",
      "stored schedule",
      `${timeMs} ran ${runs} times, and ${expectedMs} was next`,
    );
    this.#checker.count("stored occurrences");
    this.#lastOccurrenceMs = timeMs;
  }
}

/** Generates the steps of a BullMQ program, each from the jobs that the previous one left on Redis. */
import { UnrecoverableError, type FlowJob, type Job, type JobsOptions, type Queue, type RepeatOptions } from "bullmq";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { DEDUPLICATION_IDS, LONG_TTL_MS, readDependencies, STATES, UNORDERED_STATES } from "./side.ts";
import type { JobKey, QueueObservation, Side, State } from "./side.ts";

export interface Step {
  /** Empty for a flow. */
  readonly queue: string;
  readonly id?: string;
  readonly method: string;
  readonly args: readonly unknown[];
  run(side: Side): Promise<unknown>;
}

const REUSED_IDS = ["x", "y", "z"];
const SCHEDULER_IDS = ["s1", "s2"];
const DELAYS_MS = [20, 500, 500, 5_000];
const FAILURE_OPTIONS = [
  "failParentOnFailure",
  "continueParentOnFailure",
  "ignoreDependencyOnFailure",
  "removeDependencyOnFailure",
] as const;
const VALUES = [undefined, null, 0, "text", { nested: [1, "é"] }];

/** The steps that every program has, with their weights. */
const CORE = { add: 6, fetch: 5, complete: 5, fail: 4, readJob: 2, readQueue: 1 };
/** Each program has about half of these, so that none of them hides the effects of the others in all programs. */
const OPTIONAL = {
  addBulk: 1,
  addFlow: 4,
  addChild: 2,
  release: 3,
  retry: 2,
  reschedule: 2,
  update: 2,
  remove: 2,
  detach: 1,
  clean: 1,
  limit: 1,
  schedule: 2,
  deduplicate: 5,
};

type StepKind = keyof typeof CORE | keyof typeof OPTIONAL;

export const step = (target: Pick<Step, "queue" | "id">, method: string, args: readonly unknown[], run: Step["run"]): Step => ({
  ...target,
  method,
  args,
  run,
});

const keyOf = (job: Job): JobKey => ({ queue: job.queueName, id: job.id! });

type ArgumentsOf<Method> = Method extends (...args: infer Args) => unknown ? Args : never;

/** BullMQ modifies some of its arguments, so each side gets a copy. */
const invoke = (target: object, method: string, args: unknown): Promise<unknown> =>
  Reflect.apply(Reflect.get(target, method) as () => Promise<unknown>, target, structuredClone(args) as unknown[]);

export const onQueue = <Name extends keyof Queue & string>(
  queue: string,
  method: Name,
  ...args: ArgumentsOf<Queue[Name]>
): Step => step({ queue }, method, args, (side) => invoke(side.queue(queue), method, args));

export const onJob = <Name extends keyof Job>(key: JobKey, method: Name, ...args: ArgumentsOf<Job[Name]>): Step =>
  step(key, method, args, async (side) => invoke(await side.job(key), method, args));

export class Program {
  readonly #random: SimRandom;
  readonly #queues: readonly string[];
  readonly #kinds: readonly StepKind[];
  #observed: readonly QueueObservation[] = [];
  #lastId = 0;

  constructor(seed: number, queues: readonly string[]) {
    this.#random = new SimRandom(seed);
    this.#queues = queues;
    const weights = [...Object.entries(CORE), ...Object.entries(OPTIONAL).filter(() => this.#random.chance(0.55))];
    this.#kinds = weights.flatMap(([kind, weight]) => Array.from({ length: weight }, () => kind as StepKind));
  }

  /** Returns how much time passes before the next step. It is never 0, so no two jobs finish at the same time. */
  nextPauseMs(): number {
    return this.#random.chance(0.85) ? 1 : this.#random.pick([19, 20, 499, 500, 3_000]);
  }

  nextStep(observed: readonly QueueObservation[]): Step {
    this.#observed = observed;
    const kind = this.#random.pick(this.#kinds);
    if (this.#jobs(STATES).length === 0 && !/^(?:add|schedule)/.test(kind)) return this.add();
    const needsActiveJob = kind === "complete" || kind === "fail" || kind === "release";
    return needsActiveJob && this.#jobs(["active"]).length === 0 ? this.fetch() : this[kind]();
  }

  add(): Step {
    return onQueue(this.#queue(), "add", this.#name(), this.#value(), this.#addOptions());
  }

  addBulk(): Step {
    const jobs = this.#several(() => ({ name: this.#name(), data: this.#value(), opts: this.#addOptions() }));
    return onQueue(this.#queue(), "addBulk", jobs);
  }

  deduplicate(): Step {
    const [queue, id] = [this.#queue(), this.#random.pick(DEDUPLICATION_IDS)];
    if (this.#random.chance(0.05)) return onQueue(queue, "removeDeduplicationKey", id);
    if (this.#random.chance(0.05)) return onJob(this.#key(), "removeDeduplicationKey");
    const modes = { ttl: [LONG_TTL_MS], extend: [true], replace: [true], reschedule: [true], keepLastIfActive: [true] };
    const options = { ...this.#addOptions(), ...this.#some(0.4, { delay: DELAYS_MS }) };
    return onQueue(queue, "add", this.#name(), this.#value(), { ...options, deduplication: { id, ...this.#some(0.3, modes) } });
  }

  addFlow(): Step {
    const orphans = this.#random.shuffle(this.#jobs(STATES).filter((job) => !job.parentKey && /^[a-z]\d*$/.test(job.id!)));
    const createNode = (depth: number): FlowJob => {
      const isLeaf = depth === 2 || (depth === 1 && this.#random.chance(0.7));
      const adopted = isLeaf && this.#random.chance(0.1) ? orphans.pop() : undefined;
      // Without an ID, BullMQ would choose a random one.
      const jobId = adopted?.id ?? `f${++this.#lastId}`;
      return {
        queueName: adopted?.queueName ?? this.#queue(),
        name: this.#name(),
        data: this.#value(),
        opts: { ...this.#jobOptions(), ...(depth > 0 && this.#failureOption()), jobId },
        ...(!isLeaf && { children: this.#several(() => createNode(depth + 1), 2) }),
      };
    };
    if (this.#random.chance(0.85)) {
      const flow = createNode(0);
      return step({ queue: "" }, "addFlow", [flow], (side) => side.flows.add(structuredClone(flow)));
    }
    const flows = [createNode(0), createNode(0)];
    return step({ queue: "" }, "addFlows", flows, (side) => side.flows.addBulk(structuredClone(flows)));
  }

  addChild(): Step {
    const parent = this.#key(["active", "waiting-children"]);
    const options = { ...this.#jobOptions(), ...this.#failureOption(), parent: { id: parent.id, queue: `bull:${parent.queue}` } };
    const jobs = this.#jobs(STATES);
    const owned = jobs.filter(({ parentKey }) => jobs.some((job) => `${job.queueQualifiedName}:${job.id}` === parentKey));
    const child = this.#random.chance(0.1) ? this.#random.shuffle(owned).find(({ id }) => id!.startsWith("f")) : undefined;
    if (child === undefined) return onQueue(this.#queue(), "add", this.#name(), this.#value(), options);
    return onQueue(child.queueName, "add", "again", {}, { ...options, jobId: child.id! });
  }

  fetch(): Step {
    const { queue } = this.#key(["waiting", "prioritized", "delayed"]);
    const isLimited = this.#kinds.includes("limit") && this.#random.chance(0.3);
    return step({ queue }, "getNextJob", [{ isLimited }], (side) => side.fetch(queue, isLimited));
  }

  complete(): Step {
    const [key, value, fetchNext] = [this.#key(["active"]), this.#value(), this.#random.chance(0.4)];
    const wrongToken = this.#random.chance(0.05) ? "wrong" : undefined;
    return step(key, "moveToCompleted", [value, { fetchNext, wrongToken }], (side) =>
      side.finish(key, (job, token) => job.moveToCompleted(value, wrongToken ?? token, fetchNext)),
    );
  }

  fail(): Step {
    const [key, message, fetchNext] = [this.#key(["active"]), `failure ${++this.#lastId}`, this.#random.chance(0.4)];
    const error = Object.assign(this.#random.chance(0.2) ? new UnrecoverableError(message) : new Error(message), {
      stack: message,
    });
    return step(key, "moveToFailed", [error.name, { fetchNext }], (side) =>
      side.finish(key, (job, token) => job.moveToFailed(error, token, fetchNext)),
    );
  }

  /** Gives up an active job without an outcome, or keeps it longer. */
  release(): Step {
    const [key, delayMs, child] = [this.#key(["active"]), this.#random.pick([0, ...DELAYS_MS]), this.#key()];
    const calls: Record<string, (job: Job, token: string) => Promise<unknown>> = {
      moveToDelayed: (job, token) => job.moveToDelayed(Date.now() + delayMs, token),
      // It returns the rest of a rate limit's TTL.
      moveToWait: async (job, token) => (await job.moveToWait(token)) > 0,
      moveToWaitingChildren: (job, token) => job.moveToWaitingChildren(token),
      waitForChild: (job, token) => job.moveToWaitingChildren(token, { child: { id: child.id, queue: `bull:${child.queue}` } }),
      extendLock: (job, token) => job.extendLock(token, LONG_TTL_MS),
    };
    const [name, call] = this.#random.pick(Object.entries(calls));
    return step(key, name, [{ delayMs, child }], async (side) => call(await side.job(key), side.token(key)));
  }

  retry(): Step {
    const state = this.#random.pick(["failed", "failed", "completed"] as const);
    const key = this.#key([state]);
    if (this.#random.chance(0.3))
      return onQueue(key.queue, "retryJobs", { state, ...this.#some(0.4, { count: [1, 2], timestamp: [Date.now() - 20] }) });
    return onJob(key, "retry", state, this.#some(0.3, { resetAttemptsMade: [true], resetAttemptsStarted: [true] }));
  }

  reschedule(): Step {
    const [delayed, waiting] = [this.#key(["delayed"]), this.#key(["waiting", "prioritized", "delayed"])];
    return this.#random.pick([
      onJob(delayed, "promote"),
      onJob(delayed, "changeDelay", this.#random.pick([0, ...DELAYS_MS])),
      onJob(waiting, "changePriority", this.#some(0.5, { priority: [0, 1, 2, 3], lifo: [true] })),
      onJob(waiting, "changePriority", { priority: this.#random.below(3) }),
      onQueue(delayed.queue, "promoteJobs", this.#some(0.5, { count: [1, 2] })),
    ]);
  }

  update(): Step {
    const key = this.#key(["active"]);
    const log = onJob(key, "log", `line ${++this.#lastId}`);
    return this.#random.pick([
      onJob(key, "updateData", { version: this.#lastId }),
      onJob(key, "updateProgress", this.#random.pick([50, { step: 2 }, "half", true])),
      onJob(key, "clearLogs", this.#random.below(2)),
      log,
      log,
      log,
    ]);
  }

  remove(): Step {
    const key = this.#key();
    return onQueue(key.queue, "remove", key.id, { removeChildren: this.#random.chance(0.5) });
  }

  detach(): Step {
    const children = this.#jobs(STATES).filter(({ parentKey }) => parentKey);
    if (children.length > 0 && this.#random.chance(0.6))
      return onJob(keyOf(this.#random.pick(children)), "removeChildDependency");
    return onJob(this.#key(["waiting-children"]), "removeUnprocessedChildren");
  }

  clean(): Step {
    const queue = this.#queue();
    if (this.#random.chance(0.2)) return onQueue(queue, "drain", this.#random.chance(0.5));
    const state = this.#random.pick(["completed", "failed", "wait", "prioritized", "delayed", "active"] as const);
    return onQueue(queue, "clean", this.#random.pick([0, 0, 10, 1_000]), this.#random.pick([0, 1, 2, 100]), state);
  }

  limit(): Step {
    const queue = this.#queue();
    return this.#random.pick([
      onQueue(queue, "pause"),
      onQueue(queue, "resume"),
      onQueue(queue, "resume"),
      onQueue(queue, "setGlobalConcurrency", 1 + this.#random.below(2)),
      onQueue(queue, "removeGlobalConcurrency"),
      onQueue(queue, "setGlobalRateLimit", 4, LONG_TTL_MS),
      onQueue(queue, "removeGlobalRateLimit"),
      onQueue(queue, "rateLimit", LONG_TTL_MS),
      onQueue(queue, "removeRateLimitKey"),
      onQueue(queue, "removeRateLimitKey"),
    ]);
  }

  schedule(): Step {
    const [queue, id, now] = [this.#queue(), this.#random.pick(SCHEDULER_IDS), Date.now()];
    if (this.#random.chance(0.2)) return onQueue(queue, "removeJobScheduler", id);
    const repeat: RepeatOptions = {
      ...this.#random.pick([
        { every: 500 },
        { every: 2_000 },
        { every: 500, offset: 100 },
        { pattern: "* * * * * *", tz: "UTC" },
      ]),
      ...this.#some(0.2, { limit: [1, 3], startDate: [now + 700], endDate: [now + 4_000] }),
    };
    const { delay: _, ...opts } = this.#jobOptions();
    return onQueue(queue, "upsertJobScheduler", id, repeat, { name: this.#name(), data: this.#value(), opts });
  }

  readJob(): Step {
    const key = this.#key();
    const [start, end, isAscending] = this.#range();
    return step(key, "getters", [start, end, isAscending], async (side) => {
      const job = await side.job(key);
      return {
        state: await job.getState(),
        is: await Promise.all([job.isWaiting(), job.isDelayed(), job.isActive(), job.isCompleted(), job.isFailed()]),
        logs: await side.queue(key.queue).getJobLogs(key.id, start, end, isAscending),
        dependencies: await readDependencies(job),
        dependencyCounts: await job.getDependenciesCount(),
        values: await job.getChildrenValues(),
        failures: await job.getIgnoredChildrenFailures(),
      };
    });
  }

  readQueue(): Step {
    const [name, range] = [this.#queue(), this.#range()];
    return step({ queue: name }, "getters", range, async (side) => {
      const queue = side.queue(name);
      const orderedStates = STATES.filter((state) => !UNORDERED_STATES.includes(state));
      return {
        ranges: await Promise.all(orderedStates.map((state) => queue.getRanges([state], ...range))),
        count: await queue.count(),
        priorities: await queue.getCountsPerPriority([0, 1, 2, 3]),
        isPaused: await queue.isPaused(),
        isMaxed: await queue.isMaxed(),
        isRateLimited: (await queue.getRateLimitTtl(2)) > 0,
        concurrency: await queue.getGlobalConcurrency(),
        rateLimit: await queue.getGlobalRateLimit(),
        schedulers: await queue.getJobSchedulers(...range),
        schedulerCount: await queue.getJobSchedulersCount(),
        scheduler: await queue.getJobScheduler(SCHEDULER_IDS[0]!),
      };
    });
  }

  #queue(): string {
    return this.#queues[this.#random.chance(0.7) ? 0 : 1]!;
  }

  #name(): string {
    return this.#random.pick(["email", "report"]);
  }

  #value(): unknown {
    return this.#random.pick([...VALUES.keys()].map((at) => ({ value: VALUES[at] }))).value;
  }

  #range(): [start: number, end: number, isAscending: boolean] {
    return [this.#random.pick([0, 0, 1, 2]), this.#random.pick([-1, -1, 0, 2]), this.#random.chance(0.5)];
  }

  #several<T>(create: () => T, maxCount = 3): T[] {
    return Array.from({ length: 1 + this.#random.below(maxCount) }, create);
  }

  /** Includes each property with the given probability, with one of its values. */
  #some<T extends object>(probability: number, choices: { [Name in keyof T]: readonly T[Name][] }): Partial<T> {
    const chosen = Object.entries<readonly unknown[]>(choices).filter(() => this.#random.chance(probability));
    return Object.fromEntries(chosen.map(([name, values]) => [name, this.#random.pick(values)])) as Partial<T>;
  }

  #jobs(states: readonly State[]): Job[] {
    return this.#observed.flatMap(({ jobs }) => states.flatMap((state) => jobs[state]));
  }

  /** Usually returns a job in one of these states, and otherwise any other, or one that may not exist. */
  #key(states: readonly State[] = STATES): JobKey {
    const candidates = [this.#jobs(states), this.#jobs(STATES)].find((jobs) => jobs.length > 0 && this.#random.chance(0.9));
    return candidates ? keyOf(this.#random.pick(candidates)) : { queue: this.#queue(), id: this.#random.pick(REUSED_IDS) };
  }

  #failureOption(): JobsOptions {
    return this.#random.chance(0.7) ? { [this.#random.pick(FAILURE_OPTIONS)]: true } : {};
  }

  #jobOptions(): JobsOptions {
    const retention = [true, false, 1, 2, { age: 1 }, { age: 2, count: 2 }, { age: 1, limit: 1 }];
    const backoff = [20, { type: "fixed", delay: 500 }, { type: "exponential", delay: 20 }];
    return {
      ...this.#some(0.2, { priority: [1, 2, 3], lifo: [true], delay: DELAYS_MS, keepLogs: [1, 2], stackTraceLimit: [1] }),
      ...this.#some(0.2, { removeOnComplete: retention, removeOnFail: retention }),
      ...this.#some(0.35, { attempts: [2, 3], backoff }),
    };
  }

  #addOptions(): JobsOptions {
    return { ...this.#jobOptions(), ...this.#some(0.2, { jobId: REUSED_IDS }) };
  }
}

/**
 * Turns one queue of Redis into items, each of which is stored at once, and only once. A parent first waits for its children,
 * whatever its state, and is moved there when all are recorded. Workers that are already running therefore never start it early.
 */
import { EngineError } from "../../../../errors.ts";
import { BULLMQ_OPENING } from "../../../queues/client/bullmq-opening.ts";
import { IMPORTED_LOG_ROWS_MAX, type ImportCommand } from "../../../queues/commands/import-commands.ts";
import type { AddCommand } from "../../../queues/commands/job-commands.ts";
import { growthOfImport, growthOfJob, logicalBytes } from "../../../queues/state/policies/job-growth.ts";
import type { JobKey } from "../job-keys.ts";
import { fromFields, jobIdOf, toSchedulerPut } from "../job-schedulers.ts";
import type { QueueClient } from "../queue-client.ts";
import { changeMetadata } from "../queue-metadata.ts";
import type { RedisImportCounts } from "./api.ts";
import { toFingerprint, type ImportLedger, type LedgerItem } from "./import-ledger.ts";
import { identify, toChildCommand, toJobCommands, toState, type ImportTarget } from "./imported-job.ts";
import type { RedisJobPosition, RedisChild, RedisJob, RedisQueue, RedisScheduler, RedisSource } from "./redis-source.ts";

const PAGE_JOBS = 100;
/** Old producers may go on adding jobs to Redis for a while. New IDs leave this many numbers to those. */
const NUMBERS_LEFT_TO_REDIS = 1_000_000;
const RENAMED_ID_PREFIX = "redis-";
const SETTINGS = new Set(["paused", "concurrency", "max", "duration"]);
const HELD = { state: "waitingForChildren", at: 0 } as const;

export interface ImportItem extends LedgerItem {
  /** What it counts as, unless it turns out to be a duplicate. */
  readonly counts: readonly (keyof RedisImportCounts)[];
  /** Its share of the quota. */
  readonly bytes: number;
}

export interface ImportContext {
  readonly source: RedisSource;
  readonly ledger: ImportLedger;
  readonly queues: readonly RedisQueue[];
  /** Whether an earlier import has completed, so that the application is running on d-engine. */
  readonly isRepeated: boolean;
  /** Reports an item that is left out. A first import throws instead, once it has begun to write. */
  onProblem(problem: string): void;
  onJobsDone(count: number): void;
}

/** A job that cannot be imported. The message says why, and what to do. */
class UnimportableJob extends Error {}

export class QueueImport implements ImportTarget {
  readonly origin: RedisQueue;
  readonly queue: QueueClient;
  jobs: RedisJobPosition[] = [];
  readonly #context: ImportContext;
  /** By the ID of the job with which each continues. */
  readonly #schedulers = new Map<string, RedisScheduler>();
  /** The IDs of the jobs that have children. check() finds them. */
  readonly #parents = new Set<string>();
  /** The IDs in `#schedulers` for which check() has found a job. */
  readonly #scheduled = new Set<string>();
  /** The IDs of the jobs that cannot be imported. */
  readonly #skipped = new Set<string>();
  /** Whether IDs can be taken here. Most imports fill a new queue, and need not look each job up. */
  #hasOwnJobs = true;

  constructor(context: ImportContext, origin: RedisQueue, queue: QueueClient) {
    this.#context = context;
    this.origin = origin;
    this.queue = queue;
  }

  parseKey(key: string): JobKey {
    const known = this.#context.queues.filter((each) => key.startsWith(`${each.key}:`));
    const length = known.length === 0 ? key.lastIndexOf(":") : Math.max(...known.map((each) => each.key.length));
    return { queue: key.slice(0, length), id: key.slice(length + 1) };
  }

  async list(): Promise<void> {
    const { source } = this.#context;
    for (const scheduler of await source.listSchedulers(this.origin)) {
      const jobId = jobIdOf(scheduler.id, scheduler.next);
      // BullMQ 5 names the repeatable jobs of such a key by a checksum, from which version 6 cannot find their scheduler. The
      // job schedulers of its earlier releases look the same, except for the IDs of their jobs.
      const mayBeLegacy = scheduler.fields["ic"] === undefined && scheduler.id.split(":").length > 2;
      const isLegacy = mayBeLegacy && !(await source.hasJob(this.origin, jobId));
      if (scheduler.fields["name"] !== undefined && !isLegacy) this.#schedulers.set(jobId, scheduler);
      else
        this.#report(
          `has the repeatable job ${scheduler.id} in a format that BullMQ 6 cannot continue: remove it with ` +
            "removeRepeatableByKey() of BullMQ 5, and create it with upsertJobScheduler()",
        );
    }
    this.jobs = await source.listJobs(this.origin);
  }

  /** Yields every item that is new, and reports each problem. */
  async *check(): AsyncGenerator<ImportItem> {
    await this.#findOwnJobs();
    for await (const page of this.#read(this.jobs)) {
      const children = await this.#context.source.readChildren(this.origin, page);
      for (const [at, { id, state }] of page.entries()) {
        if (children[at]!.length > 0 || state === "waitingChildren") this.#parents.add(id);
        if (this.#schedulers.has(id)) this.#scheduled.add(id);
      }
      yield* (await Promise.all(page.map((job, at) => this.#toItems(job, children[at]!)))).flat();
    }
    yield* await this.#idleSchedulers();
  }

  /** Must precede the items. Both steps can be repeated after a kill. */
  async prepare(): Promise<void> {
    const { source, ledger } = this.#context;
    await this.queue.send({
      kind: "configure",
      ...BULLMQ_OPENING,
      reservedNumbers: this.origin.lastNumber + NUMBERS_LEFT_TO_REDIS,
    });
    await this.#findOwnJobs();
    const fingerprint = this.#fingerprint("settings");
    const settings = Object.entries(await source.readMetadata(this.origin)).filter(([field]) => SETTINGS.has(field));
    await ledger.refresh();
    if (!ledger.has(fingerprint)) await changeMetadata(this.queue, Object.fromEntries(settings));
    await ledger.commit([{ fingerprint, ops: [] }]);
  }

  /** Those of all queues must precede any other job. */
  async *parentItems(): AsyncGenerator<ImportItem> {
    for await (const page of this.#read(this.jobs.filter(({ id }) => this.#parents.has(id)))) {
      const children = await this.#context.source.readChildren(this.origin, page);
      yield* (await Promise.all(page.map((job, at) => this.#toItems(job, children[at]!)))).flat();
      // These must be in their states before a child can release them. The others wait for their turn in the order.
      yield* page.filter(({ state }) => state === "failed" || state === "delayed").flatMap((job) => this.#toMove(job));
    }
  }

  async *otherItems(): AsyncGenerator<ImportItem> {
    for await (const page of this.#read(this.jobs)) {
      const items = page.map(async (job) => (this.#parents.has(job.id) ? this.#toMove(job) : await this.#toItems(job, [])));
      yield* (await Promise.all(items)).flat();
    }
    yield* await this.#idleSchedulers();
  }

  async #findOwnJobs(): Promise<void> {
    const { waiting, delayed, active, completed, failed, canceled } = await this.queue.calls.counts();
    this.#hasOwnJobs = waiting + delayed + active + completed + failed + canceled > 0;
  }

  async *#read(jobs: readonly RedisJobPosition[]): AsyncGenerator<RedisJob[]> {
    for (let start = 0; start < jobs.length; start += PAGE_JOBS) {
      const page = jobs.slice(start, start + PAGE_JOBS);
      yield await this.#context.source.readJobs(this.origin, page, IMPORTED_LOG_ROWS_MAX + 1);
      if (jobs === this.jobs) this.#context.onJobsDone(page.length);
    }
  }

  async #toItems(job: RedisJob, children: readonly RedisChild[]): Promise<ImportItem[]> {
    const { ledger } = this.#context;
    const { id, json } = job;
    const scheduler = this.#schedulers.get(id);
    // A scheduler and its job arrive together, so that it neither ends nor has two jobs.
    const fingerprint = scheduler ? this.#fingerprint("scheduler", scheduler.id) : this.#fingerprint("job", id, json.timestamp);
    try {
      const items = ledger.has(fingerprint) ? [] : [await this.#toJobItem(job, fingerprint)];
      for (const child of children) {
        const childFingerprint = this.#fingerprint("child", id, json.timestamp, child.key);
        if (ledger.has(childFingerprint)) continue;
        if (child.state === "pending") await this.#checkRelative(this.parseKey(child.key).queue);
        items.push(this.#toItem(childFingerprint, id, [toChildCommand(this, job, child)]));
      }
      return items;
    } catch (error) {
      if (error instanceof UnimportableJob) this.#report(`has job ${id}, ${error.message}`);
      else if (!EngineError.is(error, "INVALID_ARGUMENT")) throw error;
      else this.#report(`has job ${id}, which cannot be stored (${error.message}): let it run, or remove it, in Redis`);
      this.#skipped.add(id);
      return [];
    }
  }

  async #toJobItem(job: RedisJob, fingerprint: string): Promise<ImportItem> {
    const { id, json, state } = job;
    const isParent = this.#parents.has(id);
    const scheduler = this.#schedulers.get(id);
    if (json.parent !== undefined && state !== "failed") await this.#checkRelative(json.parent.queueKey);
    const own = this.#hasOwnJobs ? await this.queue.getJob(id) : undefined;
    // With the same time, another process has just imported it, and the ledger drops this item.
    if (own !== undefined && own.record.addedAt !== identify(job).addedAt) {
      const [isNumbered, isInFlow] = [/^\d+$/.test(id), isParent || json.parent !== undefined];
      if (isNumbered && !isInFlow && this.#context.isRepeated) return await this.#toRenamedItem(job, fingerprint);
      if (isNumbered || isInFlow)
        throw new UnimportableJob("but another job has that ID in d-engine: remove one of them, and import before adding jobs");
      return toDuplicate(fingerprint);
    }
    const item = { ...this.#toItem(fingerprint, id, toJobCommands(this, job, isParent ? HELD : toState(job))), counts: [state] };
    return scheduler === undefined ? item : await this.#withScheduler(item, scheduler, json.data);
  }

  /**
   * No numbers were reserved in a queue that Redis did not have at the first import. Rejecting its late job would keep the
   * application from starting again.
   */
  #toRenamedItem(job: RedisJob, fingerprint: string): Promise<ImportItem> {
    /**
     * @message imports late jobs whose numbers are taken
     * The old and the new release have both created this queue after the first import. The old one's job `7` has arrived as
     * `redis-7`, and runs as usual.
     */
    this.queue.warn(`imports late jobs whose numbers are taken under IDs that start with ${RENAMED_ID_PREFIX}`);
    return this.#toJobItem({ ...job, id: RENAMED_ID_PREFIX + job.id }, fingerprint);
  }

  #toMove(job: RedisJob): ImportItem[] {
    if (job.state === "waitingChildren" || this.#skipped.has(job.id)) return [];
    const fingerprint = this.#fingerprint("move", job.id, job.json.timestamp);
    return [this.#toItem(fingerprint, job.id, [{ kind: "importJob", ...identify(job), ...toState(job) }])];
  }

  /** Those that have no job, because they have reached their limit or their end. */
  async #idleSchedulers(): Promise<ImportItem[]> {
    const items: ImportItem[] = [];
    for (const [jobId, scheduler] of this.#schedulers) {
      const item = this.#toItem(this.#fingerprint("scheduler", scheduler.id), jobId, []);
      if (this.#scheduled.has(jobId) || this.#context.ledger.has(item.fingerprint)) continue;
      items.push(await this.#withScheduler(item, scheduler, "{}"));
    }
    return items;
  }

  async #withScheduler(item: ImportItem, { id, next, fields }: RedisScheduler, jobData: string): Promise<ImportItem> {
    // BullMQ 5's `repeat` option counts no iterations, and passes the data from each job to the next.
    const isRepeatable = fields["ic"] === undefined;
    const put = toSchedulerPut(this.queue, id, fromFields(isRepeatable ? { ...fields, ic: "1", data: jobData } : fields, next));
    if (isRepeatable) {
      const advice = "if you upsert it under another ID, remove this one with removeJobScheduler(), or it runs twice";
      /**
       * @message imports the repeatable job
       * A repeatable job of BullMQ 5 became a job scheduler. If your code upserts it under another ID, it runs twice until
       * you call `removeJobScheduler()` for the imported one.
       */
      this.queue.warn(`imports the repeatable job ${fields["name"]} of BullMQ 5 as the job scheduler ${id}; ${advice}`);
    }
    if ((await this.queue.client.get(put.put)) !== undefined) return toDuplicate(item.fingerprint);
    const bytes = item.bytes + logicalBytes({ keys: 1, bytes: Buffer.byteLength(put.put + put.value) });
    return { ...item, ops: [...item.ops, put], unlessKey: put.put, counts: [...item.counts, "schedulers"], bytes };
  }

  #toItem(fingerprint: string, id: string, commands: readonly (AddCommand | ImportCommand)[]): ImportItem {
    const { key, calls } = this.queue.context;
    const growths = commands.map((command) =>
      command.kind === "add" ? growthOfJob(key, command) : growthOfImport(key, command),
    );
    const bytes = growths.reduce((sum, growth) => sum + logicalBytes(growth), 0);
    return { fingerprint, ops: commands.map((command) => calls.toOp(id, command)), counts: [], bytes };
  }

  /** A queue that has been obliterated cannot be included. Its jobs are then missing here, as they are in Redis. */
  async #checkRelative(queueKey: string): Promise<void> {
    const { queues, source } = this.#context;
    if (queues.some(({ key }) => key === queueKey) || !(await source.hasQueue(queueKey))) return;
    throw new UnimportableJob(`whose flow continues in ${queueKey}: include that in the options prefix and queues`);
  }

  #fingerprint(...identity: readonly (string | number)[]): string {
    return toFingerprint(this.queue.context.name, ...identity);
  }

  #report(problem: string): void {
    this.#context.onProblem(`queue ${this.origin.name} ${problem}`);
  }
}

function toDuplicate(fingerprint: string): ImportItem {
  return { fingerprint, ops: [], counts: ["duplicates"], bytes: 0 };
}

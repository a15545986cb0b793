/** One attempt to import a set of queues: it checks all of them, and then stores their items in batches. */
import { BORROWED_POOL_SHARE } from "../../../../core/limits.ts";
import { EngineError } from "../../../../errors.ts";
import type { DetailLookupResults } from "../../../queues/state/reads/detail-lookups.ts";
import type { QueueClient } from "../queue-client.ts";
import type { RedisImportCounts, RedisImportOptions, RedisImportProgress, RedisImportResult } from "./api.ts";
import { FINGERPRINT_LENGTH, type ImportLedger } from "./import-ledger.ts";
import { QueueImport, type ImportContext, type ImportItem } from "./queue-import.ts";
import type { RedisQueue, RedisSource } from "./redis-source.ts";

/** Within the defaults of `limits.maxTxnOps` and `limits.maxRequestBytes`. A larger item is sent alone. */
const BATCH = { maxItems: 60, maxBytes: 512 << 10 };
/** What the ledger takes for an item, with its part of a batch's key. */
const LEDGER_ITEM_BYTES = FINGERPRINT_LENGTH + 8;
const PROBLEMS_MAX = 20;
const NO_COUNTS = { waiting: 0, prioritized: 0, delayed: 0, waitingChildren: 0, failed: 0, schedulers: 0, duplicates: 0 };
const WORKER_PROBLEMS = {
  connected: "still has a worker on Redis: stop all old workers first, or jobs would run twice",
  locked: "has a job that is still locked on Redis: stop its worker, or if that has been killed, wait for its lockDuration",
};

/** What a queue has, and what its import needs. */
type Demand = DetailLookupResults["space"] & { readonly name: string; unfinishedBytes: number; failedBytes: number };

export interface ImportSetting
  extends Pick<ImportContext, "source" | "ledger" | "queues" | "isRepeated">, Pick<RedisImportOptions, "onProgress"> {
  openQueue(origin: RedisQueue): QueueClient;
}

export function importError(problems: readonly string[]): EngineError {
  const list = problems.length === 1 ? ` ${problems[0]}` : problems.map((problem) => `\n  * ${problem}`).join("");
  /**
   * @message cannot import from Redis
   * @message another job has that ID
   * Nothing was imported. The guide (docs/bullmq.md#if-the-import-fails) explains each cause, such as `another
   * job has that ID`.
   */
  return new EngineError("REJECTED", `cannot import from Redis:${list}`, { reason: "import" });
}

export class ImportRun implements ImportContext {
  /** Set if check() has found a problem that concerns more than one item, so that nothing may be written. */
  isBlocked = false;
  readonly source: RedisSource;
  readonly ledger: ImportLedger;
  readonly queues: readonly RedisQueue[];
  readonly isRepeated: boolean;
  readonly #onProgress: RedisImportOptions["onProgress"];
  readonly #imports: readonly QueueImport[];
  readonly #problems = new Set<string>();
  readonly #counts = new Map<string, Record<keyof RedisImportCounts, number>>();
  #progress: RedisImportProgress = { phase: "checking", doneJobs: 0, totalJobs: 0 };

  constructor(setting: ImportSetting) {
    this.source = setting.source;
    this.ledger = setting.ledger;
    this.queues = setting.queues;
    this.isRepeated = setting.isRepeated;
    this.#onProgress = setting.onProgress;
    this.#imports = setting.queues.map((origin) => new QueueImport(this, origin, setting.openQueue(origin)));
  }

  onProblem(problem: string): void {
    if (this.#progress.phase === "importing" && !this.isRepeated) throw importError([problem]);
    if (this.#problems.size < PROBLEMS_MAX) this.#problems.add(problem);
  }

  #block(problem: string): void {
    this.isBlocked = true;
    this.onProblem(problem);
  }

  onJobsDone(count: number): void {
    this.#progress = { ...this.#progress, doneJobs: this.#progress.doneJobs + count };
    this.#onProgress?.(this.#progress);
  }

  /** Writes nothing. */
  async check(): Promise<RedisImportResult> {
    // A worker that stops later may have run some of the listed jobs.
    await this.#checkWorkers();
    await this.#list();
    // The space is read before the ledger, so that what another process imports in between does not count twice.
    const demands = await Promise.all(this.#imports.map(readSpace));
    await this.ledger.refresh();
    let items = 0;
    for (const [at, each] of this.#imports.entries()) {
      for await (const { counts, bytes } of each.check()) {
        demands[at]![counts.includes("failed") ? "failedBytes" : "unfinishedBytes"] += bytes;
        this.#count(each, counts);
        items++;
      }
    }
    for (const problem of checkSpace(demands, items * LEDGER_ITEM_BYTES)) this.#block(problem);
    await this.#checkWorkers();
    return this.#takeResult();
  }

  /** Leaves out the items that have a problem. check() must not have set `isBlocked`. */
  async write(): Promise<RedisImportResult> {
    this.#progress = { ...this.#progress, phase: "importing", doneJobs: 0 };
    for (const each of this.#imports) await each.prepare();
    for (const each of this.#imports) await this.#store(each, each.parentItems());
    for (const each of this.#imports) await this.#store(each, each.otherItems());
    return this.#takeResult();
  }

  async #checkWorkers(): Promise<void> {
    for (const queue of this.queues) {
      const found = await this.source.findWorkers(queue);
      if (found !== undefined) this.#block(`queue ${queue.name} ${WORKER_PROBLEMS[found]}`);
    }
  }

  async #list(): Promise<void> {
    for (const each of this.#imports) await each.list();
    // Parents are listed last, so a flow that is added in the meantime never has its children imported without them.
    for (const each of this.#imports) each.jobs = each.jobs.concat(await this.source.listWaitingParents(each.origin));
    this.#progress = { ...this.#progress, totalJobs: this.#imports.reduce((sum, { jobs }) => sum + jobs.length, 0) };
  }

  async #store(owner: QueueImport, items: AsyncIterable<ImportItem>): Promise<void> {
    for await (const batch of toBatches(items)) {
      for (const [{ counts }, isStored] of await this.ledger.commit(batch)) {
        const isDuplicate = !isStored && counts.length > 0;
        this.#count(owner, isDuplicate ? ["duplicates"] : counts);
        /**
         * @message already has some of the jobs or schedulers in Redis
         * The same IDs exist on both sides, and d-engine kept its own. If they are different jobs, add the missing ones
         * under new IDs.
         */
        if (isDuplicate) owner.queue.warn("already has some of the jobs or schedulers in Redis, and keeps its own");
      }
    }
  }

  #count({ queue }: QueueImport, kinds: ImportItem["counts"]): void {
    for (const kind of kinds) {
      const counts = this.#counts.get(queue.context.name) ?? { ...NO_COUNTS };
      counts[kind]++;
      this.#counts.set(queue.context.name, counts);
    }
  }

  #takeResult(): RedisImportResult {
    const queues = Object.fromEntries(this.#counts);
    let jobs = 0;
    for (const each of this.#counts.values())
      jobs += each.waiting + each.prioritized + each.delayed + each.waitingChildren + each.failed;
    this.#counts.clear();
    return { jobs, queues, problems: [...this.#problems] };
  }
}

async function readSpace({ origin, queue }: QueueImport): Promise<Demand> {
  return { ...(await queue.calls.lookUp({ kind: "space" })), name: origin.name, unfinishedBytes: 0, failedBytes: 0 };
}

/** Applies the rules of queue-budget.ts to the store as it would be after the import. */
function* checkSpace(demands: readonly Demand[], ledgerBytes: number): Generator<string> {
  const failedBytes = demands.reduce((sum, each) => sum + each.failedBytes, 0);
  const otherBytes = demands.reduce((sum, each) => sum + each.unfinishedBytes, ledgerBytes);
  const advice = "or give the process more memory, or raise limits.maxDataBytes";
  for (const { name, usedBytes, freeBytes, unfinishedBytes } of demands) {
    const maxBytes = (2 * (freeBytes - (otherBytes - unfinishedBytes)) - usedBytes) / 3;
    if (unfinishedBytes > Math.max(0, maxBytes))
      yield `queue ${name} needs ${describeShortage(unfinishedBytes, maxBytes)}: let the old workers run some jobs, ${advice}`;
  }
  const maxBytes = (demands[0]?.spareFailedBytes ?? 0) - otherBytes * BORROWED_POOL_SHARE;
  if (failedBytes > Math.max(0, maxBytes))
    yield `the failed jobs need ${describeShortage(failedBytes, maxBytes)}: remove some with clean() on Redis, ${advice}`;
}

function describeShortage(bytes: number, maxBytes: number): string {
  return `${formatMib(bytes)}, but there is space for ${formatMib(maxBytes)}`;
}

function formatMib(bytes: number): string {
  return `${(Math.max(0, bytes) / 2 ** 20).toFixed(1)} MiB`;
}

async function* toBatches(items: AsyncIterable<ImportItem>): AsyncGenerator<ImportItem[]> {
  let batch: ImportItem[] = [];
  let bytes = 0;
  for await (const item of items) {
    if (batch.length === BATCH.maxItems || bytes + item.bytes > BATCH.maxBytes) {
      yield batch;
      batch = [];
      bytes = 0;
    }
    batch.push(item);
    bytes += item.bytes;
  }
  yield batch;
}

/**
 * Imports BullMQ's queues from Redis. docs/bullmq.md#4-import-your-jobs is the guide.
 *
 * Redis is read twice, first to check and then to write, so memory holds only IDs and one page of jobs. Adding the jobs again
 * through BullMQ would lose their IDs, attempts and due times.
 */
import type { Client } from "../../../../client/client.ts";
import {
  checkCallback,
  checkFlag,
  checkNonEmptyString,
  checkOptions,
  checkSignal,
  checkTimeout,
  describeValue,
} from "../../../../client/validation.ts";
import { EngineError, invalidArgument } from "../../../../errors.ts";
import { selectDatabase } from "../connection-options.ts";
import { DEFAULT_PREFIX } from "../job-keys.ts";
import { QueueClient, warn } from "../queue-client.ts";
import { SharedClient } from "../shared-client.ts";
import type { RedisImportOptions, RedisImportResult } from "./api.ts";
import { toFingerprint, IMPORT_PREFIX, ImportLedger } from "./import-ledger.ts";
import { importError, ImportRun } from "./import-run.ts";
import { RedisSource, type RedisQueue } from "./redis-source.ts";

const KNOWN: ReadonlySet<string> = new Set(["connection", "prefix", "queues", "dryRun", "onProgress", "timeoutMs", "signal"]);

/**
 * Copies the waiting, prioritized, delayed and failed jobs, the flows, the schedulers and the pauses that BullMQ 5 or 6 has
 * stored in Redis, and changes nothing there. Await it before you create a Queue or a Worker. Each job arrives once, however
 * often and from however many processes it is called, so an application can call it at every start.
 *
 * Rejects with REJECTED, before it has written anything, if a worker is still using Redis or the jobs do not fit. Rejects with
 * UNAVAILABLE if Redis cannot be read. Once an earlier call has completed, it instead warns, imports what it can, and returns the
 * `problems`. Also rejects with INVALID_ARGUMENT or ABORTED.
 *
 * A job that was active when its worker died waits again. Deduplication IDs keep their remaining TTL, except those of
 * finished jobs. Schedulers keep their next run and their count. Only the first import copies a queue's pause and
 * limits, and a change in Redis after a job's import has no effect. Of a long log, the newest 4,000 rows or 256 KiB
 * arrive.
 *
 * If Redis denies `CLIENT LIST`, a worker counts as connected for one `stalledInterval`. The check for space knows
 * only the quota, so `maxBacklog` or a user's limit can stop an import midway. The next call continues it. After a
 * complete import, an unreachable Redis costs each start `timeoutMs` and a warning.
 *
 * @experimental
 * @example
 * const { jobs } = await importFromRedis(engine, { connection: { url: process.env.REDIS_URL } });
 */
export async function importFromRedis(
  client: Client | PromiseLike<Client>,
  options: RedisImportOptions,
): Promise<RedisImportResult> {
  checkImportOptions(options);
  const opened = await new SharedClient(client).opened;
  const source = new RedisSource(options);
  try {
    const database = selectDatabase(opened, options.connection);
    const result = await importNewJobs(database, source, options);
    /**
     * @message importFromRedis() keeps the number of the database
     * Your queues and workers see the imported jobs only if they have the same `connection.db`.
     */
    if (database !== opened && result.jobs > 0)
      warn(opened, "importFromRedis() keeps the number of the database, so your queues and workers need the same connection.db");
    return result;
  } finally {
    source.close();
  }
}

async function importNewJobs(client: Client, source: RedisSource, options: RedisImportOptions): Promise<RedisImportResult> {
  const { prefix = DEFAULT_PREFIX, queues: names, dryRun = false, onProgress } = options;
  const prefixes = [...new Set([prefix].flat())];
  const findQueues = async (): Promise<RedisQueue[]> =>
    (await Promise.all(prefixes.map((each) => source.findQueues(each, names)))).flat();
  const openQueue = ({ key }: RedisQueue): QueueClient => new QueueClient(client, key);
  // This key has the version of the queues that the last complete import has seen.
  const markerKey = `${IMPORT_PREFIX}completed/${toFingerprint(JSON.stringify([prefixes, names]))}`;
  const completed = (await client.get(markerKey))?.text();
  const isRepeated = completed !== undefined;
  const importOnce = async (): Promise<RedisImportResult> => {
    const queues = await findQueues();
    warnOfMissingQueues(client, queues, prefixes, names);
    if (versionOf(queues) === completed) return { jobs: 0, queues: {}, problems: [] };
    const run = new ImportRun({ source, ledger: new ImportLedger(client), queues, isRepeated, onProgress, openQueue });
    const plan = await run.check();
    if (dryRun) return plan;
    if (run.isBlocked || (plan.problems.length > 0 && !isRepeated)) throw importError(plan.problems);
    const result = await run.write();
    // The next call tries again what was left out.
    if (result.problems.length === 0) await client.put(markerKey, versionOf(queues));
    for (const problem of result.problems) warn(client, `importFromRedis() has left an item in Redis: ${problem}`);
    /**
     * @message something is still adding jobs to Redis
     * The newest jobs may have been left behind. Stop the old producer, and import again.
     */
    if (versionOf(await findQueues()) !== versionOf(queues))
      warn(
        client,
        "something is still adding jobs to Redis; stop it, and call importFromRedis() again, or restart, to import them",
      );
    return result;
  };
  try {
    return await importOnce();
  } catch (error) {
    // The application has already moved, so it must start whatever Redis holds.
    if (!isRepeated || dryRun || !EngineError.is(error) || error.code === "ABORTED" || error.code === "CLOSED") throw error;
    /**
     * @message An earlier import has completed
     * Redis is unreachable, so the import was skipped. If you have retired Redis, remove the call.
     */
    const advice =
      "An earlier import has completed, so this start continues. If Redis is gone, remove the call of importFromRedis()";
    warn(client, `${error.message}. ${advice}`);
    return { jobs: 0, queues: {}, problems: [error.message] };
  }
}

/** It changes with every add. */
function versionOf(queues: readonly RedisQueue[]): string {
  return toFingerprint(JSON.stringify(queues.map(({ key, lastNumber }) => [key, lastNumber])));
}

function warnOfMissingQueues(
  client: Client,
  found: readonly RedisQueue[],
  prefixes: readonly string[],
  names: readonly string[] = [],
): void {
  const missing = [
    ...prefixes.filter((each) => !found.some(({ prefix }) => prefix === each)).map((prefix) => `with the prefix ${prefix}`),
    ...names.filter((each) => !found.some(({ name }) => name === each)).map((name) => `named ${name}`),
  ];
  /**
   * @message importFromRedis() has found no queue
   * Nothing was imported (docs/bullmq.md#4-import-your-jobs) for that name or prefix. Check the options `connection`, `prefix`
   * and `queues`.
   */
  if (missing.length > 0)
    warn(
      client,
      `importFromRedis() has found no queue ${missing.join(", or ")}; check its options connection, prefix and queues`,
    );
}

function checkImportOptions(options: RedisImportOptions): void {
  checkOptions(options ?? null, KNOWN, "options");
  const { connection, prefix = [], queues = [], onProgress } = options;
  if (typeof connection !== "object" || connection === null)
    throw invalidArgument("connection", 'must be the connection that BullMQ has used, such as { url: "redis://localhost" }');
  if (!Array.isArray(queues as unknown))
    throw invalidArgument("queues", `must be an array of names, got ${describeValue(queues)}`);
  for (const name of queues) checkNonEmptyString(name, "queues");
  for (const each of [prefix].flat()) checkNonEmptyString(each, "prefix");
  if (onProgress !== undefined) checkCallback(onProgress, "onProgress");
  checkFlag(options.dryRun, "dryRun");
  checkTimeout(options.timeoutMs);
  checkSignal(options.signal);
}

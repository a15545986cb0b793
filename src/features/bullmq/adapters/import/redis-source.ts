/** Reads what BullMQ 5 and 6 store in Redis, through BullMQ's own connection. It sends no command that writes. */
import { createRedisBackend, type IRedisClient, type JobJson, type RedisQueueBackend } from "bullmq";
import { EngineError, messageOf } from "../../../../errors.ts";
import { Cancellation } from "../../../../host/async/cancellation.ts";
import type { ChildState } from "../../../queues/commands/job-commands.ts";
import { processClock } from "../queue-client.ts";
import type { RedisImportOptions } from "./api.ts";
import { REDIS_TIMEOUT_MS_DEFAULT } from "../../limits.ts";

const SCAN_KEYS = 1_000;
/** The IDs of a state are read at once, because adds would shift the pages of a list. No default quota holds this many jobs. */
const STATE_JOBS_MAX = 5_000_000;
/** The score of a delayed job is its due time, followed by 12 bits that order the jobs of that millisecond. */
const DELAY_SCORE_FACTOR = 0x1000;

const READ_TTL_COMMAND = "dEngineReadTtl";

interface ClusterClient {
  nodes(role: "master"): { scan(...args: readonly (string | number)[]): Promise<[string, string[]]> }[];
}

export interface RedisQueue {
  readonly prefix: string;
  readonly name: string;
  /** `prefix:name`. */
  readonly key: string;
  /** Every add increments it, whatever its job's ID. */
  readonly lastNumber: number;
}

export interface RedisJobPosition {
  readonly id: string;
  readonly state: "waiting" | "prioritized" | "delayed" | "waitingChildren" | "failed";
  /** When a delayed job is due, or a failed one has failed. */
  readonly at: number;
}

export interface RedisJob extends RedisJobPosition {
  readonly json: JobJson;
  readonly log: readonly string[];
  readonly holdsDeduplicationId: boolean;
  /** The time that remains of that ID's TTL, if Redis has said. */
  readonly deduplicationTtlMs: number | undefined;
}

export interface RedisChild {
  readonly key: string;
  readonly state: ChildState;
  /** Its result as JSON, or the message of its error. */
  readonly value: string;
}

export interface RedisScheduler {
  readonly id: string;
  readonly next: number;
  readonly fields: Readonly<Record<string, string>>;
}

export class RedisSource {
  readonly #backend: RedisQueueBackend;
  readonly #timeoutMs: number;
  readonly #stop = new Cancellation();
  #lastError: unknown;

  constructor({ connection, timeoutMs = REDIS_TIMEOUT_MS_DEFAULT, signal }: RedisImportOptions) {
    this.#backend = createRedisBackend("import", { connection, skipVersionCheck: true });
    this.#backend.on("error", (error: unknown) => (this.#lastError = error));
    this.#timeoutMs = timeoutMs;
    this.#stop.onCancel(this.#stop.cancelOnAbort(signal));
  }

  close(): void {
    this.#stop.cancel(() => new EngineError("CLOSED", "the import has ended", {}));
    this.#backend.close(true).catch(() => {});
  }

  /** Without `names`, it scans all keys. */
  async findQueues(prefix: string, names: readonly string[] | undefined): Promise<RedisQueue[]> {
    const queues: RedisQueue[] = [];
    for (const name of new Set(names ?? (await this.#scanNames(prefix)))) {
      const key = `${prefix}:${name}`;
      const [lastNumber, exists] = await Promise.all([this.#read((redis) => redis.get(`${key}:id`)), this.hasQueue(key)]);
      if (exists) queues.push({ prefix, name, key, lastNumber: Number(lastNumber) });
    }
    return queues;
  }

  async hasQueue(key: string): Promise<boolean> {
    return Object.keys(await this.readMetadata({ key })).length > 0;
  }

  async #scanNames(prefix: string): Promise<string[]> {
    const options = { MATCH: `${prefix.replace(/[\\*?[\]]/g, "\\$&")}:*:meta`, COUNT: SCAN_KEYS };
    const names: string[] = [];
    for (const node of await this.#read(async (redis) => (redis.isCluster ? mastersOf(redis) : [redis]))) {
      let cursor = "0";
      do {
        const [next, keys] = await this.#read(() => node.scan(cursor, options));
        names.push(...keys.map((key) => key.slice(prefix.length + 1, -":meta".length)));
        cursor = String(next);
      } while (cursor !== "0");
    }
    // The others belong to a longer prefix.
    return names.filter((name) => !name.includes(":")).sort();
  }

  readMetadata({ key }: Pick<RedisQueue, "key">): Promise<Record<string, string>> {
    return this.#read((redis) => redis.hgetall(`${key}:meta`));
  }

  /** Returns why a worker may still run the queue's jobs, if so. */
  findWorkers({ prefix, name, key }: RedisQueue): Promise<"connected" | "locked" | undefined> {
    return this.#read(async (redis) => {
      const active = await redis.lrange(`${key}:active`, 0, -1);
      const locks = await Promise.all(active.map((id) => redis.get(`${key}:${id}:lock`)));
      // Some hosts deny CLIENT LIST. Every worker also keeps a key alive when it checks for stalled jobs.
      const isConnected = await this.#hasClient(redis, `${prefix}:${Buffer.from(name).toString("base64")}`).catch(
        async () => (await redis.get(`${key}:stalled-check`)) !== null,
      );
      return isConnected ? "connected" : locks.some((lock) => lock !== null) ? "locked" : undefined;
    });
  }

  async #hasClient(redis: IRedisClient, name: string): Promise<boolean> {
    const own = await redis.clientInfo().catch(() => "");
    const database = / db=\d+ /.exec(own)?.[0] ?? "";
    const clients = (await this.#backend.getClientList()).flatMap((list) => list.split("\n"));
    return clients.some(
      (line) => line.includes(database) && (line.includes(` name=${name} `) || line.includes(` name=${name}:w:`)),
    );
  }

  /** Returns the jobs that wait for no child, in the order in which they run or have failed. */
  async listJobs({ key }: RedisQueue): Promise<RedisJobPosition[]> {
    const lists: RedisJobPosition[][] = [];
    // BullMQ 5 renames the list of a paused queue.
    for (const list of ["active", "paused", "wait"]) {
      const ids = await this.#read((redis) => redis.lrange(`${key}:${list}`, 0, STATE_JOBS_MAX));
      lists.push(
        checkLength(`${key}:${list}`, ids)
          .toReversed()
          .map((id) => ({ id, state: "waiting", at: 0 })),
      );
    }
    for (const state of ["prioritized", "delayed", "failed"] as const) {
      const toTime = (score: number): number =>
        state === "prioritized" ? 0 : state === "delayed" ? score / DELAY_SCORE_FACTOR : score;
      lists.push(
        (await this.#readSorted(`${key}:${state}`)).map(([id, score]) => ({ id, state, at: Math.floor(toTime(score)) })),
      );
    }
    return lists.flat();
  }

  async listWaitingParents({ key }: RedisQueue): Promise<RedisJobPosition[]> {
    return (await this.#readSorted(`${key}:waiting-children`)).map(([id]) => ({ id, state: "waitingChildren", at: 0 }));
  }

  async listSchedulers({ key }: RedisQueue): Promise<RedisScheduler[]> {
    const schedulers: RedisScheduler[] = [];
    for (const [id, next] of await this.#readSorted(`${key}:repeat`))
      schedulers.push({ id, next, fields: await this.#read((redis) => redis.hgetall(`${key}:repeat:${id}`)) });
    return schedulers;
  }

  async hasJob({ key }: RedisQueue, id: string): Promise<boolean> {
    return Object.keys(await this.#read((redis) => redis.hgetall(`${key}:${id}`))).length > 0;
  }

  /** Omits the IDs that have no job, such as the markers of older versions. Reads the newest `maxRows` of each log. */
  async readJobs({ prefix, name, key }: RedisQueue, listed: readonly RedisJobPosition[], maxRows: number): Promise<RedisJob[]> {
    const backend = this.#backend.forQueue(name, prefix);
    const readJob = async (redis: IRedisClient, job: RedisJobPosition): Promise<RedisJob[]> => {
      const [json, log] = await Promise.all([backend.getJobData(job.id), redis.lrange(`${key}:${job.id}:logs`, -maxRows, -1)]);
      if (json === undefined) return [];
      const holder = json.deduplicationId === undefined ? null : await backend.getDeduplicationJobId(json.deduplicationId);
      const isExtended = holder === job.id && json.opts.deduplication?.extend === true;
      const deduplicationTtlMs = isExtended ? await readTtlMs(redis, `${key}:de:${json.deduplicationId}`) : undefined;
      return [{ ...job, json, log, holdsDeduplicationId: holder === job.id, deduplicationTtlMs }];
    };
    return (await this.#read((redis) => Promise.all(listed.map((job) => readJob(redis, job))))).flat();
  }

  /** Returns the children of each job. */
  readChildren(queue: RedisQueue, jobs: readonly RedisJobPosition[]): Promise<RedisChild[][]> {
    return this.#read((redis) => Promise.all(jobs.map(({ id }) => readChildrenOf(redis, `${queue.key}:${id}`))));
  }

  async #readSorted(key: string): Promise<[member: string, score: number][]> {
    const flat = (await this.#read((redis) => redis.zrange(key, 0, STATE_JOBS_MAX, { WITHSCORES: true }))).flat();
    const members = flat.filter((_, at) => at % 2 === 0);
    return checkLength(key, members).map((member, at) => [member, Number(flat[2 * at + 1])]);
  }

  /** Rejects with UNAVAILABLE or ABORTED. A client of BullMQ's would otherwise wait forever. */
  async #read<T>(read: (redis: IRedisClient) => Promise<T>): Promise<T> {
    const stop = this.#stop;
    const stopTimer = stop.cancelAfter(processClock, this.#timeoutMs, () =>
      toUnavailable(this.#lastError ?? `no response in ${this.#timeoutMs} ms`),
    );
    try {
      return await stop.race(this.#backend.connection.client.then(read));
    } catch (error) {
      throw EngineError.is(error) ? error : toUnavailable(error);
    } finally {
      stopTimer();
    }
  }
}

/** BullMQ returns the nodes of a cluster as clients of ioredis, without its own wrapper. */
function mastersOf(cluster: IRedisClient): Pick<IRedisClient, "scan">[] {
  const nodes = (cluster as unknown as ClusterClient).nodes("master");
  return nodes.map((node) => ({ scan: (cursor, { MATCH, COUNT }) => node.scan(cursor, "MATCH", MATCH!, "COUNT", COUNT!) }));
}

/** BullMQ's client has no method for PTTL. Returns undefined if the key has no TTL, or if this user may not run scripts. */
async function readTtlMs(redis: IRedisClient, key: string): Promise<number | undefined> {
  redis.defineCommand(READ_TTL_COMMAND, { numberOfKeys: 1, lua: 'return redis.call("PTTL", KEYS[1])' });
  const ttlMs = Number(await redis.runCommand(READ_TTL_COMMAND, [key]).catch(() => undefined));
  return ttlMs >= 0 ? ttlMs : undefined;
}

async function readChildrenOf(redis: IRedisClient, parent: string): Promise<RedisChild[]> {
  const [pending, completed, ignored, failed] = await Promise.all([
    redis.smembers(`${parent}:dependencies`),
    redis.hgetall(`${parent}:processed`),
    redis.hgetall(`${parent}:failed`),
    redis.zrange(`${parent}:unsuccessful`, 0, -1),
  ]);
  return [
    ...pending.map((key): RedisChild => ({ key, state: "pending", value: "" })),
    ...Object.entries(completed).map(([key, value]): RedisChild => ({ key, state: "completed", value })),
    ...Object.entries(ignored).map(([key, value]): RedisChild => ({ key, state: "ignored", value })),
    ...failed.map((key): RedisChild => ({ key, state: "failed", value: "" })),
  ];
}

function checkLength(key: string, ids: string[]): string[] {
  if (ids.length <= STATE_JOBS_MAX) return ids;
  const message = `cannot import from Redis: ${key} has more than ${STATE_JOBS_MAX} jobs; run or remove some of them first`;
  throw new EngineError("REJECTED", message, { reason: "import" });
}

function toUnavailable(cause: unknown): EngineError {
  // A failure to connect to several addresses has a code, but no message.
  const reason = messageOf(cause) || (cause as NodeJS.ErrnoException).code;
  return new EngineError("UNAVAILABLE", `cannot read BullMQ's queues from Redis: ${reason}`, { reason: "noEndpoint" }, { cause });
}

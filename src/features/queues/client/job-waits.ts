/** Follows a job with long polls, which survive failovers because each names the state that it has seen. */
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { JobInfo } from "../api.ts";
import { describeStoredError } from "../../../client/stored-error.ts";
import { checkCallOptions, timeoutError, checkSubscribeOptions } from "../../../client/validation.ts";
import { closedError, isOutage } from "../../../client/scope/feature-errors.ts";
import { toJobInfo } from "./job-codec.ts";
import type { QueueContext } from "./queue-context.ts";
import { QUEUE_WAIT_MS } from "../limits.ts";
import { OUTAGE_RETRY_DELAY_MS } from "../../../client/limits.ts";
import type { FoundJob } from "../state/reads/queue-lookups.ts";
import { CANCELING, listOf, COMPLETED } from "../state/records/queue-records.ts";
import { closingIterator } from "../../../client/views/closing-iterator.ts";
import { toJobId } from "./queue-pages.ts";

export async function waitForResult(queue: QueueContext, id: string, options: CallOptions): Promise<unknown> {
  checkCallOptions(options);
  const { signal, timeoutMs = Number.POSITIVE_INFINITY } = options;
  const wait = new JobWait(queue, id, signal);
  const createError = (): EngineError => timeoutError(`job ${id} did not finish within ${timeoutMs} ms`, timeoutMs, "job");
  wait.ended.onCancel(wait.ended.cancelAfter(queue.scope.host.clock, timeoutMs, createError));
  const job = toJobInfo(await wait.hold(wait.untilFinished()).finally(() => wait.close()));
  if (job.state === "completed") return job.result;
  if (job.state === "canceled")
    throw new EngineError("REJECTED", `job ${id} of queue ${queue.name} was canceled`, { reason: "jobCanceled" });
  const cause = job.errors.at(-1);
  const message = `job ${id} of queue ${queue.name} failed${cause === undefined ? "" : `: ${describeStoredError(cause)}`}`;
  throw new EngineError("REJECTED", message, { reason: "jobFailed" }, { cause });
}

/** Unlike that of a generator, its return() also ends a pending next(). */
export function watchJob(queue: QueueContext, id: string, options: Pick<CallOptions, "signal">): AsyncIterableIterator<JobInfo> {
  const returned = new Cancellation();
  return closingIterator(followJob(queue, id, options, returned), () => returned.cancel(() => closedError("wait")));
}

async function* followJob(
  queue: QueueContext,
  id: string,
  options: Pick<CallOptions, "signal">,
  returned: Cancellation,
): AsyncGenerator<JobInfo, void> {
  const wait = new JobWait(queue, id, checkSubscribeOptions(options));
  wait.ended.cancelWith(returned);
  try {
    let found = await wait.hold(wait.read(0));
    // A job that is not retained may finish between two polls for changes. This one would still get its result.
    const finished = isFinished(found) ? Promise.resolve(found) : wait.untilFinished();
    finished.catch(() => {});
    const orFinished = (error: unknown): Promise<FoundJob> => {
      if (EngineError.is(error, "NOT_FOUND")) return finished;
      throw error;
    };
    const read = (waitMs: number, version?: number): Promise<FoundJob> => wait.hold(wait.read(waitMs, version).catch(orFinished));
    yield toJobInfo(found);
    while (!isFinished(found)) {
      const { version, record } = found;
      do found = await read(QUEUE_WAIT_MS, version);
      while (found.version === version);
      // A wait omits a large payload, which a debounced add can replace whenever the job is not running.
      if (found.record.payload.length === 0) {
        if (record.key.length === 0) found = { ...found, record: { ...found.record, payload: record.payload } };
        else if (listOf(found.record) !== COMPLETED) found = await read(0);
      }
      yield toJobInfo(found);
    }
  } catch (error) {
    if (!returned.isCancelled()) throw error;
  } finally {
    wait.close();
  }
}

function isFinished({ record }: FoundJob): boolean {
  return listOf(record) > CANCELING;
}

class JobWait {
  /** Canceled by the caller's signal, by closing the client, and by close(). */
  readonly ended = new Cancellation();
  readonly #queue: QueueContext;
  readonly #id: string;
  readonly #idBytes: Uint8Array;

  constructor(queue: QueueContext, id: string, signal: AbortSignal | undefined) {
    this.#queue = queue;
    this.#id = id;
    this.#idBytes = toJobId(id);
    queue.scope.registerWait(this.ended, signal);
  }

  close(): void {
    this.ended.cancel(() => closedError("wait"));
  }

  /** Keeps the process alive until the promise settles or the wait ends. */
  hold<T>(promise: Promise<T>): Promise<T> {
    const { host } = this.#queue.scope;
    return host.processRef.retainUntil(this.ended.race(promise));
  }

  async untilFinished(): Promise<FoundJob> {
    for (;;) {
      const found = await this.read(QUEUE_WAIT_MS);
      if (isFinished(found)) return found;
    }
  }

  /** Retries during outages. Rejects with NOT_FOUND. */
  async read(waitMs: number, version?: number): Promise<FoundJob> {
    const queue = this.#queue;
    for (;;) {
      try {
        const found = await queue.calls.getJob(this.#idBytes, { waitMs, signal: this.ended.signal }, version);
        if (found !== undefined) return found;
        break;
      } catch (error) {
        this.ended.throwIfCancelled();
        if (!isOutage(error)) throw error;
        await this.ended.sleep(queue.scope.host.clock, OUTAGE_RETRY_DELAY_MS);
      }
    }
    const reason = "it was never added, or has been removed or is no longer retained";
    const message = `job ${this.#id} of queue ${queue.name} not found: ${reason}`;
    throw new EngineError("NOT_FOUND", message, { resource: "job", id: this.#id });
  }
}

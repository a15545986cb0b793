/**
 * Runs jobs for workers that have no client library. Each claim has a lease of its own, and its handle holds all that later
 * requests need, so any member can serve them. If a response is lost, the lease expires and the job is requeued.
 * That uses no stall until the worker has confirmed its claim with a heartbeat.
 */
import { mapKey } from "../../../core/bytes.ts";
import { canonicalLease } from "../../../core/kv/table/lease-id.ts";
import { EngineError, invalidArgument, invalidValue } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { dateOf } from "../../../host/time/clock.ts";
import { LogRateLimiter } from "../../../host/telemetry/log-rate-limiter.ts";
import { randomLeaseId } from "../../../host/random.ts";
import { decodeText } from "../../../host/text.ts";
import { isLeaseMissing } from "../../../client/scope/feature-errors.ts";
import * as codec from "../client/job-codec.ts";
import type { QueueContext } from "../client/queue-context.ts";
import { retryDelayMs } from "../client/retry-backoff.ts";
import { JOB_ID_BYTES_MAX, JOB_DELAY_MS_MAX, QUEUE_CLAIM_BYTES_MAX } from "../limits.ts";
import { type Claim, decodeClaim } from "../client/claimed-job.ts";
import { type AckResult, isDeclined } from "../commands/ack-and-claim-result.ts";
import { assert } from "../../../core/assert.ts";
import { maxAckBytes, maxResultBytes } from "../client/dispatcher.ts";
import { toWorkerInfo } from "../client/queue-pages.ts";
import type { Ack } from "../commands/run-commands.ts";

/**
 * How many times in a row a poll tries to claim, if it loses races or finds jobs that must fail, before it checks its deadline.
 */
const CLAIM_TRIES_MAX = 8;
/** Maximum number of queues that a thread remembers as having poison jobs. Forgetting one delays its poison jobs by one claim. */
const POISON_QUEUES_MAX = 1_000;

export interface ClaimOptions {
  readonly waitMs: number;
  readonly ttlMs: number;
  readonly worker: string;
}

/** The contents of a handle. Forging one achieves nothing that its user could not do through connect(). */
export interface ClaimHandle {
  readonly lease: string;
  readonly token: number;
  /** The backoff that follows if this attempt fails. */
  readonly retryDelayMs: number;
  /** The wall time at which the attempt times out, or 0. */
  readonly timesOutAt: number;
  readonly id: Uint8Array;
}

type Ending = Pick<Ack, "outcome"> & Partial<Ack>;

interface ReportResponse {
  readonly outcome: string;
}

/** The outcome of the report that leads to each result. */
const REPORTS = { completed: "complete", retried: "fail", failed: "fail", released: "release" } as const;

const HANDLE = /^(\w{16})-(\d{1,16})-(\d{1,16})-(\d{1,16})-([\w-]{2,})$/;
const failureWarnings = new LogRateLimiter();
const ignore = (): void => {};

function formatHandle({ lease, token, retryDelayMs, timesOutAt, id }: ClaimHandle): string {
  return [lease, token, retryDelayMs, timesOutAt, Buffer.from(id).toString("base64url")].join("-");
}

export function parseHandle(handle: string): ClaimHandle {
  const [, lease = "", token, delay, timesOutAt, encodedId = ""] = HANDLE.exec(handle) ?? [];
  const id = Buffer.from(encodedId, "base64url");
  const isInRange = Number.isSafeInteger(Number(token)) && Number(delay) <= JOB_DELAY_MS_MAX && id.length <= JOB_ID_BYTES_MAX;
  if (!isInRange || canonicalLease(lease) !== lease) throw invalidArgument("claim", "must be the claim field of a claimed job");
  return { lease, token: Number(token), retryDelayMs: Number(delay), timesOutAt: Number(timesOutAt), id };
}

/** Returns stored JSON as text, or undefined if it is absent or is not JSON. */
export function toJsonField(bytes: Uint8Array): string | undefined {
  return codec.decodeValue(bytes)?.value === undefined ? undefined : decodeText(bytes);
}

/** The long polls of one server thread. */
export class ClaimPolls {
  /**
   * The idle polls of each queue, oldest first. Only the first waits on the node, which wakes every poll that has no lease.
   * Otherwise each new job would cause a write for each of them.
   */
  readonly #lines = new Map<string, Set<Cancellation>>();
  /** The queues that had a poison job at their last claim. Poison jobs go first, so that a backlog cannot starve them. */
  readonly #withPoisonJobs = new Set<string>();

  /** Resolves with undefined if no job became available. Rejects with the reason of `stop`, and then holds no job. */
  async claim(queue: QueueContext, options: ClaimOptions, stop: Cancellation): Promise<object | undefined> {
    const { clock, random } = queue.scope.host;
    const deadline = clock.now() + options.waitMs;
    const query = { kind: "claimable", lease: randomLeaseId(random), capacity: 1, wantsPoisonJobs: true } as const;
    const poll = async (waitMs: number): Promise<object | undefined> => {
      for (let i = 0; i < CLAIM_TRIES_MAX; i++) {
        if (!(await queue.calls.waitForJobs(query, { waitMs: i === 0 ? waitMs : 0, signal: stop.signal }))) break;
        const job = await this.#tryClaim(queue, options, stop);
        if (job !== undefined) return job;
      }
      return undefined;
    };
    let job = await poll(0);
    if (job !== undefined || options.waitMs === 0) return job;
    const key = mapKey(queue.key);
    const turn = new Cancellation();
    const line = this.#lines.getOrInsertComputed(key, () => new Set()).add(turn);
    try {
      turn.cancelWith(stop);
      if (line.size > 1) await turn.sleep(clock, Math.max(0, deadline - clock.now()));
      while (job === undefined && clock.now() < deadline) job = await poll(Math.ceil(Math.max(0, deadline - clock.now())));
      return job;
    } finally {
      assert(line.delete(turn) && this.#lines.get(key) === line, "a line lasts until its last poll has left");
      const [next] = line;
      if (next === undefined) this.#lines.delete(key);
      else next.cancel(() => new EngineError("ABORTED", "it is this poll's turn", { reason: "turn" }));
    }
  }

  async #tryClaim(queue: QueueContext, { ttlMs, worker }: ClaimOptions, stop: Cancellation): Promise<object | undefined> {
    const { calls, scope } = queue;
    const key = mapKey(queue.key);
    const lease = randomLeaseId(scope.host.random);
    const info = codec.encodeValue({ owner: worker, concurrency: 1 });
    const registration = { kind: "register", lease, lastToken: 0, info } as const;
    const request = { kind: "ackAndClaim", lease, serial: 2, acks: [], maxJobs: 1, maxBytes: QUEUE_CLAIM_BYTES_MAX } as const;
    // These share a log entry.
    const granted = scope.rootClient.lease({ id: lease, ttlMs, keepAlive: false }).then((held) => held.abandon());
    const registered = calls.run({ ...registration, serial: 1, isClosing: false });
    calls.run({ kind: "confirm", lease, isConfirmed: false }).catch(ignore);
    const claimed = calls.ackAndClaim({ ...request, line: this.#withPoisonJobs.has(key) ? "poison" : "ready" });
    try {
      // The first rejection explains the later ones.
      for (const each of await Promise.allSettled([granted, registered, claimed]))
        if (each.status === "rejected") throw each.reason;
      const { claims, hasPoisonJobs } = await claimed;
      if (this.#withPoisonJobs.size >= POISON_QUEUES_MAX) this.#withPoisonJobs.clear();
      if (hasPoisonJobs) this.#withPoisonJobs.add(key);
      else this.#withPoisonJobs.delete(key);
      if (claims[0] === undefined) revoke(queue, lease);
      const job = claims[0] && (await startRun(queue, lease, decodeClaim(claims[0])));
      stop.throwIfCancelled();
      return job;
    } catch (error) {
      // Registering again fences the ackAndClaim, and requeues its job without counting a stall.
      const fenced = calls.run({ ...registration, serial: 3, isClosing: true });
      void fenced.catch(ignore).then(() => revoke(queue, lease));
      if (isLeaseMissing(error)) return undefined;
      throw error;
    }
  }
}

/** Returns the job as its worker receives it. As in a Node.js worker, one that must not run fails instead. */
async function startRun(queue: QueueContext, lease: string, claim: Claim): Promise<object | undefined> {
  const { clock, random } = queue.scope.host;
  const { token, attemptsMade, maxAttempts } = claim;
  const id = codec.decodeId(claim.id);
  const options = codec.decodeOptions(claim.options);
  const { attemptTimeoutMs, backoff } = options;
  const delayMs = retryDelayMs(attemptsMade + 1, random, backoff);
  const timesOutAt = attemptTimeoutMs === undefined ? 0 : Math.ceil(clock.wallNow() + attemptTimeoutMs);
  const run = { lease, token, retryDelayMs: delayMs, timesOutAt, id: claim.id };
  if (claim.stalls > claim.maxStalls) return await giveUp(queue, run, { outcome: "giveUp" }, "its workers keep dying");
  const job = claim.isAbridged ? (await queue.calls.getJob(claim.id))?.record : claim;
  if (job?.token !== token) return undefined;
  const { payload, progress, failedChild } = job;
  const failure = codec.childFailureOf(failedChild);
  if (failure !== undefined) return await giveUp(queue, run, await toFailure(queue, run, failure, false), "a child has failed");
  const data = toJsonField(payload);
  if (data === undefined && payload.length > 0) {
    const error = invalidValue(queue.prefix + id, [{ message: "the payload is not JSON" }]);
    return await giveUp(queue, run, await toFailure(queue, run, error, false), "its payload is not JSON");
  }
  return {
    claim: formatHandle(run),
    id,
    name: codec.jobNameOf(id, options),
    token,
    attempt: attemptsMade + 1,
    maxAttempts,
    addedAt: dateOf(claim.addedAt),
    data,
    progress: toJsonField(progress),
    attemptTimeoutMs,
    group: codec.decodeName(claim.group),
    scheduledAt: codec.scheduledAtOf(id, options),
  };
}

/** No worker learns of this failure, so it is logged. */
async function giveUp(queue: QueueContext, run: ClaimHandle, ending: Ending, reason: string): Promise<undefined> {
  await endRun(queue, run, ending);
  /**
   * @message a job of queue ... has failed, because
   * The server could not hand a job to a worker in another language (docs/server.md#queues-from-other-languages). Fix
   * the cause in the message, and retry the job.
   */
  warnOfJob(queue, run, `a job of queue ${queue.name} has failed, because ${reason}`);
  return undefined;
}

function warnOfJob({ scope }: QueueContext, run: ClaimHandle, message: string): void {
  const jobs = failureWarnings.record(message, scope.host.clock.now());
  if (jobs > 0) scope.host.log?.({ level: "warn", message, fields: { jobId: codec.decodeId(run.id), jobs } });
}

export async function toFailure(queue: QueueContext, run: ClaimHandle, error: unknown, mayRetry: boolean): Promise<Ending> {
  const { items } = await queue.calls.list({ kind: "workers", from: run.lease, limit: 1 }, {});
  const owner = items[0]?.name === run.lease ? toWorkerInfo(items[0]).owner : undefined;
  const encoded = codec.encodeError(error, owner, maxAckBytes(queue));
  return { outcome: mayRetry ? "fail" : "giveUp", delayMs: run.retryDelayMs, ...encoded };
}

/** Resolves with whether the job is being canceled. Rejects with REJECTED if the claim has ended. */
export async function heartbeat(queue: QueueContext, run: ClaimHandle, progress?: Uint8Array): Promise<boolean> {
  const { lease, id, token } = run;
  const timeout = await findTimeout(queue, run);
  if (timeout !== undefined) await endRun(queue, run, timeout);
  const query = { kind: "worker", lease, version: 0 } as const;
  const { isAlive, isUnconfirmed, canceled } = await queue.calls.waitForWorker(query, {});
  if (!isAlive || timeout !== undefined) throw claimEnded();
  try {
    const confirmed = isUnconfirmed === true ? queue.calls.run({ kind: "confirm", lease, isConfirmed: true }) : undefined;
    const { rootClient } = queue.scope;
    await Promise.all([rootClient.leases.renew(lease), confirmed]);
    if (progress !== undefined && !(await queue.calls.run({ kind: "progress", lease, id, token, value: progress })))
      throw codec.outputNoSpaceError("progress");
  } catch (error) {
    if (EngineError.is(error, "REJECTED") && error.details.reason === "jobCanceled") return true;
    throw isLeaseMissing(error) ? claimEnded() : error;
  }
  return canceled.includes(token);
}

/** Rejects with INVALID_ARGUMENT if the result is too large. The claim then still holds. */
export async function completeRun(queue: QueueContext, run: ClaimHandle, value: Uint8Array): Promise<ReportResponse> {
  const maxBytes = maxResultBytes(queue);
  if (value.length > maxBytes) throw invalidArgument("result", `must be at most ${maxBytes} bytes of JSON, got ${value.length}`);
  return await acknowledge(queue, run, { outcome: "complete", value });
}

/** Ends a run, or returns the outcome of the same report again. Rejects with REJECTED if something else has ended the claim. */
export async function acknowledge(queue: QueueContext, run: ClaimHandle, ending: Ending): Promise<ReportResponse> {
  const timeout = await findTimeout(queue, run);
  const result = await endRun(queue, run, timeout ?? ending, true);
  const sent = [ending, timeout].map((each) => (each?.outcome === "giveUp" ? "fail" : each?.outcome));
  if (result === "lost" || isDeclined(result) || (result !== "canceled" && !sent.includes(REPORTS[result]))) throw claimEnded();
  return { outcome: result === "released" ? "snoozed" : result };
}

async function findTimeout(queue: QueueContext, run: ClaimHandle): Promise<Ending | undefined> {
  const { clock } = queue.scope.host;
  if (run.timesOutAt === 0 || clock.wallNow() < run.timesOutAt) return undefined;
  const message = `job ${codec.decodeId(run.id)} did not finish within its attemptTimeoutMs`;
  return await toFailure(queue, run, { name: "TimeoutError", code: "TIMEOUT", message }, true);
}

/** Only a worker's own report leaves a receipt. */
async function endRun(queue: QueueContext, run: ClaimHandle, ending: Ending, isReport = false): Promise<AckResult> {
  const { lease, id, token } = run;
  const ack = { id, token, delayMs: 0, value: codec.NO_BYTES, stack: codec.NO_BYTES, ...ending };
  const request = { kind: "ackAndClaim", lease, acks: [ack], maxJobs: 0, maxBytes: 0, line: "ready" } as const;
  try {
    const result = isReport ? await queue.calls.report(lease, ack) : (await queue.calls.ackAndClaim(request)).ackResults[0]!;
    // A wrong token must not end the claim of the lease that it names.
    if (result !== "lost") revoke(queue, lease);
    return result;
  } catch (error) {
    if (isLeaseMissing(error)) return "lost";
    throw error;
  }
}

/** If this fails, the lease expires. */
function revoke({ scope }: QueueContext, lease: string): void {
  scope.rootClient.leases.revoke(lease).catch(ignore);
}

function claimEnded(): EngineError {
  const message = "claim: it has expired, timed out or been ended by another report; stop working on its job";
  return new EngineError("REJECTED", message, { reason: "claimLost" });
}

/**
 * Talks to the queue for one worker tenure. Each ackAndClaim acknowledges the runs that have ended since the last one, and claims
 * jobs for the free slots. Few are in flight at a time, so a busy worker batches by itself.
 */
import { AsyncResource } from "node:async_hooks";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { processName } from "../../../host/process/node-process.ts";
import type { WorkerStats, QueueHandler, WorkOptions } from "../api.ts";
import { closedError, isLeaseMissing, isOutage } from "../../../client/scope/feature-errors.ts";
import { encodeValue } from "./job-codec.ts";
import type { QueueContext } from "./queue-context.ts";
import { PoisonJobIsolation } from "./poison-job-isolation.ts";
import {
  JOB_PAYLOAD_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MIN,
  QUEUE_BATCH_JOBS_MAX,
  QUEUE_BATCHES_IN_FLIGHT_MAX,
  QUEUE_WAIT_MS,
  WORKER_OWNER_LENGTH_MAX,
} from "../limits.ts";
import { type Claim, decodeClaim } from "./claimed-job.ts";
import {
  CLAIM_FIXED_BYTES,
  type AckAndClaimResult,
  type AckResult,
  type EncodedClaim,
} from "../commands/ack-and-claim-result.ts";
import type { Lease } from "../../../client/lease.ts";
import type { Supervisor } from "../../../client/supervision/supervisor.ts";
import { assert } from "../../../core/assert.ts";
import type { Ack } from "../commands/run-commands.ts";
import { JOB_SECTIONS_BYTES_MAX } from "../state/records/job-record.ts";

/** From this concurrency on, a worker pipelines its batches. Smaller ones would gain less than their extra syncs cost. */
export const QUEUE_PIPELINE_CONCURRENCY_MIN = 32;
/** Maximum size of the results and errors in one ackAndClaim, unless a single job's are larger. */
const QUEUE_ACK_BYTES_MAX = 256 << 10;
/** The part of `limits.maxRequestBytes` that is left for the queue's prefix and the headers of an ackAndClaim. */
const QUEUE_REQUEST_MARGIN_BYTES = 4_096;
/** The size of an ack without its byte arrays. */
const ACK_FIXED_BYTES = 33;

/** What a worker's tenures and attempts need from it. */
export interface WorkerContext extends Pick<Supervisor, "scope" | "report" | "warn" | "repeat"> {
  readonly queue: QueueContext;
  readonly handler: QueueHandler;
  readonly onFailed?: WorkOptions["onFailed"];
  readonly concurrency: number;
  /** The number of running handlers, including those of earlier tenures. */
  readonly active: number;
  count(counter: keyof WorkerStats, jobName?: string): void;
  onActiveChanged(by: number): void;
}

export interface DispatcherHost {
  readonly worker: WorkerContext;
  readonly lease: Lease;
  /** The number of jobs that the worker could claim. */
  readonly freeSlots: number;
  readonly stopping: Cancellation;
  start(claims: readonly Claim[]): void;
  /** Schedules another call of step() and of waitForJobs(). */
  notify(): void;
  abandon(reason: string): void;
}

interface PendingAck {
  readonly ack: Ack;
  readonly resolve: (result: AckResult) => void;
}

/** Returns how many bytes of results and errors fit into one request. */
export function maxAckBytes(queue: QueueContext): number {
  return Math.min(QUEUE_ACK_BYTES_MAX, maxResultBytes(queue));
}

/** Returns the size limit of one job's result. */
export function maxResultBytes({ scope }: QueueContext): number {
  const { maxRequestBytes } = scope.host;
  return Math.min(JOB_PAYLOAD_BYTES_MAX, Math.max(maxRequestBytes / 2, maxRequestBytes - QUEUE_REQUEST_MARGIN_BYTES));
}

export function workerOwner(): string {
  return processName().slice(0, WORKER_OWNER_LENGTH_MAX);
}

export class Dispatcher {
  readonly isolation: PoisonJobIsolation;
  isRegistered = false;
  readonly #asyncResource = new AsyncResource("d-engine");
  readonly #host: DispatcherHost;
  readonly #worker: WorkerContext;
  #pending: PendingAck[] = [];
  #serial = 0;
  /** The highest fencing token that this worker has accepted. */
  #lastToken = 0;
  #isClosing = false;
  #registeredConcurrency = 0;
  /** Set if an ackAndClaim may have claimed jobs that this worker never received. */
  #isInDoubt = false;
  /** The writes in flight, and the slots that they may fill. */
  #inFlight = 0;
  #claiming = 0;
  /** Resolves once the last ackAndClaim has been handled. */
  #lastBatch: Promise<void> | undefined;
  /** The error of an ackAndClaim, which the next step throws. */
  #failure: { readonly error: unknown } | undefined;
  /** Whether the last ackAndClaim left jobs behind, and whether the member has reported some since. */
  #hasMore = false;
  #isWoken = false;
  /** The average size of the last claims. Asking for no more bytes than needed lets more commands share log entries. */
  #claimBytes = 0;
  /** Cancels the long poll for jobs. */
  #waiting: Cancellation | undefined;

  constructor(host: DispatcherHost) {
    const { worker } = host;
    this.#host = host;
    this.#worker = worker;
    this.isolation = new PoisonJobIsolation(worker.scope.host, worker);
  }

  get #maxInFlight(): number {
    return this.#worker.concurrency < QUEUE_PIPELINE_CONCURRENCY_MIN ? 1 : QUEUE_BATCHES_IN_FLIGHT_MAX;
  }

  get #maxJobs(): number {
    return Math.min(QUEUE_BATCH_JOBS_MAX, Math.ceil(this.#worker.concurrency / this.#maxInFlight));
  }

  /** Whether this worker has received every claim that the queue has granted it. */
  get isInSync(): boolean {
    return this.#inFlight === 0 && !this.#isInDoubt;
  }

  /** Resolves once the queue has recorded how a run ended. Never rejects, and never settles if the tenure is lost. */
  acknowledge(ack: Ack): Promise<AckResult> {
    this.#host.notify();
    return new Promise((resolve) => this.#pending.push({ ack, resolve }));
  }

  /**
   * Sends the next write, if there is one. Returns the delay until the next step. `hasJobs` is whether any run is unacknowledged.
   */
  async step(hasJobs: boolean): Promise<number> {
    const host = this.#host;
    const isStopping = host.stopping.isCancelled();
    const mustRegister =
      this.#isInDoubt || (isStopping ? hasJobs && !this.#isClosing : this.#registeredConcurrency !== this.#worker.concurrency);
    const plan = isStopping ? "nothing" : this.isolation.plan(this.#worker.active + this.#claiming);
    if (plan === "nothing" || host.freeSlots === 0) this.#waiting?.cancel(() => closedError("wait"));
    const isExclusive = mustRegister || this.#failure !== undefined || plan === "poison";
    if (this.#inFlight >= (isExclusive ? 1 : this.#maxInFlight)) return Number.POSITIVE_INFINITY;
    if (this.#failure !== undefined) {
      const { error } = this.#failure;
      this.#failure = undefined;
      throw error;
    }
    if (mustRegister) return await this.#register(isStopping).then(() => 0);
    const freeSlots = Math.max(0, host.freeSlots - this.#claiming);
    const maxJobs = plan === "nothing" ? 0 : Math.min(freeSlots, plan === "poison" ? 1 : this.#maxJobs);
    const expectsJobs = plan === "poison" || this.#hasMore || this.#isWoken;
    if (this.#pending.length === 0 && (maxJobs === 0 || !expectsJobs)) return this.isolation.delayMs;
    this.#lastBatch = this.#ackAndClaim(maxJobs, plan === "poison" && maxJobs > 0, this.#lastBatch);
    return this.#inFlight < this.#maxInFlight ? 0 : Number.POSITIVE_INFINITY;
  }

  /** Waits until the member wakes this worker, if it is idle. Returns the delay until the next call. */
  async waitForJobs(): Promise<number> {
    const { queue, active: running } = this.#worker;
    const { lease, freeSlots: capacity, stopping } = this.#host;
    if (!this.isRegistered || this.#inFlight > 0 || this.#hasMore || this.#isWoken || capacity === 0)
      return Number.POSITIVE_INFINITY;
    if (stopping.isCancelled() || this.isolation.plan(running) !== "jobs") return Number.POSITIVE_INFINITY;
    const waiting = (this.#waiting = new Cancellation());
    const undo = waiting.cancelWith(stopping);
    const query = { kind: "claimable", lease: lease.id, capacity, wantsPoisonJobs: !this.isolation.hasPoisonJobs } as const;
    try {
      const options = { waitMs: QUEUE_WAIT_MS, signal: waiting.signal };
      // Otherwise the handlers would run in the AsyncLocalStorage context of whichever request has added a job.
      const claim = (): boolean => this.#asyncResource.runInAsyncScope(() => this.#claimIfIdle());
      if (await queue.calls.waitForJobs(query, options, claim)) this.#isWoken = true;
      this.#host.notify();
    } catch (error) {
      if (!waiting.isCancelled()) throw error;
    } finally {
      undo();
      this.#waiting = undefined;
    }
    return 0;
  }

  /** Sends a claim at once, unless step() has anything else to do first. */
  #claimIfIdle(): boolean {
    const { freeSlots, stopping } = this.#host;
    if (!this.isInSync || this.#failure !== undefined || freeSlots === 0 || stopping.isCancelled()) return false;
    if (this.#registeredConcurrency !== this.#worker.concurrency || this.isolation.plan(this.#worker.active) !== "jobs")
      return false;
    this.#lastBatch = this.#ackAndClaim(Math.min(freeSlots, this.#maxJobs), false, this.#lastBatch);
    return true;
  }

  async #register(isClosing: boolean): Promise<void> {
    assert(this.#inFlight === 0, "no ackAndClaim is in flight during a registration, which would requeue its claims");
    const { queue, concurrency } = this.#worker;
    const info = encodeValue({ owner: workerOwner(), concurrency });
    const registration = { lease: this.#host.lease.id, serial: ++this.#serial, lastToken: this.#lastToken, isClosing, info };
    try {
      await queue.calls.run({ kind: "register", settings: queue.unsavedSettings, ...registration });
    } catch (error) {
      this.#abandonIfExpired(error);
      throw error;
    }
    queue.unsavedSettings = undefined;
    this.isRegistered = true;
    this.#registeredConcurrency = concurrency;
    this.#isClosing = isClosing;
    this.#isInDoubt = false;
    this.#host.notify();
  }

  /** Handles its result after that of the `previous` ackAndClaim. Never rejects. */
  async #ackAndClaim(maxJobs: number, wantsPoisonJobs: boolean, previous: Promise<void> | undefined): Promise<void> {
    const host = this.#host;
    const { queue } = this.#worker;
    const lease = host.lease.id;
    const pending = this.#takePending();
    const acks = pending.map(({ ack }) => ack);
    const expectedBytes = Math.ceil(1.25 * maxJobs * this.#claimBytes) + JOB_SECTIONS_BYTES_MAX;
    const maxBytes = Math.min(QUEUE_CLAIM_BYTES_MAX, Math.max(QUEUE_CLAIM_BYTES_MIN, expectedBytes));
    const isOvertaking = this.#inFlight++ > 0;
    this.#claiming += maxJobs;
    this.#isWoken &&= maxJobs === 0;
    try {
      const line = wantsPoisonJobs ? "poison" : "ready";
      const sent = queue.calls.ackAndClaim({ kind: "ackAndClaim", lease, serial: ++this.#serial, acks, maxJobs, maxBytes, line });
      if (isOvertaking) await Promise.allSettled([sent, previous]);
      const result = await sent;
      for (const [at, { resolve }] of pending.entries()) resolve(result.ackResults[at]!);
      this.#onResult(result, wantsPoisonJobs);
    } catch (error) {
      // Their tokens make the acks safe to repeat.
      this.#pending = [...pending, ...this.#pending];
      this.#failure = { error };
      this.#isInDoubt ||= maxJobs > 0 && EngineError.is(error) && error.mayHaveApplied;
      this.#abandonIfExpired(error);
      // Their jobs would otherwise stay active for as long as this worker lives.
      if (pending.length > 0 && !isOutage(error)) host.abandon(`the outcome of a job could not be recorded: ${String(error)}`);
    }
    this.#inFlight--;
    this.#claiming -= maxJobs;
    host.notify();
  }

  #onResult(result: AckAndClaimResult, wantsPoisonJobs: boolean): void {
    const { ackResults, hasMore, hasPoisonJobs } = result;
    const claims = result.claims.map(decodeClaim);
    this.#hasMore = hasMore;
    this.isolation.hasPoisonJobs = hasPoisonJobs;
    // The next registration requeues these claims together with the earlier ones that are in doubt.
    if (this.#isInDoubt) return;
    if (wantsPoisonJobs) this.isolation.onClaimed(claims[0]);
    // A claim that accompanies an ack costs nothing.
    if (claims.length > 0 || ackResults.length === 0) this.#worker.count("claims");
    if (claims.length === 0 && ackResults.length === 0) this.#worker.count("wastedClaims");
    if (claims.length === 0) return;
    this.#lastToken = claims.at(-1)!.token;
    this.#claimBytes = result.claims.reduce((sum, claim) => sum + sizeOf(claim), 0) / claims.length;
    this.#host.start(claims);
  }

  /** The queue is already requeuing this worker's jobs, and the next keep-alive may be seconds away. */
  #abandonIfExpired(error: unknown): void {
    if (isLeaseMissing(error)) this.#host.abandon("its lease expired or was revoked");
  }

  #takePending(): PendingAck[] {
    let spareBytes = maxAckBytes(this.#worker.queue);
    let count = 0;
    for (const { ack } of this.#pending) {
      spareBytes -= ACK_FIXED_BYTES + ack.id.length + ack.value.length + ack.stack.length;
      if (count === QUEUE_BATCH_JOBS_MAX || (spareBytes < 0 && count > 0)) break;
      count++;
    }
    return this.#pending.splice(0, count);
  }
}

/** A job that did not fit counts as the largest that could. */
function sizeOf({ id, isAbridged, record }: EncodedClaim): number {
  return CLAIM_FIXED_BYTES + id.length + (isAbridged ? QUEUE_CLAIM_BYTES_MAX : record.length);
}

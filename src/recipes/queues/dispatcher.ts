/** Claims jobs for one worker session, and promotes delayed jobs when they are due. One write is in flight at a time. */
import { EngineError } from "../../errors.ts";
import type { Comparison, Op } from "../../client/transaction.ts";
import { OUTAGE_RETRY_DELAY_MS, QUEUE_CLAIM_JOBS_MAX, QUEUE_PAGE_JOBS } from "../limits.ts";
import { isLeaseMissing } from "../recipe-errors.ts";
import { claimShare } from "./claim-share.ts";
import { textOf } from "./job-records.ts";
import { idOfSlot } from "./queue-keys.ts";
import type { WorkerSession } from "./worker-session.ts";

const NEVER = Number.POSITIVE_INFINITY;

export class Dispatcher {
  readonly #session: WorkerSession;
  readonly #key: string;
  /** The revision of this worker's last write. No decision is made until the view includes it. */
  #minRevision = 1;
  /** Backoff after a write that had no effect. It is not retried until the view changes or `until` passes. */
  #futile = { revision: 0, until: 0 };
  /** Set while this worker leaves claimable jobs to the workers ahead of it. */
  #deferred: { readonly since: number; readonly claimEvents: number } | undefined;
  #registerAt = 0;
  #isClaimUncertain = false;
  #rateKeys = 0;
  /** Set while the store has no space for rate limit keys. */
  #isPaced = false;

  constructor(session: WorkerSession) {
    this.#session = session;
    this.#key = session.queue.keys.workers + session.id;
  }

  /** Returns the delay until the next step. */
  async step(): Promise<number> {
    const { view, clock, id } = this.#session;
    if (this.#isClaimUncertain) await this.#recoverClaim();
    if (view.revision < this.#minRevision) return NEVER;
    if (view.revision === this.#futile.revision && clock.now() < this.#futile.until) return this.#futile.until - clock.now();
    if (!view.workers.has(id) && clock.now() >= this.#registerAt && (await this.#register())) return 0;
    const { nextDueAt } = view;
    const promoteInMs =
      nextDueAt === NEVER ? NEVER : nextDueAt + view.positionOf(id) * this.#session.takeoverMs - clock.wallNow();
    const { count, delayMs } = this.#planClaim();
    // The promotion and the claim are sent together, so that the claim already sees the due jobs.
    if (promoteInMs <= 0 || count > 0) {
      const outcomes = await Promise.allSettled([promoteInMs <= 0 && this.#promote(), count > 0 && this.#claim(count)]);
      for (const outcome of outcomes) if (outcome.status === "rejected") throw outcome.reason;
      return 0;
    }
    return Math.min(promoteInMs, delayMs);
  }

  /** Resolves with false if the store is full. The worker then runs without a key, so that it can drain the queue. */
  async #register(): Promise<boolean> {
    const { queue, lease, worker, clock } = this.#session;
    try {
      this.#minRevision = (await queue.scope.client.put(this.#key, String(worker.options.concurrency), { lease })).revision;
      return true;
    } catch (error) {
      // The lease is gone, so other workers are already requeuing this worker's jobs. Abandon the session now, since its next
      // keep-alive may be seconds away.
      if (isLeaseMissing(error)) this.#session.abandon("its lease expired or was revoked");
      if (!EngineError.is(error, "NO_SPACE")) throw error;
      this.#registerAt = clock.now() + OUTAGE_RETRY_DELAY_MS;
      return false;
    }
  }

  async #promote(): Promise<void> {
    const { queue, clock } = this.#session;
    const success = [queue.keys.promote(Math.floor(clock.wallNow()), QUEUE_PAGE_JOBS)] as const;
    await this.#write(async () => {
      const result = await queue.scope.client.txn({ success });
      return result.succeeded && result.results[0].kvs.length > 0 ? result.revision : undefined;
    });
  }

  /** `send` resolves with the revision, or with undefined if nothing was written. */
  async #write(send: () => Promise<number | undefined>): Promise<void> {
    const { view, clock } = this.#session;
    const decidedAt = view.revision;
    const revision = await send();
    if (revision === undefined) this.#futile = { revision: decidedAt, until: clock.now() + OUTAGE_RETRY_DELAY_MS };
    else this.#minRevision = Math.max(this.#minRevision, revision);
  }

  #planClaim(): { readonly count: number; readonly delayMs: number } {
    const { view, worker, clock, id, running, queue, takeoverMs } = this.#session;
    const { concurrency, rateLimit } = worker.options;
    const owned = view.owned.get(id) ?? 0;
    const maxBatch =
      rateLimit === undefined ? QUEUE_CLAIM_JOBS_MAX : Math.min(QUEUE_CLAIM_JOBS_MAX, queue.scope.host.maxTxnOps - 1);
    // `2 * concurrency - owned` limits the number of finished jobs whose outcome is still being recorded.
    const free = Math.min(concurrency - worker.active, 2 * concurrency - owned, maxBatch);
    const { mine, claimable, ahead } = claimShare(view, id, Math.max(0, owned - running), worker.options);
    if (free <= 0 || mine > 0 || claimable === 0) {
      this.#deferred = undefined;
      return { count: Math.min(free, mine), delayMs: NEVER };
    }
    if (this.#deferred?.claimEvents !== view.claimEvents) this.#deferred = { since: clock.now(), claimEvents: view.claimEvents };
    const delayMs = this.#deferred.since + Math.max(1, ahead) * takeoverMs - clock.now();
    return { count: delayMs > 0 ? 0 : Math.min(free, claimable), delayMs };
  }

  async #claim(wanted: number): Promise<void> {
    const session = this.#session;
    const { queue, worker, clock, view } = session;
    const { keys } = queue;
    const { globalConcurrency, rateLimit } = worker.options;
    const epoch = view.workers.get(session.id)?.modRevision ?? 0;
    const isPaced = this.#isPaced;
    if (isPaced && !(await this.#pace())) return;
    this.#isPaced = false;
    const count = isPaced ? 1 : wanted;
    const compare: Comparison[] = [
      { key: this.#key, modRevision: epoch },
      { key: keys.paused, exists: false },
    ];
    const rateKeys: Op[] = [];
    if (globalConcurrency !== undefined)
      compare.push({ range: { prefix: keys.active }, count: { lessThan: globalConcurrency - count + 1 } });
    if (rateLimit !== undefined) {
      // A sliding window: each claim leaves a key that expires by the cluster's clock.
      compare.push({ range: { prefix: keys.rate }, count: { lessThan: rateLimit.max - count + 1 } });
      compare.push({ range: { prefix: keys.ready }, count: { greaterThan: count - 1 } });
      for (let i = 0; i < count && !isPaced; i++)
        rateKeys.push({ put: `${keys.rate}${session.id}-${this.#rateKeys++}`, value: "", ttlMs: rateLimit.windowMs });
    }
    // Completions go first, because they free capacity.
    session.batcher.flush();
    const sentAt = clock.now();
    try {
      await this.#write(async () => {
        const result = await queue.scope.client.txn({ compare, success: [keys.claim(session.id, count), ...rateKeys] });
        const pointers = result.succeeded ? result.results[0].kvs : [];
        session.claimLatencyMs = Math.min(clock.now() - sentAt, 2 * session.claimLatencyMs + session.takeoverMs / 8);
        worker.count("claims");
        if (pointers.length === 0) worker.count("wastedClaims");
        for (const pointer of pointers) session.start(pointer);
        return pointers.length === 0 ? undefined : result.revision;
      });
    } catch (error) {
      this.#isClaimUncertain = EngineError.is(error) && error.mayHaveApplied;
      this.#isPaced = rateKeys.length > 0 && EngineError.is(error, "NO_SPACE");
      if (!this.#isPaced) throw error;
    }
  }

  /**
   * Enforces the rate limit when the store is full and only leases can still be created. All
   * workers compete for one lease ID, whose TTL is the interval between two claims. Resolves with
   * whether this worker acquired it.
   */
  async #pace(): Promise<boolean> {
    const { queue, worker, stopping, clock } = this.#session;
    const { max, windowMs } = worker.options.rateLimit!;
    const ttlMs = Math.ceil(windowMs / max);
    const hash = Buffer.from(queue.name).reduce((sum, byte) => (sum * 31 + byte) >>> 0, 0);
    try {
      await queue.scope.client.lease({ id: `71756575${hash.toString(16).padStart(8, "0")}`, ttlMs, keepAlive: false });
      return true;
    } catch (error) {
      if (!EngineError.is(error, "ALREADY_EXISTS")) throw error;
      await stopping.sleep(clock, ttlMs / 2);
      return false;
    }
  }

  /**
   * A claim whose response was lost may have been applied, or may still be. Rewriting the worker's
   * key fences the claim, after which the active pointers show which jobs it acquired.
   */
  async #recoverClaim(): Promise<void> {
    const session = this.#session;
    const { keys, scope } = session.queue;
    const known = new Set(Array.from(session.attempts.keys(), ({ job }) => `${job.token}/${job.id}`));
    try {
      const result = await scope.client.txn({
        success: [
          { put: this.#key, value: String(session.worker.options.concurrency), lease: session.lease },
          { range: { prefix: keys.active } },
        ],
      });
      this.#minRevision = result.revision;
      for (const pointer of result.succeeded ? result.results[1].kvs : []) {
        const claim = `${pointer.modRevision}/${idOfSlot(pointer.key.slice(keys.active.length))}`;
        if (textOf(pointer) === session.id && !known.has(claim)) session.start(pointer);
      }
    } catch (error) {
      if (!EngineError.is(error, "NO_SPACE")) throw error;
      session.abandon("the response to a claim was lost, and the store is full");
    }
    this.#isClaimUncertain = false;
  }
}

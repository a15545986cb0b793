/**
 * Requeues the jobs of dead workers. An owner is dead if its lease is gone. A missing key is only a
 * hint, because a worker that started in a full store has none.
 */
import { QUEUE_PAGE_JOBS } from "../limits.ts";
import { ClaimedJob } from "./claimed-job.ts";
import { textOf } from "./job-records.ts";
import type { WorkerSession } from "./worker-session.ts";

export class OrphanSweeper {
  readonly #session: WorkerSession;
  /** When to check each owner that has jobs but no key. */
  readonly #checkAt = new Map<string, number>();

  constructor(session: WorkerSession) {
    this.#session = session;
  }

  /** Returns the delay until the next step. */
  async step(): Promise<number> {
    const { view, clock, id, takeoverMs } = this.#session;
    if (view.revision === 0) return Number.POSITIVE_INFINITY;
    const suspects = [...view.owned.keys()].filter((owner) => owner !== id && !view.workers.has(owner));
    for (const owner of this.#checkAt.keys()) if (!suspects.includes(owner)) this.#checkAt.delete(owner);
    for (const owner of suspects) {
      if (!this.#checkAt.has(owner)) this.#checkAt.set(owner, clock.now() + view.positionOf(id) * takeoverMs);
      if (this.#checkAt.get(owner)! > clock.now()) continue;
      const delayMs = await this.#sweep(owner);
      this.#checkAt.set(owner, clock.now() + delayMs + takeoverMs);
    }
    return Math.min(...this.#checkAt.values()) - clock.now();
  }

  /** Returns how much longer the owner's lease lasts. */
  async #sweep(owner: string): Promise<number> {
    const session = this.#session;
    const { client } = session.queue.scope;
    const lease = /^(?!0+$)[\da-f]{16}$/.test(owner) ? await client.leases.get(owner) : undefined;
    if (lease !== undefined) return lease.remainingMs;
    const keys = [...session.view.active].filter((entry) => entry[1] === owner).map(([key]) => key);
    const requeues = (await client.getMany(keys.slice(0, QUEUE_PAGE_JOBS))).map(async (pointer) => {
      if (pointer === undefined || textOf(pointer) !== owner) return;
      const job = new ClaimedJob(session, pointer);
      const error = (await job.load()) ? await job.stall() : undefined;
      if (error === undefined) return;
      session.worker.count("stalled");
      session.worker.report(error, { jobId: job.id });
    });
    await Promise.all(requeues);
    return 0;
  }
}

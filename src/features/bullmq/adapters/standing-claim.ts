/** A worker's side of a standing claim (decision 204). It ends when BullMQ takes its job, or else is withdrawn. */
import type { Timer } from "../../../host/time/clock.ts";
import { STANDING_CLAIM_MS } from "../../queues/limits.ts";
import type { FoundJob } from "../../queues/state/reads/queue-lookups.ts";
import { processClock } from "./queue-client.ts";

export class StandingClaim {
  /** The token with which BullMQ is expected to ask for its next job. */
  readonly lock: string;
  /** Set by the wait that has seen it. */
  job: FoundJob | undefined;
  /** Whether the cluster may still hold a job for it. */
  isPending = true;
  readonly #sendWithdrawal: () => Promise<unknown>;
  readonly #timer: Timer;
  #withdrawal: Promise<void> | undefined;

  constructor(lock: string, sendWithdrawal: () => Promise<unknown>) {
    this.lock = lock;
    this.#sendWithdrawal = sendWithdrawal;
    // The claim expires by itself, but may have started a job for which BullMQ never asks, because its worker is paused.
    this.#timer = processClock.setTimer(STANDING_CLAIM_MS, () => void this.withdraw());
  }

  /** Returns undefined if there is no job for this token. The claim must then be withdrawn. */
  take(lock: string): FoundJob | undefined {
    if (lock !== this.lock || this.job === undefined || this.#withdrawal !== undefined) return undefined;
    this.#timer.cancel();
    return this.job;
  }

  /** Never rejects: a job that cannot be returned moves once its lock has expired. */
  withdraw(): Promise<void> {
    const onEnded = (): void => void (this.isPending = false);
    this.#timer.cancel();
    return (this.#withdrawal ??= this.#sendWithdrawal().then(onEnded, onEnded));
  }
}

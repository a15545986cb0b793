/** A worker's side of a standing claim. It ends when BullMQ takes its job, or else is withdrawn. */
import type { Timer } from "../../../host/time/clock.ts";
import { STANDING_CLAIM_MS } from "../../queues/limits.ts";
import type { FoundJob } from "../../queues/state/reads/queue-lookups.ts";
import { processClock } from "./queue-client.ts";

/** How long a pause or a close waits for a withdrawal. It outlasts a commit, but not an outage. */
const WITHDRAWAL_WAIT_MS = 1_000;

export class StandingClaim {
  /** The token with which BullMQ is expected to ask for its next job. */
  readonly lock: string;
  /** Set by the wait that has seen it. */
  job: FoundJob | undefined;
  /** Whether a closing worker should still wait for it. */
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

  /** Never rejects, and may resolve before the withdrawal has committed. A job that is never returned moves with its lock. */
  withdraw(): Promise<void> {
    this.#timer.cancel();
    return (this.#withdrawal ??= new Promise((resolve) => {
      const end = (): void => {
        timeout.cancel();
        this.isPending = false;
        resolve();
      };
      const timeout = processClock.setTimer(WITHDRAWAL_WAIT_MS, end);
      this.#sendWithdrawal().then(end, end);
    }));
  }
}

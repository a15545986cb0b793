/**
 * Keeps deadlines in shared memory ahead for as long as this member leads in one term, so that a blocked thread can find out
 * whether it still does. A deadline lies one election timeout after a quorum last confirmed the leadership. A successor waits
 * that long for whatever relies on it (features/tasks/client/predecessors.ts).
 */
import type { Clock } from "../../host/time/clock.ts";
import type { CallId, LeadershipKeepAliveCall } from "../messages.ts";
import { LeaseDeadline, readClocks } from "./lease-deadline.ts";

const CONFIRMATIONS_PER_TTL = 5;

/**
 * Calls `done` with a time on the monotonic clock at which a quorum still followed this member in the term, or with undefined if
 * that leadership is over. Does not call it if that cannot be determined within the timeout.
 */
export type ConfirmLeadership = (term: number, timeoutMs: number, done: (confirmedAt: number | undefined) => void) => void;

export class LeadershipKeepAlive {
  nextAt: number = Number.POSITIVE_INFINITY;
  readonly #clock: Clock;
  readonly #confirm: ConfirmLeadership | undefined;
  readonly #calls = new Map<CallId, LeadershipKeepAliveCall>();

  /** Only the engines of a member have `confirm`, and only they make such calls. */
  constructor(clock: Clock, confirm: ConfirmLeadership | undefined) {
    this.#clock = clock;
    this.#confirm = confirm;
  }

  get count(): number {
    return this.#calls.size;
  }

  add(call: LeadershipKeepAliveCall): void {
    this.#calls.set(call.call, call);
    this.nextAt = 0;
  }

  release(call: CallId): void {
    this.#calls.delete(call);
  }

  markAllLost(): void {
    for (const { slot } of this.#calls.values()) new LeaseDeadline(slot).markLost();
    this.#calls.clear();
    this.nextAt = Number.POSITIVE_INFINITY;
  }

  pump(now: number): void {
    if (now < this.nextAt) return;
    this.nextAt = Number.POSITIVE_INFINITY;
    for (const { term, ttlMs, slot } of this.#calls.values()) {
      this.nextAt = Math.min(this.nextAt, now + ttlMs / CONFIRMATIONS_PER_TTL);
      const asked = readClocks(this.#clock);
      this.#confirm?.(term, ttlMs, (confirmedAt) => {
        const deadline = new LeaseDeadline(slot);
        if (confirmedAt === undefined) return deadline.markLost();
        const ageMs = Math.max(0, asked.now - confirmedAt);
        if (ageMs < ttlMs) deadline.extend({ now: asked.now - ageMs, elapsed: asked.elapsed - ageMs }, ttlMs);
      });
    }
  }
}

/** Says how long this member's leadership can be relied on, even right after the application's thread was blocked. */
import { LeaseDeadline, readClocks, type ClockReading } from "../../protocol/leases/lease-deadline.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { ClientContext } from "../calls/client-context.ts";

/** A term of this member's leadership. All that follow it share this object. */
export interface LeadershipHandle {
  /** Returns 0 while the leadership is unconfirmed, and once it is over. */
  remainingMs(): number;
  /** Records a linearizable read that was sent at this time, and has completed in the same term. */
  confirm(sentAt: ClockReading): void;
  /** Must be called once for each call of follow(). */
  readonly release: () => void;
}

interface FollowedTerm extends LeadershipHandle {
  followers: number;
}

/** One per engine. A term's deadline is kept up only while something follows it. */
export class OwnLeadership {
  readonly #context: ClientContext;
  readonly #status: () => NodeStatus;
  readonly #terms = new Map<number, FollowedTerm>();

  constructor(context: ClientContext, status: () => NodeStatus) {
    this.#context = context;
    this.#status = status;
  }

  follow(term: number): LeadershipHandle {
    const followed = this.#terms.getOrInsertComputed(term, () => this.#keepAlive(term));
    followed.followers++;
    return followed;
  }

  /** Moves the leadership to this member. Unlike an operator's move, that does not put the old leader in maintenance. */
  async takeOver(): Promise<void> {
    const call = { kind: "moveLeader", to: this.#status().memberId, isTakeover: true } as const;
    await this.#context.request(this.#context.checkCall(), call, true);
  }

  #keepAlive(term: number): FollowedTerm {
    const { calls, isClosed } = this.#context;
    const ttlMs = this.#status().electionTimeoutMs!;
    const call = calls.newId();
    const deadline = new LeaseDeadline();
    if (!isClosed) calls.send({ kind: "keepAlive", call, term, ttlMs, slot: deadline.words });
    const followed: FollowedTerm = {
      followers: 0,
      remainingMs: () => this.#remainingMs(term, deadline),
      confirm: (sentAt) => deadline.extend(sentAt, ttlMs),
      release: () => {
        if (--followed.followers > 0) return;
        this.#terms.delete(term);
        if (!this.#context.isClosed) calls.send({ kind: "cancel", call });
      },
    };
    return followed;
  }

  #remainingMs(term: number, deadline: LeaseDeadline): number {
    const status = this.#status();
    if (status.term !== term || status.role !== "leader" || deadline.isLost) return 0;
    // Nobody can succeed the only member, however long it stalls.
    if (status.members.members.length === 1) return Number.POSITIVE_INFINITY;
    return deadline.remainingMs(readClocks(this.#context.clock));
  }
}

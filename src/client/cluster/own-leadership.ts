/** Says how long this member's leadership can be relied on, even right after the application's thread was blocked. */
import { LeaseDeadline, readClocks, type ClockReading } from "../../protocol/leases/lease-deadline.ts";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { ClientContext } from "../calls/client-context.ts";

export interface LeadershipHandle {
  /** Returns 0 while the leadership is unconfirmed, and once it is over. */
  remainingMs(): number;
  /** Records a linearizable read that was sent at this time, and has completed in the same term. */
  confirm(sentAt: ClockReading): void;
  release(): void;
}

interface FollowedTerm {
  readonly call: number;
  readonly deadline: LeaseDeadline;
  handles: number;
}

/** One per engine. All handles of a term share one deadline, which is kept up only while there are any. */
export class OwnLeadership {
  readonly #context: ClientContext;
  readonly #status: () => NodeStatus;
  readonly #terms = new Map<number, FollowedTerm>();

  constructor(context: ClientContext, status: () => NodeStatus) {
    this.#context = context;
    this.#status = status;
  }

  follow(term: number): LeadershipHandle {
    const ttlMs = this.#status().electionTimeoutMs!;
    const followed = this.#terms.getOrInsertComputed(term, () => this.#keepAlive(term, ttlMs));
    followed.handles++;
    return {
      remainingMs: () => this.#remainingMs(term, followed.deadline),
      confirm: (sentAt) => followed.deadline.extend(sentAt, ttlMs),
      release: () => {
        if (--followed.handles > 0) return;
        this.#terms.delete(term);
        if (!this.#context.isClosed) this.#context.calls.send({ kind: "cancel", call: followed.call });
      },
    };
  }

  /** Moves the leadership to this member. Unlike an operator's move, that does not put the old leader in maintenance. */
  async takeOver(): Promise<void> {
    const call = { kind: "moveLeader", to: this.#status().memberId, isTakeover: true } as const;
    await this.#context.request(this.#context.checkCall(), call, true);
  }

  #keepAlive(term: number, ttlMs: number): FollowedTerm {
    const { calls, isClosed } = this.#context;
    const followed = { call: calls.newId(), deadline: new LeaseDeadline(), handles: 0 };
    if (!isClosed) calls.send({ kind: "keepAlive", call: followed.call, term, ttlMs, slot: followed.deadline.buffer });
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

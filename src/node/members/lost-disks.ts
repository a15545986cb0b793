/**
 * Knows which members have come back without their disks. If the disks that are left are no
 * majority, no member can ever lead again, and waiting does not help. Then everybody who asks is
 * told so, and what to do.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import type { NodeContext } from "../context/node-context.ts";

/**
 * A member's disk counts as lost for this long after the member has called with another disk. While
 * the member runs, it calls again within 5 s.
 */
const COUNTS_MS = 15_000;

export class LostDisks {
  readonly #context: NodeContext;
  readonly #seenAt = new Map<MemberId, number>();
  #isTold = false;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** A process has come in the place of this member, with another disk. */
  note(id: MemberId): void {
    const { environment, post, wake, identity } = this.#context;
    this.#seenAt.set(id, environment.clock.now());
    const reason = this.advice;
    if (reason !== undefined && !this.#isTold) {
      post({
        kind: "log",
        level: "error",
        message: "the majority of the disks is lost",
        fields: { name: identity.name, reason },
      });
      wake();
    }
    this.#isTold = reason !== undefined;
  }

  /** Says what to do if the majority of the disks is lost. Otherwise it is undefined. */
  get advice(): string | undefined {
    const { raft, environment } = this.#context;
    if (raft === undefined || raft.leader !== undefined) return undefined;
    const since = environment.clock.now() - COUNTS_MS;
    const isLost = (id: MemberId): boolean => (this.#seenAt.get(id) ?? Number.NEGATIVE_INFINITY) >= since;
    if (tally(raft.configuration, (id) => (isLost(id) ? false : undefined)) !== "lost") return undefined;
    const names = raft.configuration.members.flatMap(({ id, name }) => (isLost(id) ? [name] : []));
    return `the disks of ${names.toSorted().join(", ")} are lost, and the others are no majority. Put them back, or begin a new cluster with the best disk that is left (\`d-engine recover\`) or with a backup`;
  }
}

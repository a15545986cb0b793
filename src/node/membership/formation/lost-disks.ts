/**
 * Tracks members that have come back without their disks. If the remaining disks are not a quorum,
 * no leader can ever be elected and waiting is pointless, so every requester is notified of the
 * quorum loss and how to recover.
 */
import type { MemberId } from "../../../core/raft/configuration.ts";
import { tallyVotes } from "../../../core/raft/quorum.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { REJECTED_PEER_BACKOFF_MS } from "../../../transport/limits.ts";

/**
 * How long a member's disk counts as lost after the member connects with a different one. A running
 * member redials within 5 s.
 */
const LOST_DISK_VALID_MS = 3 * REJECTED_PEER_BACKOFF_MS;

export class LostDisks {
  readonly #context: NodeContext;
  readonly #seenAt = new Map<MemberId, number>();
  #isLogged = false;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Records that a process with a different disk has appeared in place of this member. */
  record(id: MemberId): void {
    const { environment, log, wake, identity } = this.#context;
    this.#seenAt.set(id, environment.clock.now());
    const reason = this.advice;
    if (reason !== undefined && !this.#isLogged) {
      log("error", "a majority of members have lost their disks", { name: identity.name, reason });
      wake();
    }
    this.#isLogged = reason !== undefined;
  }

  /** Recovery advice if a majority of the disks is lost, otherwise undefined. */
  get advice(): string | undefined {
    const { raft, environment } = this.#context;
    if (raft === undefined || raft.leader !== undefined) return undefined;
    const cutoff = environment.clock.now() - LOST_DISK_VALID_MS;
    const isLost = (id: MemberId): boolean => (this.#seenAt.get(id) ?? Number.NEGATIVE_INFINITY) >= cutoff;
    // The survivor of a pair is a quorum once it has won the tiebreak.
    if (raft.neededTiebreak((id) => !isLost(id)) !== undefined) return undefined;
    if (tallyVotes(raft.voters, (id) => (isLost(id) ? false : undefined)) !== "lost") return undefined;
    const names = raft.configuration.members.flatMap(({ id, name }) => (isLost(id) ? [name] : []));
    return (
      `the disks of ${names.toSorted().join(", ")} are lost, and the remaining members are not a quorum. Restore the disks, ` +
      `or start a new cluster from the most up-to-date remaining disk (\`d-engine recover\`) or from a backup`
    );
  }
}

/**
 * Decides for which followers a leader keeps its log. Without a bound, one follower with a full or
 * hung disk would fill the leader's disk too, because it still answers heartbeats.
 *
 * The log before the named state may have twice the log's limit. It may have twice the size of the
 * state if that is more, because a snapshot would cost about as much as these entries. Beyond that,
 * the followers in its older half stop counting, and get a snapshot later.
 *
 * A follower that has just installed a snapshot lacks all that was written meanwhile. A second
 * snapshot would not help it. So it may lag by twice that much, which leaves room for bursts.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { MemberProgress } from "../../core/raft/raft.ts";
import type { Storage } from "../../storage/storage.ts";

export class LogRetention {
  readonly #storage: Pick<Storage, "firstIndex" | "lastIndex" | "oldLogBytes">;
  /** How many entries a follower may lack because it has installed a snapshot. */
  readonly #lagsMax = new Map<MemberId, number>();

  constructor(storage: Pick<Storage, "firstIndex" | "lastIndex" | "oldLogBytes">) {
    this.#storage = storage;
  }

  /** A follower has installed the state up to `index`. */
  onInstalled(id: MemberId, index: number): void {
    this.#lagsMax.set(id, 2 * (this.#storage.lastIndex - index));
  }

  /**
   * Returns how far the log may be discarded, at most up to `index`. `bytes` is the log's limit or the
   * size of the state, whichever is more.
   */
  discardable(index: number, followers: readonly Pick<MemberProgress, "id" | "matchIndex">[], bytes: number): number {
    const { firstIndex, lastIndex, oldLogBytes } = this.#storage;
    const isTooLong = oldLogBytes > 2 * bytes;
    const middle = (firstIndex + index) / 2;
    const counted = followers.filter(
      ({ id, matchIndex }) => !isTooLong || matchIndex >= middle || lastIndex - matchIndex <= (this.#lagsMax.get(id) ?? 0),
    );
    // A follower loses its larger bound when it has caught up, was left behind, or is gone.
    for (const id of this.#lagsMax.keys())
      if (!counted.some((one) => one.id === id && one.matchIndex < index)) this.#lagsMax.delete(id);
    return Math.min(index, ...counted.map(({ matchIndex }) => matchIndex));
  }
}

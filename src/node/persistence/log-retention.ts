/**
 * Decides which followers a leader retains its log for. Without a limit, a follower with a full or
 * hung disk, which still responds to heartbeats, would fill the leader's disk too.
 *
 * The log before the referenced state may grow to twice the log size limit, or twice the state's
 * size if that is larger, since a snapshot would cost about as much as those entries. Beyond that,
 * followers in its older half stop counting and get a snapshot later.
 *
 * A follower that has just installed a snapshot lacks everything written during the transfer, and a
 * second snapshot would not help. It may therefore lag by twice that amount, which allows for
 * bursts.
 */
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Storage } from "../../storage/storage.ts";
import type { MemberProgress } from "../../core/raft/progress.ts";

export class LogRetention {
  readonly #storage: Pick<Storage, "firstIndex" | "lastIndex" | "oldLogBytes">;
  /** Allowed lag, in entries, of each follower that has installed a snapshot. */
  readonly #allowedLags = new Map<MemberId, number>();

  constructor(storage: Pick<Storage, "firstIndex" | "lastIndex" | "oldLogBytes">) {
    this.#storage = storage;
  }

  /** Records that a follower has installed a snapshot through `index`. */
  onInstalled(id: MemberId, index: number): void {
    this.#allowedLags.set(id, 2 * (this.#storage.lastIndex - index));
  }

  /**
   * Returns how far the log may be discarded, at most through `index`. `thresholdBytes` is the larger of the
   * log size limit and the state's size.
   */
  discardable(index: number, followers: readonly Pick<MemberProgress, "id" | "matchIndex">[], thresholdBytes: number): number {
    const { firstIndex, lastIndex, oldLogBytes } = this.#storage;
    const isTooLong = oldLogBytes > 2 * thresholdBytes;
    const middle = (firstIndex + index) / 2;
    const retained = followers.filter(
      ({ id, matchIndex }) => !isTooLong || matchIndex >= middle || lastIndex - matchIndex <= (this.#allowedLags.get(id) ?? 0),
    );
    // A follower loses its extra allowance once it has caught up, been left behind, or disappeared.
    for (const id of this.#allowedLags.keys())
      if (!retained.some((follower) => follower.id === id && follower.matchIndex < index)) this.#allowedLags.delete(id);
    return Math.min(index, ...retained.map(({ matchIndex }) => matchIndex));
  }
}

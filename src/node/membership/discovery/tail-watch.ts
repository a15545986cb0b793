/**
 * Notices a backup that stores no tail although the ledger stores heartbeats, as when the two are in different stores. An outage
 * of both does not count, because the promise could be withdrawn only once that is over.
 */
import type { Raft } from "../../../core/raft/raft.ts";

/**
 * Heartbeats are a second apart, so a stall is noticed after two to three seconds. A write waits for at most two segments, and
 * thus does not time out behind faster ones.
 */
const TAIL_STALL_MS = 1_800;
/** Heartbeats are less than a quarter of their lease apart, unless one has failed. */
const HEARTBEAT_GAP_SHARE_MAX = 1 / 3;

export class TailWatch {
  /** Where the tail has ended since a heartbeat at which entries were waiting, and when the latest heartbeat came. */
  #stall: { readonly index: number; readonly since: number } | undefined;
  #heartbeatAt = Number.NEGATIVE_INFINITY;

  /** Returns whether the tail is stalled. */
  onHeartbeat({ backedUpIndex, lastIndex }: Raft, leaseMs: number, now: number): boolean {
    const wasLedgerDown = now - this.#heartbeatAt > HEARTBEAT_GAP_SHARE_MAX * leaseMs;
    this.#heartbeatAt = now;
    if (backedUpIndex === undefined || backedUpIndex >= lastIndex) this.#stall = undefined;
    else if (wasLedgerDown || backedUpIndex !== this.#stall?.index) this.#stall = { index: backedUpIndex, since: now };
    return this.#stall !== undefined && now >= this.#stall.since + TAIL_STALL_MS;
  }
}

/**
 * Moves the leadership away from a member whose store is usable only on the application's thread, while that thread is blocked.
 * The other members would otherwise go on acknowledging writes that no backup gets. It runs on the backup thread.
 */
import type { NodeAccess } from "../member/node-access.ts";
import { Wakeup } from "../host/async/wakeup.ts";
import { nextBackoff } from "../host/time/backoff.ts";
import { raceTimer } from "../host/time/clock.ts";
import { BLOCKED_LEADER_PING_INTERVAL_MS } from "./limits.ts";

/** With the two seconds between increments, the next leader still uploads a write within five. */
const BLOCKED_MS_MIN = 1_500;
/** The pause after a transfer. It grows while transfers follow each other, because the other applications may be blocked too. */
const TRANSFER_PAUSE_MS_MIN = 2_000;
const TRANSFER_PAUSE_MS_MAX = 60_000;

/** Runs until its thread ends. `ping` resolves once the application's thread has responded. */
export async function watchBlockedLeader({ context, status }: NodeAccess, ping: () => Promise<void>): Promise<void> {
  const { calls, clock } = context;
  const wakeup = new Wakeup(clock);
  const findSuccessors = (): readonly string[] => {
    const { leader, memberId, members } = status.node;
    return members.members.flatMap(({ id, role }) => (leader === memberId && role === "voter" && id !== memberId ? [id] : []));
  };
  for (let pauseMs = 0, transfers = 0; ; await wakeup.wait(BLOCKED_LEADER_PING_INTERVAL_MS)) {
    if (findSuccessors().length === 0) continue;
    const hasResponded = await raceTimer(
      clock,
      BLOCKED_MS_MIN,
      ping().then(() => true),
    );
    const successors = hasResponded === true ? [] : findSuccessors();
    pauseMs = successors.length === 0 ? 0 : nextBackoff(pauseMs, TRANSFER_PAUSE_MS_MIN, TRANSFER_PAUSE_MS_MAX);
    if (successors.length === 0) continue;
    status.log("warn", "transferring the leadership, because the application's event loop is blocked and the store needs it", {});
    try {
      await calls.moveLeader(successors[transfers++ % successors.length]!, TRANSFER_PAUSE_MS_MIN).reply;
    } catch {
      // The next attempt chooses another voter, and the backup reports its lag meanwhile.
    }
    await wakeup.wait(pauseMs);
  }
}

/**
 * Each candidate of whileLeader() names its member and term in its value, so that a new leader can delete the keys of earlier
 * terms instead of waiting for their leases.
 */
import type { StatusTracker } from "../../../client/cluster/status-tracker.ts";
import type { KeyValue } from "../../../client/kv.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import type { Cancellation } from "../../../host/async/cancellation.ts";
import { decodeText } from "../../../host/text.ts";
import { isCandidate } from "../../locks/client/lock-keys.ts";
import { PREDECESSOR_GRACE_MS, PREDECESSOR_POLL_MS } from "../limits.ts";

/** What a candidate's value says. */
export interface LeaderClaim {
  readonly owner: string;
  readonly memberId: string;
  readonly term: number;
}

/** Deletes the candidates of earlier terms. One whose function may still be stopping first gets time to release the lock. */
export async function removePredecessors(
  { client, host }: Scope,
  status: StatusTracker,
  name: string,
  own: LeaderClaim,
  tenure: Cancellation,
): Promise<void> {
  const options = { signal: tenure.signal };
  const startedAt = host.clock.now();
  const { members } = status.node.members;
  const mayBeStopping = ({ owner, memberId }: LeaderClaim): boolean => {
    const { downPeers = [], silentPeers = [], electionTimeoutMs } = status.node;
    // This process's tenures do not overlap, so its own key is left from one that could not release the lock.
    if (owner === own.owner && memberId === own.memberId) return false;
    if (downPeers.includes(memberId) || !members.some(({ id }) => id === memberId)) return false;
    // For this long, the predecessor's remainingMs() may have promised that no successor runs.
    const waitedMs = host.clock.now() - startedAt;
    return waitedMs < electionTimeoutMs! || (waitedMs < PREDECESSOR_GRACE_MS && !silentPeers.includes(memberId));
  };
  for (let isWaiting = true; isWaiting;) {
    isWaiting = false;
    for await (const kv of client.scan({ prefix: `${name}/` }, options)) {
      const claim = isCandidate(name, kv) ? parseClaim(kv) : undefined;
      if (claim === undefined || claim.term >= own.term) continue;
      if (mayBeStopping(claim)) isWaiting = true;
      else await client.delete(kv.keyBytes, options);
    }
    if (isWaiting) await tenure.sleep(host.clock, PREDECESSOR_POLL_MS);
    tenure.throwIfCancelled();
  }
}

export function formatClaim({ owner, memberId, term }: LeaderClaim): string {
  return `${owner} (member ${memberId}, term ${term})`;
}

/** Returns undefined for the candidate of a plain lock or singleton, which is waited for like any other. */
function parseClaim({ value }: KeyValue): LeaderClaim | undefined {
  const match = /^(.*) \(member ([0-9a-f]{16}), term (\d+)\)$/s.exec(decodeText(value) ?? "");
  return match === null ? undefined : { owner: match[1]!, memberId: match[2]!, term: Number(match[3]) };
}

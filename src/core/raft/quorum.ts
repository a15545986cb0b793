/**
 * Quorum arithmetic for elections, pre-votes, commitment, read rounds, leader leases, check-quorum
 * and transfer targets (Raft 5.2, 5.3, 6).
 *
 * In a joint configuration, a quorum needs majorities of both `incoming` and `outgoing`. The
 * functions are stateless, and callers supply the values to count.
 */
import type { Configuration, MemberId } from "./configuration.ts";

/** The voters whose majorities make a quorum. */
export type Voters = Pick<Configuration, "incoming" | "outgoing">;

/** The state of an election. "open" means that it depends on the outstanding votes. */
export type VoteResult = "won" | "lost" | "open";

/**
 * Returns the largest value that a quorum has reached, that is, a majority of each half has at
 * least this value. Returns -Infinity if there are no voters. Members in neither half are ignored,
 * whatever `getValue` returns for them.
 */
export function quorumValue(configuration: Voters, getValue: (id: MemberId) => number): number {
  const incoming = majorityValue(configuration.incoming, getValue);
  if (configuration.outgoing.length === 0) return incoming;
  return Math.min(incoming, majorityValue(configuration.outgoing, getValue));
}

/** Tallies an election. `getVote` returns undefined for a voter that has not responded yet. */
export function tallyVotes(configuration: Voters, getVote: (id: MemberId) => boolean | undefined): VoteResult {
  const incoming = tallyMajority(configuration.incoming, getVote);
  const outgoing = configuration.outgoing.length === 0 ? "won" : tallyMajority(configuration.outgoing, getVote);
  if (incoming === "lost" || outgoing === "lost") return "lost";
  return incoming === "won" && outgoing === "won" ? "won" : "open";
}

/** Returns whether the member is a voter in either half of the configuration. */
export function isVoter(configuration: Voters, id: MemberId): boolean {
  return configuration.incoming.includes(id) || configuration.outgoing.includes(id);
}

/** Returns whether the member forms a quorum on its own. */
export function isSoleVoter(configuration: Voters, id: MemberId): boolean {
  const { incoming, outgoing } = configuration;
  return incoming.length === 1 && incoming[0] === id && (outgoing.length === 0 || (outgoing.length === 1 && outgoing[0] === id));
}

/** Returns whether two members form a quorum. */
export function isQuorumWith(configuration: Voters, a: MemberId, b: MemberId): boolean {
  return quorumValue(configuration, (id) => (id === a || id === b ? 1 : 0)) === 1;
}

/**
 * Returns whether leadership may be transferred to the member. It must be a voter and remain one
 * after any joint configuration ends.
 */
export function isTransferTarget(configuration: Configuration, id: MemberId): boolean {
  return configuration.incoming.includes(id);
}

/** Returns the voters of both halves, without duplicates. */
export function voters(configuration: Configuration): readonly MemberId[] {
  if (configuration.outgoing.length === 0) return configuration.incoming;
  return [...new Set([...configuration.incoming, ...configuration.outgoing])].sort();
}

/**
 * Scratch space in which majorityValue() sorts one half's values in descending order without
 * allocating. It grows to the largest half seen so far.
 */
const sortedValues: number[] = [];

function majorityValue(half: readonly MemberId[], getValue: (id: MemberId) => number): number {
  const majority = Math.floor(half.length / 2) + 1;
  if (half.length === 0) return -Infinity;
  for (let count = 0; count < half.length; count++) {
    const value = getValue(half[count] as MemberId);
    let position = count;
    while (position > 0 && (sortedValues[position - 1] as number) < value) {
      sortedValues[position] = sortedValues[position - 1] as number;
      position--;
    }
    sortedValues[position] = value;
  }
  return sortedValues[majority - 1] as number;
}

function tallyMajority(half: readonly MemberId[], getVote: (id: MemberId) => boolean | undefined): VoteResult {
  const majority = Math.floor(half.length / 2) + 1;
  let granted = 0;
  let missing = 0;
  for (const id of half) {
    const vote = getVote(id);
    if (vote === true) granted++;
    else if (vote === undefined) missing++;
  }
  if (granted >= majority) return "won";
  return granted + missing >= majority ? "open" : "lost";
}

/**
 * Quorums. Every question about a majority is answered here: for elections, pre-votes, commitment,
 * read rounds, leader leases, check-quorum and the targets of a transfer (Raft 5.2, 5.3, 6).
 *
 * While a configuration is joint, each answer needs a majority of `incoming` and a majority of
 * `outgoing`. The functions keep no state. Their callers say what is counted.
 */
import type { Configuration, MemberId } from "./configuration.ts";

/** How an election stands. "open" means that the missing votes decide it. */
export type Tally = "won" | "lost" | "open";

/**
 * Returns the largest value that a quorum has reached: a majority of each half has at least this
 * value. The result is -Infinity if nobody votes. Members that are in neither half do not count,
 * whatever `valueOf` returns for them.
 */
export function agreedValue(configuration: Configuration, valueOf: (id: MemberId) => number): number {
  const incoming = agreedInHalf(configuration.incoming, valueOf);
  if (configuration.outgoing.length === 0) return incoming;
  return Math.min(incoming, agreedInHalf(configuration.outgoing, valueOf));
}

/**
 * Tells how an election stands. `voteOf` returns undefined for a voter that has not answered yet.
 */
export function tally(
  configuration: Pick<Configuration, "incoming" | "outgoing">,
  voteOf: (id: MemberId) => boolean | undefined,
): Tally {
  const incoming = tallyHalf(configuration.incoming, voteOf);
  const outgoing = configuration.outgoing.length === 0 ? "won" : tallyHalf(configuration.outgoing, voteOf);
  if (incoming === "lost" || outgoing === "lost") return "lost";
  return incoming === "won" && outgoing === "won" ? "won" : "open";
}

/** Tells whether the member votes, in either half of the configuration. */
export function isVoter(configuration: Configuration, id: MemberId): boolean {
  return configuration.incoming.includes(id) || configuration.outgoing.includes(id);
}

/** Tells whether the member alone is a quorum. */
export function isSoleVoter(configuration: Configuration, id: MemberId): boolean {
  const { incoming, outgoing } = configuration;
  return incoming.length === 1 && incoming[0] === id && (outgoing.length === 0 || (outgoing.length === 1 && outgoing[0] === id));
}

/**
 * Tells whether leadership may be handed to the member. It must be a voter that remains one when a
 * joint configuration has ended.
 */
export function isTransferTarget(configuration: Configuration, id: MemberId): boolean {
  return configuration.incoming.includes(id);
}

/** Returns the voters of both halves, each once. */
export function voters(configuration: Configuration): readonly MemberId[] {
  if (configuration.outgoing.length === 0) return configuration.incoming;
  return [...new Set([...configuration.incoming, ...configuration.outgoing])].sort();
}

/**
 * The values of one half in descending order. agreedInHalf() uses this array again for each call,
 * so that it allocates nothing. The array is as long as the largest half so far.
 */
const ranked: number[] = [];

function agreedInHalf(half: readonly MemberId[], valueOf: (id: MemberId) => number): number {
  const majority = Math.floor(half.length / 2) + 1;
  if (half.length === 0) return -Infinity;
  for (let count = 0; count < half.length; count++) {
    const value = valueOf(half[count] as MemberId);
    let place = count;
    while (place > 0 && (ranked[place - 1] as number) < value) {
      ranked[place] = ranked[place - 1] as number;
      place--;
    }
    ranked[place] = value;
  }
  return ranked[majority - 1] as number;
}

function tallyHalf(half: readonly MemberId[], voteOf: (id: MemberId) => boolean | undefined): Tally {
  const majority = Math.floor(half.length / 2) + 1;
  let granted = 0;
  let missing = 0;
  for (const id of half) {
    const vote = voteOf(id);
    if (vote === true) granted++;
    else if (vote === undefined) missing++;
  }
  if (granted >= majority) return "won";
  return granted + missing >= majority ? "open" : "lost";
}

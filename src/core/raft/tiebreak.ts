/**
 * Lets a pair of voters survive the loss of either.
 *
 * A pair's tiebreaker is a write-once register in an external store. The voter that it names, the winner, is a
 * quorum of that pair by itself. Every quorum of the pair contains the winner, so quorums still intersect, which is
 * all that Raft's safety needs (Raft 5.4.3). A member that does not know the winner, for example after a restart,
 * simply needs both voters.
 */
import { advanceCommit } from "./commit.ts";
import type { Configuration, MemberId } from "./configuration.ts";
import type { Message } from "./message.ts";
import { isSoleVoter, isVoter, tallyVotes } from "./quorum.ts";
import { confirmRounds } from "./read-index.ts";
import type { RaftState } from "./state.ts";
import { effectiveVoters } from "./tiebreak-state.ts";

const LEADER_MESSAGES: ReadonlySet<Message["kind"]> = new Set(["AppendEntries", "Heartbeat", "DurableIndex", "InstallSnapshot"]);

/** A tiebreaker, and the voter that it names or should name. */
export interface Tiebreak {
  readonly tiebreaker: string;
  readonly winner: MemberId;
}

/** Returns the name for a pair that the next entry creates. No other entry has that term and index. */
export function nextTiebreaker({ tiebreaks: { storeId }, term, log }: RaftState): string | undefined {
  return storeId === undefined ? undefined : `${storeId}-${term}-${log.lastIndex + 1}`;
}

/** Returns whether this member's store has that tiebreaker. Any other store would accept a second winner. */
export function canClaim({ tiebreaks: { storeId } }: RaftState, tiebreaker: string | undefined): tiebreaker is string {
  return storeId !== undefined && tiebreaker?.startsWith(`${storeId}-`) === true;
}

/**
 * Returns the next claim that turns the live voters into a quorum, or undefined if they are one or cannot become one.
 * The halves of a joint configuration are claimed in order, or each side of a partition could win one.
 */
export function neededTiebreak(state: RaftState, isAlive: (id: MemberId) => boolean): Tiebreak | undefined {
  const { configuration, id } = state;
  const { winners } = state.tiebreaks;
  if (!isVoter(configuration, id) || tallyVotes(state.voters, isAlive) === "won") return undefined;
  const claims = pairsOf(configuration).flatMap(([tiebreaker, pair]) => {
    const [winner, other] = pair.filter(isAlive);
    const isOpen = canClaim(state, tiebreaker) && !winners.has(tiebreaker);
    return isOpen && winner !== undefined && other === undefined ? [{ tiebreaker, winner }] : [];
  });
  const hoped = new Map([...winners, ...claims.map(({ tiebreaker, winner }) => [tiebreaker, winner] as const)]);
  return tallyVotes(effectiveVoters(configuration, id, hoped), isAlive) === "won" ? claims[0] : undefined;
}

/** Records a winner that was read from the store, and uses the new quorum at once. */
export function onTiebreak(state: RaftState, { tiebreaker, winner }: Tiebreak, revision: number): void {
  const { tiebreaks } = state;
  const [, pair] = pairsOf(state.configuration).find(([name]) => name === tiebreaker) ?? [];
  if (tiebreaks.winners.has(tiebreaker) || pair === undefined) return;
  tiebreaks.winners.set(tiebreaker, winner);
  const loser = pair.find((id) => id !== winner)!;
  if (loser !== state.id) tiebreaks.wins = [...tiebreaks.wins, { tiebreaker, winner, loser, revision }];
  if (state.role === "leader") {
    confirmRounds(state);
    advanceCommit(state);
  } else {
    // The old leader may be serving reads under this member's promise.
    state.election.deadline = Math.min(state.election.deadline, Math.max(state.now, state.election.promisedUntil));
  }
}

/**
 * Returns whether the loser of this lone leader's tiebreak acts as a leader. Unless it is about to be deposed, a faulty store has
 * let it win too, and only the store can say which of the two must stop. Their logs may even have the same terms.
 */
export function isFromRival({ id, role, configuration }: RaftState, { kind, from }: Message): boolean {
  if (role !== "leader" || configuration.wins === undefined || !LEADER_MESSAGES.has(kind)) return false;
  return isSoleVoter(configuration, id) && configuration.wins.some(({ winner, loser }) => winner === id && loser === from);
}

/** Forgets the winners of pairs that have ended. */
export function pruneTiebreaks({ tiebreaks, configuration }: RaftState): void {
  for (const name of tiebreaks.winners.keys())
    if (name !== configuration.tiebreaker && name !== configuration.outgoingTiebreaker) tiebreaks.winners.delete(name);
  tiebreaks.wins = tiebreaks.wins.filter(({ tiebreaker }) => tiebreaks.winners.has(tiebreaker));
}

function pairsOf(configuration: Configuration): readonly (readonly [string | undefined, readonly MemberId[]])[] {
  return [
    [configuration.outgoingTiebreaker, configuration.outgoing],
    [configuration.tiebreaker, configuration.incoming],
  ];
}

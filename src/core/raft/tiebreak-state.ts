/** What a member knows about tiebreakers. The rules that use it are in tiebreak.ts. */
import { WINS_MAX } from "../limits.ts";
import type { Configuration, MemberId, Win } from "./configuration.ts";
import type { Voters } from "./quorum.ts";

export class TiebreakState {
  /** Identifies the store in which this member can claim tiebreakers. Undefined if it has none. */
  storeId: string | undefined;
  /** The winners by tiebreaker, as read from the store. */
  readonly winners: Map<string, MemberId> = new Map();
  /** Those of them that reduce this member's quorum. */
  wins: readonly Win[] = [];
}

/** Returns the wins that the log relies on, oldest first. */
export function winsOf({ wins: recorded = [] }: Configuration, { wins }: TiebreakState): readonly Win[] {
  return [...recorded, ...wins.filter((win) => recorded.every(({ tiebreaker }) => tiebreaker !== win.tiebreaker))].slice(
    -WINS_MAX,
  );
}

/** Returns the voters that count for member `self`: a pair whose tiebreaker has a winner is reduced to that winner. */
export function effectiveVoters(configuration: Configuration, self: MemberId, winners: ReadonlyMap<string, MemberId>): Voters {
  const { incoming, outgoing, tiebreaker, outgoingTiebreaker } = configuration;
  if (winners.size === 0) return configuration;
  const reduce = (half: readonly MemberId[], name: string | undefined): readonly MemberId[] => {
    const winner = name === undefined ? undefined : winners.get(name);
    // The loser gains nothing by leaving itself out, and would give up a copy.
    return winner !== undefined && half.includes(winner) && (winner === self || !half.includes(self)) ? [winner] : half;
  };
  return { incoming: reduce(incoming, tiebreaker), outgoing: reduce(outgoing, outgoingTiebreaker) };
}

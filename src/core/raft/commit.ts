/**
 * Commitment (Raft 5.3, 5.4.2) and its effects on membership (Raft 6).
 *
 * Once a joint configuration is committed, the leader appends C_new. Once a configuration that
 * excludes the leader is committed, the leader steps down.
 */
import { ENTRY_HEADER_BYTES } from "./entry.ts";
import type { Configuration, Win } from "./configuration.ts";
import { isJoint, leaveJoint } from "./membership.ts";
import { quorumValue } from "./quorum.ts";
import { appendAsLeader, becomeFollower } from "./roles.ts";
import type { RaftState } from "./state.ts";
import { winsOf } from "./tiebreak-state.ts";
import { transferOnStepDown } from "./transfer.ts";
import { confirmRounds } from "./read-index.ts";
import { encodeConfiguration } from "./configuration-codec.ts";

/**
 * Commits the entries that a quorum has persisted. The leader's own disk counts toward the quorum
 * but does not have to be part of it.
 */
export function advanceCommit(state: RaftState): void {
  if (state.role !== "leader" || state.now >= state.servesUntil) return;
  // Runs at most twice: leaving a joint configuration changes the quorum, which requires a recount.
  for (let changed = true; changed;) {
    changed = false;
    let quorumIndex = quorumValue(state.voters, (id) =>
      id === state.id ? state.log.persistedIndex : (state.progress.get(id)?.matchIndex ?? 0),
    );
    if (state.lease.backedUpIndex !== undefined) quorumIndex = Math.min(quorumIndex, state.lease.backedUpIndex);
    // Only entries from the leader's current term are committed by counting replicas. Earlier
    // entries are committed indirectly (Raft 5.4.2, figure 8).
    if (quorumIndex > state.commitIndex && state.log.termAt(quorumIndex) === state.term) state.commitTo(quorumIndex);
    if (state.ready && isJoint(state.configuration) && state.commitIndex >= state.configurations.latestIndex) {
      appendConfiguration(state, leaveJoint(state.configuration));
      changed = true;
    }
  }
  if (state.reads.rounds.length > 0) confirmRounds(state);
  stepDownIfRemoved(state);
}

/** Appends a configuration, which takes effect immediately, before it is committed (Raft 6). */
export function appendConfiguration(state: RaftState, next: Configuration): void {
  const configuration = withWins(state, next);
  const payload = encodeConfiguration(configuration);
  const record = new Uint8Array(ENTRY_HEADER_BYTES + payload.byteLength);
  record.set(payload, ENTRY_HEADER_BYTES);
  appendAsLeader(state, record, "configuration", configuration);
}

/**
 * Records the wins that the log relies on, so that every member can notice if a faulty store names another winner later.
 * A loser that has acknowledged such a record has no history of its own, so its win is then dropped.
 */
function withWins({ id, configuration, configurations, tiebreaks, progress }: RaftState, next: Configuration): Configuration {
  const isSettled = (win: Win): boolean =>
    configuration.wins?.includes(win) === true &&
    (win.loser === id || (progress.get(win.loser)?.matchIndex ?? 0) >= configurations.latestIndex);
  const wins = winsOf(configuration, tiebreaks).filter((win) => !isSettled(win));
  const { wins: _, ...rest } = next;
  return wins.length === 0 ? rest : { ...rest, wins };
}

/**
 * A leader that is not in C_new steps down once C_new is committed (Raft 6). Until then it
 * replicates C_new without counting itself. It first transfers leadership to another member, if one
 * is ready.
 */
function stepDownIfRemoved(state: RaftState): void {
  const { configuration, configurations } = state;
  if (isJoint(configuration) || configuration.incoming.includes(state.id)) return;
  if (!state.ready || state.commitIndex < configurations.latestIndex) return;
  transferOnStepDown(state);
  becomeFollower(state, state.term, undefined);
}

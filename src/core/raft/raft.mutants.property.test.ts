/**
 * Checks that the random schedules and scripted scenarios find bugs. Each mutant is the shipped
 * code with one rule removed, and must be detected by its scenario or within a fixed number of
 * schedules. Mutants are loaded from a copy of the sources with one replacement applied.
 */
import assert from "node:assert/strict";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import type { Raft } from "./raft.ts";
import { followerScenario } from "./test/follower-scenarios.ts";
import { runSchedule } from "./test/schedule.ts";
import * as stories from "./test/scripted-scenarios.ts";
import { repoPath } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const SCHEDULES_MAX = 200;

interface Mutant {
  readonly bug: string;
  readonly file: string;
  readonly find: string;
  readonly replacement: string;
  /** Removes a second safeguard that would mask the bug. */
  readonly also?: Pick<Mutant, "file" | "find" | "replacement">;
  /** A scenario that finds the bug, for cases where random schedules would be slow to. */
  readonly scenario?: stories.ScriptedScenario;
}

const MUTANTS: readonly Mutant[] = [
  {
    bug: "a write completion counts although its entries were replaced",
    file: "log.ts",
    find: "const through = Math.min(index, write.validThrough);",
    replacement: "const through = index;",
    scenario: stories.lateCompletion,
  },
  {
    bug: "a vote is granted before it is persisted",
    file: "state.ts",
    find: "(waitsForDisk ?",
    replacement: `(waitsForDisk && message.kind !== "RequestVoteReply" ?`,
    scenario: stories.voteSurvivesCrash,
  },
  {
    bug: "an append is acknowledged before it is on disk",
    file: "state.ts",
    find: `(message.kind === "AppendEntriesReply" && message.success)`,
    replacement: "false",
  },
  {
    bug: "a candidate counts its own vote before it is persisted",
    file: "election.ts",
    find: "requestVotes(state, false);",
    replacement: "requestVotes(state, false); state.election.votes.set(state.id, true); countVotes(state);",
    scenario: stories.ownVoteOnDisk,
  },
  {
    bug: "an entry of an earlier term is committed by counting",
    file: "commit.ts",
    find: "state.log.termAt(quorumIndex) === state.term",
    replacement: "true",
    scenario: stories.figure8,
  },
  {
    bug: "commitment ignores one half of a joint configuration",
    file: "quorum.ts",
    find: "return Math.min(incoming, majorityValue(configuration.outgoing, getValue));",
    replacement: "return incoming;",
  },
  {
    bug: "elections ignore one half of a joint configuration",
    file: "quorum.ts",
    find: `configuration.outgoing.length === 0 ? "won"`,
    replacement: `true ? "won"`,
    scenario: stories.jointElection,
  },
  {
    bug: "a learner is counted as a voter",
    file: "commit.ts",
    find: "quorumValue(state.voters,",
    replacement: "quorumValue({ ...state.configuration, incoming: state.configuration.members.map((member) => member.id) },",
  },
  {
    bug: "a restarted member forgets the promise that leader leases rely on",
    file: "state.ts",
    find: "new ElectionState(now + promisedMs)",
    replacement: "new ElectionState(0)",
    scenario: stories.restartKeepsPromise,
  },
  {
    bug: "the reply to a heartbeat of an earlier term confirms its round",
    file: "raft.ts",
    find: "from, to, term, round: 0",
    replacement: "from, to, term, round: message.round ?? 0",
    scenario: stories.staleRoundConfirmsNothing,
  },
  {
    bug: "a follower breaks its promise when the leader appears to be down",
    file: "election-timer.ts",
    find: "election.stickyUntil = election.promisedUntil;",
    replacement: "election.stickyUntil = election.promisedUntil = state.now;",
    scenario: stories.resetKeepsPromise,
  },
  {
    bug: "a membership change voids a follower's promise",
    file: "follower.ts",
    find: "configurations.set(entry.index, configuration);",
    replacement: "configurations.set(entry.index, configuration); state.election.promisedUntil = 0;",
    scenario: stories.reconfigurationKeepsPromise,
  },
  {
    bug: "a restart with a lower election timeout shortens a follower's promise",
    file: "state.ts",
    find: "options.previousTimeoutMs ?? 0",
    replacement: "0",
    scenario: stories.lowerTimeoutKeepsPromise,
  },
  {
    /** @guarantee lease-reads */
    bug: "the leader lease is reacquired after TimeoutNow",
    file: "leader-lease.ts",
    find: "state.lease.forfeitedTerm = state.term;",
    replacement: "",
  },
  {
    /** @guarantee lease-reads */
    bug: "a suspend is not detected",
    file: "leader-lease.ts",
    find: "if (previousOffset === undefined) return;",
    replacement: "return;",
    scenario: stories.suspensionEndsLease,
  },
  {
    bug: "the leader lease starts when its round is confirmed",
    file: "leader-lease.ts",
    find: "Math.max(state.lease.confirmedSentAt, sentAt)",
    replacement: "state.now",
    scenario: stories.leaseFromSendTime,
  },
  {
    bug: "a read is served before the leader has committed in its term",
    file: "read-index.ts",
    find: "if (!state.ready)",
    replacement: "if (false)",
  },
  {
    bug: "a read is confirmed by a round sent before it arrived",
    file: "read-index.ts",
    find: "const round = ++state.round;",
    replacement: "const round = state.round;",
    scenario: stories.readNeedsItsOwnRound,
  },
  {
    bug: "a vote is granted to a candidate with a stale log",
    file: "election.ts",
    find: "const granted = upToDate && ",
    replacement: "const granted = ",
  },
  {
    bug: "a follower acknowledges across a gap",
    file: "follower.ts",
    find: "const lastNew = prevLogIndex + entries.length;",
    replacement: "const lastNew = log.lastIndex;",
    scenario: stories.acksOnlyCoveredEntries,
  },
  {
    bug: "a heartbeat commits entries that the follower lacks",
    file: "read-index.ts",
    find: "Math.min(progress.matchIndex, leaderCommitIndex)",
    replacement: "leaderCommitIndex",
    also: { file: "follower.ts", find: " && state.log.lastTerm === state.term", replacement: "" },
  },
  {
    bug: "a configuration outlives its truncated entry",
    file: "state.ts",
    find: "this.configurations.truncate(from);",
    replacement: "",
    scenario: stories.configurationRollsBack,
  },
  {
    bug: "a new leader never leaves an inherited joint configuration",
    file: "commit.ts",
    find: "isJoint(state.configuration) && state.commitIndex",
    replacement:
      "isJoint(state.configuration) && state.log.termAt(state.configurations.latestIndex) === state.term && state.commitIndex",
  },
  {
    bug: "a member excluded from C_new does not campaign while it is still needed",
    file: "election.ts",
    find: "return latestIndex > state.commitIndex && previous !== undefined && isVoter(previous, state.id);",
    replacement: "return false;",
    scenario: stories.excludedMemberCampaigns,
  },
  {
    bug: "the snapshot carries a configuration newer than its index",
    file: "membership.ts",
    find: "if (item.index <= index)",
    replacement: "if (true)",
    scenario: stories.snapshotConfiguration,
  },
  {
    bug: "a request confirms a read with five voters",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement:
      "return (configuration.incoming.includes(a) && configuration.incoming.includes(b)) || quorumValue(configuration, ",
    scenario: followerScenario("nothing with five"),
  },
  {
    bug: "a learner's request confirms a read",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement: "return configuration.incoming.length === 3 || quorumValue(configuration, ",
    scenario: followerScenario("nothing with three"),
  },
  {
    bug: "any request confirms a read in a pair, whose tiebreak the other voter may have won",
    file: "read-index.ts",
    find: "isQuorumWith(state.voters, state.id, from)",
    replacement: "state.voters.incoming.length <= 2",
    scenario: followerScenario("loser of a tiebreak"),
  },
  {
    bug: "a request confirms a read in the new half of a joint configuration",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement: "return quorumValue({ incoming: configuration.incoming, outgoing: [] }, ",
    scenario: followerScenario("nothing in one half"),
  },
  {
    bug: "a request confirms a read in the old half of a joint configuration",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement:
      "return quorumValue({ incoming: configuration.outgoing.length > 0 ? configuration.outgoing : configuration.incoming, outgoing: [] }, ",
    scenario: followerScenario("nothing in one half"),
  },
  {
    bug: "a request confirms a read before the leader has committed in its term",
    file: "read-index.ts",
    find: "state.ready && ",
    replacement: "state.now < state.servesUntil && ",
    scenario: followerScenario("before the leader has committed"),
  },
  {
    bug: "a request confirms a read without the cluster lease",
    file: "read-index.ts",
    find: "state.ready && ",
    replacement: "state.commitIndex >= state.termStartIndex && ",
    scenario: followerScenario("cluster lease has ended"),
  },
  {
    bug: "request IDs restart at 0",
    file: "read-queue.ts",
    find: "random() * 2 ** 20",
    replacement: "0",
    scenario: followerScenario("before a restart"),
  },
  {
    bug: "a confirmed read waits for a delayed commit notice",
    file: "read-index.ts",
    find: "state.awaitCommit(from, state.readIndex);",
    replacement: "",
    scenario: followerScenario("delayed commit notice"),
  },
  {
    bug: "a leader announces entries that it has not synced",
    file: "follower-commit.ts",
    find: "const index = state.log.persistedIndex;",
    replacement: "const index = state.log.lastIndex;",
    scenario: followerScenario("the leader has not synced"),
  },
  {
    bug: "a follower commits entries that it has not synced",
    file: "follower-commit.ts",
    find: "state.leaderDurableIndex, log.persistedIndex",
    replacement: "state.leaderDurableIndex, log.lastIndex",
    scenario: followerScenario("it has not synced"),
  },
  {
    bug: "a follower commits an entry of an earlier term by itself",
    file: "follower-commit.ts",
    find: "log.termAt(index) === state.term",
    replacement: "true",
    scenario: followerScenario("an earlier term"),
  },
  {
    bug: "one of five voters commits by itself",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement:
      "return (configuration.incoming.includes(a) && configuration.incoming.includes(b)) || quorumValue(configuration, ",
    scenario: followerScenario("one of five"),
  },
  {
    bug: "a learner commits by itself",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement: "return configuration.incoming.length === 3 || quorumValue(configuration, ",
    scenario: followerScenario("a learner does not commit"),
  },
  {
    bug: "a follower commits in the new half of a joint configuration",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement: "return quorumValue({ incoming: configuration.incoming, outgoing: [] }, ",
    scenario: followerScenario("not commit in one half"),
  },
  {
    bug: "a follower commits in the old half of a joint configuration",
    file: "quorum.ts",
    find: "return quorumValue(configuration, ",
    replacement:
      "return quorumValue({ incoming: configuration.outgoing.length > 0 ? configuration.outgoing : configuration.incoming, outgoing: [] }, ",
    scenario: followerScenario("not commit in one half"),
  },
  {
    bug: "an announcement survives its term",
    file: "state.ts",
    find: "this.leaderDurableIndex = 0;",
    replacement: ";",
    scenario: followerScenario("with its term"),
  },
  {
    bug: "a leader announces while the cluster needs its lease",
    file: "follower-commit.ts",
    find: "configuration.needsClusterLease === true",
    replacement: "false",
    scenario: followerScenario("needs its lease"),
  },
  {
    bug: "a round does not cover the announced index",
    file: "read-index.ts",
    find: "const index = state.readIndex",
    replacement: "const index = state.commitIndex",
    scenario: followerScenario("a round covers"),
  },
  {
    bug: "a confirmed request does not cover the announced index",
    file: "read-index.ts",
    find: "{ readIndex: index }",
    replacement: "{ commitIndex: index }",
    scenario: followerScenario("a confirmed request covers"),
  },
  {
    bug: "a lease read does not cover the announced index",
    file: "read-index.ts",
    find: "{ readIndex: index }",
    replacement: "{ commitIndex: index }",
    scenario: followerScenario("a lease read covers"),
  },
  {
    bug: "a round returns an uncommitted read index",
    file: "read-index.ts",
    find: " || index > state.commitIndex",
    replacement: "",
    scenario: followerScenario("a round covers"),
  },
  {
    bug: "a confirmed request returns an uncommitted read index",
    file: "read-index.ts",
    find: "index <= state.commitIndex",
    replacement: "true",
    scenario: followerScenario("a confirmed request covers"),
  },
  {
    bug: "a leader's reads wait for what it announced in an earlier term",
    file: "roles.ts",
    find: "Math.min(state.minReadIndex, entry.index)",
    replacement: "state.minReadIndex",
    scenario: followerScenario("that it has lost"),
  },
];

const directory: string = temporaryDirectory();

/** Copies the shipped modules, applies the replacement and loads the result. */
async function loadMutant(mutant: Mutant, name: string): Promise<typeof Raft> {
  const core = join(directory, name);
  const source = repoPath("src/core");
  writeFileSync(join(directory, "package.json"), `{ "type": "module" }`);
  cpSync(source, core, { recursive: true, filter: (path) => !path.startsWith(join(source, "kv")) });
  for (const { file, find, replacement } of mutant.also === undefined ? [mutant] : [mutant, mutant.also]) {
    const path = join(core, "raft", file);
    const text = readFileSync(path, "utf8");
    assert.equal(text.split(find).length, 2, `the text for "${mutant.bug}" occurs once in ${file}`);
    writeFileSync(path, text.replace(find, replacement));
  }
  const module = (await import(pathToFileURL(join(core, "raft", "raft.ts")).href)) as { readonly Raft: typeof Raft };
  return module.Raft;
}

for (const [i, mutant] of MUTANTS.entries()) {
  test(`rejected: ${mutant.bug}`, async (context) => {
    const MutantRaft = await loadMutant(mutant, `canary-${i}`);
    const { scenario } = mutant;
    if (scenario !== undefined) {
      assert.throws(() => scenario(MutantRaft));
      return;
    }
    const voters = ["ABC", "AB", "A", "ABCDE", "ABCD"];
    for (let seed = 1; seed <= SCHEDULES_MAX; seed++) {
      try {
        runSchedule({ voters: voters[seed % voters.length] as string, seed, operations: 3_000 }, MutantRaft);
      } catch (error) {
        context.diagnostic(`schedule ${seed}: ${(error as Error).message.slice(0, 120)}`);
        return;
      }
    }
    assert.fail(`${SCHEDULES_MAX} schedules did not detect the mutant`);
  });
}

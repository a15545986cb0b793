/**
 * Checks that the random schedules and scripted scenarios find bugs. Each mutant is the shipped
 * code with one rule removed, and must be detected by its scenario or within a fixed number of
 * schedules. Mutants are loaded from a copy of the compiled modules with one replacement applied.
 */
import assert from "node:assert/strict";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { pathToFileURL } from "node:url";
import type { Raft } from "./raft.ts";
import { runSchedule } from "./test/schedule.ts";
import * as stories from "./test/stories.ts";
import { compiledPath } from "../../../test/support/paths.ts";

const SCHEDULES_MAX = Number(process.env["RAFT_CANARY_SCHEDULES"] ?? 200);

interface Canary {
  readonly bug: string;
  readonly file: string;
  readonly replace: string;
  readonly by: string;
  /** Removes a second safeguard that would mask the bug. */
  readonly also?: Pick<Canary, "file" | "replace" | "by">;
  /** A scenario that finds the bug, for cases where random schedules would be slow to. */
  readonly story?: stories.Story;
}

const CANARIES: readonly Canary[] = [
  {
    bug: "a write completion counts although its entries were replaced",
    file: "log.js",
    replace: "const through = Math.min(index, write.validThrough);",
    by: "const through = index;",
    story: stories.lateCompletion,
  },
  {
    bug: "a vote is granted before it is persisted",
    file: "state.js",
    replace: "(waits ?",
    by: `(waits && message.kind !== "RequestVoteReply" ?`,
    story: stories.voteOutlivesCrash,
  },
  {
    bug: "an append is acknowledged before it is on disk",
    file: "state.js",
    replace: `(message.kind === "AppendEntriesReply" && message.success)`,
    by: "false",
  },
  {
    bug: "a candidate counts its own vote before it is persisted",
    file: "election.js",
    replace: "requestVotes(state, false);",
    by: "requestVotes(state, false); state.election.votes.set(state.id, true); countVotes(state);",
    story: stories.ownVoteOnDisk,
  },
  {
    bug: "an entry of an earlier term is committed by counting",
    file: "commit.js",
    replace: "state.log.termAt(agreed) === state.term",
    by: "true",
    story: stories.figure8,
  },
  {
    bug: "commitment ignores one half of a joint configuration",
    file: "quorum.js",
    replace: "return Math.min(incoming, agreedInHalf(configuration.outgoing, valueOf));",
    by: "return incoming;",
  },
  {
    bug: "elections ignore one half of a joint configuration",
    file: "quorum.js",
    replace: `configuration.outgoing.length === 0 ? "won"`,
    by: `true ? "won"`,
    story: stories.jointElection,
  },
  {
    bug: "a learner is counted as a voter",
    file: "commit.js",
    replace: "agreedValue(state.configuration,",
    by: "agreedValue({ ...state.configuration, incoming: state.configuration.members.map((member) => member.id) },",
  },
  {
    bug: "a restarted member forgets the promise that leader leases rely on",
    file: "state.js",
    replace: "new ElectionState(now + this.timing.electionTimeoutMs)",
    by: "new ElectionState(0)",
    story: stories.restartKeepsPromise,
  },
  {
    bug: "the leader lease is reacquired after TimeoutNow",
    file: "leader-lease.js",
    replace: "state.lease.forfeitedTerm = state.term;",
    by: "",
  },
  {
    bug: "a suspend is not detected",
    file: "leader-lease.js",
    replace: "if (known !== undefined)\n        dropLease(state);",
    by: "",
    story: stories.suspensionEndsLease,
  },
  {
    bug: "the leader lease starts when its round is confirmed",
    file: "leader-lease.js",
    replace: "Math.max(state.lease.confirmedSentAt, sentAt)",
    by: "state.now",
    story: stories.leaseFromSendTime,
  },
  {
    bug: "a read is served before the leader has committed in its term",
    file: "read-index.js",
    replace: "if (!state.ready)\n            return;",
    by: "",
  },
  {
    bug: "a read is confirmed by a round sent before it arrived",
    file: "read-index.js",
    replace: "const round = ++state.round;",
    by: "const round = batches.length > 0 ? state.round : ++state.round;",
    story: stories.readNeedsItsOwnRound,
  },
  {
    bug: "a vote is granted to a candidate with a stale log",
    file: "election.js",
    replace: "const granted = upToDate && ",
    by: "const granted = ",
  },
  {
    bug: "a follower acknowledges across a gap",
    file: "follower.js",
    replace: "const lastNew = prevLogIndex + entries.length;",
    by: "const lastNew = log.lastIndex;",
    story: stories.acknowledgesWhatIsCovered,
  },
  {
    bug: "a heartbeat commits entries that the follower lacks",
    file: "read-index.js",
    replace: "Math.min(progress.matchIndex, leaderCommitIndex)",
    by: "leaderCommitIndex",
    also: { file: "follower.js", replace: " && state.log.lastTerm === state.term", by: "" },
  },
  {
    bug: "a configuration outlives its truncated entry",
    file: "state.js",
    replace: "this.configurations.truncate(from);",
    by: "",
    story: stories.configurationRollsBack,
  },
  {
    bug: "a new leader never leaves an inherited joint configuration",
    file: "commit.js",
    replace: "isJoint(state.configuration) && state.commitIndex",
    by: "isJoint(state.configuration) && state.log.termAt(state.configurations.latestIndex) === state.term && state.commitIndex",
  },
  {
    bug: "a member excluded from C_new does not campaign while it is still needed",
    file: "election.js",
    replace: "return latestIndex > state.commitIndex && previous !== undefined && isVoter(previous, state.id);",
    by: "return false;",
    story: stories.leftOutStillCampaigns,
  },
  {
    bug: "the snapshot carries a configuration newer than its index",
    file: "membership.js",
    replace: "if (held.index <= index)",
    by: "if (true)",
    story: stories.snapshotConfiguration,
  },
];

const directory: string = mkdtempSync(join(tmpdir(), "raft-canary-"));
after(() => rmSync(directory, { recursive: true, force: true }));

/** Copies the shipped modules, applies the replacement and loads the result. */
async function plant(canary: Canary, name: string): Promise<typeof Raft> {
  const core = join(directory, name);
  const source = compiledPath("src/core");
  writeFileSync(join(directory, "package.json"), `{ "type": "module" }`);
  cpSync(source, core, { recursive: true, filter: (path) => !path.startsWith(join(source, "kv")) });
  for (const { file, replace, by } of canary.also === undefined ? [canary] : [canary, canary.also]) {
    const path = join(core, "raft", file);
    const text = readFileSync(path, "utf8");
    assert.equal(text.split(replace).length, 2, `the text for "${canary.bug}" occurs once in ${file}`);
    writeFileSync(path, text.replace(replace, by));
  }
  const module = (await import(pathToFileURL(join(core, "raft", "raft.js")).href)) as { readonly Raft: typeof Raft };
  return module.Raft;
}

for (const [i, canary] of CANARIES.entries()) {
  test(`rejected: ${canary.bug}`, async (context) => {
    const planted = await plant(canary, `canary-${i}`);
    const { story } = canary;
    if (story !== undefined) {
      assert.throws(() => story(planted));
      return;
    }
    const voters = ["ABC", "AB", "A", "ABCDE", "ABCD"];
    for (let seed = 1; seed <= SCHEDULES_MAX; seed++) {
      try {
        runSchedule({ voters: voters[seed % voters.length] as string, seed, operations: 3_000 }, planted);
      } catch (error) {
        context.diagnostic(`schedule ${seed}: ${(error as Error).message.slice(0, 120)}`);
        return;
      }
    }
    assert.fail(`${SCHEDULES_MAX} schedules did not detect the mutant`);
  });
}

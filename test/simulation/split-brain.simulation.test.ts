/** @guarantee copied-disks */
/** Copied disks and regional buckets in the simulator, and the mutants that its checks must detect. */
import { testMutants, testScenarios } from "./scenario-tests.ts";
import { SCENARIOS } from "./split-brain-scenarios.ts";

const AGENT = "discovery/running/ledger-agent.ts";
const HEARTBEATS = "discovery/running/heartbeat-recorder.ts";
const RUNS = "discovery/ledger/run-claim.ts";
const TWINS = "node/membership/discovery/twins.ts";
const SPLIT_BRAIN = /two clusters|two holders|issued twice|was lost|a twin is running/;

testScenarios(SCENARIOS, {
  slow: ["a fresh copy that cannot reach its original takes nothing", "a copy of a running replica joins"],
});

testMutants("test/simulation/split-brain-scenarios.ts", [
  [
    "a winner follows a rival with a higher term",
    "the bucket decides between two winners",
    /not exactly one replica/,
    ["core/raft/raft.ts", " || isFromRival(state, message)", ""],
  ],
  [
    "a copy does not look for its original",
    "a copy of a running replica",
    SPLIT_BRAIN,
    [TWINS, "&& twinQuery.isYes(outcome)", "&& false"],
  ],
  [
    "a copy ignores later runs",
    "a copy of a stopped replica",
    SPLIT_BRAIN,
    [RUNS, "return isOwn && next === undefined;", "return true;"],
    [RUNS, "(await ledger.claimRun(run)) ? run : undefined", "run"],
  ],
  [
    "a run starts although its number is taken",
    "of several copies",
    SPLIT_BRAIN,
    [RUNS, "(await ledger.claimRun(run)) ? run : undefined", "(await ledger.claimRun(run), run)"],
  ],
  [
    "a copy ignores the heartbeat",
    "a copy that is older",
    /started although|was lost|issued twice/,
    [TWINS, "log.lastIndex < durableIndex", "false"],
  ],
  [
    "a copy is set aside although no leader is left",
    "a copy that is older",
    /did not match|only data that is left/,
    ["discovery/startup/next-action.ts", "return hasSeenLeader ?", "return true ?"],
  ],
  [
    "a run does not look for its successor",
    "a fresh copy that cannot reach the only",
    SPLIT_BRAIN,
    [RUNS, "return next !== undefined ||", "return"],
  ],
  [
    "a possible twin claims the tiebreaker at once",
    "a fresh copy that cannot reach its original",
    SPLIT_BRAIN,
    ["node/membership/discovery/tiebreak-detector.ts", " || now < this.twinUntil", ""],
  ],
  [
    "a member campaigns without the last configuration",
    "an old copy of a member that has left",
    SPLIT_BRAIN,
    ["core/raft/election.ts", "state.log.lastIndex < state.minCampaignIndex", "false"],
  ],
  [
    "a new configuration waits for the next heartbeat",
    "an old copy of a member that has left",
    SPLIT_BRAIN,
    [HEARTBEATS, "(configurationIndex ?? last.configurationIndex) === last.configurationIndex", "true"],
  ],
  [
    "a new leader forgets the durable indexes",
    "a new leader remembers",
    /a twin is running|no progress/,
    [HEARTBEATS, "earlier?.durableIndexes?.[id] ?? 0", "0"],
  ],
  [
    "a run is claimed before the peers have answered",
    "a copy that the peers reject",
    /no progress/,
    ["node/inspection.ts", "membership.awaitsAdmission &&", "false &&"],
  ],
  [
    "a replaced member watches its former runs",
    "a replica that has replaced",
    SPLIT_BRAIN,
    ["discovery/running/replica.ts", "{ run, isReady: true }", "{ isReady: true }"],
  ],
  ["a leader ignores its rival", "of two leaders", SPLIT_BRAIN, [HEARTBEATS, "rival.count < RIVAL_HEARTBEATS_MAX", "true"]],
  [
    "an old cluster joins whichever has replaced it",
    "a cluster whose emptied bucket",
    /started although/,
    [AGENT, "> CLAIM_RACE_MS_MAX", "< 0"],
  ],
  [
    "a replica trusts its own copy of the bucket",
    "a replica with another copy",
    SPLIT_BRAIN,
    [AGENT, " || this.#problems.has(CONFIRM_SHARING)", ""],
  ],
  [
    "peers admit any run",
    "without a bucket",
    SPLIT_BRAIN,
    ["node/membership/connections/admission.ts", "this.#twins.checkHello(hello) ??", ""],
  ],
  [
    "an unfinished claim of a run makes a copy",
    "a restart that crashes",
    /no progress/,
    [RUNS, "nonce === undefined ? ledger.claimRun(run) :", "nonce === undefined ? false :"],
  ],
  [
    "a cluster ignores that its generation names another",
    "of two clusters",
    SPLIT_BRAIN,
    [AGENT, "claim !== undefined && claim.clusterId !== clusterId", "false"],
  ],
  [
    "a winner does not read the tiebreaker again",
    "of two winners",
    SPLIT_BRAIN,
    [AGENT, "recorded === undefined || recorded === winner", "true"],
  ],
  [
    "a loser reports too few of its writes",
    "of two winners",
    /was lost/,
    ["node/membership/membership.ts", "${common + 1} to", "${common + 10} to"],
  ],
  [
    "the backup keeps both histories",
    "of two winners",
    /another copy of the cluster|was lost/,
    [
      "backup/upload/upload-term.ts",
      "if (newest.branch === this.#timeline.branch && !(await this.#compare(newest)).isForked)",
      "if (true)",
    ],
  ],
  [
    "only the winner knows of its win",
    "a replica that has followed",
    SPLIT_BRAIN,
    ["core/raft/commit.ts", "wins.length === 0 ? rest", "true ? rest"],
  ],
  [
    "a restarted replica serves before it has checked its wins",
    "a replica that has followed",
    SPLIT_BRAIN,
    ["discovery/startup/node-starter.ts", "waitOnFailure(replica.checkWins())", "undefined"],
  ],
]);

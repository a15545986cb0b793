/** Replicas that are left alone, and the mutants that the checks must detect. */
import { SCENARIOS } from "./lone-replica-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const LINK = "node/membership/discovery/ledger-link.ts";
const RULE = "node/membership/discovery/commit-rule.ts";
const LOSES = /was lost|issued twice|lacks some of them/;

testScenarios(SCENARIOS, { slow: ["a fault at each step of making", "a fault at each step of withdrawing"] });

testMutants("test/simulation/lone-replica-scenarios.ts", [
  ["a survivor promises nothing", "replicas that die", /no progress/, [RULE, "!observed.shouldCatchUp ||", "true ||"]],
  [
    "the tail does not continue the chain",
    "a survivor that is paused",
    LOSES,
    [LINK, "this.#tailStart(raft) - 1", "raft.commitIndex"],
  ],
  ["a survivor promises before it has caught up", "a survivor that cannot", LOSES, [RULE, "hasCaughtUp && ", ""]],
  [
    "a survivor keeps its long lease",
    "a survivor that is paused",
    /two clusters|was lost/,
    [LINK, "raft.limitClusterLease(SHORTEST_LEASE_MS)", "void 0"],
  ],
  [
    "a heartbeat counts in any round",
    "a withdrawal that is confirmed late",
    LOSES,
    [LINK, "report.round !== rule.round", "false"],
  ],
  [
    "a leader without its lease is ready",
    "an outage of the store",
    /it is not ready/,
    ["node/membership/readiness.ts", "&& raft.lacksClusterLease", "&& false"],
  ],
  ["the tail is never pruned", "a lone replica keeps", /the tail grows/, ["backup/log-tail.ts", "last < index", "false"]],
  [
    "an old cluster counts as a failed start",
    "a lone replica keeps",
    /the past was deleted/,
    ["discovery/running/sealed-timelines.ts", "?? 0) === 0", "?? 0) < 0"],
  ],
  [
    "a successor trusts any backup without a gap",
    "an outdated copy",
    /started although|was lost/,
    ["discovery/startup/predecessor-reader.ts", "index > resumed.kv.appliedIndex", "false"],
  ],
]);

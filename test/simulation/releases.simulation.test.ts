/** @guarantee pairs */
/** Releases as failure domains in the simulator, and the mutants that its checks must detect. */
import { SCENARIOS } from "./release-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const PAIRING = "node/membership/discovery/release-pairing.ts";
const RELEASES = "node/membership/discovery/release-overlap.ts";

testScenarios(SCENARIOS, { slow: ["overlapping releases keep", "a release that has no name", "a failed rollout", "scaling up"] });

testMutants("test/simulation/release-scenarios.ts", [
  ["names are ignored", "a named release", /no progress/, [RELEASES, "releases.length > 1", "false"]],
  [
    "a release is ready before it votes",
    "a named release",
    /no progress/,
    ["node/membership/discovery/pair-readiness.ts", "this.#releases.dependsOnOtherRelease(raft)", "false"],
  ],
  ["starting times are ignored", "a release that has no name", /no progress/, [RELEASES, "newest === undefined", "true"]],
  [
    "replicas that start together are two releases",
    "neither a first start",
    /overlap|3 voters/,
    [RELEASES, ".startedAt + gapMs)", ".startedAt)"],
  ],
  ["a former replacement is a new release", "neither a first start", /overlap/, [RELEASES, " && !isEstablished", ""]],
  ["an overlap never ends", "scaling up", /3 voters/, [RELEASES, "now >= newest.startedAt + overlapMs", "false"]],
  ["starting times count within a named release", "scaling up", /3 voters/, [RELEASES, "releases[0] !== undefined || ", ""]],
  ["the pair ignores zones", "the pair of two releases", /no progress/, [PAIRING, "4 * zones.size", "0"]],
  ["a pair grows while its other voter is disconnected", "a pair that loses", /no progress/, [PAIRING, "hasLostPartner ||", ""]],
  ["the leader never makes way", "a leader makes way", /no progress/, [PAIRING, "nextLeader !== undefined", "false"]],
  [
    "a learner leaves a successor",
    "a learner that leaves",
    /third voter/,
    ["node/membership/discovery/departures.ts", "= isVoter && (", "= ("],
  ],
  [
    "a member that has left counts as lost",
    "a deployment in a cluster's first minute",
    /unreachable learner/,
    ["node/membership/changes/autopilot.ts", "this.#removeDeparted(raft, left.id)", "this.#removeLearner(raft, left.id)"],
  ],
  [
    "learners are promoted during an overlap",
    "overlapping releases keep",
    /keep changing/,
    ["node/membership/changes/member-changes.ts", "this.#dependencies.needsPair(raft, now)", "false"],
  ],
]);

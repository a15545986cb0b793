/** A pair under single faults in the simulator, and the mutants that its checks must detect. */
import { SCENARIOS } from "./pair-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const LINK = "node/membership/discovery/ledger-link.ts";
const DETECTOR = "node/membership/discovery/tiebreak-detector.ts";
const READINESS = "node/membership/readiness.ts";
const LIVENESS = "node/membership/liveness/peer-liveness.ts";
const PAIR_READINESS = "node/membership/discovery/pair-readiness.ts";
const STOPS = /no progress/;
const MISLEADS = /was ready throughout/;

testScenarios(SCENARIOS);

testMutants("test/simulation/pair-scenarios.ts", [
  [
    "a takeover makes the survivor unready",
    "the survivor of a crash",
    /no replica is ready/,
    [LIVENESS, "tiebreaker !== undefined && incoming", "false && incoming"],
  ],
  [
    "a claim without an outcome is forgotten",
    "a claim that takes effect late",
    STOPS,
    [LINK, "if (this.#detector.hasLostPeer) this.#markPossiblyClaimed", "if (false) this.#markPossiblyClaimed"],
  ],
  [
    "a follower keeps its claim to itself",
    "a late claim is harmless if only",
    STOPS,
    [LINK, "this.#markPossiblyClaimed(raft, renewTiebreakerFrame.decode(frame)?.tiebreaker);", ""],
  ],
  [
    "a tiebreaker survives a restart",
    "a late claim is harmless if its claimant",
    STOPS,
    ["node/membership/membership.ts", "this.ledger.onRaftStarted(raft);", ""],
  ],
  [
    "a restarted pair is ready before it has renewed its tiebreaker",
    "after a restart of both",
    STOPS,
    [PAIR_READINESS, "this.#ledger.dependsOnPossibleClaim(raft)", "false"],
  ],
  ["a loser is ready before it votes again", "after a partition", STOPS, [PAIR_READINESS, "(awaitsVote(raft) ||", "("]],
  [
    "a closing replica claims against a silent peer",
    "a replica that loses its network",
    /sealed under it/,
    [DETECTOR, "!this.#liveness.hasExited(loser)", "false"],
  ],
  ["a closing replica never claims", "a closing replica seals", STOPS, [DETECTOR, "!this.#liveness.hasExited(loser)", "true"]],
  [
    "a replica that hears nothing claims first",
    "a replica that accepts no connections",
    STOPS,
    [DETECTOR, "this.#liveness.isInboundBlocked(loser, now)", "false"],
  ],
  [
    "a replica ignores that it is not heard",
    "a replica that accepts no connections",
    STOPS,
    [LIVENESS, "!this.isOutboundBlocked(peer, now) &&", ""],
  ],
  [
    "a replica that hears nothing yields for ever",
    "a replica that hears nothing",
    STOPS,
    [DETECTOR, "this.#neededSince! + TIEBREAK_YIELD_TIMEOUTS", "Infinity + TIEBREAK_YIELD_TIMEOUTS"],
  ],
  [
    "hearing the leader is enough to be ready",
    "a follower that hears its leader",
    MISLEADS,
    [READINESS, "this.#liveness.isOutboundBlocked(leader, now)", "false"],
  ],
  [
    "a stalled replica is ready",
    "a replica whose disk hangs",
    MISLEADS,
    [READINESS, "return isSlow || this.#wasSlow;", "return false;"],
  ],
]);

/** @guarantee pairs */
/** Unattended operation in the simulator, and the mutants that its checks must detect. */
import { SCENARIOS } from "./availability-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const AGENT = "discovery/running/ledger-agent.ts";
const WATCH = "discovery/ledger/leader-watch.ts";
const AUTOPILOT = "node/membership/changes/autopilot.ts";
const LIVENESS = "node/membership/liveness/peer-liveness.ts";
const MONITOR = "discovery/startup/cluster-monitor.ts";
const PROBATION = "node/membership/discovery/probation.ts";
const MEMBER = "member/member.ts";
const SPLIT_BRAIN = /issued twice|was lost/;

testScenarios(SCENARIOS, {
  slow: [
    "a voter that returns after",
    "newcomers of a bad version",
    "survivors rejoin by themselves",
    "a replica that only dials follows",
    "a bucket outage stops a cluster",
    "a new leader does not leave the quorum",
    "replicas that never close",
    "a silent voter",
    "a replacement skips",
    "a crash loop neither hides",
    "replicas that share a name",
    "a leaderless survivor",
    "a replica whose disk stays slow",
    "a survivor's copy",
    "a leader that cannot reach the bucket",
  ],
});

testMutants("test/simulation/availability-scenarios.ts", [
  [
    "a voter that refuses connections keeps its vote",
    "replicas that never close",
    /no progress/,
    [AUTOPILOT, "Number.isFinite(replaceAfterMs) && this.#liveness.isDown(id)", "false"],
  ],
  ["a stale measurement counts", "a voter that returns", /demoted again/, [LIVENESS, " && !this.isActive(raft, peer)", ""]],
  [
    "every loser of a tiebreak counts as a slow disk",
    "a replica that is cut off repeatedly",
    /until it votes again/,
    [AUTOPILOT, " && this.#ledger.wasPeerStalled", ""],
  ],
  [
    "a new leader counts on peers that have not responded",
    "a new leader does not leave the quorum",
    /no progress/,
    [LIVENESS, " && raft.progressOf(id)?.matchIndex !== 0", ""],
  ],
  [
    "zones are balanced with a full disk",
    "a learner in another zone",
    /was promoted/,
    ["node/membership/changes/failure-domains.ts", ".filter((id) => liveness.isPromotable(raft, id, now));", ";"],
    ["node/membership/discovery/release-pairing.ts", ".filter((id) => liveness.isPromotable(raft, id, now));", ";"],
  ],
  ["newcomers vote at once", "newcomers of a bad version", /no progress/, [PROBATION, "newcomers === 0 ||", "true ||"]],
  ["a second replica waits for its probation", "either of two replicas", /no progress/, [PROBATION, " || isPair", ""]],
  [
    "a second replica is ready before it votes",
    "either of two replicas",
    /no progress/,
    ["node/membership/discovery/pair-readiness.ts", "(awaitsVote(raft) ||", "("],
  ],
  ["a replacement waits for its probation", "a replacement skips", /wrong replicas/, [PROBATION, " || replacesLostVoters", ""]],
  [
    "an unproven voter is replaced without probation",
    "a replacement skips",
    /wrong replicas/,
    [PROBATION, "return now < (this.#unproven.get(id) ?? 0);", "return false;"],
  ],
  [
    "heartbeats are no evidence of a leader",
    "abandonCluster has no effect while the bucket",
    /started although|did not match/,
    [WATCH, "this.#seen?.number !== number", "this.#seen === undefined"],
  ],
  [
    "peers are no evidence of a leader",
    "abandonCluster has no effect while a peer",
    /started although/,
    [MONITOR, "!leaderQuery.isYes(response)", "true"],
  ],
  [
    "a learner vouches for a dead leader",
    "a leaderless survivor",
    /no progress|was ready throughout a call that failed/,
    ["core/raft/election.ts", 'state.role === "follower" && !mayCampaign(state)', "false"],
  ],
  [
    "a claimant does not read the winner back",
    "only one side of a partitioned pair",
    SPLIT_BRAIN,
    [AGENT, 'kind: "tiebreak", tiebreaker, winner }', 'kind: "tiebreak", tiebreaker, winner: this.#status.memberId }'],
  ],
  [
    "the winner campaigns before its promise has expired",
    "a pair's winner honors",
    /stale read/,
    ["core/raft/tiebreak.ts", "Math.max(state.now, state.election.promisedUntil)", "(state.election.promisedUntil = state.now)"],
  ],
  [
    "a winner ignores the other half of a joint configuration",
    "a partition during a membership change",
    SPLIT_BRAIN,
    [
      "core/raft/tiebreak-state.ts",
      "  const reduce =",
      "  if (winners.get(outgoingTiebreaker!) === self) return { incoming: [self], outgoing: [] };\n  const reduce =",
    ],
  ],
  ["a winner counts in an emptied bucket", "an emptied bucket", SPLIT_BRAIN, [AGENT, "!(await this.#isCurrent()) ||", ""]],
  [
    "a tiebreaker is not bound to its ledger",
    "an emptied bucket",
    SPLIT_BRAIN,
    ["discovery/ledger/ledger.ts", "nonce.slice(0, 8)", '"00000000"'],
  ],
  [
    "a hung disk is not a lost peer",
    "a pair goes on without a replica whose disk hangs",
    /no progress/,
    ["node/membership/discovery/tiebreak-detector.ts", "this.#liveness.isStalling(id);", "false;"],
  ],
  [
    "the cluster lease is not enforced",
    "an isolated cluster stops",
    /two clusters|two holders|stale read/,
    ["core/raft/state.ts", "return this.configurations.latest.needsClusterLease === true", "return false"],
  ],
  [
    "the successor does not wait for old locks",
    "an isolated cluster stops",
    /two holders/,
    [WATCH, "this.heartbeat!.isLeased ? FENCE_LOCK_WAIT_MS : FENCE_SURVIVOR_WAIT_MS", "FENCE_SURVIVOR_WAIT_MS"],
  ],
  [
    "a cluster without the lease is replaced",
    "only a cluster that has enforced",
    /two clusters|was lost/,
    [WATCH, "recovers === true && isLeased &&", "recovers === true &&"],
  ],
  [
    "the lease is dropped while the bucket still promises it",
    "only a cluster that has enforced",
    /two clusters|was lost/,
    [
      "discovery/running/heartbeat-recorder.ts",
      "isLeased: isLeased ?? newest?.isLeased ?? false",
      "isLeased: isLeased || newest?.isLeased === true",
    ],
    ["node/membership/discovery/ledger-link.ts", " && (wantsLease || !isLeased)", ""],
  ],
  [
    "a bucket outage counts as silence",
    "abandonCluster has no effect at the end",
    /started although/,
    [WATCH, "this.#polledAt - LEADER_WATCH_GAP_MS_MAX", "this.#polledAt - Infinity"],
  ],
  ["a survivor closes", "survivors rejoin", /has closed/, ["member/running-node.ts", "this.#listener?.onDismissed(reason);", ""]],
  [
    "a survivor keeps its leases",
    "survivors rejoin",
    /outlived/,
    [MEMBER, "this.deliver(this.#streams.detach());", "this.#streams.detach();"],
  ],
  ["a survivor's watches are not reset", "survivors rejoin", /missed the recovery/, [MEMBER, '[{ kind: "restored" }]', "[]"]],
  [
    "the successor ignores the survivors' copies",
    "a survivor's copy",
    /more recent copy was ignored/,
    ["discovery/startup/surviving-copy.ts", "if (!isNewer)", "if (true)"],
  ],
]);

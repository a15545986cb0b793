/** @guarantee discovery */
/** Discovery and scaling to zero in the simulator, and the mutants that its checks must detect. */
import { SCENARIOS } from "./discovery-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const DISCOVERY = "discovery/startup/cluster-discovery.ts";
const ACTION = "discovery/startup/next-action.ts";
const GENERATION = "discovery/startup/next-generation.ts";

testScenarios(SCENARIOS, {
  slow: [
    "abandoning a cluster issues",
    "groups with disjoint DNS",
    "replicas scale from 1 to 5, 2, 0 and 3 with DNS and a backup",
    "all replicas crash and come back with their disks at new",
    "a rolling deployment with DNS",
    "replicas wait for a cluster that is only partitioned",
    "a disk comes back after every member",
    "the claimant of a seal crashes",
    "old disks come back after a seal",
    "replicas restore a time once",
    "a member of a pair opens on a full disk",
    "voters spread over zones",
  ],
});

testMutants("test/simulation/discovery-scenarios.ts", [
  [
    "a prepared cluster starts without reading its claim back",
    "replicas that start together bootstrap once",
    /two clusters|issued twice|was lost/,
    [
      ACTION,
      "if (identity.clusterId === newest?.clusterId)",
      "if (newest !== undefined && (isPrepared(identity) || identity.clusterId === newest.clusterId))",
    ],
    ["discovery/startup/node-starter.ts", "clusterId: generation?.clusterId,", "clusterId: undefined,"],
  ],
  [
    "the bucket is not probed",
    "a bucket that ignores conditions",
    /started although/,
    ["discovery/ledger/store-probe.ts", "? DISCOVERY_PROBE_ROUNDS : 1", "? 0 : 1"],
  ],
  [
    "a replica that finds nobody in DNS bootstraps",
    "groups with disjoint DNS answers",
    /started although/,
    [GENERATION, "discovery.dnsAddress !== undefined && !directory.takeBootstrapRequest()", "false"],
  ],
  [
    "an unreachable cluster is restored without permission",
    "replicas wait for a cluster that is only partitioned",
    /two clusters|was lost/,
    ["discovery/startup/cluster-monitor.ts", "clusterId === discovery.abandonCluster && !this.hasReplacedLedger", "true"],
  ],
  [
    "an empty ledger is taken for a new deployment",
    "replicas do not start empty next to a backup",
    /issued twice|was lost/,
    [GENERATION, "if (clusterId !== undefined) return this.claimExisting(clusterId);", ""],
  ],
  [
    "a used disk trusts a ledger that lacks its cluster",
    "used disks wait while their bucket is not mounted",
    /two clusters|issued twice|was lost|started although/,
    [ACTION, "const expected = expectedCluster(observed);", "const expected = undefined;"],
  ],
  [
    "a cluster that rejects the handshake is reported as vanished",
    "a replica whose handshake is rejected",
    /harmful advice/,
    [
      "discovery/startup/wait-reporter.ts",
      "if (now < this.#rejection.at",
      "if (now < this.#startedAt + 2_000 && now < this.#rejection.at",
    ],
  ],
  [
    "the bucket is sealed without waiting for the upload",
    "a seal waits for the upload",
    /no progress/,
    ["discovery/running/member-departure.ts", "!(await flush(options))", "false"],
  ],
  [
    "the claimant does not check that the backup reaches the seal",
    "a sealed backup that lacks its last object",
    /issued twice|was lost|started although/,
    ["discovery/startup/predecessor-reader.ts", " && state.kv.appliedIndex >= sealedIndex", ""],
  ],
  [
    "a sealed node serves reads",
    "a sealed cluster serves nothing",
    /two clusters|stale read/,
    ["node/call-router.ts", "!SEALING_CALLS.has(call.kind)", "false"],
  ],
  [
    "the successor of an abandoned cluster continues its revisions",
    "abandoning a cluster issues no fencing token twice",
    /issued twice/,
    ["discovery/startup/predecessor-reader.ts", "Math.max(reserved, generation.revision + margin) - state.kv.revision", "0"],
  ],
  [
    "the successor of an abandoned cluster ignores the time",
    "a cluster that is abandoned twice",
    /issued twice/,
    ["discovery/startup/predecessor-reader.ts", "revisionAtTime(clock.wallNow())", "0"],
  ],
  [
    "abandoning looks only at the newest cluster's timeline",
    "abandoning a cluster that never uploaded",
    /was lost/,
    ["discovery/startup/predecessor-reader.ts", "number > 0 &&", "number === newest &&"],
  ],
  [
    "a replica joins any cluster",
    "a replica does not join a superseded cluster",
    /started although/,
    ["node/membership/formation/join-requests.ts", "clusterId !== undefined && clusterId !== identity.clusterId", "false"],
  ],
  [
    "a half-written directory claims the seal",
    "the claimant of a seal crashes at every step",
    /failed to open|no progress/,
    [ACTION, "identity.generation === (newest?.number ?? 0) + 1", "true"],
  ],
  [
    "leaders that leave together pass the leadership around",
    "the survivors of a crash scale to zero",
    /no progress|failed to leave/,
    ["node/membership/discovery/departures.ts", "if (isVoter) this.#postponeTransfer();", ""],
  ],
  [
    "a member that restarts at a new address does not publish it",
    "all replicas crash and come back with their disks at new addresses",
    /no progress/,
    [DISCOVERY, 'isResumed && identity.phase === "active"', "false"],
  ],
  [
    "a new member dates another's admission by its join base",
    "a replica whose join was confirmed",
    /too early an admission/,
    ["node/membership/formation/join-requests.ts", "identity.joinedIndex ?? 0", "0"],
  ],
  [
    "a leaderless member asks about its first admission",
    "a replica that was admitted twice",
    /discarded its disk/,
    ["node/membership/discovery/leader-search.ts", "raft.previousConfigurationIndex", "0"],
  ],
  [
    "the timeline that reaches into the retention period is deleted",
    "the timelines of sealed clusters age out",
    /wrong timelines/,
    ["discovery/running/sealed-timelines.ts", "isSuperseded = false", "isSuperseded = true"],
  ],
  [
    "a cluster that uploaded nothing supersedes the timeline before it",
    "the timelines of abandoned clusters age out",
    /wrong timelines/,
    ["discovery/running/sealed-timelines.ts", "recovery.revision > revision && ", ""],
  ],
  [
    "a time is restored again after a later seal",
    "replicas restore a time once",
    /was lost|no progress/,
    [DISCOVERY, "newest.number, this.#firstUnsearched", "newest.number, newest.number"],
  ],
  [
    "a restore that vanished is replaced by the newest state",
    "a restore whose cluster vanishes",
    /survived the restore/,
    ["discovery/startup/predecessor-reader.ts", "toTimeMs = recovery?.restoredToMs;", ""],
  ],
  [
    "zones are ignored",
    "voters spread over zones",
    /not spread/,
    ["node/membership/changes/failure-domains.ts", "votersWith(demoted) - votersWith(promoted) < 2", "true"],
  ],
]);

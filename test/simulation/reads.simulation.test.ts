/**
 * Tests follower commits and read leases in scripted races. mutants/read-mutants.ts has the mutants that random faults detect.
 */
import { SCENARIOS } from "./read-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const LEASES = "node/consensus/read-leases.ts";
const READ_INDEX = "core/raft/read-index.ts";
const READS = "node/consensus/reads.ts";
const SHARED_READS = "client/data/reads.ts";

testScenarios(SCENARIOS);

testMutants("test/simulation/read-scenarios.ts", [
  [
    "an announcement survives its term",
    "a follower waits",
    /commit durability/,
    ["core/raft/state.ts", "if (term > this.term) this.leaderDurableIndex = 0;", ""],
  ],
  [
    "a request confirms a read with five voters",
    "a deposed leader",
    /read index/,
    [READ_INDEX, "isQuorumWith(state.voters, state.id, from)", "state.voters.incoming.includes(from)"],
  ],
  [
    "a learner's request confirms a read",
    "a deposed leader",
    /read index/,
    [READ_INDEX, "isQuorumWith(state.voters, state.id, from)", "state.voters.incoming.length <= 3"],
  ],
  [
    "a round does not cover the announced index",
    "no kind of read",
    /stale read/,
    [READ_INDEX, "const index = state.readIndex", "const index = state.commitIndex"],
  ],
  [
    "a late round waits for the next heartbeat",
    "a read asks only a quorum",
    /a read waited/,
    [READ_INDEX, "if (round > coveredRound)", "if (round < 0)"],
  ],
  [
    "a read asks every voter",
    "a read asks only a quorum",
    /heartbeats for/,
    [READ_INDEX, "progress.promptRound >= promptRound && ", ""],
  ],
  [
    "a round is confirmed by the followers that were not asked",
    "a read is not confirmed",
    /read index|stale read/,
    [
      READ_INDEX,
      "isVoter(voters, progress.id)) sendHeartbeat(state, progress);",
      "isVoter(voters, progress.id)) sendHeartbeat(state, progress);\nelse progress.roundConfirmed = state.round;",
    ],
  ],
  [
    "a lease read on the node does not cover the announced index",
    "no kind of read",
    /stale read/,
    [READS, '"lease" && knowsAllCommits(raft, now)', '"lease" && raft.leaseUntil() > now'],
  ],
  [
    "freshness does not cover the announced index",
    "no kind of read",
    /stale read/,
    [READS, "if (knowsAllCommits(raft, now)) {", "if (raft.leaseUntil() > now) {"],
  ],
  [
    "the node ignores an invalidation",
    "a holder that lacks",
    /stale session on n\d: .*node/,
    [LEASES, "< wallUntil ? index : undefined", "< wallUntil ? 0 : undefined"],
  ],
  [
    "the shared reader ignores an invalidation",
    "a holder that lacks",
    /stale session on n\d: shared/,
    [SHARED_READS, "shared.shared(SHARED_READ_LEASE_INDEX) > shared.shared(SHARED_APPLIED_INDEX) || ", ""],
  ],
  [
    "a grant lowers the index of a lease",
    "a late grant",
    /stale session/,
    [LEASES, "{ index: Math.max(this.#lease.index, index), until, wallUntil }", "{ index, until, wallUntil }"],
  ],
  [
    "the leader's own lease is not invalidated",
    "a leader that lacks",
    /stale session/,
    [LEASES, "if (target > this.#lease.index) this.#setLease({ ...this.#lease, index: target });", ""],
    ["node/data/client-leases.ts", "Math.max(appliedIndex, this.lease.index)", "Infinity"],
  ],
  [
    "the leader gives up on a holder before its lease ends",
    "a logout outlasts the lease",
    /stale session/,
    [LEASES, "participant.leaseUntil = now + READ_LEASE_MS;", "participant.leaseUntil = now + 400;"],
  ],
  [
    "a response is released before every lease has ended",
    "a logout outlasts the lease",
    /stale session/,
    [LEASES, "safeAt: environment.clock.now() + READ_LEASE_MS", "safeAt: environment.clock.now() + 400"],
  ],
  [
    "a new leader does not wait for the leases of earlier ones",
    "a logout outlasts a lease",
    /stale session/,
    [LEASES, "raft.electedAt + READ_LEASE_MS", "raft.electedAt"],
  ],
  [
    "a lease counts from its grant",
    "a lease counts",
    /stale session/,
    [
      LEASES,
      "request.at + READ_LEASE_USABLE_MS;\n    const wallUntil = request.wallAt",
      "this.#context.environment.clock.now() + READ_LEASE_USABLE_MS;\nconst wallUntil = this.#context.environment.clock.wallNow()",
    ],
  ],
  [
    "the node does not check its wall clock",
    "a suspension",
    /stale session on n\d: .*node/,
    [LEASES, " && this.#context.environment.clock.wallNow() < wallUntil", ""],
  ],
  [
    "the shared reader does not check its wall clock",
    "a suspension",
    /stale session on n\d: shared/,
    [SHARED_READS, " || clock.wallNow() >= shared.shared(SHARED_READ_LEASE_WALL_UNTIL)", ""],
  ],
  [
    "the response to a duplicate is not held",
    "a logout that connect()",
    /stale session/,
    [
      "core/kv/machine/entry-applier.ts",
      "if (!sessions.begin(commands, context.command, isPlain, context.revision)) return true;",
      "if (!sessions.begin(commands, context.command, isPlain, context.revision)) return !(this.hasLeasedWrite = false);",
    ],
  ],
  [
    "a lease is granted after the term has changed",
    "a leader that is deposed",
    /stale session/,
    [LEASES, 'if (raft.role !== "leader" || raft.term !== term) return;', ""],
  ],
  ["the IDs of lease requests restart at 0", "a grant from before", /stale session/, [LEASES, "context.bootId * 2 ** 20", "0"]],
  [
    "reads do not wait for the time mark after downtime",
    "no replica serves",
    /stale session/,
    ["node/leadership/time-marks.ts", "raft.coverInReads(mark);", ";"],
  ],
  [
    "shared memory keeps the cluster's time of the last grant",
    "a holder that applies",
    /stale session on n\d: shared/,
    [
      "node/data/kv-state.ts",
      "if ((this.#sharedTables.records ?? this.#sharedTables.evictable) !== undefined) this.#publishClusterTime();",
      "",
    ],
  ],
]);

/** @guarantee sessions */
/**
 * Mutants of confirmed requests, follower commits and read leases. Those that need a rare race, a tiebreak or the cluster lease
 * are in reads.simulation.test.ts and raft.mutants.property.test.ts.
 */
import type { SwarmProfile } from "../fault-plan.ts";
import { FOLLOWER_COMMITS, MEMBERSHIP, WEB_SESSIONS, WEB_SESSION_PAIRS } from "../profiles.ts";
import type { Edit } from "./mutant-bundle.ts";
import type { SimulatorMutant } from "./mutants.ts";

const readIndex = (find: string, replace: string): Edit => ({ file: "core/raft/read-index.ts", find, replace });
const commit = (find: string, replace: string): Edit => ({ file: "core/raft/follower-commit.ts", find, replace });
const leases = (find: string, replace: string): Edit => ({ file: "node/consensus/read-leases.ts", find, replace });
/** Otherwise a member confirms only what the index of its lease covers. */
const CONFIRMS_ANY_INDEX: Edit = {
  file: "node/data/client-leases.ts",
  find: "Math.max(appliedIndex, this.lease.index)",
  replace: "Infinity",
};

const FIVE_VOTERS: SwarmProfile = { ...FOLLOWER_COMMITS, nodes: 5 };
/** New leaders take long to sync their first entries. */
const SLOW_SYNCS: SwarmProfile = {
  ...FOLLOWER_COMMITS,
  diskMaxMs: 100,
  faultsMs: 10_000,
  operatorEveryMs: 300,
  faults: { isolateLeader: 2, crashLeader: 1, slowDisk: 1 },
};

/** Source text for wrong quorums of the leader and `peer`. */
const withFive = (peer: string): string => `state.voters.incoming.includes(${peer})`;
const withLearner = (peer: string): string =>
  `(isQuorumWith(state.voters, state.id, ${peer}) || [state.id, ${peer}].some((id) => state.configuration.learners.includes(id)))`;
const withOneHalf = (peer: string): string => `isQuorumWith({ ...state.voters, outgoing: [] }, state.id, ${peer})`;

const commits = (quorum: typeof withFive): Edit[] => [
  commit("isQuorumWith(state.voters, state.id, progress.id)", quorum("progress.id")),
  commit("isQuorumWith(state.voters, state.id, leader)", quorum("leader")),
];

const MUTANTS: readonly (readonly [name: string, profile: SwarmProfile, edits: readonly Edit[], likelySeed?: number])[] = [
  [
    "a request confirms a read before the leader has committed in its term",
    FOLLOWER_COMMITS,
    [readIndex("(state.ready && isQuorumWith", "(isQuorumWith")],
  ],
  [
    "the IDs of read requests restart at 0",
    FOLLOWER_COMMITS,
    [{ file: "core/raft/read-queue.ts", find: "random() * 2 ** 20", replace: "0" }],
  ],
  [
    "a leader announces entries that it has not synced",
    FOLLOWER_COMMITS,
    [commit("const index = state.log.persistedIndex;", "const index = state.log.lastIndex;")],
  ],
  [
    "a follower commits entries that it has not synced",
    FOLLOWER_COMMITS,
    [commit("state.leaderDurableIndex, log.persistedIndex", "state.leaderDurableIndex, log.lastIndex")],
  ],
  [
    "a follower commits an entry of an earlier term by itself",
    SLOW_SYNCS,
    [commit("log.termAt(index) === state.term && ", "")],
    3,
  ],
  ["one of five voters commits by itself", FIVE_VOTERS, commits(withFive)],
  ["a learner commits by itself", MEMBERSHIP, commits(withLearner)],
  [
    "a follower commits in one half of a joint configuration",
    { ...FIVE_VOTERS, membershipEveryMs: 100 },
    commits(withOneHalf),
    2,
  ],
  [
    "a confirmed request does not cover the announced index",
    FOLLOWER_COMMITS,
    [readIndex("{ readIndex: index } = state", "{ commitIndex: index } = state")],
  ],
  [
    "a read index is returned before it is committed",
    FOLLOWER_COMMITS,
    [readIndex("if (index <= state.commitIndex)", "if (true)")],
  ],
  [
    "a lease read from shared memory does not cover the announced index",
    FOLLOWER_COMMITS,
    [
      {
        file: "node/data/kv-state.ts",
        find: "SHARED_COMMIT_INDEX, raft.readIndex);\n    table.setShared(SHARED_APPLIED_INDEX",
        replace: "SHARED_COMMIT_INDEX, raft.commitIndex);\n    table.setShared(SHARED_APPLIED_INDEX",
      },
    ],
  ],
  [
    "the response to a session write is not held",
    WEB_SESSIONS,
    [{ file: "node/call-router.ts", find: "state.kv.wroteLeasedRecords", replace: "false" }],
  ],
  [
    "a holder acknowledges an invalidation but ignores it",
    WEB_SESSIONS,
    [leases("this.#setLease({ ...this.#lease, index: Math.max(this.#lease.index, index) });", ""), CONFIRMS_ANY_INDEX],
  ],
  ["a new leader confirms session writes at once", WEB_SESSIONS, [leases("raft.electedAt + READ_LEASE_MS", "raft.electedAt")]],
  [
    "a read lease outlasts a suspension",
    { ...WEB_SESSIONS, maxFaultMs: 2_000, operatorEveryMs: undefined, faults: { suspend: 2, partition: 1 } },
    [leases("request.wallAt + READ_LEASE_USABLE_MS", "Number.POSITIVE_INFINITY")],
  ],
  [
    "a leader keeps using its own read lease",
    WEB_SESSION_PAIRS,
    [leases("if (target > this.#lease.index) this.#setLease({ ...this.#lease, index: target });", ""), CONFIRMS_ANY_INDEX],
    2,
  ],
];

export const READ_MUTANTS: readonly SimulatorMutant[] = MUTANTS.map(([name, profile, edits, likelySeed = 1]) => ({
  name,
  profile,
  edits,
  likelySeed,
  maxSeeds: 40,
}));

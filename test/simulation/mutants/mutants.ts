/**
 * Mutants: edits to the shipped sources, each of which the simulator must detect within `maxSeeds`
 * seeds of its profile.
 */
import type { SwarmProfile } from "../fault-plan.ts";
import {
  SINGLE_MEMBER,
  CLOCK_STEPS,
  CORRUPTIONS,
  CROWDED,
  DISKS,
  ELECTIONS,
  FAILOVERS,
  FORGETFUL,
  BOOTSTRAPS,
  FULL_DISKS,
  FULL_MAJORITIES,
  LATE_TRANSFERS,
  LEASE_HOLDERS,
  JOINS,
  LATE_RESPONSES,
  LOSSY,
  LOST_DISKS,
  MEMBERSHIP,
  OPERATED,
  SPLIT_WATCH_BATCHES,
  REMOVALS,
  RESTARTS,
  STORES,
  STRANDED,
  IMPOSTORS,
  WATCHES,
  DISTANT_FAILOVERS,
  DISTANT_FIFTH_MEMBER,
  KILLED_LEADERS,
  MIXED_TIMEOUTS,
  RESET_LEADERS,
  SEVERED_LEADERS,
  THIN_LINKS,
} from "../profiles.ts";
import type { Edit } from "./mutant-bundle.ts";
import { READ_MUTANTS } from "./read-mutants.ts";
import { TXN_MUTANTS } from "./txn-mutants.ts";

export interface SimulatorMutant {
  /** A sentence that describes the bug. */
  readonly name: string;
  readonly edits: readonly Edit[];
  readonly profile: SwarmProfile;
  readonly maxSeeds: number;
  /** A seed that has detected the bug before, and is tried first. */
  readonly likelySeed?: number;
}

const raft = (file: string, find: string, replace: string): Edit => ({ file: `core/raft/${file}`, find, replace });

const kv = (file: string, find: string, replace: string): Edit => ({ file: `core/kv/${file}`, find, replace });

/** Source text for the voters that the last change removed from the cluster. */
const REMOVED_VOTERS =
  "(state.configurations.previous?.outgoing ?? []).filter((id) => !state.configuration.members.some((m) => m.id === id))";

/** Makes a candidate request and count votes from non-voters too. `ids` is source text. */
const countedInElections = (ids: string): readonly Edit[] => [
  raft("election.ts", "of voters(state.configuration))", `of [...voters(state.configuration), ...${ids}])`),
  raft("election.ts", "!isVoter(state.configuration, from) || ", ""),
  raft(
    "election.ts",
    "tallyVotes(state.voters, ",
    `tallyVotes({ ...state.configuration, incoming: [...state.configuration.incoming, ...${ids}] }, `,
  ),
];

export const SIMULATOR_MUTANTS: readonly SimulatorMutant[] = [
  {
    name: "a vote is sent before it is on disk",
    edits: [
      raft("state.ts", `(message.kind === "RequestVoteReply" && !message.preVote) ||`, ""),
      raft("state.ts", '(!this.#votePersisted && this.role !== "leader");', "false;"),
    ],
    profile: ELECTIONS,
    maxSeeds: 10,
  },
  {
    name: "a member votes twice in a term",
    edits: [
      raft(
        "election.ts",
        ": term === state.term && (state.votedFor === from || (state.votedFor === undefined && state.leader === undefined));",
        ": term === state.term;",
      ),
      raft(
        "state.ts",
        `assert(
      term > this.term || this.votedFor === undefined || votedFor === this.votedFor,
      "a member must vote at most once per term",
    );`,
        "",
      ),
    ],
    profile: ELECTIONS,
    maxSeeds: 40,
    likelySeed: 3,
  },
  {
    name: "a member votes for a candidate whose log is behind",
    edits: [raft("election.ts", "const granted = upToDate && !sticky && canVote;", "const granted = !sticky && canVote;")],
    profile: ELECTIONS,
    maxSeeds: 40,
  },
  {
    name: "a leader commits an entry from an earlier term by counting replicas",
    edits: [
      raft(
        "commit.ts",
        "if (quorumIndex > state.commitIndex && state.log.termAt(quorumIndex) === state.term)",
        "if (quorumIndex > state.commitIndex)",
      ),
    ],
    profile: DISKS,
    maxSeeds: 40,
    likelySeed: 11,
  },
  {
    name: "a commit needs only the new half of a joint configuration",
    edits: [raft("quorum.ts", "return Math.min(incoming, majorityValue(configuration.outgoing, getValue));", "return incoming;")],
    profile: MEMBERSHIP,
    maxSeeds: 20,
    likelySeed: 8,
  },
  {
    name: "changing a member's addresses restores an earlier configuration",
    edits: [
      raft(
        "raft.ts",
        "changeAddresses(this.#state.configuration, id, change)",
        "changeAddresses(this.#state.configurations.at(this.#state.configurations.latestIndex - 2), id, change)",
      ),
    ],
    profile: { ...OPERATED, membershipEveryMs: 100 },
    maxSeeds: 20,
  },
  {
    name: "a leadership transfer is reported as complete while another member leads",
    edits: [{ file: "node/leadership/leadership-transfers.ts", find: ": leader === to;", replace: ": true;" }],
    profile: OPERATED,
    maxSeeds: 3,
  },
  {
    name: "a node is told that it has joined before that is committed",
    edits: [
      {
        file: "node/membership/formation/join-requests.ts",
        find: 'if (raft.commitIndex < raft.configurationIndex) return { kind: "wait" };',
        replace: "",
      },
    ],
    // On a slow network, the node asks while the entry is in flight.
    profile: { ...JOINS, network: { ...JOINS.network!, delayMaxMs: 50 }, faultEveryMs: 150, faults: { isolateLeader: 1 } },
    maxSeeds: 40,
    likelySeed: 7,
  },
  {
    name: "a member with an old log does not admit a new leader",
    edits: [
      {
        file: "node/membership/connections/admission.ts",
        find: "if (recorded === undefined) return this.#admitUnknownPeer(hello, raft);",
        replace: "if (recorded === undefined) return `unknown: ${hello.name} is not a member`;",
      },
    ],
    // While a member is down for a long time, a newly joined one becomes leader.
    profile: { ...JOINS, minSnapshotLogBytes: 1 << 20, maxFaultMs: 5_000, faults: { partition: 2, crashLeader: 2 } },
    maxSeeds: 40,
    likelySeed: 36,
  },
  {
    name: "a second disk is lost while the first is being replaced, because the new member is ready before it votes",
    edits: [{ file: "node/status-reporter.ts", find: "raft === undefined || this.#isReplacing", replace: "raft === undefined" }],
    // A disk is lost as soon as all members report ready.
    profile: {
      ...LOST_DISKS,
      faultEveryMs: 10,
      maxFaultMs: 50,
      network: { ...LOST_DISKS.network!, delayMaxMs: 20 },
      faults: { wipe: 1 },
    },
    maxSeeds: 20,
  },
  {
    name: "a write rejected for lack of space is proposed anyway",
    edits: [
      {
        file: "node/consensus/proposals.ts",
        find: "this.#fail(sequence, quota!.error());\n      return false;",
        replace: "this.#options.fail(batch.call, quota!.error());\n      return true;",
      },
    ],
    profile: FULL_DISKS,
    maxSeeds: 20,
  },
  {
    name: "a leader with space accepts growth even though a majority's disks are full",
    edits: [
      {
        file: "node/membership/integrity/space-alarms.ts",
        find: 'tallyVotes(raft.configuration, hasSpace) === "won" ? undefined : first?.usedBytes;',
        replace: "hasSpace(raft.id) ? undefined : first?.usedBytes;",
      },
    ],
    profile: FULL_MAJORITIES,
    maxSeeds: 10,
  },
  {
    name: "an election needs only the new half of a joint configuration",
    edits: [
      raft(
        "quorum.ts",
        `const outgoing = configuration.outgoing.length === 0 ? "won" : tallyMajority(configuration.outgoing, getVote);`,
        `const outgoing: VoteResult = "won";`,
      ),
    ],
    profile: { ...MEMBERSHIP, membershipEveryMs: 50 },
    maxSeeds: 60,
  },
  {
    name: "a removed member's vote counts in an election",
    edits: countedInElections(REMOVED_VOTERS),
    // Elections must fall within the short window in which the removed member is still connected.
    profile: {
      ...REMOVALS,
      faultsMs: 30_000,
      diskMaxMs: 40,
      faults: { isolateLeader: 1, partition: 1 },
      workload: { ...CROWDED, clientsPerNode: 1, thinkMs: 500 },
    },
    maxSeeds: 60,
  },
  {
    name: "a learner counts toward a commit",
    edits: [
      raft(
        "quorum.ts",
        "majorityValue(configuration.incoming, getValue)",
        "majorityValue([...configuration.incoming, ...configuration.learners], getValue)",
      ),
    ],
    profile: MEMBERSHIP,
    maxSeeds: 10,
  },
  {
    name: "a learner counts in an election",
    edits: countedInElections("state.configuration.learners"),
    profile: MEMBERSHIP,
    maxSeeds: 40,
  },
  {
    name: "a snapshot has the latest configuration instead of the one at its index",
    edits: [
      {
        file: "node/persistence/raft-snapshots.ts",
        find: "const configuration = raft.configurationAt(appliedIndex);",
        replace: "const configuration = raft.configuration;",
      },
    ],
    profile: {
      ...MEMBERSHIP,
      membershipEveryMs: 50,
      minSnapshotLogBytes: 1 << 10,
      segmentBytes: 4 << 10,
      faults: { slowDisk: 1 },
    },
    maxSeeds: 20,
  },
  {
    name: "a store mistakes part of a batch for the whole batch",
    edits: [
      {
        file: "storage/limits.ts",
        find: "BATCH_PART_BYTES_MAX: number = 256 * 1024;",
        replace: "BATCH_PART_BYTES_MAX: number = 200;",
      },
      {
        file: "node/persistence/store-writer.ts",
        find: "await store.write(this.#parts.take(), { last: isLast });",
        replace: "await store.write(this.#parts.take(), { last: true });",
      },
    ],
    profile: STORES,
    maxSeeds: 20,
  },
  {
    name: "a store is ahead of the log after a crash",
    edits: [
      {
        file: "node/persistence/raft-snapshots.ts",
        find: "isPersisted: (index) => (this.#context.raft?.persistedIndex ?? 0) >= index,",
        replace: "isPersisted: () => true,",
      },
    ],
    profile: STORES,
    maxSeeds: 20,
  },
  {
    name: "a store marks an entry as applied before it has the entry's changes",
    edits: [
      {
        file: "storage/thread/disk-client.ts",
        find: "    await this.#write(part, last && header === undefined, isInsertOnly);\n    if (header === undefined) return;",
        replace:
          "    if (header !== undefined && !this.#isInBatch) {\n" +
          "      const early = new PartWriter();\n" +
          "      early.put(STORE_HEADER_KEY, new TextEncoder().encode(JSON.stringify(header)));\n" +
          "      await this.#write(early.take(), true);\n" +
          "    }\n" +
          "    await this.#write(part, last && header === undefined, isInsertOnly);\n    if (header === undefined) return;",
      },
    ],
    profile: STORES,
    maxSeeds: 20,
    likelySeed: 8,
  },
  {
    name: "a store removes data that history still needs",
    edits: [
      {
        file: "node/persistence/store-writer.ts",
        find: "const end = table.seekEvent(target.compactRevision + 1);",
        replace: "const end = table.seekEvent(target.revision + 1);",
      },
    ],
    profile: STORES,
    maxSeeds: 20,
  },
  {
    name: "a leader counts an entry as persisted before it is on its own disk",
    edits: [raft("commit.ts", "id === state.id ? state.log.persistedIndex :", "id === state.id ? state.log.lastIndex :")],
    profile: DISKS,
    maxSeeds: 10,
  },
  {
    name: "a late disk completion counts for an entry that replaced the written one",
    edits: [raft("log.ts", "const through = Math.min(index, write.validThrough);", "const through = index;")],
    profile: {
      ...ELECTIONS,
      diskMaxMs: 600,
      network: { lossRate: 0, duplicateRate: 0, reorderRate: 0, delayMaxMs: 2 },
      // With disks this slow, a leader needs seconds to accumulate entries that another can
      // replace.
      faultsMs: 20_000,
      faultEveryMs: 1_000,
      maxFaultMs: 1_000,
      faults: { isolateLeader: 1 },
      workload: { ...CROWDED, clientsPerNode: 6, writeShare: 0.9, thinkMs: 5 },
    },
    maxSeeds: 60,
    likelySeed: 4,
  },
  {
    name: "acknowledgments do not wait for the disk",
    edits: [raft("state.ts", `(message.kind === "AppendEntriesReply" && message.success) ||`, "")],
    profile: DISKS,
    maxSeeds: 5,
  },
  {
    name: "the disk confirms a log group that it has not synced",
    edits: [
      {
        file: "storage/log/segment-log.ts",
        find: "const startedAt = this.#options.now();\n    file.dataSync();",
        replace: "const startedAt = this.#options.now();",
      },
    ],
    profile: DISKS,
    maxSeeds: 10,
  },
  {
    name: "recovery mistakes a corrupt last group for a torn write",
    edits: [
      { file: "storage/log/segment.ts", find: `if (state !== "written") return undefined;`, replace: "" },
      // The record of the log's end would usually hide the mistake.
      { file: "storage/log/wal-recovery.ts", find: "Math.max(closedAt, syncedAt)", replace: "closedAt" },
    ],
    profile: CORRUPTIONS,
    maxSeeds: 20,
  },
  {
    name: "recovery ignores the shutdown record",
    edits: [
      {
        file: "storage/log/wal-recovery.ts",
        find: " && groupNumber >= Math.max(closedAt, syncedAt)) return",
        replace: ") return",
      },
    ],
    profile: CORRUPTIONS,
    maxSeeds: 60,
    likelySeed: 7,
  },
  {
    name: "a restarted member serves eventual reads before it has caught up",
    edits: [{ file: "node/data/kv-state.ts", find: "SHARED_OPEN, this.#caughtUp ? 1 : 0", replace: "SHARED_OPEN, 1" }],
    profile: DISKS,
    maxSeeds: 10,
  },
  {
    name: "a lone member acknowledges an inline append without syncing it",
    edits: [{ file: "storage/log/inline-appender.ts", find: "active.file.dataSync();", replace: "" }],
    profile: { ...SINGLE_MEMBER, segmentBytes: 256 << 10, minSnapshotLogBytes: 1 << 20 },
    maxSeeds: 5,
  },
  {
    name: "a leader reads as if it were alone",
    edits: [{ file: "node/data/kv-state.ts", find: "raft.isSoleMember ? 1 : 0", replace: "raft.ready ? 1 : 0" }],
    profile: { ...STRANDED, workload: { ...STRANDED.workload!, leaseReadShare: 0 } },
    maxSeeds: 20,
  },
  {
    name: "a follower acknowledges across a gap",
    edits: [
      raft(
        "follower.ts",
        "    rejectAppend(state, message);\n    return;",
        "    acknowledgeAppend(state, to, prevLogIndex + entries.length);\n    return;",
      ),
    ],
    profile: LOSSY,
    maxSeeds: 10,
  },
  {
    name: "a duplicate append removes the entries that follow it",
    edits: [
      raft(
        "follower.ts",
        "if (entry.index > log.lastIndex || log.termAt(entry.index) !== entry.term) break;",
        "if (entry.index > 0) break;",
      ),
    ],
    profile: LOSSY,
    maxSeeds: 10,
  },
  {
    name: "a heartbeat sends a commit index that the follower's log may not have reached",
    edits: [
      raft(
        "read-index.ts",
        "const commitIndex = Math.min(progress.matchIndex, leaderCommitIndex);",
        "const commitIndex = leaderCommitIndex;",
      ),
      raft("follower.ts", " && state.log.lastTerm === state.term", ""),
    ],
    // A partitioned leader returns with entries that must be replaced.
    profile: { ...ELECTIONS, faults: { isolateLeader: 1 } },
    maxSeeds: 40,
    likelySeed: 2,
  },
  {
    name: "a leader returns a read index before committing an entry in its term",
    edits: [raft("read-index.ts", "    if (!state.ready) return;\n", "")],
    profile: { ...ELECTIONS, workload: { ...CROWDED, leaseReadShare: 0, eventualReadShare: 0, writeShare: 0.3 } },
    maxSeeds: 60,
  },
  {
    name: "a read is served without confirming with a quorum",
    edits: [
      raft(
        "read-index.ts",
        "id === state.id ? Number.POSITIVE_INFINITY : (state.progress.get(id)?.roundConfirmed ?? 0),",
        "id === undefined ? 0 : Number.POSITIVE_INFINITY,",
      ),
    ],
    profile: STRANDED,
    maxSeeds: 10,
  },
  {
    name: "a member votes right after a restart, while the old leader's lease is still valid",
    edits: [raft("state.ts", "new ElectionState(now + promisedMs)", "new ElectionState(now)")],
    profile: FORGETFUL,
    maxSeeds: 20,
  },
  {
    name: "a follower that hears from its leader votes for another candidate",
    edits: [
      raft("election.ts", '  return state.role === "leader" || state.now < state.election.stickyUntil;', "  return false;"),
    ],
    profile: FORGETFUL,
    maxSeeds: 20,
  },
  {
    name: "a follower votes right after a reset, while the old leader's lease is still valid",
    edits: [
      raft(
        "election-timer.ts",
        "election.stickyUntil = election.promisedUntil;",
        "election.stickyUntil = election.promisedUntil = state.now;",
      ),
    ],
    profile: SEVERED_LEADERS,
    maxSeeds: 10,
  },
  {
    name: "a leader's lease ignores the shorter election timeouts of its followers",
    edits: [raft("leader-lease.ts", "Math.min(timing.electionTimeoutMs, lease.minStickinessMs)", "timing.electionTimeoutMs")],
    profile: MIXED_TIMEOUTS,
    maxSeeds: 20,
  },
  {
    name: "followers wait a whole election timeout for a leader that is down",
    edits: [raft("raft.ts", "onLeaderDown(this.#state, peer, roundTripMs);", "")],
    profile: KILLED_LEADERS,
    maxSeeds: 3,
  },
  {
    name: "a reset connection is taken for a dead leader",
    edits: [
      raft("raft.ts", "shortenElectionTimer(this.#state, peer, roundTripMs);", "onLeaderDown(this.#state, peer, roundTripMs);"),
    ],
    profile: RESET_LEADERS,
    maxSeeds: 5,
  },
  {
    name: "candidates are staggered without regard to the round-trip time",
    edits: [raft("election-timer.ts", "CAMPAIGN_STAGGER_ROUND_TRIPS * roundTripMs", "0 * roundTripMs")],
    profile: DISTANT_FAILOVERS,
    maxSeeds: 5,
  },
  {
    name: "a follower learns of a commit only after its own acknowledgment has arrived",
    edits: [raft("replication.ts", "sentIndex = progress.nextIndex - 1", "sentIndex = progress.matchIndex")],
    profile: DISTANT_FIFTH_MEMBER,
    maxSeeds: 10,
  },
  {
    name: "a follower's lease read waits for a heartbeat round",
    edits: [raft("read-index.ts", "message.allowsLease === true && ", "message.requestId < 0 && ")],
    profile: DISTANT_FIFTH_MEMBER,
    maxSeeds: 10,
  },
  {
    name: "a member resends every unacknowledged batch on a live connection",
    edits: [
      {
        file: "node/consensus/proposals.ts",
        find: "if (lane.sent.length === 0) continue;",
        replace: "if (lane.sent.length > 0) this.#resend(lane, leader); continue;",
      },
    ],
    profile: THIN_LINKS,
    maxSeeds: 3,
  },
  {
    name: "a leader reacquires its lease after sending TimeoutNow",
    edits: [raft("leader-lease.ts", "  state.lease.forfeitedTerm = state.term;\n", "")],
    profile: LATE_TRANSFERS,
    maxSeeds: 20,
  },
  {
    name: "a node does not notice that its machine was suspended",
    edits: [
      raft(
        "leader-lease.ts",
        "if (previousOffset !== undefined && Math.abs(offset - previousOffset) <= SUSPENSION_MS) return;",
        "if (previousOffset !== undefined) return;",
      ),
    ],
    profile: STRANDED,
    maxSeeds: 10,
  },
  {
    name: "a node reads the clock before gathering an iteration's input",
    edits: [
      {
        file: "node/node.ts",
        find: "    this.#environment.clock.defer(this.#runDeferredIteration);\n",
        replace: `const { clock } = this.#environment;
          clock.defer(this.#runIteration.bind(this, clock.now(), clock.wallNow()));`,
      },
      {
        file: "node/node.ts",
        find: "  #runIteration(): void {",
        replace: "  #runIteration(early = this.#environment.clock.now(), earlyWall = this.#environment.clock.wallNow()): void {",
      },
      { file: "node/node.ts", find: "      this.#iterate();\n", replace: "      this.#iterate(early, earlyWall);\n" },
      { file: "node/node.ts", find: "  #iterate(): void {", replace: "  #iterate(now: number, wallNow: number): void {" },
      {
        file: "node/node.ts",
        find: "    const now = this.#environment.clock.now();\n    this.#iterationNow = now;",
        replace: "    this.#iterationNow = now;",
      },
      {
        file: "node/node.ts",
        find: "raft?.advance(now, this.#environment.clock.wallNow());",
        replace: "raft?.advance(now, wallNow);",
      },
    ],
    profile: {
      ...STRANDED,
      faults: { stallLeader: 1 },
      workload: { ...CROWDED, clientsPerNode: 6, thinkMs: 20, writeShare: 0.15, leaseReadShare: 1 },
    },
    maxSeeds: 20,
  },
  {
    name: "a member with a wiped disk participates under its old name",
    edits: [
      {
        file: "node/membership/identity/identity.ts",
        find: "memberId: randomId(random),\n    incarnation: randomId(random)",
        replace: "memberId: listDigest({ [name]: name }), incarnation: listDigest({ [name]: name })",
      },
      {
        file: "node/membership/formation/bootstrap.ts",
        find: 'if (holds === clusterId) return { kind: "active", clusterId };',
        replace:
          'if (holds === clusterId) return { kind: "active", clusterId };\n  if (identity.initialBase) return { kind: "propose", clusterId, initialBase: identity.initialBase };',
      },
    ],
    profile: BOOTSTRAPS,
    maxSeeds: 10,
  },
  {
    name: "a member fails because a single peer rejects it",
    edits: [
      {
        file: "node/membership/formation/bootstrap.ts",
        find: "if (hasLeader || 2 * rejections > this.#peers.length + 1) ",
        replace: "if (rejections > 0) ",
      },
    ],
    profile: { ...IMPOSTORS, hasEarlyFaults: true },
    maxSeeds: 5,
  },
  {
    name: "a leader accepts a forwarded batch every time it arrives",
    edits: [
      {
        file: "node/consensus/forwarded-writes.ts",
        find: "if (forward.ordinal !== stream.nextOrdinal) {",
        replace: "if (forward.ordinal > stream.nextOrdinal) {",
      },
      // Without this edit, session deduplication would hide the bug.
      {
        file: "node/consensus/proposals.ts",
        find: "if (session !== undefined) this.#assignSequences(batch, session, now);",
        replace: "",
      },
    ],
    profile: LOSSY,
    maxSeeds: 5,
  },
  {
    name: "a write is reproposed while it may still be committed",
    edits: [
      {
        file: "node/consensus/proposals.ts",
        find: "if (batch.term === 0 || batch.term >= term) continue;",
        replace: "if (batch.term === 0) continue;",
      },
    ],
    profile: ELECTIONS,
    maxSeeds: 20,
  },
  {
    name: "overwriting a key does not clear its TTL",
    edits: [
      {
        file: "core/kv/state/mvcc-store.ts",
        find: "    if (previous !== 0) this.detachFromLease(previous);\n    if (lease",
        replace: "    if (lease",
      },
      // The table would reject the outdated record that the lease still refers to.
      kv("state/mvcc-store.ts", "table.delete(previous,", "table.delete(table.find(key),"),
    ],
    profile: { ...LOSSY, workload: { ...CROWDED, ttlShare: 0.5 } },
    maxSeeds: 5,
  },
  {
    name: "a watch misses its start revision",
    edits: [
      kv(
        "watches/cohort.ts",
        "if (member.nextRevision > this.#activeRevision ||",
        "if (member.nextRevision >= this.#activeRevision ||",
      ),
    ],
    profile: { ...LOSSY, workload: { ...CROWDED, watchesPerNode: 3 } },
    maxSeeds: 5,
  },
  {
    name: "a watch misses the revision at which it fell behind",
    edits: [kv("watches/cohort.ts", "member.nextRevision = this.#activeRevision;", "member.nextRevision = this.boundary;")],
    profile: WATCHES,
    maxSeeds: 5,
  },
  {
    name: "a watch that falls behind between two parts of a revision loses an event",
    edits: [
      kv(
        "watches/cohort.ts",
        "Math.max(0, member.startPosition - this.#activeRevisionStart)",
        "Math.max(0, member.startPosition > this.#activeRevisionStart ? member.startPosition + 1 - this.#activeRevisionStart : 0)",
      ),
    ],
    profile: SPLIT_WATCH_BATCHES,
    maxSeeds: 5,
  },
  {
    name: "part of a revision is not sent to a watch",
    edits: [
      kv(
        "watches/cohort.ts",
        "this.#sink.send(member, {",
        "if (!more || member.startPosition <= this.#activeRevisionStart) this.#sink.send(member, {",
      ),
    ],
    profile: SPLIT_WATCH_BATCHES,
    maxSeeds: 5,
  },
  {
    name: "a lagging watch is not notified that history was compacted",
    edits: [
      kv(
        "watches/hub.ts",
        "if (watcher.reset === undefined && watcher.nextRevision <= this.#machine.freedRevision) watcher.hasGap = true;",
        "",
      ),
      kv("watches/hub.ts", "if (cohort.members.size === 0 || cohort.frontier > freedRevision) return;", "return;"),
    ],
    profile: WATCHES,
    maxSeeds: 5,
  },
  {
    name: "a watch receives duplicate events after a snapshot",
    edits: [
      kv(
        "watches/hub.ts",
        "else if (watcher.nextRevision <= machine.compactRevision) watcher.hasGap = true;",
        `else if (watcher.nextRevision <= machine.compactRevision) watcher.hasGap = true;
         else watcher.nextRevision = Math.max(machine.compactRevision + 1, watcher.nextRevision - 20);`,
      ),
      // Without this edit, the feed would hide the bug.
      {
        file: "client/watches/feed.ts",
        find: 'if (type === "events" && entry.revision <= deliveredRevision) {',
        replace: "if (entry.revision < 0) {",
      },
    ],
    profile: WATCHES,
    maxSeeds: 10,
  },
  {
    name: "a lagging watch is sent progress that it has not made",
    edits: [
      kv("watches/hub.ts", "if (watcher.cohort === this.#synced) this.#progress.add(watcher);", "this.#progress.add(watcher);"),
      kv("watches/hub.ts", "if (watcher.cohort !== synced) {", "if (watcher.progressRevision < 0) {"),
    ],
    profile: WATCHES,
    maxSeeds: 10,
  },
  {
    name: "a lease regains its full TTL after a failover",
    edits: [
      {
        file: "node/consensus/applier.ts",
        find: "      proposals.onTermApplied(entry.term);\n",
        replace:
          "      proposals.onTermApplied(entry.term);\n      const { kv } = this.#state as any;\n      const { count, idHigh, idLow } = kv.leaseColumns();\n      const hex = (word: number): string => word.toString(16).padStart(8, '0');\n      for (let at = 0; at < count; at++) kv.data.leases.renew(hex(idHigh[at]) + hex(idLow[at]), Math.max(kv.clockMs, entry.clockMs));\n",
      },
    ],
    profile: FAILOVERS,
    maxSeeds: 5,
  },
  {
    name: "lease time stands still between a member's last write and its next start",
    edits: [
      {
        file: "core/raft/state.ts",
        find: "if (reading !== undefined) this.leaseClock.resume(reading, now);",
        replace: "",
      },
    ],
    profile: RESTARTS,
    maxSeeds: 5,
  },
  {
    name: "a member treats another machine's clock reading as its own",
    edits: [
      {
        file: "core/raft/lease-clock.ts",
        find: "mark.origin !== localTime.origin || ",
        replace: "",
      },
      {
        file: "core/raft/lease-clock.ts",
        find: "Math.min(localTime.now - mark.now, localTime.wallNow - mark.wallNow)",
        replace: "localTime.now - mark.now",
      },
    ],
    // The jump looks like an outage, which costs a lease at most a tenth of its TTL. That must exceed the real outage.
    profile: {
      ...LEASE_HOLDERS,
      faultsMs: 50_000,
      faultEveryMs: 15_000,
      maxFaultMs: 300,
      faults: { crashAll: 1 },
      workload: { ...LEASE_HOLDERS.workload!, thinkMs: 1_000 },
      leases: { holdersPerNode: 4, minTtlMs: 30_000, maxTtlMs: 40_000, keepAliveShare: 0, renewedShare: 0, revokedShare: 0 },
    },
    maxSeeds: 20,
  },
  {
    name: "a renewal revives an expired lease",
    edits: [
      {
        file: "core/kv/machine/lease-changes.ts",
        find: "const ttlMs = id === undefined ||",
        replace:
          "if (id !== undefined && !this.#data.leases.has(id)) this.#data.leases.add({ id, ttlMs: 500, dueMs: clockMs + 500, kind: 0 });\n      const ttlMs = id === undefined ||",
      },
    ],
    profile: LEASE_HOLDERS,
    maxSeeds: 10,
  },
  {
    name: "a member, even a deposed leader, expires leases by its own reading of the lease clock",
    edits: [
      {
        file: "node/consensus/applier.ts",
        find: "clockMs: entry.clockMs,",
        replace: "clockMs: raft.leaseClock(),",
      },
    ],
    profile: LEASE_HOLDERS,
    maxSeeds: 10,
  },
  {
    name: "a holder relies on its lease past the cluster's expiry time",
    edits: [
      {
        file: "protocol/leases/lease-deadline.ts",
        find: "return Math.min(Math.max(ttlMs / 10, SUSPENSION_MS), ttlMs * 0.9);",
        replace: "return -SUSPENSION_MS - ttlMs / 10;",
      },
    ],
    profile: LEASE_HOLDERS,
    maxSeeds: 10,
  },
  {
    name: "a holder's deadline counts from a renewal's response instead of its send",
    edits: [
      {
        file: "protocol/leases/lease-keep-alive.ts",
        find: "keepAlive.slot.extend(sentAt, ttlMs);",
        replace: "keepAlive.slot.extend(readClocks(this.#options.clock), ttlMs);",
      },
    ],
    profile: LATE_RESPONSES,
    maxSeeds: 40,
  },
  {
    name: "members of two versions apply an entry according to their own version instead of its feature level",
    edits: [
      // The second level marks put values, and half of the members support that level.
      kv(
        "machine/key-commands.ts",
        "undefined : commands.value();",
        "undefined : commands.featureLevel >= 2 ? Uint8Array.of(...commands.value(), 0x32) : commands.value();",
      ),
      {
        file: "node/consensus/applier.ts",
        find: "readonly #options: ApplierOptions;",
        replace: "static #made = 0; readonly #known = 1 + (Applier.#made++ % 2); readonly #options: ApplierOptions;",
      },
      {
        file: "node/consensus/applier.ts",
        find: "begin(stateEntry,",
        replace: "begin({ ...stateEntry, featureLevel: this.#known },",
      },
    ],
    profile: RESTARTS,
    maxSeeds: 5,
  },
  {
    name: "timestamps follow the wall clock when it steps back",
    edits: [
      kv("state/revision-times.ts", "Math.max(this.#lastTimeMs, wallMs)", "wallMs"),
      kv("state/revision-times.ts", "&& timeMs > this.#lastTimeMs)", "&& timeMs !== this.#lastTimeMs)"),
    ],
    profile: CLOCK_STEPS,
    maxSeeds: 5,
  },
  {
    name: "snapshots omit timestamps",
    edits: [kv("snapshots/auth-records.ts", "  yield* times;", "  yield* times.slice(0, 0);")],
    profile: STORES,
    maxSeeds: 10,
  },
  ...READ_MUTANTS,
  ...TXN_MUTANTS,
];

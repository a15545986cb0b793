/**
 * Checks the models in this directory with Spin. Each configuration is searched exhaustively. Each of its mutants
 * must violate an assertion within the same bounds, and so must the claim that a state of interest is unreachable.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { copyFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { IS_SHORT, unlessShort } from "../support/depth.ts";

const { SPIN } = process.env;
const skip = SPIN === undefined && "SPIN is not set";

/** The verifier reports an index out of bounds as an assertion too, but that is a bug in the model. */
const VIOLATION = /pan:1: assertion violated (?!- invalid array index)/;

interface Configuration {
  readonly name: string;
  readonly model:
    | "pair.pml"
    | "heartbeat.pml"
    | "synchronous.pml"
    | "lone.pml"
    | "failover.pml"
    | "runs.pml"
    | "regions.pml"
    | "reads.pml"
    | "read-leases.pml";
  /** Macros, separated by spaces. */
  readonly flags: string;
  /** The short form searches only these small ones, because no change of the product affects a model. */
  readonly isInShortForm?: true;
  /** The macros that remove a safeguard or an assumption, and what each does. */
  readonly mutants?: Readonly<Record<string, string>>;
  /** The macros that assert that a state is unreachable, and that state. */
  readonly reachable?: Readonly<Record<string, string>>;
}

const CONFIGURATIONS: readonly Configuration[] = [
  {
    name: "any change of a pair",
    model: "pair.pml",
    flags: "MEMBERS=3 VOTERS=3 TERMS=3 ENTRIES=4 WRITES=1 CHANGES=1",
    mutants: {
      RENEW_WITHOUT_JOINT: "a tiebreaker is renewed without a joint configuration",
      LEARNER_CHANGE_RENAMES: "a change of learners renames the tiebreaker",
      WINNER_IGNORES_INCOMING: "a winner ignores the incoming half of a joint configuration",
      WINNER_IGNORES_OUTGOING: "a winner ignores the outgoing half of a joint configuration",
      VOTE_FOR_ANY_LOG: "a voter does not compare logs",
    },
    reachable: { REACH_LEADER_ALONE: "the old leader commits alone", REACH_FOLLOWER_ALONE: "the old follower commits alone" },
  },
  { name: "any change of three voters", model: "pair.pml", flags: "MEMBERS=3 VOTERS=7 TERMS=3 ENTRIES=4 WRITES=1 CHANGES=1" },
  { name: "any two changes of one voter", model: "pair.pml", flags: "MEMBERS=3 VOTERS=1 TERMS=3 ENTRIES=5 WRITES=0 CHANGES=2" },
  {
    name: "any two changes of three voters",
    model: "pair.pml",
    flags: "MEMBERS=3 VOTERS=7 TERMS=2 ENTRIES=5 WRITES=0 CHANGES=2",
  },
  {
    name: "repeated failovers of two members, with leases",
    model: "pair.pml",
    flags: "MEMBERS=2 VOTERS=3 TERMS=4 ENTRIES=6 WRITES=0 CHANGES=2 LEASES",
    reachable: { REACH_SECOND_FAILOVER: "the loser rejoins, and wins a second failover" },
  },
  {
    name: "leases across any change of a pair",
    model: "pair.pml",
    flags: "MEMBERS=3 VOTERS=3 TERMS=3 ENTRIES=4 WRITES=0 CHANGES=1 LEASES",
    mutants: { CAMPAIGN_DESPITE_PROMISE: "a member campaigns before its promise has expired" },
    reachable: { REACH_LEASE_ALONE: "the old follower holds a lease alone" },
  },
  {
    name: "any two changes of a pair, with leases and sealing",
    model: "pair.pml",
    flags: "MEMBERS=3 VOTERS=3 TERMS=2 ENTRIES=5 WRITES=0 CHANGES=2 LEASES SEALS",
    mutants: { ANY_LEADER_SEALS: "the leader of a pair seals as if it were the only voter" },
    reachable: { REACH_SEAL: "a winner seals" },
  },
  {
    name: "sealing by a pair's winner or by both voters",
    model: "pair.pml",
    flags: "MEMBERS=2 VOTERS=3 TERMS=3 ENTRIES=5 WRITES=1 CHANGES=2 SEALS PAIR_SEALS",
  },
  {
    name: "the commit rule of a replica that is left alone",
    model: "lone.pml",
    flags: "ROUNDS=7 HEARTBEATS=3",
    mutants: {
      OFFER_BEFORE_CATCHING_UP: "a leader promises before the backup has its log",
      OFFER_BEFORE_COMMITTING_LEASE: "a leader promises before its successors need the lease",
      KEEP_LONG_LEASE: "a leader keeps the lease that it had before its promise",
      OFFER_TIMES_OUT: "a leader gives up an offer without a response",
      DECLINED_OFFER_ENDS: "one heartbeat without the promise ends an offer",
      OFFER_IN_ANY_EPOCH: "an offer survives a failover of the store",
      PLAN_BEFORE_READING: "a heartbeat is planned before its number is chosen",
      ANY_ROUND_COUNTS: "a heartbeat counts in any round",
    },
    reachable: { REACH_SECOND_PROMISE: "a leader promises again after a withdrawal" },
  },
  {
    name: "late claims in a bucket that is emptied",
    model: "pair.pml",
    flags: "MEMBERS=3 VOTERS=3 TERMS=2 ENTRIES=4 WRITES=0 CHANGES=1 EMPTIED_BUCKET",
    mutants: {
      UNCONDITIONAL_WRITE: "a claim overwrites an earlier one",
      TIMEOUT_WINS: "a claim that timed out counts as won",
      NO_LEDGER_CHECK: "the ledger is not checked after reading the winner",
      UNBOUND_NAME: "any ledger passes the check",
      LEDGER_DELETED_LAST: "a tiebreaker is deleted before the ledger",
    },
    reachable: { REACH_NEW_LEDGER: "a member wins under the new ledger" },
  },
  {
    name: "late claims in two different buckets",
    model: "pair.pml",
    flags: "MEMBERS=2 VOTERS=3 TERMS=2 ENTRIES=4 WRITES=0 CHANGES=1 OTHER_BUCKET",
    mutants: {
      UNBOUND_NAME: "any ledger passes the check",
      REMOUNT: "a claim succeeds while the bucket is not mounted, and the mount returns before the check",
    },
  },
  {
    name: "late claims in a database that fails over",
    model: "pair.pml",
    flags: "MEMBERS=2 VOTERS=3 TERMS=2 ENTRIES=4 WRITES=0 CHANGES=1 PROMOTION",
    mutants: {
      UNBOUND_TIMELINE: "a tiebreaker is not bound to the timeline",
      EPOCH_READ_SEPARATELY: "the winner and the timeline are read in separate statements",
      REBIND_WITHOUT_JOINT: "a leader binds the pair to the new timeline without its old quorum",
    },
    reachable: { REACH_NEW_LEDGER: "a member wins on the new timeline" },
  },
  {
    name: "the lease in the bucket",
    model: "heartbeat.pml",
    flags: "TERMS=3",
    mutants: {
      TIME_NOTED_AFTER_WRITE: "the lease runs from the end of the write",
      NO_LISTING_AFTER_FENCE: "the successor does not list after its fence",
      NO_WAIT: "the successor does not wait",
      NO_TERM_CHECK: "a leader follows a record of a later term",
      UNREADY_RECORDS_OWN_FLAG: "a leader records its own flag before it has committed in its term",
      CLEAR_BEFORE_RECORDING: "a leader clears the flag before it records that",
      TRUST_EARLIER_RECORD: "a leader clears the flag because the newest record is already not leased",
      NO_LISTING_AFTER_TURNING_OFF: "a leader does not list after recording that the lease is off",
      RENEW_WHILE_TURNING_OFF: "a leader renews its lease between recording and clearing the flag",
    },
    reachable: { REACH_SUCCESSOR: "a successor starts" },
  },
  {
    name: "serving without a lease that is no longer promised",
    isInShortForm: true,
    model: "heartbeat.pml",
    flags: "TERMS=2 WAIVER",
    mutants: { WAIVES_DESPITE_PROMISE: "a leader serves without a lease that its record promises" },
  },
  {
    name: "the synchronous backup of a new cluster",
    model: "synchronous.pml",
    flags: "TERMS=3 ENTRIES=4",
    mutants: {
      COMMIT_BEFORE_STORING: "a leader commits what the backup lacks",
      END_BEFORE_RECORDING: "a leader ends the period before it records that",
      PROMISE_RETURNS: "a heartbeat repeats a promise that was withdrawn, without catching up",
      NO_WAIT: "the successor does not wait",
      READ_BEFORE_FENCE: "the successor reads the tail before its fence",
      EARLIEST_TERM_WINS: "an earlier leader's entries replace a later one's",
      INCOMPLETE_TERM_COUNTS: "a part of a leader's log truncates an earlier one",
    },
    reachable: { REACH_REPLACED_ENTRY: "a successor starts without stored entries that a later leader has replaced" },
  },
  {
    name: "late claims, restarts and one-way partitions of a pair",
    isInShortForm: true,
    model: "failover.pml",
    flags: "FAULTS=4",
    mutants: {
      CLAIM_IS_FORGOTTEN: "a claim without an outcome is forgotten",
      FOLLOWER_KEEPS_QUIET: "a follower does not ask for a renewal",
      RESTART_FORGETS: "a tiebreaker is trusted after a restart",
      READY_BEFORE_RENEWAL: "a member is ready before the renewal",
      DEAF_CLAIMS_AT_ONCE: "a member that accepts no connections claims at once",
      NO_REPORT: "a member does not report that it hears nothing",
      CLOSING_CLAIMS: "a closing member claims",
    },
    reachable: { REACH_RENEWAL: "the follower's claims alone cause two renewals" },
  },
  {
    name: "twins",
    model: "runs.pml",
    flags: "DISKS=3 STARTS=4",
    mutants: {
      NO_NONCE: "a run is known by its number alone",
      NO_SUCCESSOR_CHECK: "a run does not look for its successor",
      NO_COMPLETION: "a start does not complete the claim of the run before it",
      CLAIM_BEFORE_SAVE: "a run is claimed before it is on the disk",
      WINNER_IGNORES_RUNS: "a winner does not check that it is the latest run",
    },
    reachable: { REACH_TAKEOVER: "a copy takes the place of a running original" },
  },
  {
    name: "a bucket that converges late",
    model: "regions.pml",
    flags: "MEMBERS=3",
    mutants: {
      NO_RECHECK: "a winner does not read the tiebreaker again",
      WIN_IS_NOT_LOGGED: "a win is kept only in the winner's memory",
      ACKNOWLEDGES_ANY_LOG: "a member acknowledges a leader with another history",
    },
    reachable: { REACH_SPLIT: "a newcomer follows the second winner" },
  },
  {
    name: "reads and commits on one of three voters",
    model: "reads.pml",
    flags: "MEMBERS=3 VOTERS=7 TERMS=4 ENTRIES=2",
    mutants: {
      SERVES_BEFORE_READY: "a request confirms a read before the leader has committed in its term",
      REUSES_REQUEST_ID: "a request ID is used again after a restart",
      ANNOUNCES_UNSYNCED: "a leader announces entries that it has not synced",
      COMMITS_UNSYNCED: "a follower commits entries that it has not synced",
      COMMITS_EARLIER_TERM: "a follower commits an entry of an earlier term",
      ANNOUNCEMENT_SURVIVES: "an announcement survives its term",
      IGNORES_ANNOUNCEMENT: "a read does not cover the announced index",
      RETURNS_UNCOMMITTED: "a read index is returned before it is committed",
    },
    reachable: {
      REACH_FOLLOWER_COMMIT: "the follower commits first, under a later leader",
      REACH_DEPOSED_READ: "a deposed leader serves a read",
    },
  },
  {
    name: "reads and commits on one of a pair",
    model: "reads.pml",
    flags: "MEMBERS=2 VOTERS=3 TERMS=4 ENTRIES=3 TIEBREAK",
  },
  ...Object.entries({
    "one of five voters": "MEMBERS=5 VOTERS=31 TERMS=2 ENTRIES=1",
    "a learner of three voters": "MEMBERS=4 VOTERS=13 TERMS=2 ENTRIES=2",
    "a learner of a pair": "MEMBERS=3 VOTERS=5 TERMS=3 ENTRIES=2 TIEBREAK",
  }).map(([follower, flags]): Configuration => ({
    name: `reads and commits on ${follower}`,
    model: "reads.pml",
    flags,
    mutants: { ANY_REQUEST_CONFIRMS: "its request confirms a read", ANY_FOLLOWER_COMMITS: "it commits by itself" },
  })),
  {
    name: "reads and commits in a joint configuration",
    model: "reads.pml",
    flags: "MEMBERS=4 VOTERS=13 NEW_VOTERS=3 TERMS=2 ENTRIES=2",
    mutants: { NEW_HALF_CONFIRMS: "one half confirms a read", NEW_HALF_COMMITS: "one half commits" },
  },
  {
    name: "read leases across a change of leader",
    model: "read-leases.pml",
    flags: "TERMS=2 WRITES=1 REQUESTS=2",
    mutants: {
      NO_MARGIN: "a holder uses its lease for as long as the others wait",
      MORE_DRIFT: "clocks drift by more than the margin",
      NO_WALL_CLOCK: "a holder does not check its wall clock",
      COUNTS_FROM_GRANT: "a lease counts from its grant",
      REUSES_REQUEST_ID: "a grant matches a later request",
      GRANT_LOWERS_INDEX: "a late grant undoes an invalidation",
      IGNORES_INVALIDATION: "a holder ignores an invalidation",
      NO_WAIT_AFTER_ELECTION: "a new leader does not wait for earlier leases",
      GRANTS_AFTER_TERM: "a deposed leader grants a lease",
      DUPLICATE_NOT_HELD: "the response to a duplicate is not held",
    },
    reachable: {
      REACH_READ_BEHIND: "a holder serves a read while it lacks a write, after a change of leader",
      REACH_EARLY_RESPONSE: "a new leader confirms a write that a holder has not applied",
    },
  },
];

/** Returns the verifier's report. A search that ends early is faster without optimization. */
async function search(model: string, flags: string, optimization: "-O0" | "-O2"): Promise<string> {
  const cwd = temporaryDirectory();
  const run = (program: string, ...parameters: string[]) => promisify(execFile)(program, parameters, { cwd });
  copyFileSync(repoPath(`test/models/${model}`), path.join(cwd, model));
  await run(SPIN!, ...flags.split(" ").map((flag) => `-D${flag}`), "-a", model);
  // Partial order reduction does not support `provided`.
  await run("gcc", optimization, "-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=2048", "-o", "pan", "pan.c");
  // -E: a run may end anywhere once it reaches its bounds. -n: no list of unreached statements. -m: the maximum depth.
  const { stdout } = await run(path.join(cwd, "pan"), "-E", "-n", "-m1000000");
  return stdout;
}

const selected = CONFIGURATIONS.filter(({ isInShortForm }) => !IS_SHORT || isInShortForm);

for (const { name, model, flags, mutants = {}, reachable = {} } of selected) {
  test(`${name}: Spin finds no violation`, { skip }, async (context) => {
    const report = await search(model, flags, "-O2");
    assert.match(report, /Full statespace search/);
    assert.match(report, /errors: 0\n/);
    // The verifier also reports no errors when it runs out of memory or depth.
    assert.doesNotMatch(report, /not completed|too small|out of memory|MEMLIM/);
    context.diagnostic(JSON.stringify({ counts: { "states checked by Spin": Number(/(\S+) states, stored/.exec(report)![1]) } }));
  });

  for (const [flag, mutant] of unlessShort(Object.entries(mutants))) {
    test(`${name}: Spin finds a violation if ${mutant}`, { skip }, async () => {
      assert.match(await search(model, `${flags} ${flag}`, "-O0"), VIOLATION);
    });
  }

  for (const [flag, state] of unlessShort(Object.entries(reachable))) {
    test(`${name}: Spin reaches a state where ${state}`, { skip }, async () => {
      assert.match(await search(model, `${flags} ${flag}`, "-O0"), VIOLATION);
    });
  }
}

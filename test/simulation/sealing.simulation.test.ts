/** The backup around a seal and a wake from zero in the simulator, and the mutants that its checks must detect. */
import { testMutants, testScenarios } from "./scenario-tests.ts";
import { SCENARIOS } from "./sealing-scenarios.ts";

const TERM = "backup/upload/upload-term.ts";
const CHECKER = "backup/upload/chain-checker.ts";
const DISCOVERY = "discovery/startup/cluster-discovery.ts";
const ACTION = "discovery/startup/next-action.ts";
const GENERATION = "discovery/startup/next-generation.ts";
const STARTER = "discovery/startup/node-starter.ts";
const REPLICA = "discovery/running/replica.ts";
const DEPARTURE = "discovery/running/member-departure.ts";
const AGE = "backup/restore/backup-age.ts";
const LATER_WRITES = "backup/restore/later-writes.ts";

const MUTANTS = [
  ["a claim names only its predecessor", "a task that fell due", /did not catch up/, GENERATION, "newest.ancestorId ?? ", ""],
  ["a recovery counts as lossless", "a run that an abandoned", /ran twice/, GENERATION, " && recovery === undefined;", ";"],
  [
    "a flush does not verify the chain",
    "the last replica replaces",
    /no progress/,
    TERM,
    "index;\n    this.#isVerified = false;",
    "index;",
  ],
  [
    "an unverified backup is called complete",
    "a damaged backup",
    /a false claim/,
    TERM,
    "index;\n    this.#isVerified = false;",
    "index;",
  ],
  ["sizes are not compared", "the last replica replaces", /no progress/, CHECKER, "!== upload.bytes", "< 0"],
  ["an idle cluster checks nothing", "an idle cluster notices", /a false claim/, TERM, "checker.checkSome()", "undefined"],
  [
    "a long chain's base waits for its turn",
    "a periodic check",
    /not checked/,
    CHECKER,
    "objects > BACKUP_CHECKS_PER_INTERVAL",
    "false",
  ],
  [
    "an unchecked older base counts as restorable",
    "an idle cluster notices",
    /a false claim/,
    TERM,
    "this.#startChain(undefined);",
    "this.#rebuildChain();",
  ],
  [
    "a backup without a base has no lag",
    "an idle cluster notices",
    /a false claim/,
    "node/persistence/backup-feed.ts",
    "undefined : 1)",
    "undefined : undefined)",
  ],
  [
    "only writes age a base",
    "an idle cluster renews",
    /has expired/,
    TERM,
    "Math.max(tip.timeMs, clock.wallNow())",
    "tip.timeMs",
  ],
  ["renewed bases are kept", "an idle cluster renews", /pile up/, TERM, "await this.#delete(renewed);", ";"],
  [
    "a sealed disk is discarded",
    "the disk that sealed",
    /no progress/,
    DISCOVERY,
    "await this.#context.directory.hasSealed(memberOf(observed))",
    "false",
  ],
  ["the decision ignores who has sealed", "the disk that sealed", /no progress/, ACTION, "!observed.hasSealed", "true"],
  ["a repair trusts the listing", "the disk that sealed", /no progress/, STARTER, "finishSeal({ needsBase })", "finishSeal()"],
  ["any old disk attempts a repair", "a repair survives", /lacks its last writes/, ACTION, "!observed.hasSealed", "false"],
  ["repairs repeat at once", "repairs that do not help", /pile up/, DISCOVERY, "this.#repairedAt = clock.now();", ""],
  ["uploads are not hedged", "a stalled request", /no progress/, TERM, "() => this.#urgentFlushes > 0)", "() => false)"],
  [
    "the ledger's seal is not hedged",
    "a stalled request",
    /no progress/,
    DEPARTURE,
    "hedge(this.#clock, ",
    "((send) => send())(",
  ],
  [
    "a flush waits for its listing",
    "a seal does not wait",
    /no progress/,
    TERM,
    "this.#isBaseRequested ||= !this.#isVerified;",
    "",
  ],
  ["a flush backs off as usual", "a seal outlasts", /seal failed/, TERM, "> 0 ? BACKUP_HEDGE_MS", "> 0 ? BACKUP_RETRY_MS_MAX"],
  [
    "sealing gives up after ten seconds",
    "a seal outlasts",
    /seal failed/,
    "options/limits.ts",
    "DEFAULT = 28_000",
    "DEFAULT = 10_000",
  ],
  [
    "jobs use up the deadline",
    "five seconds",
    /no progress/,
    "client/close-deadline.ts",
    "closeTimeoutMs / 2 - this.abortWaitMs",
    "closeTimeoutMs",
  ],
  [
    "a learner uses up the deadline",
    "five seconds",
    /seal failed/,
    "node/membership/discovery/departures.ts",
    "electionTimeoutMs, (deadline - now) / 3",
    "electionTimeoutMs, Infinity",
  ],
  [
    "a failed seal is only logged",
    "close() rejects",
    /hid the failure/,
    REPLICA,
    "throw await reportSealFailure",
    "await reportSealFailure",
  ],
  [
    "a successor serves before its first base",
    "a restore to the time",
    /cannot be restored/,
    STARTER,
    "await replica.waitForFirstBase();",
    "undefined;",
  ],
  [
    "a restore ignores later timelines",
    "a restore to a time",
    /older data/,
    LATER_WRITES,
    "if (next === undefined) return plan;",
    "return plan;",
  ],
  [
    "a restore rejects every time before a late base",
    "a restore to a time",
    /was rejected/,
    LATER_WRITES,
    "writtenAtMs <= end.timeMs",
    "false",
  ],
  [
    "a wake renews every lease",
    "a TTL runs out",
    /wrong expiry/,
    "node/membership/identity/restored-member.ts",
    "bumpRevision, backup, zlibCrc32);",
    "bumpRevision, {}, zlibCrc32);",
  ],
  ["time spent sealed is ignored", "time spent sealed", /wrong expiry/, AGE, "nowMs === undefined ||", "true ||"],
  [
    "the host's clock measures the time spent sealed",
    "time spent sealed",
    /wrong expiry/,
    AGE,
    "await readBucketTime(reader)",
    "reader.options.clock.wallNow()",
  ],
  ["timestamps are taken to be exact", "a lease outlives", /wrong expiry/, AGE, " - BACKUP_TIMESTAMP_MARGIN_MS", ""],
  [
    "the age is that of the oldest object",
    "a lease outlives",
    /wrong expiry/,
    AGE,
    "Math.max(latest, storedAt?.getTime() ?? nowMs), 0",
    "Math.min(latest, storedAt?.getTime() ?? nowMs), nowMs",
  ],
  [
    "the timestamps of different hosts are compared",
    "the timestamps of a directory",
    /wrong expiry/,
    AGE,
    "clockId !== reader.options.bucket.clockId?.()",
    "false",
  ],
  [
    "a leaving leader ignores its backup",
    "a leader that leaves right after",
    /has a gap/,
    "node/membership/discovery/departures.ts",
    "&& this.#isBackupLagging()",
    "&& false",
  ],
] as const;

testScenarios(SCENARIOS, { slow: ["the disk that sealed a cluster repairs", "five seconds are enough"] });

testMutants(
  "test/simulation/sealing-scenarios.ts",
  MUTANTS.map(([name, scenario, violation, file, find, replace]) => [name, scenario, violation, [file, find, replace]]),
);

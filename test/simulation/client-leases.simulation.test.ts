/** Tests clients' read leases in scripted races. caches.simulation.test.ts checks their histories under random faults. */
import { SCENARIOS } from "./client-lease-scenarios.ts";
import { FORGETS_FORMER_OWNER, OUTLIVES_LEASE, SKIPS_INVALIDATION } from "./mutants/client-lease-mutants.ts";
import type { Edit } from "./mutants/mutant-bundle.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const COPIES = "client/record-copies.ts";
const CLIENTS = "node/data/client-leases.ts";
const HOLDER = "node/data/client-holder.ts";
const STALE = /stale copy/;

const firstOf = ([edit]: readonly Edit[]): [string, string, string] => [edit!.file, edit!.find, edit!.replace];

testScenarios(SCENARIOS);

testMutants("test/simulation/client-lease-scenarios.ts", [
  ["a client skips an invalidation", "every kind", STALE, firstOf(SKIPS_INVALIDATION)],
  ["a client outlives its lease", "a client that is cut off", STALE, firstOf(OUTLIVES_LEASE)],
  ["a member forgets the leases of a former owner", "a write outlasts", STALE, firstOf(FORGETS_FORMER_OWNER)],
  ["copies survive their epoch", "a lease from", STALE, [COPIES, "this.#dropAll();\n    this.#released.clear();", ""]],
  ["a client ignores its wall clock", "a suspension", STALE, [COPIES, " || clock.wallNow() >= this.#wallUntil", ""]],
  [
    "only changes wait for clients",
    "a deletion that",
    STALE,
    [HOLDER, "if (!this.#isPending(this.#last, now))", "if (this.#delayed.size > 0)"],
  ],
  ["a writer keeps its own copy", "every kind", STALE, ["client/leased-records.ts", "this.#holder?.onOverwritten(name);", ""]],
  ["a writer keeps a late result", "a result that", STALE, [COPIES, " && this.#fetches.get(record.name) === query", ""]],
  [
    "a new ID evades probation",
    "a client that takes",
    /writes waited/,
    [HOLDER, "this.user?.probation.charge(from, until);", ""],
  ],
  [
    "a member confirms what it lacks",
    "a member that lacks",
    STALE,
    [CLIENTS, "{ index: appliedIndex, except", "{ index: Infinity, except"],
  ],
  [
    "a client's lease outlasts its member's",
    "a client's lease ends",
    STALE,
    [CLIENTS, ", until - now, wallUntil - this.#options.clock.wallNow()", ""],
  ],
  ["holders survive a snapshot", "a snapshot", STALE, [CLIENTS, "this.#holders.clear();", ""]],
  ["copies survive a revocation", "a revoked", STALE, [CLIENTS, "if (holder.user === undefined) continue;", "continue;"]],
  [
    "a slow follower gets announcements",
    "a leader's reads",
    /slow read/,
    ["core/raft/follower-commit.ts", "if (state.now < progress.slowUntil) return;", ""],
  ],
]);

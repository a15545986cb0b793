/** Faults of a lone replica's store, and the mutants that the checks must detect. */
import { SCENARIOS } from "./lone-store-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const LINK = "node/membership/discovery/ledger-link.ts";
const LOSES = /was lost|issued twice|lacks some of them/;

testScenarios(SCENARIOS, { slow: ["a pair whose store is too far", "attempts to catch up"] });

testMutants("test/simulation/lone-store-scenarios.ts", [
  [
    "an old report prevents the first attempt",
    "a survivor promises at once",
    /it has promised/,
    [LINK, " && this.#ruleOf(raft).backoffMs > 0", ""],
  ],
  ["a chain counts in any epoch", "a promotion loses a part", LOSES, [LINK, "report?.ledgerId !== ledgerId", "!report"]],
  [
    "a segment counts in any epoch",
    "a promotion loses a segment",
    LOSES,
    ["node/persistence/backup-tail-feed.ts", " && stored.ledgerId === raft?.tiebreakStore", ""],
  ],
  [
    "an upload may span a failover",
    "a promotion loses an increment",
    LOSES,
    ["backup/upload/upload-term.ts", "failovers !== this.#failovers", "false"],
    // Merging keeps this chain so short that the check after each increment would reach the lost one at once.
    ["backup/upload/upload-term.ts", "this.#checksDue = BACKUP_CHECKS_PER_INCREMENT;", ""],
  ],
  [
    "any cluster without a base is unused",
    "an old cluster whose backup",
    /started although|was lost|issued twice/,
    ["discovery/startup/predecessor-reader.ts", "synchronous?.remainingMs === 0", "false"],
  ],
  [
    "a leader commits without the backup before its withdrawal is recorded",
    "a backup that becomes slow",
    LOSES,
    [LINK, 'rule.kind === "quorum" && raft.backedUpIndex', "raft.backedUpIndex"],
  ],
]);

/** Deployments under the orchestrator model. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { testMutants, testScenarios } from "./scenario-tests.ts";
import { MODES, SCENARIOS, simulate, type Outcome } from "./orchestrator.ts";
import { IS_SHORT, seeds } from "../support/depth.ts";

/**
 * Seeds that have found bugs: a dead voter that was kept in a promotion, a learner that never forgot its leader,
 * one that never became ready because it had the leader's name, and a silent voter that was taken for a slow disk.
 */
const REGRESSIONS = [15, 50, 397, 1_850_821_311];

/**
 * @guarantee pairs
 *
 * Two replicas and a bucket survive the loss of any one of the three.
 *
 * Whenever both replicas are ready, either continues without the other and without an operator, and no
 * acknowledged write is lost. Its locks, leases, watches and pending calls continue as in any failover. Only one
 * side of a partition serves. Three voters of which one is dead become such a pair. A newcomer enlarges the
 * quorum beyond a pair only after its probation, and the vote of a dead replica moves to a learner at once.
 *
 * Exceptions:
 *
 * - Without a synchronous backup, writes are on one disk until another replica votes. If the survivor dies
 *   before that, the cluster waits for its disk.
 * - A second replica that gets no vote within two election timeouts, as when the leader cannot reach the bucket,
 *   is ready as a learner.
 * - The failover needs the bucket and the application's thread.
 * - A replica that is closing claims the tiebreaker only if its peer's address refuses connections. If the
 *   peer's machine vanishes just then, the cluster waits for one of their disks. A replica that has won before
 *   it began to close seals the cluster, and the other must be restarted.
 * - If traffic passes in one direction only, the replica that accepts connections wins. A replica that cannot
 *   dial out looks the same as a peer that accepts no connections, and lost packets or a hung process look like
 *   a partition. Then the first to claim wins.
 * - The bucket must keep a tiebreaker for as long as the claim of its generation. One that is emptied or not
 *   mounted elects no winner.
 * - A new release can continue alone once one of its replicas is ready, if the platform names releases, and
 *   otherwise from the end of its probation until it is between 20 seconds and two minutes old. A replica that
 *   gets no vote within five seconds becomes ready without it.
 * - With `ifQuorumLost: "recover"`, a long bucket outage stops service.
 */
test("no deployment has two serving clusters, lacks an acknowledged write, or needs an operator without cause", async (context) => {
  const outcomes: Outcome[] = [];
  for (const seed of seeds(IS_SHORT ? 2 : [...REGRESSIONS, 1, 2, 3, 4])) outcomes.push(await simulate(seed));
  const total = (field: "writes" | "tiebreaks" | "recoveries" | "hasWaited", of = outcomes): number =>
    of.reduce((sum, outcome) => sum + Number(outcome[field]), 0);
  for (const mode of MODES) {
    const of = outcomes.filter((outcome) => outcome.mode === mode);
    const summary = `${total("writes", of)} writes, ${total("tiebreaks", of)} tiebreaks, ${total("recoveries", of)} recoveries`;
    context.diagnostic(`${mode}: ${of.length} seeds, ${summary}, ${total("hasWaited", of)} waited for old disks`);
  }
  const counts = {
    deployments: outcomes.length,
    writes: total("writes"),
    tiebreaks: total("tiebreaks"),
    recoveries: total("recoveries"),
  };
  context.diagnostic(JSON.stringify({ counts }));
  if (outcomes.length >= 30) assert.ok(total("tiebreaks") > 0 && total("recoveries") > 0 && total("hasWaited") > 0);
});

const SPLIT_BRAIN = /two clusters|two holders|issued twice|was lost/;

testScenarios(SCENARIOS);

testMutants("test/simulation/orchestrator.ts", [
  [
    "a copy does not look for its original",
    "cloned volume",
    // The later checks may keep it safe, but only by stopping the original.
    new RegExp(`${SPLIT_BRAIN.source}|no progress`),
    ["node/membership/discovery/twins.ts", "&& twinQuery.isYes(outcome)", "&& false"],
  ],
  [
    "a late claim is forgotten",
    "late claims",
    /no progress/,
    ["node/membership/discovery/ledger-link.ts", ": this.#possiblyClaimed.includes(tiebreaker!)", ": false"],
  ],
  [
    "one-way links go unnoticed",
    "one-way partition",
    /no progress|was ready throughout/,
    ["node/membership/liveness/one-way-probe.ts", "transport?.ping(peer);", ""],
  ],
  [
    "a winner does not read the tiebreaker again",
    "regional bucket",
    SPLIT_BRAIN,
    ["discovery/running/ledger-agent.ts", "recorded === undefined || recorded === winner", "true"],
  ],
]);

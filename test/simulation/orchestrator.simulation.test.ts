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
    ["discovery/node/twins.ts", "&& twinQuery.isYes(outcome)", "&& false"],
  ],
  [
    "a late claim is forgotten",
    "late claims",
    /no progress/,
    ["discovery/node/ledger-link.ts", ": this.#possiblyClaimed.includes(tiebreaker!)", ": false"],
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

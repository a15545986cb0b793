/**
 * Checks a history of the chaos test with Porcupine, which shares no code with our checkers. PORCUPINE
 * names the program built from checker/.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { test } from "node:test";
import { namespacesUnavailableReason } from "../../chaos/namespace-network.ts";
import { runChaos } from "../../chaos/run.ts";
import { DOCTORED_HISTORIES } from "./doctored-histories.ts";
import { toTransactions, withoutIneffective, type Transaction } from "./transactions.ts";
import { firstSeed } from "../../support/depth.ts";

const { PORCUPINE } = process.env;
const SEED = firstSeed(4);
const skip = PORCUPINE === undefined && "PORCUPINE is not set";

const check = (history: readonly Transaction[]): string =>
  execFileSync(PORCUPINE!, { input: JSON.stringify(history), encoding: "utf8" });

test(
  "Porcupine accepts a history of the chaos test, and rejects doctored copies",
  { skip, timeout: 900_000 },
  async (context) => {
    const network = (await namespacesUnavailableReason()) === undefined ? "namespaces" : "proxy";
    const { history, changes, faults, isCrossChecked } = await runChaos({
      seed: SEED,
      network,
      seconds: 30,
      megabytes: 4,
    });
    const operations = withoutIneffective(history.operations, changes);
    const transactions = toTransactions(operations);
    const verdict = check(transactions);
    if (verdict !== "Ok") writeFileSync(path.join(tmpdir(), `porcupine-${SEED}.json`), JSON.stringify(transactions));

    const kinds: Record<string, number> = {};
    for (const { kind } of faults) kinds[kind] = (kinds[kind] ?? 0) + 1;
    const counts = {
      "histories accepted": Number(verdict === "Ok"),
      "histories inconclusive in Porcupine": Number(verdict === "Unknown"),
      "histories inconclusive in our per-key check": Number(!isCrossChecked),
      "operations recorded": history.operations.length,
      "operations given to Porcupine": transactions.length,
    };
    context.diagnostic(JSON.stringify({ counts, faults: kinds }));
    assert.equal(verdict, "Ok", verdict === "Unknown" ? "inconclusive: the search timed out" : "the history is not linearizable");

    for (const [name, doctor] of Object.entries(DOCTORED_HISTORIES)) {
      assert.equal(check(toTransactions([...operations, ...doctor(operations)])), "Illegal", `not rejected: ${name}`);
      context.diagnostic(JSON.stringify({ counts: { "doctored histories rejected": 1 } }));
    }
  },
);

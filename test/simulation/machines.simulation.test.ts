/** State machines under faults and deployments, and the mutants that the checks must detect. */
import { test } from "node:test";
import { firstIfShort, seeds } from "../support/depth.ts";
import { SCENARIOS } from "./machine-scenarios.ts";
import { SCENARIOS as STATE_SCENARIOS } from "./machine-state-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

for (const [faults, run] of firstIfShort(Object.entries(SCENARIOS)))
  for (const seed of seeds(1))
    /** @guarantee state-machines */
    test(`commands and queries are linearizable through faults, snapshots and changes of version: ${faults}, seed ${seed}`, () =>
      run(seed));

testScenarios(STATE_SCENARIOS);

const CLIENT = "features/machines/client";

testMutants("test/simulation/machine-scenarios.ts", [
  [
    "a query does not wait for the last entry",
    "partitions",
    /linearizability/,
    [`${CLIENT}/machine-queries.ts`, "let revision = isLocal ?", "let revision = true ?"],
  ],
  [
    "an idempotency key is ignored",
    "crashes",
    /exactly once/,
    [`${CLIENT}/idempotency-table.ts`, "if (row === undefined) return undefined;", "if (row !== null) return undefined;"],
  ],
  [
    "a command that throws keeps its changes",
    "crashes",
    /exactly once/,
    [
      `${CLIENT}/machine-replica.ts`,
      "if (hasThrown) journal?.rollBack();",
      "if (hasThrown) journal?.prepare(), journal?.commit();",
    ],
  ],
  [
    "new code applies old commands by its own rules",
    "crashes",
    /replicas equal|versions/,
    [`${CLIENT}/machine-replica.ts`, "commands.get(logged[0])!", "this.#code.newest.commands.get(logged[0])!"],
  ],
  [
    "a page of the log skips an entry",
    "crashes",
    /replicas equal|exactly once|have diverged/,
    ["features/machines/state/log-machine.ts", "entries.at(-1)!.revision;", "entries.at(-1)!.revision + 1;"],
  ],
]);

testMutants("test/simulation/machine-state-scenarios.ts", [
  [
    "the votes so far decide",
    "slow processes",
    /minority has overruled/,
    [`${CLIENT}/electorate.ts`, "> voters.length / 2", "> digests.length / 2"],
  ],
  [
    "a process loads the chunks of a delta that has not taken effect",
    "kills",
    /a snapshot with the hash/,
    [`${CLIENT}/machine-snapshots.ts`, "chunks.length < manifest!.chunks", "true"],
  ],
  [
    "a delta lacks the objects that are new",
    "kills",
    /another state|have diverged|Cannot read properties of undefined/,
    [`${CLIENT}/change-log.ts`, "first: since?.nextId ?? 1", "first: since === undefined ? 1 : this.nextId"],
  ],
]);

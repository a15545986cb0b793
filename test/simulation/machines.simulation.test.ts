/** State machines under faults and deployments, and the mutants that the checks must detect. */
import { test } from "node:test";
import { seeds } from "../support/depth.ts";
import { SCENARIOS } from "./machine-scenarios.ts";
import { testMutants } from "./scenario-tests.ts";

for (const [faults, run] of Object.entries(SCENARIOS))
  for (const seed of seeds(1))
    /** @guarantee state-machines */
    test(`commands and queries are linearizable through faults, snapshots and changes of version: ${faults}, seed ${seed}`, () =>
      run(seed));

const CLIENT = "features/machines/client";

testMutants("test/simulation/machine-scenarios.ts", [
  [
    "a query does not wait for the last entry",
    "partitions",
    /linearizability/,
    [`${CLIENT}/machine-handle.ts`, "const revision = head?.modRevision ?? 0;", "const revision = 0;"],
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
    [`${CLIENT}/machine-replica.ts`, "journal?.rollBack();", ""],
  ],
  [
    "new code applies old commands by its own rules",
    "crashes",
    /replicas equal|versions/,
    [`${CLIENT}/machine-replica.ts`, "this.#rules.commands.get(name)!", "this.#code.newest.commands.get(name)!"],
  ],
  [
    "the tail is replayed in the order of its keys",
    "crashes",
    /replicas equal|exactly once/,
    [`${CLIENT}/machine-snapshots.ts`, "tail.toSorted((a, b) => a.modRevision - b.modRevision)", "tail"],
  ],
]);

import { SCENARIOS } from "./exit-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

testScenarios(SCENARIOS);

testMutants("test/simulation/exit-scenarios.ts", [
  [
    "leases are revoked without aborting their signals",
    "an exiting holder",
    /two holders/,
    ["client/leases/feature-leases.ts", "for (const { slot } of leases) slot.markLost();", ""],
    ["client/leases/feature-leases.ts", "for (const { handle } of leases) handle?.onProcessExit();", ""],
  ],
  [
    "leases are only abandoned",
    "an exiting holder",
    /waits for the TTL/,
    ["protocol/leases/exit-revocation.ts", "batch.revokeLease(id);", "batch.renewLeases([id]);"],
  ],
]);

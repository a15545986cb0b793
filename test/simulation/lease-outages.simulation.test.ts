import assert from "node:assert/strict";
import { test } from "node:test";
import { unlessShort } from "../support/depth.ts";
import { SCENARIO_NAMES, simulate } from "./lease-outage-scenarios.ts";
import { buildSimulator, type Edit } from "./mutants/mutant-bundle.ts";

for (const name of SCENARIO_NAMES) test(name, () => simulate(name));

const MUTANTS: Readonly<Record<string, Edit & { readonly scenario: string; readonly failure: RegExp }>> = {
  "an outage extends a key's own TTL": {
    file: "core/kv/state/lease-table.ts",
    find: "return kind === LEASE_GRANTED ? Math.max",
    replace: "return true ? Math.max",
    scenario: "a lease outlasts an outage in which a single member restarts",
    failure: /counts only against the key's own TTL/,
  },
  "no part of an outage counts": {
    file: "core/kv/state/lease-table.ts",
    find: "outageMs - Math.ceil(ttlMs / OUTAGE_TTL_DIVISOR)",
    replace: "outageMs",
    scenario: "repeated restarts do not keep an abandoned lease alive",
    failure: /the abandoned lease expires/,
  },
  "idle time counts as an outage": {
    file: "node/leadership/leader-proposals.ts",
    find: "kv.nextMaintenanceAt(), idleAt)",
    replace: "kv.nextMaintenanceAt())",
    scenario: "an abandoned lease ends after its TTL of serving time, however long the members ran between restarts",
    failure: /the lease has ended after its TTL/,
  },
};

for (const [name, { scenario, failure, ...edit }] of unlessShort(Object.entries(MUTANTS)))
  test(`detects the mutant: ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "test/simulation/lease-outage-scenarios.ts");
    context.after(built.close);
    await assert.rejects(built.simulate(scenario), failure);
  });

/**
 * Runs every recipe on five replicas under faults, for six minutes of virtual time by default.
 * D_ENGINE_DAY_HOURS=24 simulates a full day, and D_ENGINE_DAY_SEED selects different faults.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../../../test/simulation/mutants/canary-bundle.ts";
import type { DayPromise } from "./test/day-ledger.ts";
import { DAY_FAULTS, simulate } from "./test/day.ts";

const hours = Number(process.env["D_ENGINE_DAY_HOURS"] ?? 0.1);
const seed = Number(process.env["D_ENGINE_DAY_SEED"] ?? 2);

test("five replicas uphold the guarantees of locks, schedules, presence and views under faults", async (context) => {
  const { broken, counts } = await simulate({ seed, hours });
  context.diagnostic(`seed ${seed}, ${hours} hours: ${JSON.stringify(counts)}`);
  assert.deepEqual(broken.slice(0, 5), []);
  for (const what of [...DAY_FAULTS, "occurrences started", "view revisions compared"]) assert.ok(what in counts, what);
});

const CANARIES: readonly (Edit & { readonly name: string; readonly breaks: DayPromise })[] = [
  {
    name: "a signal aborts too late",
    breaks: "signal",
    file: "node/data/lease-deadline.ts",
    find: "sent.now + ttlMs - heldMarginMs(ttlMs)",
    replace: "sent.now + 2 * ttlMs",
  },
  {
    name: "a token repeats",
    breaks: "token",
    file: "client/recipes/locks/held-lock.ts",
    find: "this.token = candidate.token;",
    replace: "this.token = candidate.token - (candidate.token % 8);",
  },
  {
    name: "an occurrence is claimed twice",
    breaks: "duplicate occurrence",
    file: "client/recipes/jobs/tick-record.ts",
    find: "return record;",
    replace: "return { claimed: claimed - 1, confirmed: confirmed - 1 };",
  },
  {
    name: "a missed occurrence is not reported",
    breaks: "unreported occurrence",
    file: "client/recipes/jobs/schedule-turn.ts",
    find: 'this.#skipAll({ after: claimed, until: last - 1 }, "missed");',
    replace: "",
  },
  {
    name: "a presence keeps its lost lease",
    breaks: "presence",
    file: "client/recipes/jobs/presence.ts",
    find: "this.#lease = await this.#scope.client.lease(this.#leaseOptions);",
    replace: "",
  },
];

for (const { name, breaks, ...edit } of CANARIES) {
  test(`the soak simulation detects that ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "src/client/recipes/test/day.ts");
    context.after(() => built.close());
    const { broken } = await built.simulate({ seed, hours: 2, sought: breaks });
    assert.ok(broken.some(({ promise }) => promise === breaks));
  });
}

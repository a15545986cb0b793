/** The mutants for the rate limiter's part of the simulated day, which features.simulation.test.ts runs. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { buildSimulator, type Edit } from "../simulation/mutants/mutant-bundle.ts";
import type { SoakGuarantee } from "../../src/features/test/soak-checker.ts";
import type { simulate } from "../../src/features/test/soak-simulation.ts";

const MUTANTS: readonly (Edit & { readonly name: string; readonly violates: SoakGuarantee })[] = [
  {
    name: "a rate limit is off by one",
    violates: "rate limit",
    file: "features/rate-limits/state/counter-rules.ts",
    find: 'if (used > max) return { outcome: "denied"',
    replace: 'if (used > max + 1) return { outcome: "denied"',
  },
  {
    name: "a window ends early",
    violates: "rate limit",
    file: "features/rate-limits/state/counter-rules.ts",
    find: "open?.endsAt ?? nowMs + windowMs",
    replace: "open?.endsAt ?? nowMs + windowMs / 2",
  },
  {
    name: "a window never ends",
    violates: "rate limit progress",
    file: "features/rate-limits/state/counter-rules.ts",
    find: "open?.endsAt ?? nowMs + windowMs",
    replace: "open?.endsAt ?? nowMs + 1e9",
  },
  {
    name: "a token bucket refills too fast",
    violates: "rate limit",
    file: "features/rate-limits/state/counter-rules.ts",
    find: "Math.max(0, nowMs - updatedAt) * max",
    replace: "Math.max(0, nowMs - updatedAt) * max * 2",
  },
];

for (const { name, violates, ...edit } of MUTANTS) {
  test(`the soak simulation detects that ${name}`, async (context) => {
    const built = await buildSimulator<typeof simulate>([edit], "src/features/test/soak-simulation.ts");
    context.after(() => built.close());
    const { violations } = await built.simulate({ seed: 1, hours: 1, stopOn: violates });
    assert.ok(violations.some(({ guarantee }) => guarantee === violates));
  });
}

/** Replays the seeds that have found bugs. */
import { test } from "node:test";
import { REGRESSIONS } from "./regressions.ts";
import { simulate } from "./simulation.ts";
import { firstIfShort } from "../support/depth.ts";

for (const { seed, profile, bug } of firstIfShort(REGRESSIONS)) {
  test(`seed ${seed} once found that ${bug}`, async () => {
    await simulate(profile === undefined ? { seed } : { seed, profile });
  });
}

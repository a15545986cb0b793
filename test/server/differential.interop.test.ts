/**
 * Sends the same random request sequences to a real etcd and this server, each starting empty.
 * Every response, revision, error and event must match. differential-rules.ts lists the allowed
 * differences and their reasons.
 */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { openPair } from "../../src/server/test/differential-pairs.ts";
import { compare, formatDifference, shrink } from "../../src/server/test/differential-run.ts";
import { generateSteps } from "../../src/server/test/differential-steps.ts";
import { ETCDS, skipWithout } from "../../src/server/test/wire.ts";
import { seeds } from "../support/depth.ts";

const STEPS = 300;
const SHRINK_MS_MAX = 60_000;

for (const version of ["3.4", "3.7"] as const) {
  const etcd = ETCDS.find((candidate) => candidate.version === version);
  const open = (): ReturnType<typeof openPair> => openPair(etcd);
  for (const seed of seeds(3)) {
    /** @guarantee etcd-clients */
    void test(
      `all responses and events match those of etcd ${version}, sequence ${seed}`,
      { skip: skipWithout(version) },
      async (context: TestContext) => {
        const steps = generateSteps(seed, STEPS);
        const ruleCounts = new Map<string, number>();
        const difference = await compare(open, steps, ruleCounts);
        for (const [rule, count] of ruleCounts) context.diagnostic(`${count} times: ${rule}`);
        if (difference === undefined) return;
        const shrunk = await shrink(open, steps, difference, SHRINK_MS_MAX);
        assert.fail(formatDifference(seed, shrunk.steps, shrunk.difference));
      },
    );
  }
}

import assert from "node:assert/strict";
import { test } from "node:test";
import { createExpressRateLimitStore } from "../features/rate-limits/adapters/express-rate-limit.ts";
import { createFastifyRateLimitStore } from "../features/rate-limits/adapters/fastify-rate-limit.ts";
import { createRunCoordinator } from "../features/tasks/adapters/node-cron.ts";

test("an adapter rejects a client that is missing", () => {
  for (const create of [createExpressRateLimitStore, createFastifyRateLimitStore, createRunCoordinator]) {
    assert.throws(() => create(undefined as never), { code: "INVALID_ARGUMENT", message: /got undefined/ });
  }
});
